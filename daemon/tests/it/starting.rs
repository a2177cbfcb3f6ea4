//! What a node serves and says before a leader has confirmed what it knows (docs/src/cluster.md).

use daemon_tests_support::{
    calls::allow,
    nodes::{Node, four_patient},
    operator::Operator,
    setups::{import::assert_says, rules::done},
    *,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::{
    fs,
    io::Write as _,
    net::{SocketAddr, TcpStream},
    process::{Command, Stdio},
};

fn files(url: &str, grants: &[(&str, &str, &Token)]) -> String {
    let grants = grants.iter().map(|(id, label, token)| {
        json!({ "id": id, "label": label, "token_sha256": token.sha256, "servers": { "s": "p" } })
    });
    format!(
        "servers: {}\npolicies:\n{}\ngrants: {}\n",
        json!({ "s": { "url": url } }),
        allow(),
        json!(Vec::from_iter(grants))
    )
}

const IMPORTED: &str = "editor (imported from mcp.json)";

fn create(node: &Node, id: &str) -> Token {
    Operator::today(node.gate().path("admin/admin.sock"))
        .token(&format!("grant create --id {id} --server s=p"))
}

fn is_served(reply: &Reply) -> bool {
    reply.status == 200 && reply.denial().is_none()
}

fn readiness(node: &Node) -> u16 {
    let address = node.gate().address;
    send(
        address,
        format!("GET /readyz HTTP/1.1\r\nHost: {address}\r\n\r\n"),
    )
    .status
}

fn voter_and_client(files: &str) -> (Node, Node) {
    let port = free_port();
    let mut voter = Node::new("a", "voter", Some(port), &[], files);
    voter.init();
    voter.start();
    let mut client = Node::new("b", "client", None, &[port], files);
    client.join(&voter, "client");
    (voter, client)
}

/// A command with the configuration of a node that does not run.
fn command(node: &Node, arguments: &[&str]) -> Command {
    let dir = node.state.path();
    let own = format!(
        "log: {{ level: info }}\nadmin: {{ socket: {}/admin/socket }}\n",
        dir.display()
    );
    fs::write(dir.join("own.yaml"), own + &node.config).unwrap();
    let mut command = program(&node.program);
    command.args(arguments).arg("-c").arg(dir.join("own.yaml"));
    command
        .env("STATE_DIRECTORY", dir)
        .env("XDG_RUNTIME_DIR", dir);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    command
}

#[test]
fn without_a_leader_a_node_judges_only_the_grants_that_its_files_alone_define() {
    let server = upstream();
    let [plain, imported, unknown] = [(); 3].map(|()| new_token());
    let grants = [
        ("plain", "plain", &plain),
        ("imported", IMPORTED, &imported),
    ];
    let mut nodes = four_patient(&files(&server.url(), &grants));
    let stored = create(&nodes[0], "stored");
    ask(nodes[0].gate(), &["grant", "revoke", "imported"]);
    eventually("a backup is current", || {
        ask(nodes[2].gate(), &["cluster", "snapshot", "-"])
            .status
            .success()
    });
    nodes.iter_mut().for_each(Node::kill);
    std::thread::scope(|scope| {
        for node in &mut nodes[2..] {
            scope.spawn(|| node.start());
        }
    });

    for node in &nodes[2..] {
        // These are more than an address may send of wrong tokens.
        for token in [&imported, &stored, &unknown].repeat(20) {
            let reply = node.call("s", token);
            assert_eq!(
                (reply.status, reply.header("retry-after")),
                (503, Some("1"))
            );
        }
        assert!(is_served(&node.call("s", &plain)));
        assert_says(
            &told(&ask(node.gate(), &["grant", "show", "newer"])),
            "cannot tell",
        );
    }
    // A voter must not be taken for one that has caught up.
    assert_eq!([readiness(&nodes[2]), readiness(&nodes[3])], [503, 200]);
    assert_says(&done(nodes[2].gate(), "grant show stored"), "active");
    assert_says(
        &told(&ask(nodes[3].gate(), &["grant", "list"])),
        "cannot tell",
    );
    let backup = ask(nodes[2].gate(), &["cluster", "snapshot"]);
    assert_eq!(backup.status.code(), Some(1));
    assert_says(
        &told(&backup),
        "out of touch with its cluster. The backup has its state of 2",
    );

    nodes[0].start();
    for node in &nodes[2..] {
        eventually("it is confirmed", || is_served(&node.call("s", &stored)));
        for token in [&imported, &unknown] {
            eventually("it is rejected", || node.call("s", token).status == 401);
        }
    }
}

#[test]
fn a_node_out_of_touch_calls_no_token_wrong_and_restarts_unready_if_it_can_serve_nobody() {
    let server = upstream();
    let imported = new_token();
    let (mut voter, mut client) =
        voter_and_client(&files(&server.url(), &[("g", IMPORTED, &imported)]));
    eventually("it is served", || is_served(&client.call("s", &imported)));
    voter.kill();
    eventually("it may have been revoked", || {
        client.call("s", &imported).denial().as_deref() == Some("unreachable")
    });
    assert_eq!(client.call("s", &new_token()).status, 503);
    eventually("it leaves the balancer", || readiness(&client) == 503);

    client.kill();
    client.start();
    assert_eq!(readiness(&client), 503);
    voter.start();
    eventually("it is ready", || readiness(&client) == 200);
}

#[test]
fn a_call_that_waits_while_a_node_restarts_is_served() {
    let server = upstream();
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let config = files(&server.url(), &[]) + &format!("listeners: [{{ address: '{address}' }}]\n");
    let mut node = Node::new("a", "voter", None, &[], &config);
    node.config = node
        .config
        .replace("freshness_max: 1s", "freshness_max: 60s");
    node.start();
    let client = node.gate().client("s", &create(&node, "stored"));
    for _ in 0..5 {
        node.kill();
        std::thread::scope(|scope| {
            let starting = scope.spawn(|| node.start());
            while TcpStream::connect(address).is_err() && !starting.is_finished() {
                std::thread::yield_now();
            }
            let reply = client.call("echo", json!({}));
            assert!(is_served(&reply), "{}", reply.text());
        });
    }
}

#[test]
fn a_signal_ends_a_node_in_order_while_it_waits_for_its_cluster() {
    let (mut voter, mut client) = voter_and_client("");
    client.kill();
    voter.kill();
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    client.config += &format!("listeners: [{{ address: '{address}' }}]\n");
    for signal in [Signal::INT, Signal::TERM] {
        let child = command(&client, &["serve"]).spawn().unwrap();
        eventually("its port is open", || TcpStream::connect(address).is_ok());
        kill_process(Pid::from_child(&child), signal).unwrap();
        let output = child.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(0));
        assert_says(&told(&output), "ended");
    }
}

#[test]
fn a_backup_is_restored_from_standard_input_unless_it_breaks_off() {
    let server = upstream();
    let [mut first, mut second] =
        ["a", "b"].map(|name| Node::new(name, "voter", None, &[], &files(&server.url(), &[])));
    first.start();
    let token = create(&first, "stored");
    let backup = ask(first.gate(), &["cluster", "snapshot", "-"]).stdout;
    let restore = |bytes: &[u8]| {
        let mut child = command(&second, &["cluster", "restore", "-"])
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(bytes).unwrap();
        child.wait_with_output().unwrap()
    };
    let broken = restore(&backup[..backup.len() - 1]);
    assert!(!broken.status.success());
    assert_says(&told(&broken), "standard input");
    assert!(restore(&backup).status.success());
    second.start();
    eventually("it begins stopped", || {
        second.call("s", &token).denial().as_deref() == Some("stopped")
    });
    done(second.gate(), "resume all");
    eventually("it is served", || is_served(&second.call("s", &token)));
}
