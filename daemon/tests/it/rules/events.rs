//! The Events extension under policies (docs/src/events.md).

use daemon_tests_support::{
    Client, Gate, Token,
    approver::Approver,
    calls::Open,
    eventually, new_token,
    played::{Played, played},
    setups::rules::{card, code, config, done},
    unix_ms,
};
use serde_json::{Value, json};
use std::{
    io::Write,
    sync::{Arc, Mutex, mpsc},
};

const HOOKS: &str = "https://hooks.example.com";
const SECRET: &str = "whsec_cHJpdmF0ZSBwcml2YXRlIHByaXZhdGUgcHJpdmF0ZQ==";

/// An event whose id and cursor look like what the masks find in its data.
fn event(name: &Value, text: &str) -> Value {
    json!({ "eventId": card(), "name": name, "timestamp": "2030-01-01T00:00:00Z", "cursor": card(), "data": { "text": text } })
}

/// A gateway before a server with the events `mail` and `payroll`. A poll returns an event for each
/// of its `texts`. A stream gets one for each text that is sent to `push`. A webhook lasts as long
/// as it is asked to, unless its arguments have `until`.
struct Mailbox {
    server: Played,
    requests: Arc<Mutex<Vec<Value>>>,
    push: mpsc::Sender<String>,
    gate: Gate,
    token: Token,
}

impl Mailbox {
    fn start(is_modern: bool, keys: Value) -> Self {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let noted = requests.clone();
        let (push, pushed) = mpsc::channel::<String>();
        let pushed = Mutex::new(pushed);
        let server = played(is_modern, move |asked| {
            noted.lock().unwrap().push(asked.message.clone());
            let (name, arguments) = (&asked.params["name"], &asked.params["arguments"]);
            match asked.method {
                "events/list" => {
                    let schema = json!({ "type": "object", "properties": { "box": {} } });
                    let entry = |name| json!({ "name": name, "delivery": ["poll", "push", "webhook"], "inputSchema": schema, "payloadSchema": {} });
                    asked.result(json!({ "events": [entry("mail"), entry("payroll")] }));
                }
                "events/poll" => {
                    let texts = arguments["texts"].as_array().into_iter().flatten();
                    let events = texts.map(|text| event(name, text.as_str().unwrap()));
                    asked.result(json!({ "events": Value::from_iter(events), "cursor": card() }));
                }
                "events/stream" => {
                    asked.raw("200 OK\r\ncontent-type: text/event-stream", "");
                    let active = json!({ "jsonrpc": "2.0", "method": "notifications/events/active", "params": { "heartbeatMs": 1 } });
                    let _ = write!(asked.stream, "data: {active}\n\n");
                    for text in pushed.lock().unwrap().iter() {
                        let message = json!({ "jsonrpc": "2.0", "method": "notifications/events/event", "params": event(name, &text) });
                        let _ = write!(asked.stream, "data: {message}\n\n");
                    }
                }
                "events/subscribe" => {
                    let end_ms = unix_ms() + asked.params["ttlMs"].as_u64().unwrap();
                    let as_asked = json!(proto_ledger::time::rfc3339(end_ms));
                    let end = arguments.get("until").unwrap_or(&as_asked);
                    asked.result(json!({ "id": "w", "refreshBefore": end, "cursor": null }));
                }
                "tools/call" => {
                    let stray = json!({ "jsonrpc": "2.0", "method": "notifications/events/event", "params": event(&json!("payroll"), "stray") });
                    let done = json!({ "jsonrpc": "2.0", "id": asked.message["id"], "result": { "content": [] } });
                    let body = format!("data: {stray}\n\ndata: {done}\n\n");
                    asked.raw("200 OK\r\ncontent-type: text/event-stream", &body);
                }
                "GET" => asked.raw("405 No", ""),
                _ => asked.result(json!({})),
            }
        });
        let token = new_token();
        let gate = Gate::start(&Self::config(&server, keys, &token));
        Self {
            server,
            requests,
            push,
            gate,
            token,
        }
    }

    /// It names the methods as 0.4.0 needed them, which must open nothing.
    fn config(server: &Played, keys: Value, token: &Token) -> String {
        let mut entry = server.entry();
        entry["webhook_origins"] = json!([HOOKS]);
        entry["extra_methods"] = json!(["events/list", "events/poll", "events/subscribe"]);
        config(&entry, keys, &[token]) + "approvals: { hold: 0s }\n"
    }

    fn client(&self) -> Client {
        self.gate.client("s", &self.token)
    }

    fn poll(&self, name: &str, texts: &[&str]) -> Value {
        let params = json!({ "name": name, "arguments": { "texts": texts }, "cursor": null });
        self.client().modern("events/poll", params).message()
    }

    fn subscribe(&self, params: Value) -> Value {
        self.client().modern("events/subscribe", params).message()
    }

