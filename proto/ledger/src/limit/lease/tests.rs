use super::*;
use crate::{
    limit::{
        Settled,
        bucket::Bucket,
        ledger::{Breakdown, LeaseStatus, Refusal},
    },
    time::Now,
};

const SESSION: NodeSession = NodeSession(3);
const SUBJECT: Subject = Subject {
    identity: Identity(1),
    key: CounterKey(2),
    window: Window::Duration(10_000),
    group: None,
    max: 100,
    is_read: false,
};
/// The ledger's time and the boot clock at the start: 1 s into window 100.
const LEDGER_MS: u64 = 1_001_000;
const BOOT_NS: u64 = 500_000 * MS;

fn at(ms: u64) -> Now {
    Now {
        unix_ms: 0,
        boot_ns: BOOT_NS + ms * MS,
    }
}

/// A holder and its bucket.
struct Node {
    holder: Holder,
    bucket: Bucket,
    /// What the ledger says with each status; `None` is a ledger with the rules of earlier releases.
    breakdown: Option<Breakdown>,
}

/// A status in window 100 of a ledger that has granted so much to this node alone.
fn status(granted: u128, returned: u128, remaining: u64) -> LeaseStatus {
    LeaseStatus {
        window: 100,
        end_ms: 1_010_000,
        granted_total: granted,
        returned_total: returned,
        used: granted - returned,
        remaining,
        ttl_ms: 5_000,
        generation: 1,
    }
}

impl Node {
    fn new() -> Self {
        Self::of(SUBJECT)
    }

    fn of(subject: Subject) -> Self {
        Self {
            holder: Holder::new(subject, Some(SESSION), 7),
            bucket: Bucket::default(),
            breakdown: Some(Breakdown {
                max: subject.max,
                ..Breakdown::default()
            }),
        }
    }

    fn poll(&mut self, ms: u64) -> Option<Effect> {
        self.holder.poll(&self.bucket, at(ms))
    }

    fn wait(&mut self, amount: u64, ms: u64) -> Wait {
        let until_ns = at(ms).boot_ns + WAIT_MAX_NS;
        self.holder.wait(&self.bucket, amount, until_ns, at(ms))
    }

    /// Asks for a waiting call.
    fn next_request(&mut self, ms: u64) -> PendingRequest {
        match self.poll(ms) {
            Some(Effect::SendRequest(request)) => request,
            other => panic!("{other:?}"),
        }
    }

    fn receive(&mut self, request: &PendingRequest, result: Result<LeaseStatus, Refusal>, ms: u64) {
        let response = LeaseResponse {
            session: SESSION,
            at: LogPosition {
                now_ms: LEDGER_MS + ms,
                term: 1,
            },
            outcome: LeaseOutcome {
                verdict: result,
                breakdown: self.breakdown,
            },
        };
        self.holder
            .handle_response(&self.bucket, request, &response, at(ms));
    }

    fn admitted(&mut self, ms: u64) -> Ticket {
        match self.poll(ms) {
            Some(Effect::Admit(_, ticket)) => ticket,
            other => panic!("{other:?}"),
        }
    }

    fn denied(&mut self, ms: u64) -> QuotaDenial {
        match self.poll(ms) {
            Some(Effect::Deny(_, denial)) => denial,
            other => panic!("{other:?}"),
        }
    }

    fn balance(&mut self, ms: u64) -> Balance {
        match self.poll(ms) {
            Some(Effect::SendBalance(SESSION, balance)) => {
                assert_eq!((balance.key, balance.window), (SUBJECT.key, 100));
                balance
            }
            other => panic!("{other:?}"),
        }
    }

    fn gives_back(&mut self, ms: u64) -> u128 {
        self.balance(ms).returned_total
    }

    /// Sends the balance that is due, and has it recorded.
    fn settles(&mut self, ms: u64) -> (u128, u64) {
        let balance = self.balance(ms);
        self.holder.balance_recorded(SESSION, &balance);
        (balance.returned_total, balance.spent_total)
    }

