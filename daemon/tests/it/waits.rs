//! Rolling limits, calls that wait for a limit, and limits of a caller (docs/src/limits.md).

use daemon_tests_support::{
    calls::{Open, config, only},
    nodes::{at, voter_and_two_clients},
    operator::done,
    scripted::{Scripted, reply},
    *,
};
use loadtest_server::{Eras, Running};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

/// A gateway whose servers `s` and `t` have this limit on `echo` and on `slow`, and two grants.
fn gate_with(limit: &Value) -> (Gate, Running, [Token; 2]) {
    let (server, tokens) = (upstream(), [new_token(), new_token()]);
    let servers = json!({ "s": { "url": server.url() }, "t": { "url": server.url() } });
    let tools = json!({ "echo": { "limits": [limit] }, "slow": { "limits": [limit] } });
    let gate = Gate::start(&config(&servers, &tools, &[&tokens[0], &tokens[1]]));
    (gate, server, tokens)
}

fn rolling(max: u64, window: &str, wait: Option<&str>) -> Value {
    let mut limit = json!({ "counter": "c", "window": window, "max": max, "rolling": true });
    if let Some(wait) = wait {
        limit["wait"] = wait.into();
    }
    limit
}

#[test]
fn a_rolling_limit_is_shown_over_its_span_and_can_be_reset() {
    let _simulation = Simulation::start();
    let (gate, _server, [token, _]) = gate_with(&rolling(3, "minute", None));
    let call = || gate.client("s", &token).call("echo", json!({}));
    let admitted = || (0..9).take_while(|_| call().denial().is_none()).count();
    assert_eq!(admitted(), 3);
    for _ in 0..2 {
        pause(Duration::from_secs(25));
        assert!(call().text().contains("Limit of 3 per minute reached"));
        let shown = setups::quota::shown(&gate, "g0");
        let counter = &shown["counters"][0];
        assert_eq!(
            [&counter["used"], &counter["window"]],
            ["3", "rolling minute"]
        );
    }
    done(&gate, &["limits", "reset", "g0"]);
    assert_eq!(admitted(), 3);
    pause(Duration::from_secs(64));
    assert_eq!(admitted(), 3);
}

#[test]
fn an_agent_at_the_rate_of_its_limit_is_delayed_and_never_denied() {
    for is_rolling in [true, false] {
        let _simulation = Simulation::start();
        let limit = json!({ "counter": "c", "window": "4s", "max": 4, "rolling": is_rolling, "wait": "5s" });
        let (gate, _server, [token, _]) = gate_with(&limit);
        for _ in 0..20 {
            assert_eq!(
                gate.client("s", &token).call("echo", json!({})).denial(),
                None
            );
        }
        let waited = gate.audit(3, |line| line["waited_us"].as_u64() > Some(0));
        assert_eq!(waited[0]["decision"], "allow");
        assert!(gate.metrics().contains("tollgate_limit_wait_seconds_count"));
    }
}

#[test]
fn a_call_that_would_not_fit_in_time_is_denied_without_a_wait() {
    let (gate, _server, [token, _]) = gate_with(&rolling(1, "hour", Some("50s")));
    let denials = [(); 2].map(|()| gate.client("s", &token).call("echo", json!({})).denial());
    assert_eq!(denials, [None, Some("limit".into())]);
    assert!(gate.audit(1, |line| line["code"] == "limit")[0]["waited_us"].is_null());
}

#[test]
fn eight_calls_all_run_two_at_a_time() {
    let _simulation = Simulation::beside_processes();
    let (gate, server, [token, _]) = gate_with(&json!({ "max_in_flight": 2, "wait": "50s" }));
    let client = gate.client("s", &token);
    let calls = [(); 8].map(|()| client.begin_call("slow", json!({ "ms": 1_000 })));
    let replies = skipping(|| calls.map(|call| call.reply().denial()));
    assert_eq!(replies, [const { None }; 8]);
    assert_eq!(server.recorder().count("slow"), 8);
    let lines = gate.audit(8, |line| line["tool"] == "slow");
    let mut waits: Vec<u64> = (lines.iter())
        .map(|line| line["waited_us"].as_u64().unwrap_or(0))
        .collect();
    waits.sort_unstable();
    let rounds = waits.iter().zip([0, 0, 1, 1, 2, 2, 3, 3]);
    assert!(
        rounds
            .into_iter()
            .all(|(wait, round)| *wait >= round * 500_000),
        "{waits:?}"
    );
}

