//! A call waits for a person in the same way on every way in (docs/src/approvals.md).

use daemon_tests_support::{
    Gate,
    approver::Approver,
    calls::{Open, askable, command, config, only, text},
    new_token,
    piped::Piped,
    program,
    setups::{
        held_calls::state,
        held_ways::{on_every_way, params, policy, received},
    },
    tollgate_binary,
    ways::{Agent, Entry},
};
use loadtest_server::Eras;
use serde_json::{Value, json};
use std::thread::scope;

fn echo(agent: &mut Agent, mark: &str, earlier: Option<&Value>) -> Value {
    let mut params = params("echo", mark, earlier, "accept");
    if !agent.way.is_modern {
        params.as_object_mut().unwrap().remove("_meta");
    }
    agent.request("tools/call", params)
}

#[test]
fn a_yes_is_one_execution_on_every_way_in() {
    let tools = json!({ "echo": { "approve": [{ "message": "Echo" }] } });
    on_every_way(&tools, "100ms", |world, mut agent, mark| {
        let waiting = echo(&mut agent, mark, None);
        let id = agent.approver.approve(mark);
        if agent.way.is_modern {
            let keys: Vec<_> = waiting["result"].as_object().unwrap().keys().collect();
            assert_eq!(keys, ["resultType", "requestState"], "{waiting}");
        } else {
            assert!(
                text(&waiting).starts_with("[APPROVAL REQUIRED] Echo"),
                "{waiting}"
            );
            let is_named = waiting.to_string().contains(&id);
            assert_eq!(is_named, agent.way.entry != Entry::Wrap, "{waiting}");
        }
        let done = echo(&mut agent, mark, Some(&waiting));
        assert!(text(&done).contains(mark), "{done}");
        let again = echo(&mut agent, mark, Some(&waiting));
        let wanted = if agent.way.is_modern { "used" } else { "open" };
        assert_eq!(state(&again), wanted, "{again}");
        if let Some(bodies) = received(world, &agent, mark) {
            let is_one = matches!(&bodies[..], [body] if !body.contains("requestState"));
            // A server's era is learnt from a first call that it rejects.
            assert!(is_one || agent.way.server == "legacy", "{bodies:?}");
        }
    });
}

#[test]
fn a_held_call_wakes_at_its_answer_on_every_way_in() {
    let tools = json!({ "echo": { "approve": [{}] } });
    on_every_way(&tools, "1m", |_, mut agent, mark| {
        let approver = agent.approver.clone();
        for yes in [true, false] {
            let reply = scope(|scope| {
                scope.spawn(|| {
                    approver
                        .answer(&approver.asked(mark).id, yes, "wrong customer")
                        .unwrap()
                });
                echo(&mut agent, mark, None)
            });
            let is_refused = text(&reply).starts_with("[REFUSED] by ")
                && text(&reply).ends_with(": wrong customer. Do not try again.");
            assert_eq!(
                (text(&reply).contains(mark), is_refused),
                (yes, !yes),
                "{reply}"
            );
        }
        assert_eq!(state(&echo(&mut agent, mark, None)), "refused");
    });
}

#[test]
fn a_client_of_2026_confirms_or_declines_on_every_way_in() {
    let tools = json!({ "echo": { "confirm": [{ "message": "Sure?" }] } });
    on_every_way(&tools, "1m", |world, mut agent, mark| {
        if !agent.way.is_modern {
            return;
        }
        let question = echo(&mut agent, mark, None);
        let asked = question["result"]["inputRequests"].to_string();
        assert!(
            asked.contains("Sure?") && asked.contains(mark),
            "{question}"
        );
        let declined = params("echo", mark, Some(&question), "decline");
        assert_eq!(state(&agent.request("tools/call", declined)), "refused");
        assert!(received(world, &agent, mark).is_none_or(|bodies| bodies.is_empty()));
        let done = echo(&mut agent, mark, Some(&question));
        assert!(text(&done).contains(mark), "{done}");
        let again = echo(&mut agent, mark, Some(&question)).to_string();
        assert!(again.contains("was used"), "one yes runs one call: {again}");
        let bodies = received(world, &agent, mark).unwrap_or_default();
        assert!(!bodies.concat().contains("inputResponses"), "{bodies:?}");
    });
}

