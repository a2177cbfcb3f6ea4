//! A removal is judged by the voters that it leaves, and one that is pending can be cancelled.

use super::*;

const NO_MAJORITY: Response = Response::Member(MemberRefusal::NoMajority);

fn ids(nodes: &[u64]) -> Vec<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

/// Node 1 leads, and all voters have announced the newest rules.
fn cluster(voters: u64) -> Net {
    let mut net = Net::grown(voters, 1 << 20);
    for node in 1..=voters {
        net.session(node, 1, 10);
    }
    assert_eq!(net.leader(), Some(1));
    net
}

/// Hands node 1 a request, and returns its id. Nothing happens until the cluster runs.
fn begin(net: &mut Net, operate: Operate) -> u64 {
    net.ids += 1;
    let (id, now) = (net.ids, net.now(1));
    net.with(1, |replica| {
        replica.handle_request(NodeId(1), id, Request::Operate(operate), now)
    });
    id
}

fn begin_removal(net: &mut Net, nodes: &[u64]) -> u64 {
    begin(net, Operate::Remove { nodes: ids(nodes) })
}

fn response(net: &mut Net, id: u64) -> Option<Response> {
    net.run(2_000);
    net.nodes[&1].responses.get(&id).cloned()
}

fn remove(net: &mut Net, nodes: &[u64]) -> Option<Response> {
    let id = begin_removal(net, nodes);
    response(net, id)
}

fn cancel(net: &mut Net, nodes: &[u64]) -> Option<Response> {
    net.operate(Operate::CancelRemoval { nodes: ids(nodes) })
}

fn is_done(response: Option<Response>) -> bool {
    matches!(response, Some(Response::Done { .. }))
}

#[track_caller]
fn assert_settled_with(net: &mut Net, voters: &[u64]) {
    net.run(2_000);
    let machine = net.replica(net.leader().unwrap()).machine();
    let found: Vec<_> = machine.configuration().all_voters().into_iter().collect();
    assert_eq!(found, ids(voters));
    assert!(machine.members().all(|(_, entry)| !entry.leaving));
}

/// Runs until node 1 has applied that this node is leaving. The next tick would plan the change.
fn run_until_leaving(net: &mut Net, node: u64) {
    for _ in 0..10 {
        net.run(TICK_MS);
        let entry = net.replica(1).machine().member(NodeId(node));
        if entry.unwrap().leaving {
            return;
        }
    }
    panic!("the removal of {node} was not accepted");
}

#[test]
fn a_healthy_voter_is_not_removed_beside_a_dead_one_however_lately_that_has_died() {
    for dead_ms in [0, 200, 5_000] {
        for nodes in [&[1][..], &[2], &[1, 2]] {
            let mut net = cluster(3);
            net.kill(3);
            net.run(dead_ms);
            assert_eq!(remove(&mut net, nodes), Some(NO_MAJORITY), "{nodes:?}");
            net.start(3);
            assert_settled_with(&mut net, &[1, 2, 3]);
        }
    }
}

#[test]
fn a_dead_voter_is_removed_while_the_healthy_ones_are_a_majority() {
    let mut net = cluster(5);
    net.kill(4);
    net.kill(5);
    assert_eq!(remove(&mut net, &[2]), Some(NO_MAJORITY));
    assert!(is_done(remove(&mut net, &[5])));
    assert!(is_done(remove(&mut net, &[2])));
    assert_eq!(remove(&mut net, &[3]), Some(NO_MAJORITY));
    assert!(is_done(remove(&mut net, &[3, 4])));
    assert_settled_with(&mut net, &[1]);
}

#[test]
fn a_replacement_counts_only_while_it_is_reachable() {
    let mut net = cluster(3);
    net.join(4, Role::Voter);
    net.run(1_000);
    net.kill(3);
    net.kill(4);
    assert_eq!(remove(&mut net, &[2]), Some(NO_MAJORITY));
    net.start(4);
    assert!(is_done(remove(&mut net, &[2])));
    assert_settled_with(&mut net, &[1, 3, 4]);
}

#[test]
fn of_two_removals_at_once_the_second_is_judged_with_the_first() {
    let mut net = cluster(5);
    net.kill(5);
    let first = begin_removal(&mut net, &[2, 3]);
    let second = begin_removal(&mut net, &[4]);
    assert!(is_done(response(&mut net, first)));
    assert_eq!(response(&mut net, second), Some(NO_MAJORITY));
    assert_settled_with(&mut net, &[1, 4, 5]);
}

#[test]
fn a_refused_removal_of_several_nodes_removes_none() {
    let mut net = cluster(3);
    for (nodes, refusal) in [
        ([1, 2, 3], MemberRefusal::LastVoter),
        ([2, 3, 9], MemberRefusal::Unknown),
    ] {
        assert_eq!(remove(&mut net, &nodes), Some(Response::Member(refusal)));
        assert_settled_with(&mut net, &[1, 2, 3]);
    }
}

#[test]
fn a_removal_that_a_failure_has_held_up_counts_until_it_is_cancelled() {
    let mut net = cluster(3);
    net.kill(3);
    net.join(4, Role::Voter);
    // The replacement answers, but cannot catch up. Then it dies.
    net.slow_disks.insert(4);
    let pending = begin_removal(&mut net, &[2]);
    run_until_leaving(&mut net, 2);
    net.kill(4);
    assert_eq!(response(&mut net, pending), None);
    assert_eq!(remove(&mut net, &[1]), Some(NO_MAJORITY));

    assert!(is_done(cancel(&mut net, &[2])));
    let cancelled = Response::Member(MemberRefusal::Cancelled);
    assert_eq!(response(&mut net, pending), Some(cancelled));
    net.start(3);
    assert_settled_with(&mut net, &[1, 2, 3]);
    net.kill(2);
    net.run(1_000);
    assert!(is_done(remove(&mut net, &[2])));
    let departure = net.replica(1).machine().departures().next().unwrap();
    assert!(
        departure.may_serve,
        "it has not heard of its second removal"
    );
}

#[test]
fn a_cancellation_is_confirmed_only_if_the_voter_keeps_its_vote() {
    let mut confirmed = BTreeSet::new();
    for ticks in 0..12 {
        let mut net = cluster(3);
        net.slow_disks.extend([1, 2, 3]);
        begin_removal(&mut net, &[2]);
        run_until_leaving(&mut net, 2);
        net.run(ticks * TICK_MS);
        let id = begin(&mut net, Operate::CancelRemoval { nodes: ids(&[2]) });
        net.settle();
        let response = response(&mut net, id);
        let is_late = response == Some(Response::Member(MemberRefusal::TooLate));
        assert_ne!(is_late, is_done(response));
        assert_settled_with(&mut net, if is_late { &[1, 3] } else { &[1, 2, 3] });
        confirmed.insert(!is_late);
    }
    assert_eq!(confirmed.len(), 2, "both outcomes have occurred");
}
