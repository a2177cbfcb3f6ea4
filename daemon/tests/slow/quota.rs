//! What becomes of a killed node's quota.

use daemon_tests_support::{
    setups::quota::{MAX, policy, shown},
    *,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

fn number(value: &Value) -> u64 {
    value.as_str().unwrap().parse().unwrap()
}

/// Calls until the limit denies, and returns how many calls were executed in all.
fn use_up(upstream: &loadtest_server::Running, client: &Client) -> u64 {
    let mut denied = 0;
    while denied < 5 {
        match client.call("echo", json!({})).denial().as_deref() {
            None => denied = 0,
            Some("limit") => denied += 1,
            // The node has just started, or the leader is being elected.
            Some(_) => pause(Duration::from_millis(50)),
        }
    }
    upstream.recorder().count("echo") as u64
}

#[test]
fn a_killed_nodes_spent_quota_is_not_lost_and_a_credit_keeps_the_limit() {
    let (upstream, token) = (upstream(), new_token());
    let gate = Gate::before(&upstream, &policy(), &[("agent", &token, "p")], "");
    let client = gate.client("s", &token);
    for _ in 0..50 {
        assert_eq!(client.call("echo", json!({})).denial(), None);
    }
    eventually("50 are reported as spent, and more is kept", || {
        let holder = &shown(&gate, "agent")["counters"][0]["holders"][0];
        holder["spent"] == "50" && number(&holder["leased"]) > 50
    });
    let gate = gate.restart(Signal::KILL);
    let client = gate.client("s", &token);
    eventually("the killed process is known to be dead", || {
        number(&shown(&gate, "agent")["counters"][0]["lost"]) > 0
    });
    let counter = shown(&gate, "agent")["counters"][0].clone();
    let lost = number(&counter["lost"]);
    assert_eq!(
        (number(&counter["used"]), lost),
        (50, MAX / 100),
        "{counter}"
    );

    let refused = ask(&gate, &["limits", "credit", "agent"]);
    assert_eq!(refused.status.code(), Some(1), "{}", told(&refused));
    let excess = format!("up to {lost} more than the max of {MAX}");
    assert!(told(&refused).contains(&excess), "{}", told(&refused));
    assert_eq!(use_up(&upstream, &client), 100 - lost);

    let credited = ask(&gate, &["limits", "credit", "agent", "--allow-excess"]);
    assert!(credited.status.success(), "{}", told(&credited));
    assert!(told(&credited).contains(&format!("{lost} given back")));
    assert_eq!(use_up(&upstream, &client), 100);
}
