//! What responses of the ledger and news from the leader do to a holder.

use super::{Holder, LeaseTotals, RequestReason, units};
use crate::{
    faulty::planted,
    limit::{
        bucket::{Bucket, Span},
        lease::{
            FAILED_NS, LeaseResponse, LeaseReturn, LogPosition, MS, PendingRequest, QuotaDenial,
            RETRY_MS, SCARCE_NS, USELESS_NS,
            denied::{Recall, RememberedDenial},
            until_ns,
        },
        ledger::{LeaseStatus, NodeSession, Refusal},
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
            (self.unsettled, self.failures, self.ledger_problem) = (false, 0, None);
        }
        if response.at.term > self.term {
            self.term = response.at.term;
            self.denied = None;
        }
        match response.result {
            Ok(status) => self.lease_granted(bucket, reason, request, &status, response.at, now),
            Err(Refusal::Exhausted(status)) => {
                let is_ours = self.adopt(bucket, request.sent_ns, &status, response.at, now);
                if let (true, Some(RequestReason::Call(amount))) = (is_ours, reason) {
                    self.quota_exhausted(
                        bucket,
                        amount,
                        &status,
                        (request.sent_ns, response.at),
                        now,
                    );
                }
            }
            Err(refusal) if reason.is_some() => self.request_rejected(refusal, now),
            Err(_) => {}
        }
    }

    fn lease_granted(
        &mut self,
        bucket: &Bucket,
        reason: Option<RequestReason>,
        request: &PendingRequest,
        status: &LeaseStatus,
        at: LogPosition,
        now: Now,
    ) {
        let (before, is_awaited) = (self.totals, !self.waiting.is_empty());
        if !self.adopt(bucket, request.sent_ns, status, at, now) {
            // The replicated clock was set back: nothing of that window can be used here any more.
            self.request_after_ns = now.boot_ns.saturating_add(USELESS_NS);
            return;
        }
        let brought = before.window != self.totals.window || before.granted < self.totals.granted;
        if reason.is_some() && !self.waiting.is_empty() {
            self.totals.withheld = status.remaining;
        }
        match reason {
            // The earlier refusal is out of date.
            Some(RequestReason::Call(amount)) => {
                self.denied = self.denied.filter(|denied| !denied.covers(amount));
                if !is_awaited {
                    // The call could not wait, and was told to try again: the lease must still be here then.
                    self.demand.touch(now.boot_ns.saturating_add(RETRY_MS * MS));
                }
            }
            Some(RequestReason::Prefetch) if !brought => {
                self.prefetch_after_ns = now.boot_ns.saturating_add(SCARCE_NS);
            }
            Some(RequestReason::Reconcile) if self.waiting.is_empty() => {
                self.return_unused(bucket, now)
            }
            _ => {}
        }
    }

    /// Adds what the ledger granted, before anything else of a response is read. Returns `false` for an older window.
    fn adopt(
        &mut self,
        bucket: &Bucket,
        sent_ns: u64,
        status: &LeaseStatus,
        at: LogPosition,
        now: Now,
    ) -> bool {
        if self
            .totals
            .window
            .is_some_and(|window| status.window < window)
        {
            return false;
        }
        if self.totals.window != Some(status.window) {
            self.start_window(bucket, status);
        }
        let totals = &mut self.totals;
        let left_ms = status.end_ms.saturating_sub(at.now_ms);
        totals.end_ms = status.end_ms;
        totals.end_ns = totals.end_ns.max(until_ns(sent_ns, left_ms));
        totals.deadline_ns = totals
            .deadline_ns
            .max(until_ns(sent_ns, status.ttl_ms.min(left_ms)));
        if planted!(self, SpentPastWindow) {
            (self.totals.deadline_ns, self.totals.end_ns) = (u64::MAX, u64::MAX);
        }
        let totals = &mut self.totals;
        let fresh = status.granted_total.saturating_sub(totals.granted);
        let fresh = u64::try_from(fresh).unwrap_or(u64::MAX);
        totals.granted = totals.granted.max(status.granted_total);
        totals.acknowledged = totals.acknowledged.max(status.returned_total);
        let held = status.granted_total.saturating_sub(status.returned_total);
        totals.others = u64::try_from(status.used.saturating_sub(held)).unwrap_or(u64::MAX);
        self.update_generation(status.generation);
        self.extend(bucket);
        if self.is_over(now) {
            // The units arrived too late to be spent.
            self.totals.reserved = self.totals.reserved.saturating_add(fresh);
            self.return_unused(bucket, now);
            if fresh > 0 {
                self.request_after_ns = now.boot_ns.saturating_add(USELESS_NS);
            }
        } else {
            self.distribute(bucket, fresh, now);
            if fresh > 0 {
                // The bucket is low below 30 % of its present units.
                let left = bucket.remaining();
                bucket.set_low(left.saturating_mul(3).div_ceil(10));
            }
        }
        true
    }

    /// Starts a later window: totals of the former one no longer count.
    fn start_window(&mut self, bucket: &Bucket, status: &LeaseStatus) {
        self.totals = LeaseTotals {
            window: Some(status.window),
            end_ms: status.end_ms,
            // These units were granted and returned before: they must not be taken for new ones.
            granted: status.returned_total,
            returned: status.returned_total,
            acknowledged: status.returned_total,
            ..LeaseTotals::default()
        };
        bucket.install(self.span(), 0);
        self.denied = None;
        self.prefetch_after_ns = 0;
        self.demand.start_window();
    }

    pub(super) fn span(&self) -> Span {
        let totals = &self.totals;
        Span {
            window: totals.window.unwrap_or_default(),
            end_ns: totals.end_ns,
            deadline_ns: totals.deadline_ns,
        }
    }

    fn extend(&self, bucket: &Bucket) {
        bucket.extend(self.totals.deadline_ns, self.totals.end_ns);
    }

    pub(super) fn is_over(&self, now: Now) -> bool {
        now.boot_ns >= self.totals.deadline_ns
    }

    /// The ledger has less left than was requested for a call.
    fn quota_exhausted(
        &mut self,
        bucket: &Bucket,
        amount: u64,
        status: &LeaseStatus,
        (sent_ns, at): (u64, LogPosition),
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
        let linger_ns = self.round_trip.linger_ns();
        let took_ns = now.boot_ns.saturating_sub(sent_ns);
        let recall = Recall {
            // Other nodes can return quota only if they hold some.
            until_ns: match self.totals.others {
                0 => 0,
                _ => now.boot_ns.saturating_add(linger_ns),
            },
            committed_ms: at
                .now_ms
                .saturating_add(took_ns.saturating_mul(2).saturating_add(linger_ns) / MS),
        };
        let window = self.subject.window.bounds_ms(status.window);
        let window_ns = window.1.saturating_sub(window.0).saturating_mul(MS);
        let denied = RememberedDenial::remember(
            self.denied,
            (amount, remaining, status.generation),
            window_ns,
            (sent_ns, recall),
            (now.boot_ns, rng::next(&mut self.random_state)),
        );
        self.denied = Some(denied);
        let denial = denied.denial(status.end_ms);
        for waiter in self
            .waiting
            .iter_mut()
            .filter(|waiter| denied.covers(waiter.amount))
        {
            let last_ns = waiter.refused.map_or(recall.until_ns, |(_, at_ns)| at_ns);
            waiter.refused = Some((denial, last_ns));
            if sent_ns >= last_ns || self.totals.others == 0 {
                let end_ms = status.end_ms;
                waiter.refused = Some((QuotaDenial::Limit { remaining, end_ms }, last_ns));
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

    /// The leader recalls unused quota. Without totals, the node itself gives up what it holds.
    pub fn recall(
        &mut self,
        bucket: &Bucket,
        last_grant: Option<(NodeSession, u64, u128)>,
        now: Now,
    ) {
        if let Some((session, window, granted_total)) = last_grant {
            if self.session != Some(session) {
                return;
            }
            match self.totals.window {
                Some(known) if known == window => {
                    let fresh = granted_total.saturating_sub(self.totals.granted);
                    self.totals.granted = self.totals.granted.max(granted_total);
                    let fresh = u64::try_from(fresh).unwrap_or(u64::MAX);
                    self.totals.reserved = self.totals.reserved.saturating_add(fresh);
                }
                Some(known) if known > window => return,
                // A response was lost or is still on its way: request the totals.
                _ => self.unsettled = true,
            }
        }
        self.return_unused(bucket, now);
        self.demand.shrink();
        self.prefetch_after_ns = now.boot_ns.saturating_add(SCARCE_NS);
    }

    /// The counter has this generation now. Refusals of older generations no longer count.
    pub fn update_generation(&mut self, generation: u64) {
        self.totals.generation = self.totals.generation.max(generation);
        self.denied = self.denied.filter(|denied| denied.generation >= generation);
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
        bucket.install(
            Span {
                window,
                end_ns: 0,
                deadline_ns: 0,
            },
            0,
        );
        (self.in_flight, self.unsettled, self.failures) = (None, false, 0);
        (self.denied, self.ledger_problem) = (None, None);
        (self.request_after_ns, self.prefetch_after_ns) = (0, 0);
        self.demand.start_window();
    }

    /// The ledger has received a return.
    pub fn return_acknowledged(&mut self, session: NodeSession, back: &LeaseReturn) {
        if self.session == Some(session) && self.totals.window == Some(back.window) {
            let totals = &mut self.totals;
            totals.acknowledged = totals
                .acknowledged
                .max(back.returned_total)
                .min(totals.returned);
        }
    }
}