#[test]
fn the_user_of_a_session_confirms_or_declines_on_the_calls_own_stream() {
    let (legacy, modern, token) = (only(Eras::Legacy), only(Eras::Modern), new_token());
    let servers = json!({ "legacy": { "url": legacy.url() }, "modern": { "url": modern.url() }, "command": command() });
    let gate = Gate::start(&config(
        &servers,
        &json!({ "echo": { "confirm": [{}] } }),
        &[&token],
    ));
    for (endpoint, tool) in [
        ("legacy", "echo"),
        ("modern", "echo"),
        ("command", "echo"),
        ("", "legacy_echo"),
    ] {
        let client = askable(gate.client(endpoint, &token));
        for (action, says) in [("decline", "[REFUSED] by the user"), ("accept", "hello")] {
            let mut call = Open::call(&client, tool, json!({ "message": "hello" }));
            assert_eq!(call.answer(&client, action)["method"], "elicitation/create");
            assert!(text(&call.next()).contains(says), "{endpoint} {action}");
        }
    }
    let counts = [&legacy, &modern].map(|server| server.recorder().count("echo"));
    assert_eq!(counts, [2, 1]);
}

#[test]
fn wrap_goes_on_while_a_call_is_held_and_tells_only_its_user_how_to_approve() {
    let (dir, tollgate) = (tempfile::tempdir().unwrap(), tollgate_binary());
    let tools = json!({ "create_charge": { "approve": [{}], "confirm": [{}] } });
    std::fs::write(dir.path().join("p.json"), policy(&tools).to_string()).unwrap();
    let mut wrap = Piped::start(
        program(tollgate)
            .current_dir(&dir)
            .args(["wrap", "--policy", "p.json", "--state", "state", "--"])
            .args([tollgate, "demo", "server", "--stdio"]),
    );
    let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": { "elicitation": {} }, "clientInfo": { "name": "t", "version": "1" } });
    wrap.request("initialize", &hello);
    for amount in [11, 22, 33] {
        let params = json!({ "name": "create_charge", "arguments": { "amount": amount } });
        wrap.send(
            json!({ "jsonrpc": "2.0", "id": amount, "method": "tools/call", "params": params }),
        );
        let question = wrap.receive();
        wrap.send(
            json!({ "jsonrpc": "2.0", "id": question["id"], "result": { "action": "accept", "content": { "approve": true } } }),
        );
    }
    let approver = Approver::Directory(dir.path().join("state"));
    let last = approver.asked("33").id;
    wrap.send(json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": 11 } }));
    assert!(text(&wrap.echo()).contains("hello"));
    approver.approve("11");
    approver.approve("22");
    assert!(text(&wrap.receive()).contains("charged 22"));

    drop(wrap.child.stdin.take());
    let unanswered = wrap.receive();
    assert_eq!(
        (&unanswered["id"], state(&unanswered)),
        (&json!(33), "open")
    );
    assert!(!unanswered.to_string().contains("tollgate approvals"));
    let (_, log) = wrap.finish();
    assert!(
        log.contains(&format!("tollgate approvals approve {last} --state '/")),
        "{log}"
    );
    assert!(
        log.contains("a held call was not forwarded: cancelled"),
        "{log}"
    );
    let trail = std::fs::read_to_string(dir.path().join("state/audit.jsonl")).unwrap();
    assert_eq!(trail.matches(r#""code":"approval""#).count(), 2, "{trail}");
}

/// With a hold of `hold`, the yes comes once the gateway has answered `rounds` requests of the call.
#[test]
fn a_yes_for_wrap_covers_one_account_and_needs_a_terminal() {
    let (dir, tollgate) = (tempfile::tempdir().unwrap(), tollgate_binary());
    let tools = json!({ "create_charge": { "approve": [{}] } });
    std::fs::write(dir.path().join("p.json"), policy(&tools).to_string()).unwrap();
    let charge = |account: &str| {
        let mut wrap = Piped::start(
            program(tollgate)
                .current_dir(&dir)
                .env("ACCOUNT", account)
                .args([
                    "wrap", "--policy", "p.json", "--state", "state", "--hold", "0s", "--",
                ])
                .args([tollgate, "demo", "server", "--stdio"]),
        );
        let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": { "name": "t", "version": "1" } });
        wrap.request("initialize", &hello);
        wrap.request(
            "tools/call",
            &json!({ "name": "create_charge", "arguments": { "amount": 11 } }),
        )
    };
    assert_eq!(state(&charge("test")), "open");
    let directory = dir.path().join("state");
    let approver = Approver::Directory(directory.clone());
    let asked = approver.asked("11");
    assert!(asked.label.unwrap().contains("demo server --stdio"));
    let command = [
        "approvals",
        "approve",
        &asked.id,
        "--state",
        directory.to_str().unwrap(),
    ];
    let refused = String::from_utf8(daemon_tests_support::tollgate(&command).stderr).unwrap();
    assert!(refused.contains("run this in a terminal"), "{refused}");
    approver.approve("11");
    assert_eq!(state(&charge("production")), "open");
    assert!(text(&charge("test")).contains("charged 11"));
}
