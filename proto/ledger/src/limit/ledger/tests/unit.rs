use super::*;

/// A ledger with one session and limits of 30 in 10 s and 20 in 60 s, at the start of both windows.
fn ledger() -> (Ledger, NodeSession) {
    let mut ledger = Ledger::new(BOUNDS);
    ledger.advance(START_MS);
    let session = ledger.open_session(node(0), 1, 0, 1).unwrap();
    define(&mut ledger, session, 1, &[(0, 30), (1, 20)]);
    (ledger, session)
}

fn define(ledger: &mut Ledger, session: NodeSession, revision: u64, limits: &[(usize, u64)]) {
    let definitions: Vec<_> = limits.iter().map(|(n, max)| definition(*n, *max)).collect();
    ledger
        .define(session, revision, &definitions, true)
        .unwrap();
}

fn row(ledger: &Ledger, key: usize) -> Row {
    let question = Counters {
        key: Some(counter(key)),
        most: 1,
        ..Counters::default()
    };
    ledger.rows(&question).0.pop().unwrap()
}

fn back(key: usize, window: u64, returned_total: u128) -> LeaseReturn {
    LeaseReturn {
        key: counter(key),
        window,
        returned_total,
    }
}

const NOW: u64 = START_MS / 10_000;

#[test]
fn the_whole_max_is_had_at_last_and_earlier_rules_lease_half_of_what_is_left_at_most() {
    let expected = [
        (ROLLING_RULES, &[8, 8, 7, 3, 2, 1, 1][..]),
        (FLEET_RULES, &[8, 8, 8, 6]),
    ];
    for (rules, expected) in expected {
        let (mut ledger, session) = ledger();
        ledger.set_rules(rules);
        let (mut seen, mut grants) = (0, Vec::new());
        while let Ok(status) = ledger.lease(
            session,
            &LeaseRequest {
                window_hint: NOW,
                seen_granted: seen,
                ..request(0, 8, 1)
            },
        ) {
            grants.push(status.granted_total - seen);
            seen = status.granted_total;
        }
        assert_eq!(grants, expected);
    }
}

#[test]
fn in_a_large_fleet_a_stray_call_takes_nothing_ahead_and_further_calls_take_more() {
    let mut ledger = Ledger::new(Bounds::default());
    ledger.advance(START_MS);
    let sessions = (0..16).map(|who| {
        let session = ledger.open_session(node(who), 1, 0, FLEET_RULES).unwrap();
        define(&mut ledger, session, 1, &[(0, 30)]);
        session
    });
    let session = sessions.collect::<Vec<_>>()[0];
    let mut spent = 0;
    let ahead = [(); 4].map(|()| {
        let request = LeaseRequest {
            window_hint: NOW,
            seen_granted: spent.into(),
            ..request(0, 8, 1)
        };
        let status = order(&mut ledger, session, request, spent).verdict.unwrap();
        let before = std::mem::replace(&mut spent, status.granted_total as u64);
        spent - before - 1
    });
    assert_eq!(ahead, [0, 1, 2, 4]);
}

#[test]
fn a_rolling_limit_that_counts_as_used_up_names_the_end_of_its_last_closed_window() {
    let (mut ledger, _) = rolling();
    ledger.set_clock(START_MS + 5_000);
    let session = ledger.open_session(node(0), 2, 0, FLEET_RULES).unwrap();
    let limit = Definition {
        window: Window::Rolling(10_000),
        ..definition(0, 30)
    };
    ledger.define(session, 1, &[limit], true).unwrap();
    for ms in [5_000, 15_000] {
        ledger.advance(START_MS + ms);
        let outcome = order(&mut ledger, session, request(0, 1, 1), 0);
        assert_eq!(outcome.status().unwrap().end_ms, START_MS + 20_000);
    }
}

#[test]
fn leases_are_whole_where_amounts_are() {
    let (mut ledger, first) = ledger();
    ledger.set_rules(ROLLING_RULES);
    define(&mut ledger, first, 2, &[(0, 7_000_000)]);
    let second = ledger.open_session(node(1), 1, 0, 1).unwrap();
    let mut granted = |session, want, min| {
        let status = ledger.lease(session, &request(0, want, min)).unwrap();
        status.granted_total
    };
    assert_eq!(granted(first, 5_000_000, 1_000_000), 4_000_000);
    assert_eq!(granted(second, 5_000_000, 0), 1_000_000);
    ledger.set_rules(2);
    let first = ledger.lease(
        first,
        &LeaseRequest {
            window_hint: NOW,
            seen_granted: 4_000_000,
            ..request(0, 5_000_000, 0)
        },
    );
    assert_eq!(first.unwrap().granted_total, 4_500_000);
}

