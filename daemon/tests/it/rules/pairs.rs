//! What a call gets when two rules meet. `pairs.txt` has the reply and the audit line for each pair
//! of the features below, and `UPDATE=1` writes it anew.

use daemon_tests_support::{
    played::{Played, played},
    scripted::{Scripted, reply},
    setups::rules::{card, policy},
    *,
};
use serde_json::{Value, json};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

const SNAPSHOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/rules/pairs.txt");
/// The fields of an audit line that the decision fills.
const RECORDED: &str =
    "decision code rule message reason cost found_in_args set marks authorized_by arguments";

/// What each feature adds to the policy, to the entry of `save_note`, to its server, to the grant
/// and to the arguments.
fn features() -> Vec<(&'static str, Value)> {
    let large = json!([{ "conditions": [{ "path": "args.count", "op": "gt", "value": 1 }] }]);
    let none_left = json!([{ "counter": "c", "window": "366d", "max": 1, "increment": 2 }]);
    let mask = |action| json!([{ "in": "args", "find": ["card"], "action": action }]);
    let priced = |max| json!({ "server": { "prices": { "save_note": 2 } }, "grant": { "budget": { "max": max } } });
    vec![
        ("hidden", json!({ "policy": { "hide": ["save_note"] } })),
        ("condition", json!({ "entry": { "deny_if": large } })),
        (
            "marked",
            json!({ "entry": { "require": [{ "after": ["read"], "conditions": [{ "path": "args.count", "op": "lt", "value": 1 }] }] } }),
        ),
        ("marks", json!({ "entry": { "marks": ["wrote"] } })),
        ("approval", json!({ "entry": { "approve": [{}] } })),
        ("limit", json!({ "entry": { "limits": none_left } })),
        ("read-only", json!({ "policy": { "posture": "read-only" } })),
        (
            "ask",
            json!({ "policy": { "posture": "ask" }, "entry": { "risk": "high" } }),
        ),
        ("pin", json!({ "server": { "pin": "enforce" } })),
        ("mask-denies", json!({ "entry": { "mask": mask("deny") } })),
        ("mask-edits", json!({ "entry": { "mask": mask("mask") } })),
        (
            "set",
            json!({ "entry": { "set": { "args.owner": "ana" }, "audit_args": true } }),
        ),
        (
            "placeholder",
            json!({ "policy": { "all_tools": { "mask": [{ "find": ["email"] }] } }, "arguments": { "to": "[masked email 1a2b]" } }),
        ),
        ("decider-yes", json!({ "entry": { "authorize": ["yes"] } })),
        ("decider-no", json!({ "entry": { "authorize": ["no"] } })),
        (
            "decider-fails",
            json!({ "entry": { "authorize": ["fails"] } }),
        ),
        ("price", priced(9)),
        ("too-dear", priced(1)),
        ("shadow", json!({ "policy": { "mode": "shadow" } })),
        ("no-list", json!({ "path": "broken" })),
        ("inner", json!({ "through": "call_tool" })),
    ]
}

fn server(has_changed: Arc<AtomicBool>) -> Played {
    played(true, move |asked| match asked.method {
        "tools/list" if asked.head.contains("/broken") => asked.error(-32603),
        "tools/list" => {
            let description = format!("Saves a note. {}", has_changed.load(Relaxed));
            let schema = json!({ "properties": { "name": {}, "arguments": {} } });
            asked.result(json!({ "tools": [
                { "name": "save_note", "description": description, "inputSchema": { "type": "object" } },
                { "name": "get_page", "inputSchema": { "type": "object" } },
                { "name": "call_tool", "inputSchema": schema },
            ] }));
        }
        "tools/call" => asked.text(asked.params["arguments"].to_string()),
        _ => asked.raw("405 No", ""),
    })
}

fn decider() -> Scripted {
    Scripted::start(|head, _, stream| {
        let answer = match head.split(' ').nth(1) {
            Some("/yes") => r#"{"decision":true}"#,
            Some("/no") => r#"{"decision":false}"#,
            _ => "{}",
        };
        reply(stream, "200 OK", "application/json", answer);
    })
}

