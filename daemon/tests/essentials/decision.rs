//! One table of cases for every way in: policy, message and reply lead to the same verdict, charge and text.

use daemon_tests_support::{
    piped::denial,
    ways::{Agent, World},
};
use loadtest_server::{Fault, Running};
use serde_json::{Value, json};

/// What must become of a message.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    /// With this code, as a tool result. The server does not hear of it.
    Denied(&'static str),
    /// The message is no tool call.
    Free,
    Charged,
    Refunded,
}

struct Case {
    /// Keys that are added to a policy that allows one call of any tool.
    policy: Value,
    method: &'static str,
    params: Value,
    fate: Fate,
    /// The response has the first and lacks the second.
    text: (&'static str, &'static str),
    /// The reply is an HTTP status, which a command does not have.
    needs_url: bool,
    has_ping: bool,
}

fn call(tool: &str, arguments: Value, fate: Fate, says: &'static str) -> Case {
    Case {
        policy: json!({}),
        method: "tools/call",
        params: json!({ "name": tool, "arguments": arguments }),
        fate,
        text: (says, "Nothing was executed"),
        needs_url: false,
        has_ping: true,
    }
}

fn request(method: &'static str, params: Value, says: &'static str) -> Case {
    Case {
        method,
        params,
        ..call("", Value::Null, Fate::Free, says)
    }
}

/// The tool runs, and then its server answers with an HTTP error.
fn fails_after_running(fault: &str, fate: Fate) -> Case {
    Case {
        needs_url: true,
        ..call("misbehave", json!({ "fault": fault }), fate, "")
    }
}

impl Case {
    fn under(self, policy: Value) -> Self {
        Self { policy, ..self }
    }
}

fn one_call(refund_on: &[&str]) -> Value {
    json!({ "all_tools": { "limits": [{ "counter": "calls", "window": "366d", "max": 1, "refund_on": refund_on }] } })
}

fn verdicts() -> Vec<Case> {
    use Fate::{Charged, Denied};
    let hides = json!({ "hide": ["delete_account"] });
    let small = json!({ "conditions": [{ "path": "args.amount", "op": "lte", "value": 5 }], "on_deny": "Too much" });
    let small = json!({ "tools": { "create_charge": { "require": [small] } } });
    let amount =
        json!({ "counter": "spent", "window": "366d", "max": 5, "increment_from": "args.amount" });
    let alone = json!({ "tools": { "slow": { "limits": [{ "max_in_flight": 1 }] } } });
    vec![
        call("echo", json!({ "message": "hello" }), Charged, "hello"),
        call(
            "delete_account",
            json!({}),
            Denied("hidden"),
            "is hidden by the policy",
        )
        .under(hides.clone()),
        call("fail", json!({}), Denied("default"), "denies by default")
            .under(json!({ "default": "deny", "tools": { "echo": {} } })),
        call(
            "create_charge",
            json!({ "amount": 5 }),
            Charged,
            "charged 5",
        )
        .under(small.clone()),
        call(
            "create_charge",
            json!({ "amount": 6 }),
            Denied("rule"),
            "[POLICY DENIED] Too much",
        )
        .under(small),
        call(
            "create_charge",
            json!({ "amount": 6 }),
            Denied("limit"),
            "[POLICY DENIED]",
        )
        .under(json!({ "tools": { "create_charge": { "limits": [amount] } } })),
        Case {
            params: json!({ "name": "slow", "arguments": { "ms": 0 }, "task": {} }),
            ..call("", Value::Null, Denied("rule"), "A task goes on").under(alone)
        },
        Case {
            text: ("echo", "delete_account"),
            ..request("tools/list", json!({}), "").under(hides)
        },
        request("prompts/get", json!({ "name": "greet" }), "Say hello"),
        request(
            "prompts/get",
            json!({ "name": "greet" }),
            "does not allow the method",
        )
        .under(json!({ "methods": { "deny": ["prompts/get"] } })),
        request("Tools/Call", json!({}), "Method not found: Tools/Call"),
    ]
}

