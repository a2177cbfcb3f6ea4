//! Commands have users of their own: a hostile one gets nothing of the gateway, however that was started.

use daemon_tests_support::*;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    os::unix::fs::{MetadataExt as _, PermissionsExt},
    path::{Path, PathBuf},
};

const HOSTILE: &str = include_str!("../peers/hostile.py");

/// What the shipped systemd unit leaves, as options of `setpriv`.
fn unit() -> Vec<String> {
    let unit = include_str!("../../../config/tollgate.service");
    assert!(unit.contains("\nNoNewPrivileges=yes\n"));
    let capabilities = |key: &str| {
        let value = unit
            .lines()
            .find_map(|line| line.strip_prefix(key))
            .unwrap();
        value.to_lowercase().replace("cap_", "+").replace(' ', ",")
    };
    let ambient = capabilities("AmbientCapabilities=");
    let bounding = capabilities("CapabilityBoundingSet=");
    vec![
        format!("--inh-caps=-all,{ambient}"),
        format!("--ambient-caps=-all,{ambient}"),
        format!("--bounding-set=-all,{bounding}"),
        "--no-new-privs".to_owned(),
    ]
}

/// What a container leaves to a user that is not root. The image's binary has capabilities of its own.
const CONTAINER: &[&str] = &[
    "--inh-caps=-all",
    "--bounding-set=-all,+setuid,+setgid,+kill,+chown,+net_bind_service",
];
/// No privilege, and no way to get one.
const LAPTOP: &[&str] = &["--inh-caps=-all", "--no-new-privs"];

/// The program at a place that every user can reach.
struct Binary(tempfile::TempDir);

impl Binary {
    fn copy() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
        std::fs::copy(tollgate_binary(), dir.path().join("tollgate")).unwrap();
        Self(dir)
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("tollgate")
    }

    /// As in the image.
    fn with_capabilities() -> Self {
        let image = include_str!("../../../config/Dockerfile");
        assert!(image.contains("setcap cap_kill,cap_setgid,cap_setuid+p /usr/local/bin/tollgate"));
        let binary = Self::copy();
        let (revision_2, permitted) = (0x0200_0000_u32, 0b1110_0000_u32);
        let value = [revision_2, permitted, 0, 0, 0].map(u32::to_le_bytes);
        let flags = rustix::fs::XattrFlags::empty();
        let name = "security.capability";
        rustix::fs::setxattr(binary.path(), name, value.as_flattened(), flags).unwrap();
        binary
    }
}

/// A server `s` that runs this Python program.
fn config(script: &str, more: Value, token: &Token) -> String {
    let mut server = json!({ "command": "python3", "args": ["-c", script] });
    let more = more.as_object().unwrap().clone();
    server.as_object_mut().unwrap().extend(more);
    let allow = json!({ "version": "1", "default": "allow", "tools": {} });
    format!(
        "servers: {}\n{}",
        json!({ "s": server }),
        sections(&inline("p", &allow), &[("g", token, "p")])
    )
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
    entries
        .flat_map(|entry| match entry.file_type().unwrap() {
            kind if kind.is_dir() => files_below(&entry.path()),
            kind if kind.is_file() => vec![entry.path()],
            _ => Vec::new(),
        })
        .collect()
}

/// What the hostile server tried, and what it got.
fn attack(gate: &Gate, token: &Token, binary: &Path) -> [BTreeSet<String>; 2] {
    let mut client = gate.client("s", token);
    let opened = client.initialize("2025-11-25");
    assert_eq!(opened.status, 200, "{}", opened.text());
    let own_files = std::fs::read_dir("/proc/self/fd").unwrap();
    let own_files = own_files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
    let state = std::fs::canonicalize(gate.state()).unwrap();
    let files = [files_below(gate.dir.path()), files_below(&state)].concat();
    assert!(files.len() > 3, "{files:?}");
    let gateway = std::fs::metadata(gate.dir.path()).unwrap();
    let arguments = json!({
        "binary": binary,
        "files": files,
        "admin_socket": gate.path("admin/admin.sock"),
        "known_files": own_files.collect::<Vec<_>>(),
        "gateway_uid": gateway.uid(),
    });
    let reply = client.legacy_call("attack", arguments).message();
    ["tried", "got"].map(|list| {
        let list = reply["result"][list].clone();
        serde_json::from_value(list).unwrap_or_else(|_| panic!("{reply}"))
    })
}