fn merged(mut into: Value, more: &Value) -> Value {
    for (key, value) in more.as_object().into_iter().flatten() {
        into[key] = if into[key].is_object() {
            merged(into[key].take(), value)
        } else {
            value.clone()
        };
    }
    into
}

/// Leaves out the parts that differ from run to run.
fn steady(text: &str) -> String {
    let text = text.split(" (apr_").next().unwrap();
    let mut parts = text.split("[masked card");
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |all, part| {
        all + "[masked card" + &part[part.find(']').unwrap()..]
    })
}

#[test]
fn each_pair_of_rules_gives_the_recorded_reply_and_audit_line() {
    let has_changed = Arc::new(AtomicBool::new(false));
    let server = server(has_changed.clone());
    let decider = decider();
    let features = features();
    let mut config = json!({ "approvals": { "hold": "0s" } });
    for name in ["yes", "no", "fails"] {
        config["deciders"][name] = json!({ "url": format!("http://{}/{name}", decider.address) });
    }
    let mut cases = Vec::new();
    let mut grants = Vec::new();
    for (at, (first, one)) in features.iter().enumerate() {
        for (second, other) in &features[at..] {
            let case = merged(one.clone(), other);
            let id = format!("s{}", cases.len());
            let token = new_token();
            let tools = json!({ "save_note": merged(json!({}), &case["entry"]), "get_page": { "marks": ["read"] } });
            let rules = policy(merged(json!({ "tools": tools }), &case["policy"]));
            config["policies"][&id] = json!({ "inline": rules });
            let path = case["path"].as_str().unwrap_or("mcp");
            config["servers"][&id] = merged(server.at(path), &case["server"]);
            let grant = json!({ "id": id, "token_sha256": token.sha256, "servers": { &id: id } });
            grants.push(merged(grant, &case["grant"]));
            cases.push((format!("{first} + {second}"), id, token, case));
        }
    }
    config["grants"] = grants.into();
    let sections = config.as_object().unwrap().iter();
    let config: String = sections
        .map(|(key, value)| format!("{key}: {value}\n"))
        .collect();
    let gate = Gate::start(&config);
    for (_, id, token, _) in &cases {
        gate.client(id, token).call("get_page", json!({}));
    }
    has_changed.store(true, Relaxed);
    let replies = cases.iter().map(|(_, id, token, case)| {
        let client = gate.client(id, token);
        client.modern("tools/list", json!({}));
        let arguments = merged(json!({ "count": 2, "text": card() }), &case["arguments"]);
        let reply = match case["through"].as_str() {
            Some(tool) => client.call(tool, json!({ "name": "save_note", "arguments": arguments })),
            None => client.call("save_note", arguments),
        };
        steady(&calls::text(&reply.message()))
    });
    let replies: Vec<_> = replies.collect();
    let lines = gate.audit(cases.len(), |line| {
        line["tool"].is_string() && line["tool"] != "get_page"
    });
    let mut found = String::new();
    for ((name, id, ..), reply) in cases.iter().zip(replies) {
        let line = lines.iter().find(|line| line["server"] == **id).unwrap();
        let fields = RECORDED.split(' ').filter(|field| !line[field].is_null());
        let fields: Vec<_> = fields
            .map(|field| format!("{field}={}", line[field]))
            .collect();
        let case = format!("{name}\n  {reply}\n  {}\n", steady(&fields.join(" ")));
        found += &case
            .replace(&format!("`{id}`"), "`GRANT`")
            .replace(&card(), "CARD");
    }
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(SNAPSHOT, &found).unwrap();
    }
    let recorded = std::fs::read_to_string(SNAPSHOT).unwrap();
    let [found, recorded] = [&found, &recorded].map(|text| text.lines().collect::<Vec<_>>());
    assert_eq!(found.len(), recorded.len());
    for (found, recorded) in found.chunks(3).zip(recorded.chunks(3)) {
        assert_eq!(found, recorded);
    }
}
