//! Asks another program a short question, where imitating it would be a guess.

use super::document::members;
use crate::clock;
use serde_json::{Map, Value, json};
use std::{
    fs,
    process::{Command, Stdio},
    sync::{Mutex, PoisonError},
    thread,
    time::Duration,
};

const POLL: Duration = Duration::from_millis(1);
const PROBE_TIME: Duration = Duration::from_secs(10);
/// How the variables begin that choose Claude Code's provider of models.
const PROVIDER_PREFIX: &str = "CLAUDE_CODE_USE_";

/// Why a program has given no answer.
pub(crate) enum Failure {
    TooSlow,
    Failed,
}

/// What a command prints if it succeeds within `time`. It must fit into a pipe.
pub(crate) fn output(command: &mut Command, time: Duration) -> Result<String, Failure> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(|_| Failure::Failed)?;
    let began = clock::instant();
    while child.try_wait().map_err(|_| Failure::Failed)?.is_none() {
        if clock::since(began) > time {
            let _ = child.kill().and_then(|()| child.wait());
            return Err(Failure::TooSlow);
        }
        thread::sleep(POLL);
    }
    let output = child.wait_with_output().ok();
    let output = output.filter(|own| own.status.success());
    let text = output.and_then(|own| String::from_utf8(own.stdout).ok());
    Ok(text.ok_or(Failure::Failed)?.trim().to_owned())
}

/// Whether this copy of Tollgate is of a release with `tollgate hook`.
pub(super) fn has_hook_command(program: &str) -> bool {
    let is_this = |own: std::path::PathBuf| super::origin::is_same(&own, program.as_ref());
    std::env::current_exe().is_ok_and(is_this)
        || output(Command::new(program).args(["hook", "--help"]), PROBE_TIME).is_ok()
}

/// Whether Claude Code skips a file with these settings, as it does if one value has the wrong
/// type. Only Claude Code knows those types. Where it cannot be asked, the answer is no.
pub(super) fn claude_code_ignores(settings: &Value) -> bool {
    // The dashboard asks for each page, and the settings seldom change.
    static LAST: Mutex<Option<(Value, bool)>> = Mutex::new(None);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    let known = last.take().filter(|(own, _)| own == settings);
    let ask = || !claude_code_reads(settings.clone()) && claude_code_reads(json!({}));
    last.insert(known.unwrap_or_else(|| (settings.clone(), ask())))
        .1
}

/// Claude Code gets a copy of the settings that names another provider of models, in a folder of
/// its own. It reports that provider only if it has read the copy, and contacts nobody for this.
fn claude_code_reads(mut settings: Value) -> bool {
    // The texts among the variables may be secrets, and cannot be of a wrong type.
    let others = members(&settings["env"])
        .filter(|(name, value)| !value.is_string() && !name.starts_with(PROVIDER_PREFIX));
    let mut variables: Map<_, _> = others.map(|(a, b)| (a.clone(), b.clone())).collect();
    variables.insert("CLAUDE_CODE_USE_VERTEX".to_owned(), json!("1"));
    if settings.get("env").is_none_or(Value::is_object) {
        settings["env"] = variables.into();
    }
    let ask = || {
        let folder = tempfile::tempdir().ok()?;
        fs::write(folder.path().join("settings.json"), settings.to_string()).ok()?;
        let mut command = Command::new("claude");
        command
            .args(["auth", "status"])
            .current_dir(folder.path())
            .env("CLAUDE_CONFIG_DIR", folder.path())
            .env("CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC", "1");
        let names = std::env::vars_os().map(|(name, _)| name);
        for name in names.filter(|own| own.to_string_lossy().starts_with(PROVIDER_PREFIX)) {
            command.env_remove(name);
        }
        serde_json::from_str::<Value>(&output(&mut command, PROBE_TIME).ok()?).ok()
    };
    ask().is_some_and(|status| status["apiProvider"] == "vertex")
}
