//! The members of the cluster, and what they may do.

use proto_ledger::command::{NodeId, Role};
use std::collections::{BTreeMap, BTreeSet};

/// The members as this node knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// Present members. Learners count as voters.
    pub nodes: BTreeMap<NodeId, Peer>,
    /// Removed nodes, as far as known. They are refused whatever their certificate says. Nodes that disappear from
    /// `nodes` are remembered as removed in any case.
    pub removed: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its name for people; empty if it is not known yet.
    pub name: String,
    /// `host:port`; empty for a lease client.
    pub address: String,
    pub role: Role,
}

/// Most removed nodes that are remembered.
const REMOVED_MAX: usize = 65_536;

/// The present and removed members.
#[derive(Debug, Default)]
pub(super) struct MemberTable {
    present: BTreeMap<NodeId, Peer>,
    removed: BTreeSet<NodeId>,
}

impl MemberTable {
    pub(super) fn set(&mut self, members: Members) {
        self.removed.extend(self.present.keys());
        self.removed.extend(members.removed);
        self.removed
            .retain(|node| !members.nodes.contains_key(node));
        while self.removed.len() > REMOVED_MAX {
            self.removed.pop_first();
        }
        self.present = members.nodes;
    }

    /// A node's name, or its id if that is not known.
    pub(super) fn name(&self, node: NodeId) -> String {
        let peer = self.present.get(&node);
        match peer.filter(|peer| !peer.name.is_empty()) {
            Some(peer) => peer.name.clone(),
            None => format!("{:016x}", node.0),
        }
    }

    /// Whether a node with a valid certificate may connect. Unknown nodes may: they may have joined while this node was
    /// behind, and the leader decides.
    pub(super) fn admits(&self, node: NodeId) -> bool {
        !self.removed.contains(&node)
    }

    /// Whether a node may send Raft messages. For an unknown node its certificate decides, because a voter that was
    /// away while the others were replaced can only learn of that from them.
    pub(super) fn votes(&self, node: NodeId, certified: Role) -> bool {
        let role = self.present.get(&node).map(|peer| peer.role);
        self.admits(node) && role.unwrap_or(certified) == Role::Voter
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_rules_and_the_certificate_speaks_only_for_the_unknown() {
        let peer = |role| Peer {
            name: String::new(),
            address: String::new(),
            role,
        };
        let members = |nodes: &[(u64, Role)], removed: &[u64]| Members {
            nodes: (nodes.iter())
                .map(|(node, role)| (NodeId(*node), peer(*role)))
                .collect(),
            removed: removed.iter().copied().map(NodeId).collect(),
        };
        let mut table = MemberTable::default();
        table.set(members(&[(1, Role::Voter), (2, Role::Client)], &[9]));
        for (node, certified, admitted, votes) in [
            (1, Role::Voter, true, true),
            (2, Role::Voter, true, false),
            (3, Role::Voter, true, true),
            (3, Role::Client, true, false),
            (9, Role::Voter, false, false),
        ] {
            assert_eq!(table.admits(NodeId(node)), admitted, "{node}");
            assert_eq!(table.votes(NodeId(node), certified), votes, "{node}");
        }
        table.set(members(&[(2, Role::Client)], &[]));
        assert!(!table.votes(NodeId(1), Role::Voter), "it was taken out");
        assert!(!table.admits(NodeId(9)), "it stays out");
    }
}
