//! A server whose reply never ends. Waits for a slow client do not count towards a server's
//! timeout, so other bounds must end such a reply too.

use daemon_tests_support::{
    played::{Played, played, tools},
    setups::{import::assert_says, wrap::Home},
    *,
};
use serde_json::{Value, json};
use std::{
    io::{BufReader, Read, Write},
    time::Duration,
};

const JSON: &str = "application/json";
const EVENTS: &str = "text/event-stream";
const CALL: &str = r#"{"jsonrpc":"2.0","id":2,"method":"tools/call","params":{"name":"run"}}"#;
const RESPONSE: &str = r#"{"jsonrpc":"2.0","id":2,"result":{"content":[]}}"#;
const UNFINISHED: &str = r#"{"jsonrpc":"2.0","id":2,"result":{"content":[{"text":""#;

/// The client reads this much after each pause, and gives up after `READS_MAX` reads.
const READ_BYTES: usize = 64 << 10;
const READ_PAUSE: Duration = Duration::from_millis(20);
const READS_MAX: usize = 400;

/// The content type of a reply, its beginning, and the filler that it repeats afterwards.
type EndlessReply<'a> = (&'a str, &'a str, &'a str);

fn server_with((content_type, beginning, filler): EndlessReply<'_>) -> Played {
    let head = format!("200 OK\r\ncontent-type: {content_type}");
    let beginning = beginning.to_owned();
    let filler = filler.repeat(READ_BYTES / filler.len());
    played(false, move |asked| match asked.method {
        "tools/list" => asked.result(tools(["run"])),
        "tools/call" => {
            asked.raw(&head, &beginning);
            pause(READ_PAUSE);
            while asked.stream.write_all(filler.as_bytes()).is_ok() {}
        }
        _ => asked.raw("400 Bad Request", ""),
    })
}

/// Begins a call, and reads the head of its reply.
fn begin_call(server: &Played, call_life: &str) -> (Gate, BufReader<Connection>) {
    let token = new_token();
    let policy = json!({ "version": "1", "default": "allow" });
    let gate = Gate::start(&format!(
        "servers:\n  s: {}\n{}bounds:\n  upstream_timeout: 1s\n  reply_bytes: 256KiB\n  call_life: {call_life}\n",
        server.entry(),
        sections(&inline("p", &policy), &[("g", &token, "p")]),
    ));
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let headers = [("Connection", "close")];
    let mut stream = Connection::to(client.address);
    let request = client.bytes("POST", &headers, CALL.as_bytes());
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
    let (gate, mut reply) = begin_call(&server_with(reply), call_life);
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
    let (gate, reply) = begin_call(&server_with((JSON, UNFINISHED, "x")), "4h");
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

#[test]
fn wrap_records_a_reply_that_is_too_long_as_the_servers_failure() {
    let server = server_with((JSON, UNFINISHED, "x"));
    let home = Home::with(&json!({ "run": {} }));
    let url = server.entry()["url"].as_str().unwrap().to_owned();
    let mut wrap = home
        .wrap(&["--state", "state", "--upstream", &url])
        .initialized();
    wrap.send(CALL);
    assert_says(&wrap.line(), "a message is longer than");
    wrap.finish();
    let failed = home.output(&["audit", "--state", "state", "--failed"]);
    assert_says(&failed, "upstream_protocol");
}
