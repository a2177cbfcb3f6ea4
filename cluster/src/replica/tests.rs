//! Small clusters, built with `net`.

mod chaos;
mod idle;
mod net;
mod removals;
mod shrink;
mod succession;

use super::*;
use crate::{
    codec,
    machine::{self, Loader, Manifest},
    membership::Step,
    wire::{HASH_EVERY, Operate, Push, RULES_MIN, Status},
};
use net::*;
use proto_ledger::{
    command::{MemberRefusal, RULES_VERSION, Role},
    control::{Change, Kind, Position},
    limit::{
        CounterKey, Identity, Window,
        lease::{LeaseRequest, LeaseReturn},
        ledger::{Bounds, Definition, LeaseStatus, NodeSession, Refusal},
    },
};
use raft::eraftpb::MessageType;
use std::{collections::BTreeSet, sync::Arc};

#[test]
fn a_cluster_of_one_leads_at_once_and_its_quota_survives_a_restart() {
    let mut net = Net::new(1 << 20);
    net.settle();
    assert_eq!(net.leader(), Some(1));
    let session = net.session(1, 1, 10);
    assert_eq!(granted(net.lease(1, session, 4)).granted_total, 4);
    net.kill(1);
    net.start(1);
    net.settle();
    let hash = net.replica(1).machine().hash();
    // A repeated request returns what was granted, not more.
    assert_eq!(granted(net.lease(1, session, 4)).granted_total, 4);
    let renewed = net.session(1, 2, 10);
    assert!(matches!(
        net.lease(1, renewed, 7),
        Some(Response::Lease {
            verdict: Err(Refusal::Exhausted(_)),
            ..
        })
    ));
    assert_ne!(net.replica(1).machine().hash(), hash);
}

#[test]
fn three_voters_go_on_when_the_leader_dies_and_grant_nothing_twice() {
    let mut net = Net::grown(3, 1 << 20);
    let session = net.session(1, 1, 10);
    assert_eq!(granted(net.lease(1, session, 6)).granted_total, 6);
    let former = net.leader().unwrap();
    net.kill(former);
    net.run(3_000);
    let leader = net.leader().unwrap();
    assert_ne!(leader, former);
    assert_eq!(granted(net.lease(1, session, 6)).granted_total, 6);
    let other = net.session(2, 1, 10);
    let refused = net.lease(2, other, 5);
    assert!(
        matches!(
            refused,
            Some(Response::Lease {
                verdict: Err(Refusal::Exhausted(LeaseStatus { remaining: 4, .. })),
                ..
            })
        ),
        "{refused:?}"
    );
    net.start(former);
    net.run(2_000);
    net.assert_agreed();
}

#[test]
fn a_lease_client_counts_as_heard_between_its_questions_and_a_silent_one_does_not() {
    let mut net = Net::grown(3, 1 << 20);
    net.join(9, Role::Client);
    let received = |net: &mut Net| {
        let members = net.status().members;
        members.iter().find(|m| m.node.0 == 9).unwrap().reachable
    };
    for _ in 0..3 {
        let leader = net.leader().unwrap();
        let have = Position::default();
        net.request(leader, 9, Request::Fresh { have });
        assert!(received(&mut net));
        net.run(1_500);
        assert!(received(&mut net));
    }
    net.run(2_000);
    assert!(!received(&mut net));
}

#[test]
fn a_voter_that_restarts_stands_for_election_once_it_knows_its_peers() {
    // One voter whose log has a learner, and three whose first snapshot has one voter.
    let mut alone = Net::new(1 << 20);
    alone.settle();
    alone.join(2, Role::Voter);
    alone.run(1_000);
    alone.kill(1);
    alone.start(1);
    alone.settle();
    assert_eq!(alone.leader(), Some(1));
    let mut net = Net::grown(3, 1 << 20);
    for node in 1..=3 {
        net.kill(node);
    }
    net.start(1);
    net.settle();
    assert_eq!(
        (
            net.leader(),
            net.replica(1).machine().configuration().voters.len()
        ),
        (None, 3)
    );
}

