//! What people write into `command` and `args` beside the server's own command.

use super::{app, document::scalar, placeholders::with_home};
use anyhow::{Context as _, bail};
use daemon_base::sys::programs::split_words;
use serde_json::Value;
use std::path::is_separator;

#[derive(Debug, PartialEq)]
pub struct CommandLine {
    /// What `env` sets before the command.
    pub env: Vec<(String, String)>,
    /// The policy with which Intercept stands before the command.
    pub policy: Option<String>,
    pub program: String,
    pub args: Vec<String>,
}

impl CommandLine {
    pub fn of(entry: &Value) -> anyhow::Result<Self> {
        Self::read(&Self::words(entry)?)
    }

    /// The program and its arguments, as the client starts them.
    pub fn words(entry: &Value) -> anyhow::Result<Vec<String>> {
        let (command, args) = app::command(entry);
        let word = |word: &Value| match word {
            Value::String(text) => Ok(text.clone()),
            _ => scalar(word).context("an argument is not text"),
        };
        let args = match args {
            Value::Null => Vec::new(),
            Value::Array(args) => args.iter().map(word).collect::<anyhow::Result<_>>()?,
            _ => bail!("its `args` are not a list"),
        };
        let command = command.as_str().context("its `command` is not text")?;
        // Some clients split `command` as a shell does. A path with a space is no such line.
        let mut words = match command.split_once(' ') {
            Some((first, rest)) if is_program(first, rest) => {
                split_words(command).context("a quote in its command is not closed")?
            }
            _ => vec![command.to_owned()],
        };
        words.extend(args);
        Ok(words)
    }

    fn read(mut words: &[String]) -> anyhow::Result<Self> {
        let mut env = Vec::new();
        let mut policy = None;
        let is_named = |word: &str, name| {
            word.rsplit('/')
                .next()
                .and_then(|last| last.split('@').next())
                == Some(name)
        };
        if let [first, second, ..] = words
            && is_named(first, "env")
            && !second.starts_with('-')
        {
            words = &words[1..];
            while let Some((name, value)) = words.first().and_then(|word| word.split_once('=')) {
                env.push((name.to_owned(), value.to_owned()));
                words = &words[1..];
            }
        }
        // With any other option it stays, and goes on applying its policy.
        let after_npx = words
            .iter()
            .take_while(|word| matches!(word.as_str(), "npx" | "-y"))
            .count();
        if let [wrapper, option, file, end, rest @ ..] = &words[after_npx..]
            && is_named(wrapper, "intercept")
            && matches!((&**option, &**end), ("-c" | "--config", "--"))
        {
            (policy, words) = (Some(file.clone()), rest);
        }
        let [program, args @ ..] = words else {
            bail!("its command names no program");
        };
        Ok(Self {
            env,
            policy,
            program: program.clone(),
            args: args.to_vec(),
        })
    }
}

/// Whether the first word of a `command` is a whole program. Behind a placeholder its file cannot
/// be looked for, so an option must follow.
fn is_program(first: &str, rest: &str) -> bool {
    let has_option = rest.starts_with('-') && !rest.starts_with("- ");
    !first.contains(is_separator)
        || with_home(first).is_ok_and(|path| path.is_file())
        || first.starts_with("${") && has_option
}
