//! A call is counted once and for as long as it runs, and what is a grant's stays its own, in every era and spelling.

use crate::ways::{Agent, World};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use support::{
    calls::{config, only, text},
    piped::denial,
    scripted::{Scripted, reply},
    setups::own_reply::two_nodes,
    *,
};
use test_server::Eras;

const CAPABILITIES: &str = "io.modelcontextprotocol/clientCapabilities";
const TASKS: &str = "io.modelcontextprotocol/tasks";

fn budget() -> Value {
    json!({ "ask": { "limits": [{ "counter": "spent", "window": "366d", "max": 100, "increment_from": "args.amount" }] } })
}

/// A call of the tool `ask`, or the same again with the answer to this question.
fn paying(amount: u64, question: Option<&Value>) -> Value {
    let mut params = json!({ "name": "ask", "arguments": { "amount": amount }, "_meta": { CAPABILITIES: { "elicitation": {} } } });
    if let Some(question) = question.map(|question| &question["result"]) {
        let key = question["inputRequests"]
            .as_object()
            .unwrap_or_else(|| panic!("{question}"))
            .keys()
            .next()
            .unwrap();
        params["inputResponses"] = json!({ key: { "action": "accept" } });
        params["requestState"] = question["requestState"].clone();
    }
    params
}

fn modern_agents(world: &World) -> impl Iterator<Item = Agent> {
    world.agents(0).filter(|agent| agent.way.is_modern)
}

#[test]
fn a_call_with_a_question_is_charged_once_and_its_answer_counts_once_on_every_way_in() {
    let world = World::start(vec![
        json!({ "version": "1", "default": "allow", "tools": budget() }),
    ]);
    std::thread::scope(|scope| {
        for mut agent in modern_agents(&world) {
            scope.spawn(move || {
                let question = agent.request("tools/call", paying(60, None));
                let larger = agent.request("tools/call", paying(70, Some(&question)));
                assert!(
                    !larger.to_string().contains("answered"),
                    "{:?}: {larger}",
                    agent.way
                );
                let done = agent.request("tools/call", paying(60, Some(&question)));
                assert!(
                    text(&done).starts_with("answered"),
                    "{:?}: {done}",
                    agent.way
                );
                let again = agent.request("tools/call", paying(60, Some(&question)));
                assert!(
                    !again.to_string().contains("answered"),
                    "{:?}: {again}",
                    agent.way
                );
                assert_eq!(
                    denial(&agent.request("tools/call", paying(41, None))),
                    Some("limit")
                );
                assert_eq!(
                    denial(&agent.request("tools/call", paying(40, None))),
                    None,
                    "{:?}",
                    agent.way
                );
            });
        }
    });
}

#[test]
fn a_question_that_was_answered_pays_for_no_further_call_on_any_way_in() {
    let world = World::start(vec![
        json!({ "version": "1", "default": "allow", "tools": budget() }),
    ]);
    std::thread::scope(|scope| {
        for mut agent in modern_agents(&world) {
            scope.spawn(move || {
                let question = agent.request("tools/call", paying(60, None));
                agent.request("tools/call", paying(60, Some(&question)));
                let mut pretended = paying(60, None);
                pretended["inputResponses"] = json!({});
                assert_eq!(
                    denial(&agent.request("tools/call", pretended)),
                    Some("limit"),
                    "{:?}",
                    agent.way
                );
            });
        }
    });
}

#[test]
fn many_questions_at_once_are_each_paid_for_but_only_within_their_windows() {
    let _simulation = Simulation::beside_processes();
    let (server, token) = (only(Eras::Modern), new_token());
    let limits = json!([
        { "counter": "all", "window": "366d", "max": 24 },
        { "counter": "now", "window": "1s", "max": 24 },
    ]);
    let gate = Gate::start(&config(
        &json!({ "s": { "url": server.url() } }),
        &json!({ "ask": { "limits": limits } }),
        &[&token],
    ));
    let client = gate.client("s", &token);
    // Each second needs new quota, which a busy machine may fetch too late. A client is told to call again then.
    let call = |question: Option<&Value>| {
        let mut reply = Value::Null;
        eventually("quota", || {
            reply = client.modern("tools/call", paying(1, question)).message();
            denial(&reply) != Some("unreachable")
        });
        reply
    };
    let ask = || call(None);
    let questions = std::thread::scope(|scope| {
        [(); 24]
            .map(|()| scope.spawn(ask))
            .map(|asked| asked.join().unwrap())
    });
    pause(std::time::Duration::from_millis(1_100));
    for question in &questions {
        let done = call(Some(question));
        assert!(text(&done).starts_with("answered"), "{done}");
    }
    // Each answer has paid the short limit again, and the long one not.
    let lines = gate.audit(48, |line| {
        line["tool"] == "ask" && line["decision"] == "allow"
    });
    let charges = |count| {
        lines
            .iter()
            .filter(|line| line["limits"].as_array().map(Vec::len) == Some(count))
            .count()
    };
    assert_eq!([charges(2), charges(1)], [24, 24]);
}

