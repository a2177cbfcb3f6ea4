//! The `Mcp-Param-*` headers that the gateway makes for a client that cannot send them.

use daemon_tests_support::{
    Client,
    calls::{askable, text},
    piped::Piped,
    played::{Played, played},
    scripted::reply,
    setups::{
        merged_lists::gate,
        wrap::{Home, limited},
    },
};
use serde_json::{Value, json};
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// A Modern server that checks the header of the argument `owner` as the SDKs do.
struct Strict {
    server: Played,
    /// The name that the schema gives the header at present.
    mark: Arc<Mutex<Option<&'static str>>>,
    calls: Arc<AtomicUsize>,
}

impl Strict {
    /// A call without the header is answered with the status 400 and this code.
    fn start(mark: Option<&'static str>, code: i64) -> Self {
        let mark = Arc::new(Mutex::new(mark));
        let calls = Arc::new(AtomicUsize::new(0));
        let present = mark.clone();
        let counted = calls.clone();
        let server = played(true, move |asked| {
            let mark = *present.lock().unwrap();
            let is_sent = |name| asked.head.contains(&format!("mcp-param-{name}: acme"));
            counted.fetch_add(usize::from(asked.method == "tools/call"), Relaxed);
            match asked.method {
                "tools/list" => {
                    let owner = mark.map_or(json!({}), |name| json!({ "x-mcp-header": name }));
                    let schema = json!({ "type": "object", "properties": { "owner": owner } });
                    asked.result(json!({ "tools": [{ "name": "issues", "inputSchema": schema }] }));
                }
                "tools/call" if mark.is_none_or(is_sent) => asked.text("ran"),
                "tools/call" => {
                    let error = json!({ "code": code, "message": "no header" });
                    let body =
                        json!({ "jsonrpc": "2.0", "id": asked.message["id"], "error": error });
                    reply(asked.stream, "400 No", "application/json", body.to_string());
                }
                _ => reply(asked.stream, "400 No", "text/plain", ""),
            }
        });
        Self {
            server,
            mark,
            calls,
        }
    }

    /// The first call needs one request, and none fails when the schema changes.
    #[track_caller]
    fn runs_whatever_the_mark(&self, mut call: impl FnMut() -> Value) {
        assert_eq!(text(&call()), "ran");
        assert_eq!(self.calls.load(Relaxed), 1);
        for mark in ["tenant", "account"] {
            *self.mark.lock().unwrap() = Some(mark);
            assert_eq!(text(&call()), "ran");
        }
    }
}

fn params(name: &str) -> Value {
    json!({ "name": name, "arguments": { "owner": "acme" } })
}

#[test]
fn wrap_and_connect_send_them_before_any_list_and_whatever_else_they_send() {
    for command in [
        &["wrap", "-c", "policy.json", "--upstream"][..],
        &["connect"],
    ] {
        for headers in [&[][..], &["--header", "X-Api-Key: sample"]] {
            // A request that was rejected for its headers is not charged.
            let home = Home::with(&json!({ "issues": limited(3) }));
            let strict = Strict::start(Some("owner"), -32020);
            let mut command = home.command(command);
            command.arg(strict.server.entry()["url"].as_str().unwrap());
            let mut piped = Piped::start(command.args(headers));
            let call = Client::modern_body("tools/call", params("issues"));
            strict.runs_whatever_the_mark(|| piped.request("tools/call", &call["params"]));
        }
    }
}

#[test]
fn a_call_is_sent_again_when_its_schema_has_gained_a_mark() {
    for way in ["s", "", "found"] {
        let strict = Strict::start(None, -32020);
        let servers = json!({ "s": strict.server.entry() });
        let (gate, token) = gate(&servers, "endpoints: { found: { search: true } }");
        let client = gate.client(way, &token);
        if way == "found" {
            strict
                .runs_whatever_the_mark(|| client.call("call_tool", params("s_issues")).message());
        } else {
            let client = askable(client);
            let name = if way == "s" { "issues" } else { "s_issues" };
            strict.runs_whatever_the_mark(|| client.legacy("tools/call", params(name)).message());
        }
    }
}

#[test]
fn a_call_that_may_have_run_is_not_sent_again() {
    let strict = Strict::start(None, -32603);
    let (gate, token) = gate(&json!({ "s": strict.server.entry() }), "");
    let client = askable(gate.client("s", &token));
    let call = || client.legacy("tools/call", params("issues")).message();
    assert_eq!(text(&call()), "ran");
    *strict.mark.lock().unwrap() = Some("tenant");
    assert_eq!(call()["error"]["message"], "no header");
    assert_eq!(strict.calls.load(Relaxed), 2);
}
