//! `tollgate stop` and `tollgate resume` (docs/src/roles.md#stop).

use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    thread,
    time::Duration,
};
use support::{
    nodes::{Node, four},
    operator::done,
    setups::stops::{echo, files},
    *,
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
    let tab =
        support::dashboard::Tab::follow(done(others[0], &["dashboard"]).lines().next().unwrap());
    eventually("the Cluster screen warns", || {
        tab.page("cluster").contains("Not heard by the leader:")
    });
    cut_off.signal(Signal::CONT);
    eventually("it follows", || {
        echo(cut_off, &token).as_deref() == Some("stopped")
    });
}

#[test]
fn a_node_without_a_leader_starts_with_its_stops_and_can_be_told_to_deny_everything() {
    let (server, stopped, other) = (upstream(), new_token(), new_token());
    let port = free_port();
    let files = files(&server, &[&stopped, &other]);
    let mut voter = Node::new("voter", "voter", Some(port), &[], "");
    voter.init();
    voter.start();
    let mut clients =
        ["lenient", "strict"].map(|name| Node::new(name, "client", None, &[port], &files));
    clients[1].config += "  when_silent: deny\n";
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
