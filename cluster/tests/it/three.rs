//! Three voters and a lease client: they join over QUIC, agree, fail and recover.

use crate::harness::{
    Node, PATIENCE, eventually, lease_eventually, lease_request, run, three_voters,
};
use cluster::{
    handle::{Error, OperateResult},
    wire::{Counters, Operate, Status},
};
use cluster_platform::clock;
use proto_ledger::{
    command::{NodeId, Role},
    control::{Change, Kind},
    limit::{CounterKey, ledger::Refusal},
};

/// Leases units, and returns how many are left.
async fn lease(node: &Node, key: u128, units: u64) -> Result<u64, Refusal> {
    let status = lease_eventually(node.handle(), key, units).await?;
    Ok(status.remaining)
}

async fn status(node: &Node) -> Status {
    eventually(async || node.handle().status().await.ok()).await
}

fn index_of(nodes: &[Node], id: NodeId) -> usize {
    nodes.iter().position(|node| node.id() == id).unwrap()
}

#[test]
fn one_limit_holds_over_three_voters_and_a_lease_client_whoever_leads() {
    run(async {
        let mut nodes = three_voters().await;
        let client = Node::join("d", Role::Client, &nodes[2]).await;
        assert_eq!(lease(&nodes[1], 1, 3).await, Ok(7));
        assert_eq!(lease(&client, 1, 2).await, Ok(5));
        let leader = index_of(&nodes, status(&client).await.leader);
        nodes[leader].stop().await;
        let began = clock::instant();
        assert_eq!(lease(&client, 2, 1).await, Ok(9));
        eprintln!(
            "a lease {:?} after the leader was gone",
            clock::since(began)
        );
        let others: Vec<usize> = (0..3).filter(|other| *other != leader).collect();
        // A node without any quota is granted the earlier 2 units again, and 4 of the remaining 5.
        assert_eq!(lease(&client, 1, 6).await, Ok(1));
        assert_eq!(lease(&client, 1, 8).await.ok(), None, "one is left");
        // The stopped voter catches up, so that another one can be stopped.
        nodes[leader].start();
        let committed = status(&nodes[others[0]]).await.committed;
        eventually(async || {
            let local = nodes[leader].handle().local();
            (local.applied >= committed).then_some(())
        })
        .await;
        nodes[others[0]].stop().await;
        assert_eq!(lease(&client, 2, 2).await, Ok(8));
        let (rows, ..) = eventually(async || {
            let counters = Counters {
                key: Some(CounterKey(1)),
                most: 1,
                ..Counters::default()
            };
            client.handle().counters(counters).await.ok()
        })
        .await;
        assert_eq!((rows[0].used, rows[0].max), (9, 10));
        // Without a majority, no request is refused because of a limit.
        nodes[others[1]].stop().await;
        let session = client.handle().wait_for_session(PATIENCE).await;
        if let Ok(session) = session {
            let reply = client.handle().lease(session, lease_request(3, 1)).await;
            assert_eq!(reply.err(), Some(Error::Unreachable));
        }
        client.handle().shutdown().await;
        nodes[leader].stop().await;
    });
}

#[test]
fn what_is_put_into_the_cluster_is_heard_by_all_and_a_removed_node_by_none() {
    run(async {
        let [mut a, mut b, mut c] = three_voters().await;
        let client = Node::join("d", Role::Client, &a).await;
        let change = Change {
            kind: Kind::Policy,
            name: "images".to_owned(),
            body: Some(b"version: 1".as_slice().into()),
            expect: None,
            by: "test".to_owned(),
        };
        let operate = Operate::Control(change);
        eventually(async || b.handle().operate(operate.clone()).await.ok()).await;
        for node in [&a, &b, &c, &client] {
            eventually(async || {
                let control = node.handle().control().borrow().clone();
                control.get(Kind::Policy, "images").map(drop)
            })
            .await;
        }
        // A lease client may not make an operator's writes.
        let denied = client.handle().operate(operate.clone()).await;
        assert_eq!(denied, Err(Error::Forbidden));

        let gone = client.handle().node();
        let remove = Operate::Remove { nodes: vec![gone] };
        eventually(async || a.handle().operate(remove.clone()).await.ok()).await;
        eventually(async || match client.handle().status().await {
            Err(_) => Some(()),
            Ok(_) => None,
        })
        .await;
        let members = status(&b).await.members;
        assert!(members.iter().all(|member| member.node != gone));
        client.handle().shutdown().await;
        for node in [&mut a, &mut b, &mut c] {
            node.stop().await;
        }
    });
}

#[test]
fn a_leader_can_be_removed_through_any_voter_and_itself() {
    run(async {
        for through_itself in [false, true] {
            let mut nodes = three_voters().await;
            let leader = index_of(&nodes, status(&nodes[0]).await.leader);
            let through = if through_itself {
                leader
            } else {
                (leader + 1) % 3
            };
            let gone = nodes[leader].id();
            let remove = Operate::Remove { nodes: vec![gone] };
            let removed = nodes[through].handle().operate(remove).await;
            assert_eq!(
                removed,
                Ok(OperateResult::Done),
                "through itself: {through_itself}"
            );
            let members = status(&nodes[(leader + 1) % 3]).await.members;
            assert!(members.iter().all(|member| member.node != gone));
            for node in &mut nodes {
                node.stop().await;
            }
        }
    });
}

#[test]
fn a_voter_that_was_away_while_the_log_was_shortened_gets_the_state_in_chunks() {
    run(async {
        let mut nodes = three_voters().await;
        let leader = index_of(&nodes, status(&nodes[0]).await.leader);
        let away = (leader + 1) % 3;
        nodes[away].stop().await;
        // 6 MiB of documents, so that the log is compacted and a snapshot needed.
        for number in 0..48 {
            let change = Change {
                kind: Kind::Policy,
                name: format!("p{number}"),
                body: Some(vec![number; 128 << 10].into()),
                expect: None,
                by: "test".to_owned(),
            };
            let operate = Operate::Control(change);
            let handle = nodes[leader].handle();
            eventually(async || handle.operate(operate.clone()).await.ok()).await;
        }
        let committed = status(&nodes[leader]).await.committed;
        nodes[away].start();
        eventually(async || {
            let local = nodes[away].handle().local();
            (local.applied >= committed).then_some(())
        })
        .await;
        let control = eventually(async || {
            let control = nodes[away].handle().control().borrow().clone();
            control
                .get(Kind::Policy, "p47")
                .is_some()
                .then_some(control)
        })
        .await;
        for number in 0..48 {
            let found = control.get(Kind::Policy, &format!("p{number}")).unwrap();
            assert!(
                found
                    .body
                    .as_deref()
                    .unwrap()
                    .iter()
                    .all(|byte| *byte == number)
            );
        }
        let states = std::fs::read_dir(nodes[away].dir.path().join("snapshots")).unwrap();
        let largest = states
            .map(|file| file.unwrap().metadata().unwrap().len())
            .max();
        assert!(
            largest.unwrap() > 1 << 20,
            "it came as a state: {largest:?}"
        );
        for node in &mut nodes {
            node.stop().await;
        }
    });
}
