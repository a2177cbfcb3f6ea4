//! No placeholder is written back in an answer to a server's question
//! (docs/src/masks.md#placeholders).

use daemon_tests_support::{
    Gate, new_token,
    played::{Played, played},
    setups::rules::{code, config, masks},
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// A server that keeps the messages that it gets.
fn keeping(is_modern: bool) -> (Played, Arc<Mutex<Vec<Value>>>) {
    let messages = Arc::<Mutex<Vec<Value>>>::default();
    let kept = messages.clone();
    let server = played(is_modern, move |asked| {
        kept.lock().unwrap().push(asked.message.clone());
        if asked.message.get("method").is_some() {
            asked.text("done");
        } else {
            asked.raw("202 Accepted", "");
        }
    });
    (server, messages)
}

fn answer(card: &str) -> Value {
    json!({ "action": "accept", "content": { "card": card } })
}

#[test]
fn a_server_with_sessions_gets_an_error_in_the_place_of_such_an_answer() {
    let (server, messages) = keeping(false);
    let grant = new_token();
    let gate = Gate::start(&config(&server.entry(), masks(), &[&grant]));
    let mut client = gate.client("s", &grant);
    client.initialize("2025-11-25");
    for card in ["[masked card 72dd]", "another"] {
        let response = json!({ "jsonrpc": "2.0", "id": "q1", "result": answer(card) });
        assert_eq!(client.post(response.to_string().as_bytes()).status, 202);
    }
    let messages = messages.lock().unwrap();
    assert_eq!(
        (&messages[0]["id"], messages[0].get("result")),
        (&json!("q1"), None)
    );
    assert!(
        messages[0]["error"]["message"]
            .as_str()
            .unwrap()
            .contains("placeholder")
    );
    assert_eq!(messages[1]["result"], answer("another"));
}

#[test]
fn a_request_that_carries_such_an_answer_is_denied() {
    let (server, messages) = keeping(true);
    let grant = new_token();
    let gate = Gate::start(&config(&server.entry(), masks(), &[&grant]));
    let client = gate.client("s", &grant);
    for (method, key) in [
        ("tools/call", "name"),
        ("prompts/get", "name"),
        ("resources/read", "uri"),
    ] {
        for (card, denial) in [("[masked card 72dd]", Some("mask")), ("another", None)] {
            let reply = client.modern(
                method,
                json!({ key: "a:b", "inputResponses": { "q": answer(card) } }),
            );
            assert_eq!(code(&reply.message()), denial, "{}", reply.text());
        }
    }
    assert!(
        !json!(*messages.lock().unwrap())
            .to_string()
            .contains("masked")
    );
}
