use super::*;
use crate::{
    limit::{Settled, bucket::Bucket},
    time::Now,
};

const SESSION: NodeSession = NodeSession(3);
const SUBJECT: Subject = Subject {
    identity: Identity(1),
    key: CounterKey(2),
    window: Window::Duration(10_000),
    group: None,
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

/// A holder and its bucket, last_grant at which moment things happen.
struct Node {
    holder: Holder,
    bucket: Bucket,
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
        Self {
            holder: Holder::new(SUBJECT, Some(SESSION), 7),
            bucket: Bucket::default(),
        }
    }

    fn poll(&mut self, ms: u64) -> Option<Effect> {
        self.holder.poll(&self.bucket, at(ms))
    }

    fn wait(&mut self, amount: u64, ms: u64) -> Wait {
        let until_ns = at(ms + 100).boot_ns;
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
            result,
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

    fn gives_back(&mut self, ms: u64) -> u128 {
        match self.poll(ms) {
            Some(Effect::SendReturn(SESSION, back)) => {
                assert_eq!((back.key, back.window), (SUBJECT.key, 100));
                back.returned_total
            }
            other => panic!("{other:?}"),
        }
    }

    /// A first lease of `granted` for a call of 1, at 0 ms.
    fn leased(granted: u128) -> Self {
        let mut node = Self::new();
        assert!(matches!(node.wait(1, 0), Wait::Pending(_)));
        let request = node.next_request(0);
        node.receive(&request, Ok(status(granted, 0, 100)), 2);
        drop(node.admitted(2));
        node
    }
}

const LIMIT: QuotaDenial = QuotaDenial::Limit {
    remaining: 0,
    end_ms: 1_010_000,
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
fn an_unused_lease_is_returned_and_the_return_repeated_until_it_is_acknowledged() {
    let mut node = Node::leased(4);
    let due_ns = node.holder.due_ns(&node.bucket).unwrap();
    assert_eq!(due_ns, at(1_002).boot_ns);
    assert_eq!(node.poll(1_001), None);
    assert_eq!(node.gives_back(1_002), 3);
    assert_eq!(node.poll(1_003), None);
    assert_eq!(node.holder.due_ns(&node.bucket), Some(at(1_502).boot_ns));
    assert_eq!(node.gives_back(1_502), 3);
    let back = LeaseReturn {
        key: SUBJECT.key,
        window: 100,
        returned_total: 3,
    };
    node.holder.return_acknowledged(NodeSession(2), &back);
    assert!(node.holder.idle_state(&node.bucket, at(2_000)).is_none());
    node.holder.return_acknowledged(SESSION, &back);
    assert_eq!(node.holder.due_ns(&node.bucket), None);
    let rest = node.holder.idle_state(&node.bucket, at(2_000)).unwrap();
    assert_eq!((rest.granted_total, rest.returned_total), (4, 3));
    // Awake again it asks from where it was.
    let bucket = Bucket::default();
    let end_ns = at(9_000).boot_ns;
    let mut holder = Holder::from_idle(SUBJECT, Some(SESSION), &bucket, (&rest, end_ns), 1);
    assert!(matches!(
        holder.wait(&bucket, 1, end_ns, at(2_000)),
        Wait::Pending(_)
    ));
    let Some(Effect::SendRequest(request)) = holder.poll(&bucket, at(2_000)) else {
        panic!()
    };
    let lease = request.request;
    assert_eq!(
        (lease.window_hint, lease.seen_granted, lease.returned_total),
        (100, 4, 3)
    );
}

#[test]
fn at_the_leases_end_nothing_is_spent_and_a_late_refund_is_returned() {
    let mut node = Node::leased(4);
    let ticket = node.bucket.try_take(1, at(900)).unwrap();
    node.poll(900);
    // 5 s from before the request, less a thousandth and a margin.
    for ms in [1_800, 2_700, 3_600, 4_500] {
        node.holder.demand.touch(at(ms).boot_ns);
        node.poll(ms);
    }
    assert!(node.bucket.try_take(1, at(4_989)).is_some());
    assert!(node.bucket.try_take(1, at(4_990)).is_none());
    assert_eq!(node.gives_back(4_990), 1);
    let settled = node.holder.refund(&node.bucket, ticket, 10, at(5_100));
    assert_eq!(settled, Settled::Refunded);
    assert!(node.bucket.try_take(1, at(5_100)).is_none());
    assert_eq!(node.gives_back(5_100), 2);
    // Window over: nothing is said any more.
    assert_eq!(node.poll(9_000), None);
}

#[test]
fn a_lease_in_use_is_renewed_before_its_end_and_topped_up_when_it_is_low() {
    let mut node = Node::leased(10);
    for ms in 3..9 {
        assert!(node.bucket.try_take(1, at(ms)).is_some());
    }
    assert!(!node.bucket.take_low());
    assert!(node.bucket.try_take(1, at(9)).is_some());
    assert!(node.bucket.take_low() && !node.bucket.take_low());
    let request = node.next_request(9);
    let lease = request.request;
    assert_eq!(
        (lease.min, lease.waiting, lease.seen_granted),
        (0, false, 10)
    );
    // Used up within 200 ms: twice as much.
    assert_eq!(lease.want, 8 - 2);
    node.receive(&request, Ok(status(16, 0, 84)), 10);
    assert_eq!(node.bucket.remaining(), 8);
    let mut ms = 10;
    let renewal = loop {
        ms += 500;
        if ms % 1_500 == 10 {
            assert!(node.bucket.try_take(1, at(ms)).is_some());
        }
        node.holder.demand.touch(at(ms).boot_ns);
        if let Some(todo) = node.poll(ms) {
            break todo;
        }
    };
    assert!(
        matches!(renewal, Effect::SendRequest(request) if request.request.min == 0),
        "{renewal:?}"
    );
    assert!((4_000..5_000).contains(&ms), "{ms}");
}

#[test]
fn an_empty_lease_whose_end_was_slept_through_leaves_nothing_due() {
    let mut node = Node::leased(4);
    assert!(node.bucket.try_take(3, at(10)).is_some());
    // The process stood still from here until after the lease's end.
    assert_eq!(node.poll(6_000), None);
    assert_eq!(node.holder.due_ns(&node.bucket), None);
    assert!(matches!(node.wait(1, 6_001), Wait::Pending(_)));
    assert_eq!(node.next_request(6_001).request.min, 1);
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
    let request = node.next_request(0);
    let full = LeaseStatus {
        used: 10,
        ..status(0, 0, 0)
    };
    node.receive(&request, Err(Refusal::Exhausted(full)), 2);
    assert_eq!(node.poll(2), None);
    node.holder.update_generation(2);
    let request = node.next_request(10);
    let one = LeaseStatus {
        used: 10,
        generation: 2,
        ..status(1, 0, 0)
    };
    node.receive(&request, Ok(one), 12);
    assert_eq!(node.admitted(12).amount(), 1);
    // Nobody returns anything: refused as the ledger said, not as unreachable.
    node.wait(1, 20);
    let request = node.next_request(20);
    let full = LeaseStatus {
        used: 10,
        generation: 2,
        ..status(1, 0, 0)
    };
    node.receive(&request, Err(Refusal::Exhausted(full)), 22);
    assert_eq!(node.poll(71), None);
    let last = node.next_request(72);
    node.receive(&last, Err(Refusal::Exhausted(full)), 74);
    assert_eq!(node.denied(74), LIMIT);
    assert_eq!(node.wait(1, 75), Wait::Denied(LIMIT));
}

#[test]
fn nobody_is_sent_away_until_the_windows_end_while_recalled_quota_may_come_back() {
    let mut node = Node::new();
    node.wait(1, 0);
    let request = node.next_request(0);
    let full = LeaseStatus {
        used: 10,
        ..status(0, 0, 0)
    };
    node.receive(&request, Err(Refusal::Exhausted(full)), 40);
    assert_eq!(node.holder.refusal(1, at(41)), None);
    assert!(matches!(node.wait(1, 80), Wait::Pending(_)));
    let last = node.next_request(90);
    // The first call cannot wait for the response.
    let soon = QuotaDenial::Limit {
        remaining: 0,
        end_ms: LEDGER_MS + 170,
    };
    assert_eq!(node.denied(100), soon);
    node.receive(&last, Ok(status(1, 0, 0)), 130);
    assert_eq!(node.admitted(130).amount(), 1);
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
    let mut node = Node::new();
    node.wait(1, 0);
    let request = node.next_request(0);
    assert_eq!(node.denied(100), QuotaDenial::Unreachable);
    node.receive(&request, Ok(status(4, 0, 96)), 150);
    let retry_ms = 100 + RETRY_MS + 500;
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
    assert_eq!(node.denied(100), QuotaDenial::Unreachable);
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
fn a_silent_ledger_makes_calls_wait_once_and_then_fail_at_once() {
    let mut node = Node::new();
    assert!(matches!(node.wait(1, 0), Wait::Pending(_)));
    let request = node.next_request(0);
    assert_eq!(node.denied(100), QuotaDenial::Unreachable);
    assert!(matches!(node.wait(1, 150), Wait::Pending(_)));
    assert_eq!(node.wait(1, 201), Wait::Denied(QuotaDenial::Unreachable));
    node.receive(&request, Ok(status(4, 0, 96)), 220);
    assert_eq!(node.admitted(220).amount(), 1);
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
fn what_is_spent_is_reported_once_and_again_after_a_refund_was_returned() {
    let mut node = Node::leased(10);
    let report = |node: &mut Node| {
        let report = node.holder.take_report(&node.bucket);
        report.map(|(_, report)| (report.window, report.spent_total))
    };
    assert_eq!(report(&mut node), Some((100, 1)));
    assert_eq!(report(&mut node), None);
    let ticket = node.bucket.try_take(4, at(10)).unwrap();
    assert_eq!(report(&mut node), Some((100, 5)));
    let settled = node.holder.refund(&node.bucket, ticket, 10, at(20));
    assert_eq!(settled, Settled::Refunded);
    assert!(node.bucket.try_take(2, at(30)).is_some());
    assert_eq!(
        report(&mut node),
        None,
        "three are spent, five are reported"
    );
    assert_eq!(node.poll(30), None);
    // Once the rest is returned, the ledger knows that no more than three can be spent.
    assert_eq!(node.gives_back(1_100), 7);
    node.wait(1, 1_200);
    let request = node.next_request(1_200);
    node.receive(&request, Ok(status(14, 7, 50)), 1_201);
    drop(node.admitted(1_201));
    assert_eq!(report(&mut node), Some((100, 4)));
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

/// Has made one call at 2 ms, and has paused for two seconds with 63 units left.
fn paused_under(max: u64) -> (Node, Option<Effect>) {
    let mut node = Node::leased(64);
    node.holder.set_max(max);
    let effect = node.poll(2_000);
    (node, effect)
}

#[test]
fn a_small_part_of_a_limit_outlasts_a_pause_and_is_renewed_if_calls_go_on() {
    let (_, effect) = paused_under(63 * 1_024 - 1);
    assert!(matches!(effect, Some(Effect::SendReturn(..))));

    let (mut node, effect) = paused_under(63 * 1_024);
    assert_eq!(effect, None);
    assert!(node.holder.due_ns(&node.bucket) > Some(at(3_900).boot_ns));
    assert!(node.bucket.try_take(1, at(2_500)).is_some());
    assert!(!node.next_request(4_000).request.waiting);
}

#[test]
fn an_idle_lease_is_not_renewed_and_goes_back_when_it_expires_or_is_recalled() {
    let (mut node, _) = paused_under(1 << 40);
    assert_eq!(node.poll(4_000), None);
    let due_ns = node.holder.due_ns(&node.bucket).unwrap();
    assert!((at(4_900).boot_ns..at(5_000).boot_ns).contains(&due_ns));
    assert_eq!(node.gives_back(5_000), 63);

    let (mut node, _) = paused_under(1 << 40);
    let last_grant = Some((SESSION, 100, 64));
    node.holder.recall(&node.bucket, last_grant, at(2_100));
    assert_eq!(node.gives_back(2_100), 63);
}
