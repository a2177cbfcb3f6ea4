//! What a rolling limit has beyond a fixed one: dates, and the carry.
//!
//! Its counter stays in the table for a second window, beside that window's own. What it has used
//! is then deducted there too, as the *carry*, less the units whose date has left the span. A
//! unit is dated by the report that shows it as spent, which cannot precede its call. All others
//! have the date of their window's end, after which no node spends them. They are carried until
//! their node returns them, or releases its allowance of that window.
//!
//! No span has more than `max`, for these reasons:
//!
//! 1. *No date is too early.* A unit is dated by the report that shows it as spent, rounded up to a
//!    sixtieth of the window. What a node has neither reported nor returned has the date of its
//!    window's end, after which the node cannot spend it.
//! 2. *What may have been spent in the last window never grows*, so a lease that fitted when it was
//!    granted fits for the rest of its window.
//! 3. *A refunded unit that may have been reported is returned*, and is never spent again under its
//!    old date. Its report is lower by as much, also if its window has ended and is carried.
//! 4. *A refund removes its own date or an older one*, so no other unit leaves the span too early.
//!    The node names a time that the ledger had certainly reached when the call was charged, and
//!    the ledger removes the oldest date from then on. It ignores a time that it has not reached.
//!
//! The ledger grants one allowance for all counters of a limit, so it cannot know whether each of
//! them has room beside its carry. These rules make up for that:
//!
//! 1. *A counter takes of an allowance only as much as it has left unspent in the window before.*
//!    The ledger has deducted those units there, so they and all that was spent there are together
//!    at most `max`. A counter that the node has not used has left the whole earlier allowance. For
//!    example, with allowances of 3, a counter that had one call begins with 2.
//! 2. *A node without an earlier allowance takes nothing of its first one*, unless the window
//!    before has no counter. All that was spent there came from allowances then, and those of two
//!    windows are together at most `max`.
//! 3. *The ledger deducts each allowance in full*, and offers the rest of it only where the counter
//!    has room. Beside the carry it needs no room for the part that another node cannot take by the
//!    first rule.
//! 4. *An allowance is carried like a lease*, also for counters that the ledger has never seen,
//!    until its node releases it. The node does so once it has heard that the window is over, has
//!    stopped spending of it, and has had all its reports confirmed. From then on, only what that
//!    node has reported is carried. The ledger ignores a release before the window's end, and
//!    quarantines a session that reports more after its release. `rest.rs` has the details.
//!
//! A refund removes the oldest date of its window instead if the leader has changed or its clock
//! has jumped since the call was charged. An earlier call then counts for as long as the refunded
//! one would have. A call that ends after the next window has ended is not refunded, since it no
//! longer counts.

use super::{
    Ledger, USED_UP,
    counter::{Counter, HolderTotals},
    deductions::Deductions,
    table::EntryIndex,
};
use crate::{
    digest::Digest,
    faulty::planted,
    limit::{CounterKey, Identity, Window},
};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// When the units of one window stop counting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Dates {
    span_ms: u64,
    /// The end of the window.
    pub(super) end_ms: u64,
    /// Until when units count, and how many they are. The earliest are first.
    units: Vec<(u64, u64)>,
}

/// The part of the last window that still counts.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Carry {
    pub(super) used: u64,
    /// The part of `used` that running nodes have yet to report or to return.
    pub(super) held: u64,
    /// The part that nodes have ended without reporting.
    pub(super) lost: u64,
}

/// The entries of one key in the table of counters.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Places {
    pub(super) present: Option<EntryIndex>,
    pub(super) last: Option<EntryIndex>,
}

impl Dates {
    /// `None` for a fixed window.
    pub(super) fn of(window: Window, id: u64) -> Option<Self> {
        Some(Self {
            span_ms: window.span_ms()?,
            end_ms: window.bounds_ms(id).1,
            units: Vec::new(),
        })
    }

    /// When the last of the window's units stop counting.
    pub(super) fn until_ms(&self) -> u64 {
        self.end_ms.saturating_add(self.span_ms)
    }

