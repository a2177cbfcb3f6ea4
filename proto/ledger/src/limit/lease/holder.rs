//! The holder: what calls, responses of the ledger and time do to the lease of one counter.
//!
//! This file has the state and the calls. `requests` decides when to ask for quota, `balances` what
//! to give back and to report, `renewal` what happens when a window ends, and `responses` takes in
//! what the ledger says.

mod balances;
mod renewal;
mod requests;
mod responses;
mod rolling;

use super::{
    CounterView, Effect, IdleState, MS, QuotaDenial, RESEND_NS, RESERVE_NS, RESERVE_REST_NS,
    RoundTrip, Subject, WAIT_MAX_NS, WAITING_MAX, Wait, WaitingCall, denied::RememberedDenial,
    size::Demand, units,
};
#[cfg(feature = "faults")]
use crate::faults::Faults;
use crate::{
    faulty::planted,
    limit::{
        Settled,
        bucket::{Bucket, Ticket},
        ledger::NodeSession,
    },
    time::Now,
};
use rolling::LastWindow;
use std::collections::VecDeque;

/// One counter on one node: see the picture in the module's documentation. The counter's own [`Bucket`] is passed to
/// every function.
#[derive(Debug)]
pub struct Holder {
    subject: Subject,
    session: Option<NodeSession>,
    round_trip: RoundTrip,
    totals: LeaseTotals,
    /// Only a rolling limit has it.
    last: Option<Box<LastWindow>>,
    /// A rolling limit spends nothing more of the windows that have ended by this time of the ledger.
    sealed_ms: u64,
    /// How many counters the node has.
    counters: u32,
    denied: Option<RememberedDenial>,
    /// The request that was sent and has no response yet.
    in_flight: Option<InFlightRequest>,
    /// When the first request was sent of those that have no response: it may have granted something.
    unanswered_since_ns: Option<u64>,
    failures: u32,
    /// Why calls are denied until the next request may be sent.
    ledger_problem: Option<QuotaDenial>,
    request_after_ns: u64,
    prefetch_after_ns: u64,
    /// When a bucket that has become low is refilled.
    refill_ns: Option<u64>,
    /// When a balance is sent if one is owed, and the pause before it is sent again.
    balance_after_ns: u64,
    balance_pause_ns: u64,
    /// Units that came too late for their call stay until then, for its retry.
    retry_until_ns: u64,
    demand: Demand,
    /// In order of arrival.
    waiting: VecDeque<Waiter>,
    /// Results for calls, not yet polled.
    ready: VecDeque<(WaitingCall, Result<Ticket, QuotaDenial>)>,
    /// Until when a large call keeps the available units from smaller ones, and from when on that may happen again.
    reserve_ns: (u64, u64),
    requests: u64,
    calls: u64,
    term: u64,
    random_state: u64,
    #[cfg(feature = "faults")]
    faults: Faults,
}

/// The lease of the present window.
#[derive(Clone, Copy, Debug, Default)]
struct LeaseTotals {
    /// `None` before the first response, allowance or recall.
    window: Option<u64>,
    end_ms: u64,
    /// The window's end on the boot clock: never too late, perhaps a little early.
    end_ns: u64,
    deadline_ns: u64,
    granted: u128,
    returned: u128,
    /// The part of `returned` that the ledger has confirmed.
    acknowledged: u128,
    /// The ledger takes at least `reported` units for spent, and at most `claimed`.
    reported: u64,
    claimed: u64,
    /// How many reports the bucket had counted at the latest claim, and when `reported` last rose.
    claims: u64,
    claims_reported: u64,
    /// The ledger has yet to confirm a report that refunds have lowered, and no higher one may
    /// overtake it. This is when the earliest of their calls was charged.
    lowering_from_ns: Option<u64>,
    /// The ledger has leased units ahead of calls, and the next window has not been asked for.
    is_to_renew: bool,
    /// The units come from an allowance, and the ledger has not confirmed that it knows the counter.
    is_unrecorded: bool,
    /// Under a rolling limit, the node will release an allowance of this window. What is left at the
    /// window's end is then not returned, and makes room for the next allowance.
    keeps_rest: bool,
    /// That rest, once it has been taken out of the bucket.
    rest: u64,
    /// Taken out of the bucket and kept for a large call.
    reserved: u64,
    refunded: u64,
    others: u64,
    /// The part of what was spent here that an operator has reset.
    forgotten: u64,
    /// What the ledger had left when its last grant was too small for the waiting calls. Used for one request.
    withheld: u64,
    /// The newest generation that is known.
    generation: u64,
}

