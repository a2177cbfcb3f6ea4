//! Results that reach their client inside another stream than that of their own exchange.

use daemon_tests_support::{
    approver::Approver,
    calls::config,
    operator::done,
    played::{played, tools},
    *,
};
use serde_json::{Value, json};
use std::io::{Read, Write};

const RESULT_BYTES: usize = 1 << 20;
/// What the client reads before it leaves, or before the operator cuts the call.
const FIRST_BYTES: usize = 100_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Carrier {
    /// The stream on which a held call has reported its progress.
    Held,
    Batch,
    /// The one stream of a client over HTTP+SSE.
    Sse,
    /// The stream of a held call, inside that of HTTP+SSE.
    HeldOverSse,
}

const CARRIERS: [Carrier; 4] = [
    Carrier::Held,
    Carrier::Batch,
    Carrier::Sse,
    Carrier::HeldOverSse,
];

/// A call whose client has read the beginning of its result.
struct Download {
    gate: Gate,
    stream: Connection,
}

impl Download {
    fn begin(carrier: Carrier) -> Self {
        let server = played(true, |asked| match asked.method {
            "tools/list" => asked.result(tools(["export"])),
            "tools/call" => asked.text("x".repeat(RESULT_BYTES)),
            _ => asked.raw("400 Bad Request", ""),
        });
        let token = new_token();
        let rules = match carrier {
            Carrier::Held | Carrier::HeldOverSse => json!({ "export": { "approve": [{}] } }),
            Carrier::Batch | Carrier::Sse => json!({}),
        };
        let gate = Gate::start(&config(&json!({ "s": server.entry() }), &rules, &[&token]));
        let mut client = gate.client("s", &token);
        let params = json!({ "name": "export", "arguments": {}, "_meta": { "progressToken": 1 } });
        let call = json!({ "jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": params });
        let mut stream = Connection::to(client.address);
        let mut send = |client: &Client, verb, body: &str| {
            let request = client.bytes(verb, &[("Connection", "close")], body.as_bytes());
            stream.write_all(&request).unwrap();
        };
        match carrier {
            Carrier::Held => {
                client.initialize("2025-11-25");
                send(&client, "POST", &call.to_string());
            }
            Carrier::Batch => {
                client.initialize("2025-03-26");
                send(&client, "POST", &json!([call]).to_string());
            }
            Carrier::Sse | Carrier::HeldOverSse => {
                client.path = "/mcp/s/sse".into();
                send(&client, "GET", "");
                let event = read_through(&mut stream, "endpoint=s");
                client.path = format!("/mcp/s/{}", event.rsplit_once("data: ").unwrap().1);
                client.legacy("initialize", json!({ "protocolVersion": "2024-11-05" }));
                read_through(&mut stream, "protocolVersion");
                client.post(call.to_string().as_bytes());
            }
        }
        if matches!(carrier, Carrier::Held | Carrier::HeldOverSse) {
            Approver::at(&gate).approve("");
        }
        stream.read_exact(&mut vec![0; FIRST_BYTES]).unwrap();
        Self { gate, stream }
    }
}

fn read_through(stream: &mut Connection, last: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(last) {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        text.push(byte[0].into());
    }
    text
}

fn record(gate: &Gate) -> Value {
    gate.audit(1, |line| line["tool"] == "export").remove(0)
}

#[test]
fn a_stop_of_its_tool_ends_the_transfer() {
    for carrier in CARRIERS {
        let _simulation = Simulation::start();
        let Download { gate, mut stream } = Download::begin(carrier);
        done(
            &gate,
            &["stop", "tool", "s/export", "--cut", "--reason", "Drill"],
        );
        let mut rest = Vec::new();
        let _ = (&mut stream)
            .take(RESULT_BYTES as u64 / 2)
            .read_to_end(&mut rest);
        assert!(rest.len() < RESULT_BYTES / 4, "{carrier:?}: {}", rest.len());
        let line = record(&gate);
        assert!(
            line["end"] == "cut" && line["code"] == "stopped",
            "{carrier:?}: {line}"
        );
    }
}

#[test]
fn the_record_says_whether_the_client_has_read_the_result() {
    for carrier in CARRIERS {
        for (reads_on, end) in [(true, "complete"), (false, "cancelled")] {
            let _simulation = Simulation::start();
            let Download { gate, mut stream } = Download::begin(carrier);
            if reads_on {
                let mut rest = vec![0; RESULT_BYTES - FIRST_BYTES];
                stream.read_exact(&mut rest).unwrap();
                read_through(&mut stream, "}\n\n");
            }
            drop(stream);
            let line = record(&gate);
            assert!(
                line["end"] == end && line["result"] == "ok",
                "{carrier:?}: {line}"
            );
        }
    }
}

#[test]
fn a_client_that_reads_nothing_until_its_connection_is_closed_is_recorded_as_such() {
    let _simulation = Simulation::start();
    let download = Download::begin(Carrier::Batch);
    pause(daemon_base::bounds::Bounds::default().idle_timeout);
    let line = record(&download.gate);
    assert!(line["end"] == "cut" && line["code"] == "unread", "{line}");
}

#[test]
fn a_result_that_the_end_of_a_drain_cuts_off_is_recorded_as_cut() {
    for carrier in CARRIERS {
        let _simulation = Simulation::start();
        let mut download = Download::begin(carrier);
        download.gate.signal(rustix::process::Signal::TERM);
        pause(daemon_base::bounds::Bounds::default().drain_timeout);
        download.gate.wait();
        let line = record(&download.gate);
        assert!(
            line["end"] == "cut" && line["side"] == "internal",
            "{carrier:?}: {line}"
        );
    }
}

#[test]
fn a_cut_in_the_middle_of_a_servers_json_is_not_blamed_on_that_server() {
    let _simulation = Simulation::start();
    let server = played(false, |asked| {
        let beginning = format!(
            r#"{{"jsonrpc":"2.0","id":{},"result":"#,
            asked.message["id"]
        );
        asked.raw("200 OK\r\ncontent-type: application/json", &beginning);
        hang();
    });
    let token = new_token();
    let gate = Gate::start(&config(
        &json!({ "s": server.entry() }),
        &json!({}),
        &[&token],
    ));
    let mut client = gate.client("", &token);
    client.initialize("2025-03-26");
    let params = json!({ "name": "s_export", "arguments": {} });
    let call = json!({ "jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": params });
    let mut batch = calls::Open::new(&client, "POST", &[], &json!([call]).to_string());
    pause(std::time::Duration::from_secs(5));
    done(&gate, &["stop", "all", "--cut", "--reason", "Drill"]);
    let response = batch.next();
    let why = response["error"]["message"].as_str().unwrap_or_default();
    assert!(why.starts_with("An operator has ended"), "{response}");
}