#[test]
fn a_leader_without_a_quorum_answers_nobody_and_steps_down() {
    let mut net = Net::grown(3, 1 << 20);
    let session = net.session(1, 1, 10);
    let former = net.leader().unwrap();
    let request = Request::Lease {
        session,
        request: lease_request(1, 1, 0),
    };
    net.cut.insert(former);
    assert_eq!(net.request(former, 1, request.clone()), None);
    let queued = net.ids;
    let fresh = Request::Fresh {
        have: Position::default(),
    };
    assert_eq!(
        net.request(former, 1, fresh),
        None,
        "it may be another's word by now"
    );
    net.run(3_000);
    let responses = &net.nodes[&former].responses;
    assert_eq!(responses.get(&queued), Some(&Response::Unknown));
    assert!(matches!(
        responses.get(&(queued + 1)),
        Some(Response::NotLeader { .. })
    ));
    assert!(net.leader().is_some());
    net.cut.clear();
    net.run(2_000);
    let response = net.request(former, 1, request);
    assert_eq!(
        response,
        Some(Response::NotLeader {
            leader: net.leader().map(NodeId)
        })
    );
    net.assert_agreed();
}

#[test]
fn a_voter_that_was_away_for_long_catches_up_by_a_snapshot() {
    let mut net = Net::grown(3, 20_000);
    let away = (1..=3).find(|node| Some(*node) != net.leader()).unwrap();
    net.kill(away);
    for number in 0..30 {
        net.operate(document(&format!("policy {number}"), 2_000));
    }
    net.run(1_000);
    let before = net.snapshots;
    net.start(away);
    net.run(2_000);
    assert!(net.snapshots > before);
    net.assert_agreed();
    let leader = net.leader().unwrap();
    assert!(net.replica(leader).figures(net.now(leader)).log_bytes < 60_000);
    // The snapshot that it installed is on its disk.
    net.kill(away);
    net.start(away);
    net.run(1_000);
    net.assert_agreed();
}

#[test]
fn a_log_that_grows_slowly_is_shortened_long_before_its_bound() {
    let mut net = Net::grown(3, 64 << 20);
    let away = (1..=3).find(|node| Some(*node) != net.leader()).unwrap();
    let before = net.snapshots;
    for minute in 0..10 {
        // It misses a shortening of the log, but less than a minute.
        net.run(30_000);
        net.kill(away);
        for _ in 0..50 {
            net.operate(document("policy", 2_000));
        }
        net.run(30_000);
        net.start(away);
        net.run(1_000);
        let leader = net.leader().unwrap();
        let bytes = net.replica(leader).figures(net.now(leader)).log_bytes;
        assert!(bytes < 300_000, "{bytes} bytes after minute {minute}");
    }
    assert_eq!(net.snapshots, before, "it caught up from the log");
    net.assert_agreed();
}

#[test]
fn clusters_grow_to_five_and_shrink_to_three_and_one() {
    let mut net = Net::grown(3, 1 << 20);
    let voters = |net: &mut Net| {
        let leader = net.leader().unwrap();
        net.replica(leader).machine().configuration().voters.len()
    };
    net.join(4, Role::Voter);
    net.run(1_000);
    assert_eq!(voters(&mut net), 3, "one alone waits");
    assert!(
        net.status()
            .members
            .iter()
            .any(|m| m.node == NodeId(4) && m.learner)
    );
    net.join(5, Role::Voter);
    net.run(1_000);
    assert_eq!(voters(&mut net), 5);
    net.assert_agreed();
    // The leader is removed too, so it transfers leadership first.
    let former = net.leader().unwrap();
    let other = (1..=5).find(|node| *node != former).unwrap();
    let nodes = vec![NodeId(former), NodeId(other)];
    net.operate(Operate::Remove { nodes });
    net.run(3_000);
    assert_eq!(voters(&mut net), 3);
    let leader = net.leader().unwrap();
    assert!(leader != former && net.replica(leader).machine().is_removed(NodeId(former)));
    let hello = Request::Hello {
        nonce: 1,
        secret_check: 1,
        rules_max: RULES_VERSION,
    };
    assert_eq!(net.request(leader, former, hello), Some(Response::Removed));
    let rest: Vec<NodeId> = (1..=5)
        .filter(|n| ![former, other, leader].contains(n))
        .map(NodeId)
        .collect();
    let done = net.operate(Operate::Remove { nodes: rest });
    net.run(1_000);
    assert_eq!(voters(&mut net), 1);
    assert!(done.is_none(), "answered when it is carried out");
    let last = net.operate(Operate::Remove {
        nodes: vec![NodeId(leader)],
    });
    assert_eq!(
        last,
        Some(Response::Member(
            proto_ledger::command::MemberRefusal::LastVoter
        ))
    );
    net.session(leader, 9, 5);
}

