//! Clients that leave before their reply: what a limit of calls in flight counts is what runs at the server.

use daemon_tests_support::{scripted::read_message, *};
use serde_json::{Value, json};
use std::{
    io::{BufReader, Write},
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

/// How long the server works on a call, whether anybody waits or not.
const WORK: Duration = Duration::from_millis(400);
const LEAVES_AFTER: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Working {
    now: AtomicUsize,
    most: AtomicUsize,
    total: AtomicUsize,
}

/// A server that finishes its work even if its client has closed the connection, as many do.
fn stubborn_server() -> (SocketAddr, Arc<Working>) {
    let working = Arc::new(Working::default());
    let counts = working.clone();
    let address = listen(move |stream| {
        serve(stream, &counts);
    });
    (address, working)
}

fn serve(mut stream: TcpStream, counts: &Working) -> Option<()> {
    let mut reader = BufReader::new(Connection::Socket(stream.try_clone().ok()?));
    while let Some(request) = read_message(&mut reader) {
        let method = request["method"].as_str().unwrap_or_default();
        if request["params"]["arguments"]["resume"] == true {
            let head =
                "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n";
            return write!(stream, "{head}id: 1\ndata:\n\n").ok();
        }
        let result = match method {
            "initialize" => json!({
                "protocolVersion": "2025-11-25", "capabilities": {},
                "serverInfo": { "name": "stubborn", "version": "1" },
            }),
            "tools/call" => {
                let now = counts.now.fetch_add(1, Relaxed) + 1;
                counts.most.fetch_max(now, Relaxed);
                counts.total.fetch_add(1, Relaxed);
                let ms = request["params"]["arguments"]["ms"].as_u64();
                pause(ms.map_or(WORK, Duration::from_millis));
                counts.now.fetch_sub(1, Relaxed);
                json!({ "resultType": "complete", "content": [] })
            }
            _ => json!({}),
        };
        let body = json!({ "jsonrpc": "2.0", "id": request["id"], "result": result }).to_string();
        let head = match request["id"] {
            Value::Null => "HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n".to_owned(),
            _ => format!(
                "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            ),
        };
        stream.write_all(head.as_bytes()).ok()?;
    }
    None
}

fn gate(server: SocketAddr, token: &Token) -> Gate {
    let tools = json!({ "slow": { "limits": [{ "max_in_flight": 1, "scope": "grant" }] } });
    let policy = json!({ "version": "1", "default": "deny", "tools": tools });
    let sections = sections(&inline("p", &policy), &[("g", token, "p")]);
    Gate::start(&format!(
        "servers:\n  s:\n    url: http://{server}/mcp\n    timeout: 1s\n{sections}"
    ))
}

/// Sends a call and leaves before its reply.
fn abandon(gate: &Gate, bytes: &[u8]) {
    let mut stream = Connection::to(gate.address);
    stream.write_all(bytes).unwrap();
    pause(LEAVES_AFTER);
}

#[test]
fn abandoned_calls_of_a_session_run_one_at_a_time_where_one_is_allowed() {
    let _simulation = Simulation::start();
    let (token, (server, working)) = (new_token(), stubborn_server());
    let gate = gate(server, &token);
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let call = json!({ "jsonrpc": "2.0", "id": 7, "method": "tools/call", "params": { "name": "slow", "arguments": {} } });
    for _ in 0..20 {
        abandon(
            &gate,
            &client.bytes("POST", &[], call.to_string().as_bytes()),
        );
    }
    assert_eq!(working.most.load(Relaxed), 1);
    // The permit is free as soon as the server is done, and the record says that the client had left.
    eventually("the next call is admitted", || {
        client.legacy_call("slow", json!({})).denial().is_none()
    });
    let left = gate.audit(1, |line| line["end"] == "cancelled");
    assert_eq!(left[0]["tool"], "slow");
    assert!(working.total.load(Relaxed) >= 2);
}

#[test]
fn cancelled_calls_keep_their_permit_while_the_server_may_still_be_working() {
    let _simulation = Simulation::start();
    let (token, (server, working)) = (new_token(), stubborn_server());
    let gate = gate(server, &token);
    let client = gate.client("s", &token);
    let body = Client::modern_body("tools/call", json!({ "name": "slow", "arguments": {} }));
    let headers = [
        ("MCP-Protocol-Version", "2026-07-28"),
        ("Mcp-Method", "tools/call"),
        ("Mcp-Name", "slow"),
    ];
    for _ in 0..20 {
        abandon(
            &gate,
            &client.bytes("POST", &headers, body.to_string().as_bytes()),
        );
    }
    assert_eq!(working.most.load(Relaxed), 1);
    eventually("the next call is admitted", || {
        client.call("slow", json!({})).denial().is_none()
    });
}

#[test]
fn calls_that_miss_their_deadline_keep_their_permit_while_the_server_may_still_be_working() {
    let _simulation = Simulation::start();
    let (token, (server, working)) = (new_token(), stubborn_server());
    let gate = gate(server, &token);
    let mut session = gate.client("s", &token);
    session.initialize("2025-11-25");
    let modern = gate.client("s", &token);
    let late = modern.call("slow", json!({ "ms": 3_000 }));
    assert_eq!(late.status, 504, "{}", late.text());
    // Its record does not wait for that.
    gate.audit(1, |line| {
        line["end"] == "timeout" || line["code"] == "upstream_timeout"
    });
    for _ in 0..5 {
        assert_eq!(
            modern.call("slow", json!({})).denial().as_deref(),
            Some("limit")
        );
        assert_eq!(
            session.legacy_call("slow", json!({})).denial().as_deref(),
            Some("limit")
        );
    }
    eventually("the next call is admitted", || {
        session.legacy_call("slow", json!({})).denial().is_none()
    });
    assert_eq!(working.most.load(Relaxed), 1);
}

#[test]
fn a_call_whose_stream_the_server_has_closed_for_a_later_resumption_keeps_its_permit() {
    let _simulation = Simulation::start();
    let (token, (server, _)) = (new_token(), stubborn_server());
    let gate = gate(server, &token);
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let began = clock::instant();
    let closed = client.legacy_call("slow", json!({ "resume": true }));
    assert!(closed.text().contains("id: 1"), "{}", closed.text());
    eventually("the next call is admitted", || {
        client
            .legacy_call("slow", json!({ "ms": 0 }))
            .denial()
            .is_none()
    });
    assert!(
        clock::since(began) >= Duration::from_secs(1),
        "before the timeout"
    );
}
