//! Servers that are commands: what they are given, and what operators are told when they cannot run.

use daemon_tests_support::*;
use serde_json::{Value, json};
use std::{fs, process::Command};

/// An MCP server whose name is its argument.
const NAMED: &str = r#"
import json, sys
for line in sys.stdin:
    request = json.loads(line)
    result = {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "tools": [],
              "serverInfo": {"name": sys.argv[1], "version": "1"}}
    if "id" in request:
        known = request["method"] in ("initialize", "tools/list")
        reply = {"result": result} if known else {"error": {"code": -32601, "message": "no"}}
        print(json.dumps({"jsonrpc": "2.0", "id": request["id"], **reply}), flush=True)
"#;

/// The program without the privilege to change users, which an ordinary user lacks anyway.
fn unprivileged() -> Command {
    let mut command = program("setpriv");
    if rustix::process::getuid().is_root() {
        command.args(["--inh-caps=-all", "--bounding-set=-setuid,-setgid"]);
    }
    command.arg(tollgate_binary());
    command
}

#[test]
fn a_shell_fills_in_what_the_servers_own_env_sets_in_a_file_and_in_the_cluster() {
    let server = json!({
        "command": "/bin/sh",
        "args": ["-c", "exec python3 -c \"$SCRIPT\" ${MODE:-full}"],
        "env": { "MODE": "readonly", "SCRIPT": NAMED },
        "same_user": true,
    });
    let gate = Gate::start(&format!(
        "servers: {{filed: {server}}}\ncluster: {{commands_from_cluster: true}}\n"
    ));
    let file = gate.path("stored.json");
    fs::write(&file, server.to_string()).unwrap();
    let put = ask(&gate, &["server", "put", "stored", file.to_str().unwrap()]);
    assert!(put.status.success(), "{}", told(&put));
    let both = ["grant", "create", "--server", "filed", "--server", "stored"];
    let token = Token {
        text: String::from_utf8(ask(&gate, &both).stdout)
            .unwrap()
            .trim()
            .to_owned(),
        sha256: String::new(),
    };
    for name in ["filed", "stored"] {
        let reply = gate.client(name, &token).initialize("2025-11-25").message();
        assert_eq!(reply["result"]["serverInfo"]["name"], "readonly", "{reply}");
    }
}

#[test]
fn a_command_that_cannot_start_without_same_user_shows_in_status_and_fails_a_live_check() {
    let server = |same_user| json!({ "command": "python3", "args": ["-c", NAMED, "n"], "same_user": same_user });
    let servers = json!({ "bare": server(false), "trusted": server(true) });
    let config = format!("servers: {servers}\ncluster: {{commands_from_cluster: true}}\n");
    let gate = Gate::start_by(unprivileged(), &config);
    let file = gate.path("stored.json");
    fs::write(&file, server(false).to_string()).unwrap();
    let put = ask(&gate, &["server", "put", "stored", file.to_str().unwrap()]);
    assert!(put.status.success(), "{}", told(&put));

    let status: Value = serde_json::from_slice(&ask(&gate, &["status", "--json"]).stdout).unwrap();
    assert_eq!(status["warnings"].as_array().unwrap().len(), 2, "{status}");
    let status = told(&ask(&gate, &["status"]));
    for name in ["bare", "stored"] {
        let begins = format!("warning: server {name} cannot start: ");
        let is_about = |line: &str| line.starts_with(&begins) && line.contains("`same_user: true`");
        assert!(status.lines().any(is_about), "{status}");
    }

    let mut check = unprivileged();
    let check = check
        .args(["check", "--live"])
        .arg(gate.path("tollgate.yaml"));
    let checked = check.output().unwrap();
    let said = told(&checked);
    assert_eq!(checked.status.code(), Some(1), "{said}");
    let is_about =
        |line: &str| line.contains("server bare: ") && line.contains("`same_user: true`");
    assert!(said.lines().any(is_about), "{said}");
    assert!(said.contains("server trusted: 0 tools"), "{said}");
}

