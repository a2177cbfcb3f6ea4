//! The holder: what calls, responses of the ledger and time do to the lease of one counter.

mod responses;

use super::{
    CounterView, Effect, FAILURES_PATIENT, IdleState, LeaseRequest, LeaseReturn, MS,
    PendingRequest, QuotaDenial, RENEW_NS, RESEND_NS, RESERVE_NS, RESERVE_REST_NS, RoundTrip,
    Subject, WAITING_MAX, Wait, WaitingCall, denied::RememberedDenial, size::Demand,
};
#[cfg(feature = "faults")]
use crate::faults::Faults;
use crate::{
    faulty::planted,
    limit::{
        Settled,
        bucket::{Bucket, Ticket},
        ledger::{Group, NodeSession, SpentReport},
    },
    time::Now,
};
use std::collections::VecDeque;

/// One counter on one node: see the picture in the module's documentation. The counter's own [`Bucket`] is passed to
/// every function.
#[derive(Debug)]
pub struct Holder {
    subject: Subject,
    session: Option<NodeSession>,
    round_trip: RoundTrip,
    totals: LeaseTotals,
    denied: Option<RememberedDenial>,
    /// The request that was sent and has no response yet.
    in_flight: Option<InFlightRequest>,
    /// A request had no response: it may have granted something.
    unsettled: bool,
    failures: u32,
    /// Why calls are denied while the ledger sends no usable response.
    ledger_problem: Option<QuotaDenial>,
    request_after_ns: u64,
    prefetch_after_ns: u64,
    /// When the return is sent again, and the pause after that.
    return_after_ns: (u64, u64),
    pub(super) demand: Demand,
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
    /// `None` before the first response.
    window: Option<u64>,
    end_ms: u64,
    /// The window's end on the boot clock: never too late, perhaps a little early.
    end_ns: u64,
    deadline_ns: u64,
    granted: u128,
    returned: u128,
    /// The part of `returned` that the ledger has confirmed.
    acknowledged: u128,
    /// The most that the ledger was told to be spent.
    reported: u64,
    /// Taken out of the bucket and kept for a large call.
    reserved: u64,
    refunded: u64,
    others: u64,
    /// What the ledger had left when its last grant was too small for the waiting calls. Used for one request.
    withheld: u64,
    /// The newest generation that is known.
    generation: u64,
}

#[derive(Clone, Copy, Debug)]
struct InFlightRequest {
    number: u64,
    sent_ns: u64,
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
}

/// A call that waits.
#[derive(Clone, Copy, Debug)]
struct Waiter {
    call: WaitingCall,
    amount: u64,
    until_ns: u64,
    /// The ledger refused it, and it waits for quota that other nodes return: its denial if it cannot wait that long,
    /// and when it asks for the last time.
    refused: Option<(QuotaDenial, u64)>,
}