#[test]
fn totals_of_an_older_window_credit_nothing_in_this_one() {
    let (mut ledger, session) = ledger();
    ledger.lease(session, &request(0, 10, 10)).unwrap();
    ledger.advance(START_MS + 10_000);
    ledger.lease(session, &request(0, 10, 10)).unwrap();
    // A lease and a return of the window before, delayed.
    let late = LeaseRequest {
        window_hint: NOW,
        seen_granted: 10,
        returned_total: 9,
        ..request(0, 10, 10)
    };
    assert_eq!(ledger.lease(session, &late).unwrap().used, 10);
    ledger.return_lease(session, &back(0, NOW, 10)).unwrap();
    assert_eq!(ledger.used(counter(0)), 10);
    // A return of a window that has ended meanwhile.
    ledger.advance(START_MS + 20_000);
    ledger.return_lease(session, &back(0, NOW + 1, 10)).unwrap();
    assert_eq!(ledger.used(counter(0)), 0);
}

#[test]
fn what_a_crashed_node_held_is_shown_as_lost_and_credited_but_shares_nothing() {
    let (mut ledger, first) = ledger();
    ledger.lease(first, &request(0, 10, 10)).unwrap();
    // The node starts anew; its limits are defined again.
    let second = ledger.open_session(node(0), 2, 0, 1).unwrap();
    define(&mut ledger, second, 1, &[(0, 30), (1, 20)]);
    assert_eq!((row(&ledger, 0).used, row(&ledger, 0).lost), (10, 10));
    // Alone among the living it gets half of the 20 that are left, not a quarter.
    let status = ledger.lease(second, &request(0, 10, 1)).unwrap();
    assert_eq!((status.granted_total, status.used), (10, 20));
    // Still shown, beside what the new session holds.
    assert_eq!(row(&ledger, 0).lost, 10);
    assert_eq!(
        row(&ledger, 0).holders,
        [Holding {
            node: node(0),
            leased: 10,
            spent: 0,
            lost: 10
        }]
    );
    assert_eq!(ledger.credit(counter(0)), Ok(10));
    assert_eq!(ledger.credit(counter(0)), Ok(0));
    assert_eq!((row(&ledger, 0).used, row(&ledger, 0).lost), (10, 0));
    let more = LeaseRequest {
        window_hint: NOW,
        seen_granted: 10,
        ..request(0, 20, 20)
    };
    assert_eq!(ledger.lease(second, &more).unwrap().used, 30);
    ledger.advance(START_MS + 10_000);
    assert_eq!(ledger.credit(counter(0)), Err(Refusal::UnknownCounter));
}

#[test]
fn what_a_dead_node_had_reported_as_spent_is_neither_lost_nor_credited() {
    let (mut ledger, first) = ledger();
    ledger.lease(first, &request(0, 15, 15)).unwrap();
    let report = |spent_total| SpentReport {
        key: counter(0),
        window: NOW,
        spent_total,
    };
    // An older report that comes late changes nothing, and neither does one of another window.
    let past = SpentReport {
        window: NOW - 1,
        ..report(14)
    };
    ledger
        .report_spent(first, &[report(9), report(5), past])
        .unwrap();
    let holding = |leased, spent, lost| Holding {
        node: node(0),
        leased,
        spent,
        lost,
    };
    assert_eq!(row(&ledger, 0).holders, [holding(15, 9, 0)]);
    ledger.expire_session(first);
    assert_eq!(row(&ledger, 0).holders, [holding(9, 9, 6)]);
    let late = ledger.report_spent(first, &[report(15)]);
    assert_eq!(late, Err(Refusal::UnknownSession));
    assert_eq!(ledger.credit(counter(0)), Ok(6));
    assert_eq!((row(&ledger, 0).used, row(&ledger, 0).lost), (9, 0));
}

