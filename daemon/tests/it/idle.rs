//! Nodes without calls leave their disks alone, and count the next call as exactly as any other.

use daemon_tests_support::{
    Gate, Simulation, new_token, pause_until_next,
    setups::idle::{MAX, denials, files, quiet},
    upstream,
};
use std::time::Duration;

#[test]
fn an_idle_node_writes_nothing_and_then_counts_in_the_present_window() {
    let _simulation = Simulation::start();
    let (upstream, token) = (upstream(), new_token());
    let gate = Gate::start(&files(&upstream, &token, "30s"));
    let dirs = [gate.state(), gate.path("")];
    let mut before = quiet(&dirs);
    for _ in 0..2 {
        pause_until_next(Duration::from_secs(30));
        let mut wanted = vec![None; MAX];
        wanted.push(Some("limit".to_owned()));
        assert_eq!(denials(&[&gate], &token, MAX + 1), wanted);
        let after = quiet(&dirs);
        assert_ne!(after, before, "the lease is written");
        before = after;
    }
    assert_eq!(upstream.recorder().count("echo"), 2 * MAX);
}
