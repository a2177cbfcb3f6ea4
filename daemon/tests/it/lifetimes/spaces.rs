//! A server that keeps its JSON reply alive with leading spaces, for proxies with an idle timeout.

use daemon_tests_support::{
    calls::config,
    operator::done,
    played::{played, tools},
    *,
};
use serde_json::json;
use std::{
    io::{BufReader, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

const CARD: &str = "4111 1111 1111 1111";

/// A call that has got the first bytes of its reply, and whose server answers once `may_answer` is
/// set.
struct SlowCall {
    gate: Gate,
    reply: BufReader<Connection>,
    may_answer: Arc<AtomicBool>,
}

impl SlowCall {
    fn begin(is_modern: bool, tool: &str) -> Self {
        let may_answer = Arc::new(AtomicBool::new(false));
        let is_released = may_answer.clone();
        let server = played(is_modern, move |asked| {
            match asked.method {
                "tools/list" => return asked.result(tools(["plain", "masked"])),
                "tools/call" => {}
                _ => return asked.raw("400 Bad Request", ""),
            }
            asked.raw("200 OK\r\ncontent-type: application/json", " ");
            while !is_released.load(Relaxed) && asked.stream.write_all(b" \n").is_ok() {
                pause(Duration::from_millis(500));
            }
            let result = json!({ "content": [{ "type": "text", "text": CARD }] });
            let response = json!({ "jsonrpc": "2.0", "id": asked.message["id"], "result": result });
            let _ = write!(asked.stream, "{response:#}");
        });
        let token = new_token();
        let rules = json!({ "masked": { "mask": [{ "find": ["card"] }] } });
        let gate = Gate::start(&config(&json!({ "s": server.entry() }), &rules, &[&token]));
        let mut client = gate.client("s", &token);
        client.initialize("2025-11-25");
        let params = json!({ "name": tool, "arguments": {} });
        let call = json!({ "jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": params });
        let mut stream = Connection::to(client.address);
        let request = client.bytes("POST", &[], call.to_string().as_bytes());
        stream.write_all(&request).unwrap();
        let mut reply = BufReader::new(stream);
        assert_eq!(read_head(&mut reply).expect("no head").status, 200);
        for _ in 0..3 {
            read_chunk(&mut reply).expect("nothing keeps the reply alive");
        }
        Self {
            gate,
            reply,
            may_answer,
        }
    }

    fn response(&mut self) -> serde_json::Value {
        let rest = String::from_utf8(read_until_end(&mut self.reply)).unwrap();
        let response = rest.find('{').map(|start| &rest[start..]);
        serde_json::from_str(response.unwrap_or_default()).unwrap_or_else(|_| panic!("{rest:?}"))
    }
}

#[test]
fn the_spaces_pass_and_the_response_follows_under_its_rules() {
    for is_modern in [false, true] {
        for tool in ["plain", "masked"] {
            let _simulation = Simulation::start();
            let mut call = SlowCall::begin(is_modern, tool);
            call.may_answer.store(true, Relaxed);
            let response = call.response();
            assert_eq!(response["id"], 2);
            assert_eq!(
                calls::text(&response) == CARD,
                tool == "plain",
                "{response}"
            );
        }
    }
}

#[test]
fn a_cut_after_the_spaces_still_gives_the_client_its_error() {
    for is_modern in [false, true] {
        let _simulation = Simulation::start();
        let mut call = SlowCall::begin(is_modern, "masked");
        done(&call.gate, &["stop", "all", "--cut", "--reason", "Drill"]);
        let response = call.response();
        assert!(calls::text(&response).contains("An operator has ended"));
    }
}