#[test]
fn windows_that_count_as_used_up_are_opened_for_one_limit_or_for_all() {
    let (mut ledger, _) = ledger();
    assert_eq!(ledger.used_up(), None);
    ledger.recover_used_up(START_MS + 1_000);
    let session = ledger.open_session(node(0), 2, 0, 1).unwrap();
    define(&mut ledger, session, 1, &[(0, 30), (1, 20)]);
    let used_up = |limits, end_ms| {
        Some(UsedUp {
            until_ms: START_MS + 1_000,
            limits,
            end_ms,
        })
    };
    assert_eq!(ledger.used_up(), used_up(2, START_MS + 60_000));
    // One counter was refused before, the other one is not known yet.
    assert!(ledger.lease(session, &request(0, 1, 1)).is_err());
    let generation = ledger.available(counter(0)).unwrap().1;
    ledger.open_windows(Some(&[identity(1)])).unwrap();
    assert!(ledger.lease(session, &request(4, 1, 1)).is_ok());
    assert!(ledger.lease(session, &request(0, 1, 1)).is_err());
    assert_eq!(ledger.used_up(), used_up(1, START_MS + 10_000));
    let mut loaded = Ledger::load(BOUNDS, ledger.freeze().records()).unwrap();
    assert_eq!(loaded.hash(), ledger.hash());
    assert_eq!(loaded.used_up(), ledger.used_up());
    loaded.open_windows(None).unwrap();
    assert_eq!((loaded.used_up(), row(&loaded, 0).used), (None, 0));
    assert_eq!(loaded.available(counter(0)), Some((30, generation + 1)));
    assert_eq!(loaded.lease(session, &request(0, 30, 30)).unwrap().used, 30);
    let unknown = Some(&[identity(2)][..]);
    assert_eq!(loaded.open_windows(unknown), Err(Refusal::Undefined));
}

#[test]
fn what_a_node_that_said_goodbye_did_not_return_was_spent() {
    let (mut ledger, session) = ledger();
    ledger.lease(session, &request(0, 10, 10)).unwrap();
    ledger.return_lease(session, &back(0, NOW, 4)).unwrap();
    ledger.close_session(session).unwrap();
    assert_eq!((row(&ledger, 0).used, row(&ledger, 0).lost), (6, 0));
    assert_eq!(ledger.credit(counter(0)), Ok(0));
    assert_eq!(ledger.close_session(session), Err(Refusal::UnknownSession));
    // The same nonce opens nothing: the session is over.
    assert_eq!(
        ledger.open_session(node(0), 1, 0, 1),
        Err(Refusal::UnknownSession)
    );
}

#[test]
fn a_removed_nodes_leases_are_lost_and_its_words_do_not_rule() {
    let (mut ledger, first) = ledger();
    let second = ledger.open_session(node(1), 1, 0, 3).unwrap();
    define(&mut ledger, second, 1, &[(0, 5)]);
    assert_eq!(
        ledger.conflicts(),
        [Conflict {
            identity: identity(0),
            sources: vec![(node(1), 5), (node(0), 30)]
        }]
    );
    ledger.lease(second, &request(0, 4, 4)).unwrap();
    assert_eq!(ledger.holders(identity(0), counter(0)).unwrap().1.len(), 1);
    assert_eq!(ledger.rules_max_of(node(1)), Some(3));
    ledger.remove_node(node(1));
    assert_eq!(
        ledger.holders(identity(0), counter(0)).unwrap(),
        (NOW, Vec::new())
    );
    assert_eq!(ledger.rules_max_of(node(1)), None);
    assert_eq!(ledger.node_of(second), None);
    assert!(ledger.conflicts().is_empty());
    assert_eq!(row(&ledger, 0).lost, 4);
    assert_eq!(ledger.lease(first, &request(0, 26, 26)).unwrap().used, 30);
}

/// A ledger whose session has leased all 30 units of a counter, and has spent so many of them.
fn leased_out(spent_total: u64) -> (Ledger, NodeSession) {
    let (mut ledger, session) = ledger();
    ledger.lease(session, &request(0, 30, 30)).unwrap();
    let report = SpentReport {
        key: counter(0),
        window: NOW,
        spent_total,
    };
    ledger.report_spent(session, &[report]).unwrap();
    (ledger, session)
}

