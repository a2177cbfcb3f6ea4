//! The ledger: which node was granted how much of a counter's window (docs/src/limits.md).
//!
//! ```text
//! OpenSession ► nodes ── session ──┐        Define ► limits (the smallest `max` of the voters is active)
//! LeaseBatch, Lease, Return ► lease.rs ─► counters: used units, and what each node holds
//! Allow, Release ► allowances ─────┤        deductions.rs adds the two up, and rolling.rs the carry
//! CloseSession, ExpireSession ─────┘        Credit, Reset, OpenWindows, SetClock ► operate.rs
//! ```
//!
//! A pure state machine: equal commands in equal order produce equal states. It uses integers and checked arithmetic,
//! no clock, and no map whose order could matter. Nothing panics: a command that cannot be carried out is refused with
//! a [`Refusal`]. Only the ledger writes `granted_total`, only the holder writes `returned_total`; both are absolute
//! and only grow within a window. Commands may therefore be lost, repeated and reordered, and no table of seen commands
//! is needed.

mod allowances;
mod counter;
mod deductions;
mod departed;
mod dump;
mod lease;
mod limits;
mod nodes;
mod operate;
mod rest;
mod rolling;
mod share;
mod show;
mod table;
mod types;
mod variants;

pub use dump::{Frozen, LoadError, Record};
pub use types::*;

use super::CounterKey;
use crate::{digest::Digest, id::NodeId};
use allowances::{AllowanceTable, WindowKey};
use counter::Counter;
use limits::LedgerLimits;
use nodes::{Nodes, OpenedSession, SessionState};
use std::{collections::BTreeSet, sync::Arc};
use table::{Keys, Table};

/// A limit that no session defines any more is kept at least this long: calls that were evaluated with the former view
/// still need it.
pub const RETIRED_MS: u64 = 60_000;

/// How many expired counters each batch frees, and each command that creates one.
const SWEPT_PER_BATCH: usize = 256;
const SWEPT_PER_COUNTER: usize = 4;

/// Used units of a window that may have been used up and of which nothing else is known: more than any `max`, even
/// after everything that can be granted has been returned. A counter stores this number less the
/// units that it is known to have used, so anything above half of it marks such a window.
const USED_UP: u64 = u64::MAX;

/// Session numbers that are skipped when the newest ones may have been lost.
const SESSIONS_SKIPPED: u64 = 1 << 32;

/// The ledger. Cloning it copies everything; [`Ledger::freeze`] is cheap.
#[derive(Clone, Debug)]
pub struct Ledger {
    bounds: Bounds,
    now_ms: u64,
    /// Windows that began by this time and that the ledger does not know count as used up.
    used_up_ms: Option<u64>,
    nodes: Nodes,
    limits: Arc<LedgerLimits>,
    counters: Table<Counter>,
    groups: Table<Keys>,
    allowances: Arc<AllowanceTable>,
    /// The windows that have a counter. This follows from `counters`, and is not stored.
    counted: BTreeSet<WindowKey>,
    /// The version of the rules. It is not part of the state: each batch sets it.
    rules: u32,
    #[cfg(feature = "faults")]
    faults: crate::faults::Faults,
}

