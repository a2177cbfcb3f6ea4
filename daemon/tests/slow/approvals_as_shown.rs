//! An approver on another node can read all of a large argument.

use daemon_tests_support::{
    Gate,
    approver::Approver,
    ask,
    dashboard::Tab,
    new_token,
    nodes::four,
    setups::held_calls::{always, files, state},
    told, upstream,
};
use serde_json::json;

fn script() -> String {
    format!("{}rm -r data", "echo fine\n".repeat(30_000))
}

#[test]
fn the_last_line_of_a_large_argument_is_read_on_another_node_and_without_it_nothing_is_approved() {
    let (server, token) = (upstream(), new_token());
    let mut nodes = four(&files(&server.url(), &always(), &[&token], "0s"));
    let call = |gate: &Gate, name: &str| {
        gate.client("s", &token)
            .call("echo", json!({ "name": name, "script": script() }))
            .message()
    };
    for name in ["first", "second"] {
        assert_eq!(state(&call(nodes[3].gate(), name)), "open");
    }
    let approver = Approver::at(nodes[0].gate());
    let [first, second] = ["first", "second"].map(|name| approver.asked(name));
    assert!(first.is_excerpt);
    let shown = told(&ask(nodes[0].gate(), &["approvals", "show", &first.id]));
    assert!(
        shown.contains("│ echo fine\n") && shown.contains("│ rm -r data"),
        "{shown:.900}"
    );
    assert!(
        Tab::open(nodes[0].gate())
            .page(&format!("approvals/{}", first.id))
            .contains("rm -r data")
    );
    approver.answer(&first.id, true, "").unwrap();
    call(nodes[3].gate(), "first");
    assert_eq!(server.recorder().count("echo"), 1);

    nodes[3].kill();
    assert!(approver.answer(&second.id, true, "").is_err());
    call(nodes[1].gate(), "second");
    approver.answer(&second.id, true, "").unwrap();
}