#[test]
fn a_reset_leaves_deducted_what_a_node_can_still_spend() {
    for (rules, used) in [(ALLOWANCE_RULES, 10), (ALLOWANCE_RULES - 1, 0)] {
        let (mut ledger, session) = leased_out(20);
        ledger.set_rules(rules);
        ledger.reset(counter(0)).unwrap();
        assert_eq!(ledger.used(counter(0)), used);
        ledger.return_lease(session, &back(0, NOW, 10)).unwrap();
        assert_eq!(ledger.used(counter(0)), 0);
    }
}

#[test]
fn a_reset_counter_grants_its_max_again_and_totals_go_on() {
    let (mut ledger, session) = leased_out(30);
    assert_eq!(ledger.available(counter(0)), Some((0, 1)));
    ledger.reset(counter(0)).unwrap();
    assert_eq!(ledger.available(counter(0)), Some((30, 2)));
    let repeated = LeaseRequest {
        window_hint: NOW,
        seen_granted: 30,
        ..request(0, 30, 30)
    };
    let status = ledger.lease(session, &repeated).unwrap();
    assert_eq!((status.granted_total, status.used), (60, 30));
    ledger.return_lease(session, &back(0, NOW, 60)).unwrap();
    assert_eq!(ledger.used(counter(0)), 0);
    assert_eq!(ledger.reset(counter(1)), Err(Refusal::UnknownCounter));
}

#[test]
fn views_are_defined_in_pieces_and_older_ones_change_nothing() {
    let (mut ledger, session) = ledger();
    let piece = |ledger: &mut Ledger, revision, n, max, last| {
        ledger.define(session, revision, &[definition(n, max)], last)
    };
    // The first piece of the next view: the other limit of the former one stays.
    piece(&mut ledger, 2, 0, 10, false).unwrap();
    piece(&mut ledger, 1, 0, 99, true).unwrap();
    assert_eq!(
        ledger.lease(session, &request(0, 0, 0)).unwrap().remaining,
        10
    );
    assert_eq!(
        ledger.lease(session, &request(4, 0, 0)).unwrap().remaining,
        20
    );
    piece(&mut ledger, 2, 0, 11, true).unwrap();
    // Out of force, it is found by late calls until it is forgotten.
    assert!(ledger.lease(session, &request(4, 0, 0)).is_ok());
    // Repeated, the last piece ends nothing; more of the same view may follow.
    piece(&mut ledger, 2, 1, 7, false).unwrap();
    piece(&mut ledger, 2, 0, 11, true).unwrap();
    ledger.advance(START_MS + RETIRED_MS);
    define(&mut ledger, session, 2, &[]);
    assert_eq!(
        ledger.lease(session, &request(4, 0, 0)).unwrap().remaining,
        7
    );
    define(&mut ledger, session, 3, &[(0, 11)]);
    ledger.advance(START_MS + 2 * RETIRED_MS);
    define(&mut ledger, session, 4, &[(0, 11)]);
    assert_eq!(
        ledger.lease(session, &request(4, 1, 1)),
        Err(Refusal::Undefined)
    );
    assert_eq!(ledger.limits(), 1);
}

#[test]
fn definitions_are_checked_before_any_of_them_counts() {
    let (mut ledger, session) = ledger();
    let before = ledger.hash();
    let odd = |window, max| Definition {
        window,
        max,
        ..definition(0, 1)
    };
    let ten = Window::Duration(10_000);
    for (piece, refusal) in [
        (vec![odd(Window::Week, 1)], Refusal::Conflict),
        (vec![odd(Window::Duration(0), 1)], Refusal::Overflow),
        (vec![odd(Window::Duration(u64::MAX), 1)], Refusal::Overflow),
        (vec![odd(ten, 1_000_000_000_000_001)], Refusal::Overflow),
        (vec![odd(ten, 2), definition(2, 1)], Refusal::LimitsFull),
    ] {
        assert_eq!(ledger.define(session, 9, &piece, true), Err(refusal));
        assert_eq!(ledger.hash(), before);
    }
    ledger
        .define(session, 9, &[odd(ten, u64::MAX)], false)
        .unwrap();
}

