//! The rest of a rolling limit's window: units that a node was granted, and has neither reported as
//! spent nor returned. The node may have spent them, so they are carried into the next window.
//!
//! The ledger stops counting a rest only where it knows better, which is in three cases:
//!
//! 1. *The node has released its allowance* after the window's end, and so has reported everything.
//! 2. *The node has closed its session*, which it does only after its last report. Its rest is
//!    credited at once, also in the present window.
//! 3. *The node's next allowance covers the rest.* Until the node tells the ledger anything about
//!    the present window, a counter takes of that allowance only what it has left of the last one.
//!    With two allowances of 3, the node can therefore spend 3 units in both windows together, and
//!    not 6. If every node crashes just after it has taken its next allowance, this is what leaves
//!    half of `max`. The node's first message about the present window ends the cover, before the
//!    ledger answers it, so the answer offers only what has room beside both.

use super::{
    CHECKED_RULES, Ledger, NodeSession,
    allowances::{GrantedAllowance, WindowKey},
    counter::{Counter, HolderTotals},
    deductions::Deductions,
    rolling::Dates,
    table::Wide,
};
use crate::{
    faulty::planted,
    id::NodeId,
    limit::{CounterKey, Identity},
};
use std::{collections::BTreeSet, sync::Arc};

/// Before [`CHECKED_RULES`], a running node's rest counts as lost this long after its window.
const CLOSING_MS: u64 = 2_000;

/// What has become of one node's rest.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rest {
    /// Its session runs, and has yet to report or to return these units.
    pub(super) held: u64,
    /// A session has ended without doing so.
    pub(super) lost: u64,
    /// These units are not carried.
    pub(super) dropped: u64,
}

impl Deductions<'_> {
    pub(super) fn rest(self, last: &Counter, dates: &Dates, row: &HolderTotals) -> Rest {
        let unreported = row.out.saturating_sub(row.spent);
        let mut rest = Rest {
            lost: row.lost,
            ..Rest::default()
        };
        let key = (dates.until_ms(), last.identity());
        let allowance = self.allowances.of_node(key, row.node);
        if allowance.is_some_and(|own| own.session == row.session && own.is_released) {
            rest.dropped = unreported;
            return rest;
        }
        let is_overdue =
            self.rules < CHECKED_RULES && self.now_ms >= dates.end_ms.saturating_add(CLOSING_MS);
        if !self.nodes.is_live(row.session) {
            rest.lost = rest.lost.saturating_add(row.lost_with(self.nodes));
        } else if is_overdue {
            rest.lost = rest.lost.saturating_add(unreported);
        } else {
            rest.held = unreported;
        }
        let next_key = (dates.next_until_ms(), last.identity());
        if let Some(own) = allowance
            && let Some(next) = self.allowances.of_node(next_key, row.node)
            && next.covers(&own)
        {
            let covered = if self.nodes.is_live(own.session) {
                &mut rest.held
            } else {
                &mut rest.lost
            };
            rest.dropped = next.units.min(*covered);
            *covered -= rest.dropped;
        }
        rest
    }
}

impl GrantedAllowance {
    /// Whether its node can spend of it only what it has left of the allowance before. A node
    /// without an earlier allowance may have been told that the whole last window has room.
    fn covers(&self, earlier: &Self) -> bool {
        let follows = earlier.session == self.session && earlier.units > 0;
        follows && self.is_unheard && !self.is_released && !earlier.is_released
    }
}

impl Ledger {
    /// A running node has sent a message about a limit's present window.
    pub(super) fn note_heard(&mut self, node: NodeId, identity: Identity) {
        let Some(window) = self.limits.get(identity).map(|limit| limit.window) else {
            return;
        };
        let key = (window.until_ms(window.id(self.now_ms)), identity);
        if let Some(own) = self.allowances.of_node(key, node)
            && own.is_unheard
            && self.nodes.is_live(own.session)
            && !planted!(self, HeardAllowanceCovers)
        {
            let heard = GrantedAllowance {
                is_unheard: false,
                ..own
            };
            Arc::make_mut(&mut self.allowances).put(key, heard);
        }
    }

    /// Credits the rests of a session that closes. The node cannot return them itself, because a
    /// counter knows only the part of an allowance that it has taken. If the session has an
    /// allowance of a rolling limit, this reads every counter.
    pub(super) fn credit_rests(&mut self, session: NodeSession, node: NodeId) {
        let is_rolling = |identity| {
            let limit = self.limits.get(identity);
            limit.is_some_and(|limit| limit.window.span_ms().is_some())
        };
        let windows: BTreeSet<WindowKey> = (self.allowances.iter())
            .filter(|(key, own)| own.session == session && !own.is_released && is_rolling(key.1))
            .map(|(key, _)| key)
            .collect();
        if windows.is_empty() || self.rules < CHECKED_RULES || planted!(self, ClosedRestKept) {
            return;
        }
        let rows: Vec<(CounterKey, HolderTotals)> = (self.counters.freeze().iter())
            .filter(|(_, until_ms, counter)| windows.contains(&(*until_ms, counter.identity())))
            .filter_map(|(key, _, counter)| Some((key, *counter.row(node)?)))
            .filter(|(_, row)| row.session == session && row.out > row.spent)
            .collect();
        for (key, row) in rows {
            let Some(place) = self.counters.find(key) else {
                continue;
            };
            let rest = row.out - row.spent;
            self.counters.edit(place, |counter| {
                counter.used = counter.used.saturating_sub(rest);
                counter.generation = counter.generation.saturating_add(1);
                counter.put(HolderTotals {
                    out: row.spent,
                    returned: Wide(row.returned.0.saturating_add(rest.into())),
                    ..row
                });
            });
        }
    }
}
