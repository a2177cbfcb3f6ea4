//! A server whose reply never ends, and a client that reads steadily but more slowly than the
//! server writes. Waits for a client do not count towards a server's timeout, so other bounds must
//! end such a reply.

use serde_json::{Value, json};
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

/// The content type of a reply, its beginning, and the filler that it repeats afterwards.
type EndlessReply<'a> = (&'a str, &'a str, &'a str);

/// Begins a call, and reads the head of its reply.
fn begin_call(
    (content_type, beginning, filler): EndlessReply<'_>,
    call_life: &str,
) -> (Gate, BufReader<Connection>) {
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
    (gate, reply)
}

fn await_record(gate: &Gate) -> Value {
    let is_the_call = |line: &Value| line["tool"] == "run" && line["end"].is_string();
    gate.audit(1, is_the_call).remove(0)
}

/// Returns the audit record of a reply that is read slowly, or `None` if the client has had to
/// give up.
fn record_of(reply: EndlessReply<'_>, call_life: &str) -> Option<Value> {
    let _simulation = Simulation::start();
    let (gate, mut reply) = begin_call(reply, call_life);
    let mut buffer = vec![0; READ_BYTES];
    (0..READS_MAX).find(|_| {
        pause(READ_PAUSE);
        reply.read_exact(&mut buffer).is_err()
    })?;
    Some(await_record(&gate))
}

#[test]
fn bytes_after_a_json_response_are_bounded() {
    for filler in [" ", "x", RESPONSE] {
        for beginning in [RESPONSE, &format!("{RESPONSE}{filler}")] {
            let record = record_of((JSON, beginning, filler), "4h");
            let record =
                record.unwrap_or_else(|| panic!("{filler:?} after {beginning} does not end"));
            assert_eq!(record["code"], "upstream_protocol", "{record}");
        }
    }
}

/// This needs the real clock, because a simulated one stands still while the gateway has work.
#[test]
fn the_timeout_ends_a_reply_whose_client_has_left() {
    let (gate, reply) = begin_call((JSON, UNFINISHED, "x"), "4h");
    drop(reply);
    let record = await_record(&gate);
    assert_eq!(record["code"], "upstream_timeout", "{record}");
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