#[test]
fn no_call_runs_after_its_client_has_left_its_grant_was_stopped_or_a_drain_has_begun() {
    let (gate, server, tokens) =
        gate_with(&json!({ "max_in_flight": 1, "wait": "50s", "scope": "server" }));
    let begin = |token| {
        gate.client("s", token)
            .begin_call("slow", json!({ "ms": 3_600_000 }))
    };
    let _running = begin(&tokens[0]);
    eventually("it runs", || server.recorder().count("slow") == 1);
    let [left, stopped, drained] = [1, 1, 0].map(|at| begin(&tokens[at]));
    gate.client("s", &tokens[0]).call("echo", json!({}));
    drop(left);
    gate.audit(1, |line| line["tool"] == "slow" && line["grant"] == "g1");
    done(&gate, &["stop", "grant", "g1", "--reason", "Drill"]);
    assert_eq!(stopped.reply().denial().as_deref(), Some("stopped"));
    gate.signal(Signal::TERM);
    assert_eq!(drained.reply().denial().as_deref(), Some("limit"));
    assert_eq!(server.recorder().count("slow"), 1);
}

#[test]
fn a_caller_has_one_counter_over_all_servers() {
    let limit = json!({ "counter": "c", "window": "366d", "max": 2, "scope": "caller" });
    let (gate, _server, tokens) = gate_with(&limit);
    let passes = |(at, to): (usize, &str)| {
        gate.client(to, &tokens[at])
            .call("echo", json!({}))
            .denial()
            .is_none()
    };
    let calls = [(0, "s"), (0, "t"), (0, "s"), (0, "t"), (1, "t")];
    assert_eq!(calls.map(passes), [true, true, false, false, true]);
    done(&gate, &["limits", "reset", "g0"]);
    eventually("the reset applies", || passes((0, "t")));
}

#[test]
fn a_reset_ends_a_wait() {
    let _simulation = Simulation::start();
    let (gate, server, [token, _]) = gate_with(&rolling(1, "40s", Some("50s")));
    let client = gate.client("s", &token);
    assert_eq!(client.call("echo", json!({})).denial(), None);
    let waiting = client.begin_call("echo", json!({}));
    pause(Duration::from_secs(5));
    assert_eq!(server.recorder().count("echo"), 1);
    done(&gate, &["limits", "reset", "g0"]);
    pause(Duration::from_secs(3));
    assert_eq!(server.recorder().count("echo"), 2);
    assert_eq!(waiting.reply().denial(), None);
}

#[test]
fn a_person_is_asked_only_if_every_limit_has_room_within_the_wait() {
    let _simulation = Simulation::start();
    let limit = |window| json!({ "counter": window, "window": window, "max": 1, "rolling": true, "wait": "50s" });
    for (limits, expected) in [
        (json!([limit("20s")]), "approval"),
        (json!([limit("day")]), "limit"),
        (json!([limit("20s"), limit("day")]), "limit"),
    ] {
        let server = upstream();
        let token = new_token();
        let large = json!({ "path": "args.large", "op": "exists", "value": true });
        let echo = json!({ "approve": [{ "conditions": [large] }], "limits": limits });
        let servers = json!({ "s": { "url": server.url() } });
        let files = config(&servers, &json!({ "echo": echo }), &[&token]);
        let gate = Gate::start(&(files + "approvals: { hold: 0s }\n"));
        let call = |arguments| gate.client("s", &token).call("echo", arguments).denial();
        assert_eq!(call(json!({})), None);
        let denial = call(json!({ "large": true }));
        assert_eq!(denial.as_deref(), Some(expected), "{limits}");
    }
}

