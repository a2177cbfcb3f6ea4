//! Which limits are defined, by which nodes, and with which `max`.
//!
//! The smallest `max` of the voters applies to every node. That of a lease client binds only the client itself.
//!
//! Nearly all sessions define a limit alike. A limit therefore keeps one set of nodes for each `max`.

use super::{
    CONFLICT_SOURCES_MAX, CONFLICTS_MAX, Definition, RETIRED_MS, Refusal, UPKEEP_RULES, USED_UP,
    counter::Counter,
};
use crate::{
    digest::Digest,
    limit::{Identity, Window, amount::UNITS_MAX},
};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// A set of nodes, by their slots. The last word is never zero, so that equal sets are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeSet(SmallVec<u64, 2>);

impl NodeSet {
    pub(super) fn has(&self, slot: u16) -> bool {
        let word = self.0.get(usize::from(slot / 64));
        word.is_some_and(|word| word & 1 << (slot % 64) != 0)
    }
    pub(super) fn set(&mut self, slot: u16) {
        let at = usize::from(slot / 64);
        if self.0.len() <= at {
            self.0.resize(at + 1, 0);
        }
        self.0[at] |= 1 << (slot % 64);
    }
    pub(super) fn clear(&mut self, slot: u16) {
        if let Some(word) = self.0.get_mut(usize::from(slot / 64)) {
            *word &= !(1 << (slot % 64));
        }
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
    fn len(&self) -> u64 {
        self.0.iter().map(|word| u64::from(word.count_ones())).sum()
    }
    pub(super) fn iter(&self) -> impl Iterator<Item = u16> {
        let slots = 0..self.0.len().saturating_mul(64);
        slots
            .map_while(|slot| u16::try_from(slot).ok())
            .filter(|slot| self.has(*slot))
    }
    fn is_subset(&self, other: &Self) -> bool {
        let mut words = self.0.iter().enumerate();
        words.all(|(at, word)| word & !other.0.get(at).copied().unwrap_or(0) == 0)
    }
    fn digest(&self, digest: Digest) -> Digest {
        let length = digest.word(self.0.len() as u64);
        self.0
            .iter()
            .fold(length, |digest, word| digest.word(*word))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LedgerLimit {
    pub(super) window: Window,
    /// By `max`, the smallest first.
    pub(super) sources: SmallVec<(u64, NodeSet), 1>,
    /// Nodes that have named it in a view that is not complete yet.
    pub(super) named: NodeSet,
    /// Grows when the active `max` rises.
    pub(super) generation: u64,
    /// Since when no node defines it.
    pub(super) retired_ms: Option<u64>,
    /// The smallest `max` of the voters, or of the lease clients if no voter defines the limit. If no node defines it any
    /// more, the last one remains.
    pub(super) active_max: u64,
    /// An operator opened the windows that would count as used up.
    pub(super) is_opened: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct LedgerLimits {
    limits: BTreeMap<Identity, LedgerLimit>,
    /// Lease clients with a live session.
    clients: NodeSet,
    sum: u64,
}

impl LedgerLimits {
    pub(super) fn len(&self) -> usize {
        self.limits.len()
    }

    pub(super) fn get(&self, identity: Identity) -> Option<&LedgerLimit> {
        self.limits.get(&identity)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Identity, &LedgerLimit)> {
        self.limits.iter()
    }

    /// Units used in a counter's window: its known count if the window counted as used up and was
    /// opened.
    pub(super) fn used(&self, counter: &Counter, used_up_ms: Option<u64>, rules: u32) -> u64 {
        if counter.used <= USED_UP / 2 {
            return counter.used;
        }
        let is_unknown = match self.get(counter.identity()) {
            Some(limit) => limit.counts_as_used_up(counter.window, used_up_ms),
            None => used_up_ms.is_some(),
        };
        match (is_unknown, rules >= UPKEEP_RULES) {
            (true, true) => USED_UP,
            (true, false) => counter.used,
            (false, true) => USED_UP - counter.used,
            (false, false) => 0,
        }
    }

    pub(super) fn clients(&self) -> &NodeSet {
        &self.clients
    }

    pub(super) fn sum(&self) -> u64 {
        if self.clients.is_empty() {
            return self.sum;
        }
        let clients = self.clients.digest(Digest::new("clients"));
        self.sum.wrapping_add(clients.finish())
    }

    /// Checks whether these limits can be defined. If the table is nearly full, limits that no node defines are removed
    /// first.
    pub(super) fn check(
        &mut self,
        definitions: &[Definition],
        limits_max: usize,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        if self.limits.len().saturating_add(definitions.len()) > limits_max {
            self.forget_retired(now_ms);
        }
        let mut new = BTreeMap::new();
        for definition in definitions {
            let window = definition.window;
            if let Window::Duration(ms) | Window::Rolling(ms) = window {
                Window::duration(ms).map_err(|_| Refusal::Overflow)?;
            }
            if definition.max > UNITS_MAX && definition.max != u64::MAX {
                return Err(Refusal::Overflow);
            }
            let known = match self.limits.get(&definition.identity) {
                Some(known) => known.window,
                None => *new.entry(definition.identity).or_insert(window),
            };
            if known != window {
                return Err(Refusal::Conflict);
            }
        }
        if self.limits.len().saturating_add(new.len()) > limits_max {
            return Err(Refusal::LimitsFull);
        }
        Ok(())
    }

    /// The definitions of this node no longer bind others.
    pub(super) fn set_client(&mut self, slot: u16, now_ms: u64) {
        if !self.clients.has(slot) {
            self.clients.set(slot);
            self.edit(
                |limit| limit.has(slot),
                |limit, clients| limit.update_active_max(clients, now_ms),
            );
        }
    }

    /// Records a node's definition. `named`: the node's view is not complete yet.
    pub(super) fn define(&mut self, slot: u16, definition: &Definition, named: bool) {
        let limit = self
            .limits
            .entry(definition.identity)
            .or_insert_with(|| LedgerLimit::new(definition.window));
        let before = limit.digest_if_known(definition.identity);
        limit.withdraw(slot);
        let at = limit
            .sources
            .partition_point(|(max, _)| *max < definition.max);
        match limit.sources.get_mut(at) {
            Some((max, nodes)) if *max == definition.max => nodes.set(slot),
            _ => {
                let mut nodes = NodeSet::default();
                nodes.set(slot);
                limit.sources.insert(at, (definition.max, nodes));
            }
        }
        if named {
            limit.named.set(slot);
        }
        limit.update_active_max(&self.clients, 0);
        let after = limit.digest(definition.identity);
        self.sum = self.sum.wrapping_sub(before).wrapping_add(after);
    }

    /// A node begins to define a view.
    pub(super) fn begin(&mut self, slot: u16) {
        self.edit(
            |limit| limit.named.has(slot),
            |limit, _| limit.named.clear(slot),
        );
    }

    /// A node's view is complete: it no longer defines what it did not name.
    pub(super) fn finish(&mut self, slot: u16, now_ms: u64) {
        self.edit(
            |limit| limit.named.has(slot) || limit.has(slot),
            |limit, clients| {
                if !limit.named.has(slot) {
                    limit.withdraw(slot);
                    limit.update_active_max(clients, now_ms);
                }
                limit.named.clear(slot);
            },
        );
        self.forget_retired(now_ms);
    }

    /// The node's session ended: it defines nothing any more.
    pub(super) fn undefine(&mut self, slot: u16, now_ms: u64) {
        self.clients.clear(slot);
        self.edit(
            |limit| limit.named.has(slot) || limit.has(slot),
            |limit, clients| {
                limit.named.clear(slot);
                limit.withdraw(slot);
                limit.update_active_max(clients, now_ms);
            },
        );
    }

    /// All sessions ended, and the clock may have gone back.
    pub(super) fn undefine_all(&mut self, now_ms: u64) {
        self.clients = NodeSet::default();
        self.edit(
            |_| true,
            |limit, clients| {
                limit.named = NodeSet::default();
                limit.sources.clear();
                limit.update_active_max(clients, now_ms);
                limit.retired_ms = limit.retired_ms.map(|at| at.min(now_ms));
                limit.is_opened = false;
            },
        );
    }

    /// Opens the windows of these limits that count as used up. `None`: all windows were opened.
    pub(super) fn open(&mut self, which: Option<&[Identity]>) -> Result<(), Refusal> {
        let which: Option<BTreeSet<&Identity>> = which.map(|which| which.iter().collect());
        let is_unknown = |identity: &&Identity| !self.limits.contains_key(identity);
        if which.iter().flatten().any(is_unknown) {
            return Err(Refusal::Undefined);
        }
        let sum = &mut self.sum;
        for (identity, limit) in &mut self.limits {
            if which.as_ref().is_none_or(|which| which.contains(identity)) {
                *sum = sum.wrapping_sub(limit.digest(*identity));
                limit.is_opened = which.is_some();
                // Refusals that nodes remember are out of date.
                limit.generation = limit.generation.saturating_add(1);
                *sum = sum.wrapping_add(limit.digest(*identity));
            }
        }
        Ok(())
    }

    /// All counters of a limit have more left, so refusals that nodes remember are out of date.
    pub(super) fn renew(&mut self, identity: Identity) {
        if let Some(limit) = self.limits.get_mut(&identity) {
            self.sum = self.sum.wrapping_sub(limit.digest(identity));
            limit.generation = limit.generation.saturating_add(1);
            self.sum = self.sum.wrapping_add(limit.digest(identity));
        }
    }

    /// Removes limits that no node has defined for [`RETIRED_MS`].
    fn forget_retired(&mut self, now_ms: u64) {
        let sum = &mut self.sum;
        self.limits.retain(|identity, limit| {
            let keeps = limit
                .retired_ms
                .is_none_or(|at| at.saturating_add(RETIRED_MS) > now_ms);
            if !keeps {
                *sum = sum.wrapping_sub(limit.digest(*identity));
            }
            keeps
        });
    }

    fn edit(
        &mut self,
        which: impl Fn(&LedgerLimit) -> bool,
        change: impl Fn(&mut LedgerLimit, &NodeSet),
    ) {
        for (identity, limit) in &mut self.limits {
            if which(limit) {
                let before = limit.digest(*identity);
                change(limit, &self.clients);
                let after = limit.digest(*identity);
                self.sum = self.sum.wrapping_sub(before).wrapping_add(after);
            }
        }
    }

    /// Limits that nodes define differently, each with up to two nodes for every `max`.
    pub(super) fn conflicts(&self) -> Vec<(Identity, Vec<(u16, u64)>)> {
        self.limits
            .iter()
            .filter(|(_, limit)| limit.sources.len() > 1)
            .take(CONFLICTS_MAX)
            .map(|(identity, limit)| {
                let sources = limit
                    .sources
                    .iter()
                    .flat_map(|(max, nodes)| nodes.iter().take(2).map(|slot| (slot, *max)));
                (*identity, sources.take(CONFLICT_SOURCES_MAX).collect())
            })
            .collect()
    }

    /// Restores the lease clients from a snapshot.
    pub(super) fn restore_clients(&mut self, clients: NodeSet) {
        self.clients = clients;
    }

    /// Adds a limit from a snapshot; returns `false` if it is there already.
    pub(super) fn restore(&mut self, identity: Identity, limit: LedgerLimit) -> bool {
        self.sum = self.sum.wrapping_add(limit.digest(identity));
        self.limits.insert(identity, limit).is_none()
    }

    /// Restores that a limit's windows were opened; returns `false` if the limit is not known.
    pub(super) fn restore_opened(&mut self, identity: Identity) -> bool {
        let Some(limit) = self.limits.get_mut(&identity) else {
            return false;
        };
        self.sum = self.sum.wrapping_sub(limit.digest(identity));
        limit.is_opened = true;
        self.sum = self.sum.wrapping_add(limit.digest(identity));
        true
    }
}

impl LedgerLimit {
    /// How many nodes define it.
    pub(super) fn nodes(&self) -> u64 {
        self.sources.iter().map(|(_, nodes)| nodes.len()).sum()
    }

    fn new(window: Window) -> Self {
        Self {
            window,
            sources: SmallVec::new(),
            named: NodeSet::default(),
            generation: 0,
            retired_ms: None,
            active_max: 0,
            is_opened: false,
        }
    }

    /// Whether the window had begun by `used_up_ms` and was not opened since. A rolling limit would
    /// carry such a window into the next one.
    pub(super) fn counts_as_used_up(&self, window: u64, used_up_ms: Option<u64>) -> bool {
        let window = window.saturating_sub(self.window.span_ms().is_some().into());
        !self.is_opened && used_up_ms.is_some_and(|until_ms| window <= self.window.id(until_ms))
    }

    /// The `max` for a node: a lease client may define a smaller one than the active one.
    pub(super) fn max_for(&self, slot: u16) -> u64 {
        let own = self.sources.iter().find(|(_, nodes)| nodes.has(slot));
        own.map_or(self.active_max, |(own, _)| self.active_max.min(*own))
    }

    /// The groups of nodes that define a larger `max` than the active one.
    pub(super) fn overruled(&self) -> impl Iterator<Item = &NodeSet> {
        let larger = self
            .sources
            .iter()
            .filter(|(max, _)| *max > self.active_max);
        larger.map(|(_, nodes)| nodes)
    }

    pub(super) fn has(&self, slot: u16) -> bool {
        self.sources.iter().any(|(_, nodes)| nodes.has(slot))
    }

    fn withdraw(&mut self, slot: u16) {
        for (_, nodes) in &mut self.sources {
            nodes.clear(slot);
        }
        self.sources.retain(|(_, nodes)| !nodes.is_empty());
    }

    fn update_active_max(&mut self, clients: &NodeSet, now_ms: u64) {
        let mut sources = self.sources.iter();
        let by_voter = sources.find(|(_, nodes)| !nodes.is_subset(clients));
        match by_voter.or(self.sources.first()) {
            Some((max, _)) => {
                if *max > self.active_max {
                    self.generation = self.generation.saturating_add(1);
                }
                self.active_max = *max;
                self.retired_ms = None;
            }
            // The last `max` stays active until the limit is removed.
            None => self.retired_ms = self.retired_ms.or(Some(now_ms)),
        }
    }

    /// 0 for a new limit: it is not part of the sum yet.
    fn digest_if_known(&self, identity: Identity) -> u64 {
        if self.sources.is_empty() && self.retired_ms.is_none() {
            0
        } else {
            self.digest(identity)
        }
    }

    fn digest(&self, identity: Identity) -> u64 {
        let (window, ms) = match self.window {
            Window::Duration(ms) => (0, ms),
            Window::Week => (1, 0),
            Window::Month => (2, 0),
            Window::Rolling(ms) => (3, ms),
        };
        let digest = Digest::new("limit")
            .wide(identity.0)
            .word(window)
            .word(ms)
            .word(self.generation)
            .word(self.retired_ms.is_some().into())
            .word(self.retired_ms.unwrap_or_default())
            .word(self.active_max)
            .word(self.sources.len() as u64);
        // Without opened windows the digest is that of version 2 of the rules.
        let digest = match self.is_opened {
            true => digest.word(1),
            false => digest,
        };
        let digest = self.named.digest(digest);
        let sources = self.sources.iter();
        sources
            .fold(digest, |digest, (max, nodes)| {
                nodes.digest(digest.word(*max))
            })
            .finish()
    }
}
