//! The ends of calls that the servers of `slow/differential/fates` do not have.

use daemon_tests_support::{
    calls::command, played::played, scripted::reply, setups::merged_lists::gate, *,
};
use serde_json::json;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

#[test]
fn a_call_that_is_cancelled_while_its_server_is_tested_is_not_sent() {
    let calls = Arc::new(AtomicUsize::new(0));
    let [is_tested, may_pass] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let server = played(false, {
        let (calls, is_tested, may_pass) = (calls.clone(), is_tested.clone(), may_pass.clone());
        move |asked| match asked.method {
            "tools/call" if calls.fetch_add(1, Relaxed) == 0 => {
                reply(asked.stream, "504 Gateway Timeout", "text/plain", "");
            }
            "ping" => {
                is_tested.store(true, Relaxed);
                eventually("the test may pass", || may_pass.load(Relaxed));
                asked.result(json!({}));
            }
            _ => asked.text("done"),
        }
    });
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    assert_eq!(client.legacy_call("t", json!({})).status, 504);
    let call = client.begin_call("t", json!({}));
    eventually("the server is tested", || is_tested.load(Relaxed));
    let notice = json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": 1 } });
    client.post(notice.to_string().as_bytes());
    may_pass.store(true, Relaxed);
    assert_eq!(call.reply().text(), "");
    assert_eq!(calls.load(Relaxed), 1);
}

#[test]
fn a_late_result_of_a_command_is_json() {
    let (gate, token) = gate(&json!({ "s": command() }), "");
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let reply = client.legacy_call("slow", json!({ "ms": 2_500 }));
    assert_eq!(reply.header("content-type"), Some("application/json"));
    assert!(reply.text().contains("waited 2500 ms"), "{reply:?}");
}
