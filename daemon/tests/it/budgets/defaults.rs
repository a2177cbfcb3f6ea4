//! What a call counts if it leaves out the argument with its amount.

use daemon_tests_support::{
    issuer::changed,
    played::{Played, played},
    setups::stored::assert_has,
    *,
};
use serde_json::{Value, json};

/// `seconds` has the default 8 in `render`, and none in `record` and `film`.
fn studio() -> Played {
    played(true, |asked| {
        if asked.method != "tools/list" {
            return asked.text("done");
        }
        let tool = |name, properties| json!({ "name": name, "inputSchema": { "type": "object", "properties": properties } });
        asked.result(json!({ "tools": [
            tool("render", json!({ "seconds": { "type": "integer", "default": 8 } })),
            tool("record", json!({ "seconds": { "type": "integer" } })),
            tool("film", json!({ "seconds": { "type": "integer" } })),
            tool("call_tool", json!({ "name": { "type": "string" }, "arguments": { "type": "object" } })),
        ] }));
    })
}

/// A second costs 0.5, and only the price of `film` has a default.
fn start(server: &Played, policy: &Value, budget: &Value) -> (Gate, Client) {
    let mut entry = server.entry();
    entry["prices"] = json!({
        "re*": { "price": 0.5, "times": "args.seconds" },
        "film": { "price": 0.5, "times": "args.seconds", "default": 10 },
    });
    let token = new_token();
    let grant = json!({ "id": "g", "token_sha256": token.sha256, "servers": { "s": "p" } });
    let grant = changed(grant, &json!({ "budget": budget }));
    let policy = changed(json!({ "version": "1", "default": "allow" }), policy);
    let gate = Gate::start(&format!(
        "servers: {{ s: {entry} }}\npolicies: {{ p: {{ inline: {policy} }} }}\ngrants: [{grant}]\n"
    ));
    let client = gate.client("s", &token);
    (gate, client)
}

fn check(gate: &Gate, tool: &str, more: &[&str]) -> String {
    let config = gate.path("tollgate.yaml").display().to_string();
    told(&tollgate(
        &[&["check", &config, "--call", tool], more].concat(),
    ))
}

#[test]
fn a_budget_counts_the_default_of_the_schema_although_no_client_has_listed() {
    let inner = json!({ "name": "render", "arguments": {} });
    for (tool, arguments) in [("render", json!({})), ("call_tool", inner)] {
        let server = studio();
        let (_gate, client) = start(&server, &json!({}), &json!({ "max": 20 }));
        let passed = (0..8).filter(|_| client.call(tool, arguments.clone()).denial().is_none());
        assert_eq!(passed.count(), 5, "{tool}");
    }
}

#[test]
fn without_any_default_only_a_budget_denies_the_call_and_asks_for_the_argument() {
    for (budget, least) in [
        (json!({ "max": 20 }), Value::Null),
        (Value::Null, json!(0.5)),
    ] {
        let server = studio();
        let (gate, client) = start(&server, &json!({}), &budget);
        let replies = ["render", "film", "record"].map(|tool| client.call(tool, json!({})));
        let is_asked = replies[2].text().contains("leaves out args.seconds");
        assert_eq!(is_asked, !budget.is_null());
        let records = gate.audit(3, |line| line["tool"].is_string());
        let costs: Vec<_> = records.iter().map(|line| line["cost"].clone()).collect();
        assert_eq!(costs, [json!(4), json!(5), least]);
    }
}

#[test]
fn a_schema_that_cannot_be_read_does_not_make_a_call_cheap() {
    let failing = played(true, |asked| {
        if asked.method == "tools/list" {
            asked.error(-32603);
        } else {
            asked.text("done");
        }
    });
    let (_gate, client) = start(&failing, &json!({}), &json!({ "max": 20 }));
    let denial = |arguments| client.call("film", arguments).denial();
    assert_eq!(denial(json!({})).as_deref(), Some("unreachable"));
    assert_eq!(denial(json!({ "seconds": 1 })), None);
}

#[test]
fn check_prices_a_call_as_the_gateway_does() {
    let server = studio();
    let (gate, _) = start(&server, &json!({}), &json!({ "max": 20 }));
    for (tool, said) in [
        ("render", "it costs 4;"),
        ("film", "it costs 5;"),
        ("record", "leaves out args.seconds"),
    ] {
        assert_has(check(&gate, tool, &["--live"]), &[said]);
    }
    assert_has(
        check(&gate, "render", &[]),
        &["not judged: the defaults of missing arguments"],
    );
}

#[test]
fn a_limit_counts_the_default_of_the_schema_as_an_amount_and_as_a_key() {
    let by_amount =
        json!({ "counter": "c", "window": "day", "max": 16, "increment_from": "args.seconds" });
    let by_key = json!({ "counter": "c", "window": "day", "max": 2, "key": "args.seconds" });
    for limit in [by_amount, by_key] {
        let server = studio();
        let policy = json!({ "all_tools": { "limits": [limit] } });
        let (gate, client) = start(&server, &policy, &Value::Null);
        let denial = |tool, arguments| client.call(tool, arguments).denial();
        assert_eq!(denial("render", json!({})), None, "{limit}");
        assert_eq!(denial("render", json!({ "seconds": 8 })), None, "{limit}");
        assert_eq!(denial("render", json!({})).as_deref(), Some("limit"));
        assert_eq!(denial("record", json!({})).as_deref(), Some("rule"));
        assert_has(
            check(&gate, "render", &["--live"]),
            &["/all_tools/limits/c: "],
        );
    }
}
