//! Routine work on a cluster fails no call and loses no data (docs/src/scale.md,
//! docs/src/restore.md).

use daemon_tests_support::{
    nodes::{Node, four_patient},
    operator::Operator,
    setups::{stored::assert_has, webhooks::Receiver},
    *,
};
use loadtest_server::Running;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs};

const DAY_MS: u64 = 86_400_000;

/// The grant `g` with a budget of 10 a month, of which `echo` costs 1 and `fail` 9.
fn files(server: &Running, token: &Token) -> String {
    let servers = json!({ "s": { "url": server.url(), "prices": { "echo": 1, "fail": 9 } } });
    let grant = json!({ "id": "g", "token_sha256": token.sha256, "servers": { "s": "p" }, "budget": { "max": 10 } });
    format!(
        "servers: {servers}\npolicies:\n{}\ngrants: [{grant}]\n",
        calls::allow()
    )
}

fn operator(node: &Node) -> Operator {
    Operator::today(node.gate().path("admin/admin.sock"))
}

fn is_ready(node: &Node) -> bool {
    operator(node).run("status --ready").0 == 0
}

fn stop(node: &mut Node) {
    let mut gate = node.gate.take().unwrap();
    gate.signal(Signal::INT);
    assert_eq!(gate.wait(), Some(0));
}

/// How many of these calls are admitted.
fn admitted(node: &Node, token: &Token, calls: usize) -> usize {
    let replies = (0..calls).map(|_| node.call("s", token));
    replies.filter(|reply| reply.denial().is_none()).count()
}

/// The admitted calls of today, and whether the day is marked.
fn today(node: &Node) -> (u64, bool) {
    let day = &operator(node).json("usage --from today")["days"][0];
    let calls = day["calls"].as_u64().unwrap() - day["denied"].as_u64().unwrap();
    (calls, day["incomplete"] == true)
}

fn patient(mut node: Node) -> Node {
    node.config = node
        .config
        .replace("freshness_max: 1s", "freshness_max: 60s");
    node
}

fn first_voter(port: u16, files: &str) -> Node {
    let mut voter = patient(Node::new("a", "voter", Some(port), &[], files));
    voter.init();
    voter.start();
    eventually("the voter is ready", || is_ready(&voter));
    voter
}

fn joined(mut node: Node, through: &Node, role: &str) -> Node {
    node.join(through, role);
    eventually("the new node is ready", || is_ready(&node));
    node
}

