//! What the ledger checks of a node's allowances, and what it does with the rest of a rolling window.

use super::*;

const MINUTE_MS: u64 = 60_000;
const FIRST: u64 = START_MS / MINUTE_MS;
const ROLLING: Definition = Definition {
    identity: Identity(1),
    window: Window::Rolling(MINUTE_MS),
    max: 30,
};
const KEY: CounterKey = CounterKey(5);

/// Nodes that each have an allowance of 3 in the first window.
struct Fleet {
    ledger: Ledger,
    limit: Definition,
    sessions: Vec<NodeSession>,
    starts: u64,
}

impl Fleet {
    fn new(rules: u32, limit: Definition) -> Self {
        let mut ledger = Ledger::new(Bounds::default());
        ledger.set_rules(rules);
        ledger.advance(START_MS);
        let mut fleet = Self {
            ledger,
            limit,
            sessions: vec![NodeSession(0); 5],
            starts: 0,
        };
        fleet.start_all();
        fleet.allow_all(FIRST);
        fleet
    }

    fn start_all(&mut self) {
        self.starts += 1;
        for (who, session) in self.sessions.iter_mut().enumerate() {
            let opened = (self.ledger).open_session(node(who), self.starts, 0, CHECKED_RULES);
            *session = opened.unwrap();
            self.ledger
                .define(*session, 1, &[self.limit], true)
                .unwrap();
        }
    }

    fn allow_all(&mut self, window: u64) {
        for session in &self.sessions {
            assert_eq!(self.ledger.allow(*session, &[of(window)]), Ok(vec![3]));
        }
    }

    fn at(&mut self, second: u64) {
        self.ledger.advance(START_MS + second * 1_000);
    }

    fn release(&mut self, who: usize, window: u64) {
        (self.ledger.release(self.sessions[who], &[of(window)])).unwrap();
    }

    fn report(&mut self, who: usize, window: u64, spent_total: u64) -> Result<(), Refusal> {
        let batch = LeaseBatch {
            balances: vec![balance(window, 0, spent_total)],
            orders: Vec::new(),
        };
        (self.ledger.lease_batch(self.sessions[who], &batch)).map(drop)
    }

    /// The answer to a call that is too large for any counter.
    fn refusal(&mut self, who: usize) -> (LeaseStatus, Breakdown) {
        let request = LeaseRequest {
            identity: ROLLING.identity,
            key: KEY,
            group: None,
            ..request(0, 99, 99)
        };
        let batch = LeaseBatch {
            balances: Vec::new(),
            orders: vec![LeaseOrder {
                request,
                spent_total: 0,
            }],
        };
        let reply = self.ledger.lease_batch(self.sessions[who], &batch);
        let outcome = reply.unwrap().leases[0];
        (outcome.status().unwrap(), outcome.breakdown.unwrap())
    }

    /// Every node has its next allowance when it crashes, and they all start again at this second.
    fn crashed(rules: u32, restart: u64) -> Self {
        let mut fleet = Self::new(rules, ROLLING);
        fleet.at(55);
        fleet.allow_all(FIRST + 1);
        fleet.at(restart);
        fleet.start_all();
        fleet
    }
}

fn of(window: u64) -> LimitWindow {
    LimitWindow {
        identity: ROLLING.identity,
        window,
    }
}

fn balance(window: u64, returned_total: u128, spent_total: u64) -> Balance {
    Balance {
        identity: ROLLING.identity,
        key: KEY,
        window,
        returned_total,
        spent_total,
    }
}

#[test]
fn a_running_node_cannot_release_a_rolling_allowance_before_its_window_ends() {
    for (rules, remaining) in [(UPKEEP_RULES, 18), (CHECKED_RULES, 15)] {
        let mut fleet = Fleet::new(rules, ROLLING);
        fleet.at(59);
        fleet.release(1, FIRST);
        assert_eq!(fleet.refusal(0).0.remaining, remaining);
    }
}

#[test]
fn a_late_release_leaves_quota_held_and_not_lost() {
    let mut fleet = Fleet::new(CHECKED_RULES, ROLLING);
    fleet.report(4, FIRST, 1).unwrap();
    fleet.at(70);
    (0..4).for_each(|who| fleet.release(who, FIRST));
    let (status, breakdown) = fleet.refusal(0);
    assert_eq!(
        (status.remaining, breakdown.held, breakdown.lost),
        (28, 2, 0)
    );
    let held = (fleet.ledger).held_by(ROLLING.identity, KEY, |silent| silent == node(4));
    assert_eq!(held, 2);
    let (_, recalled) = fleet.ledger.holders(ROLLING.identity, KEY).unwrap();
    assert_eq!(recalled, []);
    fleet.ledger.expire_session(fleet.sessions[4]);
    let (_, breakdown) = fleet.refusal(0);
    assert_eq!((breakdown.held, breakdown.lost), (0, 2));
}

