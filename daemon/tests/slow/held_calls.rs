//! One approval is one execution on three nodes, also when the leader is lost.

use daemon_tests_support::{
    Client,
    approver::Approver,
    ask,
    calls::text,
    eventually, new_token,
    nodes::{at, four},
    operator::reload,
    setups::held_calls::{again, always, files, state},
    told, upstream,
};
use serde_json::{Value, json};
use std::thread::scope;

/// Sends the call to these nodes at once, each until it has a final answer, while `meanwhile` runs.
fn race(
    clients: &[Client],
    message: &str,
    states: &[Value],
    meanwhile: impl FnOnce(),
) -> Vec<Value> {
    scope(|scope| {
        let calls = clients.iter().zip(states).map(|(client, state)| {
            scope.spawn(move || {
                let mut reply = again(client, message, state);
                while reply["result"]["requestState"].is_string() {
                    reply = again(client, message, &reply["result"]["requestState"]);
                }
                reply
            })
        });
        let calls: Vec<_> = calls.collect();
        meanwhile();
        calls.into_iter().map(|call| call.join().unwrap()).collect()
    })
}

#[test]
fn one_yes_is_one_execution_on_three_nodes_at_once_and_when_the_leader_is_killed() {
    let (server, token) = (upstream(), new_token());
    let mut nodes = four(&files(&server.url(), &always(), &[&token], "1s"));
    let client = nodes[0].gate().client("s", &token);
    let status = ask(nodes[0].gate(), &["cluster", "status", "--json"]);
    let status: Value = serde_json::from_slice(&status.stdout).unwrap();
    let members = status["led"]["members"].as_array().unwrap();
    let leader = members
        .iter()
        .find(|member| member["leader"] == true)
        .unwrap_or_else(|| panic!("{status}"));
    let leader = ["a", "b", "c"]
        .iter()
        .position(|name| leader["name"] == *name)
        .unwrap();
    nodes.swap(0, leader);
    let clients: Vec<_> = nodes[1..].iter().map(|node| at(node, &client)).collect();
    let approver = Approver::at(nodes[1].gate());
    // Each state is taken to another node than the one that made it.
    let states = |message: &str| {
        let state = clients[2]
            .call("echo", json!({ "message": message }))
            .message();
        vec![state["result"]["requestState"].clone(); 3]
    };

    let replies = race(&clients, "first", &states("first"), || {
        drop(approver.approve("first"))
    });
    let mut fates: Vec<_> = replies.iter().map(state).collect();
    fates.sort_unstable();
    assert_eq!(fates, ["", "used", "used"], "{replies:?}");
    assert_eq!(server.recorder().count("echo"), 1);

    let waiting = states("second");
    approver.approve("second");
    race(&clients, "second", &waiting, || nodes[0].kill());
    // A call that found no leader was not executed, and its yes is either unused or spent.
    eventually("the yes is spent", || {
        state(&again(&clients[0], "second", &waiting[0])) == "used"
    });
    let calls = server.recorder().count("echo");
    assert!(calls <= 2, "{calls}");

    // Without a majority nobody can be asked.
    nodes[1].kill();
    let reply = clients[2].call("echo", json!({ "message": "third" }));
    assert_eq!(reply.denial().as_deref(), Some("unreachable"));
    assert!(text(&reply.message()).contains("needs approval, and was not executed"));
    assert_eq!(server.recorder().count("echo"), calls);
}

#[test]
fn a_voter_closes_the_denied_approval_of_a_voter_that_is_away() {
    let server = upstream();
    let token = new_token();
    let mut nodes = four(&files(&server.url(), &always(), &[&token], "0s"));
    let client = nodes[2].gate().client("s", &token);
    eventually("the call waits", || {
        state(&client.call("echo", json!({})).message()) == "open"
    });
    nodes[2].kill();
    let gate = nodes[0].gate();
    let approver = Approver::at(gate);
    eventually("the approval is listed", || approver.open().len() == 1);

    let file = gate.path("tollgate.yaml");
    let text = std::fs::read_to_string(&file).unwrap();
    let mut changes = 0;
    // The rule changes until the others have noticed that the voter is away.
    eventually("the approval is closed", || {
        changes += 1;
        let rule = format!(r#""deny_if":[{{"conditions":[],"reason":"No. {changes}"}}]"#);
        std::fs::write(&file, text.replace(r#""approve":[{}]"#, &rule)).unwrap();
        reload(gate);
        told(&ask(gate, &["approvals", "--closed"])).contains("expired")
    });
}
