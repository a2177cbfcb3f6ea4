//! The first list at `/mcp`, while commands start.

use crate::own_process::stateful;
use daemon_tests_support::{
    calls::{askable, names},
    eventually,
    played::played,
    scripted::reply,
    setups::merged_lists::{gate, missing},
};
use serde_json::json;

#[test]
fn the_first_list_waits_for_a_server_that_starts_and_names_one_that_fails() {
    let broken = played(true, |asked| {
        reply(asked.stream, "500 Oops", "text/plain", "")
    });
    let servers = json!({ "slow": stateful(json!({ "start_s": 3 })), "broken": broken.entry() });
    let (gate, token) = gate(
        &servers,
        "endpoints: { down: { servers: [broken] }, all: { search: true } }",
    );
    let list = askable(gate.client("", &token)).legacy("tools/list", json!({}));
    assert!(names(&list).contains(&"slow_who".into()), "{}", list.text());
    assert!(
        matches!(&missing(&list)[..], [one] if one.starts_with("broken: ")),
        "{}",
        list.text()
    );
    eventually("the log says so", || {
        gate.log().contains("a list is incomplete")
    });
    let found = gate
        .client("all", &token)
        .call("find_tools", json!({ "query": "who" }));
    assert!(
        found.message()["result"]["content"][1]["text"]
            .as_str()
            .unwrap()
            .contains("broken: ")
    );
    let none = gate
        .client("down", &token)
        .modern("tools/list", json!({}))
        .message();
    assert!(
        none["error"]["message"]
            .as_str()
            .unwrap()
            .contains("broken: "),
        "{none}"
    );
}

#[test]
fn the_first_list_uses_the_process_that_was_asked_for_its_instructions() {
    let (gate, token) = gate(
        &json!({ "s": stateful(json!({})) }),
        "endpoints: { all: { search: true } }",
    );
    askable(gate.client("all", &token));
    assert!(gate.commands().is_empty());
    let session = askable(gate.client("", &token));
    eventually("the process runs", || gate.commands().len() == 1);
    let started = gate.commands();
    assert!(names(&session.legacy("tools/list", json!({}))).contains(&"s_who".into()));
    assert_eq!(gate.commands(), started);
}
