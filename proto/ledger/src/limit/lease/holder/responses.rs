//! What responses of the ledger and news from the leader do to a holder.

use super::{Holder, LeaseTotals, RequestReason};
use crate::{
    faulty::planted,
    limit::{
        bucket::{Bucket, Span},
        lease::{
            Allowance, FAILED_NS, LeaseResponse, LogPosition, MS, PendingRequest, QuotaDenial,
            RETRY_MS, SCARCE_NS, USELESS_NS,
            denied::{Refused, RememberedDenial},
            units, until_ns,
        },
        ledger::{Breakdown, LeaseStatus, NodeSession, Refusal},
    },
    rng,
    time::Now,
};

impl Holder {
    /// The ledger has responded. Responses for older windows and other sessions are ignored; late and repeated ones are
    /// as good as any.
    pub fn handle_response(
        &mut self,
        bucket: &Bucket,
        request: &PendingRequest,
        response: &LeaseResponse,
        now: Now,
    ) {
        if self.session != Some(response.session) || request.session != response.session {
            return;
        }
        let reason = self
            .in_flight
            .take_if(|sent| sent.number == request.number)
            .map(|sent| sent.reason);
        if reason.is_some() {
            self.unanswered_since_ns = None;
        }
        if response.at.term > self.term {
            self.term = response.at.term;
            self.denied = None;
        }
        let Some(status) = response.outcome.status() else {
            if let (Err(refusal), Some(_)) = (response.outcome.verdict, reason) {
                self.request_rejected(refusal, now);
            }
            return;
        };
        if reason.is_some() {
            self.failures = 0;
            self.ledger_problem = None;
        }
        let before = self.totals;
        let is_awaited = !self.waiting.is_empty();
        if !self.enter_window(bucket, status.window, status.returned_total) {
            if reason.is_some() {
                self.await_window(response.at, now);
            }
            return;
        }
        self.adopt(bucket, request.sent_ns, &status, response, now);
        let is_granted = response.outcome.verdict.is_ok();
        if is_granted && reason.is_some() && !self.waiting.is_empty() {
            self.totals.withheld = status.remaining;
        }
        let brought = before.window != self.totals.window || before.granted < self.totals.granted;
        match reason {
            Some(RequestReason::Call(amount)) if is_granted => {
                // The earlier refusal is out of date.
                self.denied = self.denied.filter(|denied| !denied.covers(amount));
                if !is_awaited {
                    // The call could not wait, and was told to try again: the lease must still be here then.
                    self.retry_until_ns = now.boot_ns.saturating_add(2 * RETRY_MS * MS);
                }
            }
            Some(RequestReason::Call(amount)) => {
                let breakdown = response.outcome.breakdown;
                self.quota_exhausted(bucket, amount, &status, breakdown, request.sent_ns, now);
                if self.is_rolling()
                    && let Some(denied) = &mut self.denied
                {
                    let room_ms = status.end_ms.saturating_sub(response.at.now_ms);
                    denied.end_by(request.sent_ns.saturating_add(room_ms.saturating_mul(MS)));
                }
            }
            Some(RequestReason::Prefetch) if !brought => {
                self.prefetch_after_ns = now.boot_ns.saturating_add(SCARCE_NS);
            }
            Some(RequestReason::Reconcile) if self.waiting.is_empty() => {
                self.return_unused(bucket, now);
            }
            _ => {}
        }
    }

