//! What is deducted from a counter: its stored rows, the allowances of nodes that have no row in it
//! yet, and what a recovery has left unknown. Leases, recalls and operators all read it here.

use super::{
    ALLOWANCE_RULES, Breakdown, Ledger, NodeSession, UPKEEP_RULES,
    allowances::AllowanceTable,
    counter::{Counter, HolderTotals},
    limits::LedgerLimits,
    nodes::Nodes,
    rolling::Dates,
};
use crate::id::NodeId;

/// The parts of a ledger, or of a frozen copy, that give a counter its meaning.
#[derive(Clone, Copy)]
pub(super) struct Deductions<'a> {
    pub(super) rules: u32,
    pub(super) now_ms: u64,
    pub(super) used_up_ms: Option<u64>,
    pub(super) nodes: &'a Nodes,
    pub(super) limits: &'a LedgerLimits,
    pub(super) allowances: &'a AllowanceTable,
}

/// The sums of a counter that concern one requester.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    /// Everything that cannot be leased.
    pub(super) used: u64,
    /// The part of `used` that other live sessions have not reported as spent.
    pub(super) held: u64,
    pub(super) lost: u64,
    /// How many other live sessions have units.
    pub(super) others: u64,
    /// How many of them have only an allowance that they are not known to have drawn on, and the
    /// part of `held` that these are.
    pub(super) unused_allowances: u64,
    pub(super) unused_units: u64,
}

impl Ledger {
    pub(super) fn deductions(&self) -> Deductions<'_> {
        let rules = self.rules;
        #[cfg(feature = "faults")]
        let rules = if (self.faults).has(crate::faults::Fault::ForgottenAllowancesIgnored) {
            ALLOWANCE_RULES - 1
        } else {
            rules
        };
        Deductions {
            rules,
            now_ms: self.now_ms,
            used_up_ms: self.used_up_ms,
            nodes: &self.nodes,
            limits: &self.limits,
            allowances: &self.allowances,
        }
    }
}

impl<'a> Deductions<'a> {
    /// The rows that allowances imply: one for each node that has an allowance and no stored row.
    pub(super) fn implied(
        self,
        counter: &'a Counter,
        end_ms: u64,
    ) -> impl Iterator<Item = HolderTotals> + 'a {
        let until_ms = counter.dates().map_or(end_ms, Dates::until_ms);
        let allowances = self.allowances.of((until_ms, counter.identity())).iter();
        allowances
            .filter(|allowance| allowance.units > 0 && counter.row(allowance.node).is_none())
            .map(|allowance| allowance.as_row())
    }

    /// The stored rows and the implied ones.
    pub(super) fn rows(
        self,
        counter: &'a Counter,
        end_ms: u64,
    ) -> impl Iterator<Item = HolderTotals> + 'a {
        counter.rows().copied().chain(self.implied(counter, end_ms))
    }

    /// The stored part of what is used: all but implied rows and [`Deductions::forgotten`].
    pub(super) fn stored(self, counter: &Counter) -> u64 {
        self.limits.used(counter, self.used_up_ms, self.rules)
    }

    /// A recovery forgets the allowances of the window after those that count as used up. Nodes may
    /// still spend them, and they are at most half of `max`. A rolling limit carries them into the
    /// window after that.
    pub(super) fn forgotten(self, counter: &Counter) -> u64 {
        let Some(until_ms) = self.used_up_ms.filter(|_| self.rules >= ALLOWANCE_RULES) else {
            return 0;
        };
        let limit = self.limits.get(counter.identity());
        let limit = limit.filter(|limit| {
            let is_rolling = limit.window.span_ms().is_some();
            let first_open = limit
                .window
                .id(until_ms)
                .checked_add(1 + u64::from(is_rolling));
            let has_allowances =
                limit.window.is_short() && (!is_rolling || self.rules >= UPKEEP_RULES);
            first_open == Some(counter.window)
                && has_allowances
                && !limit.is_opened
                && limit.active_max != u64::MAX
        });
        limit.map_or(0, |limit| limit.active_max / 2)
    }

    /// The sums of a counter, as they concern this node if one is named.
    pub(super) fn tally(self, counter: &Counter, end_ms: u64, requester: Option<NodeId>) -> Tally {
        let forgotten = self.forgotten(counter);
        let implied: u64 = self.implied(counter, end_ms).map(|row| row.out).sum();
        let mut tally = Tally {
            used: (self.stored(counter)).saturating_add(implied.saturating_add(forgotten)),
            lost: forgotten,
            ..Tally::default()
        };
        let stored = counter.rows().count();
        for (place, row) in self.rows(counter, end_ms).enumerate() {
            let lost = row.lost.saturating_add(row.lost_with(self.nodes));
            tally.lost = tally.lost.saturating_add(lost);
            if Some(row.node) != requester && row.out > 0 && self.nodes.is_live(row.session) {
                tally.others += 1;
                tally.held = tally.held.saturating_add(row.out.saturating_sub(row.spent));
                if place >= stored {
                    tally.unused_allowances += 1;
                    tally.unused_units += row.out;
                }
            }
        }
        tally
    }

    /// The row of a session, and the units of an allowance that storing it makes explicit. `None`
    /// in their place: the node has a stored row, or no allowance.
    pub(super) fn own_row(
        self,
        counter: &Counter,
        end_ms: u64,
        node: NodeId,
        session: NodeSession,
    ) -> (HolderTotals, Option<u64>) {
        let implied = self.implied(counter, end_ms).find(|row| row.node == node);
        let fresh = HolderTotals::new(node, session);
        let row = match counter.row(node).copied().or(implied) {
            Some(row) if row.session == session => row,
            // The row of the node's former session: what it held is lost if it ended without
            // returning it, otherwise everything was spent.
            Some(former) => HolderTotals {
                lost: former.lost.saturating_add(former.lost_with(self.nodes)),
                ..fresh
            },
            None => fresh,
        };
        (row, implied.map(|row| row.out))
    }
}

impl Tally {
    /// `used` is the total after the request, and `max` the one that binds the requester.
    pub(super) fn breakdown(self, used: u64, max: u64, spent_total: u64) -> Breakdown {
        let at_most = max.saturating_sub(used.saturating_sub(self.held));
        Breakdown {
            max,
            spent_total,
            silent: 0,
            held: at_most.saturating_sub(max.saturating_sub(used)),
            lost: self.lost.min(max),
        }
    }
}