#[test]
fn a_command_that_cannot_start_is_failing_and_fails_only_the_probe_for_commands() {
    for (same_user, state, status) in [(false, "failing", 503), (true, "unused", 200)] {
        let server = json!({ "command": "true", "same_user": same_user });
        let gate = Gate::start_by(unprivileged(), &format!("servers: {{ s: {server} }}\n"));
        let probe = |path: &str| {
            let head = format!("GET {path} HTTP/1.1\r\nHost: {}\r\n\r\n", gate.address);
            send(gate.address, head).status
        };
        eventually("the node is ready", || probe("/readyz") == 200);
        eventually(state, || {
            let shown = ask(&gate, &["status", "--json"]).stdout;
            let shown: Value = serde_json::from_slice(&shown).unwrap();
            shown["health"]["servers"][0]["state"] == state
        });
        assert_eq!(probe("/readyz/commands"), status);
    }
}

#[test]
fn check_warns_of_a_relative_file_that_the_private_directory_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("tollgate.yaml");
    fs::write(dir.path().join("settings.toml"), "").unwrap();
    for (rest, missed) in [
        ("args: [server.py]", Some("server.py")),
        ("args: [-u, ./bin/server]", Some("./bin/server")),
        ("args: [--config=settings.toml]", Some("settings.toml")),
        (
            "args: [server.py], user: {uid: 7, gid: 7}",
            Some("server.py"),
        ),
        ("args: [server.py], dir: .", None),
        ("args: [server.py], same_user: true", None),
        (
            "args: [/srv/server.py, -m, a.b, '@scope/x.js', 'https://h.example/a.js']",
            None,
        ),
    ] {
        fs::write(
            &path,
            format!("servers: {{s: {{command: python3, {rest}}}}}"),
        )
        .unwrap();
        let mut check = program(tollgate_binary());
        let checked = check.arg("check").arg(&path).output().unwrap();
        let said = told(&checked);
        assert!(checked.status.success(), "{said}");
        let named = said
            .lines()
            .find_map(|line| line.split_once("` will not be found")?.0.rsplit('`').next());
        assert_eq!(named, missed, "{said}");
    }
}

#[test]
fn each_user_of_a_command_has_a_name_and_a_temporary_directory_of_its_own() {
    let script = r#"exec python3 -c "$SCRIPT" "$USER $LOGNAME $(stat -c '%u %a' "$TMPDIR") $(id -u) $(mktemp -u)""#;
    let server = |more: Value| {
        let mut server =
            json!({ "command": "/bin/sh", "args": ["-c", script], "env": { "SCRIPT": NAMED } });
        let more = more.as_object().unwrap().clone();
        server.as_object_mut().unwrap().extend(more);
        server
    };
    let servers = json!({
        "one": server(json!({})),
        "two": server(json!({})),
        "known": server(json!({ "user": { "uid": 65_534, "gid": 65_534 } })),
        "named": server(json!({ "env": { "SCRIPT": NAMED, "USER": "ada" } })),
    });
    let gate = Gate::start(&format!("servers: {servers}\n"));
    let [one, two, known, named] = ["one", "two", "known", "named"].map(|name| {
        let created = ask(&gate, &["grant", "create", "--server", name]);
        let token = Token {
            text: String::from_utf8(created.stdout).unwrap().trim().to_owned(),
            sha256: String::new(),
        };
        let reply = gate.client(name, &token).initialize("2025-11-25").message();
        let said = reply["result"]["serverInfo"]["name"].as_str();
        let words = said.unwrap_or_else(|| panic!("{reply}")).split(' ');
        <[String; 6]>::try_from(words.map(str::to_owned).collect::<Vec<_>>()).unwrap()
    });
    for [user, login, owner, mode, uid, file] in [&one, &two, &known] {
        assert_eq!((user, owner, mode.as_str()), (login, uid, "700"));
        assert!(file.contains(&format!("/tmp-{uid}/")), "{file}");
    }
    assert_eq!(one[0], format!("tollgate-{}", one[4]));
    assert_ne!(one[0], two[0]);
    assert_eq!([&known[0], &named[0]], ["nobody", "ada"]);
}