#[derive(Clone, Copy, Debug)]
struct InFlightRequest {
    number: u64,
    /// The `returned_total` that it contains.
    returned: u128,
    reason: RequestReason,
}

/// Why a request is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestReason {
    /// For a waiting call of this amount.
    Call(u64),
    /// So that no call has to wait.
    Prefetch,
    /// To learn what a request without a response has granted.
    Reconcile,
    /// The window of a counter in use has ended.
    NextWindow,
}

/// A call that waits.
#[derive(Clone, Copy, Debug)]
struct Waiter {
    call: WaitingCall,
    amount: u64,
    until_ns: u64,
    /// The ledger has refused it, and it waits for quota that other nodes return. This is its denial
    /// if it cannot wait that long.
    refused: Option<QuotaDenial>,
}

impl Holder {
    /// Creates a holder that has not sent a request yet. `seed` is used for jitter only.
    pub fn new(subject: Subject, session: Option<NodeSession>, seed: u64) -> Self {
        Self {
            subject,
            session,
            round_trip: RoundTrip::default(),
            totals: LeaseTotals::default(),
            last: None,
            sealed_ms: 0,
            counters: 0,
            denied: None,
            in_flight: None,
            unanswered_since_ns: None,
            failures: 0,
            ledger_problem: None,
            request_after_ns: 0,
            prefetch_after_ns: 0,
            refill_ns: None,
            balance_after_ns: 0,
            balance_pause_ns: RESEND_NS.0,
            retry_until_ns: 0,
            demand: Demand::default(),
            waiting: VecDeque::new(),
            ready: VecDeque::new(),
            reserve_ns: (0, 0),
            // The number starts at random: a holder that continues an idle one must not take a response to the earlier
            // holder's request for its own.
            requests: seed,
            calls: 0,
            term: 0,
            random_state: seed,
            #[cfg(feature = "faults")]
            faults: Faults::default(),
        }
    }

    /// Continues from [`Holder::idle_state`] for a call of this amount, and puts the units that were
    /// kept into the new bucket. The totals of another session are void. Call [`Holder::seal`] next.
    pub fn resume(&mut self, bucket: &Bucket, rest: &IdleState, amount: u64, now: Now) {
        if self.session != Some(rest.session) {
            return;
        }
        self.totals = LeaseTotals {
            window: Some(rest.window),
            end_ms: rest.end_ms,
            end_ns: rest.end_ns,
            deadline_ns: if rest.held > 0 { rest.end_ns } else { 0 },
            granted: rest.granted_total,
            returned: rest.returned_total,
            acknowledged: rest.returned_total,
            reported: rest.spent(),
            claimed: rest.spent(),
            others: rest.others,
            forgotten: rest.forgotten,
            refunded: rest.refunded,
            keeps_rest: rest.held > 0 && self.is_rolling(),
            ..LeaseTotals::default()
        };
        self.demand = Demand::resume(amount, rest.size, rest.held, rest.spent());
        self.defer_report(now);
        bucket.install(self.span(), rest.held);
        if rest.held > 0 {
            bucket.set_low(self.demand.fill(rest.held, now.boot_ns));
        }
    }

    /// Sets what the newest charge says of the counter. Its identity, key and window never change.
    pub fn set_subject(&mut self, subject: Subject) {
        self.subject = subject;
    }

    /// Sets the distance to the ledger, as last measured on this node.
    pub fn set_round_trip(&mut self, round_trip: RoundTrip) {
        self.round_trip = round_trip;
    }

    pub fn subject(&self) -> &Subject {
        &self.subject
    }

    /// Queues a call that found too little in the bucket, until `until_ns` (boot clock) at the latest.
    pub fn wait(&mut self, bucket: &Bucket, amount: u64, until_ns: u64, now: Now) -> Wait {
        self.advance(bucket, now);
        self.demand.amount = amount;
        // The bucket may have been filled since the call last tried.
        if let Some(ticket) = bucket.try_take(amount, now) {
            self.demand.touch(now.boot_ns);
            return Wait::Admitted(ticket);
        }
        if let Some(denial) = self.refusal(amount, now) {
            return Wait::Denied(denial);
        }
        let refused = (self.remembered(amount, now)).map(|denied| denied.denial(amount));
        if let Some(problem) = self.problem(now) {
            return Wait::Denied(refused.unwrap_or(problem));
        }
        if self.waiting.len() >= WAITING_MAX {
            return Wait::Denied(refused.unwrap_or(QuotaDenial::Full));
        }
        self.demand.touch(now.boot_ns);
        self.calls += 1;
        let call = WaitingCall(self.calls);
        self.waiting.push_back(Waiter {
            call,
            amount,
            until_ns: if planted!(self, ElectionNotAwaited) {
                now.boot_ns + 200 * MS
            } else {
                until_ns
            },
            refused,
        });
        Wait::Pending(call)
    }

