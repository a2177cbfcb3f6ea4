//! Allowances: units of every counter of a limit that a node may spend in one window.
//!
//! An allowance is the first part of its session's `granted_total` in each counter. It becomes a
//! row of a counter when the node first tells the ledger about that counter. Until then it is
//! *implied*: `deductions.rs` counts it although the counter does not store it. Releasing an
//! allowance therefore takes one step, however many counters there are.
//!
//! The allowance of a rolling limit stays for a second window, as a part of the carry. Its node
//! releases it once its window is over, and says by that that it has reported all that it has spent.
//!
//! The proof for leases in docs/src/guarantee.md also covers an allowance, given these rules:
//!
//! 1. *It is granted while no counter of its window exists*, so nothing of it is leased. Each lease
//!    makes a counter, and what nodes have spent without a report comes from allowances, which the
//!    ledger still has. A node gets one for each window, however often it restarts, and all
//!    together are at most half of `max`.
//! 2. *The ledger fixes its units and names its window.* A node spends only those units, whatever
//!    its own policy says, and only while it is sure of the window. Otherwise it asks the ledger.
//! 3. *A node draws on it once for each counter.* Until the window ends, it remembers each counter
//!    whose part it has spent or returned. If it has no room for that, it gives up the allowance.
//! 4. *It is released only after everything that was spent from it is committed.* Otherwise it
//!    stays deducted.
//! 5. *A ledger that may have forgotten allowances*, after a restore, a recovery or a clock that
//!    was set back, counts half of the following window as used. A rolling limit does so one window
//!    later.
//!
//! The ledger enforces rules 1 and 5 itself. It sees no call, so it cannot prevent a breach of
//! rules 2 to 4, but the node's next report shows one: `lease.rs` then quarantines the session.

use super::{
    ALLOWANCE_LEAD_MS_MAX, ALLOWANCE_RULES, CHECKED_RULES, FLEET_RULES, Ledger, LimitWindow,
    NodeSession, ROLLING_RULES, Refusal, UPKEEP_RULES,
    counter::HolderTotals,
    limits::LedgerLimit,
    nodes::{Node, SessionState},
    table::Wide,
};
use crate::{
    digest::Digest,
    faulty::planted,
    id::NodeId,
    limit::{Identity, amount::whole_like},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Fewer nodes than this all ask for a window that has begun before it has a counter.
const LARGE_FLEET: u64 = 6;

/// One node's allowance for one window of one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GrantedAllowance {
    pub(super) node: NodeId,
    pub(super) session: NodeSession,
    /// A node whose share is 0 is recorded too, because it counts when the next window is shared.
    pub(super) units: u64,
    pub(super) is_released: bool,
    /// It is of a rolling limit, and its session has told the ledger nothing about any counter in
    /// its window. A snapshot says so by the kind of the record.
    #[serde(skip)]
    pub(super) is_unheard: bool,
}

/// When a window's units stop counting, replicated milliseconds since 1970, and its limit.
pub(super) type WindowKey = (u64, Identity);

/// The allowances of all windows that still count. Each window has at most one for each node.
#[derive(Clone, Debug, Default)]
pub(super) struct AllowanceTable {
    windows: BTreeMap<WindowKey, Vec<GrantedAllowance>>,
    count: usize,
    sum: u64,
}

impl GrantedAllowance {
    /// The row that this allowance stands for in a counter that has none of its node.
    pub(super) fn as_row(&self) -> HolderTotals {
        let row = HolderTotals::new(self.node, self.session);
        if self.is_released {
            // The units count as granted and returned, so that the session's totals never shrink.
            let returned = Wide(self.units.into());
            HolderTotals { returned, ..row }
        } else {
            let out = self.units;
            HolderTotals { out, ..row }
        }
    }

    fn digest(&self, (end_ms, identity): WindowKey) -> u64 {
        Digest::new("allowance")
            .word(end_ms)
            .wide(identity.0)
            .word(self.node.0)
            .word(self.session.0)
            .word(self.units)
            .word(u64::from(self.is_released) | u64::from(self.is_unheard) << 1)
            .finish()
    }
}

impl AllowanceTable {
    pub(super) fn of(&self, key: WindowKey) -> &[GrantedAllowance] {
        self.windows.get(&key).map_or(&[], Vec::as_slice)
    }

