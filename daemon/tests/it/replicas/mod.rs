//! Servers whose name has several addresses, which change (docs/src/replicas.md).

mod moving;
mod returning;
mod server;

use daemon_tests_support::{
    calls::config,
    setups::{import::assert_says, rules::done},
    *,
};
use proto::admin::approvals::{AnswerApproval, GetApprovals};
use rustix::process::Signal;
use serde_json::{Value, json};
use server::{Condition, Replicas};
use std::{collections::BTreeSet, time::Duration};

const LEGACY: &str = "2025-11-25";

/// By default the last address that can be tried gets 30 seconds, which is more than a test waits.
fn gate_with(server: Value, token: &Token) -> Gate {
    let config = config(&json!({ "s": server }), &json!({}), &[token]);
    Gate::start(&(config + "bounds: { connect_timeout: 5s }\n"))
}

fn gate_before(replicas: &Replicas) -> (Gate, Client) {
    let token = new_token();
    let gate = gate_with(json!({ "url": replicas.url() }), &token);
    let client = gate.client("s", &token);
    (gate, client)
}

/// The replica that has run the call.
fn replica_of(reply: &Reply) -> Option<usize> {
    let response = reply.messages().pop()?;
    response["result"]["content"][0]["text"]
        .as_str()?
        .parse()
        .ok()
}

fn in_session(client: &Client) -> Client {
    let mut client = client.clone();
    assert_eq!(client.initialize(LEGACY).status, 200);
    client
}

#[test]
fn sessions_are_spread_and_stay_at_their_replica_through_a_restart_and_a_move_of_the_name() {
    let _simulation = Simulation::start();
    let replicas = Replicas::start(4, false);
    replicas.list(0..3);
    let (gate, client) = gate_before(&replicas);
    let mut sessions = Vec::from_iter((0..40).map(|_| in_session(&client)));
    let homes = |sessions: &[Client]| {
        Vec::from_iter(
            sessions
                .iter()
                .map(|own| replica_of(&own.legacy_call("run", json!({})))),
        )
    };
    let first = homes(&sessions);
    assert_eq!(
        BTreeSet::from_iter(first.clone()),
        [0, 1, 2].map(Some).into()
    );

    replicas.list([3]);
    let gate = gate.restart(Signal::TERM);
    sessions
        .iter_mut()
        .for_each(|own| own.address = gate.address);
    assert_eq!(homes(&sessions), first);
    assert_eq!(homes(&[in_session(&sessions[0])]), [Some(3)]);
    assert!(
        replicas
            .state()
            .heads
            .iter()
            .all(|head| !head.contains("cookie"))
    );
}

#[test]
fn credentials_do_not_travel_in_clear_to_an_address_that_the_node_has_never_seen_in_the_name() {
    let _simulation = Simulation::start();
    let replicas = Replicas::start(2, false);
    replicas.list([0]);
    let token = new_token();
    let gate = gate_with(
        json!({ "url": replicas.url(), "headers": { "X-Team": "a" } }),
        &token,
    );
    let mut session = in_session(&gate.client("s", &token));
    replicas.list([1]);
    let gate = gate.restart(Signal::TERM);
    session.address = gate.address;
    assert_says(
        &session.legacy_call("run", json!({})).text(),
        nodes::RESTARTED,
    );
    assert_eq!(replica_of(&session.legacy_call("run", json!({}))), Some(1));
}

#[test]
fn a_reload_forgets_no_address() {
    let _simulation = Simulation::beside_processes();
    let replicas = Replicas::start(2, false);
    replicas.list([0]);
    let token = new_token();
    let gate = gate_with(
        json!({ "url": replicas.url(), "headers": { "X-Team": "a" } }),
        &token,
    );
    let client = gate.client("s", &token);
    let session = in_session(&client);
    for listed in [&[1][..], &[]] {
        replicas.list(listed.iter().copied());
        pause(Duration::from_secs(21));
        assert_eq!(
            replica_of(&in_session(&client).legacy_call("run", json!({}))),
            Some(1)
        );
        done(&gate, "reload");
        assert_eq!(replica_of(&session.legacy_call("run", json!({}))), Some(0));
    }
}

#[test]
fn an_approved_call_continues_at_its_replica() {
    let _simulation = Simulation::beside_processes();
    let replicas = Replicas::start(3, true);
    let token = new_token();
    let servers = json!({ "s": { "url": replicas.url() } });
    let gate = Gate::start(&config(
        &servers,
        &json!({ "ask": { "approve": [{}] } }),
        &[&token],
    ));
    let client = gate.client("s", &token);
    for call in 1..=8 {
        let arguments = json!({ "call": call });
        let held = client.begin_call("ask", arguments.clone());
        let open = || {
            operator::admin(&gate, &GetApprovals::default())
                .ok()?
                .approvals
                .pop()
        };
        let id = poll(PATIENCE, open).unwrap().id;
        let note = String::new();
        operator::admin(
            &gate,
            &AnswerApproval {
                id,
                yes: true,
                note,
            },
        )
        .unwrap();
        let state = held.reply().message()["result"]["requestState"].take();
        let again = json!({ "name": "ask", "arguments": arguments, "requestState": state });
        let reply = client.modern("tools/call", again);
        assert!(replica_of(&reply).is_some(), "{}", reply.text());
    }
}

