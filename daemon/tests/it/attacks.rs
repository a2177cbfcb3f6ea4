//! What a client with a grant tries in order to harm the others.

use daemon_tests_support::{
    calls::allow,
    scripted::{http, raw_server, read_message},
    *,
};
use serde_json::json;
use std::{
    io::{BufReader, Write},
    net::{SocketAddr, TcpListener},
    time::Duration,
};

#[test]
fn a_client_that_is_still_sending_gets_the_reason_why_its_body_is_refused() {
    let (upstream, token) = (upstream(), new_token());
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let gate = Gate::before(&upstream, &policy, &[("g", &token, "p")], "");
    let client = gate.client("s", &token);
    for _ in 0..3 {
        let mut stream = open(client.address);
        let request = client.bytes("POST", &[], &vec![b' '; 24 << 20]);
        // Nothing is read before everything is sent, as many clients do it.
        stream.write_all(&request).unwrap();
        let reply = read_reply(&mut BufReader::new(stream)).unwrap();
        assert_eq!(reply.status, 413, "{}", reply.text());
        assert!(reply.text().contains("bounds.body_bytes"));
    }
}

/// A server that never answers a cancellation.
fn silent_server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let mut reader = BufReader::new(stream.try_clone().unwrap());
                while let Some(message) = read_message(&mut reader) {
                    if message["method"] == "notifications/cancelled" {
                        continue;
                    }
                    if message["id"].is_null() {
                        let accepted = b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n";
                        let _ = stream.write_all(accepted);
                        continue;
                    }
                    let result = json!({ "protocolVersion": "2025-11-25", "capabilities": {}, "serverInfo": { "name": "s", "version": "1" } });
                    let body = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result })
                        .to_string();
                    let head = format!(
                        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
                        body.len()
                    );
                    let _ = stream.write_all((head + &body).as_bytes());
                }
            });
        }
    });
    address
}

#[test]
fn notifications_that_a_server_does_not_take_are_bounded_though_their_clients_have_left() {
    let _simulation = Simulation::beside_processes();
    let token = new_token();
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let gate = Gate::start(&format!(
        "servers:\n  s: {{ url: 'http://{}/mcp' }}\n{}bounds: {{ calls_grant: 4 }}\n",
        silent_server(),
        sections(&policy, &[("g", &token, "p")])
    ));
    let mut client = gate.client("s", &token);
    assert_eq!(client.initialize("2025-11-25").status, 200);
    let cancel = json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": 7 } });
    let request = client.bytes("POST", &[], cancel.to_string().as_bytes());
    for _ in 0..4 {
        let mut stream = open(gate.address);
        stream.write_all(&request).unwrap();
        // Whoever leaves before the request is read sends none.
        pause(Duration::from_millis(150));
    }
    assert_eq!(send(gate.address, &request).status, 503);
}

#[test]
fn a_flood_of_denied_calls_is_counted_and_leaves_room_for_the_records_of_others() {
    let (upstream, bad, good) = (upstream(), new_token(), new_token());
    let policy = inline(
        "p",
        &json!({ "version": "1", "default": "deny", "tools": { "echo": {} } }),
    );
    let gate = Gate::before(
        &upstream,
        &policy,
        &[("bad", &bad, "p"), ("good", &good, "p")],
        "",
    );
    let flood = gate.client("s", &bad);
    for _ in 0..1_300 {
        let denied = flood.call("delete_account", json!({}));
        assert_eq!(denied.denial().as_deref(), Some("default"));
    }
    gate.client("s", &good).call("echo", json!({}));
    gate.audit(1, |line| line["grant"] == "good");
    let of_bad = gate.audit(600, |line| {
        line["event"] == "request" && line["grant"] == "bad"
    });
    // Two minutes at most.
    assert!(of_bad.len() <= 1_200, "{}", of_bad.len());
    gate.audit(1, |line| line["reason"] == "default");
    eventually("the others are counted", || {
        !gate
            .audit(0, |line| line["suppressed"].as_u64() > Some(0))
            .is_empty()
    });
}