#[test]
fn a_leader_that_an_entry_takes_out_lays_leadership_down() {
    let mut net = Net::grown(3, 1 << 20);
    let former = net.leader().unwrap();
    // As if it had inherited the last entry of a change from an earlier leader.
    let change = Step::RemoveLearner(NodeId(former)).entry().unwrap();
    net.with(former, |replica| {
        replica
            .raft
            .propose_conf_change(Vec::new(), change)
            .unwrap();
    });
    net.settle();
    assert!(!net.replica(former).leads());
    net.run(2_000);
    let leader = net.leader().unwrap();
    assert_ne!(leader, former);
    net.session(leader, 9, 5);
}

#[test]
fn a_dead_voter_is_replaced_in_one_change() {
    let mut net = Net::grown(3, 1 << 20);
    let dead = (1..=3).find(|node| Some(*node) != net.leader()).unwrap();
    net.kill(dead);
    net.join(4, Role::Voter);
    net.run(1_000);
    net.operate(Operate::Remove {
        nodes: vec![NodeId(dead)],
    });
    net.run(2_000);
    let leader = net.leader().unwrap();
    let voters = &net.replica(leader).machine().configuration().voters;
    assert!(voters.len() == 3 && voters.contains(&NodeId(4)) && !voters.contains(&NodeId(dead)));
    // Its log is too old to continue from.
    net.start(dead);
    net.run(2_000);
    assert_eq!(net.leader(), Some(leader));
}

#[test]
fn nobody_returns_quota_for_a_lease_client_whose_own_max_is_used_up() {
    let mut net = Net::grown(1, 1 << 20);
    net.join(8, Role::Client);
    let mine = net.session(1, 1, 10);
    let theirs = net.session(8, 1, 3);
    assert_eq!(granted(net.lease(1, mine, 3)).granted_total, 3);
    let refused = net.lease(8, theirs, 1);
    assert!(matches!(
        refused,
        Some(Response::Lease {
            verdict: Err(Refusal::Exhausted(_)),
            ..
        })
    ));
    assert_eq!(net.nodes[&1].pushes, []);
}

