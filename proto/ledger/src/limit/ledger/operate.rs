//! Commands of operators: counters and the clock.

use super::{
    ALLOWANCE_RULES, Ledger, Refusal, SESSIONS_SKIPPED, UPKEEP_RULES, UsedUp,
    counter::{Counter, HolderTotals},
    rolling::Places,
    table::{EntryIndex, Table},
};
use crate::{
    faulty::planted,
    id::NodeId,
    limit::{CounterKey, Identity},
};
use std::{collections::BTreeSet, sync::Arc};

impl Ledger {
    /// Credits what ended sessions held of a counter in its present window and had not reported as spent, and returns
    /// the number of units. The nodes may have spent them after their last report: up to that much more than `max` may
    /// then be charged.
    pub fn credit(&mut self, key: CounterKey) -> Result<u128, Refusal> {
        let places = self.places_to_change(key)?;
        Ok(places.map(|place| u128::from(self.credit_one(place))).sum())
    }

    fn credit_one(&mut self, place: EntryIndex) -> u64 {
        let allowed = self.store_implied(place);
        let nodes = &self.nodes;
        let credits_spent = planted!(self, CreditOfSpent);
        self.counters.edit(place, |counter| {
            let mut lost = 0u64;
            counter.retain(|row| {
                let is_lost = nodes.is_lost(row.session);
                let units = match is_lost && credits_spent {
                    true => row.out,
                    false => row.lost_with(nodes),
                };
                lost = lost
                    .saturating_add(std::mem::take(&mut row.lost))
                    .saturating_add(units);
                !is_lost || clear_if_allowed(row, &allowed)
            });
            if lost > 0 {
                counter.used = counter.used.saturating_sub(lost);
                counter.generation = counter.generation.saturating_add(1);
            }
            lost
        })
    }

    /// Forgets what was spent or lost of a counter. What live sessions have not reported as spent
    /// stays deducted, because they can still spend it. Before version 7 of the rules it does not.
    pub fn reset(&mut self, key: CounterKey) -> Result<(), Refusal> {
        for place in self.places_to_change(key)? {
            self.reset_one(place);
        }
        Ok(())
    }

    fn reset_one(&mut self, place: EntryIndex) {
        let allowed = self.store_implied(place);
        let nodes = &self.nodes;
        let keeps_held = self.rules >= ALLOWANCE_RULES && !planted!(self, ResetForgetsHeld);
        self.counters.edit(place, |counter| {
            counter.retain(|row| {
                row.lost = 0;
                nodes.is_live(row.session) || clear_if_allowed(row, &allowed)
            });
            let held = counter.rows().map(|row| row.out.saturating_sub(row.spent));
            let held = held.fold(0, u64::saturating_add);
            counter.used = if keeps_held { held } else { 0 };
            counter.generation = counter.generation.saturating_add(1);
            if let Some(dates) = counter.dates_mut() {
                dates.clear();
            }
        });
    }

    /// A counter's present window, and the last one if its limit is rolling.
    fn places_to_change(
        &self,
        key: CounterKey,
    ) -> Result<impl Iterator<Item = EntryIndex> + use<>, Refusal> {
        let Places { present, last } = self.places(key);
        present.or(last).ok_or(Refusal::UnknownCounter)?;
        Ok(present.into_iter().chain(last))
    }

    /// Stores the rows that allowances imply, so that an operator's change covers them. Returns the
    /// nodes that have an allowance of the counter.
    fn store_implied(&mut self, place: EntryIndex) -> Vec<NodeId> {
        let (counter, end_ms) = self.counters.at(place);
        let allowances = self.allowances.of((end_ms, counter.identity()));
        let allowed = allowances.iter().map(|allowance| allowance.node).collect();
        let implied: Vec<HolderTotals> = self.deductions().implied(counter, end_ms).collect();
        self.counters.edit(place, |counter| {
            for row in implied {
                counter.used = counter.used.saturating_add(row.out);
                counter.put(row);
            }
        });
        allowed
    }

    /// Opens the windows that count as used up: of these limits, or of all. Each counter goes on
    /// from its known count, so what was charged after that count may be charged again.
    pub fn open_windows(&mut self, limits: Option<&[Identity]>) -> Result<(), Refusal> {
        if limits.is_none() {
            self.used_up_ms = None;
        }
        Arc::make_mut(&mut self.limits).open(limits)
    }

