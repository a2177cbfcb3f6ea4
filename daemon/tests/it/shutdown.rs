//! SIGTERM: says so, finishes what is in flight, writes everything down, ends its children, exits 0.

use daemon_tests_support::{calls::allow, *};
use rustix::process::Signal;
use serde_json::json;
use std::{io::Write, time::Duration};

fn ready(gate: &Gate) -> u16 {
    send(
        gate.address,
        format!("GET /readyz HTTP/1.1\r\nHost: {}\r\n\r\n", gate.address),
    )
    .status
}

#[test]
fn a_drain_finishes_what_is_in_flight_and_exits_0() {
    let _simulation = Simulation::start();
    let (upstream, token) = (upstream(), new_token());
    let more = "bounds:\n  drain_delay: 5s\n  drain_timeout: 10s\n";
    let mut gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], more);
    assert_eq!(ready(&gate), 200);
    let client = gate.client("s", &token);
    let slow = client.begin_call("slow", json!({ "ms": 9_000 }));
    eventually("it is on its way", || {
        !upstream.recorder().requests().is_empty()
    });
    gate.signal(Signal::TERM);
    eventually("readiness says so", || ready(&gate) == 503);
    assert_eq!(ask(&gate, &["status"]).status.code(), Some(1));
    let late = gate.client("s", &token).call("echo", json!({}));
    assert_eq!(late.status, 200, "{}", late.text());
    assert_eq!(late.header("connection"), Some("close"));
    assert_eq!(slow.reply().denial(), None);
    assert_eq!(gate.wait(), Some(0));
    assert_eq!(gate.audit(2, |line| line["tool"].is_string()).len(), 2);
}

#[test]
fn a_call_that_outlasts_the_drain_is_recorded_as_cut() {
    let (upstream, token) = (upstream(), new_token());
    let more = "bounds:\n  drain_delay: 10ms\n  drain_timeout: 100ms\n";
    let mut gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], more);
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": { "name": "slow", "arguments": { "ms": 60_000 } } });
    let mut waiting = open(gate.address);
    let request = client.bytes("POST", &[], call.to_string().as_bytes());
    waiting.write_all(&request).unwrap();
    eventually("it runs", || upstream.recorder().count("slow") == 1);
    gate.signal(Signal::TERM);
    assert_eq!(gate.wait(), Some(0));
    let lines = gate.audit(1, |line| {
        line["tool"] == "slow" && line["event"] == "request"
    });
    assert_eq!(lines[0]["end"], "cut", "{lines:?}");
}

#[test]
fn a_subscription_gets_its_closing_result_at_either_endpoint() {
    let upstream = upstream();
    let token = new_token();
    let more = "bounds:\n  drain_delay: 10ms\n";
    let gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], more);
    let method = "subscriptions/listen";
    let wanted = json!({ "notifications": { "toolsListChanged": true } });
    let request = Client::modern_body(method, wanted);
    let headers = [
        ("MCP-Protocol-Version", "2026-07-28"),
        ("Mcp-Method", method),
    ];
    let streams = ["s", ""].map(|endpoint| {
        let client = gate.client(endpoint, &token);
        let mut stream = calls::Open::new(&client, "POST", &headers, &request.to_string());
        assert_eq!(
            stream.next()["method"],
            "notifications/subscriptions/acknowledged"
        );
        stream
    });
    gate.signal(Signal::TERM);
    for mut stream in streams {
        let last = std::iter::from_fn(|| stream.data()).last();
        let last: serde_json::Value = last.unwrap_or_default().parse().unwrap_or_default();
        let meta = json!({ "io.modelcontextprotocol/subscriptionId": request["id"] });
        assert_eq!(
            last["result"],
            json!({ "resultType": "complete", "_meta": meta })
        );
        assert_eq!(last["id"], request["id"]);
    }
}

#[test]
fn ctrl_c_does_not_wait_for_a_load_balancer() {
    let _simulation = Simulation::start();
    let (upstream, token) = (upstream(), new_token());
    let more = "bounds:\n  drain_delay: 60s\n";
    let mut gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], more);
    let began = clock::instant();
    gate.signal(Signal::INT);
    assert_eq!(gate.wait(), Some(0));
    assert!(clock::since(began) < Duration::from_secs(20));
}

#[test]
fn the_default_delay_is_only_for_a_gateway_whose_readiness_is_checked() {
    for is_checked in [false, true] {
        let _simulation = Simulation::start();
        let more = "bounds:\n  drain_delay: 8s\n";
        let mut gate = Gate::before(&upstream(), &allow(), &[], more);
        if is_checked {
            assert_eq!(ready(&gate), 200);
        }
        let began = clock::instant();
        gate.signal(Signal::TERM);
        assert_eq!(gate.wait(), Some(0));
        assert_eq!(clock::since(began) >= Duration::from_secs(8), is_checked);
    }
}

#[test]
fn a_second_signal_ends_at_once() {
    let (upstream, token) = (upstream(), new_token());
    let more = "bounds:\n  drain_delay: 60s\n";
    let mut gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], more);
    gate.signal(Signal::TERM);
    eventually("it drains", || ready(&gate) == 503);
    // The delay of the drain is longer than the patience of `wait`.
    gate.signal(Signal::INT);
    assert_ne!(gate.wait(), Some(0));
}

#[test]
fn children_end_with_the_gateway() {
    let token = new_token();
    let server = format!(
        "servers:\n  s:\n    command: {}\n    args: [upstream, --stdio]\n    same_user: true\n",
        loadtest_binary().display()
    );
    let config = format!(
        "{server}{}bounds:\n  drain_delay: 10ms\n",
        sections(&allow(), &[("g", &token, "p")])
    );
    let mut gate = Gate::start(&config);
    let mut client = gate.client("s", &token);
    assert_eq!(client.initialize("2025-11-25").status, 200);
    let started = [gate.commands(), vec![gate.spawner()]].concat();
    assert_eq!(started.len(), 2, "{started:?}");
    gate.signal(Signal::TERM);
    assert_eq!(gate.wait(), Some(0));
    eventually("they are gone", || !started.iter().any(|&pid| runs(pid)));
}
