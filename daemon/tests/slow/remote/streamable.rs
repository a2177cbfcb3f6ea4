//! Servers that ignore discovery, and timeouts that cancel a call at the server.

use daemon_tests_support::{
    eventually, hang,
    legacy_server::{Server, ordinary},
    open,
    setups::remote::{Setup, Way, before},
};
use serde_json::json;

#[test]
fn a_server_that_ignores_discovery_or_hangs_up_on_it_is_served() {
    for ignores in [true, false] {
        let server = Server::start(move |request| match request.method() {
            "server/discover" => {
                if ignores {
                    hang();
                }
                None
            }
            _ => ordinary(request),
        });
        before(&server).works_on_every_way();
    }
}

#[test]
fn a_timeout_cancels_the_call_at_the_server_however_far_its_reply_has_come() {
    let server = Server::start(|request| match request.message["params"]["name"].as_str() {
        Some("echo") => {
            hang();
            None
        }
        Some("events") => {
            Some(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n: open\n\n".into())
        }
        Some(_) => Some(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n\r\n{".into()),
        None => ordinary(request),
    });
    let setup = Setup::new(json!({ "url": server.url(), "timeout": "1s" }));
    let is_cancelled = || {
        let call = server
            .requests(|r| r.method() == "tools/call")
            .pop()
            .unwrap();
        let notices = server.requests(|r| {
            r.message["params"]["requestId"] == call.message["id"]
                && r.header("mcp-session-id").is_some()
        });
        notices
            .iter()
            .any(|notice| notice.method() == "notifications/cancelled")
    };
    for way in [Way::Bridge, Way::Merged] {
        assert!(setup.agent(way).greeted().call("echo")["error"].is_object());
        eventually(&format!("{way:?} cancels"), is_cancelled);
    }
    let mut client = setup.gate.client("s", &setup.token);
    client.initialize("2025-11-25");
    for (id, name) in [(11, "echo"), (12, "events"), (13, "json")] {
        let call = json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": { "name": name } });
        let mut stream = open(client.address);
        std::io::Write::write_all(
            &mut stream,
            &client.bytes("POST", &[], call.to_string().as_bytes()),
        )
        .unwrap();
        eventually(name, || {
            !server.requests(|r| r.message["id"] == id).is_empty() && is_cancelled()
        });
    }
}