#[test]
fn a_voter_is_ready_only_with_a_leader_and_one_that_is_cut_off_serves_only_exempt_calls() {
    let server = upstream();
    let token = new_token();
    let port = free_port();
    let limit = |when| json!({ "limits": [{ "counter": when, "window": "day", "max": 100, "on_unreachable": when }] });
    let policy = json!({ "version": "1", "default": "allow", "tools": { "echo": limit("allow"), "fail": limit("deny") } });
    let exempt = format!(
        "servers: {{ s: {{ url: '{}' }} }}\n{}",
        server.url(),
        sections(&inline("p", &policy), &[("g", &token, "p")])
    );
    let mut voter = first_voter(port, &exempt);
    // With a further limit for all tools, no call is exempt.
    let for_all = json!({ "limits": [{ "counter": "all", "window": "day", "max": 100 }] });
    let covered = exempt.replace(
        r#""default""#,
        &format!(r#""all_tools":{for_all},"default""#),
    );
    let [lenient, strict] = [("lenient", exempt), ("strict", covered)].map(|(name, files)| {
        joined(
            Node::new(name, "client", None, &[port], &files).strict(),
            &voter,
            "client",
        )
    });
    voter.kill();
    eventually("it leaves the balancer", || !is_ready(&strict));
    assert_has(operator(&strict).run("status --ready").1, &["cut off"]);
    assert!(is_ready(&lenient));
    let denial = |node: &Node, tool| {
        node.gate()
            .client("s", &token)
            .call(tool, json!({}))
            .denial()
    };
    assert_eq!(denial(&lenient, "echo"), None);
    for (node, tool) in [
        (&lenient, "fail"),
        (&lenient, "list_customers"),
        (&strict, "list_customers"),
    ] {
        assert_eq!(denial(node, tool).as_deref(), Some("unreachable"), "{tool}");
    }
    voter.start();
    eventually("it is back", || is_ready(&strict));
}

#[test]
fn a_killed_node_that_can_serve_nothing_alone_is_forgotten_by_itself() {
    let server = upstream();
    let token = new_token();
    let port = free_port();
    let files = files(&server, &token);
    let mut voter = Node::new("a", "voter", Some(port), &[], &files);
    voter.init();
    voter.start();
    let mut client = joined(
        Node::new("far", "client", None, &[port], &files).strict(),
        &voter,
        "client",
    );
    eventually("it serves", || admitted(&client, &token, 1) == 1);
    client.kill();
    operator(&voter).done("cluster remove far");
    eventually("a stop is confirmed", || {
        operator(&voter).run("stop all --reason Drill").0 == 0
    });
    assert!(today(&voter).1);
}

#[test]
fn the_totals_outlast_the_removal_of_the_only_voter_that_has_counted() {
    for asks_old in [false, true] {
        let server = upstream();
        let token = new_token();
        let port = free_port();
        let files = files(&server, &token);
        let old = first_voter(port, &files);
        let mut new = ["b", "c"]
            .map(|name| patient(Node::new(name, "voter", Some(free_port()), &[port], &files)));
        new.iter_mut().for_each(|node| node.join(&old, "voter"));
        eventually("all have their votes", || {
            new.iter().all(is_ready) && operator(&old).run("cluster status").0 == 0
        });
        assert_eq!(admitted(&old, &token, 7), 7);
        operator(if asks_old { &old } else { &new[0] }).done("cluster remove a");
        assert_eq!(today(&new[1]).0, 7);
    }
}

#[test]
fn a_day_is_counted_by_the_clusters_clock_and_marked_while_a_node_may_serve_unheard() {
    let server = upstream();
    let token = new_token();
    let port = free_port();
    let files = files(&server, &token);
    let mut voter = first_voter(port, &files);
    let mut client = joined(
        patient(Node::new("b", "client", None, &[port], &files)),
        &voter,
        "client",
    );
    let tomorrow = || program_at(tollgate_binary(), unix_ms() + DAY_MS);
    stop(&mut client);
    client.gate = Some(Gate::start_by(tomorrow(), &client.config));
    eventually("it is ready", || is_ready(&client));
    assert_eq!(admitted(&client, &token, 3), 3);
    assert_eq!(today(&voter), (3, false));

    client.gate().signal(Signal::STOP);
    stop(&mut voter);
    voter.gate = Some(Gate::start_by(tomorrow(), &voter.config));
    eventually("it is ready", || is_ready(&voter));
    assert_eq!(today(&voter), (0, true));
    client.kill();
    operator(&voter).done("cluster remove b");
    operator(&voter).done("cluster forget b");
    assert_eq!(today(&voter), (0, true));
}

#[test]
fn a_restore_keeps_the_totals_and_opens_a_budget_at_its_count() {
    let server = upstream();
    let token = new_token();
    let mut node = Node::new("a", "voter", None, &[], &files(&server, &token));
    node.start();
    assert_eq!(admitted(&node, &token, 8), 8);
    stop(&mut node);
    node.start();
    let backup = node.state.path().join("backup");
    eventually("it is ready", || is_ready(&node));
    operator(&node).done(&format!("cluster snapshot {}", backup.display()));
    stop(&mut node);
    fs::remove_dir_all(node.state.path().join("data")).unwrap();
    node.offline(&["cluster", "restore", backup.to_str().unwrap()]);
    node.start();
    eventually("it is ready", || is_ready(&node));
    operator(&node).done("resume all");
    assert_eq!((today(&node), admitted(&node, &token, 1)), ((8, true), 0));
    for left in [2, 0] {
        assert_has(operator(&node).done("limits reset --all"), &["spent twice"]);
        eventually("the rest is spent", || {
            admitted(&node, &token, left.min(1)) == left.min(1)
        });
        assert_eq!(admitted(&node, &token, 5), left.saturating_sub(1));
    }
    assert_eq!(server.recorder().count("echo"), 10);
}

#[test]
fn a_budget_of_a_lease_clients_file_warns_after_an_oversized_call_and_again_after_a_reset() {
    let server = upstream();
    let token = new_token();
    let port = free_port();
    let receiver = Receiver::start(&["200 OK"]);
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    fs::write(&key, format!("whsec_{}", "A".repeat(32))).unwrap();
    let notify = json!([{ "url": receiver.url, "secret": { "file": key }, "events": ["budgets"] }]);
    let voter = first_voter(port, &format!("approvals: {{ notify: {notify} }}\n"));
    let client = patient(Node::new(
        "b",
        "client",
        None,
        &[port],
        &files(&server, &token),
    ));
    let client = joined(client, &voter, "client");
    let told = |count: usize| -> Vec<Value> {
        let messages = || receiver.got.lock().unwrap().clone();
        within(
            std::time::Duration::from_secs(40),
            "the webhook is told",
            || messages().len() >= count,
        );
        messages().into_iter().map(|(_, body)| body).collect()
    };
    assert_eq!(admitted(&client, &token, 3), 3);
    assert!(
        client
            .gate()
            .client("s", &token)
            .call("fail", json!({}))
            .denial()
            .is_some()
    );
    assert_eq!(told(1)[0]["type"], "budget.denied");
    assert_eq!(admitted(&client, &token, 9), 7);
    told(3);
    let counter = operator(&client).json("limits show")["counters"][0]["counter"].clone();
    operator(&voter).done(&format!("limits reset {}", counter.as_str().unwrap()));
    eventually("it is spent again", || {
        admitted(&client, &token, 11);
        server.recorder().count("echo") == 20
    });
    let ids: BTreeSet<_> = told(5)
        .iter()
        .map(|body| body["data"]["id"].to_string())
        .collect();
    assert_eq!(ids.len(), 5, "{ids:?}");

    let path = client.gate().path("tollgate.yaml");
    let without_budget = fs::read_to_string(&path)
        .unwrap()
        .replace(r#""budget":{"max":10}"#, r#""label":"a""#);
    fs::write(path, without_budget).unwrap();
    operator(&client).done("reload");
    eventually("the alarm ends", || {
        !operator(&voter).run("status").1.contains("nearly spent")
    });
}

#[test]
fn files_differ_by_the_order_of_peoples_grants_and_by_settings_that_decide() {
    let server = upstream();
    let issuer = issuer::Issuer::start();
    let grants = |ids: [&str; 2]| {
        let grants =
            ids.map(|id| json!({ "id": id, "who": { "groups": id }, "servers": { "s": "p" } }));
        format!("grants: {}\n", json!(grants))
    };
    let files = format!(
        "servers: {{ s: {{ url: '{}' }} }}\npolicies:\n{}\nauth: {{ issuer: '{}', url: 'https://gate.example.com' }}\napprovals: {{ hold: 5s }}\n{}",
        server.url(),
        calls::allow(),
        issuer.url,
        grants(["x", "y"])
    );
    let nodes = four_patient(&files);
    let strict = || operator(&nodes[0]).run("cluster status --strict");
    eventually("all agree", || strict().0 == 0);
    let path = nodes[3].gate().path("tollgate.yaml");
    let text = fs::read_to_string(&path).unwrap();
    let text = text.replace(&grants(["x", "y"]), &grants(["y", "x"]));
    fs::write(path, text.replace("hold: 5s", "hold: 6s")).unwrap();
    operator(&nodes[3]).done("reload");
    let (code, shown, _) = strict();
    assert_eq!(code, 1);
    assert_has(
        shown,
        &[
            "the order of people's grants has one form on a, b, c",
            "the setting approvals has one form",
        ],
    );
}

#[test]
fn a_recovery_marks_its_day() {
    let server = upstream();
    let token = new_token();
    let mut voter = first_voter(free_port(), &files(&server, &token));
    assert_eq!(
        (admitted(&voter, &token, 3), today(&voter)),
        (3, (3, false))
    );
    stop(&mut voter);
    voter.offline(&["cluster", "recover", "--force"]);
    voter.start();
    eventually("it is ready", || is_ready(&voter));
    assert_eq!(today(&voter), (3, true));
}
