//! Background work: returns, idle counters, pushes, sessions, and the end.

use super::*;
use cluster::wire::Push;
use daemon_base::clock;
use proto_ledger::limit::{
    Scope,
    ledger::{Counters, NodeSession},
};

/// Units that the ledger counts as used, by all nodes.
fn used(node: &Node, limit: &Arc<Limit>) -> u128 {
    let request = Counters {
        key: Some(charge(limit, 1).key),
        most: 1,
        ..Counters::default()
    };
    let rows = node.memory().read(|ledger| ledger.rows(&request).0);
    rows.first().map_or(0, |row| row.used)
}

/// Processes what is due, as the node's background task would, until no message is in flight.
pub(super) async fn advance(node: &Node, now: Now) {
    node.at(now);
    for _ in 0..3 {
        node.shared.process_due(now);
        node.settled().await;
    }
}

#[test]
fn an_idle_counter_keeps_its_lease_and_wakes_exactly() {
    run(async {
        let limit = Arc::new(with_key(1, 100));
        let node = node(&[&limit]).await;
        admit(&node, charge(&limit, 1), START).await.unwrap();
        assert_eq!(used(&node, &limit), 4);
        for ms in [100, 1_500, 3_000, 6_000] {
            advance(&node, later(ms)).await;
        }
        assert_eq!(used(&node, &limit), 4);
        assert_eq!((node.shared.counters.len(), node.shared.idle.len()), (0, 1));
        assert_eq!((node.len(), node.shared.timers.len()), (1, 0));
        // The idle counter is still known.
        assert_eq!(charged(&node, &limit, later(6_000)), 1);
        let shown = &node.show(&Filter::default(), later(6_000))[0];
        assert_eq!((shown.charged, &*shown.scope_value), (1, "grant-1"));
        let now = later(7_000);
        let leases = node.memory().leases();
        admit(&node, charge(&limit, 1), now).await.unwrap();
        assert_eq!(node.memory().leases(), leases);
        assert_eq!(admitted(&node, charge(&limit, 1), now).await.0, 98);
        assert_eq!(used(&node, &limit), 100);
        advance(&node, later(20_000)).await;
        node.sweep(later(60_000)).await;
        assert!(node.is_empty());
    });
}

#[test]
fn counters_at_rest_are_kept_until_the_ledger_was_heard_to_be_past_their_window() {
    run(async {
        let limit = Arc::new(with_key(1, 100));
        let node = node(&[&limit]).await;
        admit(&node, charge(&limit, 3), START).await.unwrap();
        for ms in [100, 1_500, 3_000, 6_000] {
            advance(&node, later(ms)).await;
        }
        assert_eq!(node.shared.idle.len(), 1);
        // The window is over by this node's clock, but the ledger has not confirmed it.
        node.memory().set_mode(LedgerMode::Lost);
        node.sweep(later(60_500)).await;
        assert_eq!(node.shared.idle.len(), 1);
        node.memory().set_mode(LedgerMode::Answers);
        node.sweep(later(60_600)).await;
        assert!(node.is_empty());
    });
}

#[test]
fn a_lease_is_renewed_after_its_window_and_dropped_when_the_calls_have_ended() {
    run(async {
        let limit = Arc::new(plain(1, 100));
        let node = node(&[&limit]).await;
        admit(&node, charge(&limit, 1), START).await.unwrap();
        for ms in [100, 6_000, 61_000] {
            advance(&node, later(ms)).await;
        }
        let leases = node.memory().leases();
        admit(&node, charge(&limit, 1), later(70_000))
            .await
            .unwrap();
        assert_eq!(node.memory().leases(), leases);
        for minutes in 2..6 {
            advance(&node, later(minutes * 60_000 + 1_000)).await;
            node.sweep(later(minutes * 60_000 + 2_000)).await;
        }
        assert!(node.is_empty());
    });
}

#[test]
fn a_lost_answer_costs_nothing_but_time() {
    run(async {
        let limit = Arc::new(plain(1, 10));
        let node = node(&[&limit]).await;
        node.memory().set_mode(LedgerMode::Lost);
        let no = admit(&node, charge(&limit, 1), START).await.unwrap_err();
        assert_eq!(no.code, Code::Unreachable);
        assert_eq!(used(&node, &limit), 3);
        node.memory().set_mode(LedgerMode::Answers);
        // Quota granted in a lost response is offered again, and not granted a second time.
        advance(&node, later(1_000)).await;
        advance(&node, later(1_100)).await;
        assert!(used(&node, &limit) <= 3);
        let now = later(1_200);
        assert_eq!(admitted(&node, charge(&limit, 1), now).await.0, 10);
    });
}

