//! A replica has failed for so long that its sessions go elsewhere. It may be back before this node
//! has noticed, with its earlier sessions or with ones that another node has just begun there.

use super::{
    gate_before, in_session, replica_of,
    server::{Condition, Replicas},
};
use daemon_tests_support::{Client, Gate, Simulation, clock, nodes::RESTARTED, pause};
use serde_json::json;
use std::time::Duration;

const OUTAGES: [Condition; 2] = [Condition::Silent, Condition::Busy(503)];

fn run(session: &Client) -> Option<usize> {
    replica_of(&session.legacy_call("run", json!({})))
}

/// Begins two sessions at the first replica, which then fails while they are idle.
fn sessions_at_a_failed_replica(replicas: &Replicas, outage: Condition) -> (Gate, [Client; 2]) {
    replicas.list([0]);
    let (gate, client) = gate_before(replicas);
    let sessions = [in_session(&client), in_session(&client)];
    assert_eq!(sessions.each_ref().map(run), [Some(0); 2]);
    let witnesses = [(); 3].map(|()| in_session(&client));
    replicas.list(0..2);
    pause(Duration::from_secs(61));
    replicas.set(0, outage);
    // Other sessions show that the failure lasts. The last has just failed, so no probe is due.
    for witness in witnesses {
        pause(Duration::from_secs(12));
        assert_ne!(run(&witness), Some(0));
    }
    (gate, sessions)
}

#[test]
fn a_session_is_not_renewed_if_its_replica_is_back() {
    for outage in OUTAGES {
        let _simulation = Simulation::start();
        let replicas = Replicas::start(2, false);
        let (_gate, [early, late]) = sessions_at_a_failed_replica(&replicas, outage);
        let began = clock::instant();
        let told = early.legacy_call("run", json!({})).text();
        assert!(told.contains(RESTARTED), "{outage:?}: {told}");
        assert_eq!(run(&early), Some(1), "{outage:?}");
        assert!(clock::since(began) < Duration::from_secs(2), "{outage:?}");

        replicas.set(0, Condition::Healthy);
        assert_eq!(run(&late), Some(0), "{outage:?}");
    }
}

#[test]
fn a_session_leaves_a_replica_that_only_seems_to_be_back() {
    for outage in OUTAGES {
        // Only a real request can show that a draining replica does not work.
        for (condition, failures) in [(Condition::Closing, 0), (Condition::Draining, 1)] {
            let _simulation = Simulation::start();
            let replicas = Replicas::start(2, false);
            let (_gate, [session, _]) = sessions_at_a_failed_replica(&replicas, outage);
            replicas.set(0, condition);
            for _ in 0..failures {
                assert_eq!(session.legacy_call("run", json!({})).status, 503);
            }
            let told = session.legacy_call("run", json!({})).text();
            assert!(
                told.contains(RESTARTED),
                "{outage:?}, {condition:?}: {told}"
            );
            assert_eq!(run(&session), Some(1), "{outage:?}, {condition:?}");
        }
    }
}

#[test]
fn a_session_that_replicas_share_does_not_wait_for_its_own_at_every_call() {
    for outage in OUTAGES {
        let _simulation = Simulation::start();
        let replicas = Replicas::start(2, false);
        replicas.state().shares_sessions = true;
        let (_gate, [session, _]) = sessions_at_a_failed_replica(&replicas, outage);
        let requests_before = replicas.state().heads.len();
        let began = clock::instant();
        for _ in 0..20 {
            assert_eq!(run(&session), Some(1), "{outage:?}");
        }
        assert!(clock::since(began) < Duration::from_secs(3), "{outage:?}");
        let requests = replicas.state().heads.len() - requests_before;
        assert!(requests < 25, "{outage:?}: {requests} requests");
    }
}

#[test]
fn a_replica_that_returns_during_the_last_try_causes_no_404() {
    for is_same_session in [true, false] {
        let _simulation = Simulation::start();
        let replicas = Replicas::start(2, false);
        let (_gate, [session, other]) = sessions_at_a_failed_replica(&replicas, Condition::Silent);
        let early = session.begin_call("run", json!({}));
        pause(Duration::from_millis(300));
        replicas.set(0, Condition::Healthy);
        let caller = if is_same_session { &session } else { &other };
        let late = caller.begin_call("run", json!({}));
        let replies = [early.reply(), late.reply()];
        let home = run(&session);
        for reply in replies {
            let told = reply.text();
            assert_eq!(reply.status, 200, "{told}");
            assert!(
                told.contains(RESTARTED) || replica_of(&reply) == home,
                "{told}"
            );
        }
    }
}

#[test]
fn a_replica_that_returns_while_another_rejects_its_session_causes_no_404() {
    let _simulation = Simulation::start();
    let replicas = Replicas::start(2, false);
    let (_gate, [session, _]) = sessions_at_a_failed_replica(&replicas, Condition::Busy(503));
    replicas.set(0, Condition::Draining);
    assert_eq!(session.legacy_call("run", json!({})).status, 503);
    replicas.set(0, Condition::Healthy);
    // The next call goes elsewhere, and starts the probe that finds the replica again.
    pause(Duration::from_secs(6));
    let reply = session.legacy_call("run", json!({}));
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert!(run(&session).is_some());
}
