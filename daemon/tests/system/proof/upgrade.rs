//! Clusters of two versions: nodes are replaced one after the other while calls go on, by the new version and back.

mod exceptions;
mod mixed;
mod paced;
mod sessions;
mod sign_ins;

use super::{
    fleet::Fleet,
    storms::{pause, weather_with},
};
use crate::neighbours::earlier_release;
use daemon_tests_support::tollgate_binary;

fn replace(fleet: &mut Fleet, node: usize, program: &str) {
    fleet.nodes[node].terminate();
    fleet.nodes[node].program = program.into();
    fleet.nodes[node].start();
    pause(2_000);
}

fn last_release() -> String {
    earlier_release(1).to_str().unwrap().to_owned()
}

/// As the book tells it: one node after the other, and back as long as one voter has the previous version.
#[test]
#[ignore = "run by .ci/long upgrade"]
fn a_rolling_upgrade_admits_nothing_beyond_max_and_can_be_taken_back() {
    let previous = last_release();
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
