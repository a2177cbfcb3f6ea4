//! Replies that are so long that they wait for their turn, for memory or for another thread.

use daemon_tests_support::{
    Gate, new_token,
    played::{Played, played},
    setups::rules::{config, is_whole, masks, response},
};
use serde_json::json;

/// The tool `event` answers with an event after two long ones of progress, and any other with JSON.
fn server(is_modern: bool) -> Played {
    played(is_modern, |asked| {
        let bytes = asked.params["arguments"]["bytes"].as_u64().unwrap_or(0) as usize;
        let response = response(&asked.message["id"], bytes);
        let params = json!({ "progressToken": asked.params["_meta"]["progressToken"], "progress": 1, "message": "1 ".repeat(bytes / 3) });
        let progress =
            json!({ "jsonrpc": "2.0", "method": "notifications/progress", "params": params });
        match asked.params["name"] == "event" {
            true => asked.raw(
                "200 OK\r\ncontent-type: text/event-stream",
                &format!("data: {progress}\n\ndata: {progress}\n\ndata: {response}\n\n"),
            ),
            false => asked.result(response["result"].clone()),
        }
    })
}

#[test]
fn replies_that_fit_their_grants_memory_pass_and_a_larger_one_is_refused_without_a_wait() {
    for is_modern in [true, false] {
        let (server, grant) = (server(is_modern), new_token());
        let gate = Gate::start(
            &(config(&server.entry(), masks(), &[&grant]) + "\nbounds: {buffers_grant: 1MiB}\n"),
        );
        let call = |tool, bytes: usize| {
            gate.client("s", &grant)
            .modern("tools/call", json!({ "name": tool, "arguments": { "bytes": bytes }, "_meta": { "progressToken": 1 } }))
            .text()
        };
        for tool in ["event", "json"] {
            assert!(is_whole(&call(tool, 600_000)), "{tool}");
            assert!(!is_whole(&call(tool, 1_500_000)), "{tool}");
            std::thread::scope(|scope| {
                for _ in 0..4 {
                    scope.spawn(|| assert!(is_whole(&call(tool, 240_000)), "{tool}"));
                }
            });
        }
    }
}
