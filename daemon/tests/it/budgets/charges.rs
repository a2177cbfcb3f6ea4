//! What a call is charged to a budget.

use super::{config, draw, edit, operator};
use daemon_tests_support::{
    dashboard::Tab,
    issuer::Issuer,
    setups::{
        counted_once::{answering, paying},
        sign_in::{allowed, client, start},
        stored::assert_has,
    },
    *,
};
use serde_json::{Value, json};
use std::time::Duration;

fn costs(gate: &Gate, count: usize) -> Vec<Value> {
    let records = gate.audit(count, |line| line["tool"].is_string());
    records.iter().map(|line| line["cost"].clone()).collect()
}

#[test]
fn tools_with_different_prices_at_two_servers_share_one_budget_also_in_shadow_mode() {
    for policy in [json!({}), json!({ "mode": "shadow", "default": "deny" })] {
        let server = upstream();
        let token = new_token();
        let gate = Gate::start(&config(&server, &token, &policy, &json!({ "max": 1 })));
        let [s, t] = ["s", "t"].map(|name| gate.client(name, &token));
        assert_eq!(draw(&s, json!(20)).denial(), None);
        assert_eq!(edit(&t).denial(), None);
        let denied = draw(&s, json!(3));
        assert_eq!(denied.denial().unwrap(), "limit");
        assert_has(
            denied.text(),
            &["the budget of `g`", "is renewed on 20", "-01 (UTC)"],
        );
        assert_eq!(edit(&t).denial(), None);
        assert!(edit(&t).denial().is_some());
        assert_eq!(s.call("echo", json!({})).denial(), None);
        assert_eq!(
            json!(costs(&gate, 6)),
            json!([0.8, 0.1, null, 0.1, null, null])
        );
    }
}

#[test]
fn a_count_that_cannot_be_read_is_denied_only_under_a_budget() {
    for (budget, denial) in [(json!({ "max": 100 }), Some("rule")), (Value::Null, None)] {
        let server = upstream();
        let token = new_token();
        let gate = Gate::start(&config(&server, &token, &json!({}), &budget));
        let client = gate.client("s", &token);
        for count in [json!("9"), json!(1.5), json!(-1)] {
            assert_eq!(draw(&client, count).denial().as_deref(), denial);
        }
        assert_eq!(draw(&client, json!(2)).denial(), None);
        assert_eq!(costs(&gate, 4)[3], 0.08);
    }
}

#[test]
fn a_refunded_call_costs_nothing_and_a_change_of_prices_or_max_keeps_the_count() {
    let server = upstream();
    let token = new_token();
    let gate = Gate::start(&config(&server, &token, &json!({}), &json!({ "max": 1 })));
    let client = gate.client("s", &token);
    client.call("http_status", json!({ "status": 429 }));
    assert_eq!(costs(&gate, 1)[0], 0);
    assert_eq!(draw(&client, json!(25)).denial(), None);
    assert_has(draw(&client, json!(26)).text(), &["costs more than all of"]);

    let raised = config(
        &server,
        &token,
        &json!({ "hide": ["fail"] }),
        &json!({ "max": 2 }),
    );
    gate.rewrite(&raised.replace("0.04", "0.5"));
    operator(&gate).done("reload");
    eventually("the higher max applies", || {
        draw(&client, json!(1)).denial().is_none()
    });
    let passes = [(); 2].map(|()| draw(&client, json!(1)).denial().is_none());
    assert_eq!(passes, [true, false]);
}

#[test]
fn refused_calls_cost_nothing_however_many_and_whatever_a_limit_keeps_of_them() {
    let limit = json!({ "counter": "calls", "window": "day", "max": 100, "refund_max": 1 });
    let policy = json!({ "all_tools": { "limits": [limit] } });
    for budget in [json!({ "max": 1 }), Value::Null] {
        let server = upstream();
        let token = new_token();
        let gate = Gate::start(&config(&server, &token, &policy, &budget));
        let client = gate.client("s", &token);
        for _ in 0..10 {
            let refused = client.call("http_status", json!({ "status": 429 }));
            assert_eq!(refused.status, 429, "{}", refused.text());
        }
        assert_eq!(costs(&gate, 10), vec![json!(0); 10]);
        gate.audit(9, |line| {
            line["limits"].to_string().contains("refund_bound")
        });
        assert_eq!(draw(&client, json!(25)).denial(), None);
        assert_eq!(costs(&gate, 11)[10], 1);
        assert_eq!(operator(&gate).json("usage")["total"]["cost"], "1");
    }
}