#[test]
fn a_decider_is_asked_before_a_wait_and_after_it_and_its_last_answer_counts() {
    for is_allowed_after in [true, false] {
        let _simulation = Simulation::start();
        let server = upstream();
        let token = new_token();
        let questions = Arc::new(AtomicUsize::new(0));
        let asked = questions.clone();
        let decider = Scripted::start(move |_, _, stream| {
            let is_allowed = asked.fetch_add(1, Relaxed) < 2 || is_allowed_after;
            let answer = json!({ "decision": is_allowed }).to_string();
            reply(stream, "200 OK", "application/json", &answer);
        });
        let echo = json!({ "authorize": ["d"], "limits": [rolling(1, "20s", Some("30s"))] });
        let servers = json!({ "s": { "url": server.url() } });
        let files = config(&servers, &json!({ "echo": echo }), &[&token]);
        let url = format!("http://{}", decider.address);
        let gate = Gate::start(&format!("{files}deciders: {{ d: {{ url: '{url}' }} }}\n"));
        let client = gate.client("s", &token);
        assert_eq!(client.call("echo", json!({})).denial(), None);
        let waiting = client.begin_call("echo", json!({}));
        pause(Duration::from_secs(15));
        assert_eq!(questions.load(Relaxed), 2);
        let denial = skipping(|| waiting.reply().denial());
        assert_eq!(denial.as_deref(), (!is_allowed_after).then_some("decider"));
        assert_eq!(questions.load(Relaxed), 3);
    }
}

#[test]
fn a_waiting_call_does_not_run_after_its_session_was_deleted_through_another_node() {
    // At a Modern server's own endpoint, a session has nothing to delete.
    for (eras, endpoint, tool) in [
        (Eras::Modern, "", "s_echo"),
        (Eras::Legacy, "", "s_echo"),
        (Eras::Legacy, "s", "echo"),
    ] {
        let _simulation = Simulation::start();
        let server = only(eras);
        let token = new_token();
        let tools = json!({ "echo": { "limits": [rolling(1, "20s", Some("50s"))] } });
        let servers = json!({ "s": { "url": server.url() } });
        let nodes = voter_and_two_clients(&config(&servers, &tools, &[&token]));
        let mut client = nodes[1].gate().client(endpoint, &token);
        assert_eq!(client.initialize("2025-11-25").status, 200);
        assert_eq!(client.legacy_call(tool, json!({})).denial(), None);
        let _waiting = Open::call(&client, tool, json!({}));
        pause(Duration::from_secs(2));
        let deleted = at(&nodes[2], &client).request("DELETE", &[], b"");
        assert_eq!(deleted.status, 204);
        pause(Duration::from_secs(25));
        let executed = server.recorder().executed().len();
        assert_eq!(executed, 1, "{eras:?} at /mcp/{endpoint}");
    }
}

#[test]
fn a_condition_counts_from_a_reset() {
    let _simulation = Simulation::start();
    let (server, token) = (upstream(), new_token());
    let own = json!({ "path": "state.echo.c", "op": "lte", "value": 1_000 });
    let other = json!({ "path": "state.echo.c", "op": "lt", "value": 2 });
    let state = json!({ "counter": "c", "window": "day" });
    let tools = json!({
        "echo": { "rules": [{ "name": "count", "conditions": [own], "state": state }] },
        "list_customers": { "rules": [{ "name": "few", "conditions": [other] }] },
    });
    let policy = inline(
        "p",
        &json!({ "version": "1", "default": "allow", "tools": tools }),
    );
    let gate = Gate::before(&server, &policy, &[("g0", &token, "p")], "");
    let passes = |tool| {
        gate.client("s", &token)
            .call(tool, json!({}))
            .denial()
            .is_none()
    };
    assert_eq!(
        ["echo", "echo", "list_customers"].map(passes),
        [true, true, false]
    );
    done(&gate, &["limits", "reset", "echo/c"]);
    eventually("the condition has the new count", || {
        passes("list_customers")
    });
    assert_eq!(
        ["echo", "list_customers", "echo", "list_customers"].map(passes),
        [true, true, true, false]
    );
}

#[test]
fn the_manuals_short_window_paces_a_fast_agent_under_a_minutes_limit() {
    let _simulation = Simulation::start();
    let server = upstream();
    let token = new_token();
    let mut pace = rolling(2, "4s", Some("10s"));
    pace["counter"] = "pace".into();
    let tools = json!({ "echo": { "limits": [pace, rolling(30, "minute", Some("10s"))] } });
    let servers = json!({ "s": { "url": server.url() } });
    let gate = Gate::start(&config(&servers, &tools, &[&token]));
    for call in 0..70 {
        let denial = skipping(|| gate.client("s", &token).call("echo", json!({})).denial());
        assert_eq!(denial, None, "call {call}");
    }
}