#[test]
fn a_clock_that_goes_back_leaves_every_window_that_had_begun_used_up() {
    let (mut ledger, session) = ledger();
    ledger.lease(session, &request(4, 1, 1)).unwrap();
    ledger.advance(START_MS + 25_000);
    ledger.set_clock(START_MS + 5_000);
    assert_eq!(
        ledger.lease(session, &request(0, 1, 1)),
        Err(Refusal::UnknownSession)
    );
    let session = ledger.open_session(node(0), 2, 0, 1).unwrap();
    define(&mut ledger, session, 1, &[(0, 30), (1, 20)]);
    for ms in [5_000, 15_000, 25_000] {
        ledger.advance(START_MS + ms);
        let Err(Refusal::Exhausted(status)) = ledger.lease(session, &request(0, 1, 1)) else {
            panic!("a window was reborn");
        };
        assert_eq!((status.remaining, status.used), (0, 30));
    }
    assert_eq!(row(&ledger, 0).used, 30);
    // The operator may say that it was not.
    ledger.reset(counter(0)).unwrap();
    assert_eq!(ledger.lease(session, &request(0, 30, 30)).unwrap().used, 30);
    // Nodes may have had allowances for the next window, which are at most half of it.
    ledger.advance(START_MS + 30_000);
    assert!(ledger.lease(session, &request(0, 16, 16)).is_err());
    assert!(ledger.lease(session, &request(0, 15, 15)).is_ok());
    assert!(ledger.lease(session, &request(4, 1, 1)).is_err());
    ledger.advance(START_MS + 120_000);
    assert!(ledger.lease(session, &request(0, 30, 30)).is_ok());
    assert!(ledger.lease(session, &request(4, 20, 20)).is_ok());
}

#[test]
fn after_a_recovery_sessions_have_new_numbers_and_live_windows_are_used_up() {
    let (mut ledger, session) = ledger();
    ledger.recover_used_up(START_MS + 1_000);
    assert_eq!(ledger.now_ms(), START_MS + 1_000);
    assert_eq!(ledger.node_of(session), None);
    let fresh = ledger.open_session(node(0), 2, 0, 1).unwrap();
    assert!(fresh.0 > session.0 + 1_000_000);
    define(&mut ledger, fresh, 1, &[(0, 30), (1, 20)]);
    assert!(ledger.lease(fresh, &request(0, 1, 1)).is_err());
    ledger.advance(START_MS + 10_000);
    assert!(ledger.lease(fresh, &request(0, 1, 1)).is_ok());
}

#[test]
fn numbers_out_of_range_are_refused_and_change_nothing() {
    let (mut ledger, session) = ledger();
    assert_eq!(
        ledger.open_session(NodeId(0), 1, 0, 1),
        Err(Refusal::Overflow)
    );
    assert_eq!(ledger.open_session(node(1), 1, 5, 1), Err(Refusal::Secret));
    define(&mut ledger, session, 2, &[(0, u64::MAX)]);
    let all = request(0, u64::MAX, u64::MAX);
    ledger.lease(session, &all).unwrap();
    ledger.reset(counter(0)).unwrap();
    let before = ledger.hash();
    let more = LeaseRequest {
        window_hint: NOW,
        seen_granted: u64::MAX.into(),
        ..all
    };
    assert_eq!(ledger.lease(session, &more), Err(Refusal::Overflow));
    assert_eq!(ledger.hash(), before);
    // With everybody else gone another secret is as good.
    let mut other = ledger.clone();
    other.close_session(session).unwrap();
    assert!(other.open_session(node(1), 1, 5, 1).is_ok());
    // Totals pass 2^64 where it is returned and leased again.
    let whole = u128::from(u64::MAX);
    ledger.return_lease(session, &back(0, NOW, whole)).unwrap();
    let again = LeaseRequest {
        returned_total: whole,
        ..more
    };
    assert_eq!(
        ledger.lease(session, &again).unwrap().granted_total,
        2 * whole
    );
    // Time at its very end.
    ledger.advance(u64::MAX);
    assert_eq!(
        ledger.lease(session, &request(0, 1, 1)),
        Err(Refusal::Overflow)
    );
    ledger.advance(0);
    assert_eq!(ledger.now_ms(), u64::MAX);
}