    fn stream(&self) -> Open {
        let body = Client::modern_body("events/stream", json!({ "name": "mail" }));
        let headers = [
            ("MCP-Protocol-Version", "2026-07-28"),
            ("Mcp-Method", "events/stream"),
            ("Mcp-Name", "mail"),
        ];
        let mut stream = Open::new(&self.client(), "POST", &headers, &body.to_string());
        assert_eq!(stream.next()["method"], "notifications/events/active");
        stream
    }

    /// The parameters with which the server has got this method.
    fn got(&self, method: &str) -> Vec<Value> {
        let all = self.requests.lock().unwrap();
        let matching = all.iter().filter(|request| request["method"] == method);
        matching.map(|request| request["params"].clone()).collect()
    }
}

fn webhook(name: &str, origin: &str) -> Value {
    let delivery =
        json!({ "mode": "webhook", "url": format!("{origin}/private"), "secret": SECRET });
    json!({ "name": name, "arguments": {}, "delivery": delivery })
}

fn for_mail(rules: Value) -> Value {
    json!({ "events": { "default": "allow", "names": { "mail": rules } } })
}

#[test]
fn a_denied_event_is_neither_listed_nor_delivered_in_any_way() {
    let only_mail = json!({ "events": { "default": "deny", "names": { "mail": {} } } });
    let rule = json!({ "name": "few", "rate_limit": "5/hour" });
    let of_intercept = json!({ "default": "deny", "tools": { "echo": { "rules": [rule] } } });
    let native = json!({ "default": "deny" });
    for (keys, listed) in [(only_mail, 1), (native, 0), (of_intercept, 0)] {
        let is_foreign = keys["tools"].is_object();
        let mailbox = Mailbox::start(true, keys);
        let list = mailbox.client().modern("events/list", json!({})).message();
        assert_eq!(list["result"]["events"].as_array().unwrap().len(), listed);
        for method in ["events/poll", "events/stream", "events/subscribe"] {
            let denied = mailbox.client().modern(method, webhook("payroll", HOOKS));
            assert_eq!(code(&denied.message()), Some("default"));
            assert_eq!(denied.message()["error"]["code"], -32024);
            assert!(mailbox.got(method).is_empty());
        }
        let ending = (mailbox.client()).modern("events/unsubscribe", webhook("payroll", HOOKS));
        assert_eq!(code(&ending.message()), Some("default"));
        let lines = mailbox
            .gate
            .audit(4, |line| line["event_name"] == "payroll");
        let remedy = lines[0]["remedy"].to_string();
        assert_eq!(remedy.contains("native format"), is_foreign, "{remedy}");
        let called = mailbox.client().call("echo", json!({})).text();
        assert!(!called.contains("stray"), "{called}");
    }
}

#[test]
fn masks_change_the_data_of_events_and_nothing_that_a_client_needs() {
    let deny = json!({ "find": ["email"], "action": "deny" });
    let rules = json!({ "mask": [{ "find": ["card"] }, deny], "result_max": "2KiB" });
    let mailbox = Mailbox::start(true, for_mail(rules));
    let texts = [&*card(), "ann@example.com", &"long ".repeat(500), "plain"];
    let polled = mailbox.poll("mail", &texts);
    assert_eq!(polled["result"]["cursor"], card());
    let mut stream = mailbox.stream();
    let expected = ["[masked card", "does not let pass", "is larger", "plain"];
    for (at, (text, expected)) in texts.into_iter().zip(expected).enumerate() {
        mailbox.push.send(text.into()).unwrap();
        for event in [&polled["result"]["events"][at], &stream.next()["params"]] {
            assert!(event["data"].to_string().contains(expected), "{event}");
            assert_eq!([&event["cursor"], &event["eventId"]], [&card(), &card()]);
        }
    }
    let other = mailbox.poll("payroll", &[&card()]);
    assert_eq!(other["result"]["events"][0]["data"]["text"], card());
}

#[test]
fn an_event_marks_its_caller_before_it_arrives_and_waiting_for_one_does_not() {
    let mut keys = for_mail(json!({ "marks": ["untrusted"] }));
    keys["tools"] = json!({ "echo": { "deny_if": [{ "after": ["untrusted"] }] } });
    for is_pushed in [false, true] {
        let mailbox = Mailbox::start(true, keys.clone());
        let is_marked = || mailbox.client().call("echo", json!({})).denial().is_some();
        let mut stream = mailbox.stream();
        mailbox.poll("mail", &[]);
        mailbox.poll("payroll", &["other"]);
        assert!(!is_marked());
        if is_pushed {
            mailbox.push.send("hello".into()).unwrap();
            stream.next();
        } else {
            mailbox.poll("mail", &["hello"]);
        }
        assert!(is_marked());
    }
}