    /// A first lease of `granted` for a call of 1, at 0 ms, which is not renewed.
    fn leased(granted: u128) -> Self {
        Self::new().with_lease(granted)
    }

    fn with_lease(mut self, granted: u128) -> Self {
        assert!(matches!(self.wait(1, 0), Wait::Pending(_)));
        let request = self.next_request(0);
        self.receive(&request, Ok(status(granted, 0, 100)), 2);
        drop(self.admitted(2));
        self.holder.forgo_renewal();
        self
    }

    /// The ledger has nothing left, and other nodes have not reported `held` of their units as spent.
    fn refuse(&mut self, held: u64, ms: u64) {
        let request = self.next_request(ms);
        self.breakdown = self.breakdown.map(|known| Breakdown { held, ..known });
        let full = LeaseStatus {
            used: 100,
            ..status(0, 0, 0)
        };
        self.receive(&request, Err(Refusal::Exhausted(full)), ms + 2);
    }

    fn adopt(&mut self, units: u64, ms: u64) {
        let allowance = Allowance {
            session: SESSION,
            window: 100,
            units,
            carried: 0,
            start_ns: 0,
            end_ns: at(9_000).boot_ns,
        };
        self.holder
            .adopt_allowance(&self.bucket, &allowance, 1, at(ms));
    }
}

const LIMIT: QuotaDenial = QuotaDenial::Limit {
    remaining: 0,
    lost: 0,
    max: None,
    end_ms: 1_010_000,
};
const READ: Subject = Subject {
    is_read: true,
    ..SUBJECT
};

#[test]
fn a_first_lease_is_four_times_the_calls_amount_and_one_question_is_on_its_way_at_a_time() {
    let mut node = Node::new();
    assert_eq!(node.holder.due_ns(&node.bucket), None);
    node.wait(3, 0);
    let request = node.next_request(0);
    let lease = request.request;
    assert_eq!((lease.want, lease.min, lease.waiting), (12, 3, true));
    assert_eq!((lease.window_hint, lease.seen_granted), (u64::MAX, 0));
    node.wait(2, 1);
    assert_eq!(node.poll(1), None);
    node.receive(&request, Ok(status(12, 0, 88)), 2);
    assert_eq!(node.admitted(2).amount(), 3);
    assert_eq!(node.admitted(2).amount(), 2);
    assert_eq!(node.bucket.remaining(), 7);
    // Repeated, the answer grants nothing new.
    node.receive(&request, Ok(status(12, 0, 88)), 3);
    assert_eq!((node.poll(3), node.bucket.remaining()), (None, 7));
}

#[test]
fn where_nothing_may_be_held_a_call_asks_for_its_amount_and_nothing_follows() {
    let mut node = Node::of(Subject { max: 3, ..SUBJECT });
    node.wait(2, 0);
    let request = node.next_request(0);
    assert_eq!((request.request.want, request.request.min), (2, 2));
    node.breakdown = Some(Breakdown {
        spent_total: 2,
        ..Breakdown::default()
    });
    node.receive(&request, Ok(status(2, 0, 1)), 2);
    assert_eq!(node.admitted(2).amount(), 2);
    assert_eq!(
        (node.poll(2), node.holder.due_ns(&node.bucket)),
        (None, None)
    );
}

#[test]
fn a_lease_is_kept_through_a_pause_and_by_an_idle_holder_until_the_window_ends() {
    let mut node = Node::leased(4);
    assert_eq!(node.poll(1_999), None);
    assert_eq!(node.holder.idle_state(&node.bucket, at(1_999)), None);
    assert_eq!(node.settles(2_000), (0, 1));
    assert_eq!(node.holder.due_ns(&node.bucket), None);
    let rest = node.holder.idle_state(&node.bucket, at(4_000)).unwrap();
    assert_eq!((rest.held, rest.charged()), (3, 1));

    let mut node = Node::new();
    node.holder.resume(&node.bucket, &rest, 1, at(7_000));
    assert!(node.bucket.try_take(1, at(8_980)).is_some());
    assert!(node.bucket.try_take(1, at(8_990)).is_none());
    assert_eq!(node.settles(8_990), (0, 2));
    assert_eq!(node.poll(10_000), None);
}

