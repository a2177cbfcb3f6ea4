//! A node whose Raft log is torn or damaged, and the ways back that its message names.

use daemon_tests_support::{
    nodes::{Node, four},
    *,
};
use rustix::process::Signal;
use serde_json::json;
use std::{fs, path::PathBuf};

fn files(url: &str) -> String {
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    format!(
        "bounds: {{ drain_delay: 0s, failed_tokens_minute: 100000 }}\nservers:\n  s: {{ url: {url} }}\npolicies:\n{policy}"
    )
}

fn done(gate: &Gate, arguments: &[&str]) -> String {
    let output = ask(gate, arguments);
    assert!(output.status.success(), "{arguments:?}: {}", told(&output));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn create(gate: &Gate, id: &str) -> Token {
    Token {
        text: done(gate, &["grant", "create", "--id", id, "--server", "s=p"]),
        sha256: String::new(),
    }
}

fn status_of(gate: &Gate, token: &Token) -> u16 {
    gate.client("s", token).call("echo", json!({})).status
}

fn data(node: &Node) -> PathBuf {
    node.state.path().join("data")
}

fn log_file(node: &Node) -> PathBuf {
    data(node).join("log/0000000000000001.raftlog")
}

/// Flips a bit in the last write that contains this text, and returns the file.
fn damage(node: &Node, text: &[u8]) -> Vec<u8> {
    let mut bytes = fs::read(log_file(node)).unwrap();
    let at = bytes.windows(text.len()).rposition(|part| part == text);
    bytes[at.unwrap()] ^= 1;
    fs::write(log_file(node), &bytes).unwrap();
    bytes
}

/// Runs a command on the configuration of a node that is stopped. Returns whether it succeeded, and what it said.
fn offline(node: &Node, arguments: &[&str]) -> (bool, String) {
    let file = node.state.path().join("offline.yaml");
    let rest = "listeners: [{ address: '127.0.0.1:0' }]\nadmin: { socket: none }\n";
    fs::write(&file, node.config.clone() + rest).unwrap();
    let mut command = program(tollgate_binary());
    let output = command
        .args(arguments)
        .arg("-c")
        .arg(file)
        .output()
        .unwrap();
    (output.status.success(), told(&output))
}

fn stop(mut gate: Gate, signal: Signal) -> String {
    gate.signal(signal);
    gate.wait();
    gate.log()
}

#[test]
fn a_damaged_voter_does_not_start_and_is_replaced_from_the_others() {
    let upstream = upstream();
    let mut nodes = four(&files(&upstream.url()));
    let (kept, revoked) = (
        create(nodes[0].gate(), "kept"),
        create(nodes[0].gate(), "gone"),
    );
    done(nodes[0].gate(), &["grant", "revoke", "gone"]);
    // The first voter is the hardest to replace, because it has the CA's key.
    let mut first = nodes.remove(0);
    first.kill();
    stop(Gate::start(&first.config), Signal::INT);
    let damaged = damage(&first, b"revoked");
    let (started, said) = offline(&first, &["serve"]);
    for part in ["raftlog is damaged", "tollgate cluster remove", "ca.key"] {
        assert!(!started && said.contains(part), "{part} in {said}");
    }
    assert!(fs::read(log_file(&first)).unwrap() == damaged);

    fs::copy(data(&first).join("ca.key"), data(&nodes[0]).join("ca.key")).unwrap();
    nodes[0].kill();
    nodes[0].start();
    eventually("it is removed", || {
        let removed = ask(nodes[1].gate(), &["cluster", "remove", "a"]);
        removed.status.success() || told(&removed).contains("there is no node")
    });
    fs::rename(data(&first), first.state.path().join("damaged")).unwrap();
    first.join(&nodes[0], "voter");
    eventually("it has the grants", || {
        status_of(first.gate(), &kept) == 200
    });
    assert_eq!(status_of(first.gate(), &revoked), 401);
    eventually("three vote again", || {
        told(&ask(first.gate(), &["cluster", "status"]))
            .matches("follows")
            .count()
            == 2
    });
}

#[test]
fn a_single_node_comes_back_from_a_snapshot_or_its_sound_part_and_is_told_what_that_undoes() {
    let upstream = upstream();
    let node = Node::new("a", "voter", None, &[], &files(&upstream.url()));
    let gate = Gate::start(&node.config);
    let (early, late) = (create(&gate, "early"), create(&gate, "late"));
    done(&gate, &["grant", "revoke", "early"]);
    let snapshot = node.state.path().join("snapshot");
    let snapshot = snapshot.to_str().unwrap();
    let minute = || proto_ledger::time::rfc3339(unix_ms() - 30_000)[..17].to_owned();
    let before = minute();
    done(&gate, &["cluster", "snapshot", snapshot]);
    done(&gate, &["grant", "revoke", "late"]);
    stop(gate, Signal::INT);
    let damaged = damage(&node, b"revoked");
    let (started, said) = offline(&node, &["serve"]);
    assert!(!started && said.contains("recover --force"), "{said}");

    let assert_warns = |(is_done, said): (bool, String)| {
        let time = said.split("The state is that of ").nth(1);
        assert!(
            is_done && time.is_some_and(|time| time[..17] >= *before),
            "{said}"
        );
        assert!(
            said.contains("REVOCATIONS") && said.contains("#   late\n"),
            "{said}"
        );
        let gate = Gate::start(&node.config);
        let call = || gate.client("s", &late).call("echo", json!({}));
        eventually("the revived grant is known", || call().status == 200);
        assert_eq!(call().denial().as_deref(), Some("stopped"));
        eventually("it is resumed", || {
            ask(&gate, &["resume", "all"]).status.success()
        });
        assert_eq!(call().denial(), None);
        assert_eq!(status_of(&gate, &early), 401);
        said
    };
    let said = assert_warns(offline(&node, &["cluster", "recover", "--force"]));
    assert!(
        said.contains("every change from there on is lost"),
        "{said}"
    );
    let kept = fs::read_dir(data(&node))
        .unwrap()
        .filter_map(|dir| fs::read(dir.unwrap().path().join("0000000000000001.raftlog")).ok());
    assert_eq!(kept.filter(|bytes| *bytes == damaged).count(), 1);
    fs::remove_dir_all(data(&node)).unwrap();
    assert_warns(offline(&node, &["cluster", "restore", snapshot]));
}

#[test]
fn a_torn_last_write_is_logged_and_a_healthy_restart_is_quiet() {
    let upstream = upstream();
    let node = Node::new("a", "voter", None, &[], &files(&upstream.url()));
    let gate = Gate::start(&node.config);
    let token = create(&gate, "g");
    let mut log = stop(gate, Signal::KILL);
    log += &stop(Gate::start(&node.config), Signal::INT);
    for noise in ["raftlog", "tollgate::library", "tollgate::raft"] {
        assert!(!log.contains(noise), "{log}");
    }
    stop(Gate::start(&node.config), Signal::KILL);
    let mut bytes = fs::read(log_file(&node)).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[end - 4..].fill(0);
    fs::write(log_file(&node), bytes).unwrap();
    let gate = Gate::start(&node.config);
    assert!(
        gate.log().contains("an incomplete last write is cut off"),
        "{}",
        gate.log()
    );
    eventually("it serves", || status_of(&gate, &token) == 200);
}
