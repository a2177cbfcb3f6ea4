//! Nodes without calls leave their disks alone, and count the next call as exactly as any other.

use daemon_tests_support::{
    Gate, new_token,
    nodes::four,
    setups::idle::{MAX, denials, files, quiet},
    upstream,
};
use std::path::PathBuf;

#[test]
fn idle_voters_and_their_lease_client_write_nothing_and_keep_a_limit_across_the_pause() {
    let (upstream, token) = (upstream(), new_token());
    let nodes = four(&files(&upstream, &token, "300d"));
    let gates: Vec<&Gate> = nodes.iter().rev().map(|node| node.gate()).collect();
    let states = nodes.iter().map(|node| node.state.path().to_owned());
    let dirs: Vec<PathBuf> = states
        .chain(gates.iter().map(|gate| gate.path("")))
        .collect();
    quiet(&dirs);
    assert_eq!(denials(&gates, &token, 2), [None, None]);
    quiet(&dirs);
    // A call is denied early if another node returns its quota late, so the rest goes through one.
    let mut wanted = vec![None; MAX - 2];
    wanted.push(Some("limit".to_owned()));
    assert_eq!(denials(&gates[2..3], &token, MAX - 1), wanted);
    assert_eq!(
        denials(&gates, &token, 4),
        vec![Some("limit".to_owned()); 4]
    );
    quiet(&dirs);
    assert_eq!(upstream.recorder().count("echo"), MAX);
}
