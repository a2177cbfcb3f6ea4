//! A call is counted once and for as long as it runs, and what is a grant's stays its own, in every era and spelling.

use daemon_tests_support::{
    calls::{config, only, text},
    piped::denial,
    setups::counted_once::{CAPABILITIES, answering, modern_agents, paying},
    ways::World,
    *,
};
use loadtest_server::Eras;
use serde_json::{Value, json};
const TASKS: &str = "io.modelcontextprotocol/tasks";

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
    let (mut servers, _) = answering(|request| {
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
    // Pins would take the second form for a change, and the gateway would list without a cursor.
    servers["s"]["pin"] = json!("off");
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
