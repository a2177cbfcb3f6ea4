//! The simulated machine itself: its clock, and what can be tested with it.

use daemon_tests_support::{calls::config, *};
use rustix::process::Signal;
use serde_json::json;
use std::time::Duration;

#[test]
fn the_default_timeout_of_a_call_passes_on_the_simulated_clock() {
    let _simulation = Simulation::start();
    let server = upstream();
    let token = new_token();
    let gate = Gate::start(&config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    ));
    assert!(matches!(
        Connection::to(gate.address),
        Connection::Memory(_)
    ));
    assert!(matches!(
        Connection::to(server.addr()),
        Connection::Memory(_)
    ));
    server.fault("tools/call", Some(loadtest_server::Fault::Hang));
    let timeout = daemon_base::bounds::Bounds::default().upstream_timeout;
    let call = gate.client("s", &token).begin_call("echo", json!({}));
    pause(timeout);
    assert_eq!(call.reply().status, 504);
    let line = &gate.audit(1, |line| line["tool"] == "echo")[0];
    assert_eq!(
        line["latency_us"].as_u64().unwrap() / 1_000_000,
        timeout.as_secs()
    );
}

/// This is the example of docs/src/testing.md.
#[test]
fn the_recording_server_works_on_the_same_clock() {
    let _simulation = Simulation::start();
    let server = upstream();
    let token = new_token();
    let gate = Gate::before(&server, &calls::allow(), &[("g", &token, "p")], "");
    let call = gate
        .client("s", &token)
        .begin_call("slow", json!({ "ms": 30_000 }));
    pause(Duration::from_secs(30));
    assert_eq!(call.reply().status, 200);
}

#[test]
fn a_limit_holds_through_a_restart_until_its_window_ends() {
    let _simulation = Simulation::start();
    let server = upstream();
    let token = new_token();
    let limit = json!({ "counter": "c", "window": "minute", "rolling": false, "max": 1 });
    let tools = json!({ "echo": { "limits": [limit] } });
    let gate = Gate::start(&config(
        &json!({ "s": { "url": server.url() } }),
        &tools,
        &[&token],
    ));
    let denial = |gate: &Gate| gate.client("s", &token).call("echo", json!({})).denial();
    assert_eq!(denial(&gate), None);
    let gate = gate.restart(Signal::TERM);
    assert_eq!(denial(&gate).as_deref(), Some("limit"));
    pause_until_next(Duration::from_mins(1));
    assert_eq!(denial(&gate), None);
    assert_eq!(server.recorder().count("echo"), 2);
}

#[test]
fn a_gateway_in_a_process_of_its_own_is_far_from_midnight() {
    let gate = Gate::start("");
    gate.client("s", &new_token()).call("echo", json!({}));
    let time = gate.audit(1, |_| true)[0]["time"].to_string();
    assert!(time.contains("T12:"), "{time}");
}
