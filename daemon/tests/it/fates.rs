//! The ends of calls that the servers of `slow/differential/fates` do not have.

use daemon_tests_support::{
    calls::{Open, command, config},
    played::{Played, played},
    scripted::reply,
    setups::merged_lists::gate,
    *,
};
use rustix::process::Signal;
use serde_json::json;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

/// A Legacy server whose first tool call gets 504, and which holds back the test that follows.
#[derive(Default)]
struct Doubted {
    calls: AtomicUsize,
    is_tested: AtomicBool,
    may_pass: AtomicBool,
}

impl Doubted {
    fn start() -> (Arc<Self>, Played) {
        let doubted = Arc::<Self>::default();
        let state = doubted.clone();
        let server = played(false, move |asked| match asked.method {
            "tools/call" if state.calls.fetch_add(1, Relaxed) == 0 => {
                reply(asked.stream, "504 Gateway Timeout", "text/plain", "");
            }
            "ping" if state.calls.load(Relaxed) > 0 => {
                state.is_tested.store(true, Relaxed);
                eventually("the test may pass", || state.may_pass.load(Relaxed));
                asked.result(json!({}));
            }
            _ => asked.text("done"),
        });
        (doubted, server)
    }

    fn await_test(&self) {
        eventually("the server is tested", || self.is_tested.load(Relaxed));
    }
}

#[test]
fn a_call_that_is_cancelled_while_its_server_is_tested_is_not_sent() {
    // With `none`, the call takes the bridge.
    for state in ["grant", "none"] {
        cancel_during_test(state);
    }
}

fn cancel_during_test(state: &str) {
    let (doubted, server) = Doubted::start();
    let mut entry = server.entry();
    entry["state"] = state.into();
    let (gate, token) = gate(&json!({ "s": entry }), "");
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    assert_eq!(client.legacy_call("t", json!({})).status, 504);
    let call = client.begin_call("t", json!({}));
    doubted.await_test();
    let notice = json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": 1 } });
    client.post(notice.to_string().as_bytes());
    doubted.may_pass.store(true, Relaxed);
    assert_eq!(call.reply().text(), "");
    assert_eq!(doubted.calls.load(Relaxed), 1, "{state}");
}

#[test]
fn a_bridged_call_whose_client_leaves_while_its_server_is_tested_is_refunded() {
    let (doubted, server) = Doubted::start();
    let token = new_token();
    let limit = json!({ "counter": "c", "window": "day", "max": 9, "scope": "grant" });
    let tools = json!({ "t": { "limits": [limit] } });
    let gate = Gate::start(&config(&json!({ "s": server.entry() }), &tools, &[&token]));
    let client = gate.client("s", &token);
    assert_eq!(client.call("t", json!({})).status, 504);
    let call = client.begin_call("t", json!({}));
    doubted.await_test();
    drop(call);
    let records = gate.audit(2, |record| record["tool"] == "t");
    doubted.may_pass.store(true, Relaxed);
    assert_eq!(records[0]["limits"][0]["settled"], "charged");
    assert_eq!(records[1]["limits"][0]["settled"], "refunded");
    assert_eq!(doubted.calls.load(Relaxed), 1);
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

#[test]
fn a_silent_call_to_a_command_becomes_a_stream_only_if_its_session_has_none() {
    let _simulation = Simulation::beside_processes();
    let (gate, token) = gate(&json!({ "s": command() }), "");
    for (has_stream, media) in [(true, "application/json"), (false, "text/event-stream")] {
        let mut client = gate.client("s", &token);
        client.initialize("2025-11-25");
        let mut stream = has_stream.then(|| Open::new(&client, "GET", &[], ""));
        stream.iter_mut().for_each(Open::begin);
        let call = client.begin_call("slow", json!({ "ms": 60_000 }));
        let head = skipping(|| call.head());
        assert_eq!(head.header("content-type"), Some(media));
    }
}

#[test]
fn another_node_ends_the_shared_session_of_a_node_that_has_stopped() {
    let _simulation = Simulation::beside_processes();
    let server = played(false, |asked| asked.text("done"));
    let token = new_token();
    let files = config(&json!({ "s": server.entry() }), &json!({}), &[&token]);
    let mut nodes = nodes::voter_and_two_clients(&(files + "bounds: { session_life: 30s }\n"));
    assert_eq!(nodes[1].call("s", &token).status, 200);

    let mut stopped = nodes[1].gate.take().unwrap();
    stopped.signal(Signal::INT);
    assert_eq!(stopped.wait(), Some(0));
    assert_eq!(server.ended.load(Relaxed), 0, "its agent may return");
    pause(Duration::from_secs(35));
    // A DELETE that times out while the clock skips is sent again.
    eventually("the session is ended", || server.ended.load(Relaxed) > 0);
}

#[test]
fn a_shared_session_in_use_outlasts_a_short_session_life() {
    let _simulation = Simulation::beside_processes();
    let server = played(false, |asked| asked.text(asked.session.unwrap()));
    let token = new_token();
    let files = config(&json!({ "s": server.entry() }), &json!({}), &[&token]);
    let nodes = nodes::voter_and_two_clients(&(files + "bounds: { session_life: 15s }\n"));
    let session_at = |node: usize| calls::text(&nodes[node].call("s", &token).message());
    let first = session_at(1);
    for _ in 0..10 {
        pause(Duration::from_secs(2));
        assert_eq!(session_at(1), first);
    }
    assert_eq!(session_at(2), first);
}

#[test]
fn a_call_is_complete_if_its_client_closes_the_stream_after_the_response() {
    let server = played(false, |asked| {
        let response =
            json!({ "jsonrpc": "2.0", "id": asked.message["id"], "result": { "content": [] } });
        let head = "200 OK\r\ncontent-type: text/event-stream";
        asked.raw(head, &format!("data: {response}\n\n"));
        // The stream stays open until the gateway closes it.
        let _ = std::io::Read::read(asked.stream, &mut [0]);
    });
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let mut call = Open::call(&client, "t", json!({}));
    assert!(call.next()["result"].is_object());
    drop(call);
    let record = &gate.audit(1, |record| record["tool"] == "t")[0];
    assert_eq!([&record["result"], &record["end"]], ["ok", "complete"]);
}
