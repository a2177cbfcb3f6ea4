//! Simulates a whole cluster in one thread from one seed. The cores of voters, clients, holders and buckets are the
//! real ones; network, disks, clocks and callers are simulated. The invariants are checked after every event
//! (`check.rs`, `accounts.rs` for quota, `tables.rs` for approvals and credentials, `marks.rs`). At the end all disturbances stop and the cluster must work again
//! (`workload.rs`). Every tenth seed has no failures, and judges each denial instead (`calm.rs`), and
//! as many have paced callers and one incident (`paced.rs`). In others no
//! call arrives for a while (`idle.rs`), or disks are very slow or hang (`failing.rs`), or each
//! denial is judged (`fitting.rs`). `policy.rs` draws the limits. `fleet.rs` counts the calls that wait on up
//! to 24 nodes.
//!
//! ```text
//! cargo test -p tollgate-cluster --profile sim --features faults --test sim   5,000 seeds, and every planted fault
//! TOLLGATE_SIM_SEED=0x51f3 cargo test … --test sim replay                     repeats one seed
//! TOLLGATE_SIM_FAULT=UncappedGrant cargo test … planted                       plants one fault
//! TOLLGATE_SIM_SEEDS=200000 TOLLGATE_SIM_FIRST=1000000 cargo test … promise   a long run
//! TOLLGATE_SIM_SECONDS=3600 …                                                 as many seeds as possible in this time
//! ```
//! `TOLLGATE_SIM_TRACE=1` prints the events of a replay or of a fault's seed without the fault,
//! `-- --nocapture` a summary of the run.

#![expect(
    clippy::disallowed_methods,
    reason = "the simulator reports how long it really took"
)]

mod accounts;
mod calls;
mod calm;
mod check;
mod clock;
mod disk;
mod disturbances;
mod event;
mod failing;
mod faults;
mod fitting;
mod fleet;
mod gateway;
mod idle;
mod leases;
mod marks;
mod net;
mod paced;
mod plan;
mod policy;
mod scale;
mod scenes;
mod seeds;
mod shrink;
mod start;
mod tables;
mod voter;
mod workload;
mod world;

use seeds::{Outcome, run};

/// Seeds in a usual run.
const SEEDS: u64 = 5_000;
/// After this many seeds, every scene must have occurred.
const SEEDS_ALL: u64 = 5_000;

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    match text.strip_prefix("0x") {
        Some(hex) => u64::from_str_radix(hex, 16).ok(),
        None => text.parse().ok(),
    }
}

#[test]
fn every_seed_keeps_every_promise() {
    let first = number("TOLLGATE_SIM_FIRST").unwrap_or(1);
    let count = number("TOLLGATE_SIM_SEEDS").unwrap_or(SEEDS);
    let seconds = number("TOLLGATE_SIM_SECONDS");
    let total = seeds::many(first, count, seconds);
    println!("{total}");
    assert!(total.failures.is_empty(), "{}", total.failures.join("\n"));
    if total.seeds >= SEEDS_ALL {
        let missing = total.figures.counts.missing();
        assert!(missing.is_empty(), "never happened: {missing:?}");
    }
}

#[test]
fn replay() {
    let Some(seed) = number("TOLLGATE_SIM_SEED") else {
        return println!("set TOLLGATE_SIM_SEED to run a seed again");
    };
    let trace = number("TOLLGATE_SIM_TRACE").is_some();
    let outcome = run(seed, trace);
    println!("{:?}", outcome.figures);
    assert!(
        outcome.failure.is_none(),
        "{}",
        outcome.failure.unwrap_or_default()
    );
}

#[test]
fn a_seed_is_the_same_run_every_time() {
    for seed in [3, 4, 5] {
        let (one, other): (Outcome, Outcome) = (run(seed, false), run(seed, false));
        assert_eq!(one, other, "seed={seed:#x}");
    }
}