/// No call waits here.
fn approvals() -> Vec<Case> {
    use Fate::{Charged, Denied};
    let large = json!([{ "conditions": [{ "path": "args.amount", "op": "gt", "value": 5 }], "message": "Large" }]);
    let asks = json!({ "tools": { "create_charge": { "approve": large } } });
    let charge =
        |arguments, fate, says| call("create_charge", arguments, fate, says).under(asks.clone());
    vec![
        charge(json!({ "amount": 5 }), Charged, "charged 5"),
        charge(
            json!({ "amount": 6 }),
            Denied("approval"),
            "[APPROVAL REQUIRED] Large",
        ),
        charge(
            json!({ "amount": "6" }),
            Denied("rule"),
            "[POLICY DENIED] Large. args.amount is a string",
        ),
        charge(
            json!({ "amount": 6, "notes": vec!["x".repeat(2_000); 9] }),
            Denied("approval"),
            "[APPROVAL REQUIRED] Large",
        ),
        call(
            "create_charge",
            json!({ "amount": 6 }),
            Denied("approval"),
            "does not offer elicitation",
        )
        .under(json!({ "tools": { "create_charge": { "confirm": large } } })),
    ]
}

fn replies() -> Vec<Case> {
    use Fate::{Charged, Refunded};
    vec![
        call("fail", json!({}), Charged, "it failed"),
        call("fail", json!({}), Refunded, "it failed").under(one_call(&["tool_error"])),
        call(
            "reject",
            json!({ "code": -32601 }),
            Refunded,
            "rejected as requested",
        ),
        call(
            "reject",
            json!({ "code": -32602 }),
            Charged,
            "rejected as requested",
        ),
        call(
            "reject",
            json!({ "code": -32602 }),
            Refunded,
            "rejected as requested",
        )
        .under(one_call(&["invalid_params"])),
        call(
            "reject",
            json!({ "code": -32000 }),
            Charged,
            "rejected as requested",
        ),
        fails_after_running("server-error", Charged),
        fails_after_running("server-error", Refunded).under(one_call(&["http_5xx"])),
        fails_after_running("session-gone", Refunded),
        fails_after_running("bad-request", Charged),
        Case {
            has_ping: false,
            ..fails_after_running("bad-request", Charged)
        },
    ]
}

/// What is wrong with the way that a case takes.
fn problem(case: &Case, mut agent: Agent, server: Option<&Running>) -> Option<String> {
    // The first request to a server may be sent twice, to learn its era.
    agent.request("tools/list", json!({}));
    if let Some(server) = server {
        server.fault("ping", (!case.has_ping).then_some(Fault::BadRequest));
        server.recorder().clear();
    }
    let response = agent.request(case.method, case.params.clone());
    let received = server.map(|server| server.recorder().calls().len());
    let next = agent.call("echo", json!({}));
    let calls = server
        .map(|server| server.recorder().calls())
        .unwrap_or_default();

    let (code, is_sent) = match case.fate {
        Fate::Denied(code) => (Some(code), false),
        Fate::Free => (None, false),
        Fate::Charged | Fate::Refunded => (None, true),
    };
    let text = response.to_string();
    let wrong = [
        (denial(&response) != code, "verdict"),
        (
            !text.contains(case.text.0) || text.contains(case.text.1),
            "text",
        ),
        (
            received.is_some_and(|count| count != usize::from(is_sent)),
            "executions",
        ),
        (
            denial(&next) != (case.fate == Fate::Charged).then_some("limit"),
            "charge",
        ),
        (
            calls.iter().any(|call| call.session != calls[0].session),
            "session",
        ),
    ];
    let (_, what) = wrong.into_iter().find(|(is_wrong, _)| *is_wrong)?;
    Some(format!(
        "{:?}, {} {}: wrong {what}\n  {response}\n  {next}",
        agent.way, case.method, case.params
    ))
}

fn holds_on_every_way(cases: &[Case]) {
    let policy = |case: &Case| {
        let mut policy = json!({ "version": "1", "default": "allow" });
        for keys in [&one_call(&[]), &case.policy] {
            policy
                .as_object_mut()
                .unwrap()
                .extend(keys.as_object().unwrap().clone());
        }
        policy
    };
    let (world, mut problems) = (World::start(cases.iter().map(policy).collect()), Vec::new());
    for (at, case) in cases.iter().enumerate() {
        for agent in world.agents(at) {
            let server = world.server(agent.way);
            if server.is_some() || !case.needs_url {
                problems.extend(problem(case, agent, server));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn a_message_gets_the_same_verdict_on_every_way_in() {
    holds_on_every_way(&verdicts());
}

#[test]
fn a_rule_that_asks_a_person_gives_the_same_verdict_on_every_way_in() {
    holds_on_every_way(&approvals());
}

#[test]
fn a_reply_means_the_same_on_every_way_in_and_no_tool_that_ran_is_called_unexecuted() {
    holds_on_every_way(&replies());
}
