//! An answer or a task that the gateway does not know is refused or charged, after a wait for other nodes.

use daemon_tests_support::{
    calls::{config, only, text},
    piped::denial,
    setups::{
        counted_once::{answering, modern_agents, paying},
        own_reply::two_nodes,
    },
    ways::World,
    *,
};
use loadtest_server::Eras;
use serde_json::{Value, json};

fn budget() -> Value {
    json!({ "ask": { "limits": [{ "counter": "spent", "window": "366d", "max": 100, "increment_from": "args.amount" }] } })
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
