//! Lease clients far from the leader, and those whose data directory was copied.
//! benches/README.md has the figures that these tests print.

use crate::link::Link;
use daemon_tests_support::{nodes::Node, *};
use loadtest_server::Running;
use serde_json::{Value, json};
use std::{path::Path, thread::scope, time::Duration};

/// One voter and, at the end of a link, a lease client. Both serve the same grants.
struct Pair {
    voter: Node,
    client: Node,
    tokens: Vec<Token>,
    _link: Link,
}

impl Pair {
    /// Each grant has a counter of its own, of `max` calls in this window.
    fn new(
        upstream: &Running,
        (round_trip, loss_percent): (Duration, u64),
        grants: usize,
        (max, window): (u64, &str),
    ) -> Self {
        let tokens: Vec<Token> = (0..grants).map(|_| new_token()).collect();
        let names: Vec<String> = (0..grants).map(|number| format!("g{number}")).collect();
        let limits =
            json!([{ "counter": "calls", "window": window, "max": max, "scope": "grant" }]);
        let policy = json!({ "version": "1", "default": "allow", "tools": { "echo": { "limits": limits } } });
        let grants: Vec<_> = names
            .iter()
            .zip(&tokens)
            .map(|(name, token)| (name.as_str(), token, "p"))
            .collect();
        let files = format!(
            "servers:\n  s: {{ url: {} }}\n{}",
            upstream.url(),
            sections(&inline("p", &policy), &grants)
        );
        let listen = free_port();
        let link = Link::new(listen, round_trip, loss_percent);
        let mut voter = Node::new("near", "voter", Some(listen), &[], &files);
        voter.config += &format!("  advertise: 127.0.0.1:{}\n", link.port);
        voter.init();
        voter.start();
        let mut client = Node::new("far", "client", None, &[link.port], &files);
        client.join(&voter, "client");
        Self {
            voter,
            client,
            tokens,
            _link: link,
        }
    }

    /// Calls with a grant through one of the nodes. Returns the code of the denial.
    fn call(&self, node: &Node, grant: usize) -> Option<String> {
        let client = node.gate().client("s", &self.tokens[grant]);
        let reply = client.call("echo", json!({}));
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.denial()
    }
}

/// The audit records of at least `count` calls that were charged.
fn charged(node: &Node, count: usize) -> Vec<Value> {
    node.gate()
        .audit(count, |line| line["limits"][0]["settled"] == "charged")
}

/// How long calls waited for their decision: the median, the 99th percentile and the longest.
fn waits(records: &[Value]) -> String {
    let decided_us = |record: &Value| record["decide_us"].as_u64().unwrap();
    let mut us: Vec<u64> = records.iter().map(decided_us).collect();
    us.sort_unstable();
    let ms = |percent: usize| us[(us.len() - 1) * percent / 100] as f64 / 1_000.0;
    format!("{:.1}, {:.1}, {:.1} ms", ms(50), ms(99), ms(100))
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

#[test]
fn an_agent_far_away_that_calls_every_four_seconds_is_served_every_time() {
    let upstream = upstream();
    let pair = Pair::new(&upstream, (ms(200), 0), 1, (1_000, "hour"));
    const CALLS: usize = 5;
    for call in 0..CALLS {
        assert_eq!(pair.call(&pair.client, 0), None, "call {call}");
        pause(ms(4_000));
    }
    println!("waits: {}", waits(&charged(&pair.client, CALLS)));
}

#[test]
fn a_near_and_a_far_gateway_use_a_limit_to_its_last_unit() {
    const MAX: usize = 200;
    const WINDOW_MS: u64 = 20_000;
    let upstream = upstream();
    let pair = Pair::new(&upstream, (ms(200), 0), 1, (MAX as u64, "20s"));
    let now_ms = unix_ms();
    let window = now_ms / WINDOW_MS + 1;
    pause(ms(window * WINDOW_MS - now_ms));
    let until = clock::instant() + ms(WINDOW_MS);
    let call = |node| {
        while clock::instant() < until {
            pair.call(node, 0);
            pause(ms(100));
        }
    };
    scope(|scope| {
        for node in [&pair.voter, &pair.client, &pair.client] {
            scope.spawn(move || call(node));
        }
    });
    let [near, far] = [&pair.voter, &pair.client].map(|node| {
        let mut records = charged(node, 1);
        records.retain(|record| record["limits"][0]["window"] == window);
        records
    });
    println!("far: {} calls, waits: {}", far.len(), waits(&far));
    assert_eq!(near.len() + far.len(), MAX, "{} far", far.len());
}

#[test]
fn first_calls_wait_for_the_way_and_are_served_though_packets_are_lost() {
    const CALLS: usize = 100;
    let upstream = upstream();
    scope(|scope| {
        for (round_trip_ms, loss_percent) in [(1, 0), (20, 0), (20, 5), (90, 0), (200, 0), (200, 5)]
        {
            let upstream = &upstream;
            scope.spawn(move || {
                let link = (ms(round_trip_ms), loss_percent);
                let pair = Pair::new(upstream, link, CALLS, (1_000, "hour"));
                for grant in 0..CALLS {
                    assert_eq!(
                        pair.call(&pair.client, grant),
                        None,
                        "{link:?}, call {grant}"
                    );
                }
                println!("{link:?}: waits: {}", waits(&charged(&pair.client, CALLS)));
            });
        }
    });
}

/// Copies a data directory with its permissions.
fn copy(from: &Path, to: &Path) {
    let status = program("cp").arg("-a").args([from, to]).status();
    assert!(status.unwrap().success());
}

#[test]
fn a_lease_client_on_an_older_copy_of_its_directory_gets_quota() {
    let upstream = upstream();
    let mut pair = Pair::new(&upstream, (ms(0), 0), 1, (1_000, "hour"));
    let data = pair.client.state.path().join("data");
    let older = pair.client.state.path().join("older");
    copy(&data, &older);
    for _ in 0..3 {
        pair.client.kill();
        pair.client.start();
    }
    assert_eq!(pair.call(&pair.client, 0), None);
    pair.client.kill();
    std::fs::remove_dir_all(&data).unwrap();
    copy(&older, &data);
    pair.client.start();
    eventually("a call is served", || pair.call(&pair.client, 0).is_none());
}

#[test]
fn a_node_whose_identity_another_process_uses_reports_what_to_do() {
    let upstream = upstream();
    let pair = Pair::new(&upstream, (ms(0), 0), 1, (1_000, "hour"));
    let data = pair.client.state.path().join("data");
    let copied = pair.client.state.path().join("copied");
    copy(&data, &copied);
    let config = pair.client.config.as_str();
    let config = config.replace(data.to_str().unwrap(), copied.to_str().unwrap());
    let _other = Gate::start(&config);
    eventually("the first one reports that it is refused", || {
        // It notices when it needs quota.
        pair.call(&pair.client, 0);
        told(&ask(pair.client.gate(), &["status"])).contains("the cluster refuses this node")
    });
    let log = pair.client.gate().log();
    assert!(
        log.contains("another process with this node's identity"),
        "{log}"
    );
}
