//! The clients that report their calls to a hook, and Tollgate's hook in the text of their settings.

mod command;
mod habits;

pub use command::CommandForm;
pub(crate) use habits::Confirmation;
pub use habits::{ResultForm, Rivalry};

use super::{clients::App, document::members, edit, places};
use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum as _;
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// How long a client waits for the hook. Afterwards some clients run the call.
pub const TIMEOUT: Duration = Duration::from_secs(120);
/// What the names of all MCP tools begin with.
pub const TOOL_PREFIX: &str = "mcp__";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Phase {
    /// The call has not run yet
    Before,
    /// The call has ended
    After,
}

/// A client that can be made to deny a call when its hook fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum HookClient {
    ClaudeCode,
    Codex,
}

impl HookClient {
    /// The installed command needs the shell of Unix, which Windows lacks as it lacks the gateway.
    pub fn all() -> impl Iterator<Item = Self> {
        let all = Self::value_variants().iter().copied();
        all.filter(|_| daemon_base::sys::HAS_GATEWAY)
    }

    pub fn of(app: App) -> Option<Self> {
        Self::all().find(|own| own.app() == app.host())
    }

    pub fn app(self) -> App {
        self.habits().app
    }

    pub fn name(self) -> &'static str {
        self.app().client().name
    }

    /// The user's own file of hooks, which counts in every project.
    pub fn settings(self) -> PathBuf {
        let mut paths = places::in_home(self.habits().settings);
        paths.pop().unwrap_or_default()
    }

    /// Whether the user has this client: its folder of settings, its file of servers or its program.
    pub fn is_present(self) -> bool {
        let program = self.habits().program;
        let folders = std::env::var_os("PATH").unwrap_or_default();
        self.settings().parent().is_some_and(Path::is_dir)
            || super::origin::user_files(self.app())
                .iter()
                .any(|own| own.is_file())
            || daemon_base::sys::programs::find(program.as_ref(), &folders).is_some()
    }

    /// As [`parse`], but also fails for what makes this client ignore the whole file.
    pub fn accept(self, text: &str) -> anyhow::Result<Value> {
        let settings = parse(text)?;
        if let Some(known) = self.habits().only_keys {
            let name = self.name();
            ensure!(
                !text.starts_with('\u{feff}'),
                "{name} rejects its byte order mark"
            );
            let mut keys = members(&settings).map(|(key, _)| key.as_str());
            if let Some(key) = keys.find(|key| !known.contains(key)) {
                bail!("{name} rejects its key `{}`", key.escape_debug());
            }
        }
        Ok(settings)
    }

    /// The form of the hook that runs `program` in these settings. `None`: a part is missing, or is
    /// not as any release writes it.
    pub(crate) fn form_in(self, settings: &Value, program: &str) -> Option<CommandForm> {
        let is_installed = |form: &CommandForm| {
            self.habits().events.iter().all(|&(event, phase)| {
                let groups = settings["hooks"][event].as_array();
                groups.is_some_and(|all| all.contains(&self.group(*form, phase, program)))
            })
        };
        let forms = [self.habits().form, CommandForm::Shell, CommandForm::First];
        forms.into_iter().find(is_installed)
    }

    /// Whether the command finds a Tollgate that understands it. It is run on a call of no MCP tool.
    pub(super) fn can_run(self, form: CommandForm, program: &str) -> bool {
        let folders = std::env::var_os("PATH").unwrap_or_default();
        let found = daemon_base::sys::programs::find(program.as_ref(), &folders);
        let is_this =
            |own: PathBuf| found.is_some_and(|found| super::origin::is_same(&own, &found));
        let command = self.command(form, Phase::Before, program);
        std::env::current_exe().is_ok_and(is_this)
            || super::probe::succeeds(&format!(r#"echo '{{"tool_name":""}}' | ({command})"#))
    }

    /// The item of an event's list that runs `program`.
    fn group(self, form: CommandForm, phase: Phase, program: &str) -> Value {
        let mut handler = json!({
            "type": "command",
            "command": self.command(form, phase, program),
            "timeout": TIMEOUT.as_secs(),
            "onFailure": "block",
        });
        if form == CommandForm::Exec {
            handler["command"] = program.into();
            handler["args"] = json!(self.arguments(phase));
        }
        if phase == Phase::Before {
            handler["statusMessage"] =
                "Tollgate judges this call. If it waits, run: tollgate dashboard".into();
        }
        json!({ "matcher": format!("{TOOL_PREFIX}.*"), "hooks": [handler] })
    }

    /// The settings with the hook. An earlier one keeps its place, because Codex remembers each
    /// review by the place of its hook.
    pub fn with_hook(self, mut settings: Value, program: &str) -> anyhow::Result<Value> {
        let hooks = &mut settings["hooks"];
        ensure!(
            hooks.is_object() || hooks.is_null(),
            "its `hooks` is no object"
        );
        for &(event, phase) in self.habits().events {
            if hooks[event].is_null() {
                hooks[event] = json!([]);
            }
            let groups = hooks[event].as_array_mut();
            let groups = groups.with_context(|| format!("its `{event}` is no list"))?;
            let place = groups.iter().position(|group| program_of(group).is_some());
            remove_from(groups);
            let group = self.group(self.habits().form, phase, program);
            groups.insert(place.unwrap_or(groups.len()), group);
        }
        Ok(settings)
    }
}

/// Reads a file of settings as its client does, so comments are a mistake.
pub fn parse(text: &str) -> anyhow::Result<Value> {
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.is_empty() {
        return Ok(json!({}));
    }
    let settings: Value = serde_json::from_str(text).context("it is not JSON")?;
    ensure!(settings.is_object(), "it is no JSON object");
    Ok(settings)
}

/// The text of settings, with the indentation and the line ends that their file has.
pub fn text_like(present: &str, settings: &Value) -> String {
    let mut indentations = present.lines().map(edit::indentation);
    let step = indentations.find(|own| !own.is_empty()).unwrap_or("  ");
    let end = if present.contains("\r\n") {
        "\r\n"
    } else {
        "\n"
    };
    let text = format!("{settings:#}");
    let lines = text.lines().map(|line| {
        let depth = edit::indentation(line).len() / 2;
        step.repeat(depth) + line.trim_start_matches(' ') + end
    });
    lines.collect()
}

/// Whether taking Tollgate's hook out moves another to a new place.
pub fn precedes_others(settings: &Value) -> bool {
    let lists = members(&settings["hooks"]).filter_map(|(_, groups)| groups.as_array());
    let mut pairs = lists.flat_map(|groups| groups.windows(2));
    pairs.any(|pair| program_of(&pair[0]).is_some())
}

/// The settings without Tollgate's hook, and without the lists that are empty then.
pub fn without_hook(mut settings: Value) -> Value {
    if let Some(events) = settings.get_mut("hooks").and_then(Value::as_object_mut) {
        events
            .values_mut()
            .filter_map(Value::as_array_mut)
            .for_each(remove_from);
        events.retain(|_, groups| *groups != json!([]));
    }
    if let Some(all) = settings.as_object_mut() {
        all.retain(|key, value| key != "hooks" || *value != json!({}));
    }
    settings
}

/// The program of Tollgate's hook, if these settings have one.
pub fn installed_program(settings: &Value) -> Option<String> {
    let lists = settings["hooks"]
        .as_object()?
        .values()
        .filter_map(Value::as_array);
    lists.flatten().find_map(program_of)
}

fn program_of(group: &Value) -> Option<String> {
    group["hooks"]
        .as_array()?
        .iter()
        .find_map(program_of_handler)
}

pub(super) fn program_of_handler(handler: &Value) -> Option<String> {
    let line = handler["command"].as_str()?;
    let words = match handler["args"].as_array() {
        Some(arguments) => {
            let arguments = arguments.iter().filter_map(Value::as_str);
            [line]
                .into_iter()
                .chain(arguments)
                .map(str::to_owned)
                .collect()
        }
        None => shlex::split(line)?,
    };
    let [program, command, option, ..] = &words[..] else {
        return None;
    };
    let is_tollgate = Path::new(program)
        .file_name()?
        .to_str()?
        .starts_with("tollgate");
    (is_tollgate && command == "hook" && option == "--client").then(|| program.clone())
}

/// The user's own handlers stay, also those that she has added to Tollgate's group.
fn remove_from(groups: &mut Vec<Value>) {
    groups.retain_mut(|group| {
        let is_affected = program_of(group).is_some();
        let Some(handlers) = group.get_mut("hooks").and_then(Value::as_array_mut) else {
            return true;
        };
        handlers.retain(|handler| program_of_handler(handler).is_none());
        !is_affected || !handlers.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hook_keeps_its_place_among_the_users_own_and_leaves_no_trace() {
        let own =
            json!({ "matcher": "Bash", "hooks": [{ "type": "command", "command": "lint it's" }] });
        let before = json!({ "model": "m", "hooks": { "PreToolUse": [own] } });
        let client = HookClient::Codex;
        let mut first = client.with_hook(before, "/my tools/tollgate").unwrap();
        assert_eq!(installed_program(&first).unwrap(), "/my tools/tollgate");
        first["hooks"]["PreToolUse"]
            .as_array_mut()
            .unwrap()
            .push(own.clone());

        let moved = client.with_hook(first, "/bin/tollgate").unwrap();
        let group = client.group(CommandForm::Shell, Phase::Before, "/bin/tollgate");
        assert_eq!(moved["hooks"]["PreToolUse"], json!([own, group, own]));
        let after = json!({ "model": "m", "hooks": { "PreToolUse": [own, own] } });
        assert_eq!(without_hook(moved), after);
    }

    #[test]
    fn settings_of_another_shape_are_refused() {
        for text in [
            "[]",
            "{} // mine",
            r#"{"hooks":[]}"#,
            r#"{"hooks":{"PreToolUse":{}}}"#,
        ] {
            let changed = parse(text).and_then(|own| HookClient::Codex.with_hook(own, "tollgate"));
            assert!(changed.is_err(), "{text}");
        }
    }
}