#[test]
fn an_answer_is_free_on_another_node_and_only_for_the_grant_that_was_asked() {
    let (server, tokens) = (only(Eras::Modern), [new_token(), new_token()]);
    let nodes = two_nodes(&config(
        &json!({ "s": { "url": server.url() } }),
        &budget(),
        &[&tokens[0], &tokens[1]],
    ));
    let call = |node: usize, grant: usize, params| {
        nodes[node]
            .gate()
            .client("s", &tokens[grant])
            .modern("tools/call", params)
            .message()
    };
    let question = call(0, 0, paying(60, None));
    let of_another = [0, 1].map(|_| denial(&call(1, 1, paying(60, Some(&question)))).is_some());
    assert_eq!(of_another, [false, true]);
    assert!(text(&call(1, 0, paying(60, Some(&question)))).starts_with("answered"));
    assert_eq!(
        denial(&call(0, 0, paying(60, Some(&question)))),
        Some("limit")
    );
}

#[test]
fn a_server_is_not_offered_what_the_policy_could_not_count_or_denies_under_another_name() {
    let alone = json!({ "slow": { "limits": [{ "max_in_flight": 1 }] } });
    let denied = json!({ "deny": ["logging/setLevel"] });
    let world = World::start(vec![
        json!({ "version": "1", "default": "allow", "tools": alone, "methods": denied }),
    ]);
    for mut agent in modern_agents(&world) {
        let Some(server) = world.server(agent.way) else {
            continue;
        };
        for (extensions, tasks) in [
            ("extensions", TASKS),
            ("Extensionſ", "IO.modelcontextprotocol/TASKS"),
        ] {
            let capabilities = json!({ extensions: { tasks: {}, "example/kept": {} } });
            let meta =
                json!({ CAPABILITIES: capabilities, "io.modelcontextprotocol/logLevel": "debug" });
            let done = agent.request(
                "tools/call",
                json!({ "name": "slow", "arguments": { "ms": 0 }, "_meta": meta }),
            );
            assert_eq!(text(&done), "waited 0 ms");
            let sent = server
                .recorder()
                .requests()
                .into_iter()
                .rfind(|request| request.body.contains("\"slow\""))
                .unwrap()
                .body;
            assert!(
                !sent.contains(tasks) && !sent.contains("logLevel"),
                "{:?}: {sent}",
                agent.way
            );
            assert_eq!(
                sent.contains("example/kept"),
                agent.way.server != "legacy",
                "{sent}"
            );
        }
    }
}

/// A server without sessions that answers each request with what `result` makes of it, and remembers the requests.
fn answering(
    result: impl Fn(&Value) -> Value + Send + Sync + 'static,
) -> (Value, Arc<Mutex<Vec<Value>>>) {
    let received = Arc::new(Mutex::new(Vec::new()));
    let seen = received.clone();
    let server = Scripted::start(move |_, message, stream| {
        seen.lock().unwrap().push(message.clone());
        let result = match message["method"].as_str() {
            Some("initialize") => json!({ "protocolVersion": "2025-11-25", "capabilities": {} }),
            Some("server/discover") => {
                json!({ "supportedVersions": ["2026-07-28"], "capabilities": {} })
            }
            _ => result(message),
        };
        let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(stream, "200 OK", "application/json", response.to_string());
    });
    (
        json!({ "s": { "url": format!("http://{}/mcp", server.address) } }),
        received,
    )
}

