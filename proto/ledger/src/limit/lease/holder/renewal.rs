//! A counter in use takes a lease of the next window when a short window ends, so that no call has
//! to. A node with an allowance needs none.

use super::Holder;
use crate::limit::lease::{MS, next_tick_ns};

/// Leases of windows up to this length are renewed.
const SHORT_NS: u64 = 60_000 * MS;
/// A counter of a short window is in use for this many windows after its last call. In a large
/// fleet, a caller often reaches a node less than once in a window.
const WINDOWS_IN_USE: u64 = 2;
/// The work at a window's end is spread over this long for each counter of the node, and over a
/// sixtieth of the window at most. A call waits if it precedes its renewal, so few counters go at once.
const SPREAD_COUNTER_NS: u64 = 100_000;
/// That work is due at ticks, of which a window has this many, so that counters share messages.
const SPREAD_TICKS: u64 = 1_500;

impl Holder {
    /// Keeps the lease that the last response has brought from being renewed. This is for a limit
    /// with a `key`, where a renewal would take the place of a new value.
    pub fn forgo_renewal(&mut self) {
        self.totals.is_to_renew = false;
    }

    /// The node has [an allowance for this holder](crate::limit::lease::Allowances::covers), with
    /// which the next window will begin.
    pub fn rely_on_allowance(&mut self) {
        self.forgo_renewal();
        self.totals.keeps_rest = self.is_rolling();
    }

    /// Sets how many counters the node has.
    pub fn set_counters(&mut self, counters: usize) {
        self.counters = u32::try_from(counters).unwrap_or(u32::MAX);
    }

    /// When the counter is no longer in use, unless another call comes.
    pub(super) fn paused_at_ns(&self) -> u64 {
        let window_ns = self.window_ns();
        let in_use_ns = if window_ns <= SHORT_NS {
            WINDOWS_IN_USE * window_ns
        } else {
            SHORT_NS
        };
        let paused_ns = self.demand.changed_ns().saturating_add(in_use_ns);
        next_tick_ns(paused_ns, self.report_tick_ns())
    }

    /// When the lease of the next window is asked for.
    pub(super) fn next_window_ns(&self) -> Option<u64> {
        if !self.totals.is_to_renew || self.subject.is_read || self.window_ns() > SHORT_NS {
            return None;
        }
        // `end_ns` is early by a round trip, and by what two clocks may differ.
        let margin_ns = self.window_ns() / 500 + 2 * self.round_trip.ns() + 20 * MS;
        let at_ns = self.spread(self.totals.end_ns.saturating_add(margin_ns));
        (at_ns < self.paused_at_ns()).then_some(at_ns)
    }

    /// Postpones work at a window's end by this counter's part of the spread. The part follows from
    /// the key, so all nodes return a counter's quota before they ask for more.
    pub(super) fn spread(&self, at_ns: u64) -> u64 {
        let window_ns = self.window_ns().min(SHORT_NS);
        let spread_ns = (u64::from(self.counters) * SPREAD_COUNTER_NS).min(window_ns / 60);
        let part_ns = spread_ns * u64::from(self.subject.key.0 as u8) / 256;
        next_tick_ns(at_ns.saturating_add(part_ns), window_ns / SPREAD_TICKS + 1)
    }
}
