//! What a holder does only for a rolling limit. The ledger dates units by the holder's reports, and
//! carries into the next window whatever the holder has neither reported nor returned.

use super::Holder;
use crate::limit::{
    bucket::{Bucket, Ticket},
    lease::{Effect, MS, REPORT_TICK_NS, RESEND_NS},
};
use crate::time::Now;

/// Unused quota goes back after a window without a call, and after this long at the latest. Leases
/// of windows up to this length are taken anew for the next one.
const KEPT_NS: u64 = 60_000 * MS;
const REPORT_TICK_MIN_NS: u64 = 50 * MS;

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
        self.paused_at_ns().min(self.totals.deadline_ns)
    }

    fn paused_at_ns(&self) -> u64 {
        (self.demand.changed_ns()).saturating_add(self.window_ns().min(KEPT_NS))
    }

    /// When a counter that is in use asks for a lease of the next window, so that no call has to.
    pub(super) fn next_window_ns(&self) -> Option<u64> {
        let totals = &self.totals;
        if !self.is_rolling()
            || self.subject.is_read
            || totals.has_asked_next
            || self.demand.size() == 0
        {
            return None;
        }
        // `end_ns` is early by a round trip, and by what two clocks may differ.
        let margin_ns = self.window_ns() / 500 + 2 * self.round_trip.ns() + 20 * MS;
        let at_ns = totals.end_ns.saturating_add(margin_ns);
        let is_wanted = totals.end_ns > 0 && at_ns < self.paused_at_ns();
        (is_wanted && self.window_ns() <= KEPT_NS).then_some(at_ns)
    }

    /// Refunds units that may have been reported. In the bucket they could be spent again under
    /// their old date, so they are returned, with a report that is lower by as many.
    pub(super) fn return_reported(&mut self, ticket: &Ticket, now: Now) {
        let totals = &mut self.totals;
        totals.returned = totals.returned.saturating_add(ticket.amount().into());
        totals.reported = totals.reported.saturating_sub(ticket.amount());
        totals.claimed = totals.reported;
        totals.is_lowering = true;
        self.report_now(now);
    }

    /// Keeps the last balance of a window that the holder is about to leave.
    pub(super) fn close_window(&mut self, bucket: &Bucket) {
        self.take_back(bucket);
        let balance = self.owes_balance(bucket).then(|| self.balance(bucket));
        self.closing = balance.flatten().map(|balance| Box::new((balance, 0)));
    }

    /// That balance, if it is due. It is repeated until the ledger has recorded it.
    pub(super) fn next_closing(&mut self, now: Now) -> Option<Effect> {
        let (balance, due_ns) = self.closing.as_deref_mut()?;
        if now.boot_ns < *due_ns {
            return None;
        }
        *due_ns = now.boot_ns.saturating_add(RESEND_NS.0);
        Some(Effect::SendBalance(self.session?, *balance))
    }

    /// Whether the ledger would carry nothing that the holder has not spent.
    pub(super) fn is_closed(&self) -> bool {
        let totals = &self.totals;
        let out = totals.granted.saturating_sub(totals.returned);
        totals.acknowledged == totals.returned
            && out <= u128::from(totals.reported)
            && self.next_window_ns().is_none()
    }
}
