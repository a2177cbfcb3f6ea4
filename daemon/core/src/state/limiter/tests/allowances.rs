//! Allowances, and what a denial says about quota that other nodes have or had.

use super::{background::advance, *};
use cluster::wire::Push;
use proto_ledger::{
    command::{NodeId, RULES_VERSION},
    limit::ledger::{LimitWindow, NodeSession},
};

/// The second window of every test, which is the first with allowances.
const SECOND_MS: u64 = 61_000;

fn of_grant(limit: &Arc<Limit>, grant: u128) -> Charge<'_> {
    Charge {
        key: CounterKey(limit.identity.0 << 64 | grant),
        ..charge(limit, 1)
    }
}

/// Serves a call in the first window, and then asks for the allowance of the second.
async fn ask(node: &Node, limit: &Arc<Limit>) {
    admit(node, of_grant(limit, 0), START).await.unwrap();
    // The request for the first window is answered with nothing, since that has a counter.
    node.shared.tend_allowances().await;
    node.at(later(56_000));
    node.shared.tend_allowances().await;
}

/// Another node that has an allowance for the second window, and never answers.
fn silent_node(node: &Node, limit: &Limit) -> NodeSession {
    let definitions = lock(&node.shared.definitions).clone();
    let window = LimitWindow {
        identity: limit.identity,
        window: MINUTE.id(later(SECOND_MS).unix_ms),
    };
    node.at(later(56_000));
    node.memory().change(|ledger| {
        let session = ledger.open_session(NodeId(2), 1, 0, RULES_VERSION);
        let session = session.unwrap();
        ledger.define(session, 1, &definitions, true).unwrap();
        assert_eq!(ledger.allow(session, &[window]), Ok(vec![limit.max / 4]));
        session
    })
}

fn deducted(node: &Node, charge: &Charge<'_>) -> u128 {
    node.memory().read(|ledger| ledger.used(charge.key))
}

fn recall(charge: &Charge<'_>, granted_total: u128) -> Push {
    Push::RecallOf {
        session: NodeSession(1),
        identity: charge.limit.identity,
        key: charge.key,
        window: MINUTE.id(later(SECOND_MS).unix_ms),
        granted_total,
    }
}

#[test]
fn an_allowance_admits_the_first_calls_of_every_counter_without_the_ledger() {
    run(async {
        let limit = Arc::new(plain(1, 40));
        let node = node(&[&limit]).await;
        ask(&node, &limit).await;
        node.memory().set_mode(LedgerMode::Lost);
        for grant in 0..20 {
            let (calls, no) = admitted(&node, of_grant(&limit, grant), later(SECOND_MS)).await;
            assert_eq!((calls, no.code), (10, Code::Unreachable));
        }
    });
}

#[test]
fn an_allowance_and_the_leases_after_it_are_exactly_max() {
    run(async {
        let limit = Arc::new(plain(1, 40));
        let node = node(&[&limit]).await;
        ask(&node, &limit).await;
        let call = of_grant(&limit, 1);
        admit(&node, call.clone(), later(SECOND_MS)).await.unwrap();
        // The counter becomes idle, and must not draw on the allowance a second time.
        for ms in [2_000, 4_000, 6_000, 8_000] {
            advance(&node, later(SECOND_MS + ms)).await;
        }
        assert_eq!(node.shared.counters.len(), 0);
        let (calls, no) = admitted(&node, call, later(70_000)).await;
        assert_eq!((calls, no), (39, refused(0, 0, Some(50_000))));
    });
}

#[test]
fn a_counter_that_was_first_seen_in_a_recall_does_not_draw_on_the_allowance() {
    run(async {
        let limit = Arc::new(plain(1, 40));
        let node = node(&[&limit]).await;
        ask(&node, &limit).await;
        let call = of_grant(&limit, 1);
        node.at(later(SECOND_MS));
        node.shared.pushed([recall(&call, 10)]);
        for ms in [0, 2_000, 4_000, 6_000] {
            advance(&node, later(SECOND_MS + ms)).await;
        }
        assert_eq!(deducted(&node, &call), 0);
        assert_eq!(admitted(&node, call, later(70_000)).await.0, 40);
    });
}