    /// Removes a waiting call. Units that it was given meanwhile go back into the bucket. Returns why the ledger
    /// refused the call, if it has done so.
    pub fn cancel(&mut self, bucket: &Bucket, call: WaitingCall, now: Now) -> Option<QuotaDenial> {
        let at = self.waiting.iter().position(|waiter| waiter.call == call);
        let waiter = at.and_then(|at| self.waiting.remove(at));
        let given = self.ready.iter().position(|(to, _)| *to == call);
        match given.and_then(|at| self.ready.remove(at)) {
            Some((_, Ok(ticket))) => {
                self.roll_back(bucket, ticket, now);
                None
            }
            Some((_, Err(denial))) => Some(denial),
            _ => waiter?.refused,
        }
    }

    /// Why a call of this amount would be denied, if that is known without a request.
    pub fn refusal(&self, amount: u64, now: Now) -> Option<QuotaDenial> {
        let denied = self.remembered(amount, now)?;
        denied.is_final().then(|| self.told(denied.denial(amount)))
    }

    /// The denial that a call gets, which differs only if a fault is planted.
    fn told(&self, denial: QuotaDenial) -> QuotaDenial {
        match denial {
            QuotaDenial::Held if planted!(self, SilentHolderTakenForLedger) => {
                QuotaDenial::Unreachable
            }
            denial => denial,
        }
    }

    /// The refusal that makes a request for this amount useless.
    fn remembered(&self, amount: u64, now: Now) -> Option<RememberedDenial> {
        let denied = self.denied.filter(|denied| denied.covers(amount))?;
        if self.is_rolling() && amount != denied.amount {
            // Each amount fits at another time, which only the ledger knows.
            return None;
        }
        let is_valid = denied.is_valid(now.boot_ns)
            || planted!(self, ExpiredRefusalDenies) && self.in_flight.is_some();
        (is_valid && now.boot_ns < self.totals.end_ns).then_some(denied)
    }

    /// Why a call is denied without a wait: the ledger has just rejected a request, or has been
    /// silent for longer than an election takes.
    fn problem(&self, now: Now) -> Option<QuotaDenial> {
        let is_long = |since_ns: u64| now.boot_ns.saturating_sub(since_ns) > WAIT_MAX_NS;
        if self.unanswered_since_ns.is_some_and(is_long) {
            return Some(QuotaDenial::Unreachable);
        }
        (self.ledger_problem).filter(|_| now.boot_ns < self.request_after_ns)
    }

    /// Refunds an admitted call while its units count, up to `refund_max` units in a window.
    pub fn refund(
        &mut self,
        bucket: &Bucket,
        ticket: Ticket,
        refund_max: u64,
        now: Now,
    ) -> Settled {
        let refunded = self.totals.refunded.saturating_add(ticket.amount());
        if refunded > refund_max && self.can_refund(bucket, &ticket, now) {
            return Settled::RefundBound;
        }
        let settled = self.refund_unsent(bucket, ticket, now);
        if settled == Settled::Refunded {
            self.totals.refunded = refunded;
        }
        settled
    }

    /// Refunds a call that was never sent, while its units count. No peer can provoke this to get
    /// more calls, so it does not count towards `refund_max`.
    pub fn refund_unsent(&mut self, bucket: &Bucket, ticket: Ticket, now: Now) -> Settled {
        if self.can_refund(bucket, &ticket, now) && self.roll_back(bucket, ticket, now) {
            Settled::Refunded
        } else {
            Settled::Charged
        }
    }

    fn can_refund(&mut self, bucket: &Bucket, ticket: &Ticket, now: Now) -> bool {
        let totals = &self.totals;
        let live = totals.window == Some(ticket.window()) && now.boot_ns < totals.end_ns;
        let is_carried = self.is_rolling() && self.rolling_totals(bucket, ticket).is_some();
        live || is_carried || planted!(self, RefundAcrossWindows)
    }

