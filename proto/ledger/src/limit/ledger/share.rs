//! How much of a counter a node is leased beyond what a waiting call needs. No choice here can exceed
//! `max`: it decides only how often calls wait, and how often quota is recalled.

use super::{FLEET_RULES, Ledger, deductions::Tally, limits::LedgerLimit};

impl Ledger {
    /// The most that a node may hold ahead of its calls. `spent` is what it has lately spent of the
    /// counter, and `waiting` what a waiting call needs.
    pub(super) fn ahead_likely(
        &self,
        limit: &LedgerLimit,
        max: u64,
        spent: u64,
        waiting: u64,
    ) -> u64 {
        if self.rules < FLEET_RULES {
            return u64::MAX;
        }
        // Every node of the fleet could hold this much, and half of `max` would still be left.
        let affordable = max / 2 / limit.nodes().max(1);
        // One stray call is no sign that another will follow.
        let by_use = spent.saturating_add(waiting).div_ceil(2).min(spent);
        affordable.max(by_use)
    }

    /// A node's part of what is available. `own` is what it holds unspent.
    pub(super) fn part(&self, tally: Tally, available: u64, own: u64, is_rolling: bool) -> u64 {
        let unspent = available.saturating_add(own).saturating_add(tally.held);
        let sharers = tally.others.saturating_add(1);
        if self.rules >= FLEET_RULES {
            // The nodes that use the counter are filled up to an equal part. Those that only have
            // an allowance may never see its caller.
            let unspent = unspent.saturating_sub(tally.unused_units);
            let users = sharers.saturating_sub(tally.unused_allowances).max(1);
            unspent.div_ceil(users).saturating_sub(own)
        } else if is_rolling {
            (unspent / sharers).saturating_sub(own)
        } else {
            available / sharers.saturating_mul(2)
        }
    }
}
