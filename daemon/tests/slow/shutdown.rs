//! What a drain does with new and idle connections.

use daemon_tests_support::{calls::allow, *};
use rustix::process::Signal;
use serde_json::json;
use std::{
    io::{BufReader, ErrorKind, Write},
    net::TcpStream,
};

/// Whether the gateway's address refuses connections, which tells a load balancer that it may try another node.
fn refuses(gate: &Gate) -> bool {
    match TcpStream::connect_timeout(&gate.address, PATIENCE) {
        Ok(_) => false,
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{error}");
            true
        }
    }
}

#[test]
fn connections_are_refused_while_the_last_calls_finish() {
    let (upstream, token) = (upstream(), new_token());
    let more = "bounds:\n  drain_delay: 100ms\n";
    let mut gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], more);
    let client = gate.client("s", &token);
    let slow = std::thread::spawn(move || client.call("slow", json!({ "ms": 4000 })));
    eventually("it is on its way", || {
        !upstream.recorder().requests().is_empty()
    });
    gate.signal(Signal::TERM);
    eventually("connections are refused", || refuses(&gate));
    eventually("the terminal says why it goes on", || {
        gate.log().contains("waiting for calls in flight")
    });
    assert!(!slow.is_finished());
    assert_eq!(slow.join().unwrap().denial(), None);
    assert_eq!(gate.wait(), Some(0));
}

#[test]
fn an_idle_connection_serves_one_more_request_before_it_closes() {
    let (upstream, token) = (upstream(), new_token());
    let more = "bounds:\n  drain_delay: 100ms\n";
    let mut gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], more);
    let client = gate.client("s", &token);
    let mut kept = BufReader::new(open(gate.address));
    let mut call = || {
        let ping = format!("GET /healthz HTTP/1.1\r\nHost: {}\r\n\r\n", gate.address);
        kept.get_mut().write_all(ping.as_bytes()).unwrap();
        read_reply(&mut kept).expect("a reply")
    };
    assert_eq!(call().header("connection"), None);
    let slow = std::thread::spawn(move || client.call("slow", json!({ "ms": 3000 })));
    eventually("it is on its way", || {
        !upstream.recorder().requests().is_empty()
    });
    gate.signal(Signal::TERM);
    eventually("connections are refused", || refuses(&gate));
    let last = call();
    assert_eq!(
        (last.status, last.header("connection")),
        (200, Some("close"))
    );
    assert_eq!(slow.join().unwrap().denial(), None);
    assert_eq!(gate.wait(), Some(0));
}