#[test]
fn the_lease_of_a_counter_that_is_read_goes_back_and_the_return_is_repeated_until_it_is_recorded() {
    let mut node = Node::of(READ).with_lease(4);
    assert_eq!(node.poll(2), None);
    assert_eq!(node.holder.due_ns(&node.bucket), Some(at(1_002).boot_ns));
    assert_eq!(node.gives_back(1_002), 3);
    assert_eq!(node.holder.due_ns(&node.bucket), Some(at(1_502).boot_ns));
    let balance = node.balance(1_502);
    node.holder.balance_recorded(NodeSession(2), &balance);
    assert!(node.holder.idle_state(&node.bucket, at(2_000)).is_none());
    node.holder.balance_recorded(SESSION, &balance);
    let rest = node.holder.idle_state(&node.bucket, at(2_000)).unwrap();
    // Awake again it asks from where it was.
    let mut node = Node::of(READ);
    node.holder.resume(&node.bucket, &rest, 1, at(2_000));
    node.wait(1, 2_000);
    let lease = node.next_request(2_000).request;
    assert_eq!(
        (lease.window_hint, lease.seen_granted, lease.returned_total),
        (100, 4, 3)
    );
}

#[test]
fn a_lease_under_earlier_rules_ends_after_its_time_and_a_late_refund_is_returned() {
    let mut node = Node::new();
    node.breakdown = None;
    let mut node = node.with_lease(4);
    let ticket = node.bucket.try_take(1, at(900)).unwrap();
    assert_eq!(node.settles(2_000), (0, 2));
    assert_eq!(node.poll(4_500), None, "an unused lease is not renewed");
    // 5 s from before the request, less a thousandth and a margin.
    assert!(node.bucket.try_take(1, at(4_989)).is_some());
    assert!(node.bucket.try_take(1, at(4_990)).is_none());
    assert_eq!(node.settles(4_990), (1, 3));
    let settled = node.holder.refund(&node.bucket, ticket, 10, at(5_100));
    assert_eq!(settled, Settled::Refunded);
    assert!(node.bucket.try_take(1, at(5_100)).is_none());
    assert_eq!(node.settles(5_100), (2, 2));
    assert_eq!(node.poll(9_000), None);
}

#[test]
fn a_short_lease_in_use_is_renewed_before_its_end() {
    let mut node = Node::of(READ).with_lease(25);
    for ms in (500..4_000).step_by(500) {
        assert!(node.bucket.try_take(1, at(ms)).is_some());
        assert!(!matches!(node.poll(ms), Some(Effect::SendRequest(_))));
    }
    assert!(!node.next_request(3_990).request.waiting);
}

#[test]
fn a_fast_caller_is_refilled_at_once_and_a_slow_one_at_the_next_tick() {
    let mut node = Node::leased(11);
    for ms in 3..10 {
        assert!(node.bucket.try_take(1, at(ms)).is_some());
    }
    assert!(!node.bucket.take_low());
    assert!(node.bucket.try_take(1, at(10)).is_some());
    assert!(node.bucket.take_low() && !node.bucket.take_low());
    let lease = node.next_request(10).request;
    assert_eq!((lease.min, lease.waiting), (0, false));
    assert_eq!(lease.want, 6 - 2, "twice as much as before");

    let mut node = Node::leased(2);
    node.settles(2_000);
    assert_eq!(node.poll(4_000), None);
    assert!(node.bucket.try_take(1, at(4_100)).is_some());
    assert!(node.bucket.take_low());
    assert_eq!(node.poll(4_100), None);
    let request = node.next_request(4_250);
    assert_eq!((request.request.min, request.spent_total), (0, 2));
}

#[test]
fn an_empty_lease_whose_end_was_slept_through_is_not_refilled() {
    let mut node = Node::leased(4);
    assert!(node.bucket.try_take(3, at(10)).is_some());
    // The process stood still from here until after the window's end.
    assert_eq!(node.settles(10_000), (0, 4));
    assert_eq!(node.holder.due_ns(&node.bucket), None);
}