#[test]
fn recalls_are_obeyed_at_rest_too_and_news_ends_a_refusal() {
    run(async {
        let limit = Arc::new(with_key(1, 12));
        let node = node(&[&limit]).await;
        admit(&node, charge(&limit, 1), START).await.unwrap();
        let (key, window) = (charge(&limit, 1).key, MINUTE.id(START.unix_ms));
        let recall = |granted_total| Push::RecallOf {
            session: NodeSession(1),
            identity: limit.identity,
            key,
            window,
            granted_total,
        };
        node.shared.pushed([recall(4)]);
        advance(&node, later(1)).await;
        assert_eq!(used(&node, &limit), 1);
        for ms in [1_500, 3_000, 6_000] {
            advance(&node, later(ms)).await;
        }
        assert_eq!(node.shared.idle.len(), 1);
        node.shared.pushed([recall(4)]);
        assert_eq!(node.shared.idle.len(), 0);
        let now = later(6_000);
        assert_eq!(admitted(&node, charge(&limit, 1), now).await.0, 11);
        let leases = node.memory().leases();
        assert!(admit(&node, charge(&limit, 1), now).await.is_err());
        assert_eq!(node.memory().leases(), leases);
        node.shared.pushed([Push::Renewed {
            key,
            generation: u64::MAX,
        }]);
        assert!(admit(&node, charge(&limit, 1), now).await.is_err());
        assert!(node.memory().leases() > leases);
    });
}

#[test]
fn under_a_new_session_limits_are_defined_again_and_nothing_old_is_spent() {
    run(async {
        let limit = Arc::new(plain(1, 10));
        let node = node(&[&limit]).await;
        let before = node.reserve(&[charge(&limit, 1)], START).await.unwrap();
        let work = tokio::spawn(node.limiter.run());
        tokio::task::yield_now().await;
        node.memory().renew_session();
        while node.shared.session() != Some(NodeSession(2)) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // The session is dead: two units are lost until the window ends, and charged units are not refunded.
        let lines = before.settle(Outcome::Unsent, || START);
        assert_eq!(lines[0].settled, Settled::Charged);
        assert_eq!(admitted(&node, charge(&limit, 1), START).await.0, 7);
        work.abort();
    });
}

#[test]
fn the_nodes_own_task_prefetches_so_that_no_call_waits() {
    run(async {
        // A window of an hour has no allowance, which would cover all these calls without a lease.
        let limit = Arc::new(Limit {
            kind: Kind::Rate(Window::Duration(3_600_000)),
            ..plain(1, 1_000_000)
        });
        let node = node(&[&limit]).await;
        let work = tokio::spawn(node.limiter.run());
        let mut waited = 0;
        for ms in 0..3_000 {
            let leases = node.memory().leases();
            admit(&node, charge(&limit, 1), later(ms)).await.unwrap();
            waited += node.memory().leases() - leases;
            node.settled().await;
            tokio::task::yield_now().await;
            node.settled().await;
        }
        assert!(waited <= 8, "{waited} calls waited");
        let leases = node.memory().leases();
        assert!(leases < 40, "{leases} questions for 3,000 calls in 3 s");
        // A crash now would lose no more than the demand of the last seconds.
        assert!(used(&node, &limit) - 3_000 < 3_000);
        work.abort();
    });
}

#[test]
fn a_graceful_stop_returns_everything_and_takes_no_more_calls() {
    run(async {
        let limits = [1, 2, 3].map(|identity| Arc::new(plain(identity, 100)));
        let node = node(&limits.each_ref()).await;
        for limit in &limits {
            admit(&node, charge(limit, 1), START).await.unwrap();
            assert_eq!(used(&node, limit), 4);
        }
        node.close(START).await;
        for limit in &limits {
            assert_eq!(used(&node, limit), 1);
            let no = admit(&node, charge(limit, 1), START).await.unwrap_err();
            assert_eq!(no.code, Code::Unreachable);
        }
    });
}

#[test]
fn a_goodbye_that_nobody_answers_is_bounded() {
    run(async {
        let limit = Arc::new(plain(1, 100));
        let node = node(&[&limit]).await;
        admit(&node, charge(&limit, 1), START).await.unwrap();
        node.memory().set_mode(LedgerMode::Silent);
        let began = clock::instant();
        node.shared.close(WAIT, START).await;
        assert!(clock::since(began) < 20 * WAIT);
    });
}

#[test]
fn charges_are_taken_in_order_and_a_refusal_names_the_charge() {
    run(async {
        let scoped = |identity, scope, max| {
            Arc::new(Limit {
                scope,
                ..plain(identity, max)
            })
        };
        let all = scoped(1, Scope::All, 100);
        let server = scoped(2, Scope::Server, 100);
        let split = scoped(3, Scope::Server, 100);
        let grant = scoped(4, Scope::Grant, 2);
        let session = scoped(5, Scope::Session, 100);
        let node = node(&[&all, &server, &split, &grant, &session]).await;
        let charges = [
            charge(&session, 1),
            charge(&grant, 1),
            keyed(&split, 7, 10),
            charge(&server, 1),
            charge(&all, 1),
        ];
        for _ in 0..2 {
            let tickets = node.reserve(&charges, START).await.unwrap();
            let lines = tickets.settle(Outcome::Acted, || START);
            let order: Vec<u128> = lines.iter().map(|line| line.identity).collect();
            assert_eq!(order, [5, 4, 3, 2, 1], "as in the caller's list");
        }
        let before = node.memory().leases();
        let no = node.reserve(&charges, START).await.err().unwrap();
        assert_eq!((no.index, no.code), (1, Code::Limit));
        // Only the grant's own limit was leased. Nothing was taken from what others share.
        assert_eq!(node.memory().leases(), before + 1);
        assert_eq!(charged(&node, &all, START), 2);
        assert_eq!(charged(&node, &session, START), 2);
    });
}
