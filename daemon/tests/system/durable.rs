//! A command inherits nothing of the ledger, and a full disk ends the gateway.

use daemon_tests_support::{
    setups::durable::{call, policy},
    *,
};
use serde_json::json;
use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
};

/// Files under this directory that a process has open.
fn open_under(pid: &str, dir: &Path) -> Vec<PathBuf> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd"))
        .into_iter()
        .flatten();
    descriptors
        .filter_map(|descriptor| fs::read_link(descriptor.ok()?.path()).ok())
        .filter(|file| file.starts_with(dir))
        .collect()
}

#[test]
fn a_server_on_stdio_inherits_nothing_of_the_ledger() {
    let token = new_token();
    let server = format!(
        "servers:\n  s:\n    command: {}\n    args: [upstream, --stdio]\n    same_user: true\n",
        loadtest_binary().display()
    );
    let grants = sections(&inline("p", &policy()), &[("g", &token, "p")]);
    let gate = Gate::start(&format!("{server}{grants}"));
    let mut client = gate.client("s", &token);
    assert_eq!(client.initialize("2025-11-25").status, 200);
    assert_eq!(client.legacy_call("echo", json!({})).denial(), None);
    let state = fs::canonicalize(gate.state()).unwrap();
    let own = open_under(&gate.pid().to_string(), &state);
    assert!(own.len() >= 2, "the ledger's log is open: {own:?}");
    let commands = gate.commands();
    assert!(!commands.is_empty());
    for process in [commands, vec![gate.spawner()]].concat() {
        assert_eq!(
            open_under(&process.to_string(), &state),
            Vec::<PathBuf>::new()
        );
    }
}

/// Leaves no byte of the gateway's disk free.
fn fill(gate: &Gate) {
    let mut file = File::create(gate.state().join("fill")).unwrap();
    let mut size = 1 << 20;
    while size > 0 {
        if file.write_all(&vec![1; size]).is_err() {
            size /= 2;
        }
    }
}

/// Puts a policy that is mostly a long remark into the log.
fn put_long_policy(gate: &Gate, name: &str) -> bool {
    let path = gate.path(&format!("{name}.yaml"));
    let remark = format!("# {}\n", "x".repeat(98)).repeat(10_000);
    let policy = "version: '1'\ndefault: allow\ntools: {}\n";
    std::fs::write(&path, format!("{remark}{policy}")).unwrap();
    let put = program(tollgate_binary())
        .args(["policy", "put", name])
        .arg(&path)
        .arg("--socket")
        .arg(gate.path("admin/admin.sock"))
        .output()
        .unwrap();
    put.status.success()
}

#[test]
fn a_gateway_whose_disk_is_full_acknowledges_nothing_and_ends_with_74() {
    let (upstream, token) = (upstream(), new_token());
    let servers = format!("servers:\n  s:\n    url: {}\n", upstream.url());
    let policies = sections(&inline("p", &policy()), &[("g", &token, "p")]);
    let mut gate = Gate::start_on_small_disk(&format!("{servers}{policies}"), 16);
    call(&gate, &token, 1);
    assert!(put_long_policy(&gate, "fits"));
    fill(&gate);
    // Room that the log's file has already takes a few.
    let taken = (0..8).take_while(|n| put_long_policy(&gate, &format!("p{n}")));
    assert!(taken.count() < 8, "a full disk took all of them");
    assert_eq!(gate.wait(), Some(74), "{}", gate.log());
    assert!(gate.log().contains("the log cannot be"), "{}", gate.log());
    // What was in flight or had quota was charged and written down.
    assert_eq!(gate.audit(1, |line| line["tool"] == "echo").len(), 1);
}

/// A gateway whose data directory is a btrfs of its own, which needs new room for every rewrite.
fn gate_on_btrfs(server: &str, token: &Token) -> Gate {
    require_root();
    let script = r#"image=$XDG_RUNTIME_DIR/image
        truncate -s 32M "$image" && mkfs.btrfs --quiet --mixed "$image" &&
        mount -o loop "$image" "$STATE_DIRECTORY" && chmod 700 "$STATE_DIRECTORY" && exec "$0" "$@""#;
    let mut command = program("unshare");
    command.args(["-m", "sh", "-c", script, tollgate_binary()]);
    let servers = json!({ "s": { "url": server } });
    Gate::start_by(command, &calls::config(&servers, &json!({}), &[token]))
}

#[test]
fn a_full_btrfs_denies_calls_until_it_has_room_again() {
    let upstream = upstream();
    let token = new_token();
    let gate = gate_on_btrfs(&upstream.url(), &token);
    let client = gate.client("s", &token);
    let is_served = || client.call("echo", json!({})).status == 200;
    let sync = || rustix::fs::syncfs(File::open(gate.state()).unwrap()).unwrap();
    let mut filler = File::create(gate.state().join("fill")).unwrap();
    let mut served = 0;
    // Each sync gives some reserved room back.
    while is_served() {
        served += 1;
        assert!(served < 50, "the disk never gets full");
        gate.audit(served, |line| line["tool"] == "echo");
        sync();
        while filler.write_all(&[1; 4096]).is_ok() {}
    }
    assert_eq!(upstream.recorder().count("echo"), served);
    gate.audit(1, |line| line["code"] == "audit");
    let check = format!("GET /readyz HTTP/1.1\r\nHost: {}\r\n\r\n", gate.address);
    eventually("it is not ready, and names the disk", || {
        while filler.write_all(&[1; 4096]).is_ok() {}
        is_served();
        send(gate.address, &check).text().contains("disk")
    });
    assert!(told(&ask(&gate, &["status"])).contains("journal cannot grow"));
    drop(filler);
    fs::remove_file(gate.state().join("fill")).unwrap();
    sync();
    eventually("it is ready without a call", || {
        send(gate.address, &check).status == 200
    });
    eventually("calls are served again", is_served);
}

#[test]
fn a_journal_on_btrfs_has_a_call_while_it_runs() {
    let upstream = upstream();
    let token = new_token();
    let gate = gate_on_btrfs(&upstream.url(), &token);
    let entries = || {
        let journal = fs::read(gate.state().join("journal")).unwrap();
        let slots = journal.as_chunks().0.iter();
        slots
            .filter_map(|slot| proto::audit::journal::read(slot, 0))
            .count()
    };
    let client = gate.client("s", &token);
    let calls = [(); 3].map(|()| client.begin_call("slow", json!({ "ms": 60_000 })));
    eventually("the calls run", || upstream.recorder().count("slow") == 3);
    assert_eq!(entries(), 3);
    drop(calls);
    eventually("their slots are free", || entries() == 0);
}
