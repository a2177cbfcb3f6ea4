//! Odd requests and odd replies, each between two ordinary calls on one connection: what the client gets, what reaches the
//! server, and what is recorded. The cases and their outcomes are in the two text files.

use daemon_tests_support::*;
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

const HEAD: &str = "POST /mcp/s HTTP/1.1|Host: localhost|Authorization: Bearer $TOKEN|Content-Type: application/json|\
    MCP-Protocol-Version: 2026-07-28|Mcp-Method: tools/call|Mcp-Name: echo|X: x|Content-Length: $LENGTH||$BODY";
const CALL: &str = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"echo","arguments":{"a":1},"_meta":{"io.modelcontextprotocol/protocolVersion":"2026-07-28","io.modelcontextprotocol/clientCapabilities":{}}}}"#;
const REPLY: &str =
    "HTTP/1.1 200 OK|Content-Type: application/json|X: x|Content-Length: $LENGTH||$BODY";
const RESULT: &str = r#"{"jsonrpc":"2.0","id":1,"result":{"content":[]}}"#;
/// Lets the first piece of a message arrive alone, mostly. No outcome depends on that.
const PAUSE: Duration = Duration::from_millis(10);

/// A message with the edits of a case.
fn edited(head: &str, body: &str, edits: &[&str]) -> String {
    let edits = edits.iter().map(|edit| edit.split_once(" =>").unwrap());
    let (mut head, mut body) = (head.to_owned(), body.to_owned());
    for (old, new) in edits {
        assert!(head.contains(old) || body.contains(old), "{old}");
        (head, body) = (head.replace(old, new.trim()), body.replace(old, new.trim()));
    }
    let plain = |text: &str| {
        let text = text
            .replace("$LONG", &"x".repeat(70_000))
            .replace("$MANY", &"Y: y|".repeat(101));
        text.replace('|', "\r\n")
            .replace("$LF", "\n")
            .replace("$CR", "\r")
            .replace("$NUL", "\0")
    };
    let body = plain(&body);
    plain(&head)
        .replace("$LENGTH", &body.len().to_string())
        .replace("$HEX", &format!("{:x}", body.len()))
        .replace("$BODY", &body)
}

/// What the server sends for the next call, and what it has received.
#[derive(Default)]
struct Script {
    reply: Option<String>,
    received: Vec<String>,
}

fn serve(stream: TcpStream, script: &Mutex<Script>) -> Option<()> {
    let mut reader = BufReader::new(&stream);
    stream.set_nodelay(true).ok()?;
    loop {
        let mut head: Vec<_> = reader
            .by_ref()
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty())
            .collect();
        let length = head
            .iter()
            .find_map(|line| line.strip_prefix("content-length: "));
        reader
            .read_exact(&mut vec![0; length?.parse().ok()?])
            .ok()?;
        let mut reply = None;
        let is_of_gateway =
            |line: &String| line.ends_with("server/discover") || line.ends_with("tools/list");
        if !head.iter().any(is_of_gateway) {
            head.sort();
            let mut script = script.lock().unwrap();
            script.received.extend(head);
            reply = script.reply.take();
        }
        for piece in reply
            .unwrap_or_else(|| edited(REPLY, RESULT, &[]))
            .split("$PAUSE")
        {
            (&stream)
                .write_all(piece.trim_end_matches("$CLOSE").as_bytes())
                .ok()?;
            if piece.ends_with("$CLOSE") {
                return None;
            }
            pause(PAUSE);
        }
    }
}

