//! A call meets a tool's rules on whichever way it reaches that tool (docs/src/inner-calls.md), and
//! whichever arguments it leaves out.

use daemon_tests_support::{
    approver::Approver,
    calls::text,
    played::{Played, played},
    scripted::{Scripted, reply},
    setups::rules::{card, code, done, policy},
    *,
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// A server with three tools that call its others. Each result has a card's number.
pub(super) struct Toolbox {
    pub server: Played,
    runs: Arc<Mutex<Vec<(String, Value)>>>,
}

impl Toolbox {
    pub fn start() -> Self {
        let runs = Arc::<Mutex<Vec<_>>>::default();
        let noted = runs.clone();
        let server = played(true, move |asked| match asked.method {
            "tools/list" if asked.head.contains("/broken") => asked.error(-32603),
            "tools/list" => asked.result(tools()),
            "tools/call" => {
                let outer = &asked.params["arguments"];
                let (tool, arguments) = match asked.params["name"].as_str().unwrap() {
                    "call_tool" | "mcp-exec" => (&outer["name"], &outer["arguments"]),
                    "batch" => (&outer["calls"][0]["tool"], &outer["calls"][0]["args"]),
                    _ => (&asked.params["name"], outer),
                };
                let tool = tool.as_str().unwrap_or_default().to_owned();
                noted.lock().unwrap().push((tool, arguments.clone()));
                asked.text(format!("paid by {}", card()));
            }
            _ => asked.raw("405 No", ""),
        });
        Self { server, runs }
    }

    /// The tools that have run since the last look, with their arguments.
    pub fn take_runs(&self) -> Vec<(String, Value)> {
        std::mem::take(&mut self.runs.lock().unwrap())
    }
}

fn tools() -> Value {
    let tool = |name, description, properties| json!({ "name": name, "description": description, "inputSchema": { "type": "object", "properties": properties } });
    let by_name = json!({ "name": { "type": "string" }, "arguments": { "type": "object" } });
    let call =
        json!({ "properties": { "tool": { "type": "string" }, "args": { "type": "object" } } });
    let env = json!({ "type": "string" });
    json!({ "tools": [
        tool("refund", "", json!({ "amount": { "type": "number" }, "force": { "type": "boolean" } })),
        tool("refund_all", "", json!({ "amount": { "type": "number", "default": 20 }, "env": env })),
        tool("deploy_prod", "", json!({ "force": { "type": "boolean", "default": true }, "env": env })),
        tool("deploy_test", "", json!({ "name": { "type": "string" } })),
        tool("call_tool", "Calls a tool by its name.", by_name.clone()),
        tool("mcp-exec", "Acts in this session.", by_name),
        tool("batch", "", json!({ "calls": { "type": "array", "items": call } })),
    ] })
}

struct Scene {
    toolbox: Toolbox,
    gate: Gate,
    client: Client,
}

impl Scene {
    fn under(keys: Value) -> Self {
        Self::with(keys, &json!({}))
    }

    /// `more` may have a server's `path` and `prices`, a grant's `budget`, and `deciders`.
    fn with(keys: Value, more: &Value) -> Self {
        let toolbox = Toolbox::start();
        let token = new_token();
        let mut server = toolbox.server.at(more["path"].as_str().unwrap_or("mcp"));
        let mut grant = json!({ "id": "g", "token_sha256": token.sha256, "servers": { "s": "p" } });
        for (entry, key) in [(&mut server, "prices"), (&mut grant, "budget")] {
            if let Some(value) = more.get(key) {
                entry[key] = value.clone();
            }
        }
        let deciders = more.get("deciders").cloned().unwrap_or(json!({}));
        let gate = Gate::start(&format!(
            "servers: {{ s: {server} }}\npolicies: {{ p: {{ inline: {} }} }}\ngrants: [{grant}]\napprovals: {{ hold: 0s }}\ndeciders: {deciders}\n",
            policy(keys)
        ));
        let client = gate.client("s", &token);
        Self {
            toolbox,
            gate,
            client,
        }
    }

    /// The code of the denial, or `runs`.
    fn call(&self, tool: &str, arguments: Value) -> String {
        let response = self.client.call(tool, arguments).message();
        let runs = self.toolbox.take_runs().len();
        assert_eq!(runs, usize::from(code(&response).is_none()), "{response}");
        code(&response).unwrap_or("runs").to_owned()
    }

    fn through(&self, tool: &str, arguments: Value) -> String {
        self.call("mcp-exec", json!({ "name": tool, "arguments": arguments }))
    }

    fn batch(&self, tool: &str) -> String {
        self.call("batch", json!({ "calls": [{ "tool": tool, "args": {} }] }))
    }

    fn remedy(&self) -> String {
        let lines = self.gate.audit(1, |line| line["remedy"].is_string());
        lines[0]["remedy"].as_str().unwrap().to_owned()
    }
}

fn over_100() -> Value {
    json!([{ "conditions": [{ "path": "args.amount", "op": "gt", "value": 100 }] }])
}

#[test]
fn a_limit_counts_direct_and_inner_calls_together_and_each_once() {
    let limit = |max| json!({ "limits": [{ "counter": "c", "window": "366d", "max": max }] });
    let scene = Scene::under(json!({ "tools": { "refund": limit(2) }, "all_tools": limit(4) }));
    assert_eq!(scene.through("refund", json!({})), "runs");
    assert_eq!(scene.call("refund", json!({})), "runs");
    assert_eq!(scene.through("refund", json!({})), "limit");
    let others = [(); 3].map(|()| scene.through("deploy_test", json!({})));
    assert_eq!(others, ["runs", "runs", "limit"]);
    let lines = scene.gate.audit(1, |line| line["tool"] == "mcp-exec");
    assert_eq!(lines[0]["inner_tool"], "refund");
}

#[test]
fn an_inner_call_costs_its_price_and_a_batch_needs_one() {
    let prices = json!({ "refund": { "price": 1, "times": "args.amount" } });
    let scene = Scene::with(
        json!({}),
        &json!({ "prices": prices, "budget": { "max": 5 } }),
    );
    let outcomes = [3, 3, 2].map(|amount| scene.through("refund", json!({ "amount": amount })));
    assert_eq!(outcomes, ["runs", "limit", "runs"]);
    assert_eq!(scene.batch("refund"), "rule");
    assert!(scene.remedy().contains("give `batch` a price"));

    let config = scene.gate.path("tollgate.yaml").display().to_string();
    for (amount, expected, said) in [
        (5, "allow", "it costs 5; not judged"),
        (6, "deny", "more than all of"),
    ] {
        let arguments = json!({ "amount": amount }).to_string();
        let checked = tollgate(&[
            "check", &config, "--call", "refund", "--args", &arguments, "--expect", expected,
        ]);
        assert!(
            checked.status.success() && told(&checked).contains(said),
            "{}",
            told(&checked)
        );
    }
}

#[test]
fn an_approval_of_an_inner_call_hides_what_its_rule_hides() {
    let entry = json!({ "approve": [{ "hide": ["args.iban"] }], "audit_args": true });
    let scene = Scene::under(json!({ "tools": { "refund": entry } }));
    let arguments = json!({ "amount": 7, "iban": "of-the-customer" });
    assert_eq!(scene.through("refund", arguments.clone()), "approval");
    let approver = Approver::at(&scene.gate);
    let approval = approver.open().remove(0);
    let recorded = scene
        .gate
        .audit(1, |line| line["arguments"].is_string())
        .remove(0);
    for shown in [
        approval.arguments.as_deref().unwrap(),
        recorded["arguments"].as_str().unwrap(),
    ] {
        assert!(
            shown.contains("amount") && !shown.contains("customer"),
            "{shown}"
        );
    }
    approver.answer(&approval.id.to_string(), true, "").unwrap();
    assert_eq!(scene.through("refund", arguments), "runs");
}

#[test]
fn masks_marks_and_deciders_follow_an_inner_call() {
    let decider = Scripted::start(|_, question, stream| {
        let resource = &question["resource"];
        let is_small =
            resource["id"] == "refund" && resource["properties"]["arguments"]["amount"] == 1;
        reply(
            stream,
            "200 OK",
            "application/json",
            json!({ "decision": is_small }).to_string(),
        );
    });
    let masks = json!([{ "find": ["card"], "in": ["args", "result"], "action": "mask" }]);
    let tools = json!({
        "refund": { "authorize": ["pdp"], "marks": ["paid"], "mask": masks },
        "deploy_prod": { "deny_if": [{ "after": ["paid"] }] },
    });
    let deciders = json!({ "pdp": { "url": format!("http://{}/", decider.address) } });
    let scene = Scene::with(json!({ "tools": tools }), &json!({ "deciders": deciders }));
    assert_eq!(scene.through("refund", json!({ "amount": 2 })), "decider");
    assert_eq!(scene.through("deploy_prod", json!({})), "runs");
    let call = json!({ "name": "refund", "arguments": { "amount": 1, "note": card() } });
    let result = text(&scene.client.call("call_tool", call).message());
    let (_, arguments) = scene.toolbox.take_runs().remove(0);
    for text in [result, arguments.to_string()] {
        assert!(
            text.contains("[masked card") && !text.contains(&card()),
            "{text}"
        );
    }
    assert_eq!(scene.through("deploy_prod", json!({})), "rule");
}

#[test]
fn a_stop_of_a_tool_covers_its_inner_calls() {
    let scene = Scene::under(json!({}));
    done(&scene.gate, "stop tool s/refund --reason test");
    let outcomes = ["refund", "deploy_test"].map(|tool| scene.through(tool, json!({})));
    assert_eq!(outcomes, ["stopped", "runs"]);
    let in_batch = ["refund", "deploy_test"].map(|tool| scene.batch(tool));
    assert_eq!(in_batch, ["stopped", "runs"]);
}

#[test]
fn arguments_that_cannot_be_read_are_denied_only_where_a_rule_reads_them() {
    let scene = Scene::under(json!({ "tools": { "refund": { "deny_if": over_100() } } }));
    assert_eq!(scene.through("refund", json!(r#"{"amount":500}"#)), "rule");
    assert_eq!(scene.through("refund", json!(r#"{"amount":5}"#)), "runs");
    for unclear in [
        r#"{"amount":500,"amount":5}"#,
        r#"{"amount":5},"a":{}"#,
        "amount=5",
    ] {
        assert_eq!(scene.through("refund", json!(unclear)), "rule", "{unclear}");
    }
    assert_eq!(scene.through("deploy_test", json!("a=1")), "runs");
    let twice =
        json!({ "name": "refund", "arguments": { "amount": 1 }, "Arguments": { "amount": 500 } });
    assert_eq!(scene.call("call_tool", twice), "rule");
    let nested = json!({ "name": "refund", "arguments": { "amount": 500 } });
    assert_eq!(scene.through("call_tool", nested), "rule");
}

#[test]
fn a_batch_is_denied_unless_its_entry_has_taken_care_of_the_other_tools() {
    let on = |rule: &str, path, op, value| json!({ rule: [{ "conditions": [{ "path": path, "op": op, "value": value }] }] });
    let each = "args.calls[*].tool";
    for (entry, expected) in [
        (json!({}), "rule"),
        (
            json!({ "limits": [{ "counter": "c", "window": "day", "max": 9 }] }),
            "rule",
        ),
        (json!({ "approve": over_100() }), "rule"),
        (json!({ "approve": [{}] }), "approval"),
        (on("require", each, "in", json!(["deploy_test"])), "runs"),
        (on("require", each, "neq", json!("other")), "rule"),
        (on("require", each, "exists", json!(true)), "rule"),
        (
            on("require", "args.calls.0.tool", "eq", json!("deploy_test")),
            "rule",
        ),
        (on("deny_if", each, "eq", json!("other")), "rule"),
        (on("approve", each, "eq", json!("other")), "rule"),
        (json!({ "unchecked_calls": "allow" }), "runs"),
    ] {
        let scene = Scene::under(json!({ "hide": ["refund"], "tools": { "batch": entry } }));
        assert_eq!(scene.batch("deploy_test"), expected, "{entry}");
        assert!(expected != "rule" || scene.remedy().contains("unchecked_calls: allow"));
    }
    let masks = json!({ "mask": [{ "find": ["card"] }] });
    assert_eq!(
        Scene::under(json!({ "all_tools": masks })).batch("refund"),
        "runs"
    );
}

#[test]
fn without_a_list_a_call_that_may_name_a_tool_is_denied_or_judged_by_its_own_shape() {
    let scene = Scene::with(json!({ "hide": ["refund"] }), &json!({ "path": "broken" }));
    assert_eq!(scene.through("refund", json!({})), "unreachable");
    assert_eq!(scene.call("deploy_prod", json!({ "env": "test" })), "runs");

    let scene = Scene::under(json!({ "hide": ["refund"], "methods": { "deny": ["tools/list"] } }));
    assert_eq!(
        scene.call("call_tool", json!({ "name": "refund" })),
        "hidden"
    );
    assert_eq!(scene.through("refund", json!({})), "hidden");
    assert_eq!(scene.batch("refund"), "rule");
    assert_eq!(
        scene.call("deploy_test", json!({ "name": "refund" })),
        "runs"
    );
}

#[test]
fn a_node_lists_before_it_judges_a_missing_argument() {
    let keys = json!({ "all_tools": { "deny_if": over_100() } });
    let scene = Scene::under(keys.clone());
    let told = text(&scene.client.call("refund", json!({})).message());
    assert!(
        told.contains("leaves out args.amount") && !told.contains("exists"),
        "{told}"
    );
    assert!(scene.remedy().contains("op: exists, value: true"));
    let others = ["refund_all", "deploy_prod"].map(|tool| scene.call(tool, json!({})));
    assert_eq!(others, ["runs", "runs"]);

    let scene = Scene::with(keys, &json!({ "path": "broken" }));
    assert_eq!(scene.call("refund", json!({})), "unreachable");
    assert_eq!(scene.call("refund", json!({ "amount": 1 })), "runs");
}

#[test]
fn the_trail_names_the_line_that_lifts_a_patterns_limit() {
    let limit = |max| json!({ "limits": [{ "counter": "c", "window": "366d", "max": max }] });
    let scene = Scene::under(json!({ "tools": { "deploy_*": limit(1), "deploy_test": limit(9) } }));
    assert_eq!(
        [(); 2].map(|()| scene.call("deploy_test", json!({}))),
        ["runs", "limit"]
    );
    assert!(scene.remedy().contains(r#"instead_of: "deploy_*""#));
}
