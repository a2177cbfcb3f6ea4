//! Marks and `after` (docs/src/marks.md).

use super::on_every_way;
use daemon_tests_support::{
    Gate, Simulation,
    approver::Approver,
    new_token, pause,
    played::played,
    setups::rules::{code, config, done, rules},
    upstream,
};
use serde_json::json;
use std::time::Duration;

#[test]
fn a_rule_applies_once_its_caller_is_marked_on_every_way_in() {
    on_every_way(rules(), |_, mut agent| {
        assert_eq!(code(&agent.call("echo", json!({}))), None);
        assert_eq!(code(&agent.call("list_customers", json!({}))), None);
        let denied = agent.call("echo", json!({}));
        assert!(code(&denied).is_some(), "{denied}");
    });
}

#[test]
fn the_approver_is_told_which_call_set_the_mark() {
    let (server, grant) = (upstream(), new_token());
    let keys = json!({ "tools": { "list_customers": { "marks": ["untrusted"] }, "echo": { "approve": [{ "after": ["untrusted"] }] } } });
    let gate = Gate::start(&format!(
        "{}approvals: {{ hold: 0s }}\n",
        config(&json!({ "url": server.url() }), keys, &[&grant])
    ));
    let client = gate.client("s", &grant);
    client.call("list_customers", json!({}));
    client.call("echo", json!({ "message": "outside" }));
    let waiting = Approver::at(&gate).asked("outside");
    let shown = done(&gate, &format!("approvals show {}", waiting.id));
    assert!(
        shown.contains("marked untrusted by its call of s/list_customers"),
        "{shown}"
    );
    assert_eq!(server.recorder().count("echo"), 0);
}

#[test]
fn the_result_of_a_task_marks_a_caller_who_has_paused() {
    let _simulation = Simulation::start();
    let server = played(false, |asked| {
        match (asked.method, asked.params["name"].as_str()) {
            (_, Some("list_customers")) => {
                asked.result(json!({ "task": { "taskId": "t1", "status": "working" } }))
            }
            _ => asked.text("done"),
        }
    });
    let (mut keys, grant) = (rules(), new_token());
    keys["marks_last"] = "5s".into();
    let gate = Gate::start(&config(&server.entry(), keys, &[&grant]));
    let mut client = gate.client("s", &grant);
    client.initialize("2025-11-25");
    client.legacy(
        "tools/call",
        json!({ "name": "list_customers", "task": {} }),
    );
    pause(Duration::from_secs(8));
    assert_eq!(client.legacy_call("echo", json!({})).denial(), None);
    assert!(
        client
            .legacy("tasks/result", json!({ "taskId": "t1" }))
            .text()
            .contains("done")
    );
    assert_eq!(
        client.legacy_call("echo", json!({})).denial().as_deref(),
        Some("rule")
    );
    assert!(done(&gate, "marks").contains("s/list_customers"));
}

#[test]
fn marks_follow_their_grants_through_every_change_of_client() {
    let server = upstream();
    let tokens = [new_token(), new_token(), new_token()];
    let files = |clients: [Option<&str>; 3]| {
        let grants = Vec::from_iter((0..3).map(|n| {
            json!({ "id": format!("g{n}"), "client": clients[n], "token_sha256": tokens[n].sha256, "servers": { "s": "p" } })
        }));
        let tools = json!({ "list_customers": { "marks": ["m"] }, "echo": { "approve": [{ "after": ["m"] }] } });
        format!(
            "servers: {}\npolicies: {}\ngrants: {}\napprovals: {{ hold: 0s }}\n",
            json!({ "s": { "url": server.url() } }),
            json!({ "p": { "inline": { "version": "1", "default": "allow", "tools": tools } } }),
            json!(grants)
        )
    };
    let gate = Gate::start(&files([Some("Editor"), Some("Editor "), None]));
    let call = |token, tool| gate.client("s", token).call(tool, json!({})).denial();
    let marked = || tokens.each_ref().map(|token| call(token, "echo").is_some());
    assert_eq!(call(&tokens[0], "list_customers"), None);
    for (clients, expected) in [
        ([Some("Other"), None, None], [true, true, false]),
        ([None, Some("New"), Some("New")], [true; 3]),
    ] {
        gate.rewrite(&files(clients));
        done(&gate, "reload");
        assert_eq!(marked(), expected, "{clients:?}");
    }
    assert!(done(&gate, "approvals").contains("New (g2)"));
    done(&gate, "marks clear g2");
    assert_eq!(marked(), [true, false, false]);
}