    /// Gives back the units of a call that was not admitted, and returns whether they still
    /// counted. This does not count as a refund.
    pub fn roll_back(&mut self, bucket: &Bucket, ticket: Ticket, now: Now) -> bool {
        if planted!(self, RefundAcrossWindows) {
            bucket.top_up(ticket.amount());
            return true;
        }
        let is_in_window = bucket.windows_since(&ticket) == 0 && now.boot_ns < self.totals.end_ns;
        let is_dated = self.is_rolling() && (bucket.may_have_reported(&ticket) || !is_in_window);
        let is_back = if is_dated && !planted!(self, RefundKeepsItsDate) {
            self.return_reported(bucket, &ticket, now)
        } else {
            // The units are available at once. If they may not stay, the next poll returns them.
            bucket.refund(ticket, now)
        };
        if is_back {
            self.denied = None;
        }
        is_back
    }

    pub fn view(&self, bucket: &Bucket) -> CounterView {
        let totals = &self.totals;
        CounterView {
            window: totals.window.unwrap_or_default(),
            end_ms: totals.end_ms,
            charged: (units(self.spent(bucket)).saturating_add(totals.others))
                .saturating_sub(totals.forgotten),
            refunded: totals.refunded,
        }
    }

    /// Units spent here in the window: granted, not returned and no longer in the bucket.
    pub fn spent(&self, bucket: &Bucket) -> u128 {
        let totals = &self.totals;
        let in_hand = u128::from(totals.reserved) + u128::from(bucket.remaining());
        u128::from(totals.out()).saturating_sub(in_hand)
    }

    /// The window of the present totals.
    pub fn window(&self) -> Option<u64> {
        self.totals.window
    }

    /// Session, window, granted and returned units, for tests.
    pub fn totals(&self) -> Option<(NodeSession, u64, u128, u128)> {
        let totals = &self.totals;
        Some((
            self.session?,
            totals.window?,
            totals.granted,
            totals.returned,
        ))
    }

    /// Units kept for a large call, for tests.
    pub fn reserved(&self) -> u64 {
        self.totals.reserved
    }

    /// Whether no call waits, and the ledger has answered every request.
    fn is_quiet(&self) -> bool {
        self.waiting.is_empty()
            && self.ready.is_empty()
            && self.in_flight.is_none()
            && self.unanswered_since_ns.is_none()
            && self.totals.reserved == 0
            && self.closing_due_ns().is_none()
    }

    /// Whether the node could end its session without losing anything of this counter.
    pub fn is_settled(&self, bucket: &Bucket) -> bool {
        self.is_quiet() && bucket.remaining() == 0 && !self.owes_balance(bucket)
    }

    /// The state to keep for a holder that is not used, or `None` while it has something to do. Keep
    /// it until the ledger has passed [`crate::limit::Window::remembered_until_ms`]:
    /// if it were forgotten earlier, its units could be spent twice.
    pub fn idle_state(&self, bucket: &Bucket, now: Now) -> Option<IdleState> {
        let totals = &self.totals;
        let is_valid = |denied: RememberedDenial| denied.is_valid(now.boot_ns);
        let is_in_use = now.boot_ns < self.idle_at_ns() || self.denied.is_some_and(is_valid);
        if !self.is_quiet() || is_in_use || self.due_ns(bucket).is_some() {
            return None;
        }
        Some(IdleState {
            session: self.session?,
            window: totals.window?,
            end_ms: totals.end_ms,
            end_ns: totals.end_ns,
            held: bucket.remaining().saturating_add(totals.rest),
            size: self.demand.size(),
            granted_total: totals.granted,
            returned_total: totals.returned,
            others: totals.others,
            forgotten: totals.forgotten,
            refunded: totals.refunded,
        })
    }

    /// Whether the holder may be dropped: nothing was ever granted, or the ledger has reported a time
    /// after which its totals decide nothing.
    pub fn is_expired(&self, heard_ms: u64) -> bool {
        let is_recalled_only = self.totals.end_ns == 0 && planted!(self, RecallForgotten);
        let has_key = self.subject.group.is_some() || planted!(self, LastWindowForgotten);
        let until_ms = |window| self.subject.window.remembered_until_ms(window, has_key);
        let past = (self.totals.window).is_none_or(|window| until_ms(window) <= heard_ms);
        let is_done = self.next_window_ns().is_none() && (!self.is_rolling() || self.is_closed());
        (past || is_recalled_only) && self.is_quiet() && is_done
    }

    #[cfg(feature = "faults")]
    pub fn set_faults(&mut self, faults: Faults) {
        self.faults = faults;
    }
}

