//! Counters that are leased under several variants of one limit, each with its own `max`.
//!
//! A counter belongs to the variant of its latest lease, and keeps its count when that changes. So
//! one caller can have a higher `max` for a while, and still has one counter.

use super::{CHECKED_RULES, Ledger, USED_UP, table::EntryIndex};
use crate::limit::{CounterKey, Identity};

impl Ledger {
    /// The counter of a key, if it belongs to another variant of this limit.
    pub(super) fn counter_of_other_variant(
        &self,
        key: CounterKey,
        identity: Identity,
    ) -> Option<EntryIndex> {
        if self.rules < CHECKED_RULES {
            return None;
        }
        let place = self.counters.find(key)?;
        let present = self.counters.at(place).0.identity();
        (present != identity && present.family() == identity.family()).then_some(place)
    }

    /// Lets a counter belong to this variant. It stays where it is unless both have the same fixed
    /// window and no allowances, which are deducted from the counters of one identity.
    pub(super) fn move_to_variant(&mut self, key: CounterKey, identity: Identity) {
        let place = self.counter_of_other_variant(key, identity);
        let Some((place, limit)) = place.zip(self.limits.get(identity)) else {
            return;
        };
        let (counter, until_ms) = self.counters.at(place);
        let former = counter.identity();
        let has_allowances = |identity| !self.allowances.of((until_ms, identity)).is_empty();
        if counter.dates().is_some()
            || limit.window.until_ms(counter.window) != until_ms
            || has_allowances(former)
            || has_allowances(identity)
        {
            return;
        }
        // A reply has the sum of the counter's generation and its limit's, which must not fall.
        let left_behind = self.limits.get(former).map_or(0, |own| own.generation);
        self.counters.edit(place, |counter| {
            counter.set_identity(identity);
            counter.generation = counter
                .generation
                .saturating_add(left_behind.saturating_add(1));
        });
        self.counted.insert((until_ms, identity));
    }

    /// What a reset would make a counter forget, if that is anything: all but what live sessions
    /// hold. Of a window that counts as used up, this is the known count.
    pub(super) fn spent_of(&self, key: CounterKey) -> Option<u64> {
        let (counter, _) = self.counters.at(self.counters.find(key)?);
        let live = counter.rows().filter(|row| self.nodes.is_live(row.session));
        let held = live.map(|row| row.out.saturating_sub(row.spent));
        let known = counter.used.min(USED_UP - counter.used);
        let spent = known.saturating_sub(held.fold(0, u64::saturating_add));
        (spent > 0).then_some(spent)
    }
}