#[test]
fn a_task_is_used_only_by_its_grant_in_both_eras_and_on_any_node() {
    let (servers, received) = answering(|request| {
        match (
            request["method"].as_str(),
            request["params"]["task"].is_object(),
        ) {
            (Some("tools/call"), false) => json!({ "resultType": "task", "taskId": "modern" }),
            (Some("tools/call"), true) => json!({ "task": { "taskId": "legacy" } }),
            _ => json!({ "status": "working" }),
        }
    });
    let tokens = [new_token(), new_token()];
    let nodes = two_nodes(&config(&servers, &json!({}), &[&tokens[0], &tokens[1]]));
    let client = |node: usize, grant: usize| {
        let mut client = nodes[node].gate().client("s", &tokens[grant]);
        client.initialize("2025-11-25");
        client
    };
    client(0, 0).call("work", json!({}));
    client(0, 0).legacy("tools/call", json!({ "name": "work", "task": {} }));
    let (owner, other) = (client(1, 0), client(1, 1));
    assert_eq!(
        owner
            .modern("tasks/get", json!({ "taskId": "modern" }))
            .message()["result"]["status"],
        "working"
    );
    assert_eq!(
        owner
            .legacy("tasks/result", json!({ "taskId": "legacy" }))
            .message()["result"]["status"],
        "working"
    );

    received.lock().unwrap().clear();
    std::thread::scope(|scope| {
        for (is_modern, method, params) in [
            (true, "tasks/cancel", json!({ "taskId": "modern" })),
            (true, "tasks/update", json!({ "TaſkID": "modern" })),
            (true, "tasks/get", json!({ "taskId": ["modern"] })),
            (
                true,
                "subscriptions/listen",
                json!({ "notifications": { "taskIds": ["modern"] } }),
            ),
            (false, "tasks/cancel", json!({ "taskId": "legacy" })),
            (false, "tasks/get", json!({ "taskId": "modern" })),
            (false, "tasks/list", json!({})),
        ] {
            let other = &other;
            scope.spawn(move || {
                let reply = if is_modern {
                    other.modern(method, params)
                } else {
                    other.legacy(method, params)
                };
                assert!(
                    reply.message()["error"].is_object(),
                    "{method}: {}",
                    reply.text()
                );
            });
        }
    });
    assert_eq!(*received.lock().unwrap(), [] as [Value; 0]);
}

#[test]
fn a_denied_subscription_is_denied_in_both_eras_and_roots_are_emptied_in_every_spelling() {
    let ((servers, received), token) = (answering(|_| json!({})), new_token());
    let start = |method: &str| {
        let policy = json!({ "version": "1", "default": "allow", "methods": { "deny": [method] } });
        Gate::start(&format!(
            "servers: {servers}\n{}",
            sections(&inline("p", &policy), &[("g", &token, "p")])
        ))
    };
    let last = || received.lock().unwrap().last().unwrap().to_string();
    let gate = start("resources/subscribe");
    for key in ["resourceSubscriptions", "reſourceSubscriptions"] {
        let wanted =
            json!({ "notifications": { key: ["file:///secret"], "toolsListChanged": true } });
        gate.client("s", &token)
            .modern("subscriptions/listen", wanted);
        assert!(
            last().contains("toolsListChanged") && !last().contains("secret"),
            "{}",
            last()
        );
    }

    let gate = start("subscriptions/listen");
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let denied = client.legacy("resources/subscribe", json!({ "uri": "file:///secret" }));
    assert!(
        denied.text().contains("[POLICY DENIED]"),
        "{}",
        denied.text()
    );
    client.post(
        json!({ "jsonrpc": "2.0", "id": 1, "result": { "rootſ": [{ "uri": "file:///" }] } })
            .to_string()
            .as_bytes(),
    );
    assert!(last().contains(r#""rootſ":[]"#), "{}", last());
}

#[test]
fn declared_types_count_in_a_list_of_any_length_and_apart_for_each_grant() {
    let (servers, _) = answering(|request| {
        let schema = |kind: &Value| json!({ "properties": { "force": { "type": kind }, "a": {}, "b": {}, "c": {} } });
        let many = (0..5_000).map(
            |n| json!({ "name": format!("tool{n}"), "inputSchema": schema(&json!("string")) }),
        );
        let last = json!({ "name": "push", "inputSchema": schema(&request["params"]["cursor"]) });
        match request["method"] == "tools/list" {
            true => {
                json!({ "tools": Value::from_iter([json!({ "name": "bare" })].into_iter().chain(many).chain([last])) })
            }
            false => json!({ "content": [] }),
        }
    });
    let tokens = [new_token(), new_token()];
    let rule = json!({ "push": { "deny_if": [{ "conditions": [{ "path": "args.force", "op": "eq", "value": "always" }] }] } });
    let gate = Gate::start(&config(&servers, &rule, &[&tokens[0], &tokens[1]]));
    let clients = tokens.each_ref().map(|token| gate.client("s", token));
    for (client, kind) in clients.iter().zip(["string", "array"]) {
        assert_eq!(
            client
                .modern("tools/list", json!({ "cursor": kind }))
                .status,
            200
        );
    }
    let denials = clients.map(|client| client.call("push", json!({ "force": "never" })).denial());
    assert_eq!(denials, [None, Some("rule".into())]);
}
