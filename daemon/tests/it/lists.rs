//! tools/list is filtered on JSON, SSE and compressed replies, page by page, and fails closed.

use daemon_tests_support::{
    Client, Gate,
    calls::{config, text},
    inline, new_token,
    played::played,
};
use loadtest_server::{Encoding, Fault, Options, Reply as Form, Running, Upstream};
use serde_json::{Value, json};

fn start(options: Options) -> (Running, Gate, Client) {
    let (upstream, token) = (Upstream::start(options).unwrap(), new_token());
    let policy = json!({ "version": "1", "default": "deny", "hide": ["delete_*"], "tools": { "echo": {}, "img2img": {}, "delete_account": {} } });
    let gate = Gate::before(&upstream, &inline("p", &policy), &[("g", &token, "p")], "");
    let client = gate.client("s", &token);
    (upstream, gate, client)
}

fn names(message: &Value) -> Vec<String> {
    let tools = message["result"]["tools"]
        .as_array()
        .unwrap_or_else(|| panic!("{message}"));
    tools
        .iter()
        .map(|tool| tool["name"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn lists_are_filtered_in_every_form_and_era() {
    for reply in [Form::Json, Form::Sse] {
        for encoding in [Encoding::Identity, Encoding::Gzip, Encoding::Deflate] {
            let (_upstream, _gate, mut client) = start(Options {
                reply,
                encoding,
                ..Options::default()
            });
            let modern = client.modern("tools/list", json!({}));
            let mut seen = names(&modern.message());
            seen.sort();
            assert_eq!(seen, ["echo", "img2img"], "{reply:?} {encoding:?}");
            assert_eq!(modern.message()["result"]["cacheScope"], "private");
            assert_eq!(modern.header("content-encoding"), None);
            client.initialize("2025-11-25");
            let mut seen = names(&client.legacy("tools/list", json!({})).message());
            seen.sort();
            assert_eq!(seen, ["echo", "img2img"], "{reply:?} {encoding:?}");
        }
    }
}

#[test]
fn every_page_is_filtered_and_its_cursor_kept() {
    let (_upstream, _gate, client) = start(Options {
        page_size: 2,
        ..Options::default()
    });
    let (mut seen, mut cursor, mut pages) = (Vec::new(), None::<Value>, 0);
    loop {
        let params = cursor.map_or(json!({}), |cursor| json!({ "cursor": cursor }));
        let message = client.modern("tools/list", params).message();
        seen.extend(names(&message));
        pages += 1;
        match message["result"].get("nextCursor") {
            Some(next) if pages < 50 => cursor = Some(next.clone()),
            _ => break,
        }
    }
    seen.sort();
    assert_eq!(seen, ["echo", "img2img"]);
    assert!(pages > 3);
}

#[test]
fn a_list_that_cannot_be_judged_fails_closed() {
    for fault in [
        Fault::DuplicateKeys,
        Fault::TrailingComma,
        Fault::Nan,
        Fault::InvalidUtf8,
        Fault::TwoDocuments,
        Fault::Deep,
        Fault::BadGzip,
        Fault::GzipBomb,
        Fault::UnknownEncoding,
        Fault::Flood,
        Fault::DieMidBody,
        Fault::Html,
    ] {
        let (upstream, gate, client) = start(Options::default());
        upstream.fault("tools/list", Some(fault));
        let reply = client.modern("tools/list", json!({}));
        assert!(
            !reply.text().contains("delete_account"),
            "{fault:?}: {}",
            reply.text()
        );
        assert_eq!(
            reply.message()["error"]["code"],
            -32603,
            "{fault:?}: {}",
            reply.text()
        );
        let line = &gate.audit(1, |line| line["method"] == "tools/list")[0];
        assert_eq!(line["side"], "upstream", "{fault:?}: {line}");
    }
}

#[test]
fn an_argument_that_a_rule_reads_has_the_type_that_the_list_declares() {
    let rule =
        json!([{ "conditions": [{ "path": "args.amount", "op": "exists", "value": true }] }]);
    for (default, reply) in [
        ("allow", Form::Json),
        ("deny", Form::Json),
        ("allow", Form::Sse),
    ] {
        let options = Options {
            reply,
            ..Options::default()
        };
        let (upstream, token) = (Upstream::start(options).unwrap(), new_token());
        let policy = json!({ "version": "1", "default": default, "tools": { "create_charge": { "require": rule } } });
        let gate = Gate::before(&upstream, &inline("p", &policy), &[("g", &token, "p")], "");
        let client = gate.client("s", &token);
        let call = |amount: Value| {
            let arguments = json!({ "amount": amount, "currency": "eur" });
            client.call("create_charge", arguments)
        };
        assert_eq!(call(json!("5")).denial(), None, "no list was seen yet");
        let list = client.modern("tools/list", json!({})).message();
        assert!(names(&list).contains(&"create_charge".to_owned()));
        let reply = call(json!("5"));
        assert_eq!(reply.denial().as_deref(), Some("rule"));
        let text = reply.text();
        let wanted = "args.amount is a string, but the tool's schema declares a number";
        assert!(text.contains(wanted), "{text}");
        assert_eq!(call(json!(5)).denial(), None);
    }
}

#[test]
fn no_caller_is_judged_by_the_schema_of_another_account() {
    let server = played(true, |asked| {
        let kind = if asked.head.contains("x-tenant: alice") {
            "string"
        } else {
            "number"
        };
        let schema = json!({ "type": "object", "properties": { "amount": { "type": kind } } });
        match asked.method {
            "tools/list" => {
                asked.result(json!({ "tools": [{ "name": "pay", "inputSchema": schema }] }))
            }
            _ => asked.text("paid"),
        }
    });
    let mut entry = server.entry();
    entry["forward_headers"] = json!(["X-Tenant"]);
    let condition = json!({ "path": "args.amount", "op": "exists", "value": true });
    let rules = json!({ "pay": { "require": [{ "conditions": [condition] }] } });
    let tokens = [new_token(), new_token()];
    for (endpoint, tool) in [("s", "pay"), ("", "s_pay")] {
        let gate = Gate::start(&config(
            &json!({ "s": entry }),
            &rules,
            &[&tokens[0], &tokens[1]],
        ));
        let send = |token, tenant, method, params| {
            let mut headers = vec![
                ("MCP-Protocol-Version", "2026-07-28"),
                ("Mcp-Method", method),
                ("X-Tenant", tenant),
            ];
            headers.extend((method == "tools/call").then_some(("Mcp-Name", tool)));
            let body = Client::modern_body(method, params).to_string();
            gate.client(endpoint, token)
                .request("POST", &headers, body.as_bytes())
        };
        let pay = |token, tenant, amount: Value| {
            let reply = send(
                token,
                tenant,
                "tools/call",
                json!({ "name": tool, "arguments": { "amount": amount } }),
            );
            reply.denial().unwrap_or_else(|| text(&reply.message()))
        };
        send(&tokens[0], "alice", "tools/list", json!({}));
        assert_eq!(pay(&tokens[0], "alice", json!(5)), "rule");
        assert_eq!(pay(&tokens[0], "erin", json!(5)), "paid");
        assert_eq!(pay(&tokens[1], "erin", json!(5)), "paid");
        send(&tokens[0], "erin", "tools/list", json!({}));
        assert_eq!(pay(&tokens[0], "erin", json!("5")), "rule");
        assert_eq!(pay(&tokens[0], "alice", json!("5")), "paid");
    }
}