#[test]
fn a_stream_ends_at_a_stop_without_cut_and_when_its_policy_changes() {
    let mailbox = Mailbox::start(true, json!({}));
    let mut stream = mailbox.stream();
    let keys = json!({ "events": { "default": "allow" } });
    (mailbox.gate).rewrite(&Mailbox::config(&mailbox.server, keys, &mailbox.token));
    done(&mailbox.gate, "reload");
    let end = stream.next().to_string();
    assert!(end.contains("The policy has changed"), "{end}");

    let mut stream = mailbox.stream();
    let told = done(&mailbox.gate, "stop server s --reason Test");
    assert!(
        told.contains("events of s can go on for up to 60 minutes"),
        "{told}"
    );
    assert_eq!(code(&stream.next()), Some("stopped"));
    assert_eq!(code(&mailbox.poll("mail", &[])), Some("stopped"));
    assert_eq!(
        code(&mailbox.subscribe(webhook("mail", HOOKS))),
        Some("stopped")
    );
    mailbox
        .client()
        .modern("events/unsubscribe", webhook("mail", HOOKS));
    assert_eq!(mailbox.got("events/unsubscribe").len(), 1);
}

#[test]
fn a_webhook_needs_a_listed_origin_and_may_escape_no_rule() {
    for rules in [
        json!({ "mask": [{ "find": ["card"] }] }),
        json!({ "marks": ["untrusted"] }),
        json!({ "result_max": "2KiB" }),
        json!({ "scan": [{ "with": "guard" }] }),
    ] {
        let mailbox = Mailbox::start(true, for_mail(rules));
        for (name, origin) in [
            ("mail", HOOKS),
            ("payroll", "https://hooks.example.com.example.org"),
            ("payroll", "https://hooks.example.com@example.org"),
            ("payroll", "http://hooks.example.com"),
        ] {
            let denied = mailbox.subscribe(webhook(name, origin));
            assert_eq!(code(&denied), Some("rule"), "{name} {origin}");
        }
        assert!(mailbox.got("events/subscribe").is_empty());
        assert_eq!(
            mailbox.subscribe(webhook("payroll", HOOKS))["result"]["id"],
            "w"
        );
        let list = mailbox.client().modern("events/list", json!({})).message();
        let modes = |at: usize| &list["result"]["events"][at]["delivery"];
        assert_eq!(*modes(0), json!(["poll", "push"]));
        assert_eq!(*modes(1), json!(["poll", "push", "webhook"]));
    }
}

#[test]
fn a_webhook_lasts_an_hour_even_if_its_server_grants_more() {
    for (server_is_modern, client_is_modern) in
        [(true, true), (true, false), (false, true), (false, false)]
    {
        let mailbox = Mailbox::start(
            server_is_modern,
            for_mail(json!({ "set": { "args.box": "own" } })),
        );
        let mut client = mailbox.client();
        if !client_is_modern {
            client.initialize("2025-11-25");
        }
        let request = |method: &str, params: &Value| {
            let send = if client_is_modern {
                Client::modern
            } else {
                Client::legacy
            };
            send(&client, method, params.clone()).message()
        };
        let mut params = webhook("mail", HOOKS);
        params["ttlMs"] = Value::Null;
        assert_eq!(request("events/subscribe", &params)["result"]["id"], "w");
        let sent = &mailbox.got("events/subscribe")[0];
        assert_eq!(sent["ttlMs"], 3_600_000);
        assert_eq!(sent["delivery"], params["delivery"]);
        request("events/unsubscribe", &params);
        assert_eq!(
            mailbox.got("events/unsubscribe")[0]["arguments"],
            json!({ "box": "own" })
        );

        for (count, until) in [(2, Value::Null), (3, json!("2999-01-01T00:00:00Z"))] {
            params["arguments"]["until"] = until.clone();
            let refused = request("events/subscribe", &params).to_string();
            assert!(refused.contains("for over an hour"), "{refused}");
            eventually("the webhook is ended", || {
                mailbox.got("events/unsubscribe").len() == count
            });
            let ended = mailbox.got("events/unsubscribe").pop().unwrap();
            assert_eq!(ended["arguments"], json!({ "box": "own", "until": until }));
            assert_eq!(ended["delivery"]["url"], params["delivery"]["url"]);
        }
    }
}

#[test]
fn the_secret_of_a_webhook_reaches_no_approver_and_no_record() {
    let mailbox = Mailbox::start(
        true,
        for_mail(json!({ "approve": [{}], "audit_args": true })),
    );
    let mut params = webhook("mail", HOOKS);
    mailbox.subscribe(params.clone());
    let approver = Approver::at(&mailbox.gate);
    let waiting = approver.asked(HOOKS);
    let shown = done(
        &mailbox.gate,
        &format!("approvals show {} --json", waiting.id),
    );
    assert!(shown.contains("events/subscribe mail"), "{shown}");
    approver.approve(HOOKS);
    assert!(mailbox.got("events/subscribe").is_empty());
    // A client makes a new secret for its next attempt.
    params["delivery"]["secret"] = SECRET.replace("cH", "cX").into();
    assert_eq!(mailbox.subscribe(params)["result"]["id"], "w");
    let trail = Value::from(mailbox.gate.audit(2, |line| line["webhook"] == HOOKS)).to_string();
    assert!(!trail.contains("/private"), "{trail}");
    for text in [shown, trail, mailbox.gate.log()] {
        assert!(!text.contains("whsec_"), "{text}");
    }
}
