//! Gateways whose syncs take 500 ms deny nothing, and name their disks. A leader whose disk hangs
//! hands over.

use daemon_tests_support::{nodes::Node, *};
use serde_json::{Value, json};
use std::{fs, thread::scope, time::Duration};
use tempfile::TempDir;

const CALLS: usize = 60;

/// Disks that all become slow at one moment.
struct Disks(TempDir);

impl Disks {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let built = program("cc")
            .args(["-shared", "-fPIC", "-o"])
            .arg(dir.path().join("slow_sync.so"))
            .arg(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/tests/system/slow_sync.c"
            ))
            .output()
            .unwrap();
        assert!(built.status.success(), "{}", told(&built));
        Self(dir)
    }

    /// Starts a node on one of these disks, with a token of another one if it joins.
    fn start(&self, node: &Node, through: Option<(&Gate, &str)>) -> Gate {
        if let Some((gate, role)) = through {
            let token = node.state.path().join("token");
            let token = token.to_str().unwrap();
            let arguments = ["cluster", "token", "--role", role, "--out", token];
            eventually("a token is made", || ask(gate, &arguments).status.success());
        }
        let mut command = program(tollgate_binary());
        command.env("LD_PRELOAD", self.0.path().join("slow_sync.so"));
        command.env("SLOW_SYNC_FILE", self.0.path().join("slow"));
        command.env("HUNG_SYNC_FILE", self.0.path().join("hung"));
        Gate::start_by(command, &node.config)
    }

    fn become_slow(&self) {
        fs::write(self.0.path().join("slow"), []).unwrap();
    }

    fn hang(&self) {
        fs::write(self.0.path().join("hung"), []).unwrap();
    }

    fn stop_hanging(&self) {
        fs::remove_file(self.0.path().join("hung")).unwrap();
    }
}

/// A configuration in which each token has a counter of its own.
fn files(url: &str, tokens: &[Token]) -> String {
    let limits = json!([{ "counter": "c", "window": "300d", "max": 100, "scope": "grant" }]);
    let policy =
        json!({ "version": "1", "default": "allow", "tools": { "echo": { "limits": limits } } });
    let names: Vec<String> = (0..tokens.len()).map(|n| format!("g{n}")).collect();
    let grants = names.iter().zip(tokens);
    let grants: Vec<_> = grants.map(|(name, token)| (&**name, token, "p")).collect();
    let sections = sections(&inline("p", &policy), &grants);
    format!("servers:\n  s: {{ url: {url} }}\n{sections}")
}

/// A node whose real disk adds nothing to the delay.
fn node(
    name: &str,
    role: &str,
    listen: Option<u16>,
    peers: &[u16],
    files: &str,
) -> (Node, TempDir) {
    let data = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new());
    let (mut node, data) = (Node::new(name, role, listen, peers, files), data.unwrap());
    let on_disk = format!("{}/data", node.state.path().display());
    node.config = node.config.replace(&on_disk, data.path().to_str().unwrap());
    (node, data)
}

/// The voters a, b and c and the lease client d, each on its disk.
fn cluster(disks: [&Disks; 4], files: &str) -> ([(Node, TempDir); 4], Vec<Gate>) {
    let first = free_port();
    let nodes = [
        node("a", "voter", Some(first), &[], files),
        node("b", "voter", Some(free_port()), &[first], files),
        node("c", "voter", Some(free_port()), &[first], files),
        node("d", "client", None, &[first], files),
    ];
    nodes[0].0.init();
    let mut gates = vec![disks[0].start(&nodes[0].0, None)];
    for (at, role) in [(1, "voter"), (2, "voter"), (3, "client")] {
        gates.push(disks[at].start(&nodes[at].0, Some((&gates[0], role))));
    }
    eventually("three vote", || {
        let status = ask(&gates[0], &["cluster", "status", "--json"]);
        let status: Value = serde_json::from_slice(&status.stdout).unwrap_or_default();
        let members = status["led"]["members"].as_array();
        members.is_some_and(|all| all.len() == 4 && all.iter().all(|m| m["learner"] == false))
    });
    for gate in &gates {
        eventually("it is ready", || ask(gate, &["status"]).status.success());
    }
    (nodes, gates)
}

