//! Marks and `after` (docs/src/marks.md).

use serde_json::json;
use support::{
    ask, eventually, new_token,
    nodes::four,
    setups::rules::{config, done, rules},
    told, upstream,
};

#[test]
fn every_node_sees_a_mark_at_once_until_it_is_cleared_and_without_a_leader_everybody_is_marked() {
    let (server, reader, other) = (upstream(), new_token(), new_token());
    let mut nodes = four(&config(
        &json!({ "url": server.url() }),
        rules(),
        &[&reader, &other],
    ));
    for (at, marking) in nodes.iter().enumerate() {
        let denied = |token| {
            Vec::from_iter(nodes.iter().map(|node| {
                node.gate()
                    .client("s", token)
                    .call("echo", json!({}))
                    .denial()
                    .is_some()
            }))
        };
        assert_eq!(denied(&reader), [false; 4], "before node {at}");
        assert_eq!(
            marking
                .gate()
                .client("s", &reader)
                .call("list_customers", json!({}))
                .denial(),
            None
        );
        assert_eq!(
            (denied(&reader), denied(&other)),
            (vec![true; 4], vec![false; 4]),
            "node {at}"
        );
        let operator = nodes[(at + 1) % 3].gate();
        assert!(done(operator, "marks").contains("list_customers"));
        done(operator, "marks clear g0");
    }
    assert!(
        !ask(nodes[0].gate(), &["marks", "clear", "nobody"])
            .status
            .success()
    );
    let at_client = told(&ask(nodes[3].gate(), &["marks", "clear", "--all"]));
    assert!(at_client.contains("on a voter"), "{at_client}");
    nodes[0].kill();
    nodes[1].kill();
    let (client, before) = (
        nodes[3].gate().client("s", &other),
        server.recorder().requests().len(),
    );
    for tool in ["echo", "list_customers"] {
        let reply = client.call(tool, json!({}));
        assert!(
            reply.denial().is_some() || reply.status == 503,
            "{tool}: {}",
            reply.text()
        );
    }
    assert_eq!(server.recorder().requests().len(), before);
}

#[test]
fn a_node_that_is_cut_off_stops_serving_a_caller_whose_marks_it_cannot_keep_alive() {
    let (server, reader, mut keys) = (upstream(), new_token(), rules());
    keys["marks_last"] = "6s".into();
    let mut nodes = four(&config(&json!({ "url": server.url() }), keys, &[&reader]));
    let client = nodes[2].gate().client("s", &reader);
    eventually("the caller is marked", || {
        client.call("list_customers", json!({})).denial().is_none()
    });
    nodes[0].kill();
    nodes[1].kill();
    let unguarded = || client.call("slow", json!({})).text();
    eventually("the node denies", || {
        unguarded().contains("marks would end")
    });
    nodes[0].start();
    eventually("the node serves again", || unguarded().contains("waited"));
    assert!(client.call("echo", json!({})).denial().is_some());
}