#[test]
fn a_task_and_a_continued_call_stay_at_their_replica() {
    let _simulation = Simulation::start();
    let replicas = Replicas::start(3, true);
    let (_gate, client) = gate_before(&replicas);
    let session = in_session(&client);
    let mut seen = BTreeSet::new();
    for _ in 0..30 {
        let task = client.call("task", json!({})).message()["result"]["taskId"].take();
        let state = client.call("ask", json!({})).message()["result"]["requestState"].take();
        let name = task.as_str().unwrap();
        let headers = [
            ("MCP-Protocol-Version", "2026-07-28"),
            ("Mcp-Method", "tasks/get"),
            ("Mcp-Name", name),
        ];
        let request = Client::modern_body("tasks/get", json!({ "taskId": task }));
        let asked = client.request("POST", &headers, request.to_string().as_bytes());
        assert_eq!(
            asked.message()["result"]["status"],
            "working",
            "{}",
            asked.text()
        );
        let again = json!({ "name": "ask", "arguments": {}, "requestState": state });
        seen.insert(replica_of(&client.modern("tools/call", again)));
        // The gateway continues this one in its client's place.
        seen.insert(replica_of(&session.legacy_call("ask", json!({}))));
    }
    assert_eq!(seen, [0, 1, 2].map(Some).into());
}

#[test]
fn each_address_has_its_health_and_a_test_tries_all() {
    let _simulation = Simulation::beside_processes();
    let replicas = Replicas::start(2, true);
    replicas.set(1, Condition::Busy(503));
    let (gate, client) = gate_before(&replicas);
    let tested = ask(&gate, &["server", "test", "s"]);
    let ill = format!("{} is failing", replicas.address(1));
    assert!(!tested.status.success());
    assert_says(&told(&tested), &ill);
    for _ in 0..10 {
        assert_eq!(replica_of(&client.call("run", json!({}))), Some(0));
    }
    assert_says(
        &done(&gate, "status"),
        &format!("s at {ill}: it answers 503"),
    );

    replicas.set(1, Condition::Healthy);
    pause(Duration::from_secs(6));
    eventually("it has recovered without a call", || {
        done(&gate, "server list").contains("healthy")
    });
}

#[test]
fn a_busy_server_keeps_its_sessions_and_every_agent_gets_its_reason_and_its_time_to_retry() {
    for status in [429, 503] {
        let _simulation = Simulation::beside_processes();
        let replicas = Replicas::start(1, false);
        let (gate, client) = gate_before(&replicas);
        let expect_refusal = |reply: Reply| {
            assert_eq!(
                (reply.status, reply.header("retry-after")),
                (status, Some("7")),
                "{}",
                reply.text()
            );
            assert_says(&reply.text(), "We are full");
        };
        let session = in_session(&client);
        // The first time the gateway must begin the shared session, and the second time it has one.
        for _ in 0..2 {
            replicas.set(0, Condition::Busy(status));
            for _ in 0..3 {
                expect_refusal(client.call("run", json!({})));
                expect_refusal(session.legacy_call("run", json!({})));
                pause(Duration::from_secs(3));
            }
            let word = if status == 429 {
                "THROTTLED"
            } else {
                "FAILING"
            };
            assert_says(&done(&gate, "server list"), word);
            replicas.set(0, Condition::Healthy);
            // A server that has failed often within the last minute still counts as degraded.
            pause(Duration::from_secs(61));
            eventually("it has recovered", || {
                !done(&gate, "server list").contains(word)
            });
            assert_eq!(replica_of(&client.call("run", json!({}))), Some(0));
            assert_eq!(replica_of(&session.legacy_call("run", json!({}))), Some(0));
        }
    }
}

#[test]
fn a_reason_that_is_no_message_survives_a_translation_a_mask_and_http_with_sse() {
    let _simulation = Simulation::start();
    let replicas = Replicas::start(1, true);
    let token = new_token();
    let masked = json!({ "*": { "mask": [{ "find": ["email"] }] } });
    let url = replicas.url();
    let servers = json!({ "s": { "url": url }, "old": { "url": url, "transport": "sse" } });
    let gate = Gate::start(&config(&servers, &masked, &[&token]));
    let client = gate.client("s", &token);
    let session = in_session(&client);
    replicas.set(0, Condition::Busy(429));
    for reply in [
        client.call("run", json!({})),
        session.legacy_call("run", json!({})),
        gate.client("old", &token).call("run", json!({})),
    ] {
        assert_eq!(
            (reply.status, reply.header("retry-after")),
            (429, Some("7"))
        );
        let error = reply.message()["error"]["message"].to_string();
        assert!(
            error.contains("We are full") && !error.contains("ana@"),
            "{error}"
        );
    }
}

#[test]
fn replicas_that_hide_behind_one_address_are_recognised() {
    let _simulation = Simulation::beside_processes();
    let replicas = Replicas::start(2, false);
    replicas.list([0]);
    replicas.state().are_hidden = true;
    let (gate, client) = gate_before(&replicas);
    let session = in_session(&client);
    assert!(!done(&gate, "status").contains("headless"));
    for _ in 0..5 {
        // The idle connection is closed meanwhile, and the next one reaches the other replica.
        pause(Duration::from_secs(25));
        session.legacy_call("run", json!({}));
    }
    assert_says(&done(&gate, "status"), "a headless Service");
}

#[test]
fn a_server_gets_the_host_that_its_headers_name() {
    let _simulation = Simulation::start();
    let replicas = Replicas::start(1, true);
    let token = new_token();
    let gate = gate_with(
        json!({ "url": replicas.url(), "headers": { "Host": "localhost:8000" } }),
        &token,
    );
    assert_eq!(
        replica_of(&gate.client("s", &token).call("run", json!({}))),
        Some(0)
    );
    let head = replicas.state().heads.pop().unwrap();
    assert_eq!(
        Vec::from_iter(head.lines().filter(|line| line.starts_with("host:"))),
        ["host: localhost:8000"]
    );
}