#[test]
fn the_fullest_counters_are_shown_first() {
    let (mut ledger, session) = ledger();
    // What a node only holds does not make a counter full.
    for (key, units, spent_total) in [(0, 30, 3), (1, 9, 9), (2, 6, 6), (4, 19, 19)] {
        let leased = ledger.lease(session, &request(key, units, units)).unwrap();
        let report = SpentReport {
            key: counter(key),
            window: leased.window,
            spent_total,
        };
        ledger.report_spent(session, &[report]).unwrap();
    }
    let question = Counters {
        fullest: true,
        most: 3,
        ..Counters::default()
    };
    let (rows, total) = ledger.rows(&question);
    let used: Vec<_> = rows.iter().map(|row| row.used).collect();
    assert_eq!((used.as_slice(), total), (&[19, 9, 6][..], 4));
    let of_one = Counters {
        identity: Some(identity(1)),
        most: 9,
        ..Counters::default()
    };
    assert_eq!(ledger.rows(&of_one).1, 1);
    let frozen = ledger.freeze();
    ledger.advance(START_MS + 60_000);
    assert_eq!(ledger.rows(&question), (Vec::new(), 0));
    assert_eq!(frozen.rows(&question).0, rows);
}

#[test]
fn room_of_past_counters_is_freed_and_used_again() {
    let bounds = Bounds {
        counters_max: 10_000,
        ..BOUNDS
    };
    let mut ledger = Ledger::new(bounds);
    ledger.advance(START_MS);
    let session = ledger.open_session(node(0), 1, 0, 1).unwrap();
    define(&mut ledger, session, 1, &[(0, 30)]);
    for window in 0..4 {
        ledger.advance(START_MS + window * 10_000);
        assert_eq!(ledger.counters(), 0);
        for n in 0..5_000 {
            // Half of the keys come back in every window.
            let key = CounterKey((n + u128::from(window) * 2_500) << 100);
            let one = LeaseRequest {
                key,
                group: None,
                ..request(0, 1, 1)
            };
            ledger.lease(session, &one).unwrap();
        }
        assert_eq!(ledger.counters(), 5_000);
        assert!(ledger.counters.occupied() <= 10_000);
    }
    ledger.advance(START_MS + 40_000);
    ledger.sweep(usize::MAX);
    assert_eq!((ledger.counters(), ledger.counters.occupied()), (0, 0));
}

#[test]
fn records_that_do_not_fit_are_no_ledger() {
    let (mut ledger, session) = ledger();
    ledger.lease(session, &request(0, 3, 3)).unwrap();
    let records: Vec<Record> = ledger.freeze().records().collect();
    let load = |records: Vec<Record>| Ledger::load(BOUNDS, records).map(|ledger| ledger.hash());
    assert_eq!(load(records.clone()), Ok(ledger.hash()));
    assert!(load(Vec::new()).is_err());
    for at in 0..records.len() {
        let mut twice = records.clone();
        twice.insert(at, records[at].clone());
        assert!(load(twice).is_err(), "{:?}", records[at]);
    }
    let mut turned = records.clone();
    turned.rotate_left(1);
    assert!(load(turned).is_err());
    let small = Bounds {
        limits_max: 1,
        ..BOUNDS
    };
    assert!(Ledger::load(small, records).is_err());
}

fn order(
    ledger: &mut Ledger,
    session: NodeSession,
    request: LeaseRequest,
    spent_total: u64,
) -> LeaseOutcome {
    let batch = LeaseBatch {
        balances: Vec::new(),
        orders: vec![LeaseOrder {
            request,
            spent_total,
        }],
    };
    ledger.lease_batch(session, &batch).unwrap().leases[0]
}

fn report(ledger: &mut Ledger, session: NodeSession, returned_total: u128, spent_total: u64) {
    let balance = Balance {
        identity: identity(0),
        key: counter(0),
        window: NOW,
        returned_total,
        spent_total,
    };
    let batch = LeaseBatch {
        balances: vec![balance],
        orders: Vec::new(),
    };
    assert!(ledger.lease_batch(session, &batch).unwrap().recorded[0]);
}

#[test]
fn a_refund_that_crosses_a_refill_is_not_spent() {
    for (rules, spent) in [(ROLLING_RULES, 0), (ALLOWANCE_RULES, 1)] {
        let (mut ledger, session) = ledger();
        ledger.set_rules(rules);
        order(&mut ledger, session, request(0, 1, 1), 0);
        let refill = LeaseRequest {
            window_hint: NOW,
            seen_granted: 1,
            waiting: false,
            ..request(0, 3, 0)
        };
        order(&mut ledger, session, refill, 1);
        report(&mut ledger, session, 1, 0);
        assert_eq!(row(&ledger, 0).spent(), spent);
    }
}

