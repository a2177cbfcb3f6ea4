//! A rolling upgrade while `max` is raised and lowered.

use super::{last_release, replace};
use crate::proof::{
    mixed::{Kinds, Scene},
    net::Net,
};
use daemon_tests_support::{eventually, tollgate_binary};
use proto_ledger::command::RULES_VERSION;

/// Returns the start of the second whole window after the rules have switched.
fn upgrade(scene: &mut Scene<'_>) -> u64 {
    for (node, max) in [(2, 25), (1, 24), (0, 25)] {
        scene.change_to(max);
        replace(&mut scene.fleet, node, tollgate_binary());
    }
    eventually("the rules switch", || {
        let status = scene.fleet.status(0);
        status.is_some_and(|status| status["rules_version"] == RULES_VERSION)
    });
    let safe_ms = Scene::second_window_ms();
    for max in [24, 25, 16, 17] {
        scene.change_to(max);
    }
    safe_ms
}

#[test]
#[ignore = "run by .ci/long upgrade"]
fn rolling_limits_alone_hold_throughout() {
    let net = Net::new(3);
    let mut scene = Scene::new(&net, last_release().as_ref(), Kinds::RollingOnly, 24);
    upgrade(&mut scene);
    scene.judge(0);
}

#[test]
#[ignore = "run by .ci/long upgrade"]
fn mixed_windows_hold_from_the_second_window_under_the_new_rules() {
    let net = Net::new(3);
    let mut scene = Scene::new(&net, last_release().as_ref(), Kinds::FixedAndRolling, 24);
    let safe_ms = upgrade(&mut scene);
    scene.judge(safe_ms);
}
