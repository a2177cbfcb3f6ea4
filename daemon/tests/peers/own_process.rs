//! Whose process it is: who shares one, when it ends, and who is told (docs/src/protocol.md#who-shares-a-connection).

use daemon_tests_support::{
    calls::{Open, askable, config, listening, process, text},
    nodes::{RESTARTED, at, four},
    *,
};
use serde_json::{Value, json};
use std::thread;

/// A command that remembers its client, with these further keys.
pub fn stateful(more: Value) -> Value {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/stateful.py");
    let mut server = json!({ "command": "python3", "args": [script], "same_user": true });
    for (key, value) in more.as_object().unwrap() {
        match key.as_str() {
            "start_s" => server["args"] = json!([script, value.to_string()]),
            _ => server[key] = value.clone(),
        }
    }
    server
}

fn gate(more: Value, bounds: &str) -> (Gate, Token) {
    let token = new_token();
    let config = config(&json!({ "s": stateful(more) }), &json!({}), &[&token]);
    (
        Gate::start(&format!("{config}bounds: {{ {bounds} }}\n")),
        token,
    )
}

/// The two endpoints of the server `s`, and what the names of its tools begin with there.
const WAYS: [(&str, &str); 2] = [("s", ""), ("", "s_")];

/// Lets the session's process change its tools until the stream tells of it. The stream may still be on its way there.
pub fn await_change(client: &Client, stream: &mut Open) {
    thread::scope(|scope| {
        let heard = scope.spawn(|| stream.next());
        eventually("the stream hears the change", || {
            process(client, "s_unlock_more", json!({}));
            heard.is_finished()
        });
        assert_eq!(
            heard.join().unwrap()["method"],
            "notifications/tools/list_changed"
        );
    });
}

#[test]
fn each_session_has_a_process_of_its_own_from_its_first_call_and_ends_it() {
    let (gate, token) = gate(json!({}), "");
    let [alice, bob] = [(); 2].map(|()| askable(gate.client("", &token)));
    for client in [&alice, &bob] {
        assert!(
            client
                .legacy("tools/list", json!({}))
                .text()
                .contains("s_who")
        );
    }
    let listers = gate.commands();
    assert_eq!(listers.len(), 1, "lists need no process for each client");
    let who = |client| process(client, "s_who", json!({}));
    assert_eq!(
        [who(&alice)],
        listers[..],
        "a single client has a single process"
    );
    let modern = gate.client("", &token);
    let all = [who(&alice), who(&bob), who(&modern)];
    assert!(
        all[0] != all[1] && all[1] != all[2] && all[0] != all[2],
        "{all:?}"
    );
    assert_eq!([who(&alice), who(&bob), who(&modern)], all);
    let carol = askable(gate.client("", &token));
    assert!(
        !all.contains(&who(&carol)),
        "a process that was used is given to nobody"
    );

    let mut changes = listening(&bob);
    let has_more = |client: &Client| {
        client
            .legacy("tools/list", json!({}))
            .text()
            .contains("s_more")
    };
    await_change(&bob, &mut changes);
    assert!(has_more(&bob) && !has_more(&alice));

    assert_eq!(alice.request("DELETE", &[], b"").status, 204);
    assert!(!runs(all[0]) && runs(all[1]));
    assert_eq!(alice.legacy_call("s_who", json!({})).status, 404);
}

#[test]
fn calls_stream_and_delete_of_a_session_may_each_come_to_another_node() {
    let token = new_token();
    let nodes = four(&config(
        &json!({ "s": stateful(json!({})) }),
        &json!({}),
        &[&token],
    ));
    let client = askable(nodes[0].gate().client("", &token));
    let mut before = listening(&at(&nodes[3], &client));
    at(&nodes[2], &client).legacy("tools/list", json!({}));
    let pid = process(&at(&nodes[1], &client), "s_who", json!({}));
    for node in &nodes {
        assert_eq!(process(&at(node, &client), "s_who", json!({})), pid);
    }
    await_change(&client, &mut before);
    for node in &nodes {
        eventually("each node lists on the session's process", || {
            at(node, &client)
                .legacy("tools/list", json!({}))
                .text()
                .contains("s_more")
        });
    }
    assert_eq!(
        at(&nodes[3], &client).request("DELETE", &[], b"").status,
        204
    );
    eventually("its process ends", || !runs(pid));
}

#[test]
fn state_client_makes_clients_begin_a_session_and_state_session_says_what_they_miss() {
    for (state, is_served) in [("client", false), ("session", true)] {
        let (new, token) = (
            daemon_tests_support::calls::only(loadtest_server::Eras::Modern),
            new_token(),
        );
        let servers = json!({ "s": stateful(json!({ "state": state })), "n": { "url": new.url(), "state": state } });
        let config = config(&servers, &json!({}), &[&token]);
        let gate = Gate::start(&format!(
            "{config}endpoints: {{ new: {{ servers: [n] }} }}\n"
        ));
        let modern = |endpoint, method| gate.client(endpoint, &token).modern(method, json!({}));
        assert_eq!(
            modern("", "server/discover").status == 200,
            is_served,
            "{state}"
        );
        assert_eq!(modern("s", "server/discover").status, 400);
        assert_eq!(gate.client("", &token).call("s_who", json!({})).status, 400);
        assert!(
            modern("new", "tools/list").text().contains("n_echo"),
            "a Modern server has no sessions"
        );
        if is_served {
            let listed = modern("", "tools/list");
            assert!(listed.text().contains("n_echo") && !listed.text().contains("s_who"));
            let missing = &listed.message()["result"]["_meta"]["dev.tollgate/missing"][0];
            assert!(
                missing["server"] == "s" && missing["reason"].to_string().contains("session"),
                "{missing}"
            );
        }
        let [alice, bob] = [(); 2].map(|()| askable(gate.client("", &token)));
        assert!(
            alice
                .legacy("tools/list", json!({}))
                .text()
                .contains("s_who")
        );
        assert_ne!(
            process(&alice, "s_who", json!({})),
            process(&bob, "s_who", json!({}))
        );
    }
}