    pub(super) fn of_node(&self, key: WindowKey, node: NodeId) -> Option<GrantedAllowance> {
        let mut allowances = self.of(key).iter();
        allowances.find(|known| known.node == node).copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (WindowKey, GrantedAllowance)> {
        let windows = self.windows.iter();
        windows.flat_map(|(key, allowances)| allowances.iter().map(|one| (*key, *one)))
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// The sum of all digests. It is 0 without allowances, as in earlier versions of the rules.
    pub(super) fn sum(&self) -> u64 {
        self.sum
    }

    /// Adds an allowance, and returns the one of the same node that it replaces.
    pub(super) fn put(
        &mut self,
        key: WindowKey,
        allowance: GrantedAllowance,
    ) -> Option<GrantedAllowance> {
        let allowances = self.windows.entry(key).or_default();
        self.sum = self.sum.wrapping_add(allowance.digest(key));
        match allowances.binary_search_by_key(&allowance.node, |known| known.node) {
            Ok(at) => {
                let former = std::mem::replace(&mut allowances[at], allowance);
                self.sum = self.sum.wrapping_sub(former.digest(key));
                Some(former)
            }
            Err(at) => {
                allowances.insert(at, allowance);
                self.count += 1;
                None
            }
        }
    }

    /// Removes the windows that are over. A frozen copy is only duplicated if there are any.
    pub(super) fn expire(this: &mut Arc<Self>, now_ms: u64) {
        while (this.windows.keys().next()).is_some_and(|(end_ms, _)| *end_ms <= now_ms) {
            let this = Arc::make_mut(this);
            for (key, allowances) in this.windows.pop_first().into_iter() {
                this.count -= allowances.len();
                for allowance in allowances {
                    this.sum = this.sum.wrapping_sub(allowance.digest(key));
                }
            }
        }
    }
}

impl Ledger {
    /// Grants a session allowances, and returns the units of each. Repeating it changes nothing and
    /// has the same result, also once the window has begun.
    pub fn allow(
        &mut self,
        session: NodeSession,
        windows: &[LimitWindow],
    ) -> Result<Vec<u64>, Refusal> {
        let id = self.nodes.check_session(session)?;
        let node = *self.nodes.node(id).ok_or(Refusal::UnknownSession)?;
        let units = |window: &LimitWindow| {
            let others = self.fleet_of_begun_window(*window);
            let units = self.allow_one(&node, *window).unwrap_or(0);
            for other in others.iter().filter(|_| units > 0) {
                self.allow_one(other, *window);
            }
            units
        };
        Ok(windows.iter().map(units).collect())
    }

    /// The nodes that get an allowance together with the first that asks for a window that has begun.
    /// In a large fleet, the first counter is made before all have had a call, and none is granted
    /// after that. Each learns of its allowance when it asks, as after a lost response.
    fn fleet_of_begun_window(&self, wanted: LimitWindow) -> Vec<Node> {
        let is_first = |limit: &&LedgerLimit| {
            let key = (limit.window.until_ms(wanted.window), wanted.identity);
            // A node that never asks never releases either, so a rolling limit would carry its part.
            self.rules >= FLEET_RULES
                && limit.window.span_ms().is_none()
                && limit.nodes() >= LARGE_FLEET
                && limit.window.id(self.now_ms) == wanted.window
                && self.allowances.of(key).is_empty()
        };
        let Some(limit) = self.limits.get(wanted.identity).filter(is_first) else {
            return Vec::new();
        };
        let live = (self.nodes.iter()).filter(|node| node.state == SessionState::Live);
        live.filter(|node| limit.has(node.slot)).copied().collect()
    }

    /// The units that each session is still allowed in a window, for the simulator's accounts.
    #[cfg(feature = "faults")]
    pub fn allowed(&self, window: LimitWindow) -> Vec<(NodeSession, u64)> {
        let limit = self.limits.get(window.identity);
        let key = limit.map(|limit| (limit.window.until_ms(window.window), window.identity));
        let all = key.into_iter().flat_map(|key| self.allowances.of(key));
        let held = all.filter(|allowance| !allowance.is_released);
        held.map(|own| (own.session, own.units)).collect()
    }

    fn allow_one(&mut self, node: &Node, wanted: LimitWindow) -> Option<u64> {
        let limit = self.limits.get(wanted.identity)?;
        let is_rolling = limit.window.span_ms().is_some();
        if is_rolling && self.rules < UPKEEP_RULES {
            return None;
        }
        let start_ms = limit.window.bounds_ms(wanted.window).0;
        let key = (limit.window.until_ms(wanted.window), wanted.identity);
        let present = limit.window.id(self.now_ms);
        if is_rolling && wanted.window.checked_add(1) == Some(present) {
            return self.room_in_last_window(node, limit, wanted);
        }
        match self.allowances.of_node(key, node.id) {
            Some(own) if own.session == node.session => return Some(own.as_row().out),
            // A crash loses the allowance. Another one would let a node that crashes again and
            // again take the whole window.
            Some(former) if !former.is_released && !planted!(self, AllowanceForEachSession) => {
                return None;
            }
            _ => {}
        }
        // Each lease makes a counter, so a window without one has leased nothing of what is granted here.
        let is_untouched = self.rules.min(node.rules_max) >= ROLLING_RULES
            && !self.counted.contains(&key)
            || planted!(self, AllowanceForBegunWindow);
        let is_free = present.checked_add(1) == Some(wanted.window)
            || present == wanted.window && is_untouched;
        let may_allow = is_free
            && start_ms.saturating_sub(self.now_ms) <= ALLOWANCE_LEAD_MS_MAX
            && limit.window.is_short()
            && limit.has(node.slot)
            && !limit.counts_as_used_up(wanted.window.saturating_sub(1), self.used_up_ms)
            && self.allowances.len() < self.bounds.counters_max;
        if !may_allow {
            return None;
        }
        let max = limit.max_for(node.slot);
        let earlier_ms = limit.window.until_ms(wanted.window.saturating_sub(1));
        let sharers = self.sharers(limit, node.id, (earlier_ms, wanted.identity), key);
        let mut units = (max / 2 / sharers).min(limit.window.ahead_max(max));
        if !planted!(self, AllowancesBeyondHalf) {
            let granted = self.allowances.of(key).iter();
            let granted: u64 = granted.map(|allowance| allowance.as_row().out).sum();
            units = units.min((limit.active_max / 2).saturating_sub(granted));
        }
        let allowance = GrantedAllowance {
            node: node.id,
            session: node.session,
            units: whole_like(units, max),
            is_released: false,
            is_unheard: is_rolling && self.rules >= CHECKED_RULES,
        };
        Arc::make_mut(&mut self.allowances).put(key, allowance);
        Some(allowance.units)
    }

    /// How much a rolling limit's last window has left for a node in every counter: its allowance.
    /// If that window has no counter, all that it has spent came from allowances, and those of two
    /// windows together are at most `max`.
    fn room_in_last_window(
        &self,
        node: &Node,
        limit: &LedgerLimit,
        last: LimitWindow,
    ) -> Option<u64> {
        let key = (limit.window.until_ms(last.window), last.identity);
        let own = self.allowances.of_node(key, node.id);
        let own = own.filter(|own| own.session == node.session && own.units > 0);
        let is_unused = !self.counted.contains(&key) || planted!(self, UsedWindowHasRoom);
        let has_room = is_unused && !limit.counts_as_used_up(last.window, self.used_up_ms);
        own.map(|own| own.units)
            .or(has_room.then_some(limit.active_max))
    }

    /// How many nodes are expected to ask for the next window. They ask one by one, so those of the
    /// present window are counted, or, if there are none, all nodes that could ask.
    fn sharers(
        &self,
        limit: &LedgerLimit,
        asking: NodeId,
        present: WindowKey,
        next: WindowKey,
    ) -> u64 {
        let mut nodes = BTreeSet::from([asking]);
        let present = self.allowances.of(present);
        if present.is_empty() {
            let could_ask = |node: &&Node| {
                node.state == SessionState::Live
                    && node.rules_max >= ALLOWANCE_RULES
                    && limit.has(node.slot)
            };
            nodes.extend(self.nodes.iter().filter(could_ask).map(|node| node.id));
        }
        let known = present.iter().chain(self.allowances.of(next));
        let known = known.map(|allowance| allowance.node);
        nodes.extend(known.filter(|node| self.session_of(*node).is_some()));
        nodes.len() as u64
    }

    /// Ends allowances of a session. The node must have had the ledger record every counter that has
    /// drawn on them: those have rows of their own, and all others get the units back.
    ///
    /// The allowance of a rolling limit stays until its window has ended, because the node spends the
    /// next one on the strength of it. An earlier release is ignored. If it were refused, the node
    /// would repeat it until the window's end, without the reports that are due then.
    pub fn release(
        &mut self,
        session: NodeSession,
        windows: &[LimitWindow],
    ) -> Result<(), Refusal> {
        let node = self.nodes.check_session(session)?;
        for released in windows {
            let Some(limit) = self.limits.get(released.identity) else {
                continue;
            };
            let is_early = limit.window.span_ms().is_some()
                && self.now_ms < limit.window.bounds_ms(released.window).1;
            if is_early && self.rules >= CHECKED_RULES && !planted!(self, ReleasedEarly) {
                continue;
            }
            let key = (limit.window.until_ms(released.window), released.identity);
            let own = self.allowances.of_node(key, node);
            if let Some(own) = own.filter(|own| own.session == session) {
                self.release_one(key, own);
            }
        }
        Ok(())
    }

    pub(super) fn release_all(&mut self, session: NodeSession) {
        let own = (self.allowances.iter()).filter(|(_, allowance)| allowance.session == session);
        for (key, allowance) in own.collect::<Vec<_>>() {
            self.release_one(key, allowance);
        }
    }

    fn release_one(&mut self, key: WindowKey, allowance: GrantedAllowance) {
        if !allowance.is_released {
            let is_released = true;
            let released = GrantedAllowance {
                is_released,
                ..allowance
            };
            Arc::make_mut(&mut self.allowances).put(key, released);
            Arc::make_mut(&mut self.limits).renew(key.1);
        }
    }
}
