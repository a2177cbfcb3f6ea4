//! At an endpoint for several servers, a server has the client's roots as early as it would without the gateway.

use daemon_tests_support::{
    calls::Open,
    eventually,
    played::{played, tools},
    setups::merged_lists::gate,
};
use serde_json::{Value, json};
use std::{io::Write, sync::OnceLock};

#[test]
fn a_server_can_ask_for_the_roots_during_the_first_list() {
    let root = OnceLock::<Value>::new();
    let server = played(false, move |asked| match asked.method {
        "tools/list" => {
            let question = json!({ "jsonrpc": "2.0", "id": 1, "method": "roots/list" });
            asked.raw(
                "200 OK\r\ncontent-type: text/event-stream",
                &format!("data: {question}\n\n"),
            );
            eventually("the roots arrive", || root.get().is_some());
            let listed = json!({ "jsonrpc": "2.0", "id": asked.message["id"], "result": tools(root.get().unwrap().as_str()) });
            let _ = write!(asked.stream, "data: {listed}\n\n");
        }
        "ping" => asked.result(json!({})),
        _ if asked.head.starts_with("get") => asked.raw("405 No", ""),
        _ => {
            let _ = root.set(asked.message["result"]["roots"][0]["name"].clone());
            asked.raw("202 Accepted", "");
        }
    });
    let mut entry = server.entry();
    entry["roots"] = "client".into();
    let (gate, token) = gate(&json!({ "s": entry }), "");
    let mut client = gate.client("", &token);
    let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": { "roots": {} } });
    client.session = client
        .legacy("initialize", hello)
        .header("mcp-session-id")
        .map(String::from);
    std::thread::scope(|scope| {
        let listing = scope.spawn(|| client.legacy("tools/list", json!({})).message());
        let mut stream = Open::new(&client, "GET", &[], "");
        let question = stream.next();
        assert_eq!(question["method"], "roots/list");
        let roots = json!({ "roots": [{ "uri": "file:///project", "name": "project" }] });
        client.request(
            "POST",
            &[],
            json!({ "jsonrpc": "2.0", "id": question["id"], "result": roots })
                .to_string()
                .as_bytes(),
        );
        let listed = listing.join().unwrap();
        assert_eq!(
            listed["result"]["tools"][0]["name"], "s_project",
            "{listed}"
        );
    });
}