#[test]
fn holders_are_recalled_and_those_who_were_refused_hear_when_there_is_more() {
    let mut net = Net::grown(1, 1 << 20);
    net.join(8, Role::Client);
    let mine = net.session(1, 1, 10);
    let theirs = net.session(8, 1, 10);
    assert_eq!(granted(net.lease(1, mine, 10)).granted_total, 10);
    let window = Window::Duration(3_600_000).id(T0);
    net.lease(8, theirs, 1);
    net.lease(8, theirs, 1);
    let recall = Push::RecallOf {
        session: mine,
        identity: LIMIT,
        key: KEY,
        window,
        granted_total: 10,
    };
    assert_eq!(net.nodes[&1].pushes, [(NodeId(1), recall)], "once in 20 ms");
    net.nodes.get_mut(&1).unwrap().pushes.clear();
    let back = LeaseReturn {
        key: KEY,
        window,
        returned_total: 3,
    };
    let returned = Request::Return {
        session: mine,
        returns: vec![back],
        close_session: false,
    };
    net.request(1, 1, returned);
    let pushes = &net.nodes[&1].pushes;
    assert!(
        matches!(pushes[..], [(NodeId(8), Push::Renewed { key: KEY, .. })]),
        "{pushes:?}"
    );
    // A call that needs many units at once gets priority for a moment.
    assert!(matches!(
        net.lease(8, theirs, 5),
        Some(Response::Lease {
            verdict: Err(_),
            ..
        })
    ));
    assert_eq!(net.lease(1, mine, 12), None, "held back");
    let deadline_ns = net.replica(1).deadline_ns().unwrap();
    assert_eq!(deadline_ns, net.now(1).boot_ns + 50_000_000);
    net.run(100);
    let held = net.ids;
    assert!(net.nodes[&1].responses.contains_key(&held));
}

#[test]
fn strangers_other_peoples_sessions_and_clients_that_operate_are_forbidden() {
    let mut net = Net::grown(1, 1 << 20);
    net.join(8, Role::Client);
    let session = net.session(1, 1, 10);
    let lease = Request::Lease {
        session,
        request: lease_request(1, 1, 0),
    };
    assert_eq!(net.request(1, 8, lease.clone()), Some(Response::Forbidden));
    assert_eq!(net.request(1, 99, lease), Some(Response::Forbidden));
    let key = KEY;
    let reset = Request::Operate(Operate::Reset { key });
    assert_eq!(net.request(1, 8, reset), Some(Response::Forbidden));
    let unknown = Request::Return {
        session: NodeSession(77),
        returns: Vec::new(),
        close_session: true,
    };
    assert_eq!(
        net.request(1, 8, unknown),
        Some(Response::Refused(Refusal::UnknownSession))
    );
    let join = Operate::Join {
        token: [1; 32],
        node: NodeId(9),
        name: "nine".to_owned(),
        address: String::new(),
        role: Role::Client,
    };
    let refused = Response::Member(proto_ledger::command::MemberRefusal::Token);
    assert_eq!(net.operate(join), Some(refused));
}

#[test]
fn rules_wait_for_every_voter_and_a_node_stops_at_rules_it_does_not_know() {
    let mut net = Net::grown(1, 1 << 20);
    let refused = Response::Member(proto_ledger::command::MemberRefusal::Rules);
    let next = RULES_VERSION + 1;
    assert_eq!(net.operate(Operate::Rules { version: next }), Some(refused));
    let hello = Request::Hello {
        nonce: 1,
        secret_check: 1,
        rules_max: next,
    };
    net.request(1, 1, hello);
    net.operate(Operate::Rules { version: next });
    let stop = net.nodes[&1].stopped.clone();
    assert!(
        matches!(
            stop,
            Some(Stop::Entry {
                error: machine::MachineError::Rules(version),
                ..
            }) if version == next
        ),
        "{stop:?}"
    );
}

#[test]
fn the_last_voter_that_is_upgraded_brings_the_new_rules() {
    let mut net = Net::grown(3, 1 << 20);
    net.rules_max = RULES_VERSION + 1;
    for node in 1..=3 {
        assert_eq!(net.status().rules_version, RULES_VERSION);
        net.kill(node);
        net.run(3_000);
        net.start(node);
        net.run(3_000);
        let hello = Request::Hello {
            nonce: 9,
            secret_check: 1,
            rules_max: RULES_VERSION + 1,
        };
        let leader = net.leader().unwrap();
        net.request(leader, node, hello);
        net.run(3_000);
    }
    assert_eq!(net.status().rules_version, RULES_VERSION + 1);
    net.assert_agreed();
}

