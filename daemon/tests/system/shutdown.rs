//! A drain on Linux resets no connection.

use daemon_tests_support::{calls::allow, *};
use rustix::process::Signal;
use serde_json::json;
use std::{
    io::{BufReader, ErrorKind, Write},
    net::TcpStream,
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

#[test]
fn every_connection_that_was_accepted_gets_its_reply() {
    drains_without_a_reset(program(tollgate_binary()));
}

#[test]
fn a_drain_without_privileges_loses_no_connection_and_prints_no_warning() {
    let mut command = program("setpriv");
    if rustix::process::getuid().is_root() {
        command.args(["--inh-caps=-all", "--bounding-set=-all"]);
    }
    command.arg(tollgate_binary());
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
