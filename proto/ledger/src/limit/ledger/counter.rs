//! A counter in its present window: how much each node was granted.

use super::{
    NodeSession, USED_UP,
    nodes::Nodes,
    rolling::Dates,
    table::{Value, Wide},
};
use crate::{
    digest::Digest,
    id::NodeId,
    limit::{CounterKey, Identity},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HolderTotals {
    pub(super) node: NodeId,
    /// The session to which `out` and `returned` belong.
    pub(super) session: NodeSession,
    /// Granted and not returned: spent or still held.
    pub(super) out: u64,
    /// The part of `out` that the session has reported as spent.
    pub(super) spent: u64,
    /// Held by former sessions of the node that ended without returning it.
    pub(super) lost: u64,
    pub(super) returned: Wide,
}

/// What only some counters have.
#[derive(Clone, Debug, Default)]
struct More {
    /// The totals of further nodes, sorted by node.
    rows: Vec<HolderTotals>,
    dates: Option<Box<Dates>>,
}

/// With its first holder inline, a counter takes 104 bytes.
#[derive(Clone, Debug)]
pub(super) struct Counter {
    identity: Wide,
    pub(super) window: u64,
    /// Granted and not returned, or the mark of a window that counts as [`USED_UP`].
    pub(super) used: u64,
    /// Grows with every credit.
    pub(super) generation: u64,
    /// Node 0, which does not exist, if there is none.
    first: HolderTotals,
    more: Option<Box<More>>,
}

impl Default for Counter {
    fn default() -> Self {
        Self::new(Identity(0), 0, 0)
    }
}

impl HolderTotals {
    const NONE: HolderTotals = HolderTotals::new(NodeId(0), NodeSession(0));

    pub(super) const fn new(node: NodeId, session: NodeSession) -> Self {
        Self {
            node,
            session,
            out: 0,
            spent: 0,
            lost: 0,
            returned: Wide(0),
        }
    }

    pub(super) fn granted(&self) -> u128 {
        let returned = self.returned.0;
        returned.saturating_add(self.out.into())
    }

    /// Units that the session held, and had not reported as spent, when it ended without returning them.
    pub(super) fn lost_with(&self, nodes: &Nodes) -> u64 {
        match nodes.is_lost(self.session) {
            true => self.out.saturating_sub(self.spent),
            false => 0,
        }
    }
}

impl Counter {
    pub(super) fn new(identity: Identity, window: u64, used: u64) -> Self {
        Self {
            identity: Wide(identity.0),
            window,
            used,
            generation: 0,
            first: HolderTotals::NONE,
            more: None,
        }
    }

    /// This counter in a window that counts as used up. It has no holders, and remembers its count.
    pub(super) fn used_up(&self) -> Self {
        let mark = self.used.max(USED_UP - self.used);
        Self::new(self.identity(), self.window, mark).with_dates(self.dates().cloned())
    }

    pub(super) fn identity(&self) -> Identity {
        Identity(self.identity.0)
    }

    pub(super) fn set_identity(&mut self, identity: Identity) {
        self.identity = Wide(identity.0);
    }

    pub(super) fn with_dates(mut self, dates: Option<Dates>) -> Self {
        if let Some(dates) = dates {
            self.more.get_or_insert_default().dates = Some(dates.into());
        }
        self
    }

    /// Only the counter of a rolling limit has them.
    pub(super) fn dates(&self) -> Option<&Dates> {
        self.more.as_ref()?.dates.as_deref()
    }

    pub(super) fn dates_mut(&mut self) -> Option<&mut Dates> {
        self.more.as_mut()?.dates.as_deref_mut()
    }

    /// Every node's totals, in no meaningful order.
    pub(super) fn rows(&self) -> impl Iterator<Item = &HolderTotals> {
        let first = (self.first.node != NodeId(0)).then_some(&self.first);
        first
            .into_iter()
            .chain(self.more.iter().flat_map(|more| &more.rows))
    }

    pub(super) fn row(&self, node: NodeId) -> Option<&HolderTotals> {
        if self.first.node == node {
            return Some(&self.first);
        }
        let rows = &self.more.as_ref()?.rows;
        let at = rows.binary_search_by_key(&node, |row| row.node).ok()?;
        rows.get(at)
    }

    /// Replaces a node's totals.
    pub(super) fn put(&mut self, row: HolderTotals) {
        let is_free = self.rows().next().is_none();
        if is_free || self.first.node == row.node {
            self.first = row;
            return;
        }
        let rows = &mut self.more.get_or_insert_default().rows;
        match rows.binary_search_by_key(&row.node, |row| row.node) {
            Ok(at) => rows[at] = row,
            Err(at) => {
                // Most counters have few holders: no more memory than needed.
                rows.reserve_exact(1);
                rows.insert(at, row);
            }
        }
    }

    /// Changes every node's totals, and removes those for which `change` returns `false`.
    pub(super) fn retain(&mut self, mut change: impl FnMut(&mut HolderTotals) -> bool) {
        if self.first.node != NodeId(0) && !change(&mut self.first) {
            self.first = HolderTotals::NONE;
        }
        if let Some(more) = &mut self.more {
            more.rows.retain_mut(change);
            if more.rows.is_empty() && more.dates.is_none() {
                self.more = None;
            }
        }
    }
}

impl Value for Counter {
    fn digest(&self, key: CounterKey, end_ms: u64) -> u64 {
        let own = Digest::new("counter")
            .wide(key.0)
            .wide(self.identity.0)
            .word(self.window)
            .word(end_ms)
            .word(self.used)
            .word(self.generation);
        let own = self
            .dates()
            .into_iter()
            .fold(own, |own, dates| dates.digest(own))
            .finish();
        // The counter is part of each row's digest: otherwise two counters could swap their rows unnoticed.
        self.rows().fold(own, |sum, row| {
            let digest = Digest::new("row")
                .word(own)
                .word(row.node.0)
                .word(row.session.0)
                .word(row.out)
                .word(row.lost)
                .wide(row.returned.0);
            // Without reports the digest is that of version 2 of the rules.
            let digest = match row.spent {
                0 => digest,
                spent => digest.word(spent),
            };
            sum.wrapping_add(digest.finish())
        })
    }
}
