//! Replicas come, go, fall silent and answer 503 by a seed, while agents of both eras keep calling.
//!
//! `TOLLGATE_MOVING_SEEDS` says how many seeds run, and `TOLLGATE_MOVING_SEED` names a single one.

use super::{
    gate_before, in_session, replica_of,
    server::{Condition, Replicas},
};
use daemon_tests_support::{
    Client, Pending, Reply, Simulation, census::Needed, clock, nodes::RESTARTED, pause,
};
use serde_json::json;
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

const REPLICAS: usize = 4;
const CHANGES: usize = 6;
/// From this long after a change, every call succeeds.
const SETTLED: Duration = Duration::from_secs(30);
/// Each agent makes so many calls after that.
const SETTLED_CALLS: usize = 3;
const CALL_PAUSE: Duration = Duration::from_secs(2);
/// A call that takes longer waits for a silent replica, and the other agents go on meanwhile.
const USUAL_WAIT: Duration = Duration::from_millis(100);

struct Agent {
    name: &'static str,
    tool: &'static str,
    client: Client,
    /// The replica of its session, while that has been healthy ever since the last call.
    home: Option<usize>,
    /// Its call that is under way, and when that began.
    call: Option<(Pending, Instant)>,
    was_told_of_loss: bool,
    settled_calls: usize,
}

impl Agent {
    /// Returns the reply to its call, and when that began, if the reply has come.
    fn take_reply(&mut self, about: &str) -> Option<(Reply, Instant)> {
        let (pending, began) = self.call.as_mut()?;
        let began = *began;
        let reply = pending.reply_within(USUAL_WAIT);
        assert!(clock::since(began) < SETTLED, "{about}: a call hung");
        let reply = reply?;
        self.call = None;
        Some((reply, began))
    }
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
    let mut below = |bound: usize| proto_ledger::rng::next(&mut state) as usize % bound;
    let is_modern = seed % 2 == 1;
    let replicas = Replicas::start(REPLICAS, is_modern);
    let mut listed = [true, true, true, false];
    replicas.list(0..3);
    let (_gate, client) = gate_before(&replicas);
    let merged = in_session(&Client {
        path: "/mcp".into(),
        ..client.clone()
    });
    assert_eq!(merged.legacy("tools/list", json!({})).status, 200);
    assert!(replica_of(&merged.legacy_call("s_run", json!({}))).is_some());
    let assert_needs = |sessions, streams| {
        let faults = replicas.state().census.faults(Needed { sessions, streams });
        assert!(faults.is_empty(), "seed {seed}: {faults:#?}");
    };
    assert_needs(1, 0);
    let clients = [
        ("first", "run", in_session(&client)),
        ("second", "run", in_session(&client)),
        ("third", "run", in_session(&client)),
        ("at /mcp", "s_run", merged),
        ("without a session", "run", client),
    ];
    let mut agents = clients.map(|(name, tool, client)| Agent {
        name,
        tool,
        client,
        home: None,
        call: None,
        was_told_of_loss: false,
        settled_calls: 0,
    });
    let calls = AtomicU64::new(1);
    let begin_call = |agent: &Agent| {
        let arguments = json!({ "call": calls.fetch_add(1, Relaxed), "agent": agent.name });
        let pending = agent.client.begin_call(agent.tool, arguments);
        (pending, clock::instant())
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
            agent.settled_calls = 0;
        }
        // A server without sessions must also be found after a time without any call.
        if is_modern && below(3) == 0 {
            pause(SETTLED);
        }
        // No agent waits for another, because a gateway gives up only a replica that keeps failing.
        let is_busy = |agent: &Agent| agent.settled_calls < SETTLED_CALLS;
        while agents.iter().any(is_busy) {
            for agent in &mut agents {
                if is_busy(agent) && agent.call.is_none() {
                    agent.call = Some(begin_call(agent));
                }
            }
            for agent in &mut agents {
                let Some((reply, began)) = agent.take_reply(&about) else {
                    continue;
                };
                let told = reply.text();
                // An agent is told once that its session was lost, and then calls again.
                agent.was_told_of_loss =
                    agent.home.is_none() && told.contains(RESTARTED) && !agent.was_told_of_loss;
                if agent.was_told_of_loss {
                    continue;
                }
                let is_settled = began >= changed + SETTLED;
                agent.settled_calls += usize::from(is_settled);
                let replica = replica_of(&reply);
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
            pause(CALL_PAUSE);
        }
        // A call without a session may ask for a stream, on which its server's questions come.
        assert_needs(agents.len(), usize::MAX);
    }
    for agent in agents.iter().filter(|own| own.client.session.is_some()) {
        agent.client.request("DELETE", &[], b"");
    }
    pause(Duration::from_secs(5));
    assert_needs(1, usize::MAX);
    let state = replicas.state();
    assert!(state.runs.len() > CHANGES * agents.len());
    assert!(
        state.runs.values().all(|runs| runs.len() == 1),
        "seed {seed}: {:?}",
        state.runs
    );
}
