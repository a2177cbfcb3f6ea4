//! What a visit to eight servers costs the ledger.

use super::simulation_unless_binary;
use serde_json::{Value, json};
use std::time::Duration;
use support::{
    calls::{config, names, only},
    *,
};
use test_server::Eras;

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
    let _simulation = simulation_unless_binary();
    let upstreams = [(); 8].map(|()| only(Eras::Legacy));
    let servers = (upstreams.iter().enumerate())
        .map(|(at, server)| (format!("s{at}"), json!({ "url": server.url() })));
    let limit = json!({ "counter": "calls", "window": "minute", "max": 30 });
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
    // call also waits for a lease.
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
    assert!(commands <= 12 && commits.iter().all(|commits| *commits <= 1));
}
