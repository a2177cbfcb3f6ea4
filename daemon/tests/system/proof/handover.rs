//! A leader that is stopped hands leadership over, so that new quota is hardly missed.
//!
//! `TOLLGATE_HANDOVERS=200 cargo test --workspace --test system handover -- --nocapture` measures more of them.

use super::{
    drive::{Plan, Tally, while_calling},
    fleet::{Fleet, Told},
    grants, limited,
    net::Net,
    record,
};
use daemon_tests_support::{Client, clock, eventually};
use serde_json::json;
use std::time::Duration;

/// Leaders that are stopped in a usual run.
const STOPS: usize = 10;
/// How long calls are watched after the end of a process.
const AFTER: Duration = Duration::from_millis(700);

#[test]
fn every_leader_that_is_stopped_hands_over() {
    let stops = std::env::var("TOLLGATE_HANDOVERS").map_or(STOPS, |stops| stops.parse().unwrap());
    let net = Net::new(3);
    let upstream = record(&net);
    let set = grants("g", 1);
    // Every call has a key of its own, so each needs a lease.
    let policy = json!({ "version": "1", "default": "allow", "tools": { "echo": { "limits": [{
        "counter": "calls", "window": "10s", "max": 10, "scope": "grant", "key": "args.call_id",
        "keys_max": 100_000 }] } } });
    let told = Told {
        upstream: upstream.url(),
        policies: vec![("p".into(), policy)],
        grants: vec![(set[0].0.clone(), set[0].1.clone(), "p".into())],
    };
    let mut fleet = Fleet::form(&net, &told, 3, 0);
    let nodes = fleet.addresses();
    let names = ["a", "b", "c"];
    let plans: Vec<Plan<'_>> = nodes
        .iter()
        .zip(names)
        .map(|(node, name)| Plan {
            name,
            nodes: std::slice::from_ref(node),
            grants: &set,
            callers: 2,
            pause: Duration::from_millis(10),
            tool: "echo",
            amount: 1,
        })
        .collect();
    let tallies: Vec<Tally> = plans.iter().map(|_| Tally::default()).collect();
    let pairs: Vec<_> = plans.iter().zip(&tallies).collect();
    let (mut gaps, mut kept) = (Vec::new(), Vec::new());
    while_calling(&net, &pairs, || {
        for stop in 0..stops {
            fleet.wait_until_caught_up();
            let ready = clock::instant();
            eventually("every node admits calls", || {
                tallies.iter().all(|tally| tally.has_admitted_since(ready))
            });
            let leader = fleet.leader();
            let began = clock::instant();
            fleet.nodes[leader].terminate();
            let log = fleet.nodes[leader].log();
            if !log.contains("leadership was handed over") {
                kept.push(format!(
                    "stop {stop} of {}:\n{log}",
                    fleet.nodes[leader].name()
                ));
            }
            std::thread::sleep(AFTER);
            let others = tallies
                .iter()
                .enumerate()
                .filter(|(node, _)| *node != leader);
            let longest = others.map(|(_, tally)| tally.longest_gap(began, clock::instant()));
            gaps.extend(longest.max());
            fleet.nodes[leader].start();
        }
    });
    gaps.sort_unstable();
    let at = |share: usize| gaps[(gaps.len() - 1) * share / 100].as_millis();
    println!(
        "{stops} leaders stopped, {} handed over; without new quota for {} ms (median), {} ms (99 %), {} ms (longest); {}",
        stops - kept.len(),
        at(50),
        at(99),
        at(100),
        tallies
            .iter()
            .map(Tally::text)
            .collect::<Vec<_>>()
            .join("; ")
    );
    assert!(kept.is_empty(), "not handed over: {}", kept.join("\n"));
    for node in &fleet.nodes {
        let log = node.log();
        assert!(!log.contains("cannot campaign"), "{}:\n{log}", node.name());
    }
}

#[test]
fn a_leader_that_is_removed_finishes_its_calls() {
    let net = Net::new(3);
    let upstream = record(&net);
    let (grant, token) = grants("g", 1).remove(0);
    let told = Told {
        upstream: upstream.url(),
        policies: vec![("p".into(), limited(30, "week"))],
        grants: vec![(grant, token.clone(), "p".into())],
    };
    let mut fleet = Fleet::form(&net, &told, 3, 0);
    // First through another voter, then through itself.
    for (calls, through_itself) in [(1, false), (2, true)] {
        let leader = fleet.leader();
        let client = Client {
            address: fleet.nodes[leader].address,
            path: "/mcp/s".into(),
            token: token.text.clone(),
            session: None,
        };
        let running = fleet.running_voters();
        let through = match through_itself {
            true => leader,
            false => *running.iter().find(|node| **node != leader).unwrap(),
        };
        std::thread::scope(|scope| {
            let call = scope.spawn(|| {
                net.enter_hub();
                client.call("slow", json!({ "ms": 2_000 }))
            });
            eventually("the slow call runs", || {
                upstream.recorder().count("slow") == calls
            });
            let name = fleet.nodes[leader].name();
            fleet.nodes[through].tollgate(&["cluster", "remove", &name]);
            let reply = call.join().unwrap();
            assert_eq!(
                (reply.status, reply.denial()),
                (200, None),
                "{}",
                reply.text()
            );
        });
        eventually("the removed node ends", || {
            fleet.nodes[leader].ended() == Some(Some(77))
        });
        fleet.nodes[leader].kill();
    }
}
