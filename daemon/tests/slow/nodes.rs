//! Sessions on any node (docs/src/protocol.md#sessions).

use daemon_tests_support::{
    Client, ask,
    calls::{Open, command, config, only, text},
    eventually, free_port, new_token,
    nodes::{Node, RESTARTED, at, four},
};
use loadtest_server::Eras;
use serde_json::{Value, json};

/// Calls once through each node, and returns how many calls were told of a loss.
#[track_caller]
fn notices(nodes: &[Node], client: &Client) -> usize {
    let texts = nodes
        .iter()
        .map(|node| text(&at(node, client).legacy_call("echo", json!({})).message()));
    texts.filter(|text| text.starts_with(RESTARTED)).count()
}

fn restart_all(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(Node::kill);
    std::thread::scope(|scope| {
        nodes
            .iter_mut()
            .for_each(|node| drop(scope.spawn(|| node.start())))
    });
    for node in nodes {
        eventually("it has a leader", || {
            ask(node.gate(), &["cluster", "status"]).status.success()
        });
    }
}

#[test]
fn a_session_at_an_http_server_survives_all_nodes_and_its_loss_is_told_once() {
    let (server, token) = (only(Eras::Legacy), new_token());
    let mut nodes = four(&config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    ));
    let without_id = nodes[0].gate().client("s", &token);
    let mut client = without_id.clone();
    client.initialize("2025-11-25");
    let both = |nodes: &[Node]| [notices(nodes, &client), notices(nodes, &without_id)];
    assert_eq!(both(&nodes), [0, 0]);
    let sessions = server.sessions();
    assert_eq!(
        sessions.len(),
        2,
        "one of its own, and one for the grant in the cluster"
    );
    restart_all(&mut nodes);
    assert_eq!(both(&nodes), [0, 0]);
    assert!(
        server
            .recorder()
            .calls()
            .iter()
            .all(|call| sessions.contains(call.session.as_ref().unwrap()))
    );

    server.forget_sessions();
    let listed = at(&nodes[2], &client).legacy("tools/list", json!({}));
    assert!(listed.message()["result"]["tools"].is_array(), "{listed:?}");
    assert_eq!([both(&nodes), both(&nodes)], [[1, 1], [0, 0]]);
    assert_eq!(
        (server.recorder().count("echo"), server.sessions().len()),
        (4 * 8 - 2, 2)
    );

    assert_eq!(
        at(&nodes[3], &client).request("DELETE", &[], b"").status,
        204
    );
    for node in &nodes {
        assert_eq!(at(node, &client).legacy_call("echo", json!({})).status, 404);
    }
    assert_eq!(server.sessions().len(), 1);
}

#[test]
fn a_command_is_reached_from_every_node_and_starts_again_when_its_node_is_gone() {
    let (token, listen) = (new_token(), free_port());
    let files = config(&json!({ "s": command() }), &json!({}), &[&token]);
    let mut nodes = vec![Node::new("voter", "voter", Some(listen), &[], &files)];
    nodes[0].init();
    nodes[0].start();
    for name in ["one", "two"] {
        let mut client = Node::new(name, "client", None, &[listen], &files);
        client.join(&nodes[0], "client");
        nodes.push(client);
    }
    let mut client = nodes[2].gate().client("s", &token);
    client.initialize("2025-11-25");
    assert_eq!(notices(&nodes, &client), 0);
    let processes = |nodes: &[Node]| {
        nodes
            .iter()
            .map(|node| node.gate().commands().len())
            .collect::<Vec<_>>()
    };
    assert_eq!(processes(&nodes), [0, 0, 1]);
    let is_call = |line: &Value| line["tool"] == "echo";
    let records = nodes[2].gate().audit(3, is_call);
    assert_eq!(
        records
            .iter()
            .filter(|line| line["via"].is_string())
            .count(),
        2
    );
    assert!(
        nodes[..2]
            .iter()
            .all(|node| node.gate().audit(0, is_call).is_empty())
    );

    let mut call = Open::call(&at(&nodes[1], &client), "ask", json!({}));
    call.answer(&at(&nodes[0], &client), "yes");
    assert!(text(&call.next()).contains("yes"));
    let large =
        at(&nodes[1], &client).legacy_call("echo", json!({ "message": "x".repeat(1 << 20) }));
    assert!(text(&large.message()).len() > 1 << 20);

    let mut cut = Open::call(&at(&nodes[0], &client), "ask", json!({}));
    cut.next();
    nodes.pop().unwrap().kill();
    assert!(
        cut.next()["error"]["message"]
            .to_string()
            .contains("may have been executed")
    );
    assert_eq!([notices(&nodes, &client), notices(&nodes, &client)], [1, 0]);
    assert_eq!(processes(&nodes), [1, 0]);
}

#[test]
fn an_agent_that_lists_on_every_node_keeps_one_session_once_it_calls_and_none_after_its_end() {
    let server = only(Eras::Legacy);
    let token = new_token();
    let nodes = four(&config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    ));
    let mut client = nodes[0].gate().client("", &token);
    client.initialize("2025-11-25");
    for node in &nodes {
        assert!(
            at(node, &client)
                .legacy("tools/list", json!({}))
                .text()
                .contains("s_echo")
        );
    }
    let listing = server.sessions();
    for node in &nodes {
        assert_eq!(
            text(&at(node, &client).legacy_call("s_echo", json!({})).message()),
            "{}"
        );
    }
    eventually("one is left", || server.sessions().len() == 1);
    assert!(server.sessions().iter().all(|own| listing.contains(own)));
    assert_eq!(
        at(&nodes[2], &client).request("DELETE", &[], b"").status,
        204
    );
    eventually("none is left", || server.sessions().is_empty());
}