/// What the driver must do next, and when.
impl Holder {
    /// The next effect to carry out. Call it again until it returns `None`.
    pub fn poll(&mut self, bucket: &Bucket, now: Now) -> Option<Effect> {
        self.advance(bucket, now);
        if let Some((call, answer)) = self.ready.pop_front() {
            return Some(match answer {
                Ok(ticket) => Effect::Admit(call, ticket),
                Err(denial) => Effect::Deny(call, self.told(denial)),
            });
        }
        if let Some(closing) = self.next_closing(now) {
            return Some(closing);
        }
        if let Some(request) = self.next_request(bucket, now) {
            return Some(Effect::SendRequest(request));
        }
        // A holder lives longer than its queues: their memory is freed.
        self.ready = VecDeque::new();
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
        self.next_balance(bucket, now)
    }

    /// When to poll again at the latest, boot clock nanoseconds. Calls take units from the bucket
    /// without the holder, so poll also when [`Bucket::take_low`] says so, and at each
    /// [`Holder::report_tick_ns`] until the holder is idle.
    pub fn due_ns(&self, bucket: &Bucket) -> Option<u64> {
        if !self.ready.is_empty() {
            return Some(0);
        }
        let reserved = (self.totals.reserved > 0).then_some(self.reserve_ns.0);
        self.waiting
            .iter()
            .map(|waiter| waiter.until_ns)
            .chain(reserved)
            .chain(self.closing_due_ns())
            .chain(self.return_due_ns(bucket))
            .chain(self.request_due_ns(bucket).map(|(at_ns, _)| at_ns))
            .chain(self.balance_due_ns(bucket))
            .min()
    }

    /// Removes what has expired, and denies calls that waited too long.
    fn advance(&mut self, bucket: &Bucket, now: Now) {
        self.demand.observe(self.spent(bucket), now.boot_ns);
        if !self.owes_balance(bucket) {
            self.defer_report(now);
        }
        if (self.return_due_ns(bucket)).is_some_and(|due_ns| now.boot_ns >= due_ns) {
            if self.subject.is_read && now.boot_ns >= self.idle_at_ns() {
                self.demand.lower(0);
            }
            self.return_unused(bucket, now);
        }
        self.plan_refill(bucket, now);
        if !self.waiting.is_empty() || self.totals.reserved > 0 {
            if !self.is_over(now) {
                self.distribute(bucket, 0, now);
            }
            self.expire(now);
        }
    }

    fn is_over(&self, now: Now) -> bool {
        now.boot_ns >= self.totals.deadline_ns
    }

    /// When the counter counts as unused: a tenth of a window has passed since the last call, or less.
    fn idle_at_ns(&self) -> u64 {
        let idle_ns = self.round_trip.idle_ns().min(self.window_ns() / 10);
        self.demand.changed_ns().saturating_add(idle_ns)
    }

    fn window_ns(&self) -> u64 {
        let (start_ms, end_ms) = self
            .subject
            .window
            .bounds_ms(self.totals.window.unwrap_or_default());
        end_ms.saturating_sub(start_ms).saturating_mul(MS)
    }

    /// Denies calls that have waited long enough, with the ledger's reason if there is one.
    fn expire(&mut self, now: Now) {
        let ready = &mut self.ready;
        self.waiting.retain(|waiter| {
            let waits = now.boot_ns < waiter.until_ns;
            if !waits {
                let denial = waiter.refused.unwrap_or(QuotaDenial::Unreachable);
                ready.push_back((waiter.call, Err(denial)));
            }
            waits
        });
    }

    /// Gives the available units to waiting calls in order of arrival. The rest is kept for a large call or goes into
    /// the bucket. Call this only while the lease holds.
    fn distribute(&mut self, bucket: &Bucket, fresh: u64, now: Now) {
        let kept = std::mem::take(&mut self.totals.reserved);
        let mut left = fresh.saturating_add(kept);
        if self.waiting.is_empty() {
            if left > 0 {
                bucket.top_up(left);
            }
            return;
        }
        left = left.saturating_add(bucket.drain());
        let reserves = now.boot_ns < self.reserve_ns.0 || now.boot_ns >= self.reserve_ns.1;
        let mut is_blocked = false;
        let ready = &mut self.ready;
        self.waiting.retain(|waiter| {
            let admitted = waiter.amount <= left && !is_blocked;
            if admitted {
                left -= waiter.amount;
                ready.push_back((waiter.call, Ok(bucket.mint(waiter.amount).taken_at(now))));
            }
            is_blocked |= !admitted && reserves && waiter.refused.is_none();
            !admitted
        });
        if is_blocked && left > 0 {
            if now.boot_ns >= self.reserve_ns.1 {
                let until_ns = now.boot_ns.saturating_add(RESERVE_NS);
                self.reserve_ns = (until_ns, until_ns.saturating_add(RESERVE_REST_NS));
            }
            self.totals.reserved = left;
        } else if left > 0 {
            bucket.top_up(left);
        }
    }
}