#[test]
fn an_allowance_counts_once_and_holds_back_its_release_until_the_ledger_knows_the_counter() {
    let mut node = Node::new();
    node.adopt(5, 0);
    assert!(matches!(node.wait(2, 0), Wait::Admitted(_)));
    node.adopt(5, 1);
    assert_eq!(node.bucket.remaining(), 3);
    assert!(!node.holder.permits_release(&node.bucket));
    assert_eq!(node.settles(2_000), (0, 2));
    assert!(node.holder.permits_release(&node.bucket));

    // A response has contained it already.
    let mut node = Node::leased(5);
    node.adopt(5, 10);
    assert_eq!(node.bucket.remaining(), 4);
}

#[test]
fn an_allowance_that_was_recalled_before_the_first_call_is_not_spent() {
    let mut node = Node::new();
    node.holder
        .recall(&node.bucket, Some((SESSION, 100, 5)), at(0));
    assert_eq!(node.settles(0), (5, 0));
    assert!(!node.holder.is_expired(1_009_999));
    node.adopt(5, 10);
    assert!(matches!(node.wait(1, 10), Wait::Pending(_)));
}

#[test]
fn a_refusal_is_believed_for_a_while_for_calls_as_large_and_dropped_by_a_newer_generation() {
    let mut node = Node::new();
    node.wait(5, 0);
    let request = node.next_request(0);
    let full = LeaseStatus {
        remaining: 3,
        ..status(0, 0, 3)
    };
    node.receive(&request, Err(Refusal::Exhausted(full)), 2);
    let denial = QuotaDenial::Limit {
        remaining: 3,
        lost: 0,
        max: None,
        end_ms: 1_010_000,
    };
    assert_eq!(node.denied(2), denial);
    assert_eq!(node.wait(5, 100), Wait::Denied(denial));
    assert_eq!(node.wait(9, 100), Wait::Denied(denial));
    // A smaller one asks.
    assert!(matches!(node.wait(4, 100), Wait::Pending(_)));
    let request = node.next_request(100);
    node.receive(&request, Err(Refusal::Exhausted(full)), 101);
    assert_eq!(node.denied(101), denial);
    // Believed twice as long now; a newer generation ends it.
    assert_eq!(node.wait(4, 450), Wait::Denied(denial));
    node.holder.update_generation(1);
    assert_eq!(node.wait(4, 450), Wait::Denied(denial));
    node.holder.update_generation(2);
    assert!(matches!(node.wait(4, 451), Wait::Pending(_)));
}

#[test]
fn a_call_that_is_refused_while_others_hold_waits_for_what_they_return() {
    let mut node = Node::new();
    node.wait(1, 0);
    node.refuse(5, 0);
    assert_eq!(node.poll(2), None);
    node.holder.update_generation(2);
    let request = node.next_request(10);
    node.receive(&request, Ok(status(1, 0, 0)), 12);
    assert_eq!(node.admitted(12).amount(), 1);
}

#[test]
fn a_limit_is_reached_only_when_the_others_have_reported_their_units_as_spent() {
    let mut node = Node::new();
    node.wait(1, 0);
    node.refuse(5, 0);
    assert_eq!(node.poll(51), None);
    node.refuse(5, 52);
    assert_eq!(node.holder.refusal(1, at(55)), None);
    node.refuse(0, 106);
    assert_eq!(node.denied(108), LIMIT);
    assert_eq!(node.wait(1, 109), Wait::Denied(LIMIT));
}

#[test]
fn a_silent_holder_makes_calls_wait_once_and_then_tells_them_to_try_again() {
    let mut node = Node::new();
    node.wait(1, 0);
    let mut ms = 0;
    while ms < 2_000 {
        node.refuse(5, ms);
        ms = (node.holder.due_ns(&node.bucket).unwrap() - BOOT_NS) / MS;
    }
    assert_eq!(node.denied(2_000), QuotaDenial::Held);
    node.wait(1, 3_000);
    node.refuse(5, 3_000);
    assert_eq!(node.denied(3_002), QuotaDenial::Held);
    assert_eq!(node.wait(5, 3_003), Wait::Denied(QuotaDenial::Held));
    assert_eq!(node.wait(6, 3_003), Wait::Denied(LIMIT));
}

