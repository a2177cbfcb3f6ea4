//! What a visit to eight servers costs the ledger.

use super::simulation_unless_binary;
use daemon_tests_support::{
    calls::{config, names, only},
    *,
};
use loadtest_server::Eras;
use serde_json::{Value, json};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

const CALLS: usize = 20;
/// Within this time, what a step has caused is committed and shows in the metrics.
const SETTLING: Duration = Duration::from_secs(5);

fn metric(gate: &Gate, name: &str) -> u64 {
    let metrics = gate.metrics();
    let value = metrics.lines().find_map(|line| line.strip_prefix(name));
    value.unwrap().trim().parse().unwrap()
}

#[test]
fn a_visit_takes_at_most_twelve_commands_and_a_first_call_one_commit() {
    assert!(commands_of_a_visit(false) <= 12);
}

#[test]
fn a_rolling_limit_adds_a_refill_for_each_counter_that_a_visit_calls_three_times() {
    assert!(commands_of_a_visit(true) <= 12 + 4);
}

fn commands_of_a_visit(is_rolling: bool) -> u64 {
    let _simulation = simulation_unless_binary();
    let upstreams = [(); 8].map(|()| only(Eras::Legacy));
    let servers = (upstreams.iter().enumerate())
        .map(|(at, server)| (format!("s{at}"), json!({ "url": server.url() })));
    let limit = json!({ "counter": "calls", "window": "minute", "rolling": is_rolling, "max": 30 });
    let tools = json!({ "echo": { "limits": [limit] } });
    let tokens = [new_token(), new_token()];
    let gate = Gate::start(&config(
        &Value::from_iter(servers),
        &tools,
        &tokens.each_ref(),
    ));
    let settled_commands = || {
        poll(SETTLING, || None::<()>);
        metric(&gate, "tollgate_raft_commands_total")
    };
    // On a single voter, each commit that is waited for takes a sync.
    let syncs = || metric(&gate, "tollgate_raft_fsync_seconds_count");
    let visit = |token| {
        let mut client = gate.client("", token);
        client.initialize("2025-11-25");
        assert!(names(&client.legacy("tools/list", json!({}))).contains(&"s7_echo".into()));
        let commits = Vec::from_iter((0..CALLS).map(|call| {
            let before = syncs();
            client.legacy_call(&format!("s{}_echo", call % upstreams.len()), json!({}));
            syncs() - before
        }));
        assert!(client.request("DELETE", &[], b"").status < 300);
        commits
    };

    // A node has allowances from the minute after its first call. Before that, a counter's first
    // call also needs a lease.
    visit(&tokens[0]);
    poll(Duration::from_millis(60_000 - unix_ms() % 60_000), || {
        None::<()>
    });
    let before = settled_commands();
    let commits = visit(&tokens[1]);
    let commands = settled_commands() - before;
    let executed = upstreams.iter().map(|own| own.recorder().count("echo"));
    assert_eq!(executed.sum::<usize>(), 2 * CALLS);
    println!("{commands} commands; commits during each call: {commits:?}");
    assert!(before > 0 && syncs() > 0, "the metrics count nothing");
    assert!(commits.iter().all(|commits| *commits <= 1));
    commands
}

#[test]
fn a_first_call_gets_its_leases_while_its_session_is_opened_and_is_charged_once() {
    let _simulation = simulation_unless_binary();
    let limit = |counter, max| json!({ "counter": counter, "window": "366d", "max": max });
    let tools = json!({
        "echo": { "limits": [limit("some", 10_000), limit("many", 20_000)] },
        "other": { "limits": [limit("few", 2)] },
    });
    let is_held = Arc::new(AtomicBool::new(false));
    let holds = is_held.clone();
    let server = legacy_server::Server::start(move |request| {
        eventually("it may answer", || !holds.load(SeqCst));
        legacy_server::ordinary_with(request, "\r\nmcp-session-id: 1")
    });
    let token = new_token();
    let servers = json!({ "s": { "url": server.url() } });
    let gate = Gate::start(&config(&servers, &tools, &[&token]));
    let [first, second] = [(); 2].map(|()| {
        let mut client = gate.client("", &token);
        client.initialize("2025-11-25");
        client.legacy("tools/list", json!({}));
        client
    });
    let denials = [(); 3].map(|()| first.legacy_call("s_other", json!({})).denial());
    assert_eq!(denials, [None, None, Some("limit".into())]);

    // The first agent has taken the session that listed, so the second needs a new one.
    is_held.store(true, SeqCst);
    let call = setups::own_reply::request(&json!(1), "tools/call", json!({ "name": "s_echo" }));
    let pending = Pending::send(second.address, second.bytes("POST", &[], call.as_bytes()));
    poll(SETTLING, || None::<()>);
    let syncs = || metric(&gate, "tollgate_raft_fsync_seconds_count");
    let before = syncs();
    is_held.store(false, SeqCst);
    assert_eq!(calls::text(&pending.reply().message()), "done");
    assert_eq!(syncs() - before, 1);
}