/// The outcome of one case, with a gateway and a server of its own.
fn outcome(request_edits: &[&str], reply_edits: &[&str]) -> String {
    let (listener, script, token) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        Arc::<Mutex<Script>>::default(),
        new_token(),
    );
    let limits = json!([{ "counter": "c", "window": "day", "max": 1000, "scope": "grant" }]);
    let policy =
        json!({ "version": "1", "default": "deny", "tools": { "echo": { "limits": limits } } });
    let mut gate = Gate::start(&format!(
        "runtimes: 1\nservers: {{ s: {{ url: 'http://{}/mcp' }} }}\n{}",
        listener.local_addr().unwrap(),
        sections(&inline("p", &policy), &[("g", &token, "p")])
    ));
    let served = script.clone();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let script = served.clone();
            thread::spawn(move || serve(stream, &script));
        }
    });
    let mut reader = BufReader::new(open(gate.address));
    let mut ask = |edits| {
        let request = edited(HEAD, CALL, edits).replace("$TOKEN", &token.text);
        // Within the first line, so that a body always comes with the end of its head.
        for piece in <[_; 2]>::from(request.split_at(9)) {
            let _ = reader.get_mut().write_all(piece.as_bytes());
            pause(PAUSE);
        }
        let read = if request.starts_with("HEAD") {
            read_head
        } else {
            read_reply
        };
        std::iter::from_fn(|| read(&mut reader)).find(|reply| reply.status != 100)
    };
    assert_eq!(ask(&[]).unwrap().text(), RESULT);
    let take = |reply| {
        std::mem::replace(
            &mut *script.lock().unwrap(),
            Script {
                reply,
                received: Vec::new(),
            },
        )
        .received
    };
    let usual = take(Some(edited(REPLY, RESULT, reply_edits)));
    let reply = ask(request_edits).map_or("nothing".into(), |reply| shown(&reply));
    let received = take(None);
    let unusual: Vec<_> = received
        .iter()
        .filter(|line| !usual.contains(line))
        .collect();
    let server = if received.is_empty() {
        "nothing".into()
    } else {
        format!("{unusual:?}")
    };
    let next = ask(&[])
        .inspect(|next| assert_eq!(next.text(), RESULT, "{request_edits:?} {reply_edits:?}"));
    drop(reader);
    gate.signal(rustix::process::Signal::INT);
    gate.wait();
    let mut audit: Vec<_> = gate.audit(1, |_| true).iter().map(recorded).collect();
    // Those of the ordinary calls, wherever they are: a rejection may overtake them.
    for _ in 0..1 + usize::from(next.is_some()) {
        let ordinary = format!(
            "allow 200 200 complete {} {} [a] charged",
            CALL.len(),
            RESULT.len()
        );
        audit.remove(audit.iter().position(|line| *line == ordinary).unwrap());
    }
    format!(
        "= {reply}; then {}; server {server}; audit {}",
        next.map_or("closed", |_| "open"),
        audit.join(" + ")
    )
    .trim()
    .into()
}

fn shown(reply: &Reply) -> String {
    const USUAL: [&str; 6] = [
        "date",
        "content-type",
        "content-length",
        "transfer-encoding",
        "x-content-type-options",
        "connection",
    ];
    let mut names: Vec<_> = reply
        .headers
        .iter()
        .map(|(name, _)| name.as_str())
        .filter(|name| !USUAL.contains(name))
        .collect();
    names.sort_unstable();
    let body = match serde_json::from_slice::<Value>(&reply.body) {
        _ if reply.text() == RESULT => "the result".into(),
        Ok(json) if json["error"].is_object() => format!("error {}", json["error"]["code"]),
        _ => format!("{} bytes", reply.body.len()),
    };
    format!("{} [{}] {body}", reply.status, names.join(" "))
}

fn recorded(line: &Value) -> String {
    let fields = "/reason /decision /code /status /upstream_status /end /bytes_in /bytes_out /argument_keys /limits/0/settled";
    let values: Vec<_> = fields
        .split(' ')
        .filter_map(|field| line.pointer(field))
        .map(Value::to_string)
        .collect();
    values.join(" ").replace('"', "")
}

fn compare(cases: &str, outcome: impl Fn(&[&str]) -> String) {
    let mut wrong = String::new();
    for case in cases.split("\n\n") {
        let lines: Vec<_> = case.lines().filter(|line| !line.starts_with('#')).collect();
        if let Some((expected, edits)) = lines.split_last()
            && let found = outcome(edits)
            && found != *expected
        {
            wrong += &format!("{}\nbut {found}\n\n", case.trim_end());
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

#[test]
fn odd_requests_have_their_known_outcomes() {
    compare(include_str!("requests.txt"), |edits| outcome(edits, &[]));
}

#[test]
fn odd_replies_have_their_known_outcomes() {
    compare(include_str!("replies.txt"), |edits| outcome(&[], edits));
}