#[test]
fn a_cluster_of_old_rules_can_be_inspected_but_serves_only_once_its_last_voter_is_new() {
    let machine = Machine::new_cluster(CLUSTER, Bounds::default(), NodeId(1), "one", "one:1");
    let mut net = Net::of(machine.with_rules(RULES_MIN - 1), 1 << 20);
    net.run(1_000);
    let have = Default::default();
    let refused = Response::Member(MemberRefusal::Rules);
    assert_eq!(net.request(1, 1, Request::Fresh { have }), Some(refused));
    assert_eq!(net.status().rules_version, RULES_MIN - 1);
    let hello = Request::Hello {
        nonce: 2,
        secret_check: 1,
        rules_max: RULES_VERSION,
    };
    net.request(1, 1, hello);
    net.run(3_000);
    let fresh = net.request(1, 1, Request::Fresh { have });
    assert!(matches!(fresh, Some(Response::Fresh { .. })), "{fresh:?}");
}

#[test]
fn a_node_of_old_rules_gets_neither_a_session_nor_grants_until_it_is_upgraded() {
    let mut net = Net::grown(1, 1 << 20);
    for (nonce, rules_max) in [(1, RULES_MIN - 1), (2, RULES_MIN), (3, RULES_MIN + 1)] {
        let hello = Request::Hello {
            nonce,
            secret_check: 1,
            rules_max,
        };
        let have = Default::default();
        for request in [hello, Request::Fresh { have }] {
            let is_refused =
                net.request(1, 1, request) == Some(Response::Member(MemberRefusal::Rules));
            // This cluster has left the rules of the last release behind.
            assert_eq!(is_refused, rules_max <= RULES_MIN);
        }
        assert_eq!(net.status().members[0].rules_max, rules_max);
    }
}

#[test]
fn states_are_compared_and_one_that_differs_from_the_majority_stops() {
    let mut net = Net::grown(3, 1 << 30);
    let odd = (1..=3).find(|node| Some(*node) != net.leader()).unwrap();
    let on = net.nodes.get_mut(&odd).unwrap();
    on.replica.as_mut().unwrap().machine.apply_empty(5);
    let hello = |nonce| Request::Hello {
        nonce,
        secret_check: 1,
        rules_max: RULES_VERSION,
    };
    let leader = net.leader().unwrap();
    // Each odd nonce replaces a session.
    for nonce in 1..=HASH_EVERY + 20 {
        net.request(leader, leader, hello(nonce));
        if nonce == 10 {
            let replica = net.nodes.get_mut(&odd).unwrap().replica.as_mut().unwrap();
            let batch = proto_ledger::command::Batch {
                now_ms: T0 + 3_600_000_000,
                rules_version: 1,
                commands: Vec::new(),
            };
            replica.machine.apply(0, &batch).unwrap();
        }
    }
    let stopped: Vec<u64> = net
        .nodes
        .iter()
        .filter(|(_, on)| on.stopped.is_some())
        .map(|(n, _)| *n)
        .collect();
    assert_eq!(stopped, [odd]);
    assert_eq!(
        net.nodes[&odd].stopped,
        Some(Stop::Diverged { index: HASH_EVERY })
    );
}

#[test]
fn a_clock_that_is_far_off_waits_for_the_operator() {
    let mut net = Net::grown(1, 1 << 20);
    let session = net.session(1, 1, 10);
    net.kill(1);
    net.wall_off_ms.insert(1, -7_200_000);
    net.start(1);
    net.settle();
    assert_eq!(net.lease(1, session, 1), Some(Response::Unknown));
    assert!(net.status().clock_problem.is_some());
    let done = net.operate(Operate::AcceptClock);
    assert!(matches!(done, Some(Response::Done { .. })), "{done:?}");
    assert_eq!(net.status().clock_problem, None);
    assert!(net.status().now_ms < T0);
    let renewed = net.session(1, 2, 10);
    assert!(matches!(
        net.lease(1, renewed, 1),
        Some(Response::Lease { .. })
    ));
}