#[test]
fn one_callers_burst_under_a_shared_limit_does_not_get_another_denied() {
    let _simulation = Simulation::start();
    let mut limit = rolling(1, "4s", Some("15s"));
    limit["scope"] = "server".into();
    let (gate, _server, [burst, quiet]) = gate_with(&limit);
    let client = gate.client("s", &burst);
    let calls = [(); 12].map(|()| client.begin_call("echo", json!({})));
    pause(Duration::from_secs(1));
    let call = gate.client("s", &quiet).begin_call("echo", json!({}));
    assert_eq!(skipping(|| call.reply().denial()), None);

    let replies = skipping(|| calls.map(|call| call.reply()));
    let denied: Vec<_> = replies
        .iter()
        .filter(|own| own.denial().is_some())
        .collect();
    assert!(denied.len() > 6);
    for reply in denied {
        assert!(reply.text().contains("Try again in"), "{}", reply.text());
    }
}

#[test]
fn a_higher_max_in_flight_lets_the_first_waiting_call_run() {
    let _simulation = Simulation::start();
    let server = upstream();
    let token = new_token();
    let files = |max: u64| {
        let tools = json!({ "slow": { "limits": [{ "max_in_flight": max, "wait": "50s" }] } });
        config(&json!({ "s": { "url": server.url() } }), &tools, &[&token])
    };
    let gate = Gate::start(&files(1));
    let client = gate.client("s", &token);
    let _calls = [(); 2].map(|()| client.begin_call("slow", json!({ "ms": 3_600_000 })));
    pause(Duration::from_secs(2));
    assert_eq!(server.recorder().count("slow"), 1);
    gate.rewrite(&files(2));
    operator::reload(&gate);
    pause(Duration::from_secs(3));
    assert_eq!(server.recorder().count("slow"), 2);
}

#[test]
fn shadow_mode_records_the_denials_that_a_rolling_limit_would_make() {
    let _simulation = Simulation::start();
    let server = upstream();
    let token = new_token();
    let gates = ["enforce", "shadow"].map(|mode| {
        let tools = json!({ "echo": { "limits": [rolling(3, "20s", None)] } });
        let keys = json!({ "mode": mode, "tools": tools });
        let server = json!({ "url": server.url() });
        Gate::start(&setups::rules::config(&server, keys, &[&token]))
    });
    // No call comes within a twentieth of a window after an earlier one has left the span.
    let pauses_s = [0, 0, 0, 0, 15, 9, 0, 12, 0, 0, 12, 0, 0, 15, 0, 0, 0];
    for pause_s in pauses_s {
        pause(Duration::from_secs(pause_s));
        for gate in &gates {
            gate.client("s", &token).call("echo", json!({}));
        }
    }
    let [enforced, shadowed] = gates.each_ref().map(|gate| {
        let lines = gate.audit(pauses_s.len(), |line| line["tool"] == "echo");
        let is_denied = lines.iter().map(|line| line["code"] == "limit");
        is_denied.collect::<Vec<_>>()
    });
    assert_eq!(enforced, shadowed);
    let denied = enforced.iter().filter(|is_denied| **is_denied).count();
    assert!(denied > 3);
    assert_eq!(server.recorder().count("echo"), 2 * pauses_s.len() - denied);
}

#[test]
fn shadow_mode_delays_no_call_and_records_each_that_does_not_fit_at_once() {
    let _simulation = Simulation::start();
    let server = upstream();
    let token = new_token();
    let by_text =
        json!({ "counter": "c", "window": "hour", "max": 9, "key": "args.text", "keys_max": 2 });
    let tools = json!({
        "list_customers": { "limits": [rolling(2, "20s", Some("30s"))] },
        "echo": { "limits": [by_text] },
    });
    let keys = json!({ "mode": "shadow", "tools": tools });
    let server = json!({ "url": server.url() });
    let gate = Gate::start(&setups::rules::config(&server, keys, &[&token]));
    for tool in ["list_customers", "echo"] {
        for text in ["a", "b", "c", "d"] {
            let reply = gate.client("s", &token).call(tool, json!({ "text": text }));
            assert_eq!(reply.denial(), None);
        }
        let lines = gate.audit(4, |line| line["tool"] == tool);
        let decisions: Vec<_> = lines.iter().map(|line| &line["decision"]).collect();
        assert_eq!(decisions, ["allow", "allow", "shadow", "shadow"], "{tool}");
        assert!(lines.iter().all(|line| line["waited_us"].is_null()));
    }
}
