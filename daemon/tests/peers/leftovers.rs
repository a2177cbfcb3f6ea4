//! The stream of a rotated token ends with its overlap.

use daemon_tests_support::*;
use serde_json::json;
use std::io::{BufReader, Write as _};

#[test]
fn no_event_follows_the_end_of_a_rotated_tokens_overlap() {
    const SERVER: &str = r#"
import json, sys
for line in sys.stdin:
    message = json.loads(line)
    if "id" in message:
        print(json.dumps({"jsonrpc": "2.0", "id": message["id"], "result": {"protocolVersion": "2025-11-25", "capabilities": {}}}), flush=True)
    if message["method"] == "tools/call":
        print(json.dumps({"jsonrpc": "2.0", "method": "notifications/resources/updated", "params": {"uri": "a:news"}}), flush=True)
"#;
    let server = json!({ "command": "python3", "args": ["-c", SERVER], "same_user": true });
    let gate = Gate::start(&format!(
        "servers: {{ s: {server} }}\npolicies: {{ p: {{ inline: {{ version: '1', default: allow }} }} }}\n"
    ));
    let client = |words: &[&str]| {
        let text = String::from_utf8(ask(&gate, words).stdout)
            .unwrap()
            .trim()
            .to_owned();
        gate.client(
            "s",
            &Token {
                text,
                sha256: String::new(),
            },
        )
    };
    let mut old = client(&["grant", "create", "--id", "g", "--server", "s=p"]);
    old.initialize("2025-11-25");
    let mut stream = BufReader::new(open(gate.address));
    stream
        .get_mut()
        .write_all(&old.bytes("GET", &[], b""))
        .unwrap();
    assert_eq!(read_head(&mut stream).unwrap().status, 200);
    let mut has_news = || {
        std::iter::from_fn(|| read_chunk(&mut stream))
            .take(3)
            .any(|event| String::from_utf8_lossy(&event).contains("a:news"))
    };
    old.legacy_call("echo", json!({}));
    assert!(has_news());

    let mut new = client(&["grant", "rotate", "g", "--overlap", "1s"]);
    new.session = old.session.clone();
    eventually("the overlap ends", || {
        old.legacy("ping", json!({})).status == 401
    });
    assert_eq!(new.legacy_call("echo", json!({})).status, 200);
    assert!(!has_news());
}