#[test]
fn quota_that_others_hold_again_after_a_final_refusal_is_waited_for() {
    let mut node = Node::new();
    node.wait(1, 0);
    node.refuse(0, 0);
    assert_eq!(node.denied(2), LIMIT);
    node.wait(1, 3_000);
    node.refuse(5, 3_000);
    assert_eq!(node.holder.refusal(1, at(3_003)), None);
    assert_eq!(node.poll(3_003), None);
}

#[test]
fn under_earlier_rules_a_refusal_is_final_when_it_follows_a_recall() {
    let mut node = Node::new();
    node.breakdown = None;
    node.wait(1, 0);
    node.refuse(0, 0);
    assert_eq!(node.poll(51), None);
    node.refuse(0, 52);
    assert_eq!(node.denied(54), LIMIT);
}

#[test]
fn a_call_is_admitted_from_what_the_node_and_the_ledger_have_together() {
    let mut node = Node::leased(3);
    // A first large call ends the time in which units are reserved: the two that are left stay in the bucket.
    let Wait::Pending(call) = node.wait(3, 10) else {
        panic!()
    };
    let request = node.next_request(10);
    node.holder.cancel(&node.bucket, call, at(11));
    node.holder.request_failed(&request, at(11));
    node.wait(3, 100);
    assert_eq!(node.bucket.remaining(), 2);
    let request = node.next_request(100);
    assert_eq!(request.request.min, 1);
    node.receive(&request, Ok(status(4, 0, 0)), 102);
    assert_eq!(node.admitted(102).amount(), 3);
}

#[test]
fn units_that_were_recalled_during_a_request_still_count_for_its_call() {
    let mut node = Node::leased(3);
    node.wait(3, 10);
    let request = node.next_request(10);
    node.holder
        .recall(&node.bucket, Some((SESSION, 100, 3)), at(11));
    assert_eq!(node.gives_back(11), 2);
    node.receive(&request, Err(Refusal::Exhausted(status(3, 0, 1))), 12);
    let again = node.next_request(12).request;
    assert_eq!((again.min, again.returned_total), (3, 2));
}

#[test]
fn a_lease_that_came_too_late_for_its_call_is_kept_for_the_retry() {
    let mut node = Node::of(Subject { max: 3, ..SUBJECT });
    node.wait(1, 0);
    let request = node.next_request(0);
    assert_eq!(node.denied(2_000), QuotaDenial::Unreachable);
    node.receive(&request, Ok(status(1, 0, 2)), 2_050);
    let retry_ms = 2_000 + RETRY_MS + 500;
    assert_eq!(node.poll(retry_ms), None);
    assert!(matches!(node.wait(1, retry_ms), Wait::Admitted(_)));
}

#[test]
fn a_large_call_keeps_what_there_is_for_50_ms_and_gives_it_up_when_it_is_recalled() {
    let mut node = Node::leased(10);
    assert!(matches!(node.wait(15, 10), Wait::Pending(_)));
    let request = node.next_request(10);
    assert_eq!((request.request.min, node.holder.reserved()), (6, 9));
    assert_eq!(node.bucket.try_take(1, at(11)), None);
    assert!(matches!(node.wait(1, 11), Wait::Pending(_)));
    node.holder
        .recall(&node.bucket, Some((SESSION, 100, 10)), at(12));
    assert_eq!(node.holder.reserved(), 0);
    assert_eq!(node.gives_back(12), 9);
    // What was asked for is not enough now: kept, and the rest is asked for, for both calls.
    node.receive(&request, Ok(status(16, 9, 84)), 13);
    let request = node.next_request(13);
    assert_eq!((request.request.min, node.holder.reserved()), (10, 6));
    // After 50 ms smaller calls take what there is.
    assert_eq!(node.admitted(60).amount(), 1);
    assert_eq!((node.holder.reserved(), node.bucket.remaining()), (0, 5));
}