#[test]
fn a_voter_whose_clock_is_off_does_not_stand() {
    let mut net = Net::grown(3, 1 << 20);
    let former = net.leader().unwrap();
    let off = (1..=3).find(|node| *node != former).unwrap();
    net.wall_off_ms.insert(off, 900);
    net.run(2_000);
    let sees = net.replica(off).figures(net.now(off)).clock_offset_ms;
    assert!((850..=950).contains(&sees), "{sees}");
    net.with(former, Replica::resign);
    for _ in 0..5 {
        net.run(1_000);
        assert_ne!(net.replica(off).elections, 99);
    }
    // With one other voter left, the two clocks are 0.9 s apart and both within half a second of the median.
    let other = (1..=3)
        .find(|node| *node != former && *node != off)
        .unwrap();
    net.wall_off_ms.insert(off, 2_000);
    net.kill(former);
    net.run(4_000);
    assert!(net.leader().is_none_or(|leader| leader == other));
    net.run(6_000);
    assert_eq!(
        net.leader(),
        Some(other),
        "the one nearest to the cluster's time"
    );
}

#[test]
fn time_goes_on_and_dead_sessions_end_while_somebody_looks() {
    let mut net = Net::grown(1, 1 << 20);
    net.join(8, Role::Client);
    net.session(8, 1, 10);
    let fresh = Request::Fresh {
        have: Position::default(),
    };
    for _ in 0..65 {
        net.run(10_000);
        let response = net.request(1, 1, fresh.clone());
        assert!(
            matches!(response, Some(Response::Fresh { .. })),
            "{response:?}"
        );
    }
    assert_eq!(net.status().now_ms, T0 + net.ms);
    let machine = net.replica(1).machine();
    assert_eq!(machine.ledger().session_of(NodeId(8)), None);
}

#[test]
fn whatever_peers_send_is_survived() {
    let mut net = Net::grown(3, 1 << 20);
    let follower = (1..=3).find(|node| Some(*node) != net.leader()).unwrap();
    let leader = net.leader().unwrap();
    let mut rng = crate::rng::Rng::new(5);
    for round in 0..20_000 {
        let mut message = Message::default();
        let kinds = [
            MessageType::MsgHup,
            MessageType::MsgBeat,
            MessageType::MsgPropose,
            MessageType::MsgAppend,
            MessageType::MsgAppendResponse,
            MessageType::MsgRequestVote,
            MessageType::MsgRequestVoteResponse,
            MessageType::MsgSnapshot,
            MessageType::MsgHeartbeatResponse,
            MessageType::MsgUnreachable,
            MessageType::MsgSnapStatus,
            MessageType::MsgTransferLeader,
            MessageType::MsgTimeoutNow,
            MessageType::MsgReadIndex,
            MessageType::MsgReadIndexResp,
            MessageType::MsgRequestPreVote,
            MessageType::MsgRequestPreVoteResponse,
        ];
        message.set_msg_type(kinds[rng.below(kinds.len() as u64) as usize]);
        let to = if rng.below(2) == 0 { leader } else { follower };
        let any = |rng: &mut crate::rng::Rng| match rng.below(4) {
            0 => rng.below(4),
            1 => u64::MAX - rng.below(2),
            _ => rng.below(40),
        };
        message.to = to;
        message.from = 1 + rng.below(4);
        message.term = any(&mut rng).min(40);
        message.log_term = any(&mut rng);
        message.index = any(&mut rng);
        message.reject = rng.below(2) == 0;
        message.reject_hint = any(&mut rng);
        message.commit = any(&mut rng);
        message.commit_term = any(&mut rng);
        for _ in 0..rng.below(3) {
            let entry = Entry {
                index: any(&mut rng),
                term: any(&mut rng),
                data: vec![rng.next_u64() as u8; rng.below(9) as usize].into(),
                ..Entry::default()
            };
            // Consecutive entries would be accepted, because a voter is trusted with the log.
            if entry.index != message.index.wrapping_add(1) {
                message.mut_entries().push(entry);
            }
        }
        let now = net.now(to);
        net.with(to, |replica| replica.step(message, now));
        if round % 500 == 0 {
            net.run(TICK_MS);
        }
    }
}