/// Of 30 in any 10 s, a node has leased 12 and has reported 4 after 1 s and 3 more after 6 s.
fn rolling() -> (Ledger, NodeSession) {
    let mut ledger = Ledger::new(BOUNDS);
    ledger.advance(START_MS);
    let session = ledger.open_session(node(0), 1, 0, 8).unwrap();
    let window = Window::Rolling(10_000);
    let limit = Definition {
        window,
        ..definition(0, 30)
    };
    ledger.define(session, 1, &[limit], true).unwrap();
    order(&mut ledger, session, request(0, 12, 12), 0);
    for (ms, spent) in [(1_000, 4), (6_000, 7)] {
        ledger.advance(START_MS + ms);
        report(&mut ledger, session, 0, spent);
    }
    (ledger, session)
}

#[test]
fn units_leave_the_span_by_their_dates_and_unreported_ones_last_also_after_a_snapshot() {
    let (mut ledger, _) = rolling();
    let used = [11_000, 11_200, 16_200, 19_999, 20_000].map(|ms| {
        ledger.advance(START_MS + ms);
        let loaded = Ledger::load(BOUNDS, ledger.freeze().records()).unwrap();
        assert_eq!(loaded.hash(), ledger.hash());
        let all = Counters {
            most: 9,
            ..Counters::default()
        };
        let listed: u128 = loaded.rows(&all).0.iter().map(|row| row.used).sum();
        assert_eq!(listed, loaded.used(counter(0)));
        listed
    });
    assert_eq!(used, [12, 8, 5, 5, 0]);
}

#[test]
fn what_a_dead_node_has_not_closed_is_carried_as_lost_until_it_is_credited() {
    let (mut ledger, session) = rolling();
    ledger.expire_session(session);
    ledger.advance(START_MS + 12_000);
    let shown = row(&ledger, 0);
    assert_eq!((shown.spent(), shown.lost), (3, 5));
    assert_eq!(ledger.credit(counter(0)), Ok(5));
    assert_eq!(ledger.used(counter(0)), 3);
    ledger.reset(counter(0)).unwrap();
    assert_eq!(ledger.used(counter(0)), 0);
}

#[test]
fn a_refusal_of_a_rolling_limit_says_when_enough_has_left_the_span() {
    let (mut ledger, session) = rolling();
    ledger.advance(START_MS + 10_500);
    report(&mut ledger, session, 5, 7);
    let hints = [24, 27, 28].map(|min| {
        let refused = order(&mut ledger, session, request(0, min, min), 0);
        assert!(refused.verdict.is_err());
        refused.status().unwrap().end_ms - START_MS
    });
    assert_eq!(hints, [11_002, 11_002, 16_012]);
}

#[test]
fn the_nodes_of_a_rolling_limit_get_equal_parts_of_what_the_carry_leaves() {
    let (mut ledger, first) = rolling();
    let mut sessions = vec![first];
    for number in 1..3 {
        let session = ledger.open_session(node(number), 1, 0, 8).unwrap();
        order(&mut ledger, session, request(0, 6, 6), 0);
        sessions.push(session);
    }
    // Of the 24 units, four have left the span.
    ledger.advance(START_MS + 12_500);
    let before = ledger.used(counter(0));
    let granted = sessions.into_iter().map(|session| {
        let ahead = LeaseRequest {
            waiting: false,
            ..request(0, 3, 0)
        };
        let outcome = order(&mut ledger, session, ahead, 0);
        outcome.status().unwrap().granted_total
    });
    let granted: Vec<_> = granted.collect();
    assert_eq!((before, granted), (20, vec![3, 3, 3]));
}

#[test]
fn after_a_recovery_a_rolling_limit_leases_nothing_in_the_next_window_either_and_then_half() {
    let (mut ledger, _) = rolling();
    ledger.recover_used_up(START_MS + 7_000);
    let session = ledger.open_session(node(0), 2, 0, 8).unwrap();
    let are_granted = [(8_000, 1), (19_000, 1), (20_000, 16), (20_000, 15)].map(|(ms, units)| {
        ledger.advance(START_MS + ms);
        order(&mut ledger, session, request(0, units, units), 0)
            .verdict
            .is_ok()
    });
    assert_eq!(are_granted, [false, false, false, true]);
}

