//! The official clients wait for an approval.

use crate::installed;
use daemon_tests_support::{
    Gate,
    approver::Approver,
    calls::{config, text},
    new_token, pause,
    setups::held_calls::state,
    upstream,
};
use serde_json::json;
use std::thread::scope;

fn waits_through_an_approval(client: installed::Client, hold: &str, rounds: usize) {
    let (server, token) = (upstream(), new_token());
    let tools = json!({ "echo": { "approve": [{}] } });
    let files = config(&json!({ "s": { "url": server.url() } }), &tools, &[&token]);
    let gate = Gate::start(&format!("{files}approvals: {{ hold: {hold} }}\n"));
    let (url, approver) = (
        format!("http://{}/mcp/s", gate.address),
        Approver::at(&gate),
    );
    let steps = json!([{ "call": "echo", "arguments": { "message": "first" } }, { "call": "echo", "arguments": { "message": "second" } }]);
    let answers = scope(|scope| {
        let running = scope.spawn(|| client.run(&url, &token.text, &steps));
        // The client may have to be installed first.
        while approver.open().is_empty() && !running.is_finished() {
            pause(std::time::Duration::from_millis(100));
        }
        if !running.is_finished() {
            gate.audit(rounds, |line| line["code"] == "approval");
            approver.approve("first");
            approver
                .answer(&approver.asked("second").id, false, "")
                .unwrap();
        }
        running.join().unwrap()
    });
    assert!(text(&answers[0]).contains("first"), "{answers:?}");
    assert_eq!(state(&answers[1]), "refused", "{answers:?}");
    assert_eq!(server.recorder().count("echo"), 1);
}

#[test]
fn the_official_clients_of_sessions_wait_through_an_approval() {
    for client in installed::Client::LEGACY {
        waits_through_an_approval(client, "30s", 0);
    }
}

#[test]
fn the_official_clients_of_2026_call_again_by_themselves_until_the_yes() {
    for client in [
        installed::Client::TypeScriptModern,
        installed::Client::PythonModern,
    ] {
        waits_through_an_approval(client, "700ms", 2);
    }
}

#[test]
fn the_official_clients_of_2026_get_a_tool_result_when_their_rounds_end() {
    let (server, token) = (upstream(), new_token());
    let tools = json!({ "echo": { "approve": [{}] } });
    let files = config(&json!({ "s": { "url": server.url() } }), &tools, &[&token]);
    let gate = Gate::start(&format!("{files}approvals: {{ hold: 1ms }}\n"));
    let url = format!("http://{}/mcp/s", gate.address);
    for client in [
        installed::Client::TypeScriptModern,
        installed::Client::PythonModern,
    ] {
        let answers = client.run(&url, &token.text, &json!([{ "call": "echo" }]));
        assert_eq!(state(&answers[0]), "open", "{answers:?}");
    }
}