#[test]
fn a_node_without_room_to_remember_a_recall_gives_up_the_allowance() {
    run(async {
        let limit = Arc::new(plain(1, 40));
        let node = node_of(2, &[&limit]).await;
        ask(&node, &limit).await;
        let known = Charge {
            grant: "grant-2",
            ..of_grant(&limit, 1)
        };
        admit(&node, known.clone(), later(SECOND_MS)).await.unwrap();
        node.shared.pushed([recall(&of_grant(&limit, 2), 10)]);
        assert!(lock(&node.shared.allowances).ending().is_some());
        // The ledger must know the spent unit before the allowance is released.
        node.shared.tend_allowances().await;
        assert!(lock(&node.shared.allowances).ending().is_some());
        advance(&node, later(SECOND_MS + 2_000)).await;
        node.shared.tend_allowances().await;
        assert!(lock(&node.shared.allowances).ending().is_none());
        assert_eq!(admitted(&node, known, later(70_000)).await.0, 39);
    });
}

#[test]
fn an_orderly_stop_leaves_only_what_was_spent_of_an_allowance() {
    run(async {
        let limit = Arc::new(plain(1, 40));
        let node = node(&[&limit]).await;
        ask(&node, &limit).await;
        let now = later(SECOND_MS);
        for _ in 0..3 {
            admit(&node, of_grant(&limit, 1), now).await.unwrap();
        }
        node.close(now).await;
        assert_eq!(deducted(&node, &of_grant(&limit, 1)), 3);
        node.memory().renew_session();
        node.memory().change(|ledger| {
            let session = ledger.session_of(NodeId(1)).unwrap();
            let definitions = lock(&node.shared.definitions).clone();
            ledger.define(session, 1, &definitions, true).unwrap();
            assert_eq!(ledger.losses(now.unix_ms, &Default::default()), []);
        });
    });
}

#[test]
fn quota_of_a_silent_node_is_no_reason_to_admit_more_and_is_named_once_it_is_lost() {
    run(async {
        let limit = Arc::new(Limit {
            on_unreachable: OnUnreachable::Allow,
            ..plain(1, 40)
        });
        let node = node(&[&limit]).await;
        node.set_wait_max(WAIT);
        let other = silent_node(&node, &limit);
        let (calls, no) = admitted(&node, charge(&limit, 1), later(SECOND_MS)).await;
        assert_eq!((calls, no.code), (30, Code::Unreachable));
        assert_eq!(no.unspent, Unspent::Held);
        assert_eq!(no.retry_after_ms, Some(1_000));

        node.memory().change(|ledger| ledger.expire_session(other));
        let (calls, no) = admitted(&node, charge(&limit, 1), later(70_000)).await;
        assert_eq!((calls, no.code), (0, Code::Limit));
        assert_eq!(no.unspent, Unspent::Lost(10));
        assert_eq!(no.retry_after_ms, Some(50_000));
    });
}

#[test]
fn of_several_exhausted_limits_the_one_that_ends_last_gives_the_hint() {
    run(async {
        let minute = Arc::new(plain(1, 2));
        let week = Arc::new(Limit {
            kind: Kind::Rate(Window::Week),
            ..plain(2, 2)
        });
        let node = node(&[&minute, &week]).await;
        let both = [charge(&minute, 1), charge(&week, 1)];
        for _ in 0..2 {
            drop(node.reserve(&both, START).await.unwrap());
        }
        let no = node.reserve(&both, START).await.unwrap_err();
        assert_eq!(no, refused(1, 0, Some(24 * 3_600_000 + 60_000)));
    });
}

#[test]
fn a_limit_that_was_exhausted_gives_no_hint_in_its_next_window() {
    run(async {
        let of = |identity, ms| {
            let kind = Kind::Rate(Window::Duration(ms));
            Arc::new(Limit {
                kind,
                ..plain(identity, 1)
            })
        };
        // The short window ends half a second before the long one.
        let short = of(1, 1_000);
        let long = of(2, 2_500);
        let node = node(&[&short, &long]).await;
        let both = [charge(&short, 1), charge(&long, 1)];
        let named = async |ms| {
            node.at(later(ms));
            let early = refused(0, 0, Some(1));
            node.shared.latest(&both, 0, early).await.index
        };
        admit(&node, charge(&long, 1), START).await.unwrap();
        assert_eq!([named(1_900).await, named(2_600).await], [1, 0]);
    });
}