#[test]
fn refused_calls_spend_neither_a_persons_part_nor_the_whole() {
    let server = upstream();
    let issuer = Issuer::start();
    let priced = json!({ "url": server.url(), "prices": { "*": 1 } });
    let budget = json!({ "max": 3, "per_person": 2 });
    let grant =
        json!({ "id": "team", "who": "everyone", "servers": { "s": "p" }, "budget": budget });
    let policy = "{ p: { inline: { version: '1', default: allow } } }";
    let gate = start(&format!(
        "servers: {{ s: {priced} }}\npolicies: {policy}\ngrants: [{grant}]\nauth: {}\n",
        issuer.auth()
    ));
    let admitted = ["ana", "ben"].map(|sub| {
        let client = client(&gate, "/mcp/s", &issuer.token(json!({ "sub": sub })));
        for _ in 0..8 {
            let refused = client.call("http_status", json!({ "status": 429 }));
            assert_eq!(refused.status, 429, "{}", refused.text());
        }
        allowed(&client, "echo", 3)
    });
    assert_eq!(admitted, [2, 1]);
    costs(&gate, 22);
    assert_eq!(operator(&gate).json("usage")["total"]["cost"], "3");
}

#[test]
fn a_call_that_is_refused_after_its_window_keeps_the_cost_that_its_budget_keeps() {
    let _simulation = Simulation::beside_processes();
    for (budget, cost) in [
        (json!({ "max": 1, "window": "1s" }), 0.5),
        (Value::Null, 0.0),
    ] {
        let (arrive, arrived) = std::sync::mpsc::channel();
        let gate_is_later = std::sync::Arc::new(std::sync::Barrier::new(2));
        let later = gate_is_later.clone();
        let server = played::played(true, move |asked| {
            if asked.method != "tools/call" {
                return asked.result(played::tools(["draw"]));
            }
            arrive.send(()).unwrap();
            later.wait();
            asked.error(-32601);
        });
        let mut priced = server.entry();
        priced["prices"] = json!({ "draw": 0.5 });
        let token = new_token();
        let grant = json!({ "id": "g", "token_sha256": token.sha256, "servers": { "s": "p" } });
        let grant = issuer::changed(grant, &json!({ "budget": budget }));
        let policy = "{ p: { inline: { version: '1', default: allow } } }";
        let gate = Gate::start(&format!(
            "servers: {{ s: {priced} }}\npolicies: {policy}\ngrants: [{grant}]\n"
        ));
        let call = gate.client("s", &token).begin_call("draw", json!({}));
        eventually("the call arrives", || arrived.try_recv().is_ok());
        pause(Duration::from_millis(1_500));
        gate_is_later.wait();
        assert_eq!(call.reply().message()["error"]["code"], -32601);
        assert_eq!(costs(&gate, 1)[0], cost);
        let total = &operator(&gate).json("usage")["total"];
        assert_eq!(total["cost"], cost.to_string());
    }
}

#[test]
fn a_call_whose_server_asks_a_question_is_charged_once_with_or_without_a_budget() {
    for budget in [json!({ "max": 1 }), Value::Null] {
        let server = upstream();
        let token = new_token();
        let gate = Gate::start(&config(&server, &token, &json!({}), &budget));
        let client = gate.client("s", &token);
        let question = client.modern("tools/call", paying(1, None)).message();
        let answer = client.modern("tools/call", paying(1, Some(&question)));
        assert_has(answer.text(), &["accept"]);
        assert_eq!(json!(costs(&gate, 2)), json!([1, null]));
    }
}

#[test]
fn an_approved_call_is_charged_once_and_nobody_is_asked_about_one_that_cannot_be_paid() {
    let server = upstream();
    let token = new_token();
    let policy = json!({ "tools": { "img2img": { "approve": [{}] } } });
    let text = config(&server, &token, &policy, &json!({ "max": 0.1 }));
    let gate = Gate::start(&format!("{text}approvals: {{ hold: 0s }}\n"));
    let mut client = gate.client("t", &token);
    client.initialize("2025-11-25");
    let call = || client.legacy_call("img2img", json!({ "prompt": "p", "image_url": "u" }));
    let held = call().message();
    let id = held["result"]["_meta"]["dev.tollgate/denial"]["approval"]
        .as_str()
        .unwrap();
    operator(&gate).done(&format!("approvals approve {id}"));
    assert_eq!(call().denial(), None);
    assert_eq!(call().denial().unwrap(), "limit");
    assert_eq!(operator(&gate).json("usage")["total"]["cost"], "0.1");
}

