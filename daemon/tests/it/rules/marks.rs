//! Marks and `after` (docs/src/marks.md).

use super::on_every_way;
use serde_json::json;
use support::{
    Gate,
    approver::Approver,
    new_token,
    setups::rules::{code, config, done, rules},
    upstream,
};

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
