//! Outside decisions (docs/src/deciders.md). `.ci/long rules` asks the real Cerbos.

use daemon_tests_support::{
    calls::text,
    scripted::{Scripted, reply},
    setups::rules::{code, config, done},
    *,
};
use loadtest_server::Running;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// A gateway whose decider answers with the argument `message` of the call, and keeps the questions.
struct Asking {
    gate: Gate,
    client: Client,
    server: Running,
    questions: Arc<Mutex<Vec<Value>>>,
}

impl Asking {
    fn start(cache: &str) -> Self {
        Self::with(json!({ "cache": cache }))
    }

    fn with(mut decider_keys: Value) -> Self {
        let (server, grant, questions) =
            (upstream(), new_token(), Arc::<Mutex<Vec<Value>>>::default());
        let asked = questions.clone();
        let decider = Scripted::start(move |_, question, stream| {
            asked.lock().unwrap().push(question.clone());
            match question["resource"]["properties"]["arguments"]["message"]
                .as_str()
                .unwrap()
            {
                "silence" => hang(),
                "failure" => reply(
                    stream,
                    "500 Oops",
                    "application/json",
                    r#"{"decision":true}"#,
                ),
                answer => reply(stream, "200 OK", "application/json", answer),
            }
        });
        let local =
            json!([{ "conditions": [{ "path": "args.bad", "op": "exists", "value": true }] }]);
        let limits = json!([{ "counter": "c", "window": "366d", "max": 3, "scope": "grant" }]);
        let keys = json!({ "tools": { "echo": { "authorize": ["pdp"], "deny_if": local, "limits": limits } } });
        decider_keys["url"] = format!("http://{}/access/v1/evaluation", decider.address).into();
        let deciders = json!({ "pdp": decider_keys });
        let gate = Gate::start(&format!(
            "{}deciders: {deciders}\n",
            config(&json!({ "url": server.url() }), keys, &[&grant])
        ));
        Self {
            client: gate.client("s", &grant),
            gate,
            server,
            questions,
        }
    }

    fn answered(&self, answer: &str) -> Value {
        self.client
            .call("echo", json!({ "message": answer }))
            .message()
    }
}

const YES: &str = r#"{"decision":true}"#;

#[test]
fn only_a_yes_lets_a_call_pass_and_a_denial_costs_no_quota() {
    let _simulation = Simulation::start();
    let asking = Asking::start("0s");
    let no = asking.answered(r#"{"decision":false,"context":{"reason":"Frozen until Monday"}}"#);
    assert!(
        code(&no) == Some("decider") && text(&no).contains("Frozen until Monday"),
        "{no}"
    );
    for answer in ["silence", "failure", "{}", "true", r#"{"decision":"true"}"#] {
        assert_eq!(
            code(&asking.answered(answer)),
            Some("undecided"),
            "{answer}"
        );
    }
    assert_eq!(asking.server.recorder().count("echo"), 0);
    for _ in 0..3 {
        assert_eq!(code(&asking.answered(YES)), None);
    }
    let line = asking
        .gate
        .audit(1, |line| line["authorized_by"].is_array())
        .remove(0);
    assert_eq!(line["authorized_by"], json!(["pdp"]));
    let questions = asking.questions.lock().unwrap();
    let wanted = json!({
        "subject": { "type": "grant", "id": "g0", "properties": { "grant": "g0" } },
        "action": { "name": "tools/call" },
        "resource": { "type": "tool", "id": "echo", "properties": { "server": "s", "arguments": { "message": YES } } },
    });
    assert_eq!((questions.len(), questions.last()), (9, Some(&wanted)));
}

#[test]
fn the_decider_is_not_asked_what_the_policy_or_the_cache_answers() {
    let _simulation = Simulation::start();
    let asking = Asking::start("1h");
    assert!(
        asking
            .client
            .call("echo", json!({ "message": YES, "bad": 1 }))
            .denial()
            .is_some()
    );
    assert_eq!(
        asking.client.call("list_customers", json!({})).denial(),
        None
    );
    assert_eq!(asking.questions.lock().unwrap().len(), 0);
    for answer in [YES, YES, "failure", "failure"] {
        asking.answered(answer);
    }
    assert_eq!(
        asking.questions.lock().unwrap().len(),
        3,
        "a failure is not kept"
    );
}

#[test]
fn arguments_that_the_server_would_convert_are_denied_without_a_question() {
    let _simulation = Simulation::start();
    let asking = Asking::start("0s");
    for (arguments, why) in [
        (json!({ "message": 50 }), "args.message has the type number"),
        (
            json!({ "message": YES, "Message": "other" }),
            "send the key once",
        ),
    ] {
        let denied = asking.client.call("echo", arguments).message();
        assert!(
            code(&denied).is_some() && text(&denied).contains(why),
            "{denied}"
        );
    }
    assert_eq!(asking.questions.lock().unwrap().len(), 0);
}

#[test]
fn a_question_has_the_deciders_words_and_its_failure_shows_until_the_next_answer() {
    let _simulation = Simulation::start();
    let asking = Asking::with(json!({ "words": { "grant": "client", "tools/call": "call" } }));
    asking.answered("failure");
    let question = asking.questions.lock().unwrap().remove(0);
    let words =
        ["/subject/type", "/action/name", "/resource/type"].map(|at| question.pointer(at).unwrap());
    assert_eq!(words, ["client", "call", "tool"]);
    let status = || told(&ask(&asking.gate, &["status"]));
    assert!(
        status().contains("decider pdp: calls are denied") && status().contains("500"),
        "{}",
        status()
    );
    let obliged =
        asking.answered(r#"{"decision":true,"context":{"obligations":[{"type":"step-up"}]}}"#);
    assert_eq!(code(&obliged), Some("decider"));
    assert!(!done(&asking.gate, "status").contains("decider pdp"));
}

#[test]
fn questions_share_a_connection() {
    let mut count = 0;
    // Each connection has its own copy of the count.
    let decider = scripted::raw_server(move |_| {
        count += 1;
        let answer =
            json!({ "decision": false, "context": { "reason": format!("question {count}") } });
        scripted::http(200, "application/json", &answer.to_string())
    });
    let (server, grant) = (upstream(), new_token());
    let keys = json!({ "all_tools": { "authorize": ["pdp"] } });
    let gate = Gate::start(&format!(
        "{}runtimes: 1\ndeciders: {{ pdp: {{ url: 'http://{decider}' }} }}\n",
        config(&json!({ "url": server.url() }), keys, &[&grant])
    ));
    for number in 1..=3 {
        let denied = gate.client("s", &grant).call("echo", json!({})).text();
        assert!(denied.contains(&format!("question {number}")), "{denied}");
    }
}