#[test]
fn entries_hold_batches_in_the_codecs_bytes() {
    let mut net = Net::new(1 << 20);
    net.settle();
    net.session(1, 1, 10);
    let batches: Vec<_> = net.nodes[&1]
        .disk
        .entries
        .values()
        .filter(|entry| !entry.data.is_empty())
        .map(|entry| codec::decode_batch(&entry.data).unwrap())
        .collect();
    assert_eq!(batches.len(), 2);
    assert!(batches.iter().all(|batch| batch.now_ms >= T0));
}

#[test]
fn a_leader_whose_clock_leaps_hands_on_to_one_whose_clock_is_believed() {
    let mut net = Net::grown(3, 1 << 20);
    let session = net.session(1, 1, 10);
    net.run(2_000);
    let former = net.leader().unwrap();
    // A voter's clock leaps just after it has accepted an invitation.
    let off = (1..=3).find(|node| *node != former).unwrap();
    net.with(off, |replica| {
        let mut invitation = Message::default();
        invitation.set_msg_type(MessageType::MsgTimeoutNow);
        invitation.from = former;
        invitation.term = replica.raft.raft.term;
        replica.raft.step(invitation).unwrap();
    });
    net.wall_off_ms.insert(off, 7_200_000);
    net.settle();
    assert_eq!(net.leader(), Some(off));
    assert_eq!(net.lease(1, session, 1), Some(Response::Unknown));
    net.run(3_000);
    assert_ne!(net.leader(), Some(off));
    granted(net.lease(1, session, 1));
    assert!(net.status().now_ms < T0 + 3_600_000);
}

#[test]
fn nothing_is_stamped_between_a_set_clock_and_its_taking_effect() {
    let mut net = Net::grown(1, 1 << 20);
    let session = net.session(1, 1, 10);
    net.run(1_000);
    net.wall_off_ms.insert(1, -600_000);
    let now = net.now(1);
    let lease = Request::Lease {
        session,
        request: lease_request(1, 1, 0),
    };
    net.with(1, |replica| {
        replica.handle_request(NodeId(1), 901, Request::Operate(Operate::AcceptClock), now);
        replica.handle_request(NodeId(1), 902, lease, now);
    });
    net.settle();
    assert!(net.nodes[&1].responses.contains_key(&902));
    assert!(net.status().now_ms <= now.unix_ms + 1_000);
}

#[cfg(feature = "faults")]
#[test]
fn the_planted_faults_do_what_they_are_called() {
    use proto_ledger::faults::{Fault, Faults};
    let lease = |session| Request::Lease {
        session,
        request: lease_request(1, 1, 0),
    };
    for (planted, is_granted) in [
        (Faults::default(), false),
        (Fault::GrantBeforeCommit.into(), true),
    ] {
        let mut net = Net::grown(3, 1 << 20);
        let session = net.session(1, 1, 10);
        let leader = net.leader().unwrap();
        net.with(leader, |replica| replica.settings.faults = planted);
        net.cut.insert(leader);
        assert_eq!(net.request(leader, 1, lease(session)).is_some(), is_granted);
    }
    for (planted, is_granted) in [
        (Faults::default(), false),
        (Fault::AcknowledgeBeforeFsync.into(), true),
    ] {
        let mut net = Net::grown(1, 1 << 20);
        let session = net.session(1, 1, 10);
        net.with(1, |replica| replica.settings.faults = planted);
        let now = net.now(1);
        let replica = net.nodes.get_mut(&1).unwrap().replica.as_mut().unwrap();
        replica.handle_request(NodeId(1), 901, lease(session), now);
        let mut answered = false;
        // The disk never completes a write.
        while let Some(effects) = replica.poll(now) {
            answered |= !effects.responses.is_empty();
        }
        assert_eq!(answered, is_granted);
    }
}
