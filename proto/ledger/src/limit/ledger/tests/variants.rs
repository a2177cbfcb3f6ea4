use super::*;

const SHARE: Identity = Identity(1);
const RAISED: Identity = Identity((1 << 64) + 1);
const OTHER: Identity = Identity(2);

/// A ledger in which `SHARE` has 20, its variant `RAISED` 40, and `OTHER` 30.
fn ledger(rules: u32) -> (Ledger, NodeSession) {
    let mut ledger = Ledger::new(Bounds::default());
    ledger.set_rules(rules);
    ledger.advance(START_MS);
    let session = ledger.open_session(node(0), 1, 0, rules).unwrap();
    let definitions = [(SHARE, 20), (RAISED, 40), (OTHER, 30)].map(|(identity, max)| Definition {
        identity,
        window: Window::Month,
        max,
    });
    ledger.define(session, 1, &definitions, true).unwrap();
    (ledger, session)
}

/// Asks for so much that the session has `total` of a counter.
fn request_up_to(identity: Identity, key: usize, total: u64) -> LeaseRequest {
    LeaseRequest {
        identity,
        group: None,
        ..request(key, total, total)
    }
}

fn balance(identity: Identity, key: usize, returned_total: u128, spent_total: u64) -> LeaseBatch {
    let balance = Balance {
        identity,
        key: counter(key),
        window: Window::Month.id(START_MS),
        returned_total,
        spent_total,
    };
    LeaseBatch {
        balances: vec![balance],
        orders: Vec::new(),
    }
}

#[test]
fn a_counter_keeps_its_count_under_each_variant_of_its_limit_and_under_no_other_limit() {
    let (mut ledger, session) = ledger(CHECKED_RULES);
    let mut lease = |identity, total| {
        let verdict = ledger.lease(session, &request_up_to(identity, 0, total));
        verdict.map(|status| status.used).map_err(name)
    };
    assert_eq!(lease(SHARE, 20), Ok(20));
    assert_eq!(lease(RAISED, 41), Err("exhausted"));
    assert_eq!(lease(RAISED, 30), Ok(30));
    assert_eq!(lease(SHARE, 31), Err("exhausted"));
    assert_eq!(lease(OTHER, 1), Err("conflict"));
    assert_eq!(lease(RAISED, 40), Ok(40));
    let reply = ledger.lease_batch(session, &balance(SHARE, 0, 5, 35));
    assert_eq!(reply.unwrap().recorded, [true]);
    assert_eq!(ledger.available(counter(0)).unwrap().0, 5);
}

#[test]
fn earlier_rules_know_no_variants() {
    let (mut ledger, session) = ledger(UPKEEP_RULES);
    ledger.lease(session, &request_up_to(SHARE, 0, 1)).unwrap();
    let raised = ledger.lease(session, &request_up_to(RAISED, 0, 2));
    assert_eq!(raised, Err(Refusal::Conflict));
}

#[test]
fn what_a_counter_takes_over_counts_once_also_if_it_is_spent_later() {
    let (mut ledger, session) = ledger(CHECKED_RULES);
    ledger.lease(session, &request_up_to(OTHER, 1, 10)).unwrap();
    let request = LeaseRequest {
        group: Some(Group {
            key: counter(1),
            keys_max: Group::TAKEN_OVER,
        }),
        ..request_up_to(RAISED, 0, 1)
    };
    for spent in [7, 7, 10] {
        let report = balance(OTHER, 1, 0, spent);
        ledger.lease_batch(session, &report).unwrap();
        let used = ledger.lease(session, &request).unwrap().used;
        assert_eq!(used, u128::from(spent) + 1);
    }
}
