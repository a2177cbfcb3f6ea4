//! HTTP/1.1 over time: requests that do not wait for each other, pauses, and replies that come early or in bulk.

use daemon_tests_support::{calls::allow, *};
use flate2::{Compression, write::GzEncoder};
use serde_json::json;
use std::{
    io::{BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    thread,
    time::Duration,
};

const HEALTH: &str = "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n";
const CALL: [(&str, &str); 3] = [
    ("MCP-Protocol-Version", "2026-07-28"),
    ("Mcp-Method", "tools/call"),
    ("Mcp-Name", "echo"),
];

fn call(text: &str) -> Vec<u8> {
    Client::modern_body(
        "tools/call",
        json!({ "name": "echo", "arguments": { "text": text } }),
    )
    .to_string()
    .into()
}

/// A gateway whose server does this when its first request has begun.
fn in_front_of(server: impl FnOnce(&TcpStream) + Send + 'static, bounds: &str) -> (Gate, Client) {
    let (listener, token) = (TcpListener::bind("127.0.0.1:0").unwrap(), new_token());
    let gate = Gate::start(&format!(
        "bounds: {{ {bounds} }}\nservers: {{ s: {{ url: 'http://{}/mcp' }} }}\n{}",
        listener.local_addr().unwrap(),
        sections(&allow(), &[("g", &token, "p")])
    ));
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.read_exact(&mut [0]).unwrap();
        server(&stream);
        hang();
    });
    let client = gate.client("s", &token);
    (gate, client)
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    let (upstream, token) = (upstream(), new_token());
    let gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], "");
    let (client, stream) = (gate.client("s", &token), open(gate.address));
    let requests: Vec<_> = (0..200)
        .flat_map(|n| client.bytes("POST", &CALL, &call(&format!("call {n}."))))
        .collect();
    thread::scope(|scope| {
        scope.spawn(|| (&stream).write_all(&requests).unwrap());
        let mut reader = BufReader::new(&stream);
        for n in 0..200 {
            assert!(
                read_reply(&mut reader)
                    .unwrap()
                    .text()
                    .contains(&format!("call {n}."))
            );
        }
    });
}

#[test]
fn only_a_known_client_is_asked_for_its_body() {
    let (upstream, token) = (upstream(), new_token());
    let gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], "");
    let (headers, body) = (
        [&CALL[..], &[("Expect", "100-continue")]].concat(),
        call("x"),
    );
    for (token, statuses) in [
        (token, [Some(100), Some(200)]),
        (new_token(), [Some(401), None]),
    ] {
        let request = gate.client("s", &token).bytes("POST", &headers, &body);
        let mut reader = BufReader::new(open(gate.address));
        let found = [&request[..request.len() - body.len()], &body].map(|piece| {
            reader.get_mut().write_all(piece).unwrap();
            Some(read_reply(&mut reader)?.status)
        });
        assert_eq!(found, statuses);
    }
}

#[test]
fn a_further_head_must_come_in_time_but_an_empty_line_is_none() {
    let _simulation = Simulation::start();
    let (gate, _) = in_front_of(|_| (), "header_timeout: 1s");
    let mut reader = BufReader::new(Connection::to(gate.address));
    for after in ["\r\n", "GE"] {
        reader
            .get_mut()
            .write_all(format!("{HEALTH}{after}").as_bytes())
            .unwrap();
        assert_eq!(read_reply(&mut reader).unwrap().status, 200);
        pause(Duration::from_millis(1_500));
    }
    assert_eq!(reader.read(&mut [0]).unwrap(), 0);
    gate.audit(1, |line| line["reason"] == "http_timeout");
}

#[test]
fn a_server_may_refuse_a_body_that_it_does_not_read() {
    let refuse = |mut stream: &TcpStream| {
        stream
            .write_all(b"HTTP/1.1 413 No\r\nContent-Length: 0\r\n\r\n")
            .unwrap()
    };
    let (_gate, client) = in_front_of(refuse, "body_bytes: 16MiB");
    assert_eq!(
        client
            .request("POST", &CALL, &call(&"x".repeat(8 << 20)))
            .status,
        413
    );
}

#[test]
fn the_bound_of_an_event_does_not_apply_to_all_that_come_together() {
    let event = format!("data: {}\n\n", "x".repeat(100_000));
    let mut coded = GzEncoder::new(Vec::new(), Compression::default());
    coded.write_all(event.repeat(20).as_bytes()).unwrap();
    let coded = coded.finish().unwrap();
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nContent-Encoding: gzip\r\nContent-Length: {}\r\n\r\n",
        coded.len()
    );
    let reply = [head.into(), coded].concat();
    let (_gate, client) = in_front_of(
        move |mut stream| stream.write_all(&reply).unwrap(),
        "reply_bytes: 1MiB",
    );
    assert_eq!(
        client
            .request("POST", &CALL, &call("x"))
            .text()
            .matches(&event)
            .count(),
        20
    );
}
