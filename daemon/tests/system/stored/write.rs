//! Lets a binary of Tollgate write a fixture.

use daemon_tests_support::{
    Gate, eventually,
    setups::stored::{BUDGET, CALLS, FIXTURES, WRITTEN_MS, config, copy, token},
    upstream,
};
use rustix::process::Signal;
use serde_json::json;
use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

#[test]
#[ignore = "writes a fixture: see daemon/tests/stored/README.md"]
fn a_fixture_is_written() {
    let variable = |name| std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set"));
    let binary = variable("TOLLGATE_WRITER");
    let folder = Path::new(FIXTURES).join(variable("TOLLGATE_FIXTURE"));
    assert!(!folder.exists(), "a fixture is never written again");
    let (upstream, work) = (upstream(), tempfile::tempdir().unwrap());
    let data_dir = work.path().join("data");
    let file = |name: &str, text: &str| {
        let path = work.path().join(name);
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };

    // With certificates, the identity has all of its fields.
    let first =
        json!({ "cluster": { "name": "first", "data_dir": data_dir, "listen": "127.0.0.1:7431" } });
    let mut init = command_at(&binary, WRITTEN_MS);
    init.args([
        "cluster",
        "init",
        "-c",
        &file("first.yaml", &first.to_string()),
    ]);
    assert!(init.status().unwrap().success());

    let config = config(&data_dir, &upstream.url());
    let gate = Gate::start_by(command_at(&binary, WRITTEN_MS), &config);
    let done = |arguments: &[&str]| run(&binary, &gate, arguments).unwrap();
    // Releases that fill in `${…}` refuse the first spelling.
    let mut put = ["${user}", "$${user}"].into_iter().map(|user| {
        let server =
            json!({ "url": "https://tickets.example.com/mcp", "headers": { "X-User": user } });
        let server = file("server", &server.to_string());
        run(&binary, &gate, &["server", "put", "tickets", &server])
    });
    assert!(put.any(|put| put.is_ok()));
    done(&["policy", "put", "budget", &file("policy", CALLS)]);
    done(&["policy", "put", "budget", &file("policy", BUDGET)]);
    done(&["policy", "put", "calls", &file("policy", CALLS)]);
    let create = |id, server| done(&["grant", "create", "--id", id, "--server", server]);
    let tokens = json!({
        "spender": create("spender", "s=budget"),
        "rotated away": create("caller", "s=calls"),
        "revoked": create("revoked", "s=calls"),
        "deleted": create("deleted", "s=calls"),
        "caller": done(&["grant", "rotate", "caller"]),
    });
    done(&["grant", "revoke", "revoked"]);
    done(&["grant", "delete", "deleted"]);

    let client = |name: &str| gate.client("s", &token(tokens[name].as_str().unwrap()));
    let mut caller = client("caller");
    caller.initialize("2025-11-25");
    for _ in 0..3 {
        assert_eq!(caller.legacy_call("echo", json!({})).denial(), None);
    }
    let spend = |amount| client("spender").call("echo", json!({ "amount": amount }));
    assert_eq!(spend(31.5).denial(), None);
    assert_eq!(spend(100.5).denial().as_deref(), Some("limit"));
    assert_eq!(upstream.recorder().count("echo"), 4);
    let audit = gate.audit(5, |line| line["tool"] == "echo");
    stop(gate);

    // After a restart no quota is leased, so that the backup has exactly what was spent.
    let gate = Gate::start_by(command_at(&binary, WRITTEN_MS + 120_000), &config);
    let backup = work.path().join("backup.state");
    run(
        &binary,
        &gate,
        &["cluster", "snapshot", backup.to_str().unwrap()],
    )
    .unwrap();
    stop(gate);

    copy(&data_dir, &folder.join("data"));
    fs::copy(backup, folder.join("backup.state")).unwrap();
    let audit: String = audit.iter().map(|line| format!("{line}\n")).collect();
    for (name, text) in [
        ("tokens.json", format!("{tokens:#}\n")),
        ("session-id", caller.session.unwrap()),
        ("audit.jsonl", audit),
    ] {
        fs::write(folder.join(name), text).unwrap();
    }
}

/// Runs a command of the gateway's own version, and returns its output or its error.
fn run(binary: &str, gate: &Gate, arguments: &[&str]) -> Result<String, String> {
    let socket = gate.path("admin/admin.sock");
    eventually("the socket is there", || socket.exists());
    let mut command = command_at(binary, WRITTEN_MS);
    let output = command
        .args(arguments)
        .arg("--socket")
        .arg(socket)
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(text(&output.stderr)),
    }
}

fn stop(mut gate: Gate) {
    gate.signal(Signal::INT);
    assert_eq!(gate.wait(), Some(0));
}

fn libfaketime() -> Option<PathBuf> {
    let folders = fs::read_dir("/usr/lib").ok()?.flatten();
    let mut paths = folders.map(|folder| folder.path().join("faketime/libfaketime.so.1"));
    paths.find(|path| path.exists())
}

/// A release, which has no test clock, whose wall clock begins at this time.
fn command_at(program: impl AsRef<OsStr>, unix_ms: u64) -> Command {
    let library = libfaketime().expect("libfaketime is missing (Debian: libfaketime)");
    let offset_s = (unix_ms as i64 - daemon_base::clock::now().unix_ms as i64) / 1_000;
    let mut command = Command::new(program);
    command
        .env("LD_PRELOAD", library)
        .env("FAKETIME", format!("{offset_s:+}"))
        .env("DONT_FAKE_MONOTONIC", "1");
    command
}