impl Holder {
    /// Creates a holder that has not sent a request yet. `seed` is used for jitter only.
    pub fn new(subject: Subject, session: Option<NodeSession>, seed: u64) -> Self {
        Self {
            subject,
            session,
            round_trip: RoundTrip::default(),
            totals: LeaseTotals::default(),
            denied: None,
            in_flight: None,
            unsettled: false,
            failures: 0,
            ledger_problem: None,
            request_after_ns: 0,
            prefetch_after_ns: 0,
            return_after_ns: (0, RESEND_NS.0),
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

    /// Continues from [`Holder::idle_state`] with an empty bucket. `end_ns` is the approximate end of the window on the
    /// boot clock. With another session the totals are void, and the holder starts from nothing.
    pub fn from_idle(
        subject: Subject,
        session: Option<NodeSession>,
        bucket: &Bucket,
        (rest, end_ns): (&IdleState, u64),
        seed: u64,
    ) -> Self {
        let mut holder = Self::new(subject, session, seed);
        if session == Some(rest.session) {
            holder.totals = LeaseTotals {
                window: Some(rest.window),
                end_ms: rest.end_ms,
                end_ns,
                granted: rest.granted_total,
                returned: rest.returned_total,
                acknowledged: rest.returned_total,
                reported: units(rest.granted_total.saturating_sub(rest.returned_total)),
                others: rest.others,
                refunded: rest.refunded,
                ..LeaseTotals::default()
            };
            bucket.install(holder.span(), 0);
        }
        holder
    }

    /// Sets the group to which the counter's key belongs, as the newest charge has it.
    pub fn set_group(&mut self, group: Option<Group>) {
        self.subject.group = group;
    }

    /// Sets the limit's `max`, as the newest charge has it. It only guides the size of leases.
    pub fn set_max(&mut self, max: u64) {
        self.demand.max = max;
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
        // The bucket may have been filled since the call last tried.
        if let Some(ticket) = self.take(bucket, amount, now) {
            return Wait::Admitted(ticket);
        }
        if let Some(denial) = self.refusal(amount, now) {
            return Wait::Denied(denial);
        }
        let refused = self.remembered(amount, now);
        let refused =
            refused.map(|denied| (denied.denial(self.totals.end_ms), denied.recall.until_ns));
        let known = refused.map(|(denial, _)| denial);
        if self.is_stalled(now) {
            return Wait::Denied(
                known
                    .or(self.ledger_problem)
                    .unwrap_or(QuotaDenial::Unreachable),
            );
        }
        if self.waiting.len() >= WAITING_MAX {
            return Wait::Denied(known.unwrap_or(QuotaDenial::Full));
        }
        self.demand.touch(now.boot_ns);
        self.calls += 1;
        let call = WaitingCall(self.calls);
        self.waiting.push_back(Waiter {
            call,
            amount,
            until_ns,
            refused,
        });
        Wait::Pending(call)
    }

    fn take(&mut self, bucket: &Bucket, amount: u64, now: Now) -> Option<Ticket> {
        let ticket = bucket.try_take(amount, now)?;
        self.demand.touch(now.boot_ns);
        Some(ticket)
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
            _ => waiter?.refused.map(|(denial, _)| denial),
        }
    }

    /// Why a call of this amount would be denied, if that is known without a request.
    pub fn refusal(&self, amount: u64, now: Now) -> Option<QuotaDenial> {
        let denied = self.remembered(amount, now)?;
        denied.is_final().then(|| denied.denial(self.totals.end_ms))
    }

    /// The refusal that makes a request for this amount useless.
    fn remembered(&self, amount: u64, now: Now) -> Option<RememberedDenial> {
        let denied = self.denied.filter(|denied| denied.covers(amount))?;
        // While a new request is on its way the last refusal still counts.
        let is_retried = |sent: InFlightRequest| matches!(sent.reason, RequestReason::Call(amount) if denied.covers(amount));
        let is_valid = denied.is_valid(now.boot_ns) || self.in_flight.is_some_and(is_retried);
        (is_valid && now.boot_ns < self.totals.end_ns).then_some(denied)
    }

    /// Whether calls are denied at once because the ledger does not respond.
    fn is_stalled(&self, now: Now) -> bool {
        let wait_ns = self.round_trip.wait_ns();
        let slow = |sent: InFlightRequest| now.boot_ns.saturating_sub(sent.sent_ns) > wait_ns;
        self.in_flight.is_some_and(slow)
            || (self.failures >= FAILURES_PATIENT && now.boot_ns < self.request_after_ns)
    }

    /// Refunds an admitted call within its window, up to `refund_max` units in all.
    pub fn refund(
        &mut self,
        bucket: &Bucket,
        ticket: Ticket,
        refund_max: u64,
        now: Now,
    ) -> Settled {
        let refunded = self.totals.refunded.saturating_add(ticket.amount());
        if refunded > refund_max && self.can_refund(&ticket, now) {
            return Settled::RefundBound;
        }
        let settled = self.refund_unsent(bucket, ticket, now);
        if settled == Settled::Refunded {
            self.totals.refunded = refunded;
        }
        settled
    }

    /// Refunds a call that was never sent, within its window. No peer can provoke this to get more calls, so it does not
    /// count towards `refund_max`.
    pub fn refund_unsent(&mut self, bucket: &Bucket, ticket: Ticket, now: Now) -> Settled {
        match self.can_refund(&ticket, now) && self.refund_bucket(bucket, ticket, now) {
            true => Settled::Refunded,
            false => Settled::Charged,
        }
    }

    fn can_refund(&self, ticket: &Ticket, now: Now) -> bool {
        let totals = &self.totals;
        let live = totals.window == Some(ticket.window()) && now.boot_ns < totals.end_ns;
        live || planted!(self, RefundAcrossWindows)
    }

    /// Gives back the units of a call that was not admitted. This does not count as a refund.
    pub fn roll_back(&mut self, bucket: &Bucket, ticket: Ticket, now: Now) {
        self.refund_bucket(bucket, ticket, now);
    }

    fn refund_bucket(&mut self, bucket: &Bucket, ticket: Ticket, now: Now) -> bool {
        if planted!(self, RefundAcrossWindows) {
            bucket.top_up(ticket.amount());
            return true;
        }
        let back = bucket.refund(ticket, now);
        if back {
            // The units are available at once. If the lease is over, the next poll returns them.
            self.denied = None;
        }
        back
    }

    pub fn view(&self, bucket: &Bucket) -> CounterView {
        let totals = &self.totals;
        CounterView {
            window: totals.window.unwrap_or_default(),
            end_ms: totals.end_ms,
            charged: units(self.spent(bucket)).saturating_add(totals.others),
            refunded: totals.refunded,
        }
    }

    /// Units spent here in the window: granted, not returned and no longer in the bucket.
    pub fn spent(&self, bucket: &Bucket) -> u128 {
        let totals = &self.totals;
        let in_hand = u128::from(totals.reserved) + u128::from(bucket.remaining());
        totals
            .granted
            .saturating_sub(totals.returned)
            .saturating_sub(in_hand)
    }

    /// What the session has spent in the window, if it is more than was last reported. Send it to the ledger: it counts
    /// as reported from now on.
    pub fn take_report(&mut self, bucket: &Bucket) -> Option<(NodeSession, SpentReport)> {
        let spent_total = units(self.spent(bucket));
        let (session, window) = (self.session?, self.totals.window?);
        if spent_total <= self.totals.reported {
            return None;
        }
        self.totals.reported = spent_total;
        let report = SpentReport {
            key: self.subject.key,
            window,
            spent_total,
        };
        Some((session, report))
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

    /// Whether nothing happens without a new call: no call waits, no request is on its way, no units are left.
    fn is_quiet(&self, bucket: &Bucket) -> bool {
        self.waiting.is_empty()
            && self.ready.is_empty()
            && self.in_flight.is_none()
            && !self.unsettled
            && self.totals.reserved == 0
            && bucket.remaining() == 0
    }

    /// The last return, if the ledger has not confirmed it: it is sent with the end of the session.
    pub fn unacknowledged_return(&self) -> Option<LeaseReturn> {
        let totals = &self.totals;
        (totals.returned > totals.acknowledged).then_some(LeaseReturn {
            key: self.subject.key,
            window: totals.window?,
            returned_total: totals.returned,
        })
    }

    /// The state to keep for a holder that is not used, or `None` while it still has units or something to send. Keep
    /// it until the ledger has reported a time after `end_ms`: if it were forgotten earlier, its units could be granted
    /// twice.
    pub fn idle_state(&self, bucket: &Bucket, now: Now) -> Option<IdleState> {
        let totals = &self.totals;
        let is_confirmed = totals.returned == totals.acknowledged || now.boot_ns >= totals.end_ns;
        let is_valid = |denied: RememberedDenial| denied.is_valid(now.boot_ns);
        let used = now.boot_ns < self.idle_at_ns();
        if !self.is_quiet(bucket) || !is_confirmed || used || self.denied.is_some_and(is_valid) {
            return None;
        }
        Some(IdleState {
            session: self.session?,
            window: totals.window?,
            end_ms: totals.end_ms,
            granted_total: totals.granted,
            returned_total: totals.returned,
            others: totals.others,
            refunded: totals.refunded,
        })
    }

    /// Whether the holder may be dropped: nothing was ever granted, or the ledger has reported a time after the
    /// window's end.
    pub fn is_expired(&self, heard_ms: u64) -> bool {
        let past = self.totals.window.is_none() || self.totals.end_ms <= heard_ms;
        let silent = self.in_flight.is_none() && !self.unsettled;
        past && silent && self.waiting.is_empty() && self.ready.is_empty()
    }

    #[cfg(feature = "faults")]
    pub fn set_faults(&mut self, faults: Faults) {
        self.faults = faults;
    }
}

fn units(total: u128) -> u64 {
    u64::try_from(total).unwrap_or(u64::MAX)
}

/// What the driver must do next, and when.
impl Holder {
    /// The next effect to carry out. Call it again until it returns `None`.
    pub fn poll(&mut self, bucket: &Bucket, now: Now) -> Option<Effect> {
        self.advance(bucket, now);
        if let Some((call, answer)) = self.ready.pop_front() {
            return Some(match answer {
                Ok(ticket) => Effect::Admit(call, ticket),
                Err(denial) => Effect::Deny(call, denial),
            });
        }
        if let Some(request) = self.next_request(bucket, now) {
            return Some(Effect::SendRequest(request));
        }
        // A holder lives longer than its queues: their memory is freed.
        self.ready = VecDeque::new();
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
        self.next_return(bucket, now)
    }

    /// When to poll again at the latest, boot clock nanoseconds. Calls take units from the bucket without the holder;
    /// [`Bucket::take_low`] reports when an earlier poll is needed.
    pub fn due_ns(&self, bucket: &Bucket) -> Option<u64> {
        if !self.ready.is_empty() {
            return Some(0);
        }
        let holds = self.totals.reserved > 0 || bucket.remaining() > 0;
        let is_kept = self.demand.is_idle() && self.may_keep(bucket);
        let idle_ns = (self.waiting.is_empty() && !is_kept).then(|| self.idle_at_ns());
        let held = holds.then(|| {
            idle_ns.map_or(self.totals.deadline_ns, |idle| {
                idle.min(self.totals.deadline_ns)
            })
        });
        let reserved = (self.totals.reserved > 0).then_some(self.reserve_ns.0);
        self.waiting
            .iter()
            .map(|waiter| waiter.until_ns)
            .chain(held)
            .chain(reserved)
            .chain(self.request_due_ns(bucket).map(|(at_ns, _)| at_ns))
            .chain(self.return_due_ns())
            .min()
    }

    /// Removes what has expired, and denies calls that waited too long.
    fn advance(&mut self, bucket: &Bucket, now: Now) {
        self.demand.observe(self.spent(bucket), now.boot_ns);
        let holds = self.totals.reserved > 0 || bucket.remaining() > 0;
        if holds && self.is_over(now) {
            self.return_unused(bucket, now);
        } else if holds && self.waiting.is_empty() && now.boot_ns >= self.idle_at_ns() {
            if !self.may_keep(bucket) {
                self.return_unused(bucket, now);
            }
            self.demand.reset();
        }
        if !self.waiting.is_empty() || self.totals.reserved > 0 {
            if !self.is_over(now) {
                self.distribute(bucket, 0, now);
            }
            self.expire(now);
        }
    }

    /// Whether an idle lease stays until it expires. Agents pause between calls, a new lease costs
    /// two commits, and other nodes can recall the units.
    fn may_keep(&self, bucket: &Bucket) -> bool {
        self.totals.reserved == 0 && bucket.remaining() <= self.demand.spare_max()
    }

    /// When unused quota is returned: a tenth of a window has passed since the last call, or less.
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
                let denial = waiter
                    .refused
                    .map_or(QuotaDenial::Unreachable, |(denial, _)| denial);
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
                ready.push_back((waiter.call, Ok(bucket.mint(waiter.amount))));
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

    /// Takes out all unspent units, first out of the bucket and then into the returned total: a unit is never in both.
    fn return_unused(&mut self, bucket: &Bucket, now: Now) {
        if planted!(self, ReturnWithoutTaking) {
            self.totals.returned += u128::from(bucket.remaining());
            self.return_after_ns = (now.boot_ns, RESEND_NS.0);
            return;
        }
        // The bucket is empty on purpose: it must not cause a request.
        bucket.set_low(0);
        let kept = std::mem::take(&mut self.totals.reserved);
        let taken = u128::from(bucket.drain()) + u128::from(kept);
        if taken > 0 {
            let totals = &mut self.totals;
            totals.returned = totals.returned.saturating_add(taken);
            // Units that were refunded after the last report are among them.
            let spent = units(totals.granted.saturating_sub(totals.returned));
            totals.reported = totals.reported.min(spent);
            self.return_after_ns = (now.boot_ns, RESEND_NS.0);
        }
    }

    /// The first call for which a request may succeed.
    fn first_waiting(&self) -> Option<&Waiter> {
        let covered = |amount| self.denied.is_some_and(|denied| denied.covers(amount));
        self.waiting
            .iter()
            .find(|waiter| waiter.refused.is_none() || !covered(waiter.amount))
    }

    /// When the next request is due, and why. At most one request is on its way.
    fn request_due_ns(&self, bucket: &Bucket) -> Option<(u64, RequestReason)> {
        if self.in_flight.is_some() || self.session.is_none() {
            return None;
        }
        if let Some(head) = self.first_waiting() {
            return Some((self.request_after_ns, RequestReason::Call(head.amount)));
        }
        let refused = self
            .waiting
            .iter()
            .filter_map(|waiter| Some((waiter.refused?.1, waiter.amount)));
        if let Some((at_ns, amount)) = refused.min() {
            return Some((
                at_ns.max(self.request_after_ns),
                RequestReason::Call(amount),
            ));
        }
        if self.unsettled {
            return Some((self.request_after_ns, RequestReason::Reconcile));
        }
        let left = bucket.remaining();
        let totals = &self.totals;
        if !self.demand.is_used() || totals.window.is_none() {
            return None;
        }
        let lease_ns = totals.deadline_ns.saturating_sub(self.demand.sized_ns());
        let renew_ns = totals.deadline_ns - RENEW_NS.min(lease_ns / 4).min(totals.deadline_ns);
        let at_ns = if bucket.is_low(left) {
            0
        } else if left > 0 {
            renew_ns
        } else {
            return None;
        };
        let scarce_ns = self.denied.map_or(0, |denied| denied.until_ns());
        let at_ns = at_ns
            .max(self.request_after_ns)
            .max(self.prefetch_after_ns)
            .max(scarce_ns);
        // An expired lease is not renewed: the next call causes a new request.
        (at_ns < totals.deadline_ns).then_some((at_ns, RequestReason::Prefetch))
    }

    fn next_request(&mut self, bucket: &Bucket, now: Now) -> Option<PendingRequest> {
        let (at_ns, why) = self.request_due_ns(bucket)?;
        if now.boot_ns < at_ns {
            return None;
        }
        if why == RequestReason::Prefetch && self.is_over(now) {
            // The next call causes a request; an empty bucket alone no longer does.
            bucket.set_low(0);
            return None;
        }
        if why == RequestReason::Prefetch && self.demand.is_idle() {
            // A lease that was kept through a pause is not renewed while the pause lasts.
            self.prefetch_after_ns = self.totals.deadline_ns;
            return None;
        }
        let session = self.session?;
        let (want, min) = self.amounts(bucket, why, now);
        bucket.set_low(0);
        self.requests = self.requests.wrapping_add(1);
        self.unsettled = true;
        self.in_flight = Some(InFlightRequest {
            number: self.requests,
            sent_ns: now.boot_ns,
            returned: self.totals.returned,
            reason: why,
        });
        Some(PendingRequest {
            number: self.requests,
            sent_ns: now.boot_ns,
            session,
            request: LeaseRequest {
                identity: self.subject.identity,
                key: self.subject.key,
                // Before the first response there is no window to which a return could be credited.
                window_hint: self.totals.window.unwrap_or(u64::MAX),
                want,
                min,
                seen_granted: self.totals.granted,
                returned_total: self.totals.returned,
                group: self.subject.group,
                waiting: matches!(why, RequestReason::Call(_)),
            },
        })
    }

    /// How many units to request: those that are wanted, and those that are needed at least.
    fn amounts(&mut self, bucket: &Bucket, why: RequestReason, now: Now) -> (u64, u64) {
        let hold_ns = self.window_ns() / 5;
        let withheld = std::mem::take(&mut self.totals.withheld);
        match why {
            RequestReason::Reconcile => (0, 0),
            RequestReason::Prefetch => {
                let size = self.demand.next_size(1, hold_ns, now.boot_ns);
                (size.saturating_sub(bucket.remaining()), 0)
            }
            RequestReason::Call(amount) => {
                let size = self.demand.next_size(amount, hold_ns, now.boot_ns);
                let needed = self
                    .waiting
                    .iter()
                    .fold(0u64, |sum, waiter| sum.saturating_add(waiter.amount));
                let kept = self.in_hand(bucket);
                // Near the end of a limit the ledger grants little more than the minimum. One call for each round trip
                // would be too slow for a distant node.
                let min = amount.max(self.needed_within(withheld.saturating_add(kept)));
                let want = size.max(needed);
                (want.saturating_sub(kept), min.saturating_sub(kept))
            }
        }
    }

    /// The units that are here for a waiting call.
    fn in_hand(&self, bucket: &Bucket) -> u64 {
        match planted!(self, LeftoverIgnored) {
            true => self.totals.reserved,
            false => self.totals.reserved.saturating_add(bucket.remaining()),
        }
    }

    /// The units for as many waiting calls, in order of arrival, as fit into `available`.
    fn needed_within(&self, available: u64) -> u64 {
        let sums = self.waiting.iter().scan(0u64, |sum, waiter| {
            *sum = sum.saturating_add(waiter.amount);
            Some(*sum)
        });
        sums.take_while(|sum| *sum <= available).last().unwrap_or(0)
    }

    /// When the return is due: until it is confirmed or the window is over. A request on its way that contains the same
    /// total makes it unnecessary.
    fn return_due_ns(&self) -> Option<u64> {
        let totals = &self.totals;
        let contains_it = |sent: InFlightRequest| sent.returned == totals.returned;
        let owes =
            totals.returned > totals.acknowledged && !self.in_flight.is_some_and(contains_it);
        (owes && self.session.is_some() && self.return_after_ns.0 < totals.end_ns)
            .then_some(self.return_after_ns.0)
    }

    fn next_return(&mut self, bucket: &Bucket, now: Now) -> Option<Effect> {
        let at_ns = self.return_due_ns()?;
        if now.boot_ns < at_ns {
            return None;
        }
        if now.boot_ns >= self.totals.end_ns {
            // It is too late for a credit, unless the ledger reports a later end of the window.
            self.return_after_ns.0 = self.totals.end_ns;
            return None;
        }
        let pause_ns = self.return_after_ns.1;
        let next_ns = pause_ns.saturating_mul(2).min(RESEND_NS.1);
        self.return_after_ns = (now.boot_ns.saturating_add(pause_ns), next_ns);
        if planted!(self, PutBackAfterSend) {
            let sent = self.totals.returned - self.totals.acknowledged;
            bucket.top_up(u64::try_from(sent).unwrap_or(u64::MAX));
        }
        Some(Effect::SendReturn(
            self.session?,
            LeaseReturn {
                key: self.subject.key,
                window: self.totals.window?,
                returned_total: self.totals.returned,
            },
        ))
    }
}
