//! What a holder gives back, and what it tells the ledger about that and about what it has spent.
//!
//! Quota goes back when it is recalled, when the node stops, when its counter is reset or its `max`
//! lowered, and when a refund takes it above the bound. The lease of a counter that a condition
//! reads also goes back after an idle second, so that other nodes read what was spent. Unless the
//! node has an allowance, that of a rolling limit goes back at the end of its window, and after two
//! windows without a call, or after a minute if the window is longer than that.

use super::{Holder, LeaseTotals};
use crate::{
    faulty::planted,
    limit::{
        bucket::Bucket,
        lease::{Balance, Effect, RESEND_NS, next_tick_ns, units},
        ledger::NodeSession,
    },
    time::Now,
};

impl Holder {
    /// When the units at this node go back without a recall. Usually they do not: they are kept
    /// until the window ends.
    pub(super) fn return_due_ns(&self, bucket: &Bucket) -> Option<u64> {
        let totals = &self.totals;
        let held = totals.reserved.saturating_add(bucket.remaining());
        if held == 0 {
            return None;
        }
        if !self.waiting.is_empty() || totals.reserved > 0 {
            return Some(totals.deadline_ns);
        }
        // After a refund, the ledger may take units for spent that are here. It would tell other
        // nodes that the limit is reached.
        let is_hidden = self.spent(bucket) < u128::from(totals.claimed);
        let is_excess = is_hidden || held > self.subject.window.ahead_max(self.subject.max);
        let excess_ns = is_excess.then_some(self.retry_until_ns);
        let idle_ns = (self.subject.is_read).then(|| self.idle_at_ns().max(self.retry_until_ns));
        let expiry_ns = (totals.deadline_ns < totals.end_ns).then_some(totals.deadline_ns);
        let closing_ns = (self.is_rolling() && !totals.keeps_rest).then(|| self.kept_until_ns());
        [excess_ns, idle_ns, expiry_ns, closing_ns]
            .into_iter()
            .flatten()
            .min()
    }

    pub(super) fn return_unused(&mut self, bucket: &Bucket, now: Now) {
        if self.take_back(bucket) {
            self.report_now(now);
        }
    }

    /// Takes out all unspent units, first out of the bucket and then into the returned total: a
    /// unit is never in both. Returns whether there were any.
    pub(super) fn take_back(&mut self, bucket: &Bucket) -> bool {
        // The bucket is empty on purpose: it must not cause a request.
        bucket.set_low(0);
        let drained = if planted!(self, ReturnWithoutTaking) {
            bucket.remaining()
        } else {
            bucket.drain()
        };
        let totals = &mut self.totals;
        let taken = u128::from(drained) + u128::from(std::mem::take(&mut totals.reserved));
        if taken > 0 {
            totals.returned = totals.returned.saturating_add(taken);
            // Units that were refunded after the last report are among them.
            let spent = totals.out();
            totals.reported = totals.reported.min(spent);
            totals.claimed = totals.claimed.min(spent);
        }
        taken > 0
    }

    /// Sends the balance, if one is owed, without waiting for the next tick.
    pub fn report_now(&mut self, now: Now) {
        self.balance_after_ns = now.boot_ns;
        self.balance_pause_ns = RESEND_NS.0;
    }

    /// Whatever is spent from now on is reported at the next tick.
    pub(super) fn defer_report(&mut self, now: Now) {
        self.balance_after_ns = next_tick_ns(now.boot_ns, self.report_tick_ns());
        self.balance_pause_ns = RESEND_NS.0;
    }

    /// Whether the node's allowances may be released, as far as this counter is concerned. Under a
    /// fixed limit the ledger must know that it has drawn on them. Under a rolling limit it must
    /// know all that was spent of the windows that [are sealed](Holder::seal).
    pub fn permits_release(&self, bucket: &Bucket) -> bool {
        if self.is_rolling() {
            let is_owed = self.is_sealed() && self.owes_balance(bucket);
            !is_owed && self.closing_due_ns().is_none() || planted!(self, ReleasedUnreported)
        } else {
            !self.totals.is_unrecorded || planted!(self, ReleasedUnrecorded)
        }
    }

    /// Whether the ledger has yet to confirm something that the holder has done.
    pub fn owes_balance(&self, bucket: &Bucket) -> bool {
        self.totals.owes(units(self.spent(bucket)))
    }

    /// When the balance is due. A request on its way that contains the same return may make it
    /// unnecessary, unless that is a refund.
    pub(super) fn balance_due_ns(&self, bucket: &Bucket) -> Option<u64> {
        let totals = &self.totals;
        let is_on_its_way = totals.lowering_from_ns.is_none()
            && (self.in_flight).is_some_and(|sent| sent.returned == totals.returned);
        let is_due = self.session.is_some() && !is_on_its_way && self.owes_balance(bucket);
        is_due.then_some(self.balance_after_ns)
    }

