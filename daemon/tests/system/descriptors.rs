//! A gateway that runs short of connections or of open files.

use daemon_tests_support::{
    calls::{allow, call_on, exchange},
    *,
};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::json;
use std::{io::Read, net::TcpStream};

/// A connection that the gateway has accepted, without a grant.
fn anonymous(gate: &Gate) -> TcpStream {
    let stream = open(gate.address);
    let reply = exchange(&stream, b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert_eq!(reply.map(|reply| reply.status), Some(200));
    stream
}

#[test]
fn connections_without_a_grant_make_room_and_those_with_one_stay() {
    let (upstream, token) = (upstream(), new_token());
    let more = "bounds: { connections: 3 }\n";
    let gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], more);
    let client = gate.client("s", &token);
    let status = |stream: &TcpStream| call_on(stream, &client).map(|reply| reply.status);
    let first = open(gate.address);
    assert_eq!(status(&first), Some(200));
    let (mut older, newer) = (anonymous(&gate), anonymous(&gate));
    let last = open(gate.address);
    assert_eq!(status(&last), Some(200));
    assert_eq!(older.read(&mut [0]).unwrap(), 0);
    assert_eq!([status(&first), status(&newer)], [Some(200); 2]);
    gate.audit(1, |line| line["reason"] == "connections");
}

#[test]
fn the_limit_of_open_files_is_raised_and_bounds_the_connections() {
    let (upstream, token) = (upstream(), new_token());
    let config = format!("servers:\n  s: {{ url: {} }}\n", upstream.url())
        + &sections(&allow(), &[("g", &token, "p")]);
    let mut command = program("prlimit");
    command.args(["--nofile=256:528", tollgate_binary()]);
    let gate = Gate::start_by(command, &config);
    assert!(
        gate.log().contains("only 200 connections"),
        "{}",
        gate.log()
    );
    let _held: Vec<_> = (0..256).map(|_| anonymous(&gate)).collect();
    assert_eq!(gate.client("s", &token).call("echo", json!({})).status, 200);
}

#[test]
fn a_lack_of_descriptors_is_not_blamed_on_the_server() {
    let (upstream, token) = (upstream(), new_token());
    let gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], "runtimes: 1\n");
    // A gateway that loses its descriptors while it starts ends. These replies show that the admin socket and the only worker run.
    eventually("it is ready", || ask(&gate, &["status"]).status.success());
    let stream = anonymous(&gate);
    let none = Rlimit {
        current: Some(3),
        maximum: Some(3),
    };
    prlimit(Pid::from_raw(gate.pid() as i32), Resource::Nofile, none).unwrap();
    let reply = call_on(&stream, &gate.client("s", &token)).unwrap();
    assert_eq!(reply.status, 503, "{}", reply.text());
    assert!(reply.text().contains("out of file descriptors"));
    gate.audit(1, |line| line["code"] == "overloaded");
}