#[test]
fn a_flood_of_allowed_calls_rotates_only_its_own_records_away() {
    let (upstream, bad, good) = (upstream(), new_token(), new_token());
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("flooded.jsonl");
    let file = json!({ "path": path, "rotate_bytes": "64KiB", "keep": 4 });
    let audit = format!("audit: {}\n", json!({ "sink": { "file": file } }));
    let grants = [("bad", &bad, "p"), ("good", &good, "p")];
    let gate = Gate::before(&upstream, &policy, &grants, &audit);
    let (flood, other) = (gate.client("s", &bad), gate.client("s", &good));
    let long_names = (0..32).map(|at| (format!("{at:064}"), json!(at)));
    let arguments = serde_json::Value::Object(long_names.collect());
    for _ in 0..10 {
        assert_eq!(other.call("echo", json!({})).status, 200);
        for _ in 0..50 {
            assert_eq!(flood.call("echo", arguments.clone()).denial(), None);
        }
    }
    let count = |grant: &str| -> usize {
        let files = std::fs::read_dir(dir.path()).unwrap().flatten();
        let texts = files.filter_map(|file| std::fs::read_to_string(file.path()).ok());
        let field = format!(r#""grant":"{grant}""#);
        texts.map(|text| text.matches(&field).count()).sum()
    };
    eventually("the flood's records are removed, and no others", || {
        count("bad") < 250 && count("good") == 10
    });
}

#[test]
fn a_task_is_no_way_around_a_limit_on_calls_in_flight() {
    let (upstream, token) = (upstream(), new_token());
    let policy = json!({ "version": "1", "default": "allow", "tools": {
        "slow": { "limits": [{ "max_in_flight": 1, "scope": "grant" }] },
    } });
    let gate = Gate::before(&upstream, &inline("p", &policy), &[("g", &token, "p")], "");
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let task = |client: &Client, tool: &str| {
        let params = json!({ "name": tool, "arguments": {}, "task": { "ttl": 60_000 } });
        client.legacy("tools/call", params).denial()
    };
    assert_eq!(task(&client, "slow").as_deref(), Some("rule"));
    assert_eq!(task(&client, "echo"), None);
}

/// A server that answers every request twice: the second time at once, or `late`, before its next reply.
fn repeating_server(late: bool) -> SocketAddr {
    // Each connection has its own.
    let mut before = String::new();
    raw_server(move |message| {
        let text = &message["params"]["arguments"]["text"];
        let result =
            json!({ "resultType": "complete", "content": [{ "type": "text", "text": text }] });
        let body = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        let reply = http(200, "application/json", &body.to_string());
        match late {
            true => std::mem::replace(&mut before, reply.clone()) + &reply,
            false => format!("{reply}{reply}"),
        }
    })
}

#[test]
fn a_reply_too_many_never_reaches_the_next_caller() {
    for late in [false, true] {
        let (a, b) = (new_token(), new_token());
        let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
        let gate = Gate::start(&format!(
            "servers:\n  s: {{ url: 'http://{}/mcp' }}\n{}",
            repeating_server(late),
            sections(&policy, &[("a", &a, "p"), ("b", &b, "p")])
        ));
        let mut refused = 0;
        for n in 0..40 {
            let client = gate.client("s", if n % 2 == 0 { &a } else { &b });
            let params = json!({ "name": "echo", "arguments": { "text": format!("for {n}") } });
            let mut body = Client::modern_body("tools/call", params);
            body["id"] = json!(n);
            let headers = [
                ("MCP-Protocol-Version", "2026-07-28"),
                ("Mcp-Method", "tools/call"),
                ("Mcp-Name", "echo"),
            ];
            let reply = client.request("POST", &headers, body.to_string().as_bytes());
            match reply.status {
                200 => assert!(
                    reply.text().contains(&format!("for {n}\"")),
                    "{}",
                    reply.text()
                ),
                status => {
                    assert_eq!(status, 502, "{}", reply.text());
                    refused += 1;
                }
            }
        }
        // The connection is closed each time, so that the next call has a reply of its own.
        assert!(refused <= 20 && (refused > 0 || !late), "{refused}");
    }
}

#[test]
fn broken_connections_without_a_token_do_not_flood_the_log() {
    let _simulation = Simulation::start();
    let (upstream, token) = (upstream(), new_token());
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let gate = Gate::before(&upstream, &policy, &[("g", &token, "p")], "");
    let began = clock::instant();
    for _ in 0..400 {
        assert_eq!(send(gate.address, "nonsense\r\n\r\n").status, 400);
    }
    let seconds = clock::since(began).as_secs() as usize + 2;
    eventually("they are counted", || {
        !gate
            .audit(0, |line| line["suppressed"].as_u64() > Some(0))
            .is_empty()
    });
    let lines = gate.log().matches("ended in a protocol error").count();
    assert!(lines > 0 && lines <= 10 * seconds, "{lines} in {seconds} s");
}

#[test]
fn idle_streams_leave_the_audit_queue_to_others_and_have_their_records() {
    let (upstream, watching, calling) = (upstream(), new_token(), new_token());
    let dir = tempfile::tempdir().unwrap();
    let trail = dir.path().join("audit.jsonl");
    let audit = format!(
        "audit: {{ queue: 4, sink: {{ file: {{ path: {} }} }} }}\n",
        trail.display()
    );
    let grants = [("watching", &watching, "p"), ("calling", &calling, "p")];
    let servers = format!("servers:\n  s: {{ url: {} }}\n", upstream.url());
    let gate = Gate::start_in(dir, &(servers + &sections(&allow(), &grants) + &audit));
    let mut client = gate.client("s", &watching);
    let streams: Vec<_> = (0..6)
        .map(|_| {
            assert_eq!(client.initialize("2025-11-25").status, 200);
            let mut stream = open(gate.address);
            let get = client.bytes("GET", &[("Accept", "text/event-stream")], b"");
            stream.write_all(&get).unwrap();
            assert_eq!(read_head(&mut BufReader::new(&stream)).unwrap().status, 200);
            stream
        })
        .collect();
    let other = gate.client("s", &calling);
    for _ in 0..5 {
        assert_eq!(other.call("echo", json!({})).denial(), None);
    }
    drop(streams);
    assert_eq!(gate.audit(6, |line| line["verb"] == "GET").len(), 6);
}