    /// Takes the node's allowance for this counter, for a call of this amount. The totals make sure
    /// that it counts once, however often it is offered and whatever the ledger has said before.
    ///
    /// Under a rolling limit, the counter takes only as much as it has left unspent in the window
    /// before. The ledger has deducted those units there, so the span has room for them.
    pub fn adopt_allowance(
        &mut self,
        bucket: &Bucket,
        allowance: &Allowance,
        amount: u64,
        now: Now,
    ) {
        let earlier = self.totals.window;
        if self.session != Some(allowance.session)
            || !self.enter_window(bucket, allowance.window, 0)
        {
            return;
        }
        self.rely_on_allowance();
        self.demand.amount = amount;
        let mut units = allowance.units;
        if self.is_rolling() {
            units = units.min(self.room_for(allowance, earlier));
        }
        if u128::from(units) > self.totals.granted {
            if !self.owes_balance(bucket) {
                self.defer_report(now);
            }
            self.totals.is_unrecorded = true;
            self.demand.raise(allowance.units);
        }
        self.extend(bucket, allowance.end_ns, allowance.end_ns);
        self.receive(bucket, units.into(), now);
        if earlier != Some(allowance.window) && self.has_outgrown(allowance) {
            // The counter may be near its limit, where other nodes need what this one cannot spend.
            let dormant = self.take_fresh(allowance.units.into());
            self.totals.returned = self.totals.returned.saturating_add(dormant.into());
        }
    }

    /// Adds what the ledger granted, before anything else of a response is read.
    fn adopt(
        &mut self,
        bucket: &Bucket,
        sent_ns: u64,
        status: &LeaseStatus,
        response: &LeaseResponse,
        now: Now,
    ) {
        let breakdown = response.outcome.breakdown;
        let left_ms = self.totals.end_ms.saturating_sub(response.at.now_ms);
        // A leader of earlier rules does not recall a lease when `max` is lowered.
        let is_kept = breakdown.is_some() && !self.subject.is_read;
        let lease_ms = if is_kept {
            left_ms
        } else {
            status.ttl_ms.min(left_ms)
        };
        self.extend(
            bucket,
            until_ns(sent_ns, lease_ms),
            until_ns(sent_ns, left_ms),
        );
        let own = status.granted_total.saturating_sub(status.returned_total);
        let breakdown = breakdown.unwrap_or_default();
        // A rule that reads the counter must not miss what others have spent and not yet reported.
        let unspent = if is_kept { breakdown.held } else { 0 };
        let used = status.used.saturating_sub(unspent.into());
        // A response from before a reset must not bring back what that has forgotten.
        if self.totals.forgotten == 0 || status.generation >= self.totals.generation {
            self.totals.others = units(used.saturating_sub(own));
            self.totals.forgotten = units(own.saturating_sub(used));
        }
        self.update_generation(status.generation);
        let is_fresh = status.granted_total > self.totals.granted;
        self.receive(bucket, status.granted_total, now);
        self.totals.is_to_renew |= is_fresh && bucket.remaining() > 0;
        self.note_recorded(status.returned_total, breakdown.spent_total);
    }

    /// Takes the part of a granted total that is new.
    fn receive(&mut self, bucket: &Bucket, granted_total: u128, now: Now) {
        let fresh = self.take_fresh(granted_total);
        if self.is_over(now) {
            // The units arrived too late to be spent.
            self.totals.reserved = self.totals.reserved.saturating_add(fresh);
            self.return_unused(bucket, now);
            if fresh > 0 {
                self.request_after_ns = now.boot_ns.saturating_add(USELESS_NS);
            }
            return;
        }
        self.distribute(bucket, fresh, now);
        if fresh > 0 {
            self.refill_ns = None;
            let held = bucket.remaining();
            // A node that gets nothing ahead has no use for a refill either.
            let low = self.demand.fill(held, now.boot_ns);
            bucket.set_low(if held > 0 { low } else { 0 });
        }
    }

    fn take_fresh(&mut self, granted_total: u128) -> u64 {
        let fresh = units(granted_total.saturating_sub(self.totals.granted));
        self.totals.granted = self.totals.granted.max(granted_total);
        fresh
    }

