//! Replicas come, go, fall silent and answer 503 by a seed, while agents of both eras keep calling.
//!
//! `TOLLGATE_MOVING_SEEDS` says how many seeds run, and `TOLLGATE_MOVING_SEED` names a single one.

use super::{
    gate_before, in_session, replica_of,
    server::{Condition, Replicas},
};
use serde_json::json;
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};
use support::{Client, Simulation, clock, nodes::RESTARTED, pause};

const REPLICAS: usize = 4;
const CHANGES: usize = 6;
/// From this long after a change, every call succeeds.
const SETTLED: Duration = Duration::from_secs(30);

struct Agent {
    client: Client,
    /// The replica of its session, while that has been healthy ever since the last call.
    home: Option<usize>,
}

#[test]
fn no_call_runs_twice_no_living_session_is_lost_and_calls_succeed_soon_after_a_change() {
    let number = |name| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().unwrap())
    };
    let seeds = match number("TOLLGATE_MOVING_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("TOLLGATE_MOVING_SEEDS").unwrap_or(4),
    };
    for seed in seeds {
        play(seed);
    }
}

/// With this seed the only healthy replica has failed earlier, and no request has gone there since.
#[test]
fn sessions_at_a_failing_replica_find_one_that_has_recovered() {
    play(6);
}

fn play(seed: u64) {
    let _simulation = Simulation::start();
    let mut state = seed;
    let mut below = |bound: usize| proto::rng::next(&mut state) as usize % bound;
    let is_modern = seed % 2 == 1;
    let replicas = Replicas::start(REPLICAS, is_modern);
    let mut listed = [true, true, true, false];
    replicas.list(0..3);
    let (_gate, client) = gate_before(&replicas);
    let clients = [
        in_session(&client),
        in_session(&client),
        in_session(&client),
        client,
    ];
    let mut agents = clients.map(|client| Agent { client, home: None });
    let calls = AtomicU64::new(1);
    let call = |agent: &Agent| {
        let arguments = json!({ "call": calls.fetch_add(1, Relaxed) });
        agent.client.begin_call("run", arguments).reply()
    };
    for change in 0..CHANGES {
        // One replica is left healthy and in the name, and the others change at random.
        let spared = below(REPLICAS);
        for (at, is_listed) in listed.iter_mut().enumerate() {
            let conditions = [
                Condition::Healthy,
                Condition::Busy(503),
                Condition::Silent,
                Condition::Gone,
            ];
            if at == spared {
                *is_listed = true;
                replicas.set(at, Condition::Healthy);
            } else if below(2) == 0 {
                *is_listed = below(4) > 0;
                replicas.set(at, conditions[below(conditions.len())]);
            }
        }
        replicas.list((0..REPLICAS).filter(|at| listed[*at]));
        let conditions = replicas.state().conditions.clone();
        let changed: Instant = clock::instant();
        let about = format!("seed {seed}, change {change}: {conditions:?}, listed {listed:?}");
        for agent in &mut agents {
            agent
                .home
                .take_if(|home| conditions[*home] != Condition::Healthy);
        }
        // A server without sessions must also be found after a time without any call.
        if is_modern && below(3) == 0 {
            pause(SETTLED);
        }
        let mut settled_rounds = 0;
        while settled_rounds < 3 {
            let is_settled = clock::since(changed) >= SETTLED;
            settled_rounds += usize::from(is_settled);
            let pending = agents.each_ref().map(|agent| {
                let arguments = json!({ "call": calls.fetch_add(1, Relaxed) });
                agent.client.begin_call("run", arguments)
            });
            let began = clock::instant();
            let replies = pending.map(|pending| pending.reply());
            assert!(clock::since(began) < SETTLED, "{about}: a call hung");
            for (agent, mut reply) in agents.iter_mut().zip(replies) {
                // An agent is told once that its session was lost, and then calls again.
                if agent.home.is_none() && reply.text().contains(RESTARTED) {
                    reply = call(agent);
                }
                let replica = replica_of(&reply);
                let told = reply.text();
                assert!(
                    replica.is_some() || !is_settled,
                    "{about}: {} {told}",
                    reply.status
                );
                assert!(
                    agent.home.is_none() || agent.home == replica,
                    "{about}: a session left {:?}: {told}",
                    agent.home
                );
                if is_modern {
                    assert!(
                        !is_settled || replica.is_some_and(|at| listed[at]),
                        "{about}: {replica:?} has left the name"
                    );
                } else {
                    agent.home = replica;
                }
            }
            pause(Duration::from_secs(2));
        }
    }
    let state = replicas.state();
    assert!(state.runs.len() > CHANGES * agents.len());
    assert!(
        state.runs.values().all(|runs| runs.len() == 1),
        "seed {seed}: {:?}",
        state.runs
    );
}
