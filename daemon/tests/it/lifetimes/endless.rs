//! A server whose reply never ends, and a client that reads steadily but more slowly than the
//! server writes. Waits for a client do not count towards a server's timeout, so other bounds must
//! end such a reply.

use serde_json::json;
use std::{
    io::{BufReader, Read, Write},
    time::Duration,
};
use support::{
    played::{played, tools},
    *,
};

const JSON: &str = "application/json";
const EVENTS: &str = "text/event-stream";
const RESPONSE: &str = r#"{"jsonrpc":"2.0","id":2,"result":{"content":[]}}"#;
const UNFINISHED: &str = r#"{"jsonrpc":"2.0","id":2,"result":{"content":[{"text":""#;

/// The client reads this much after each pause, and gives up after `READS_MAX` reads.
const READ_BYTES: usize = 64 << 10;
const READ_PAUSE: Duration = Duration::from_millis(20);
const READS_MAX: usize = 400;

/// Returns the audit record of a call whose reply repeats `filler` after its beginning, or `None`
/// if the client has had to give up.
fn record_of(
    (content_type, beginning, filler): (&str, &str, &str),
    call_life: &str,
) -> Option<serde_json::Value> {
    let _simulation = Simulation::start();
    let head = format!("200 OK\r\ncontent-type: {content_type}");
    let beginning = beginning.to_owned();
    let filler = filler.repeat(READ_BYTES / filler.len());
    let server = played(false, move |asked| match asked.method {
        "tools/list" => asked.result(tools(["run"])),
        "tools/call" => {
            asked.raw(&head, &beginning);
            pause(READ_PAUSE);
            while asked.stream.write_all(filler.as_bytes()).is_ok() {}
        }
        _ => asked.raw("400 Bad Request", ""),
    });
    let token = new_token();
    let policy = json!({ "version": "1", "default": "allow" });
    let gate = Gate::start(&format!(
        "servers:\n  s: {}\n{}bounds:\n  upstream_timeout: 1s\n  reply_bytes: 256KiB\n  call_life: {call_life}\n",
        server.entry(),
        sections(&inline("p", &policy), &[("g", &token, "p")]),
    ));
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let params = json!({ "name": "run", "arguments": {} });
    let call = json!({ "jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": params });
    let headers = [("Connection", "close")];
    let mut stream = Connection::to(client.address);
    let request = client.bytes("POST", &headers, call.to_string().as_bytes());
    stream.write_all(&request).unwrap();
    let mut reply = BufReader::new(stream);
    assert_eq!(read_head(&mut reply).expect("no head").status, 200);
    let mut buffer = vec![0; READ_BYTES];
    (0..READS_MAX).find(|_| {
        pause(READ_PAUSE);
        reply.read_exact(&mut buffer).is_err()
    })?;
    let is_the_call = |line: &serde_json::Value| line["tool"] == "run" && line["end"].is_string();
    gate.audit(1, is_the_call).pop()
}

#[test]
fn bytes_after_a_json_response_are_bounded() {
    for filler in [" ", "x", RESPONSE] {
        let record = record_of((JSON, RESPONSE, filler), "4h");
        let record = record.unwrap_or_else(|| panic!("{filler:?} does not end"));
        assert_eq!(record["code"], "upstream_protocol", "{record}");
    }
}

#[test]
fn no_reply_outlasts_the_life_of_its_call() {
    let comment = format!(":{}\n\n", "x".repeat(4_000));
    let answered = format!("data: {RESPONSE}\n\n");
    let mut endless = vec![
        (JSON, UNFINISHED, "x"),
        (JSON, UNFINISHED, "\""),
        (EVENTS, ":\n\n", &comment),
        (EVENTS, &answered, &comment),
    ];
    endless.retain(|&reply| record_of(reply, "2s").is_none());
    assert_eq!(endless, []);
}
