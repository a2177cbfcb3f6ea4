//! The nodes that have left the cluster. Their audit trails went with them, and one that was removed while it could not be
//! heard may still serve the grants in its files.

use super::fnv;
use crate::{codec, wire::Departure};
use proto_ledger::id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Most departures that are remembered. Beyond them the oldest goes, and one that may still serve goes last.
const DEPARTURES_MAX: usize = 4_096;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Departures {
    /// The members that have closed their last session, as a node does when it stops in order.
    stopped: BTreeSet<NodeId>,
    left: BTreeMap<NodeId, Departure>,
}

impl Departures {
    pub(super) fn note_session(&mut self, node: NodeId, is_open: bool) {
        match is_open {
            true => self.stopped.remove(&node),
            false => self.stopped.insert(node),
        };
    }

    pub(super) fn record(&mut self, node: NodeId, name: &str, is_heard: bool, now_ms: u64) {
        let may_serve = !self.stopped.remove(&node) && !is_heard;
        // A removal is requested again until it is complete, and a node that has heard of it falls silent meanwhile.
        let may_serve = may_serve && self.left.get(&node).is_none_or(|known| known.may_serve);
        self.left.insert(
            node,
            Departure {
                node,
                name: name.to_owned(),
                removed_ms: now_ms,
                may_serve,
            },
        );
        let oldest = self
            .left
            .values()
            .min_by_key(|known| (known.may_serve, known.removed_ms));
        if let Some(node) = oldest
            .map(|known| known.node)
            .filter(|_| self.left.len() > DEPARTURES_MAX)
        {
            self.left.remove(&node);
        }
    }

    /// Drops the records of nodes that stay. A later removal must find out anew whether it is heard.
    pub(super) fn cancel(&mut self, nodes: &[NodeId]) {
        self.left.retain(|node, _| !nodes.contains(node));
    }

    /// Notes that the nodes which `has_stopped` picks no longer run.
    pub(super) fn forget(&mut self, has_stopped: impl Fn(&Departure) -> bool) {
        self.left
            .values_mut()
            .for_each(|known| known.may_serve &= !has_stopped(known));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Departure> {
        self.left.values()
    }

    /// 0 without any, as in a release that has no such table.
    pub(super) fn hash(&self) -> u64 {
        let encoded = codec::encode(self, usize::MAX)
            .ok()
            .filter(|_| *self != Self::default());
        encoded.map_or(0, |bytes| fnv(&bytes))
    }
}