    pub(super) fn next_balance(&mut self, bucket: &Bucket, now: Now) -> Option<Effect> {
        if now.boot_ns < self.balance_due_ns(bucket)? {
            return None;
        }
        let again_ns = now.boot_ns.saturating_add(self.balance_pause_ns);
        self.balance_after_ns = if self.totals.returned > self.totals.acknowledged {
            again_ns
        } else {
            next_tick_ns(again_ns, self.report_tick_ns())
        };
        if self.is_rolling() && self.balance_pause_ns == RESEND_NS.0 {
            // What is spent before the ledger answers must not miss its tick, or it would count longer.
            let tick_ns = next_tick_ns(now.boot_ns, self.report_tick_ns());
            self.balance_after_ns = self.balance_after_ns.min(tick_ns);
        }
        self.balance_pause_ns = self.balance_pause_ns.saturating_mul(2).min(RESEND_NS.1);
        let spent_total = self.claim_spent(bucket);
        if planted!(self, PutBackAfterSend) {
            bucket.top_up(units(
                self.totals
                    .returned
                    .saturating_sub(self.totals.acknowledged),
            ));
        }
        self.balance_effect(&self.totals, spent_total)
    }

    pub(super) fn balance_effect(&self, totals: &LeaseTotals, spent_total: u64) -> Option<Effect> {
        let balance = Balance {
            identity: self.subject.identity,
            key: self.subject.key,
            window: totals.window?,
            returned_total: totals.returned,
            spent_total,
        };
        let charged_ns =
            (totals.lowering_from_ns).filter(|_| !planted!(self, RefundTakesOldestDate));
        Some(match charged_ns {
            Some(charged_ns) => Effect::SendRefund(self.session?, balance, charged_ns),
            None => Effect::SendBalance(self.session?, balance),
        })
    }

    /// What was spent, for a message to the ledger.
    pub(super) fn claim_spent(&mut self, bucket: &Bucket) -> u64 {
        let spent = units(self.spent(bucket));
        self.totals.claims = bucket.note_report();
        self.totals.claim(spent)
    }

    /// The ledger has recorded a balance.
    pub fn balance_recorded(&mut self, session: NodeSession, balance: &Balance) {
        if self.session != Some(session) {
            return;
        }
        let last = self.last.as_mut().map(|last| &mut last.totals);
        if let Some(last) = last.filter(|last| last.window == Some(balance.window)) {
            last.note_recorded(balance.returned_total, balance.spent_total);
        } else if self.totals.window == Some(balance.window) {
            self.note_recorded(balance.returned_total, balance.spent_total);
        }
    }

    /// The ledger has stored the counter with these totals.
    pub(super) fn note_recorded(&mut self, returned_total: u128, spent_total: u64) {
        self.balance_pause_ns = RESEND_NS.0;
        let was_lowering = self.totals.lowering_from_ns.is_some();
        self.totals.note_recorded(returned_total, spent_total);
        if was_lowering && self.totals.lowering_from_ns.is_none() {
            // What was spent meanwhile has had to wait for this.
            self.balance_after_ns = 0;
        }
    }
}

impl LeaseTotals {
    /// The units that are spent or can still be.
    pub(super) fn out(&self) -> u64 {
        units(self.granted.saturating_sub(self.returned)).saturating_sub(self.rest)
    }

    /// Whether the ledger has yet to confirm something, if this many units are spent.
    pub(super) fn owes(&self, spent: u64) -> bool {
        self.returned > self.acknowledged || self.is_unrecorded || spent > self.reported
    }

    /// What to report if this many units are spent.
    pub(super) fn claim(&mut self, spent: u64) -> u64 {
        // With a return, this figure takes the place of the ledger's.
        if self.returned > self.acknowledged {
            self.reported = self.reported.min(spent);
        }
        let spent = if self.lowering_from_ns.is_some() {
            self.reported
        } else {
            spent
        };
        self.claimed = self.claimed.max(spent);
        spent
    }

    fn note_recorded(&mut self, returned_total: u128, spent_total: u64) {
        self.is_unrecorded = false;
        self.acknowledged = (self.acknowledged.max(returned_total)).min(self.returned);
        let spent_total = spent_total.min(self.out());
        // A later return may have corrected what was spent.
        if returned_total == self.returned {
            self.lowering_from_ns = None;
            if spent_total > self.reported {
                self.claims_reported = self.claims;
            }
            self.reported = self.reported.max(spent_total);
            self.claimed = self.claimed.max(spent_total);
        }
    }
}
