//! A rolling upgrade under the load of agents that keep within their limits, and of some that do not.

use super::{last_release, replace};
use crate::proof::{
    drive::{Plan, Tally, next_window, while_calling},
    fleet::{Fleet, Told},
    grants,
    judge::{Judged, fullest_span, judge},
    limited,
    net::Net,
    record,
};
use daemon_tests_support::{eventually, tollgate_binary};
use serde_json::Value;
use std::{collections::BTreeSet, fs, sync::atomic::Ordering::Relaxed, time::Duration};

const MAX: u64 = 30;
const WINDOW_MS: u64 = 10_000;
const LEASE_CLIENT: usize = 3;

/// The manifest at the head of a voter's backup, which has its index and the hash of its state.
fn manifest(fleet: &Fleet, voter: usize) -> String {
    let file = fleet.nodes[voter].dir().join("backup.state");
    fleet.nodes[voter].tollgate(&["cluster", "snapshot", file.to_str().unwrap()]);
    let backup = fs::read(&file).unwrap();
    fs::remove_file(file).unwrap();
    // The magic number and the length of the description come first.
    let mut values = serde_json::Deserializer::from_slice(&backup[12..]).into_iter::<Value>();
    let description = values.next().unwrap().unwrap();
    assert!(description["manifest"].is_array());
    description["manifest"].to_string()
}

/// Without calls, the voters soon stand at the same index.
fn assert_equal_states(fleet: &Fleet) {
    eventually("the voters have equal states", || {
        let manifests: BTreeSet<_> = (0..3).map(|voter| manifest(fleet, voter)).collect();
        manifests.len() == 1
    });
}

/// How many calls of the paced grants a node has forwarded.
fn forwarded(fleet: &Fleet, node: usize) -> usize {
    let trail = fs::read_to_string(&fleet.audits()[node]).unwrap();
    let lines = trail
        .lines()
        .filter(|line| line.contains(r#""grant":"paced"#));
    lines.filter(|line| line.contains(r#""charged""#)).count()
}

#[test]
#[ignore = "run by .ci/long upgrade"]
fn no_limit_is_exceeded_no_call_within_its_limit_is_denied_and_mixed_voters_agree() {
    let net = Net::new(4);
    let upstream = record(&net);
    let sets = [("paced", 40), ("eager", 2), ("rolling", 2)];
    let sets = sets.map(|(name, count)| (name, grants(name, count)));
    let fixed = limited(MAX, "10s");
    let mut rolling = fixed.clone();
    rolling["tools"]["echo"]["limits"][0]["rolling"] = true.into();
    // Each set of grants has the policy of its name.
    let policies = [("paced", &fixed), ("eager", &fixed), ("rolling", &rolling)];
    let bound = sets.iter().flat_map(|(name, set)| {
        let set = set.iter();
        set.map(|(id, token)| (id.clone(), token.clone(), (*name).to_owned()))
    });
    let told = Told {
        upstream: upstream.url(),
        policies: policies
            .map(|(name, policy)| (name.into(), policy.clone()))
            .into(),
        grants: bound.collect(),
    };
    let previous = last_release();
    let mut fleet = Fleet::form_with(previous.as_ref(), &net, &told, 3, 1);
    let nodes = fleet.addresses();
    let tallies = [(); 3].map(|()| Tally::default());
    // The calls go on during a step and to the end of its window. Then the states are compared.
    let mut step = |name: &str, change: &dyn Fn(&mut Fleet)| {
        let names = sets.each_ref().map(|(set, _)| format!("{set}-{name}"));
        // A paced grant gets at most 24 calls in a window, and each other one hundreds.
        let plans = [0, 1, 2].map(|set| Plan {
            name: &names[set],
            nodes: &nodes,
            grants: &sets[set].1,
            callers: 4,
            pause: Duration::from_millis(50),
            tool: "echo",
            amount: 1,
        });
        let plans: Vec<_> = plans.iter().zip(&tallies).collect();
        while_calling(&net, &plans, || {
            next_window(WINDOW_MS);
            change(&mut fleet);
            next_window(WINDOW_MS);
        });
        assert_equal_states(&fleet);
    };
    let is_old = |fleet: &Fleet, node: usize| fleet.nodes[node].program.as_os_str() == &*previous;
    let upgrade_follower = |fleet: &mut Fleet| {
        let leader = fleet.leader();
        let follower = (0..3).find(|voter| *voter != leader && is_old(fleet, *voter));
        replace(fleet, follower.unwrap(), tollgate_binary());
    };
    let last_old_voter = |fleet: &Fleet| (0..3).find(|voter| is_old(fleet, *voter)).unwrap();

    step("old-leader", &upgrade_follower);
    step("new-leader", &|fleet| {
        upgrade_follower(fleet);
        replace(fleet, last_old_voter(fleet), &previous);
        assert!(!is_old(fleet, fleet.leader()));
    });
    step("old-client", &|fleet| {
        replace(fleet, last_old_voter(fleet), tollgate_binary());
        // The old lease client holds the new rules back.
        next_window(WINDOW_MS);
        let before = forwarded(fleet, LEASE_CLIENT);
        eventually("the old lease client is given quota", || {
            forwarded(fleet, LEASE_CLIENT) > before + 40
        });
    });
    step("new", &|fleet| {
        replace(fleet, LEASE_CLIENT, tollgate_binary());
        let has_new_rules = || {
            let status = fleet.nodes[0].tollgate(&["cluster", "status", "--json"]);
            serde_json::from_str::<Value>(&status).unwrap()["led"]["rules_version"]
                == proto_ledger::command::RULES_VERSION
        };
        let mut windows = (0..5).map(|_| next_window(WINDOW_MS));
        assert!(windows.any(|_| has_new_rules()));
    });
    step("rolling", &|_| {});

    let (_dir, audits) = fleet.end();
    let [paced, eager, rolling] = &tallies;
    println!(
        "paced: {}; eager: {}; rolling: {}",
        paced.text(),
        eager.text(),
        rolling.text()
    );
    for grants in ["paced", "eager"] {
        let judged = Judged {
            grants,
            window_ms: WINDOW_MS,
            max: MAX,
        };
        let found = judge(upstream.recorder(), &audits, &judged);
        assert!(found.wrong.is_empty(), "{:#?}", found.wrong);
    }
    for (grant, _) in &sets[2].1 {
        assert_eq!(
            fullest_span(upstream.recorder(), grant, WINDOW_MS),
            Some(MAX)
        );
    }
    assert!(eager.limit.load(Relaxed) > 0 && rolling.limit.load(Relaxed) > 0);
    let denied = [&paced.limit, &paced.unreachable].map(|count| count.load(Relaxed));
    assert_eq!(denied, [0, 0]);
}