#[test]
fn what_an_unheard_answer_granted_is_asked_for_and_returned() {
    let mut node = Node::new();
    node.wait(1, 0);
    let request = node.next_request(0);
    node.holder.request_failed(&request, at(90));
    node.holder.cancel(&node.bucket, WaitingCall(1), at(90));
    assert!(!node.holder.is_expired(u64::MAX));
    let settle = node.next_request(100);
    assert_eq!(
        (
            settle.request.want,
            settle.request.min,
            settle.request.waiting
        ),
        (0, 0, false)
    );
    node.receive(&settle, Ok(status(4, 0, 96)), 102);
    assert_eq!(node.bucket.remaining(), 0);
    assert_eq!(node.gives_back(102), 4);
    // The late answer to the first request changes nothing.
    node.receive(&request, Ok(status(4, 0, 96)), 103);
    assert_eq!((node.poll(103), node.bucket.remaining()), (None, 0));
}

#[test]
fn a_recall_adopts_before_it_returns_and_only_in_its_own_session_and_window() {
    let mut node = Node::leased(4);
    for last_grant in [(NodeSession(2), 100, 9), (SESSION, 99, 9)] {
        node.holder.recall(&node.bucket, Some(last_grant), at(10));
        assert_eq!((node.poll(10), node.bucket.remaining()), (None, 3));
    }
    node.holder
        .recall(&node.bucket, Some((SESSION, 100, 9)), at(10));
    assert_eq!(node.gives_back(10), 8);
    assert_eq!(node.holder.spent(&node.bucket), 1);
}

#[test]
fn a_new_session_voids_what_was_held_and_older_windows_are_not_heard() {
    let mut node = Node::leased(4);
    let ticket = node.bucket.try_take(1, at(10)).unwrap();
    node.wait(9, 10);
    let request = node.next_request(10);
    node.holder.set_session(&node.bucket, NodeSession(4));
    assert_eq!(node.bucket.remaining(), 0);
    let settled = node.holder.refund(&node.bucket, ticket, 10, at(11));
    assert_eq!(settled, Settled::Charged);
    // The answer to the former session.
    node.receive(&request, Ok(status(20, 0, 80)), 11);
    assert_eq!(node.holder.totals(), None);
    let again = node.next_request(12);
    assert_eq!(
        (again.session, again.request.seen_granted),
        (NodeSession(4), 0)
    );

    let mut node = Node::leased(4);
    node.wait(9, 10);
    let request = node.next_request(10);
    let older = LeaseStatus {
        window: 99,
        ..status(50, 0, 50)
    };
    node.receive(&request, Ok(older), 11);
    assert_eq!(node.holder.totals(), Some((SESSION, 100, 4, 0)));
}

#[test]
fn calls_wait_through_an_election_and_fail_at_once_only_after_a_longer_silence() {
    let mut node = Node::new();
    assert!(matches!(node.wait(1, 0), Wait::Pending(_)));
    let request = node.next_request(0);
    assert!(matches!(node.wait(1, 1_500), Wait::Pending(_)));
    assert_eq!(node.poll(1_999), None);
    assert_eq!(node.denied(2_000), QuotaDenial::Unreachable);
    assert_eq!(node.wait(1, 2_001), Wait::Denied(QuotaDenial::Unreachable));
    node.receive(&request, Ok(status(4, 0, 96)), 2_200);
    assert_eq!(node.admitted(2_200).amount(), 1);
}

#[test]
fn refunds_are_bounded_and_cancelled_calls_leave_nothing() {
    let mut node = Node::leased(10);
    let [first, second] = [2, 2].map(|n| node.bucket.try_take(n, at(5)).unwrap());
    assert_eq!(
        node.holder.refund(&node.bucket, first, 3, at(6)),
        Settled::Refunded
    );
    assert_eq!(
        node.holder.refund(&node.bucket, second, 3, at(6)),
        Settled::RefundBound
    );
    assert_eq!(node.holder.view(&node.bucket).refunded, 2);
    assert_eq!(node.holder.view(&node.bucket).charged, 3);
    let Wait::Pending(call) = node.wait(9, 10) else {
        panic!()
    };
    let request = node.next_request(10);
    node.receive(&request, Ok(status(20, 0, 80)), 11);
    node.holder.cancel(&node.bucket, call, at(11));
    assert_eq!(node.poll(11), None);
    assert_eq!(node.bucket.remaining(), 17);
}

