//! What was charged stays charged, however the process ended.

mod backed_up_keys;
mod lost_disk;

use daemon_tests_support::{
    Gate, Token, inline, new_token,
    setups::durable::{MAX, call, policy},
    upstream,
};
use rustix::process::Signal;
use serde_json::json;

/// Calls until it is denied; how many were admitted.
fn drain(gate: &Gate, token: &Token) -> u64 {
    for admitted in 0..=MAX {
        let reply = gate.client("s", token).call("echo", json!({}));
        match reply.denial() {
            None => assert_eq!(reply.status, 200, "{}", reply.text()),
            Some(code) => {
                assert_eq!(code, "limit", "{}", reply.text());
                return admitted;
            }
        }
    }
    panic!("more than {MAX} calls were admitted in one window");
}

#[test]
fn a_killed_gateway_never_admits_more_than_the_limit() {
    let (upstream, token) = (upstream(), new_token());
    let grants = [("g", &token, "p")];
    let mut gate = Gate::before(&upstream, &inline("p", &policy()), &grants, "");
    call(&gate, &token, 3);
    for _ in 0..3 {
        gate = gate.restart(Signal::KILL);
    }
    // What the killed process held is lost until the window ends: fewer, never more.
    let more = drain(&gate, &token);
    assert!(more <= MAX - 3, "{more} after 3 of {MAX}");
    gate = gate.restart(Signal::KILL);
    assert_eq!(drain(&gate, &token), 0);
    assert_eq!(upstream.recorder().requests().len() as u64, 3 + more);
}

#[test]
fn a_gateway_that_is_stopped_loses_nothing() {
    let (upstream, token) = (upstream(), new_token());
    let grants = [("g", &token, "p")];
    let quick = "bounds:\n  drain_delay: 0s\n";
    let mut gate = Gate::before(&upstream, &inline("p", &policy()), &grants, quick);
    for _ in 0..3 {
        call(&gate, &token, 1);
        gate = gate.restart(Signal::INT);
    }
    assert_eq!(drain(&gate, &token), MAX - 3);
    gate = gate.restart(Signal::INT);
    assert_eq!(drain(&gate, &token), 0);
}

#[test]
fn a_backup_leaves_the_files_beside_it_alone() {
    let gate = Gate::start("");
    let others = ["backup.new", "backup.state.new"].map(|name| gate.path(name));
    for other in &others {
        std::fs::write(other, "mine").unwrap();
    }
    let output = daemon_tests_support::ask(
        &gate,
        &[
            "cluster",
            "snapshot",
            gate.path("backup.state").to_str().unwrap(),
        ],
    );
    assert!(output.status.success(), "{output:?}");
    assert_eq!(
        others.map(|other| std::fs::read_to_string(other).unwrap()),
        ["mine"; 2]
    );
}
