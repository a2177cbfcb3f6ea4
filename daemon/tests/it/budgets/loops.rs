//! An agent that repeats a call, and a call that waits for a limit.

use super::{config, operator};
use daemon_tests_support::{dashboard::Tab, operator::figures, setups::stored::assert_has, *};
use serde_json::{Value, json};
use std::time::Duration;

fn limited(limit: Value) -> Value {
    json!({ "all_tools": { "limits": [limit] } })
}

#[test]
fn equal_calls_are_counted_however_they_are_spelled_and_only_their_hash_is_shown() {
    let server = upstream();
    let token = new_token();
    let policy = limited(json!({ "counter": "repeats", "key": "args", "window": "day", "max": 2 }));
    let gate = Gate::start(&config(&server, &token, &policy, &Value::Null));
    let client = gate.client("s", &token);
    assert_eq!(
        client
            .call("echo", json!({ "a": "private", "b": 2 }))
            .denial(),
        None
    );
    assert_eq!(
        client
            .call("echo", json!({ "b": 2, "a": "private" }))
            .denial(),
        None
    );
    let third = client.call("echo", json!({ "a": "private", "b": 2 }));
    assert_has(third.text(), &["This same call has run 2 times"]);
    assert_eq!(
        client
            .call("echo", json!({ "a": "private", "b": 3 }))
            .denial(),
        None
    );
    assert_eq!(
        client
            .call("list_customers", json!({ "a": "private", "b": 2 }))
            .denial(),
        None
    );
    let shown = operator(&gate).done("limits show");
    assert!(
        shown.contains("call:") && !shown.contains("private"),
        "{shown}"
    );
}

#[test]
fn a_list_of_paths_includes_the_tool_and_takes_a_missing_path_for_a_value() {
    let server = upstream();
    let token = new_token();
    let policy = limited(
        json!({ "counter": "once", "key": ["args.to", "args.body"], "window": "day", "max": 1 }),
    );
    let gate = Gate::start(&config(&server, &token, &policy, &Value::Null));
    for (tool, arguments, passes) in [
        ("echo", json!({ "to": "a", "idempotency": 1 }), true),
        ("echo", json!({ "to": "a", "idempotency": 2 }), false),
        ("echo", json!({ "body": "a" }), true),
        ("echo", json!({ "to": "a", "body": { "x": 1 } }), true),
        ("list_customers", json!({ "to": "a" }), true),
    ] {
        let denial = gate
            .client("s", &token)
            .call(tool, arguments.clone())
            .denial();
        assert_eq!(denial.is_none(), passes, "{tool} {arguments}");
    }
}

#[test]
fn tool_errors_are_counted_apart_and_the_overview_names_a_caller_who_keeps_failing() {
    let server = upstream();
    let token = new_token();
    let gate = Gate::start(&config(&server, &token, &json!({}), &Value::Null));
    let client = gate.client("s", &token);
    for _ in 0..12 {
        client.call("fail", json!({}));
    }
    gate.audit(12, |line| line["tool"] == "fail");
    assert_has(
        gate.metrics(),
        &[r#"tollgate_tool_errors_total{server="s",result="tool_error"} 12"#],
    );
    let figures = figures(&gate, None, false);
    assert_eq!((figures.total.tool_errors, figures.total.errors), (12, 0));
    assert_has(
        Tab::open(&gate).page(""),
        &[
            "Calls that keep failing",
            "12 in a row",
            "what=grant&amp;target=g",
            "12 tool errors",
        ],
    );
}

#[test]
fn a_call_that_waits_for_a_limit_is_shown_as_waiting_and_then_with_its_delay() {
    let _simulation = Simulation::beside_processes();
    let server = upstream();
    let token = new_token();
    let policy = limited(
        json!({ "counter": "c", "window": "45s", "rolling": true, "max": 1, "wait": "50s" }),
    );
    let gate = Gate::start(&config(&server, &token, &policy, &Value::Null));
    let tab = Tab::open(&gate);
    let client = gate.client("s", &token);
    assert_eq!(client.call("echo", json!({})).denial(), None);
    let second = client.begin_call("echo", json!({}));
    eventually("it is shown", || {
        tab.page("grants/show?name=g")
            .contains("Waiting for a limit")
    });
    pause(Duration::from_secs(48));
    assert_eq!(second.reply().denial(), None);
    gate.audit(2, |line| line["tool"] == "echo");
    let page = tab.page("activity");
    assert_has(&page, &["delayed", " s for a limit"]);
    assert!(!page.contains("Waiting for a limit"));
}

#[test]
fn a_tool_that_generates_an_image_is_no_read() {
    let schema = json!({ "type": "object", "properties": { "prompt": { "type": "string" } } });
    let tools = json!([
        { "name": "generate_image", "description": "Generate an image from a text prompt.", "inputSchema": schema },
        { "name": "get_generated_image", "description": "Get an image that was generated.", "inputSchema": { "type": "object" } },
    ]);
    let (servers, _) =
        setups::counted_once::answering(move |_| json!({ "tools": tools, "content": [] }));
    let token = new_token();
    let policy = json!({ "version": "1", "default": "allow", "posture": "read-only" });
    let gate = Gate::start(&format!(
        "servers: {servers}\n{}",
        sections(&inline("p", &policy), &[("g", &token, "p")])
    ));
    let denials = ["generate_image", "get_generated_image"].map(|tool| {
        gate.client("s", &token)
            .call(tool, json!({}))
            .denial()
            .is_some()
    });
    assert_eq!(denials, [true, false]);
}

#[test]
fn the_counters_of_equal_calls_do_not_push_a_budget_off_its_page() {
    let server = upstream();
    let issuer = issuer::Issuer::start();
    let limits = json!([{ "counter": "repeats", "key": "args", "window": "day", "max": 5 }]);
    let policy = json!({ "version": "1", "default": "allow", "all_tools": { "limits": limits } });
    let servers = json!({ "s": { "url": server.url(), "prices": { "echo": 0.01 } } });
    let grant = json!({ "id": "design", "who": "everyone", "servers": { "s": "p" }, "budget": { "max": 100, "per_person": 50 } });
    let gate = setups::sign_in::start(&format!(
        "servers: {servers}\npolicies: {{ p: {{ inline: {policy} }} }}\ngrants: [{grant}]\nauth: {}\n",
        issuer.auth()
    ));
    let token = issuer.token(json!({ "sub": "ana" }));
    let client = setups::sign_in::client(&gate, "/mcp/s", &token);
    for n in 0..300 {
        assert_eq!(client.call("echo", json!({ "n": n })).denial(), None);
    }
    let tab = dashboard::Tab::open(&gate);
    for page in ["grants/person?name=ana", "grants/show?name=design"] {
        assert_has(
            tab.page(page),
            &[
                "Budget of design",
                "budget in design",
                "This list leaves out",
            ],
        );
    }
}
