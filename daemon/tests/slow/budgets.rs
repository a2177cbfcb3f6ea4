//! Budgets, usage and limits on equal calls in a cluster.

use daemon_tests_support::{
    nodes::{Node, four_patient},
    operator::Operator,
    setups::{stored::assert_has, webhooks::Receiver},
    *,
};
use loadtest_server::{Rng, Running};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};

const DAY_MS: u64 = 86_400_000;

/// The grant `g` with the server `s`, whose `echo` and `http_status` have this price.
fn files(server: &Running, token: &Token, price: f64, max: u64, all_tools: &Value) -> String {
    let servers =
        json!({ "s": { "url": server.url(), "prices": { "echo": price, "http_status": price } } });
    let policy = json!({ "version": "1", "default": "allow", "all_tools": all_tools });
    let grant = json!({ "id": "g", "token_sha256": token.sha256, "servers": { "s": "p" }, "budget": { "max": max, "window": "day" } });
    format!("servers: {servers}\npolicies: {{ p: {{ inline: {policy} }} }}\ngrants: [{grant}]\n")
}

fn operator(node: &Node) -> Operator {
    Operator::today(node.gate().path("admin/admin.sock"))
}

fn stop(node: &mut Node) {
    let mut gate = node.gate.take().unwrap();
    gate.signal(Signal::TERM);
    assert_eq!(gate.wait(), Some(0));
}

fn wait_until_ready(node: &Node) {
    eventually("the node is ready", || {
        operator(node).run("status --ready").0 == 0
    });
}

#[test]
fn a_repeated_call_is_denied_at_the_sixth_on_any_node_and_two_thousand_distinct_ones_are_not() {
    let server = upstream();
    let token = new_token();
    let limits =
        json!({ "limits": [{ "counter": "repeats", "key": "args", "window": "day", "max": 5 }] });
    let nodes = four_patient(&files(&server, &token, 0.0, 1, &limits));
    let call = |turn: usize, n: usize| {
        nodes[turn % 3]
            .gate()
            .client("s", &token)
            .call("echo", json!({ "n": n }))
    };
    assert!((0..5).all(|turn| call(turn, 0).denial().is_none()));
    assert_has(call(5, 0).text(), &["This same call has run 5 times"]);
    std::thread::scope(|scope| {
        for first in 1..=8 {
            scope.spawn(move || {
                (first..=2_000)
                    .step_by(8)
                    .for_each(|n| assert_eq!(call(n, n).denial(), None))
            });
        }
    });
    assert_eq!(server.recorder().count("echo"), 2_005);
}

#[test]
fn a_webhook_gets_each_warning_once_also_across_a_change_of_leader() {
    let server = upstream();
    let token = new_token();
    let receiver = Receiver::start(&["200 OK"]);
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, format!("whsec_{}", "A".repeat(32))).unwrap();
    let approvals = json!({ "notify": [{ "url": receiver.url, "secret": { "file": key }, "events": ["budgets"] }] });
    let mut nodes = four_patient(&format!(
        "{}approvals: {approvals}\n",
        files(&server, &token, 1.0, 10, &json!({}))
    ));
    for turn in 0..8 {
        assert_eq!(nodes[turn % 4].call("s", &token).denial(), None);
    }
    let first = receiver.wait_for(1).remove(0).1;
    assert_eq!(
        (&first["type"], &first["data"]["spent"]),
        (&json!("budget.nearly_spent"), &json!("8"))
    );
    eventually("a voter has the gauge", || {
        nodes[1]
            .gate()
            .metrics()
            .contains(r#"tollgate_budget_spent_ratio{grant="g"} 0.8"#)
    });
    assert_has(
        operator(&nodes[1]).done("status"),
        &["A budget is nearly spent", "8 of 10"],
    );

    let leader = nodes
        .iter()
        .position(|node| node.gate().metrics().contains("tollgate_raft_leads 1"));
    stop(&mut nodes[leader.unwrap()]);
    eventually("the lease client is denied", || {
        nodes[3].call("s", &token).denial().as_deref() == Some("limit")
    });
    within(Duration::from_secs(40), "the denial is told", || {
        receiver
            .got
            .lock()
            .unwrap()
            .iter()
            .any(|(_, body)| body["type"] == "budget.denied")
    });
    let ids: Vec<_> = receiver
        .wait_for(2)
        .iter()
        .map(|(_, body)| body["data"]["id"].to_string())
        .collect();
    assert_eq!(
        (ids.len(), ids.iter().collect::<BTreeSet<_>>().len()),
        (2, 2),
        "{ids:?}"
    );
}

