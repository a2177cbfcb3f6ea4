//! The trail is whole, or says what it lacks (docs/src/audit.md#when-records-can-be-lost).

use daemon_tests_support::{calls::config, played::played, setups::audit::records, *};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io::Write,
    net::TcpStream,
    sync::{Arc, Mutex},
    thread::scope,
    time::Duration,
};

/// `None`: the gateway has gone. The harness would take that for a fault.
fn try_call(client: &Client, tool: &str) -> Option<usize> {
    let body =
        Client::modern_body("tools/call", json!({ "name": tool, "arguments": {} })).to_string();
    let headers = [
        ("MCP-Protocol-Version", "2026-07-28"),
        ("Mcp-Method", "tools/call"),
        ("Mcp-Name", tool),
    ];
    let mut stream = TcpStream::connect(client.address).ok()?;
    stream
        .write_all(&client.bytes("POST", &headers, body.as_bytes()))
        .ok()?;
    stream.set_read_timeout(Some(PATIENCE)).ok()?;
    std::io::Read::read(&mut stream, &mut [0; 1_024])
        .ok()
        .filter(|read| *read > 0)
}

#[test]
fn every_call_that_was_executed_has_one_line_after_twenty_kills() {
    let executed = Arc::new(Mutex::new(Vec::<String>::new()));
    let noted = executed.clone();
    let server = played(true, move |asked| {
        let tool = asked.params["name"].as_str().unwrap_or_default();
        noted.lock().unwrap().push(tool.to_owned());
        pause(Duration::from_secs(if tool.starts_with("slow") {
            2
        } else {
            0
        }));
        let response =
            json!({ "jsonrpc": "2.0", "id": asked.message["id"], "result": { "content": [] } });
        asked.raw(
            "200 OK\r\ncontent-type: application/json",
            &response.to_string(),
        );
    });
    let token = new_token();
    let mut gate = Gate::start(&config(
        &json!({ "s": server.entry() }),
        &json!({}),
        &[&token],
    ));
    for round in 0..20 {
        let (client, before) = (gate.client("s", &token), executed.lock().unwrap().len());
        scope(|scope| {
            for (caller, kind) in ["slow", "slow", "quick", "quick", "quick"]
                .into_iter()
                .enumerate()
            {
                let client = &client;
                scope.spawn(move || {
                    (0..2_000).all(|call| {
                        try_call(client, &format!("{kind}-{round}-{caller}-{call}")).is_some()
                    })
                });
            }
            eventually("calls flow", || {
                executed.lock().unwrap().len() > before + 20 + round
            });
            gate.signal(Signal::KILL);
        });
        gate = gate.restart(Signal::KILL);
    }
    let gate = gate.restart(Signal::INT);
    let trail = records(&ask(&gate, &["audit", "--json"]));
    let mut lines = BTreeMap::<_, Vec<&Value>>::new();
    trail.iter().for_each(|line| {
        lines
            .entry(line["tool"].as_str())
            .or_default()
            .push(&line["end"])
    });
    for tool in executed
        .lock()
        .unwrap()
        .iter()
        .filter(|tool| !tool.is_empty())
    {
        assert_eq!(lines.get(&Some(tool)).map_or(0, Vec::len), 1, "{tool}");
    }
    assert!(trail.iter().filter(|line| line["end"] == "unknown").count() >= 20);
    assert_eq!(
        trail
            .iter()
            .filter(|line| line["event"] == "unclean_end")
            .count(),
        20
    );
}
