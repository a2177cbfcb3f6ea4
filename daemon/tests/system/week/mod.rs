//! A user's week with `tollgate protect` and real git, compared with a small model.
//!
//! After each [`Step`] a server starts as its client would start it, and every tool is called.
//! Its page in the dashboard must show what those calls have got.
//! `TOLLGATE_WEEK_SEEDS` is the number of seeds, `TOLLGATE_WEEK_FIRST` the first of them, and
//! `TOLLGATE_TEST_BINARY` names another build of Tollgate.

mod hooked;
mod machine;
mod model;
mod steps;

use model::{Entry, Expectation};
use std::collections::BTreeSet;
use steps::{PLACES, Step, Step::*, Week};

/// How often each step is taken in a week.
const STEPS: [(Step, usize); 19] = [
    (Tighten, 3),
    (Except, 3),
    (ExceptOneCall, 2),
    (Revoke, 1),
    (DenyOnPage, 2),
    (PassOnPage, 2),
    (ChangeVariable, 3),
    (ChangeArgument, 1),
    (AddClone, 2),
    (DeleteClone, 1),
    (AddWorktree, 4),
    (DeleteWorktree, 2),
    (Pull, 2),
    (Move, 2),
    (Undo, 2),
    (Protect, 3),
    (StartBelow, 1),
    (StartAtHome, 3),
    (StartInAnotherProject, 2),
];
const SHOP: usize = 0;
const SKETCH: usize = 2;
const HOME: usize = 3;
/// The first clone or worktree that a week adds.
const COPY: usize = PLACES.len();

#[test]
fn restrictions_stay_exceptions_keep_to_their_target_and_every_server_starts() {
    let mut faults = Vec::new();
    let mut checked = BTreeSet::new();
    for seed in seeds() {
        println!("seed {seed}");
        let week = generated(seed);
        for (step, _) in STEPS {
            assert!(week.steps.contains(&step), "seed {seed} has no {step:?}");
        }
        faults.extend(week.faults.iter().map(|own| format!("seed {seed}, {own}")));
        checked.extend(week.checked);
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    for expectation in [
        Expectation::Restricted,
        Expectation::Unrestricted,
        Expectation::Excepted,
        Expectation::NotExcepted,
    ] {
        assert!(
            checked.contains(&expectation),
            "no call was {expectation:?}"
        );
    }
}

#[test]
fn a_new_worktree_does_not_get_the_old_rules_of_a_deleted_one() {
    follow(&[
        (AddWorktree, SHOP),
        (DeleteWorktree, COPY),
        (Tighten, SHOP),
        (AddWorktree, SHOP),
    ]);
}

#[test]
fn a_new_clone_does_not_get_the_exception_of_a_deleted_one() {
    follow(&[
        (AddClone, SHOP),
        (Except, COPY),
        (DeleteClone, COPY),
        (AddClone, SHOP),
    ]);
}

#[test]
fn an_exception_is_not_for_the_values_of_the_worktree_that_has_started_last() {
    follow(&[(AddWorktree, SHOP), (Except, SHOP), (Protect, COPY)]);
}

#[test]
fn a_click_is_for_the_clone_on_the_page() {
    follow(&[(AddClone, SHOP), (PassOnPage, COPY), (Protect, SHOP)]);
}

#[test]
fn an_exception_of_a_command_does_not_hold_in_another_folder() {
    follow(&[
        (Except, SHOP),
        (StartBelow, SHOP),
        (Except, HOME),
        (StartInAnotherProject, HOME),
    ]);
}

#[test]
fn a_colleagues_commit_does_not_drop_the_policy() {
    follow(&[(Tighten, SHOP), (Pull, SHOP), (Protect, SHOP)]);
}

#[test]
fn an_exception_for_one_database_does_not_hold_for_another() {
    follow(&[(Except, SHOP), (ChangeVariable, SHOP)]);
}

#[test]
fn a_second_clone_does_not_stop_a_server_that_starts_outside_its_project() {
    follow(&[
        (AddClone, SHOP),
        (Tighten, COPY),
        (StartAtHome, COPY),
        (DeleteClone, COPY),
        (StartAtHome, SHOP),
    ]);
}

#[test]
fn a_folder_that_is_undone_and_moved_is_told_where_its_policy_is() {
    follow(&[Tighten, Undo, Move, Protect].map(|step| (step, SKETCH)));
}

fn seeds() -> std::ops::Range<u64> {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let first = number("TOLLGATE_WEEK_FIRST", 0);
    first..first + number("TOLLGATE_WEEK_SEEDS", 3)
}

/// Takes these steps, each for the first server of a place.
fn follow(steps: &[(Step, usize)]) {
    let mut week = Week::begin(0);
    for &(step, place) in steps {
        week.take(step, Entry { place, server: 0 });
    }
    assert!(week.faults.is_empty(), "{}", week.faults.join("\n"));
}

/// Takes all of [`STEPS`] in a random order.
fn generated(seed: u64) -> Week {
    let mut week = Week::begin(seed);
    let mut left = Vec::from_iter(STEPS.iter().flat_map(|&(step, times)| vec![step; times]));
    let mut last = SHOP;
    while !left.is_empty() {
        let index = week.pick(&Vec::from_iter(0..left.len()));
        let step = left[index];
        let mut places = week.model.places_where(|_| true);
        places.retain(|&place| week.is_possible(step, place));
        if places.is_empty() {
            // Nothing is there to delete. The worktrees may all have gone with their clone.
            if step == DeleteWorktree && !left.contains(&AddWorktree) {
                left.push(AddWorktree);
            }
            continue;
        }
        // Faults need several steps that meet, so the user tends to stay with a project and server.
        let weight = |place: usize| {
            let own = &week.model.places[place];
            if step == Protect && !own.is_protected {
                30
            } else if own.clone == week.model.places[last].clone {
                5
            } else {
                1
            }
        };
        let weighted = Vec::from_iter(places.iter().flat_map(|&own| vec![own; weight(own)]));
        let place = week.pick(&weighted);
        let server = week.pick(&[0, 0, 0, 0, 0, 1]) ^ (seed % 2) as usize;
        week.take(left.swap_remove(index), Entry { place, server });
        last = place;
    }
    week
}