#[test]
fn totals_outlast_a_voters_disk_and_a_lease_client_that_has_stopped_for_good() {
    let server = upstream();
    let token = new_token();
    let mut nodes = four_patient(&files(&server, &token, 0.25, 100, &json!({})));
    for node in &nodes {
        assert_eq!(node.call("s", &token).denial(), None);
    }
    let on_client = operator(&nodes[3]).json("usage --from today");
    assert_eq!(on_client["days"][0]["incomplete"], true);
    stop(&mut nodes[3]);
    stop(&mut nodes[1]);
    std::fs::remove_dir_all(nodes[1].state.path().join("data/usage")).unwrap();
    // Without this file, the data directory is not taken for that of an earlier release.
    std::fs::remove_file(nodes[1].state.path().join("data/audit-sink.json")).unwrap();
    nodes[1].start();
    wait_until_ready(&nodes[1]);
    for node in &nodes[..3] {
        let day = &operator(node).json("usage --from today")["days"][0];
        assert_eq!(
            (&day["cost"], &day["incomplete"]),
            (&json!("1"), &json!(false))
        );
    }
}

/// A voter and two lease clients, which are started anew with the clock of each day.
#[test]
fn each_day_of_a_month_has_what_the_server_counted_or_is_marked_and_only_a_kill_marks_one() {
    const DAYS: u64 = 30;
    let mut rng =
        Rng::new(std::env::var("TOLLGATE_USAGE_SEED").map_or(1, |seed| seed.parse().unwrap()));
    let server = upstream();
    let token = new_token();
    let port = free_port();
    let mut nodes = vec![Node::new("a", "voter", Some(port), &[], "")];
    nodes.extend(["b", "c"].map(|name| Node::new(name, "client", None, &[port], "")));
    nodes[0].init();
    let start = |node: &mut Node, day: u64, files: &str| {
        let program = program_at(tollgate_binary(), unix_ms() + day * DAY_MS);
        let config = node
            .config
            .replace("freshness_max: 1s", "freshness_max: 60s");
        node.gate = Some(Gate::start_by(
            program,
            &format!("{files}{config}bounds: {{ drain_delay: 0s }}\n"),
        ));
        wait_until_ready(node);
    };
    let mut expected = Vec::new();
    for day in 0..DAYS {
        let cents = 1 + rng.below(99);
        let files = files(&server, &token, cents as f64 / 100.0, 5, &json!({}));
        for at in 0..nodes.len() {
            if day == 0 && at > 0 {
                let file = nodes[at].state.path().join("token");
                operator(&nodes[0]).done(&format!(
                    "cluster token --role client --out {}",
                    file.display()
                ));
            }
            start(&mut nodes[at], day, &files);
        }
        server.recorder().clear();
        let mut was_killed = false;
        for _ in 0..rng.below(25) {
            let at = rng.below(nodes.len() as u64) as usize;
            let client = nodes[at].gate().client("s", &token);
            match rng.below(40) {
                0 if at > 0 => {
                    nodes[at].kill();
                    was_killed = true;
                    start(&mut nodes[at], day, &files);
                }
                1 if at > 0 => {
                    stop(&mut nodes[at]);
                    start(&mut nodes[at], day, &files);
                }
                2..8 => drop(client.call("http_status", json!({ "status": 429 }))),
                _ => drop(client.call("echo", json!({}))),
            }
        }
        let recorder = server.recorder();
        let cost =
            proto_ledger::limit::Scale::Micro.show(recorder.count("echo") as u64 * cents * 10_000);
        expected.push((recorder.calls().len() as u64, cost, was_killed));
        nodes[1..].iter_mut().for_each(stop);
        if day == DAYS / 2 {
            nodes.pop();
            operator(&nodes[0]).done("cluster remove c");
        }
        stop(&mut nodes[0]);
    }
    start(&mut nodes[0], DAYS - 1, "");
    let report = operator(&nodes[0]).json(&format!("usage --from {DAYS}d"));
    assert!(expected.iter().any(|(.., was_killed)| *was_killed));
    for (day, (calls, cost, was_killed)) in report["days"].as_array().unwrap().iter().zip(expected)
    {
        assert_eq!(day["incomplete"], was_killed, "{day}");
        let forwarded = day["calls"].as_u64().unwrap() - day["denied"].as_u64().unwrap();
        assert!(
            was_killed || (forwarded, &day["cost"]) == (calls, &json!(cost)),
            "{day}: {calls}, {cost}"
        );
    }
}
