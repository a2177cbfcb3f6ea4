//! Clusters of two versions: nodes are replaced one after the other while calls go on, by the new version and back.

mod sessions;

use super::{
    drive::{Plan, Tally, next_window, while_calling},
    fleet::{Fleet, Told},
    grants,
    judge::{Judged, judge},
    limited,
    net::Net,
    record,
    storms::{pause, weather_with},
};
use std::{path::Path, sync::atomic::Ordering::Relaxed, time::Duration};
use support::tollgate_binary;

/// Where `daemon/tests/previous` builds the releases.
const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/previous");

fn replace(fleet: &mut Fleet, node: usize, program: &str) {
    fleet.nodes[node].terminate();
    fleet.nodes[node].program = program.into();
    fleet.nodes[node].start();
    pause(2_000);
}

#[test]
#[ignore = "run by .ci/long upgrade"]
fn a_rolling_upgrade_admits_nothing_beyond_max_and_can_be_taken_back() {
    upgrade_from("aa4567e");
}

#[test]
#[ignore = "run by .ci/long releases"]
fn a_rolling_upgrade_may_skip_releases() {
    upgrade_from("e27973f");
    upgrade_from("f283558");
    upgrade_from("e75d3df");
    upgrade_from("3dc3db6");
}

#[test]
#[ignore = "run by .ci/long upgrade"]
fn a_rolling_upgrade_under_a_paced_load_denies_no_call_within_its_limit() {
    let net = Net::new(4);
    let upstream = record(&net);
    let (paced, eager) = (grants("paced", 40), grants("eager", 2));
    let told = Told {
        upstream: upstream.url(),
        policies: vec![("p".into(), limited(30, "10s"))],
        grants: (paced.iter().chain(&eager))
            .map(|(id, token)| (id.clone(), token.clone(), "p".into()))
            .collect(),
    };
    let mut fleet = Fleet::form_with(binary_of("aa4567e").as_ref(), &net, &told, 3, 1);
    let nodes = fleet.addresses();
    // A paced grant gets at most 24 calls in a window, and an eager one hundreds.
    let plans = [("paced", &paced), ("eager", &eager)].map(|(name, grants)| Plan {
        name,
        nodes: &nodes,
        grants,
        callers: 4,
        pause: Duration::from_millis(50),
        tool: "echo",
        amount: 1,
    });
    let (within, beyond) = (Tally::default(), Tally::default());
    while_calling(&net, &[(&plans[0], &within), (&plans[1], &beyond)], || {
        pause(2_000);
        for node in 0..4 {
            replace(&mut fleet, node, tollgate_binary());
            // The new rules begin after the last voter, while the lease client is still the old one.
            if node >= 2 {
                (0..2).for_each(|_| next_window(10_000));
            }
        }
    });
    let (_dir, audits) = fleet.end();
    for grants in ["paced", "eager"] {
        let judged = Judged {
            grants,
            window_ms: 10_000,
            max: 30,
        };
        let found = judge(upstream.recorder(), &audits, &judged);
        assert!(found.wrong.is_empty(), "{:#?}", found.wrong);
    }
    println!("paced: {}; eager: {}", within.text(), beyond.text());
    assert!(within.ok.load(Relaxed) > 0 && beyond.limit.load(Relaxed) > 0);
    let denied = [&within.limit, &within.unreachable].map(|count| count.load(Relaxed));
    assert_eq!(denied, [0, 0]);
}

fn binary_of(release: &str) -> String {
    let binary = format!("{RELEASES}/{release}/tollgate");
    assert!(
        Path::new(&binary).exists(),
        "{binary} is missing: run `daemon/tests/previous {release}` first"
    );
    binary
}

/// As the book tells it: one node after the other, and back as long as one voter has the previous version.
fn upgrade_from(release: &str) {
    let previous = binary_of(release);
    weather_with(
        previous.as_ref(),
        "upgraded",
        1,
        |_| {},
        |_, fleet| {
            // A lease client and a voter with the new version, then the leader, whichever that is.
            replace(fleet, 3, tollgate_binary());
            let first = (fleet.leader() + 1) % 3;
            replace(fleet, first, tollgate_binary());
            let leader = fleet.leader();
            replace(fleet, leader, tollgate_binary());
            // Back again, and then all of them.
            for (program, nodes) in [
                (previous.as_str(), vec![leader, first, 3]),
                (tollgate_binary(), vec![0, 1, 2, 3]),
            ] {
                for node in nodes {
                    replace(fleet, node, program);
                }
            }
        },
    );
}
