//! `tollgate stop` and `tollgate resume` (docs/src/roles.md#stop).

use daemon_tests_support::{
    nodes::{Node, four},
    operator::done,
    setups::stops::{echo, files},
    *,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    thread,
    time::Duration,
};

#[test]
fn under_load_no_node_that_has_confirmed_admits_a_call_and_one_that_is_cut_off_is_named() {
    let (server, token) = (upstream(), new_token());
    let nodes = four(&files(&server, &[&token]));
    let leads = |node: &&Node| done(node.gate(), &["status"]).contains("voter, leads");
    let at = nodes[..3].iter().position(|node| !leads(&node)).unwrap();
    let (name, cut_off) = (["a", "b", "c"][at], nodes[at].gate());
    let others: Vec<_> = nodes
        .iter()
        .map(Node::gate)
        .filter(|gate| gate.pid() != cut_off.pid())
        .collect();
    cut_off.signal(Signal::STOP);
    let (has_returned, denied) = (AtomicBool::new(false), AtomicUsize::new(0));
    let mut reply = Value::Null;
    thread::scope(|scope| {
        for gate in &others {
            scope.spawn(|| {
                let began = clock::instant();
                while denied.load(SeqCst) < 60 && clock::since(began) < 2 * PATIENCE {
                    let is_late = has_returned.load(SeqCst);
                    gate.client("s", &token)
                        .call("echo", json!({ "late": is_late }));
                    denied.fetch_add(is_late.into(), SeqCst);
                    pause(Duration::from_millis(2));
                }
            });
        }
        eventually("calls pass", || server.recorder().total() > 30);
        // On a loaded machine a node that runs may need more than the second, and is then named too.
        eventually("the others confirm", || {
            let output = ask(others[0], &["stop", "all", "--reason", "Drill", "--json"]);
            assert_eq!(output.status.code(), Some(1));
            reply = serde_json::from_slice(&output.stdout).unwrap_or_default();
            reply["confirmed"]
                .as_array()
                .is_some_and(|nodes| nodes.len() == 3)
        });
        has_returned.store(true, SeqCst);
    });
    assert_eq!(reply["unheard"][0]["node"], name, "{reply}");
    assert!(denied.load(SeqCst) >= 60);
    assert!(
        server
            .recorder()
            .calls()
            .iter()
            .all(|call| call.arguments["late"] == false)
    );
    let tab = daemon_tests_support::dashboard::Tab::follow(
        done(others[0], &["dashboard"]).lines().next().unwrap(),
    );
    eventually("the Cluster screen warns", || {
        tab.page("cluster").contains("A voter is not heard:")
    });
    cut_off.signal(Signal::CONT);
    eventually("it follows", || {
        echo(cut_off, &token).as_deref() == Some("stopped")
    });
}

#[test]
fn a_node_without_a_leader_starts_with_its_stops_and_denies_everything_unless_told_otherwise() {
    let (server, stopped, other) = (upstream(), new_token(), new_token());
    let port = free_port();
    let files = files(&server, &[&stopped, &other]);
    let mut voter = Node::new("voter", "voter", Some(port), &[], "");
    voter.init();
    voter.start();
    let client = |name| Node::new(name, "client", None, &[port], &files);
    let mut clients = [client("lenient"), client("strict").strict()];
    for client in &mut clients {
        client.join(&voter, "client");
        eventually("it serves", || echo(client.gate(), &other).is_none());
    }
    // Only the lease clients have this grant in their files.
    eventually("all confirm", || {
        ask(voter.gate(), &["stop", "grant", "g0", "--reason", "Drill"])
            .status
            .success()
    });
    let copy = clients[0].state.path().join("data/stops.json");
    eventually("it is stored", || copy.exists());
    voter.kill();
    eventually("the strict one denies", || {
        echo(clients[1].gate(), &other).as_deref() == Some("unreachable")
    });
    let first_format = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/stored/stops-1/stops.json"
    );
    for fixture in [None, Some(first_format)] {
        clients[0].kill();
        if let Some(fixture) = fixture {
            std::fs::copy(fixture, &copy).unwrap();
        }
        clients[0].start();
        assert_eq!(
            echo(clients[0].gate(), &stopped).as_deref(),
            Some("stopped")
        );
        assert_eq!(echo(clients[0].gate(), &other), None);
    }
}

#[test]
fn a_cut_cancels_a_task_once_wherever_it_began_and_was_asked_for() {
    let cancelled = std::sync::Arc::new(AtomicUsize::new(0));
    let counted = cancelled.clone();
    let server = played::played(false, move |asked| {
        let id = if asked.params["name"] == "export" {
            "later"
        } else {
            "job"
        };
        let task = json!({ "taskId": id, "status": "working" });
        match asked.method {
            "tools/call" => asked.result(json!({ "task": task })),
            "tasks/cancel" => {
                counted.fetch_add(1, SeqCst);
                asked.result(json!({ "taskId": "job", "status": "cancelled" }));
            }
            _ => asked.result(task),
        }
    });
    let token = new_token();
    let files = calls::config(&json!({ "s": server.entry() }), &json!({}), &[&token]);
    let mut nodes = nodes::four_patient(&files);
    let mut client = nodes[3].gate().client("s", &token);
    client.initialize("2025-11-25");
    client.legacy("tools/call", json!({ "name": "migrate", "task": {} }));
    for node in &nodes[1..] {
        eventually("the task is known there", || {
            let state = nodes::at(node, &client).legacy("tasks/get", json!({ "taskId": "job" }));
            state.text().contains("working")
        });
    }
    let stop = ["stop", "tool", "s/migrate", "--cut", "--reason", "Drill"];
    ask(nodes[0].gate(), &stop);
    let cuts = || {
        let trails = (nodes.iter()).map(|node| node.gate().audit(0, |line| line["end"] == "cut"));
        trails.flatten().count()
    };
    eventually("a node has cancelled it", || cuts() > 0);
    pause(Duration::from_secs(1));
    assert_eq!([cancelled.load(SeqCst), cuts()], [1, 1]);

    client.legacy("tools/call", json!({ "name": "export", "task": {} }));
    // The task is stored in the background.
    pause(Duration::from_secs(1));
    nodes[3].kill();
    eventually("a cut cancels the task of a node that has left", || {
        ask(nodes[0].gate(), &["cluster", "remove", "d"]);
        ask(
            nodes[0].gate(),
            &["stop", "all", "--cut", "--reason", "Drill"],
        );
        cancelled.load(SeqCst) == 2
    });
}