#[test]
fn check_says_what_clients_without_a_session_share() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tollgate.yaml");
    let servers =
        json!({ "browser": stateful(json!({})), "shell": stateful(json!({ "state": "client" })) });
    std::fs::write(&file, format!("servers: {servers}")).unwrap();
    let checked = program(tollgate_binary()).arg("check").arg(file).output();
    let said = String::from_utf8(checked.unwrap().stdout).unwrap();
    assert!(
        said.contains("share one process or session at browser, with") && !said.contains("shell"),
        "{said}"
    );
}

#[test]
fn after_a_pause_only_a_client_that_had_state_is_told_and_one_that_listens_keeps_it() {
    let (gate, token) = gate(json!({}), "session_idle: 1s");
    let clients = WAYS.map(|(endpoint, prefix)| {
        let (who, at) = (format!("{prefix}who"), || gate.client(endpoint, &token));
        let (listener, silent) = (askable(at()), askable(at()));
        let stream = listening(&listener);
        let pids = [&listener, &silent, &at()].map(|client| process(client, &who, json!({})));
        (who, listener, stream, silent, at(), pids)
    });
    for (.., pids) in &clients {
        eventually("idle processes end", || !runs(pids[1]) && !runs(pids[2]));
    }
    for (who, listener, _stream, silent, job, pids) in clients {
        assert_ne!(process(&job, &who, json!({})), pids[2]);
        process(&askable(job), &who, json!({}));
        assert_eq!(process(&listener, &who, json!({})), pids[0]);
        assert!(text(&silent.legacy_call(&who, json!({})).message()).starts_with(RESTARTED));
    }
}

#[test]
fn a_client_that_begins_after_a_crash_is_not_told_of_it() {
    let (gate, token) = gate(json!({}), "");
    let client = gate.client("s", &token);
    for begins in [true, false] {
        let pid = process(&client, "who", json!({}));
        let raw = rustix::process::Pid::from_raw(pid as i32).unwrap();
        rustix::process::kill_process(raw, rustix::process::Signal::KILL).unwrap();
        eventually("the gateway has noticed", || {
            !gate.commands().contains(&pid)
        });
        pause(std::time::Duration::from_millis(300));
        if begins {
            assert_eq!(client.modern("server/discover", json!({})).status, 200);
        }
        let answer = text(&client.call("who", json!({})).message());
        assert_eq!(answer.starts_with(RESTARTED), !begins, "{answer}");
    }
}

#[test]
fn a_client_that_has_left_does_not_lock_out_the_next_and_one_that_is_there_stays() {
    for (endpoint, prefix) in WAYS {
        let (gate, token) = gate(json!({}), "");
        let (lock, profile) = (
            format!("{prefix}lock"),
            json!({ "path": gate.path("profile") }),
        );
        let connect = || {
            let client = askable(gate.client(endpoint, &token));
            let stream = listening(&client);
            client.legacy("tools/list", json!({}));
            (
                text(&client.legacy_call(&lock, profile.clone()).message()),
                stream,
            )
        };
        let (first, stream) = connect();
        assert_eq!(connect().0, "in use", "{endpoint}");
        assert!(runs(first.parse().unwrap()));
        drop(stream);
        pause(std::time::Duration::from_millis(300));
        assert_ne!(connect().0, "in use", "{endpoint}");
    }
}

#[test]
fn a_stream_keeps_its_process_whatever_the_policy_lets_it_hear() {
    let (token, policy) = (
        new_token(),
        json!({ "version": "1", "default": "allow", "methods": { "allow": ["tools/list"] } }),
    );
    let sections = sections(&inline("p", &policy), &[("g", &token, "p")]);
    let gate = Gate::start(&format!(
        "servers: {{ s: {} }}\n{sections}",
        stateful(json!({}))
    ));
    let [alice, bob] = [(); 2].map(|()| askable(gate.client("", &token)));
    let _stream = listening(&alice);
    let pid = process(&alice, "s_who", json!({}));
    process(&bob, "s_who", json!({}));
    assert_eq!(process(&alice, "s_who", json!({})), pid);
}

#[test]
fn a_list_takes_no_process_from_a_client_that_has_called_it() {
    let (gate, token) = gate(json!({ "processes_max": 1 }), "session_wait: 100ms");
    let [alice, bob] = [(); 2].map(|()| askable(gate.client("", &token)));
    let has_tools = |client: &Client| {
        client
            .legacy("tools/list", json!({}))
            .text()
            .contains("s_who")
    };
    assert!(has_tools(&alice));
    let pid = process(&alice, "s_who", json!({}));
    assert!(has_tools(&bob));
    assert_eq!(process(&alice, "s_who", json!({})), pid);
}

#[test]
fn clients_with_a_session_for_each_call_wait_for_room_and_are_not_too_many_in_a_minute() {
    for (endpoint, prefix) in WAYS {
        let (gate, token) = gate(json!({}), "sessions_grant: 3, sessions_new_minute: 8");
        let one_call = || {
            let client = askable(gate.client(endpoint, &token));
            let _stream = listening(&client);
            process(&client, &format!("{prefix}slow"), json!({ "seconds": 0.3 }));
            assert_eq!(client.request("DELETE", &[], b"").status, 204);
        };
        for _ in 0..2 {
            thread::scope(|scope| (0..6).for_each(|_| drop(scope.spawn(one_call))));
        }
    }
}