    /// The same for the following window.
    pub(super) fn next_until_ms(&self) -> u64 {
        self.until_ms().saturating_add(self.span_ms)
    }

    /// Dates units that a node has reported as spent.
    pub(super) fn add(&mut self, spent: u64, now_ms: u64) {
        if spent == 0 || now_ms >= self.end_ms {
            return;
        }
        let until_ms = Window::Rolling(self.span_ms).counts_until_ms(now_ms);
        match self.units.last_mut() {
            Some((newest_ms, units)) if *newest_ms >= until_ms => {
                *units = units.saturating_add(spent);
            }
            _ => self.units.push((until_ms, spent)),
        }
    }

    /// Removes the dates of refunded units: the oldest ones since their calls were charged, or the
    /// oldest of all if that time is not known. No unit's own date is older, so the rest can only
    /// count longer.
    pub(super) fn remove(&mut self, mut refunded: u64, charged_ms: Option<u64>, now_ms: u64) {
        if refunded == 0 {
            return;
        }
        let window = Window::Rolling(self.span_ms);
        let from_ms = charged_ms.map_or(0, |ms| window.counts_until_ms(ms));
        let first = self
            .units
            .partition_point(|(until_ms, _)| *until_ms < from_ms);
        let (older, since) = self.units.split_at_mut(first);
        // If those dates are too few, the node has withdrawn its report of other units. It reports
        // them again, and within the window that would give them a second date.
        let withdrawn = older.iter_mut().rev().filter(|_| now_ms < self.end_ms);
        for (_, units) in since.iter_mut().chain(withdrawn) {
            let part = refunded.min(*units);
            refunded -= part;
            *units -= part;
        }
        self.units.retain(|(_, units)| *units > 0);
    }

    pub(super) fn clear(&mut self) {
        self.units.clear();
    }

    /// The units that no longer count at this time.
    fn gone_by(&self, at_ms: u64) -> u64 {
        let gone = self.units.iter().filter(|(until_ms, _)| *until_ms <= at_ms);
        gone.fold(0, |sum, (_, units)| sum.saturating_add(*units))
    }

    pub(super) fn digest(&self, digest: Digest) -> Digest {
        let digest = digest.word(self.span_ms).word(self.end_ms);
        (self.units.iter()).fold(digest, |digest, (until_ms, units)| {
            digest.word(*until_ms).word(*units)
        })
    }
}

/// The key under which a counter is stored, and the reverse. The windows of a rolling limit
/// alternate between two keys.
pub(super) fn stored_key(key: CounterKey, counter: &Counter) -> CounterKey {
    if counter.dates().is_some() && counter.window % 2 == 1 {
        twin(key)
    } else {
        key
    }
}

/// The part of an allowance that its node cannot spend without asking, because it has left less than
/// that of the last window.
pub(super) fn dormant(allowance: &HolderTotals, last: &Counter) -> u64 {
    let row = last.row(allowance.node);
    let row = row.filter(|row| row.session == allowance.session);
    row.map_or(0, |row| {
        allowance
            .out
            .saturating_sub(row.out.saturating_sub(row.spent))
    })
}

fn twin(key: CounterKey) -> CounterKey {
    CounterKey(key.0 ^ 1 << 100)
}

impl Ledger {
    pub(super) fn places(&self, key: CounterKey) -> Places {
        let mut places = Places::default();
        for stored in [key, twin(key)] {
            let Some(place) = self.counters.find(stored) else {
                continue;
            };
            match self.counters.at(place).0.dates() {
                Some(dates) if dates.end_ms <= self.now_ms => places.last = Some(place),
                Some(_) => places.present = Some(place),
                None if stored == key => {
                    places.present = Some(place);
                    break;
                }
                None => {}
            }
        }
        places
    }

    pub(super) fn counter_at(&self, place: Option<EntryIndex>) -> Option<&Counter> {
        Some(self.counters.at(place?).0)
    }

