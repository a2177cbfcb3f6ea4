//! The form of a protected entry: `tollgate wrap --protected ID --client CLIENT --name NAME`, and
//! then its command or its URL.

use super::{
    remote,
    server::{LITERAL_CLIENTS, ProtectedArgs},
};
use anyhow::{bail, ensure};
use clap::ValueEnum as _;
use daemon_base::{hash::fingerprint, sys::HOME_VARIABLE};
use daemon_config::client_files::{
    app,
    clients::App,
    command_line::CommandLine,
    document::{Document, Entry},
    names,
};
use serde_json::{Value, json};

/// What tells a new entry from those of all other files. It has no path in it that could be read.
pub(super) fn identity(file: &Document, entry: &Entry) -> ProtectedArgs {
    let id = fingerprint(&format!("{:?}", (&file.path, &entry.keys)));
    // A client would take these signs for placeholders.
    let is_plain = !entry.name.contains(['$', '{', '%', '~']) && entry.name.len() <= 128;
    ProtectedArgs {
        // With a letter first, no format reads it as a number.
        protected: Some(format!("p{id:.8}")),
        client: Some(file.origin.app),
        name: Some(if is_plain {
            entry.name.clone()
        } else {
            names::server(&entry.name)
        }),
    }
}

/// The identity in an entry that is protected.
pub(super) fn identity_in(entry: &Value) -> Option<ProtectedArgs> {
    let words = CommandLine::words(entry)
        .ok()
        .filter(|_| app::is_wrapped(entry))?;
    let options = &words[..words
        .iter()
        .position(|word| word == "--")
        .unwrap_or(words.len())];
    let value = |option: &str| {
        let joined = options
            .iter()
            .find_map(|word| word.strip_prefix(option)?.strip_prefix('='));
        let behind = || {
            options
                .windows(2)
                .find(|pair| pair[0] == option)
                .map(|pair| &*pair[1])
        };
        joined.or_else(behind).map(str::to_owned)
    };
    Some(ProtectedArgs {
        protected: Some(value("--protected")?),
        client: App::from_str(&value("--client")?, false).ok(),
        name: value("--name"),
    })
}

/// The entry with `program` before its server. An error says why it stays, and what to do.
pub(super) fn protected(
    app: App,
    entry: &Value,
    identity: &ProtectedArgs,
    program: &str,
) -> anyhow::Result<Value> {
    let mut words = vec![program.to_owned(), "wrap".to_owned()];
    words.extend(identity.words());
    let mut new = entry.clone();
    if entry["command"].is_null() {
        new = remote::as_command(app, entry, &mut words)?;
    } else {
        let command = match entry["command"]
            .as_str()
            .filter(|_| LITERAL_CLIENTS.contains(&app))
        {
            Some(program) => {
                let mut words =
                    CommandLine::words(&json!({ "command": "-", "args": entry["args"] }))?;
                program.clone_into(&mut words[0]);
                words
            }
            None => CommandLine::words(entry)?,
        };
        ensure!(
            command.first().is_some_and(|program| !program.is_empty()),
            "its command names no program"
        );
        if variable(entry, HOME_VARIABLE).is_some() {
            bail!(
                "it sets {HOME_VARIABLE}, where Tollgate looks for your rules: set that behind `env` in its command instead"
            );
        }
        words.push("--".to_owned());
        words.extend(command);
    }
    Ok(with_words(new, &words))
}

/// A protected entry with another path of Tollgate.
pub(super) fn with_program(entry: &Value, program: &str) -> anyhow::Result<Value> {
    let mut words = CommandLine::words(entry)?;
    program.clone_into(&mut words[0]);
    Ok(with_words(entry.clone(), &words))
}

/// A protected entry with its own command again. `None`: it has a URL.
pub(super) fn unwrapped(entry: &Value) -> Option<Value> {
    let words = CommandLine::words(entry).ok()?;
    let own = &words[words.iter().position(|word| word == "--")? + 1..];
    (!own.is_empty()).then(|| with_words(entry.clone(), own))
}

/// A variable that an entry sets for its command.
pub(super) fn variable<'e>(entry: &'e Value, name: &str) -> Option<&'e Value> {
    entry["env"].get(name).or(entry["command"]["env"].get(name))
}

fn with_words(mut entry: Value, words: &[String]) -> Value {
    let (command, key) = if entry["command"].is_object() {
        (&mut entry["command"], "path")
    } else {
        (&mut entry, "command")
    };
    command[key] = json!(words[0]);
    command["args"] = json!(words[1..]);
    entry
}