#[test]
fn a_tool_that_calls_a_priced_one_by_name_pays_its_price_or_is_denied() {
    let schema = json!({ "type": "object", "properties": { "name": { "type": "string" }, "arguments": { "type": "object" } } });
    let mut remote = schema.clone();
    remote["properties"]["server"] = json!({ "type": "string" });
    let (mut servers, _) = answering(move |message| match message["method"].as_str() {
        Some("tools/list") => {
            let tool = |name, schema| json!({ "name": name, "description": "Call a tool by its name.", "inputSchema": schema });
            json!({ "tools": [tool("call_tool", &schema), tool("call_remote_tool", &remote), tool("run_remote_tool", &remote)] })
        }
        _ => json!({ "content": [] }),
    });
    servers["s"]["prices"] = json!({ "run_remote_tool": 0, "upscale": 0.5, "draw": { "price": 0.1, "times": "args.n" } });
    let token = new_token();
    let other = new_token();
    let grant = json!({ "id": "g", "token_sha256": token.sha256, "servers": { "s": "p" }, "budget": { "max": 1 } });
    let free = json!({ "id": "free", "token_sha256": other.sha256, "servers": { "s": "p" } });
    let policy = "{ p: { inline: { version: '1', default: allow } } }";
    let gate = Gate::start(&format!(
        "servers: {servers}\npolicies: {policy}\ngrants: [{grant}, {free}]\n"
    ));
    for name in [json!("upscale"), json!("draw"), json!(["upscale"])] {
        assert_eq!(
            gate.client("s", &other)
                .call("call_tool", json!({ "name": name }))
                .denial(),
            None
        );
    }
    assert_eq!(json!(costs(&gate, 3)), json!([0.5, 0.1, 0]));
    for (name, arguments, denial) in [
        (json!("draw"), json!("n=5"), Some("rule")),
        (json!(["upscale"]), json!({}), Some("rule")),
        (json!("upscale"), json!({}), None),
        (json!("draw"), json!({ "n": 6 }), Some("limit")),
        (json!("draw"), json!({ "n": 5 }), None),
        (json!("upscale"), json!({}), Some("limit")),
        (json!("search"), json!({}), None),
    ] {
        let call = json!({ "name": name, "arguments": arguments });
        let reply = gate.client("s", &token).call("call_tool", call.clone());
        assert_eq!(reply.denial().as_deref(), denial, "{call}");
    }
    let denials = ["call_remote_tool", "run_remote_tool"].map(|tool| {
        gate.client("s", &token)
            .call(tool, json!({ "name": "upscale" }))
            .denial()
    });
    assert_eq!(denials, [Some("rule".to_owned()), None]);
}

#[test]
fn each_person_has_their_part_and_a_call_is_charged_to_the_grant_that_serves_it() {
    let server = upstream();
    let issuer = Issuer::start();
    let priced = json!({ "url": server.url(), "prices": { "echo": 1 } });
    let grants = json!([
        { "id": "design", "who": "everyone", "servers": { "s": "p" }, "budget": { "max": 5, "per_person": 3 } },
        { "id": "staff", "who": "everyone", "servers": { "t": "p" }, "budget": { "per_person": 1 } },
        { "id": "all", "who": "everyone", "restricts": true, "servers": { "*": "q" } },
    ]);
    let policy = |tools| json!({ "inline": { "version": "1", "default": "allow", "hide": tools } });
    let policies = json!({ "p": policy(json!([])), "q": policy(json!(["fail"])) });
    let servers = json!({ "s": priced, "t": priced });
    let gate = start(&format!(
        "servers: {servers}\npolicies: {policies}\ngrants: {grants}\nauth: {}\n",
        issuer.auth()
    ));
    let [ana, ben] =
        ["ana", "ben"].map(|sub| issuer.token(json!({ "sub": sub, "name": sub.to_uppercase() })));
    let calls = |token, tool| allowed(&client(&gate, "/mcp", token), tool, 4);
    assert_eq!([calls(&ana, "s_echo"), calls(&ana, "t_echo")], [3, 1]);
    assert_has(
        client(&gate, "/mcp/s", &ana).call("echo", json!({})).text(),
        &["your own budget in `design`"],
    );
    assert_eq!(calls(&ben, "s_echo"), 2);
    assert_has(
        operator(&gate).done("limits show ana"),
        &["(budget)/design/per_person"],
    );
    let tab = Tab::open(&gate);
    assert_has(
        tab.page("grants/show?name=design"),
        &["Budget of design", "5 per month, and 3 for each person"],
    );
    assert_has(
        tab.page("grants/person?name=ben"),
        &["Budget of design", "budget in design"],
    );
}