    /// Moves on to this window if it is a later one. Returns `false` for an older window.
    fn enter_window(&mut self, bucket: &Bucket, window: u64, returned_total: u128) -> bool {
        if let Some(known) = self.totals.window.filter(|known| *known >= window) {
            let totals = &mut self.totals;
            if known == window && totals.granted == 0 {
                // An allowance may have been granted and released since the holder came here.
                totals.granted = returned_total;
                totals.returned = returned_total;
                totals.acknowledged = returned_total;
            }
            return known == window;
        }
        if self.is_rolling() {
            self.close_window(bucket);
        }
        self.totals = LeaseTotals {
            window: Some(window),
            end_ms: self.subject.window.bounds_ms(window).1,
            // These units were granted and returned before: they must not be taken for new ones.
            granted: returned_total,
            returned: returned_total,
            acknowledged: returned_total,
            ..LeaseTotals::default()
        };
        bucket.install(self.span(), 0);
        self.denied = None;
        self.prefetch_after_ns = 0;
        self.demand.start_window();
        true
    }

    /// The ledger has not reached the holder's window, which an allowance has begun: a new leader's
    /// clock is behind. Calls wait for it.
    fn await_window(&mut self, at: LogPosition, now: Now) {
        let window = self.totals.window.unwrap_or_default();
        let ahead_ms = (self.subject.window.bounds_ms(window).0).saturating_sub(at.now_ms);
        let pause_ns = ahead_ms.saturating_mul(MS).clamp(USELESS_NS, FAILED_NS.1);
        self.request_after_ns = now.boot_ns.saturating_add(pause_ns);
        for waiter in &mut self.waiting {
            waiter.refused.get_or_insert(QuotaDenial::Held);
        }
    }

    pub(super) fn span(&self) -> Span {
        let totals = &self.totals;
        Span {
            window: totals.window.unwrap_or_default(),
            end_ns: totals.end_ns,
            deadline_ns: totals.deadline_ns,
        }
    }

    /// Postpones the ends of the lease and of the window, if these are later.
    fn extend(&mut self, bucket: &Bucket, deadline_ns: u64, end_ns: u64) {
        if self.is_sealed() {
            return;
        }
        let totals = &mut self.totals;
        totals.end_ns = totals.end_ns.max(end_ns);
        totals.deadline_ns = totals.deadline_ns.max(deadline_ns);
        if planted!(self, SpentPastWindow) {
            (totals.deadline_ns, totals.end_ns) = (u64::MAX, u64::MAX);
        }
        bucket.extend(totals.deadline_ns, totals.end_ns);
    }

    /// The ledger has less left than was requested for a call.
    fn quota_exhausted(
        &mut self,
        bucket: &Bucket,
        amount: u64,
        status: &LeaseStatus,
        breakdown: Option<Breakdown>,
        sent_ns: u64,
        now: Now,
    ) {
        if self.totals.generation > status.generation {
            // The refusal is older than a credit that this node knows of. This is believed once only: if the next
            // response does not show the credit either, the refusal counts.
            self.totals.generation = status.generation;
            return;
        }
        let returning = units(self.totals.returned.saturating_sub(status.returned_total));
        let own = self.in_hand(bucket).saturating_add(returning);
        let remaining = status.remaining.saturating_add(own);
        if remaining >= amount {
            // The request was for several calls, or this node's units have changed since. The next one fits.
            return;
        }
        let held = breakdown.filter(|_| !planted!(self, SilentHolderTakenForSpent));
        let refused = Refused {
            amount,
            remaining,
            held: (held.map(|known| known.held)).or((self.totals.others == 0).then_some(0)),
            silent: (breakdown.filter(|_| !planted!(self, SilentHolderAwaited)))
                .map_or(0, |known| known.silent),
            lost: breakdown.map_or(0, |known| known.lost),
            max: (breakdown.map(|known| known.max)).filter(|max| *max < self.subject.max),
            generation: status.generation,
            end_ms: status.end_ms,
            window_ns: self.window_ns(),
            sent_ns,
            linger_ns: self.round_trip.linger_ns(),
        };
        let dice = rng::next(&mut self.random_state);
        let denied = RememberedDenial::remember(self.denied, refused, now.boot_ns, dice);
        self.denied = Some(denied);
        for waiter in self
            .waiting
            .iter_mut()
            .filter(|waiter| denied.covers(waiter.amount))
        {
            waiter.refused = Some(denied.denial(waiter.amount));
            if denied.is_final() {
                waiter.until_ns = now.boot_ns;
            }
        }
        self.expire(now);
    }

