//! Resources of commands at `/mcp`.

use serde_json::json;
use support::{calls::askable, played::played, setups::merged_lists::gate};

#[test]
fn a_resource_is_read_from_the_server_that_lists_it_or_has_linked_to_it() {
    let server = played(true, |asked| {
        let path = asked.head.split(' ').nth(1).unwrap().to_owned();
        match (asked.method, &*path) {
            ("tools/call", _) => asked.result(json!({ "content": [{ "type": "resource_link", "uri": format!("report:/{path}"), "name": "r" }] })),
            ("resources/read", _) => asked.result(json!({ "contents": [{ "text": path }] })),
            ("resources/list", "/a") => asked.result(json!({ "resources": [{ "uri": "file:///notes.txt", "name": "n" }] })),
            ("resources/templates/list", "/b") => asked.result(json!({ "resourceTemplates": [{ "uriTemplate": "file:///{+path}", "name": "t" }] })),
            _ => asked.error(-32601),
        }
    });
    let private = crate::own_process::stateful(json!({ "state": "session" }));
    let servers =
        json!({ "a": server.at("a"), "b": server.at("b"), "c": server.at("c"), "d": private });
    let (gate, token) = gate(&servers, "endpoints: { one: { servers: [a, c, d] } }");
    let read = |endpoint, uri| {
        let read = gate
            .client(endpoint, &token)
            .modern("resources/read", json!({ "uri": uri }))
            .message();
        read["result"]["contents"][0]["text"]
            .as_str()
            .map(String::from)
    };
    assert_eq!(read("", "file:///notes.txt").unwrap(), "/a");
    assert_eq!(read("", "file:///other.txt").unwrap(), "/b");
    assert_eq!(read("", "report://b"), None);
    assert_eq!(
        read("one", "report://any").unwrap(),
        "/a",
        "no other has resources"
    );
    gate.client("", &token).call("a_report", json!({}));
    askable(gate.client("", &token)).legacy_call("b_report", json!({}));
    assert_eq!(
        [
            read("", "report://a").unwrap(),
            read("", "report://b").unwrap()
        ],
        ["/a", "/b"]
    );
}