#[test]
fn a_node_that_closes_leaves_only_what_it_has_spent() {
    for (rules, used) in [(UPKEEP_RULES, 15), (CHECKED_RULES, 5)] {
        let mut fleet = Fleet::new(rules, ROLLING);
        for who in 0..5 {
            fleet.report(who, FIRST, 1).unwrap();
            fleet.ledger.close_session(fleet.sessions[who]).unwrap();
        }
        fleet.start_all();
        let (status, breakdown) = fleet.refusal(0);
        assert_eq!((status.used, breakdown.lost), (used, 0));
    }
}

#[test]
fn a_crash_of_all_nodes_leaves_half_of_max_in_each_window() {
    for (restart, seconds) in [(57, &[58, 61, 119, 121][..]), (62, &[62, 119, 121])] {
        let mut fleet = Fleet::crashed(CHECKED_RULES, restart);
        for second in seconds {
            fleet.at(*second);
            let loaded = Ledger::load(Bounds::default(), fleet.ledger.freeze().records()).unwrap();
            assert_eq!(loaded.hash(), fleet.ledger.hash());
            fleet.ledger = loaded;
            for who in 0..5 {
                let (status, breakdown) = fleet.refusal(who);
                assert_eq!((status.remaining, breakdown.lost), (15, 15), "{second}");
            }
        }
        fleet.at(180);
        assert_eq!(fleet.refusal(0).0.remaining, 30);
    }
    let mut earlier = Fleet::crashed(UPKEEP_RULES, 62);
    assert_eq!(earlier.refusal(0).0.remaining, 0);
}

#[test]
fn a_node_that_has_been_answered_in_a_window_counts_with_both_of_its_allowances() {
    let mut fleet = Fleet::new(CHECKED_RULES, ROLLING);
    fleet.at(55);
    fleet.allow_all(FIRST + 1);
    fleet.at(60);
    let used = [0, 1].map(|who| fleet.refusal(who).0.used);
    assert_eq!(used, [18, 21]);
}

#[test]
fn a_node_that_has_spent_more_than_its_allowance_is_quarantined() {
    let mut fleet = Fleet::new(CHECKED_RULES, ROLLING);
    assert_eq!(fleet.report(0, FIRST, 3), Ok(()));
    assert_eq!(fleet.report(1, FIRST, 4), Err(Refusal::Quarantined));
}

#[test]
fn a_node_that_reports_more_after_its_release_is_quarantined() {
    let fixed = Definition {
        window: Window::Duration(MINUTE_MS),
        ..ROLLING
    };
    let mut fleet = Fleet::new(CHECKED_RULES, fixed);
    fleet.release(0, FIRST);
    assert_eq!(fleet.report(0, FIRST, 1), Err(Refusal::Quarantined));

    let mut fleet = Fleet::new(CHECKED_RULES, ROLLING);
    fleet.report(0, FIRST, 2).unwrap();
    fleet.at(60);
    [0, 1].into_iter().for_each(|who| fleet.release(who, FIRST));
    // A repeated or an overtaken report says nothing new.
    assert_eq!(
        [2, 1].map(|spent| fleet.report(0, FIRST, spent)),
        [Ok(()); 2]
    );
    assert_eq!(fleet.report(0, FIRST, 3), Err(Refusal::Quarantined));
    assert_eq!(fleet.report(1, FIRST, 1), Err(Refusal::Quarantined));
}

#[test]
fn a_refund_that_names_a_time_in_the_future_removes_the_oldest_date() {
    let mut fleet = Fleet::new(CHECKED_RULES, ROLLING);
    fleet.report(0, FIRST, 1).unwrap();
    fleet.at(30);
    fleet.report(0, FIRST, 2).unwrap();
    let refund = Refund {
        balance: balance(FIRST, 1, 1),
        charged_ms: START_MS + 50_000,
    };
    fleet.ledger.refund(fleet.sessions[0], &[refund]).unwrap();
    fleet.at(70);
    (0..5).for_each(|who| fleet.release(who, FIRST));
    assert_eq!(fleet.ledger.used(KEY), 1);
}