#[test]
fn all_nodes_of_a_large_fleet_get_an_allowance_of_a_begun_window_although_a_counter_came_first() {
    for (rules, expected) in [(ROLLING_RULES, 0), (FLEET_RULES, 1)] {
        let mut ledger = Ledger::new(Bounds::default());
        ledger.set_rules(rules);
        ledger.advance(START_MS);
        let sessions: Vec<_> = (1..=8)
            .map(|id| ledger.open_session(NodeId(id), 1, 0, rules).unwrap())
            .collect();
        for session in &sessions {
            define(&mut ledger, *session, 1, &[(0, 30)]);
        }
        let present = [LimitWindow {
            identity: identity(0),
            window: NOW,
        }];
        assert_eq!(ledger.allow(sessions[0], &present), Ok(vec![1]));
        ledger.lease(sessions[0], &request(0, 2, 2)).unwrap();
        assert_eq!(ledger.allow(sessions[7], &present), Ok(vec![expected]));
    }
}

#[test]
fn counters_of_distinct_calls_take_a_quarter_of_the_ledger_until_their_windows_end() {
    let (mut ledger, session) = ledger();
    ledger.set_rules(FLEET_RULES);
    let of_call = |key: usize| LeaseRequest {
        group: Some(Group {
            key: CounterKey(99 << 64 | (key as u128) << 96),
            keys_max: 3 | Group::OF_CALLS,
        }),
        ..request(key, 1, 1)
    };
    ledger.lease(session, &of_call(0)).unwrap();
    for key in [1, 4] {
        assert_eq!(
            ledger.lease(session, &of_call(key)),
            Err(Refusal::CountersFull)
        );
    }
    ledger.lease(session, &request(2, 1, 1)).unwrap();
    ledger.advance(START_MS + 10_000);
    ledger.lease(session, &of_call(4)).unwrap();
}

#[test]
fn an_exhausted_window_opens_at_its_known_count_however_often_that_happens() {
    let set_back = |ledger: &mut Ledger| ledger.set_clock(ledger.now_ms() - 100);
    let recover = |ledger: &mut Ledger| ledger.recover_used_up(ledger.now_ms() + 100);
    for exhaust in [set_back, recover] {
        let (mut ledger, mut session) = ledger();
        ledger.advance(START_MS + 1_000);
        for round in 1..=3 {
            ledger.lease(session, &request(4, 6, 6)).unwrap();
            exhaust(&mut ledger);
            exhaust(&mut ledger);
            session = ledger.open_session(node(0), 1 + round, 0, 1).unwrap();
            define(&mut ledger, session, 1, &[(1, 20)]);
            assert!(ledger.lease(session, &request(4, 1, 1)).is_err());
            for _ in 0..2 {
                ledger.open_windows(None).unwrap();
                assert_eq!(row(&ledger, 4).used, u128::from(6 * round));
            }
        }
        assert!(ledger.lease(session, &request(4, 3, 3)).is_err());
        ledger.reset(counter(4)).unwrap();
        assert_eq!(row(&ledger, 4).used, 0);
    }
}

#[test]
fn three_hundred_removed_nodes_leave_one_row_with_their_sums() {
    let mut ledger = Ledger::new(Bounds::default());
    ledger.advance(START_MS);
    for who in 0..300 {
        let session = ledger.open_session(node(who), 1, 0, 1).unwrap();
        define(&mut ledger, session, 1, &[(1, 1_000)]);
        let ahead = LeaseRequest {
            waiting: false,
            ..request(4, 2, 2)
        };
        ledger.lease(session, &ahead).unwrap();
        // Every tenth node is killed.
        if who % 10 > 0 {
            ledger.close_session(session).unwrap();
        }
        ledger.remove_node(node(who));
        ledger.fold_removed();
    }
    let sums = Holding {
        node: REMOVED_NODES,
        leased: 540,
        spent: 540,
        lost: 60,
    };
    assert_eq!(
        (row(&ledger, 4).used, row(&ledger, 4).holders),
        (600, vec![sums])
    );
    assert_eq!(ledger.credit(counter(4)), Ok(60));
}
