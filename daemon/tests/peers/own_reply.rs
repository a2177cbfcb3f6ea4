//! Two requests with one id get their own replies.

use crate::installed::EverythingHttp;
use daemon_tests_support::{
    Client, Gate,
    calls::{Open, config, text},
    new_token,
    setups::own_reply::{at, request, two_nodes},
};
use serde_json::{Value, json};

/// The official server sends a reply to the newest request that has its id.
fn each_gets_its_own_reply(first: &Client, second: &Client) {
    for id in [json!(7), json!("seven")] {
        let slow = json!({ "name": "trigger-long-running-operation", "arguments": { "duration": 1, "steps": 10 }, "_meta": { "progressToken": 1 } });
        let mut open = Open::new(first, "POST", &[], &request(&id, "tools/call", slow));
        let mut next = || loop {
            if let Ok(message) = serde_json::from_str::<Value>(&open.data().unwrap()) {
                return message;
            }
        };
        assert_eq!(next()["method"], "notifications/progress");
        let echo = json!({ "name": "echo", "arguments": { "message": "second" } });
        let quick = second
            .post(request(&id, "tools/call", echo).as_bytes())
            .message();
        assert_eq!((&quick["id"], &*text(&quick)), (&id, "Echo: second"));
        let slow = std::iter::repeat_with(next)
            .find(|message| message["method"].is_null())
            .unwrap();
        assert!(
            slow["id"] == id && text(&slow).contains("completed"),
            "{slow}"
        );
    }
}

#[test]
fn two_requests_with_one_id_get_their_own_replies_on_one_node_and_on_two() {
    let (server, token) = (EverythingHttp::start(), new_token());
    let files = config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    );
    let gate = Gate::start(&files);
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    each_gets_its_own_reply(&client, &client);

    let nodes = two_nodes(&files);
    let mut client = nodes[0].gate().client("s", &token);
    client.initialize("2025-11-25");
    each_gets_its_own_reply(&client, &at(&nodes[1], &client));
}
