//! What a holder does only for a rolling limit. The ledger dates units by the holder's reports, and
//! carries into the next window whatever the holder has neither reported nor returned.
//!
//! Without an allowance, a holder returns its rest when a window ends. With one it keeps that rest,
//! and one release tells the ledger for all counters that no rest has been spent.

use super::{Holder, LeaseTotals};
use crate::{
    faulty::planted,
    limit::{
        bucket::{Bucket, Ticket},
        lease::{Allowance, Effect, MS, REPORT_TICK_NS, RESEND_NS, units},
    },
    time::Now,
};

const REPORT_TICK_MIN_NS: u64 = 50 * MS;

/// The window before the present one. Its units still count, so its calls can still be refunded.
#[derive(Debug)]
pub(super) struct LastWindow {
    pub(super) totals: LeaseTotals,
    /// When its balance is sent if one is owed.
    after_ns: u64,
}

impl Holder {
    pub(super) fn is_rolling(&self) -> bool {
        self.subject.window.span_ms().is_some()
    }

    /// The tick at which what is spent is reported. A late report makes a unit of a rolling limit
    /// count for longer, so a short window has a shorter one.
    pub fn report_tick_ns(&self) -> u64 {
        let span_ms = self.subject.window.span_ms();
        span_ms.map_or(REPORT_TICK_NS, |ms| {
            (ms * MS / 30).clamp(REPORT_TICK_MIN_NS, REPORT_TICK_NS)
        })
    }

    /// When unused quota goes back: at the end of the lease, or after a pause.
    pub(super) fn kept_until_ns(&self) -> u64 {
        let ended_ns = self.spread(self.totals.deadline_ns);
        self.paused_at_ns().min(ended_ns)
    }

    /// The totals of the window that a ticket has charged, if its units still count.
    pub(super) fn rolling_totals(
        &mut self,
        bucket: &Bucket,
        ticket: &Ticket,
    ) -> Option<&mut LeaseTotals> {
        let present = self.totals.window?;
        match bucket.windows_since(ticket) {
            0 => Some(&mut self.totals),
            1 if ticket.window() + 1 == present && !planted!(self, RefundEndsAtBorder) => {
                Some(&mut self.last.as_mut()?.totals)
            }
            _ => None,
        }
    }

    /// Refunds units that may have been reported. In the bucket they could be spent again under
    /// their old date, so they are returned, with the last confirmed report less these units.
    pub(super) fn return_reported(&mut self, bucket: &Bucket, ticket: &Ticket, now: Now) -> bool {
        let charged_ns = if planted!(self, RefundTakesNewestDate) {
            now.boot_ns
        } else {
            ticket.taken_ns()
        };
        let Some(totals) = self.rolling_totals(bucket, ticket) else {
            return false;
        };
        totals.returned = totals.returned.saturating_add(ticket.amount().into());
        if ticket.may_be_in(totals.claims_reported) {
            totals.reported = totals.reported.saturating_sub(ticket.amount());
        }
        totals.claimed = totals.reported;
        let earlier_ns = totals.lowering_from_ns.unwrap_or(u64::MAX);
        totals.lowering_from_ns = Some(charged_ns.min(earlier_ns));
        self.report_now(now);
        if let Some(last) = &mut self.last {
            last.after_ns = 0;
        }
        true
    }

    /// The node has heard that the ledger has reached this time. Nothing more is spent of the
    /// windows that have ended by then, whatever the node's own clock says. Returns whether that has
    /// ended the holder's window, whose report is due then.
    pub fn seal(&mut self, bucket: &Bucket, heard_ms: u64, now: Now) -> bool {
        let was_sealed = self.is_sealed();
        self.sealed_ms = self.sealed_ms.max(heard_ms);
        if was_sealed || !self.is_sealed() {
            return false;
        }
        self.set_rest_aside(bucket);
        self.totals.deadline_ns = 0;
        self.totals.end_ns = 0;
        self.report_now(now);
        true
    }

    pub(super) fn is_sealed(&self) -> bool {
        self.is_rolling() && self.totals.window.is_some() && self.totals.end_ms <= self.sealed_ms
    }

    fn set_rest_aside(&mut self, bucket: &Bucket) {
        bucket.set_low(0);
        let totals = &mut self.totals;
        let unspent = bucket
            .drain()
            .saturating_add(std::mem::take(&mut totals.reserved));
        totals.rest = totals.rest.saturating_add(unspent);
    }

    /// What the ledger has deducted for this counter in the window before an allowance's, and the
    /// node has neither spent nor returned. The holder has just come from the window `earlier`.
    pub(super) fn room_for(&self, allowance: &Allowance, earlier: Option<u64>) -> u64 {
        if earlier == Some(allowance.window) {
            // The counter has taken its part, or the ledger has said how much fits.
            return 0;
        }
        let is_previous =
            |last: &&LastWindow| last.totals.window == allowance.window.checked_sub(1);
        match self.last.as_deref().filter(is_previous) {
            Some(LastWindow { totals, .. }) if !planted!(self, SpentUnitsMakeRoom) => {
                let untaken = allowance.carried.saturating_sub(units(totals.granted));
                untaken.saturating_add(totals.rest)
            }
            Some(_) | None => allowance.carried,
        }
    }

    /// Whether the counter's last window has needed more than such an allowance.
    pub(super) fn has_outgrown(&self, allowance: &Allowance) -> bool {
        let last = self.last.as_deref();
        last.is_some_and(|last| last.totals.granted > allowance.units.into())
    }

    /// Keeps the totals of a window that the holder is about to leave.
    pub(super) fn close_window(&mut self, bucket: &Bucket) {
        if self.totals.keeps_rest {
            self.set_rest_aside(bucket);
        } else {
            self.take_back(bucket);
        }
        // The closing balance reports every ticket of the window.
        self.totals.claims = u64::MAX;
        let last = LastWindow {
            totals: self.totals,
            after_ns: 0,
        };
        self.last = (last.totals.granted > 0).then(|| last.into());
    }

    /// When the balance of the last window is due. It is repeated until the ledger has recorded it.
    pub(super) fn closing_due_ns(&self) -> Option<u64> {
        let last = self.last.as_deref()?;
        last.totals.owes(last.totals.out()).then_some(last.after_ns)
    }

    pub(super) fn next_closing(&mut self, now: Now) -> Option<Effect> {
        if now.boot_ns < self.closing_due_ns()? {
            return None;
        }
        let last = self.last.as_deref_mut()?;
        last.after_ns = now.boot_ns.saturating_add(RESEND_NS.0);
        let spent_total = last.totals.claim(last.totals.out());
        let totals = last.totals;
        self.balance_effect(&totals, spent_total)
    }

    /// Whether the ledger would carry nothing that the holder has not spent, or needs only a
    /// release for that.
    pub(super) fn is_closed(&self) -> bool {
        self.totals.keeps_rest || !self.totals.owes(self.totals.out())
    }
}