#[test]
fn a_refund_stays_unless_it_was_reported_as_spent_or_exceeds_the_bound() {
    let refund = |node: &mut Node, ticket, ms| {
        let settled = node.holder.refund(&node.bucket, ticket, 100, at(ms));
        assert_eq!(settled, Settled::Refunded);
    };
    let mut node = Node::leased(20);
    let [first, second] = [4, 4].map(|n| node.bucket.try_take(n, at(10)).unwrap());
    refund(&mut node, first, 20);
    assert_eq!(node.poll(20), None);
    assert_eq!(node.settles(2_000), (0, 5));
    refund(&mut node, second, 2_100);
    assert_eq!(node.settles(2_100), (19, 1));

    let mut node = Node::new();
    node.wait(30, 0);
    let request = node.next_request(0);
    node.receive(&request, Ok(status(30, 0, 70)), 2);
    let ticket = node.admitted(2);
    refund(&mut node, ticket, 10);
    assert_eq!(node.settles(10), (30, 0));
}

#[test]
fn calls_that_a_small_grant_left_waiting_are_requested_together() {
    let mut node = Node::new();
    for _ in 0..10 {
        node.wait(1, 0);
    }
    let request = node.next_request(0);
    node.receive(&request, Ok(status(1, 0, 6)), 2);
    drop(node.admitted(2));
    let request = node.next_request(2);
    assert_eq!(request.request.min, 6);

    // Another node was quicker. Nobody is denied while something is left.
    node.receive(&request, Err(Refusal::Exhausted(status(1, 0, 4))), 4);
    assert_eq!(node.next_request(4).request.min, 1);
}

#[test]
fn an_allowance_that_was_granted_and_released_after_a_refusal_is_not_spent() {
    let mut node = Node::new();
    node.wait(101, 0);
    node.refuse(0, 0);
    node.denied(2);
    node.wait(1, 10);
    let request = node.next_request(10);
    node.receive(&request, Ok(status(4, 3, 99)), 12);
    assert_eq!(node.admitted(12).amount(), 1);
    assert_eq!(node.bucket.remaining(), 0);
}

/// When a holder with a lease of this many units for one call asks for the next window.
fn renewal_ms(granted: u128, key: u128, counters: usize) -> Option<u64> {
    let mut node = Node::of(Subject {
        key: CounterKey(key),
        ..SUBJECT
    });
    node.holder.set_counters(counters);
    node.wait(1, 0);
    let request = node.next_request(0);
    node.receive(&request, Ok(status(granted, 0, 50)), 2);
    let is_request = |effect| matches!(effect, Some(Effect::SendRequest(_)));
    (2..12_000).find(|ms| is_request(node.poll(*ms)))
}

#[test]
fn a_lease_is_renewed_when_its_window_ends_unless_it_was_for_one_stray_call() {
    assert!((9_000..9_050).contains(&renewal_ms(4, 255, 1).unwrap()));
    assert_eq!(renewal_ms(1, 255, 1), None);
}

#[test]
fn the_renewals_of_many_counters_are_spread_over_a_sixtieth_of_the_window() {
    let [first, last] = [0, 255].map(|key| renewal_ms(4, key, 100_000).unwrap());
    assert!((150..=175).contains(&(last - first)), "{first} {last}");
}

#[test]
fn a_refusal_that_has_expired_denies_none_of_several_parallel_calls() {
    let mut node = Node::new();
    node.wait(1, 0);
    node.refuse(0, 0);
    assert_eq!(node.denied(2), LIMIT);
    assert!(matches!(node.wait(1, 3_000), Wait::Pending(_)));
    node.next_request(3_000);
    assert!(matches!(node.wait(1, 3_001), Wait::Pending(_)));
}