    /// The windows that count as used up; `None` if there are none at present.
    pub fn used_up(&self) -> Option<UsedUp> {
        let until_ms = self.used_up_ms?;
        let present = self.used_up_ends_ms();
        let (limits, end_ms) = present.fold((0, 0), |(limits, last), end_ms| {
            (limits + 1, end_ms.max(last))
        });
        (limits > 0).then_some(UsedUp {
            until_ms,
            limits,
            end_ms,
        })
    }

    /// The end of each present window that counts as used up.
    pub(super) fn used_up_ends_ms(&self) -> impl Iterator<Item = u64> {
        self.limits.iter().filter_map(|(_, limit)| {
            let window = limit.window.id(self.now_ms);
            let counts = limit.active_max != u64::MAX && limit.retired_ms.is_none();
            let is_used_up = counts && limit.counts_as_used_up(window, self.used_up_ms);
            let carries = limit.counts_as_used_up(window.saturating_add(1), self.used_up_ms);
            let carries = carries && limit.window.span_ms().is_some();
            is_used_up.then(|| {
                limit
                    .window
                    .bounds_ms(window.saturating_add(carries.into()))
                    .1
            })
        })
    }

    /// Sets the clock, even back. If it goes back, every session ends, and every window that began before the former
    /// time counts as used up.
    pub fn set_clock(&mut self, now_ms: u64) {
        if now_ms >= self.now_ms {
            self.advance(now_ms);
            return;
        }
        let former_ms = self.now_ms;
        self.now_ms = now_ms;
        self.mark_used_up(former_ms);
        if self.rules < UPKEEP_RULES {
            self.groups = Table::new(now_ms);
            return self.replace_counters(|_| None);
        }
        // The counter of a window that has not begun any more would block its key.
        let limits = self.limits.clone();
        self.replace_counters(|counter| {
            let limit = limits.get(counter.identity())?;
            (counter.window <= limit.window.id(now_ms)).then(|| counter.used_up())
        });
        // The keys of such a window go with its counters, or each would count twice when it
        // returns.
        let mut ends = BTreeSet::new();
        for (_, until_ms, counter) in self.counters.freeze().iter() {
            let limit = limits.get(counter.identity());
            ends.extend(limit.map(|limit| limit.window.bounds_ms(counter.window).1));
            ends.insert(until_ms);
        }
        let groups = std::mem::replace(&mut self.groups, Table::new(now_ms)).freeze();
        for (key, end_ms, keys) in groups.iter().filter(|group| ends.contains(&group.1)) {
            self.groups.insert(key, end_ms, *keys);
        }
    }

    /// For a ledger that may have lost its newest commands (`recover --force`, `restore`): every session ends, and
    /// every window that has begun by this time counts as used up.
    pub fn recover_used_up(&mut self, now_ms: u64) {
        self.advance(now_ms);
        self.mark_used_up(self.now_ms);
        self.replace_counters(|counter| Some(counter.used_up()));
        self.nodes.skip(SESSIONS_SKIPPED);
    }

    /// Marks every window that began by this time as used up, also for counters that the ledger
    /// does not know.
    fn mark_used_up(&mut self, until_ms: u64) {
        self.used_up_ms = self.used_up_ms.max(Some(until_ms));
        self.nodes.end_all();
        Arc::make_mut(&mut self.limits).undefine_all(self.now_ms);
        self.allowances = Arc::default();
    }

    /// Begins the table of counters anew at the present time, with what `keep` returns for each.
    fn replace_counters(&mut self, keep: impl Fn(&Counter) -> Option<Counter>) {
        let former = std::mem::replace(&mut self.counters, Table::new(self.now_ms)).freeze();
        self.counted.clear();
        for (key, end_ms, counter) in former.iter() {
            // A counter without a `max` never counts as used up.
            let limit = self.limits.get(counter.identity());
            if limit.is_none_or(|limit| limit.active_max != u64::MAX)
                && let Some(kept) = keep(counter)
            {
                self.counted.insert((end_ms, kept.identity()));
                self.counters.insert(key, end_ms, kept);
            }
        }
    }
}

/// Empties the row of an ended session, and returns whether it must stay: without a row, its node's
/// allowance would be implied again.
fn clear_if_allowed(row: &mut HolderTotals, allowed: &[NodeId]) -> bool {
    *row = HolderTotals::new(row.node, row.session);
    allowed.contains(&row.node)
}