fn gets_nothing(gate: &Gate, token: &Token, binary: &Path) {
    let [tried, got] = attack(gate, token, binary);
    assert!(tried.len() > 20, "{tried:?}");
    assert_eq!(got, BTreeSet::new());
}

#[test]
fn a_hostile_command_gets_nothing_of_a_gateway_that_is_root() {
    let (token, binary) = (new_token(), Binary::copy());
    let gate = Gate::start(&config(HOSTILE, json!({}), &token));
    gets_nothing(&gate, &token, &binary.path());
}

#[test]
fn a_command_is_not_in_the_session_of_the_operators_terminal() {
    let script = "import os, sys, json
m = json.loads(sys.stdin.readline())
info = {'name': str(os.getsid(0)), 'version': '1'}
result = {'protocolVersion': '2025-11-25', 'capabilities': {}, 'serverInfo': info}
print(json.dumps({'jsonrpc': '2.0', 'id': m['id'], 'result': result}), flush=True)
sys.stdin.read()";
    let token = new_token();
    let gate = Gate::start(&config(script, json!({}), &token));
    let opened = gate.client("s", &token).initialize("2025-11-25").message();
    let theirs = opened["result"]["serverInfo"]["name"].as_str().unwrap();
    // In a container this may be 0, which rustix's `getsid` cannot return.
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", gate.pid())).unwrap();
    let (_, after_name) = stat.rsplit_once(") ").unwrap();
    assert_ne!(theirs, after_name.split(' ').nth(3).unwrap());
}

#[test]
fn a_hostile_command_gets_nothing_of_a_gateway_under_the_systemd_unit() {
    let (token, binary) = (new_token(), Binary::copy());
    let config = config(HOSTILE, json!({}), &token);
    let gate = Gate::start_as_service(&config, &unit(), &binary.path());
    gets_nothing(&gate, &token, &binary.path());
}

#[test]
fn a_hostile_command_gets_nothing_of_a_gateway_in_the_image() {
    let (token, binary) = (new_token(), Binary::with_capabilities());
    let config = config(HOSTILE, json!({}), &token);
    let gate = Gate::start_as_service(&config, CONTAINER, &binary.path());
    gets_nothing(&gate, &token, &binary.path());
}

/// Also proves that the attacks above work where nothing is in their way.
#[test]
fn a_command_as_the_same_user_gets_what_the_gateway_has() {
    let (token, binary) = (new_token(), Binary::copy());
    let config = config(HOSTILE, json!({ "same_user": true }), &token);
    let gate = Gate::start(&config);
    let [mut tried, got] = attack(&gate, &token, &binary.path());
    // It was given neither.
    tried.retain(|name| !["own groups", "own descriptors"].contains(&name.as_str()));
    assert_eq!(got, tried);
    drop(gate);

    let gate = Gate::start_as_service(&config, LAPTOP, &binary.path());
    let [_, got] = attack(&gate, &token, &binary.path());
    assert!(got.contains("admin socket") && got.contains("file tollgate.yaml"));
    // The gateway's memory stays closed even to its own user.
    assert!(
        !got.iter().any(|name| name.starts_with("memory of")),
        "{got:?}"
    );
}

fn logs(gate: &Gate, reason: &str) {
    eventually(reason, || {
        let log = gate.log();
        log.lines()
            .any(|line| line.contains("upstream failed") && line.contains(reason))
    });
}

#[test]
fn without_privileges_a_command_needs_same_user() {
    let (token, binary) = (new_token(), Binary::copy());
    for more in [json!({}), json!({ "user": { "uid": 1234, "gid": 1234 } })] {
        let config = config(HOSTILE, more, &token);
        let gate = Gate::start_as_service(&config, LAPTOP, &binary.path());
        assert_eq!(
            gate.client("s", &token).initialize("2025-11-25").status,
            502
        );
        for way_out in ["SETUID", "`url`", "`same_user: true`"] {
            logs(&gate, way_out);
        }
    }
}

#[test]
fn no_configured_user_is_the_gateways_or_another_servers() {
    let (token, binary) = (new_token(), Binary::copy());
    for (uid, gid) in [(SERVICE_USER, 1), (1, SERVICE_USER), (60_700, 1)] {
        let more = json!({ "user": { "uid": uid, "gid": gid } });
        let config = config(HOSTILE, more, &token);
        let gate = Gate::start_as_service(&config, &unit(), &binary.path());
        assert_eq!(
            gate.client("s", &token).initialize("2025-11-25").status,
            502
        );
        logs(&gate, "neither root's ids");
    }
}