    /// The last window of a rolling counter. Where the ledger has stored none, it is an empty one
    /// while nodes may have drawn on their allowances without a report.
    pub(super) fn last_window(
        &self,
        identity: Identity,
        places: Places,
    ) -> Option<Cow<'_, Counter>> {
        let stored = self.counter_at(places.last).map(Cow::Borrowed);
        if planted!(self, SilentAllowanceNotCarried) {
            return stored;
        }
        stored.or_else(|| self.deductions().unseen_last(identity).map(Cow::Owned))
    }

    pub(super) fn carry(&self, last: &Counter) -> Carry {
        let mut carry = self.deductions().carry(last);
        if planted!(self, UnreportedNotCarried) {
            carry.used = carry.used.saturating_sub(carry.held + carry.lost);
        }
        carry
    }

    /// A counter as operators and recalls see it, with the time at which it has more room.
    pub(super) fn shown(&self, key: CounterKey) -> Option<(Cow<'_, Counter>, u64)> {
        let Places { present, last } = self.places(key);
        match present.map(|place| self.counters.at(place)) {
            Some((fixed, end_ms)) if fixed.dates().is_none() => {
                Some((Cow::Borrowed(fixed), end_ms))
            }
            present => {
                let present = present.map(|(counter, _)| counter);
                self.deductions().last_span(present, self.counter_at(last))
            }
        }
    }
}