    /// The ledger refused the request itself.
    fn request_rejected(&mut self, refusal: Refusal, now: Now) {
        let denial = match refusal {
            Refusal::KeysFull { end_ms } => QuotaDenial::Keys { end_ms },
            Refusal::CountersFull | Refusal::LimitsFull | Refusal::NodesFull => QuotaDenial::Full,
            // A new session is being opened: calls wait for it.
            Refusal::UnknownSession | Refusal::Quarantined => {
                self.back_off(now);
                return;
            }
            _ => QuotaDenial::Unreachable,
        };
        if !matches!(denial, QuotaDenial::Keys { .. }) {
            self.back_off(now);
            self.ledger_problem = Some(denial);
        }
        for waiter in self.waiting.drain(..) {
            self.ready.push_back((waiter.call, Err(denial)));
        }
    }

    /// There was no response. The request may have been carried out.
    pub fn request_failed(&mut self, request: &PendingRequest, now: Now) {
        if self
            .in_flight
            .take_if(|sent| sent.number == request.number)
            .is_some()
        {
            self.back_off(now);
        }
    }

    fn back_off(&mut self, now: Now) {
        let (first, longest) = FAILED_NS;
        let pause_ns = (first << self.failures.min(16)).min(longest);
        self.failures = self.failures.saturating_add(1);
        self.request_after_ns = now.boot_ns.saturating_add(pause_ns);
    }

    /// The leader recalls unused quota, and learns from the answer how much is spent. Without totals,
    /// the node itself gives up what it holds.
    pub fn recall(
        &mut self,
        bucket: &Bucket,
        last_grant: Option<(NodeSession, u64, u128)>,
        now: Now,
    ) {
        if let Some((session, window, granted_total)) = last_grant {
            if self.session != Some(session) || !self.enter_window(bucket, window, 0) {
                return;
            }
            // The total may contain an allowance, or a lease whose response was lost.
            let fresh = self.take_fresh(granted_total);
            self.totals.reserved = self.totals.reserved.saturating_add(fresh);
        } else {
            self.forgo_renewal();
        }
        self.return_unused(bucket, now);
        self.report_now(now);
        self.demand.lower(self.demand.size() / 2);
        self.prefetch_after_ns = now.boot_ns.saturating_add(SCARCE_NS);
    }

    /// The counter has this generation now. Refusals of older generations no longer count.
    pub fn update_generation(&mut self, generation: u64) {
        self.totals.generation = self.totals.generation.max(generation);
        self.denied = self.denied.filter(|denied| denied.generation >= generation);
    }

    /// An operator has reset the counter in this window, which has given it this generation.
    pub fn reset(&mut self, window: u64, generation: u64) {
        if self.totals.window == Some(window) && !planted!(self, ResetUnheard) {
            self.totals.others = 0;
            self.totals.forgotten = self.totals.reported;
            self.update_generation(generation);
        }
    }

    /// The limit's definition changed: earlier refusals no longer count.
    pub fn definition_changed(&mut self) {
        self.denied = None;
        self.ledger_problem = None;
    }

    /// Sets the node's session. Everything held for another session is void; waiting calls send new requests.
    pub fn set_session(&mut self, bucket: &Bucket, session: NodeSession) {
        if self.session == Some(session) {
            return;
        }
        self.session = Some(session);
        let window = self.totals.window.unwrap_or_default();
        self.totals = LeaseTotals::default();
        self.last = None;
        self.sealed_ms = 0;
        bucket.install(
            Span {
                window,
                end_ns: 0,
                deadline_ns: 0,
            },
            0,
        );
        (self.in_flight, self.unanswered_since_ns, self.failures) = (None, None, 0);
        (self.denied, self.ledger_problem) = (None, None);
        (self.request_after_ns, self.prefetch_after_ns) = (0, 0);
        self.demand.start_window();
    }
}
