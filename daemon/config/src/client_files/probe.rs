//! Asks another program a short question, where imitating it would be a guess.

use super::document::members;
use daemon_base::clock;
use serde_json::{Map, Value, json};
use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::{Mutex, PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

const POLL: Duration = Duration::from_millis(1);
const PROBE_TIME: Duration = Duration::from_secs(10);
/// How long a program may take to end after its answer.
const END_TIME: Duration = Duration::from_secs(2);
const ANSWER_LIFE: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: u64 = 64 << 20;
/// How the variables begin that choose Claude Code's provider of models.
const PROVIDER_PREFIX: &str = "CLAUDE_CODE_USE_";

/// Why a program has given no answer.
pub enum Failure {
    TooSlow,
    Failed,
}

/// What a command prints if it succeeds within `time`. It must fit into a pipe.
pub fn output(command: &mut Command, time: Duration) -> Result<String, Failure> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(|_| Failure::Failed)?;
    wait(&mut child, time)?;
    let output = child.wait_with_output().ok();
    let output = output.filter(|own| own.status.success());
    let text = output.and_then(|own| String::from_utf8(own.stdout).ok());
    Ok(text.ok_or(Failure::Failed)?.trim().to_owned())
}

/// Whether the user's shell prints something before it runs a command, or does not run one.
pub fn shell_prints() -> bool {
    let shell = std::env::var_os("SHELL").unwrap_or_else(|| "/bin/sh".into());
    let printed = output(Command::new(shell).args(["-c", "true"]), PROBE_TIME);
    !printed.is_ok_and(|text| text.is_empty())
}

/// Kills a process that has not ended within `time`.
fn wait(child: &mut Child, time: Duration) -> Result<(), Failure> {
    let began = clock::instant();
    while child.try_wait().map_err(|_| Failure::Failed)?.is_none() {
        if clock::since(began) > time {
            let _ = child.kill().and_then(|()| child.wait());
            return Err(Failure::TooSlow);
        }
        thread::sleep(POLL);
    }
    Ok(())
}

/// Whether a line of the shell succeeds.
pub(super) fn succeeds(line: &str) -> bool {
    output(Command::new("/bin/sh").args(["-c", line]), PROBE_TIME).is_ok()
}

/// Codex's answer to `hooks/list`, with an item for each folder. `None`: it cannot be asked.
/// `settings` has the texts on which the answer depends most.
pub(super) fn codex_hooks(folders: &[PathBuf], settings: &[String]) -> Option<Value> {
    // The dashboard asks for each page, and Codex takes a quarter of a second.
    static LAST: Mutex<Option<(Value, Instant, Option<Value>)>> = Mutex::new(None);
    let folders: Vec<_> = folders.iter().map(|own| own.to_string_lossy()).collect();
    let key = json!([folders, settings]);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    let known = last.take();
    let known = known.filter(|(own, at, _)| *own == key && clock::since(*at) < ANSWER_LIFE);
    let ask = || ask_codex("hooks/list", &json!({ "cwds": folders }));
    let (.., answer) = last.insert(known.unwrap_or_else(|| (key, clock::instant(), ask())));
    answer.as_ref().map(|own| own["data"].clone())
}

/// The result of one request to `codex app-server`, which starts no session and no server for it.
fn ask_codex(method: &str, params: &Value) -> Option<Value> {
    // With plugins, Codex would update their marketplace as it starts.
    let mut child = Command::new("codex")
        .args(["app-server", "--config", "features.plugins=false"])
        .current_dir(std::env::home_dir()?)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .ok()?;
    let mut input = child.stdin.take()?;
    let lines = BufReader::new(child.stdout.take()?.take(ANSWER_BYTES_MAX)).lines();
    let about = json!({ "name": "tollgate", "version": env!("CARGO_PKG_VERSION") });
    let hello = json!({ "id": 1, "method": "initialize", "params": { "clientInfo": about } });
    let request = json!({ "id": 2, "method": method, "params": params });
    let (done, reply) = mpsc::channel();
    // Codex ends with its input, which this thread keeps open until the reply.
    thread::spawn(move || {
        let _ = writeln!(input, "{hello}\n{request}");
        let lines = lines.map_while(Result::ok);
        let mut messages = lines.flat_map(|line| serde_json::from_str::<Value>(&line));
        done.send(messages.find(|own| own["id"] == 2))
    });
    let reply = reply.recv_timeout(PROBE_TIME).ok().flatten();
    let _ = wait(&mut child, END_TIME);
    Some(reply?.get_mut("result")?.take())
}

/// Whether Claude Code takes a file with these settings. It skips one in which a value has the
/// wrong type, and only it knows those types. `None`: it cannot be asked.
pub(super) fn claude_code_accepts(settings: &Value) -> Option<bool> {
    // The dashboard asks for each page, and the settings seldom change.
    static LAST: Mutex<Option<(Value, Option<bool>)>> = Mutex::new(None);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    let known = last.take().filter(|(own, _)| own == settings);
    let ask = || {
        let is_read = claude_code_reads(settings.clone());
        (is_read || claude_code_reads(json!({}))).then_some(is_read)
    };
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