impl Deductions<'_> {
    fn unseen_last(self, identity: Identity) -> Option<Counter> {
        let window = self.limits.get(identity)?.window;
        let id = window.id(self.now_ms).checked_sub(1)?;
        let dates = Dates::of(window, id)?;
        let mut allowances = self.allowances.of((dates.until_ms(), identity)).iter();
        let is_open = allowances.any(|allowance| allowance.as_row().out > 0);
        is_open.then(|| Counter::new(identity, id, 0).with_dates(Some(dates)))
    }

    fn carry(self, last: &Counter) -> Carry {
        // While the last window counts as used up, so does the present one.
        let used = self.stored(last);
        let Some(dates) = last.dates().filter(|_| used <= USED_UP / 2) else {
            return Carry::default();
        };
        let implied: u64 = self
            .implied(last, dates.until_ms())
            .map(|row| row.out)
            .sum();
        let mut carry = Carry {
            used: used.saturating_sub(dates.gone_by(self.now_ms)) + implied,
            ..Carry::default()
        };
        for row in self.rows(last, dates.until_ms()) {
            let rest = self.rest(last, dates, &row);
            carry.used = carry.used.saturating_sub(rest.dropped);
            carry.held = carry.held.saturating_add(rest.held);
            carry.lost = carry.lost.saturating_add(rest.lost);
        }
        carry
    }

    /// When this many units will have left the span, if the dates tell.
    pub(super) fn room_ms(
        self,
        present: Option<&Counter>,
        last: Option<&Counter>,
        units: u64,
    ) -> Option<u64> {
        let carry = last.map(|last| self.carry(last)).unwrap_or_default();
        let carried = carry.used.saturating_sub(carry.held);
        let (dates, gone, missing) = if carried >= units {
            let dates = last?.dates()?;
            (dates, dates.gone_by(self.now_ms), units)
        } else {
            (present?.dates()?, 0, units - carried)
        };
        let mut times = dates.units.iter().map(|(until_ms, _)| *until_ms);
        let dated = times.find(|at_ms| dates.gone_by(*at_ms) >= gone.saturating_add(missing));
        dated.or((carried >= units).then(|| dates.until_ms()))
    }

    /// One counter that has both windows of a rolling limit, and when its next unit leaves the span.
    /// Its rows are sums, so they are not the totals that a node knows.
    pub(super) fn last_span<'c>(
        self,
        present: Option<&Counter>,
        last: Option<&Counter>,
    ) -> Option<(Cow<'c, Counter>, u64)> {
        let span_ms = present.or(last)?.dates()?.span_ms;
        let unseen = present.and_then(|present| self.unseen_last(present.identity()));
        let last = last.or(unseen.as_ref());
        let carry = last.map(|last| self.carry(last)).unwrap_or_default();
        let mut whole = match (present, last) {
            (Some(present), _) => present.clone(),
            (None, Some(last)) if carry.used > 0 => {
                let id = last.window.saturating_add(1);
                Counter::new(last.identity(), id, 0)
                    .with_dates(Dates::of(Window::Rolling(span_ms), id))
            }
            (None, _) => return None,
        };
        whole.used = self.stored(&whole).saturating_add(carry.used);
        if let Some((last, dates)) = last.and_then(|last| Some((last, last.dates()?))) {
            whole.generation = whole.generation.saturating_add(last.generation);
            for row in self.rows(last, dates.until_ms()) {
                let rest = self.rest(last, dates, &row);
                if rest.held > 0 || rest.lost > 0 {
                    // A stored row takes the place of the one that the node's allowance implies.
                    let implied = self
                        .implied(&whole, 0)
                        .find(|implied| implied.node == row.node);
                    whole.used = whole
                        .used
                        .saturating_add(implied.map_or(0, |implied| implied.out));
                    let known = whole.row(row.node).copied().or(implied);
                    let known = known.unwrap_or(HolderTotals::new(row.node, row.session));
                    whole.put(HolderTotals {
                        out: known.out.saturating_add(rest.held),
                        lost: known.lost.saturating_add(rest.lost),
                        ..known
                    });
                }
            }
        }
        let unreported_ms = Window::Rolling(span_ms).counts_until_ms(self.now_ms);
        let room_ms = self.room_ms(present, last, 1).unwrap_or(unreported_ms);
        Some((Cow::Owned(whole), room_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Window = Window::Rolling(60_000);

    /// Checks every history of three calls in which one or two are refunded. A call is made in one
    /// of four seconds, and is reported up to two seconds later.
    #[test]
    fn a_refund_makes_no_other_call_leave_the_span_early_and_none_much_later() {
        let timings = (0..4).flat_map(|made| (0..3).map(move |delay| (made, made + delay)));
        let timings: Vec<(u64, u64)> = timings.collect();
        for number in 0..timings.len().pow(3) {
            let timing = |place: u32| timings[number / timings.len().pow(place) % timings.len()];
            let mut calls = [0, 1, 2].map(timing);
            calls.sort_by_key(|(_, reported)| *reported);
            for refunded in [&[0][..], &[1], &[2], &[0, 1], &[1, 0], &[2, 0], &[1, 2]] {
                for too_early_s in 0..4 {
                    check(calls, refunded, too_early_s);
                }
            }
        }
    }

    fn check(calls: [(u64, u64); 3], refunded: &[usize], too_early_s: u64) {
        let mut dates = Dates::of(WINDOW, 0).unwrap();
        for (_, reported_s) in calls {
            dates.add(1, reported_s * 1_000);
        }
        for call in refunded {
            let charged_ms = calls[*call].0.saturating_sub(too_early_s) * 1_000;
            dates.remove(1, Some(charged_ms), 10_000);
        }
        let kept = (0..3).filter(|call| !refunded.contains(call));
        let made_by = |s: u64| kept.clone().filter(|call| calls[*call].0 <= s).count() as u64;
        for second in 0..4 {
            let gone = |s: u64| dates.gone_by(WINDOW.counts_until_ms(s * 1_000));
            assert!(gone(second) <= made_by(second), "{calls:?} {refunded:?}");
            // A call inherits only the date of a refunded one that was made before its own report.
            let latest_s = second + 2 + (2 + too_early_s) * refunded.len() as u64;
            assert!(gone(latest_s) >= made_by(second), "{calls:?} {refunded:?}");
        }
    }

    #[test]
    fn a_refund_of_a_unit_without_a_date_leaves_the_dates_of_a_window_that_has_ended() {
        let mut dates = Dates::of(WINDOW, 0).unwrap();
        dates.add(2, 1_000);
        dates.remove(1, Some(59_500), 61_000);
        assert_eq!(dates.gone_by(62_000), 2);
    }
}
