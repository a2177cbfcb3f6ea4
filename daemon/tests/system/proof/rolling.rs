//! A rolling limit under partitions, kills and a suspended node, counted at the server.

use super::{
    drive::{Plan, Tally, while_calling},
    fleet::{Fleet, Told},
    grants,
    judge::fullest_span,
    limited,
    net::Net,
    record,
    storms::pause,
};
use daemon_tests_support::{REAL_PATIENCE, within};
use rustix::process::Signal;
use std::{sync::atomic::Ordering::Relaxed, time::Duration};

const MAX: u64 = 24;
const SPAN_MS: u64 = 2_000;

#[test]
fn no_span_has_more_than_the_maximum_while_nodes_fail() {
    let net = Net::new(4);
    let upstream = record(&net);
    let set = grants("g", 1);
    let mut policy = limited(MAX, "2s");
    policy["tools"]["echo"]["limits"][0]["rolling"] = true.into();
    let told = Told {
        upstream: upstream.url(),
        policies: vec![("p".into(), policy)],
        grants: vec![(set[0].0.clone(), set[0].1.clone(), "p".into())],
    };
    let mut fleet = Fleet::form(&net, &told, 3, 1);
    let nodes = fleet.addresses();
    let plan = Plan {
        name: "rolling",
        nodes: &nodes,
        grants: &set,
        callers: 8,
        pause: Duration::from_millis(10),
        tool: "echo",
        amount: 1,
    };
    let tally = Tally::default();
    let goes_on = || {
        let before = tally.ok.load(Relaxed);
        within(REAL_PATIENCE, "another span is used", || {
            tally.ok.load(Relaxed) > before + MAX
        });
    };
    while_calling(&net, &[(&plan, &tally)], || {
        goes_on();
        for alone in [fleet.leader(), 3] {
            let others: Vec<usize> = (0..4).filter(|node| *node != alone).collect();
            net.part(&[alone], &others);
            pause(2 * SPAN_MS);
            net.heal();
            goes_on();
        }
        let leader = fleet.leader();
        fleet.nodes[leader].kill();
        goes_on();
        fleet.nodes[leader].start();
        let leader = fleet.leader();
        fleet.nodes[leader].signal(Signal::STOP);
        pause(2 * SPAN_MS);
        fleet.nodes[leader].signal(Signal::CONT);
        goes_on();
        goes_on();
    });
    let fullest = fullest_span(upstream.recorder(), &set[0].0, SPAN_MS);
    println!("{}; the fullest span has {fullest:?}", tally.text());
    assert!(tally.limit.load(Relaxed) > 0 && fullest <= Some(MAX));
}