impl Ledger {
    pub fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            now_ms: 0,
            used_up_ms: None,
            nodes: Nodes::default(),
            limits: Arc::default(),
            counters: Table::new(0),
            groups: Table::new(0),
            allowances: Arc::default(),
            counted: BTreeSet::new(),
            rules: CHECKED_RULES,
            #[cfg(feature = "faults")]
            faults: crate::faults::Faults::default(),
        }
    }

    /// Plants faults, for tests.
    #[cfg(feature = "faults")]
    pub fn with_faults(mut self, faults: crate::faults::Faults) -> Self {
        self.faults = faults;
        self
    }

    /// Applies the following commands by this version of the rules.
    pub fn set_rules(&mut self, version: u32) {
        self.rules = version;
    }

    /// Advances the time, as each batch does; it never goes back.
    pub fn advance(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        self.counters.expire(self.now_ms);
        self.groups.expire(self.now_ms);
        AllowanceTable::expire(&mut self.allowances, self.now_ms);
        while (self.counted.first()).is_some_and(|(end_ms, _)| *end_ms <= self.now_ms) {
            self.counted.pop_first();
        }
        self.sweep(SWEPT_PER_BATCH);
    }

    /// Frees at most this many expired counters. The replies to commands do not depend on it.
    pub fn sweep(&mut self, most: usize) {
        self.counters.sweep(most);
        self.groups.sweep(most);
    }

    /// The replicated time, milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// When the next window ends that has a counter or counts as used up.
    pub fn next_end_ms(&self) -> Option<u64> {
        let tables = [self.counters.next_end_ms(), self.groups.next_end_ms()];
        tables
            .into_iter()
            .flatten()
            .chain(self.used_up_ends_ms())
            .min()
    }

    /// The number of counters whose window is not over.
    pub fn counters(&self) -> usize {
        self.counters.len()
    }

    /// The number of limits that are defined or were until recently.
    pub fn limits(&self) -> usize {
        self.limits.len()
    }

    /// Opens a node's session. Repeating it with the same nonce changes nothing. A greater nonce replaces the session,
    /// whose leases are lost until their windows end. A smaller nonce is refused, and so is that of a session that has
    /// ended: the node must choose a greater one. `secret_check` must equal that of every other live session.
    pub fn open_session(
        &mut self,
        node: NodeId,
        nonce: u64,
        secret_check: u64,
        rules_max: u32,
    ) -> Result<NodeSession, Refusal> {
        if node == NodeId(0) {
            return Err(Refusal::Overflow);
        }
        #[cfg(feature = "faults")]
        if self.faults.has(crate::faults::Fault::SessionReused)
            && let Some(session) = self.session_of(node)
        {
            return Ok(session);
        }
        let nodes_max = self.bounds.nodes_max;
        match self
            .nodes
            .open_session(node, nonce, secret_check, rules_max, nodes_max)?
        {
            OpenedSession::Known(session) => Ok(session),
            OpenedSession::New(session, slot) => {
                Arc::make_mut(&mut self.limits).undefine(slot, self.now_ms);
                Ok(session)
            }
        }
    }

    /// Marks the session of a lease client: the limits that it defines bind only the client itself.
    pub fn set_client(&mut self, session: NodeSession) {
        let node = self.node_of(session).and_then(|id| self.nodes.node(id));
        if let Some(slot) = node.map(|node| node.slot) {
            Arc::make_mut(&mut self.limits).set_client(slot, self.now_ms);
        }
    }

    /// Defines limits of a view, either all of this piece or none. Pieces of a revision older than the session's newest
    /// change nothing. With the `last` piece, the limits that the session did not name in this revision are no longer
    /// defined by it; more pieces of the same revision may follow.
    pub fn define(
        &mut self,
        session: NodeSession,
        revision: u64,
        definitions: &[Definition],
        last: bool,
    ) -> Result<(), Refusal> {
        let id = self.nodes.check_session(session)?;
        let node = self.nodes.node_mut(id).ok_or(Refusal::UnknownSession)?;
        if revision < node.revision {
            return Ok(());
        }
        let limits = Arc::make_mut(&mut self.limits);
        limits.check(definitions, self.bounds.limits_max, self.now_ms)?;
        if revision > node.revision {
            (node.revision, node.whole) = (revision, false);
            limits.begin(node.slot);
        }
        for definition in definitions {
            limits.define(node.slot, definition, !node.whole);
        }
        if last && !node.whole {
            node.whole = true;
            limits.finish(node.slot, self.now_ms);
        }
        Ok(())
    }

    /// Closes a session that has returned everything that it did not spend. That includes the
    /// counters that have drawn on its allowances, so these are released.
    pub fn close_session(&mut self, session: NodeSession) -> Result<(), Refusal> {
        let node = self.nodes.check_session(session)?;
        self.credit_rests(session, node);
        self.release_all(session);
        self.end(session, SessionState::Ended, false);
        Ok(())
    }

    /// Ends the session of a node that stopped responding: what it holds is lost until the windows end, or until it is
    /// credited.
    pub fn expire_session(&mut self, session: NodeSession) {
        self.end(session, SessionState::Ended, true);
    }

    /// Ends a removed node's session and forgets the node. [`Ledger::fold_removed`] should follow.
    pub fn remove_node(&mut self, node: NodeId) {
        if let Some(session) = self.session_of(node) {
            self.expire_session(session);
        }
        self.nodes.remove(node);
    }

    fn end(&mut self, session: NodeSession, state: SessionState, is_lost: bool) {
        if let Some(slot) = self.nodes.end(session, state, is_lost) {
            Arc::make_mut(&mut self.limits).undefine(slot, self.now_ms);
        }
    }

    /// The session's node, if the session is current and not quarantined.
    pub fn node_of(&self, session: NodeSession) -> Option<NodeId> {
        self.nodes.check_session(session).ok()
    }

    /// A node's current session, if it is not quarantined.
    pub fn session_of(&self, node: NodeId) -> Option<NodeSession> {
        let node = self.nodes.node(node)?;
        (node.state == SessionState::Live).then_some(node.session)
    }

    /// The highest rules version that the node announced when it opened its newest session.
    pub fn rules_max_of(&self, node: NodeId) -> Option<u32> {
        self.nodes.node(node).map(|node| node.rules_max)
    }

    /// Units used in a counter's present window: spent, or held by nodes.
    pub fn used(&self, key: CounterKey) -> u128 {
        self.shown(key).map_or(0, |(counter, end_ms)| {
            self.deductions().tally(&counter, end_ms, None).used.into()
        })
    }

    /// Equal for equal states, however they were reached. It does not read every counter.
    pub fn hash(&self) -> u64 {
        Digest::new("ledger")
            .word(self.now_ms)
            .word(self.used_up_ms.is_some().into())
            .word(self.used_up_ms.unwrap_or_default())
            .word(self.nodes.last_session())
            .word(self.nodes.digest())
            .word(self.limits.sum())
            .word(self.counters.sum().wrapping_add(self.allowances.sum()))
            .word(self.groups.sum())
            .finish()
    }
}

#[cfg(test)]
mod tests;
