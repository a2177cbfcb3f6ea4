//! When a holder asks for quota, and for how much. At most one request is on its way.

use super::{Holder, InFlightRequest, RequestReason, Waiter};
use crate::{
    faulty::planted,
    limit::{
        bucket::Bucket,
        lease::{LeaseRequest, PendingRequest, REFILL_TICK_NS, RENEW_NS, next_tick_ns},
    },
    time::Now,
};

impl Holder {
    /// Decides when a bucket is refilled, once it has become low.
    pub(super) fn plan_refill(&mut self, bucket: &Bucket, now: Now) {
        let left = bucket.remaining();
        if !bucket.is_low(left) {
            self.refill_ns = None;
        } else if self.demand.is_urgent(left, now.boot_ns) {
            self.refill_ns = Some(0);
        } else if self.refill_ns.is_none() {
            self.refill_ns = Some(next_tick_ns(now.boot_ns, REFILL_TICK_NS));
        }
    }

    /// The first call for which a request may succeed.
    fn first_waiting(&self) -> Option<&Waiter> {
        let covered = |amount| self.denied.is_some_and(|denied| denied.covers(amount));
        self.waiting
            .iter()
            .find(|waiter| waiter.refused.is_none() || !covered(waiter.amount))
    }

    /// When the next request is due, and why.
    pub(super) fn request_due_ns(&self, bucket: &Bucket) -> Option<(u64, RequestReason)> {
        if self.in_flight.is_some() || self.session.is_none() {
            return None;
        }
        if let Some(head) = self.first_waiting() {
            return Some((self.request_after_ns, RequestReason::Call(head.amount)));
        }
        let refused_ns = self.denied.map_or(0, |denied| denied.until_ns());
        let after_ns = self.request_after_ns.max(refused_ns);
        if let Some(amount) = self.waiting.iter().map(|waiter| waiter.amount).min() {
            return Some((after_ns, RequestReason::Call(amount)));
        }
        if self.unanswered_since_ns.is_some() {
            return Some((self.request_after_ns, RequestReason::Reconcile));
        }
        let next_window = self
            .next_window_ns()
            .map(|at_ns| (at_ns, RequestReason::NextWindow));
        let prefetch = self.prefetch_due_ns(bucket, after_ns);
        prefetch
            .map(|at_ns| (at_ns, RequestReason::Prefetch))
            .or(next_window)
    }

    fn prefetch_due_ns(&self, bucket: &Bucket, after_ns: u64) -> Option<u64> {
        if !self.demand.is_used() {
            return None;
        }
        let left = bucket.remaining();
        let refill_ns = self.refill_ns.filter(|_| bucket.is_low(left));
        let at_ns = refill_ns.or(self.renewal_ns().filter(|_| left > 0))?;
        let at_ns = at_ns.max(after_ns).max(self.prefetch_after_ns);
        // An expired lease is not renewed: the next call causes a new request.
        (at_ns < self.totals.deadline_ns).then_some(at_ns)
    }

    /// When a lease is renewed that ends before its window.
    fn renewal_ns(&self) -> Option<u64> {
        let deadline_ns = self.totals.deadline_ns;
        let lease_ns = deadline_ns.saturating_sub(self.demand.filled_ns());
        (deadline_ns < self.totals.end_ns).then(|| deadline_ns - RENEW_NS.min(lease_ns / 4))
    }

    pub(super) fn next_request(&mut self, bucket: &Bucket, now: Now) -> Option<PendingRequest> {
        let (at_ns, why) = self.request_due_ns(bucket)?;
        if now.boot_ns < at_ns {
            return None;
        }
        let session = self.session?;
        let (want, min) = self.amounts(bucket, why);
        let is_renewal = !bucket.is_low(bucket.remaining());
        bucket.set_low(0);
        if why == RequestReason::Prefetch {
            let is_useless = if is_renewal {
                now.boot_ns >= self.idle_at_ns()
            } else {
                want == 0
            };
            if is_useless || self.is_over(now) {
                return None;
            }
        }
        self.totals.is_to_renew &= why != RequestReason::NextWindow;
        if self.totals.lowering_from_ns.is_some() {
            // The request contains a refund, so the time of its call must go in the same message.
            self.balance_after_ns = now.boot_ns;
        }
        self.requests = self.requests.wrapping_add(1);
        self.unanswered_since_ns.get_or_insert(now.boot_ns);
        self.in_flight = Some(InFlightRequest {
            number: self.requests,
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
            spent_total: self.claim_spent(bucket),
        })
    }

    /// How many units to request: those that are wanted, and those that are needed at least.
    fn amounts(&mut self, bucket: &Bucket, why: RequestReason) -> (u64, u64) {
        let ahead_max = self.subject.window.ahead_max(self.subject.max);
        let withheld = std::mem::take(&mut self.totals.withheld);
        match why {
            RequestReason::Reconcile => (0, 0),
            RequestReason::NextWindow => (self.demand.next_size(ahead_max), 0),
            RequestReason::Prefetch => {
                let left = bucket.remaining();
                if !bucket.is_low(left) {
                    // The lease has outlasted its time, so it was too large. The next size doubles.
                    self.demand.lower(self.demand.used() / 2);
                }
                (self.demand.next_size(ahead_max).saturating_sub(left), 0)
            }
            RequestReason::Call(amount) => {
                let needed = self
                    .waiting
                    .iter()
                    .fold(0u64, |sum, waiter| sum.saturating_add(waiter.amount));
                let kept = self.in_hand(bucket);
                // Near the end of a limit the ledger grants little more than the minimum. One call
                // for each round trip would be too slow for a distant node.
                let min = amount.max(self.needed_within(withheld.saturating_add(kept)));
                let want = needed.saturating_add(self.demand.next_size(ahead_max));
                (want.saturating_sub(kept), min.saturating_sub(kept))
            }
        }
    }

    /// The units that are here for a waiting call.
    pub(super) fn in_hand(&self, bucket: &Bucket) -> u64 {
        if planted!(self, LeftoverIgnored) {
            return self.totals.reserved;
        }
        self.totals.reserved.saturating_add(bucket.remaining())
    }

    /// The units for as many waiting calls, in order of arrival, as fit into `available`.
    fn needed_within(&self, available: u64) -> u64 {
        let sums = self.waiting.iter().scan(0u64, |sum, waiter| {
            *sum = sum.saturating_add(waiter.amount);
            Some(*sum)
        });
        sums.take_while(|sum| *sum <= available).last().unwrap_or(0)
    }
}
