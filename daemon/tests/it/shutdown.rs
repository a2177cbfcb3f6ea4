//! SIGTERM: says so, finishes what is in flight, writes everything down, ends its children, exits 0.

use crate::{harness::*, smuggling::loadtest_binary};
use rustix::process::Signal;
use serde_json::json;
use std::{
    io::{BufReader, ErrorKind, Write},
    net::TcpStream,
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

fn allow() -> String {
    inline(
        "p",
        &json!({ "version": "1", "default": "allow", "tools": {} }),
    )
}

fn ready(gate: &Gate) -> u16 {
    send(
        gate.address,
        format!("GET /readyz HTTP/1.1\r\nHost: {}\r\n\r\n", gate.address),
    )
    .status
}

#[test]
fn a_drain_finishes_what_is_in_flight_and_exits_0() {
    let (upstream, token) = (upstream(), new_token());
    let more = "bounds:\n  drain_delay: 1s\n  drain_timeout: 10s\n";
    let mut gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], more);
    assert_eq!(ready(&gate), 200);
    let client = gate.client("s", &token);
    let slow = std::thread::spawn(move || client.call("slow", json!({ "ms": 2500 })));
    eventually("it is on its way", || {
        !upstream.recorder().requests().is_empty()
    });
    gate.signal(Signal::TERM);
    eventually("readiness says so", || ready(&gate) == 503);
    let late = gate.client("s", &token).call("echo", json!({}));
    assert_eq!(late.status, 200, "{}", late.text());
    assert_eq!(late.header("connection"), Some("close"));
    assert_eq!(slow.join().unwrap().denial(), None);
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
fn every_connection_that_was_accepted_gets_its_reply() {
    drains_without_a_reset(Command::new(env!("CARGO_BIN_EXE_tollgate")));
}

#[test]
fn a_drain_without_privileges_loses_no_connection_and_prints_no_warning() {
    let mut command = Command::new("setpriv");
    if rustix::process::getuid().is_root() {
        command.args(["--inh-caps=-all", "--bounding-set=-all"]);
    }
    command.arg(env!("CARGO_BIN_EXE_tollgate"));
    drains_without_a_reset(command);
}

fn drains_without_a_reset(command: Command) {
    let (upstream, token) = (upstream(), new_token());
    let config = format!(
        "servers: {}\n{}bounds:\n  drain_delay: 100ms\n  connections_source: 4096\n",
        json!({ "s": { "url": upstream.url() } }),
        sections(&allow(), &[("g", &token, "p")]),
    );
    let mut gate = Gate::start_by(command, &config);
    // A call in flight, so that the process goes on for longer than its sockets.
    let client = gate.client("s", &token);
    let slow = std::thread::spawn(move || client.call("slow", json!({ "ms": 2000 })));
    eventually("it is on its way", || {
        !upstream.recorder().requests().is_empty()
    });
    let request = format!(
        "GET /healthz HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n",
        gate.address
    );
    let refused = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                while !refused.load(Relaxed) {
                    match TcpStream::connect(gate.address) {
                        Ok(mut stream) => {
                            stream.set_read_timeout(Some(PATIENCE)).unwrap();
                            stream.write_all(request.as_bytes()).unwrap();
                            let reply = read_reply(&mut BufReader::new(stream));
                            assert_eq!(reply.expect("a reply").status, 200);
                        }
                        Err(error) => {
                            assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{error}");
                            refused.store(true, Relaxed);
                        }
                    }
                }
            });
        }
        gate.signal(Signal::TERM);
    });
    assert_eq!(slow.join().unwrap().denial(), None);
    assert_eq!(gate.wait(), Some(0));
    assert!(!gate.log().contains("may be reset"), "{}", gate.log());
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

#[test]
fn ctrl_c_does_not_wait_for_a_load_balancer() {
    let (upstream, token) = (upstream(), new_token());
    let more = "bounds:\n  drain_delay: 60s\n";
    let mut gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], more);
    let began = Instant::now();
    gate.signal(Signal::INT);
    assert_eq!(gate.wait(), Some(0));
    assert!(began.elapsed() < Duration::from_secs(20));
}

#[test]
fn a_second_signal_ends_at_once() {
    let (upstream, token) = (upstream(), new_token());
    let more = "bounds:\n  drain_delay: 60s\n";
    let mut gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], more);
    gate.signal(Signal::TERM);
    eventually("it drains", || ready(&gate) == 503);
    let began = Instant::now();
    gate.signal(Signal::INT);
    assert_ne!(gate.wait(), Some(0));
    assert!(began.elapsed() < Duration::from_secs(5));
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
