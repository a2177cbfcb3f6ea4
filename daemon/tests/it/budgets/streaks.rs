//! Calls that keep failing, in the order in which they were made on all nodes.

use daemon_tests_support::{
    nodes::voter_and_two_clients,
    operator::figures,
    setups::{counted_once::answering, stored::assert_has, webhooks::Receiver},
    *,
};
use serde_json::json;
use std::time::Duration;

/// A server whose tool fails if its argument says so.
fn files(token: &Token) -> String {
    let (servers, _) = answering(|request| {
        let has_failed = request["params"]["arguments"]["fails"] == true;
        json!({ "tools": [], "content": [], "isError": has_failed })
    });
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    format!(
        "servers: {servers}\n{}",
        sections(&policy, &[("g", token, "p")])
    )
}

fn repeat(gate: &Gate, token: &Token, has_to_fail: bool, times: usize) {
    for _ in 0..times {
        gate.client("s", token)
            .call("work", json!({ "fails": has_to_fail }));
    }
    // Calls on different nodes within one millisecond have no order.
    pause(Duration::from_millis(5));
}

fn streaks(gate: &Gate) -> Vec<u64> {
    // A node remembers the others' replies for a second.
    pause(Duration::from_millis(1_100));
    let failing = figures(gate, None, false).failing;
    failing.iter().map(|caller| caller.calls).collect()
}

#[test]
fn a_streak_has_the_failures_since_the_last_success_on_any_node() {
    let _simulation = Simulation::beside_processes();
    let token = new_token();
    let nodes = voter_and_two_clients(&files(&token));
    let [a, b, c] = [0, 1, 2].map(|index| nodes[index].gate());
    repeat(a, &token, false, 1);
    repeat(a, &token, true, 30);
    assert_eq!(streaks(a), [30]);
    repeat(b, &token, true, 15);
    assert_eq!(streaks(a), [45]);
    repeat(c, &token, false, 1);
    assert_eq!(streaks(a), [0; 0]);
    repeat(a, &token, true, 6);
    repeat(b, &token, true, 6);
    assert_eq!(streaks(a), [12]);
}

#[test]
fn a_webhook_is_told_once_of_each_streak_and_a_gauge_counts_them() {
    let _simulation = Simulation::beside_processes();
    let token = new_token();
    let receiver = Receiver::start(&["400 No", "200 OK"]);
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("key"), format!("whsec_{}", "A".repeat(32))).unwrap();
    let notify =
        json!([{ "url": receiver.url, "secret": { "file": "key" }, "events": ["failures"] }]);
    let files = files(&token);
    let gate = Gate::start_in(dir, &format!("{files}approvals: {{ notify: {notify} }}\n"));
    repeat(&gate, &token, true, 10);
    pause(Duration::from_secs(15));
    let got = skipping(|| receiver.wait_for(2));
    let message = &got[1].1;
    assert_eq!(message["type"], "calls.failing");
    assert_eq!(
        message["data"], got[0].1["data"],
        "a retry is the same message"
    );
    let caller = &message["data"]["callers"][0];
    assert_eq!(
        (&caller["grant"], &caller["calls"]),
        (&json!("g"), &json!(10))
    );
    assert_has(gate.metrics(), &["tollgate_failing_callers 1\n"]);

    repeat(&gate, &token, true, 5);
    pause(Duration::from_secs(20));
    repeat(&gate, &token, false, 1);
    pause(Duration::from_secs(20));
    assert_has(gate.metrics(), &["tollgate_failing_callers 0\n"]);
    repeat(&gate, &token, true, 11);
    let got = skipping(|| receiver.wait_for(3));
    assert_eq!(got[2].1["data"]["callers"][0]["calls"], 11);
}
