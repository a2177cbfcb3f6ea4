//! The memory of a gateway that is sent unfinished bodies.

use daemon_tests_support::{Gate, inline, new_token, open, upstream};
use serde_json::json;
use std::io::Write;

#[test]
fn unfinished_bodies_of_many_connections_leave_memory_for_others() {
    let (upstream, bad, good) = (upstream(), new_token(), new_token());
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let grants = [("bad", &bad, "p"), ("good", &good, "p")];
    let gate = Gate::before(&upstream, &policy, &grants, "");
    let (attacker, other) = (gate.client("s", &bad), gate.client("s", &good));
    let request = attacker.bytes("POST", &[], &vec![b' '; 4 << 20]);
    let unfinished = &request[..request.len() - 1];
    let connections: Vec<_> = (0..200)
        .map(|_| {
            let mut stream = open(gate.address);
            // Most are refused while they still send.
            let _ = stream.write_all(unfinished);
            stream
        })
        .collect();
    let reply = other.call("echo", json!({ "text": "x".repeat(1 << 20) }));
    assert_eq!((reply.status, reply.denial()), (200, None));
    drop(connections);
    assert_eq!(attacker.call("echo", json!({})).status, 200);
    let status = std::fs::read_to_string(format!("/proc/{}/status", gate.pid())).unwrap();
    let most = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .unwrap();
    let most_kib: u64 = most.trim().trim_end_matches(" kB").parse().unwrap();
    assert!(
        most_kib < 512 << 10,
        "{most_kib} KiB of 800 MiB were resident"
    );
}
