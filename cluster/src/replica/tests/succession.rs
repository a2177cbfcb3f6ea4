//! A leader hands leadership over.

use super::*;

/// Runs the cluster until another voter leads, for at most as many ticks. Returns whether one does.
fn is_succeeded(net: &mut Net, former: u64, ticks: u64) -> bool {
    (0..ticks).any(|_| {
        net.run(TICK_MS);
        net.leader().is_some_and(|leader| leader != former)
    })
}

#[test]
fn a_successor_that_is_writing_leads_as_soon_as_the_write_is_on_disk() {
    let mut net = Net::grown(3, 1 << 20);
    let former = net.leader().unwrap();
    let successor = (1..=3).find(|node| *node != former).unwrap();
    net.slow_disks = BTreeSet::from([successor]);
    net.operate(document("policy", 100));
    // It has acknowledged the entry, and still writes that it is committed.
    net.run(TICK_MS);
    assert!(net.nodes[&successor].is_writing());
    net.with(former, |replica| replica.raft.transfer_leader(successor));
    net.settle();
    assert_eq!(net.leader(), Some(former));
    // Less than an election timeout: nobody stands without an invitation.
    assert!(is_succeeded(&mut net, former, 6));
    assert_eq!(net.leader(), Some(successor));
}

#[test]
fn a_candidate_with_a_slow_disk_has_a_whole_timeout_for_the_replies() {
    let mut net = Net::grown(3, 1 << 20);
    let former = net.leader().unwrap();
    let successor = (1..=3).find(|node| *node != former).unwrap();
    net.slow_disks = BTreeSet::from([successor]);
    net.with(former, |replica| replica.raft.transfer_leader(successor));
    net.settle();
    let now = net.now(successor);
    net.with(successor, |replica| {
        (0..20).for_each(|_| replica.tick(now));
        replica.persisted(replica.issued, now);
        (0..8).for_each(|_| replica.tick(now));
        assert_eq!(replica.raft.raft.state, StateRole::Candidate);
    });
}

#[test]
fn a_leader_that_resigns_repeats_an_invitation_that_was_lost() {
    let mut net = Net::grown(3, 1 << 20);
    let former = net.leader().unwrap();
    net.cut.insert(former);
    net.with(former, Replica::resign);
    net.settle();
    net.cut.clear();
    assert_eq!(net.leader(), Some(former));
    assert!(is_succeeded(&mut net, former, 2));
}

#[test]
fn a_leader_that_resigned_does_not_stand_again() {
    let mut net = Net::grown(3, 1 << 20);
    let former = net.leader().unwrap();
    net.cut.insert(former);
    net.with(former, Replica::resign);
    // It steps down without a majority, and then hears of no leader for several election timeouts.
    net.run(100 * TICK_MS);
    assert_eq!(net.replica(former).raft.raft.state, StateRole::Follower);
}

#[test]
fn a_voter_whose_disk_is_recovering_helps_to_replace_a_failing_leader_and_is_not_invited() {
    let mut net = Net::grown(3, 1 << 20);
    let former = net.leader().unwrap();
    let recovering = (1..=3).rfind(|node| *node != former).unwrap();
    // The disk never reports a write with this number.
    let hang = |replica: &mut Replica| replica.disks.own.issued(u64::MAX, true);
    net.with(recovering, hang);
    net.run(4_000);
    net.with(recovering, |replica| replica.disks.own.persisted(u64::MAX));
    net.with(former, hang);
    assert!(is_succeeded(&mut net, former, 5_000 / TICK_MS));
    let leader = net.leader().unwrap();
    assert_ne!(leader, recovering);
    assert!(net.replica(leader).disks.is_failing(NodeId(recovering)));
}

/// Runs the cluster for this long, in which that voter must never lead.
fn run_without_leader(net: &mut Net, barred: u64, ms: u64) {
    for _ in 0..ms / TICK_MS {
        net.run(TICK_MS);
        assert_ne!(net.leader(), Some(barred));
    }
}

#[test]
fn no_handover_goes_to_a_voter_whose_clock_is_wrong() {
    let resign = |net: &mut Net, leader| net.with(leader, Replica::resign);
    let hang_disk = |net: &mut Net, leader| {
        net.with(leader, |replica| replica.disks.own.issued(u64::MAX, true));
    };
    let remove = |net: &mut Net, leader| {
        let nodes = vec![NodeId(leader)];
        net.operate(Operate::Remove { nodes });
    };
    type Reason<'r> = &'r dyn Fn(&mut Net, u64);
    let reasons: [Reason<'_>; 3] = [&resign, &hang_disk, &remove];
    for (number, reason) in reasons.into_iter().enumerate() {
        for (wrong, right) in [(2, 3), (3, 2)] {
            for off_ms in [600_000, -900] {
                let mut net = Net::grown(3, 1 << 20);
                assert_eq!(net.leader(), Some(1));
                net.wall_off_ms.insert(wrong, off_ms);
                net.run(2_000);
                reason(&mut net, 1);
                run_without_leader(&mut net, wrong, 5_000);
                assert_eq!(net.leader(), Some(right), "reason {number}");
            }
        }
    }
}

/// The leader may be of an earlier release, or may have read the clock before it was set.
#[test]
fn a_voter_whose_clock_is_wrong_declines_an_invitation_also_just_after_its_start() {
    for has_restarted in [false, true] {
        let mut net = Net::grown(3, 1 << 20);
        net.run(2_000);
        net.wall_off_ms.insert(2, 600_000);
        if has_restarted {
            net.kill(2);
            net.start(2);
            let heartbeat = |replica: &mut Replica| replica.raft.ping();
            net.with(1, heartbeat);
            net.settle();
        }
        net.with(1, |replica| replica.raft.transfer_leader(2));
        net.settle();
        run_without_leader(&mut net, 2, 3_000);
        assert_eq!(net.leader(), Some(1));
    }
}

#[test]
fn a_leader_does_not_hand_over_to_the_only_other_voter_that_runs_if_their_clocks_differ() {
    let mut net = Net::grown(3, 1 << 20);
    net.kill(3);
    net.wall_off_ms.insert(2, 600_000);
    net.run(4_000);
    net.with(1, Replica::resign);
    run_without_leader(&mut net, 2, 3_000);
}

#[test]
fn a_voter_that_has_read_no_other_clock_does_not_stand() {
    let mut net = Net::grown(3, 1 << 20);
    net.kill(2);
    net.cut.insert(2);
    net.start(2);
    net.run(4_000);
    assert_eq!(net.replica(2).raft.raft.state, StateRole::Follower);
}
