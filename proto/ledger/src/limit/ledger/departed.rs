//! Keeps counters small while nodes come and go: what removed nodes have used is one row.

use super::{
    Ledger, NodeSession, REMOVED_NODES, UPKEEP_RULES,
    counter::{Counter, HolderTotals},
};
use crate::{faulty::planted, id::NodeId, limit::CounterKey};

impl Ledger {
    /// Folds the rows of removed nodes into the row [`REMOVED_NODES`] of each counter. No sum
    /// changes. This reads every counter, so one call should follow any number of removals.
    pub fn fold_removed(&mut self) {
        if self.rules < UPKEEP_RULES {
            return;
        }
        let removed: Vec<(CounterKey, Vec<NodeId>)> = (self.counters.freeze().iter())
            .map(|(key, end_ms, counter)| (key, self.removed_holders(counter, end_ms)))
            .filter(|(_, nodes)| !nodes.is_empty())
            .collect();
        let forgets_spent = planted!(self, RemovedNodesForgotten);
        for (key, removed) in removed {
            let Some(place) = self.counters.find(key) else {
                continue;
            };
            let nodes = &self.nodes;
            self.counters.edit(place, |counter| {
                let empty = HolderTotals::new(REMOVED_NODES, NodeSession(0));
                let mut sum = counter.row(REMOVED_NODES).copied().unwrap_or(empty);
                for row in removed.iter().filter_map(|node| counter.row(*node)) {
                    let lost = row.lost_with(nodes);
                    sum.out = sum.out.saturating_add(row.out - lost);
                    sum.lost = sum.lost.saturating_add(row.lost).saturating_add(lost);
                }
                sum.spent = sum.out;
                if forgets_spent {
                    counter.used = counter.used.saturating_sub(sum.out);
                }
                counter.retain(|row| !removed.contains(&row.node));
                counter.put(sum);
            });
        }
    }

    /// A node with an allowance keeps its row, without which the allowance would count again. Only
    /// short windows have allowances.
    fn removed_holders(&self, counter: &Counter, end_ms: u64) -> Vec<NodeId> {
        let window = (end_ms, counter.identity());
        let holders = counter.rows().map(|row| row.node);
        holders
            .filter(|node| *node != REMOVED_NODES && self.nodes.node(*node).is_none())
            .filter(|node| self.allowances.of_node(window, *node).is_none())
            .collect()
    }
}