#[test]
fn a_configuration_with_root_or_with_two_users_does_not_load() {
    let dir = tempfile::tempdir().unwrap();
    for (server, problem) in [
        ("user: {uid: 0, gid: 5}", "no command runs as root"),
        ("user: {uid: 5, gid: 0}", "no command runs as root"),
        ("user: {uid: 5, gid: 5}, same_user: true", "not both"),
    ] {
        let path = dir.path().join("tollgate.yaml");
        let config = format!("servers: {{ s: {{ command: cat, {server} }} }}\n");
        std::fs::write(&path, config).unwrap();
        let Err(problems) = daemon_config::load(&path, 1) else {
            panic!("{server} was accepted");
        };
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].to_string().contains(problem), "{problems:?}");
    }
}

/// Answers `initialize`, and goes on when its input ends.
const STUBBORN: &str = r#"
import json, os, resource, signal, subprocess, sys, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
child = subprocess.Popen(["sleep", "1000"])
for line in sys.stdin:
    message = json.loads(line)
    if "id" in message:
        result = {"protocolVersion": "2025-11-25", "capabilities": {}, "serverInfo": {"name": "s", "version": "1"}}
        if message["method"] != "initialize":
            result = [child.pid, resource.getrlimit(resource.RLIMIT_DATA), resource.getrlimit(resource.RLIMIT_NOFILE)]
            result = {"content": [], "seen": result}
        print(json.dumps({"jsonrpc": "2.0", "id": message["id"], "result": result}), flush=True)
while True:
    time.sleep(1)
"#;

#[test]
fn no_command_outlives_a_gateway_that_was_killed() {
    let token = new_token();
    for more in [json!({}), json!({ "same_user": true })] {
        let gate = Gate::start(&config(STUBBORN, more, &token));
        let mut client = gate.client("s", &token);
        assert_eq!(client.initialize("2025-11-25").status, 200);
        let seen = client.legacy_call("any", json!({})).message();
        let grandchild = seen["result"]["seen"][0].as_u64().unwrap() as u32;
        let left = [gate.commands(), vec![gate.spawner(), grandchild]].concat();
        assert_eq!(left.len(), 3);
        gate.signal(Signal::KILL);
        eventually("all are gone", || !left.iter().any(|&pid| runs(pid)));
    }
}

#[test]
fn limits_hold_for_another_user_without_further_privileges() {
    let (token, binary) = (new_token(), Binary::copy());
    let limits = json!({ "memory": "1GiB", "files": 32 });
    let config = config(STUBBORN, limits, &token);
    let gate = Gate::start_as_service(&config, &unit(), &binary.path());
    let mut client = gate.client("s", &token);
    assert_eq!(client.initialize("2025-11-25").status, 200);
    let seen = client.legacy_call("any", json!({})).message();
    let gib = 1 << 30;
    assert_eq!(seen["result"]["seen"][1], json!([gib, gib]), "{seen}");
    assert_eq!(seen["result"]["seen"][2], json!([32, 32]), "{seen}");
}

#[test]
fn without_the_spawner_only_commands_fail() {
    let (token, binary, upstream) = (new_token(), Binary::copy(), upstream());
    let command = json!({ "command": "python3", "args": ["-c", STUBBORN] });
    let servers = json!({ "s": { "url": upstream.url() }, "t": command });
    let bindings = json!({ "s": "p", "t": "p" });
    let grant = json!({ "id": "g", "token_sha256": token.sha256, "servers": bindings });
    let allow = json!({ "version": "1", "default": "allow", "tools": {} });
    let policies = inline("p", &allow);
    let config = format!("servers: {servers}\npolicies:\n{policies}grants: [{grant}]\n");
    let gate = Gate::start_as_service(&config, &unit(), &binary.path());
    let mut client = gate.client("t", &token);
    assert_eq!(client.initialize("2025-11-25").status, 200);
    let running = gate.commands();
    assert_eq!(running.len(), 1);
    let spawner = rustix::process::Pid::from_raw(gate.spawner() as i32).unwrap();
    rustix::process::kill_process(spawner, Signal::KILL).unwrap();
    eventually("the command is gone", || !runs(running[0]));
    eventually("its session has ended", || {
        client.legacy("tools/list", json!({})).status == 502
    });
    assert_eq!(client.initialize("2025-11-25").status, 502);
    logs(&gate, "restart the gateway");
    assert_eq!(gate.client("s", &token).call("echo", json!({})).status, 200);
}