/// Calls once with each token, through the gateways in turn and at every moment of a sync. Returns the denials.
fn first_calls(gates: &[Gate], tokens: &[Token]) -> Vec<String> {
    scope(|scope| {
        let mut calls = Vec::new();
        for (token, gate) in tokens.iter().zip(gates.iter().cycle()) {
            let client = gate.client("s", token);
            calls.push(scope.spawn(move || client.call("echo", json!({}))));
            pause(Duration::from_millis(45));
        }
        let replies = calls.into_iter().map(|call| call.join().unwrap());
        replies.filter_map(|reply| reply.denial()).collect()
    })
}

fn assert_names_its_disk(gate: &Gate, words: &str) {
    for command in [&["status"][..], &["cluster", "status"]] {
        let output = ask(gate, command);
        let text = told(&output);
        assert!(text.contains(&format!("SLOW DISK: {words}")), "{text}");
        assert!(
            output.status.success() && !text.contains("NO QUOTA"),
            "{text}"
        );
    }
}

#[test]
fn one_node_that_starts_on_a_slow_disk_denies_no_first_call() {
    let (upstream, disks) = (upstream(), Disks::new());
    let tokens: Vec<Token> = (0..CALLS).map(|_| new_token()).collect();
    let (node, _data) = node("a", "voter", None, &[], &files(&upstream.url(), &tokens));
    disks.become_slow();
    let gates = [disks.start(&node, None)];
    eventually("it is ready", || {
        ask(&gates[0], &["status"]).status.success()
    });
    assert_eq!(first_calls(&gates, &tokens), [""; 0]);
    assert_eq!(upstream.recorder().count("echo"), CALLS);
    assert_names_its_disk(&gates[0], "a sync of this node's Raft log takes");
}

#[test]
fn three_voters_whose_disks_become_slow_deny_no_first_call_and_neither_does_their_lease_client() {
    let (upstream, disks) = (upstream(), Disks::new());
    let tokens: Vec<Token> = (0..CALLS / 3 * 4).map(|_| new_token()).collect();
    let (_nodes, gates) = cluster([&disks; 4], &files(&upstream.url(), &tokens));
    disks.become_slow();
    assert_eq!(first_calls(&gates, &tokens), [""; 0]);
    assert_eq!(upstream.recorder().count("echo"), tokens.len());
    assert_names_its_disk(&gates[1], "a sync of this node's Raft log takes");
    assert_names_its_disk(&gates[3], "a commit takes up to");
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_and_every_node_names_it_until_it_recovers() {
    let upstream = upstream();
    let disks = [(); 4].map(|()| Disks::new());
    let tokens: Vec<Token> = (0..4).map(|_| new_token()).collect();
    let (_nodes, mut gates) = cluster(disks.each_ref(), &files(&upstream.url(), &tokens));
    let leads = |gate: &Gate| {
        let status = ask(gate, &["status", "--json"]);
        let status: Value = serde_json::from_slice(&status.stdout).unwrap_or_default();
        status["node"]["leads"] == true
    };
    let mut leader = None;
    eventually("one leads", || {
        leader = gates.iter().position(leads);
        leader.is_some()
    });
    let leader = leader.unwrap();
    let former = gates.remove(leader);

    disks[leader].hang();
    // An idle leader writes nothing. This call makes it try, and may be denied.
    first_calls(&gates, &tokens[..1]);
    eventually("another voter leads", || gates.iter().any(leads));
    let words = format!(
        "{} cannot write in time, and will not lead",
        ["a", "b", "c"][leader]
    );
    for gate in gates.iter().chain([&former]) {
        for command in [&["status"][..], &["cluster", "status"]] {
            eventually("the node has a leader, and names the disk", || {
                let output = ask(gate, command);
                output.status.success() && told(&output).contains(&words)
            });
        }
    }
    assert!(
        !ask(&gates[0], &["cluster", "status", "--strict"])
            .status
            .success()
    );
    eventually("a monitor can see it", || {
        gates[0]
            .metrics()
            .contains("tollgate_trouble{kind=\"failing_disk\"} 1")
    });
    assert_eq!(first_calls(&gates, &tokens[1..]), [""; 0]);

    disks[leader].stop_hanging();
    within(3 * PATIENCE, "the disk is no longer named", || {
        pause(Duration::from_millis(500));
        let output = ask(&gates[0], &["status"]);
        output.status.success() && !told(&output).contains(&words)
    });
}
