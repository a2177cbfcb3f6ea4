//! The members, join tokens, and Raft's configuration.

use super::fnv;
use crate::{
    codec,
    membership::{Configuration, LEARNERS_MAX, VOTERS_MAX},
    wire::CONSOLE_RULES,
};
use proto_ledger::command::{Member, MemberRefusal, NodeId, Role};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const MEMBERS_MAX: usize = 1_024;
/// Most former members whose ids are remembered. Beyond them one makes room; before version 5 of the rules no node
/// can join.
const REMOVED_MAX: usize = 65_536;
/// Most unused tokens.
const TOKENS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 64;
/// Longest address: a host name and a port.
const ADDRESS_BYTES_MAX: usize = 260;

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberEntry {
    /// Its name for people.
    pub name: String,
    /// `host:port`; empty for a lease client.
    pub address: String,
    /// The role that it has or will get.
    pub role: Role,
    /// Whether this voter is being removed.
    pub leaving: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Members {
    version: u64,
    present: BTreeMap<NodeId, MemberEntry>,
    removed: BTreeSet<NodeId>,
    tokens: BTreeMap<[u8; 32], Token>,
    configuration: Configuration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Token {
    role: Role,
    expires_ms: u64,
}

impl Members {
    /// The members of a cluster with one voter.
    pub(super) fn new_cluster(node: NodeId, name: &str, address: &str) -> Self {
        let entry = MemberEntry {
            name: name.to_owned(),
            address: address.to_owned(),
            role: Role::Voter,
            leaving: false,
        };
        let mut first = Self {
            version: 1,
            present: BTreeMap::from([(node, entry)]),
            ..Self::default()
        };
        first.set_configuration(Configuration {
            voters: BTreeSet::from([node]),
            ..Configuration::default()
        });
        first
    }

    /// The members of a new cluster that replaces this one. All former ids stay blocked, unless they would soon keep
    /// nodes from joining: the new CA excludes those nodes anyway.
    pub(super) fn into_new_cluster(self, node: NodeId, name: &str, address: &str) -> Self {
        let mut first = Self::new_cluster(node, name, address);
        first.version = self.version + 1;
        if self.removed.len() < REMOVED_MAX / 2 {
            first.removed = self.removed;
        }
        first.removed.extend(self.present.into_keys());
        first.removed.remove(&node);
        first
    }

    /// Applies a change. Returns the node that was removed for good, if any.
    pub(super) fn apply(
        &mut self,
        change: &Member,
        now_ms: u64,
        rules: u32,
    ) -> Result<Option<NodeId>, MemberRefusal> {
        self.tokens.retain(|_, token| token.expires_ms > now_ms);
        // A node whose id is forgotten is still no member: it is rejected, only not told why.
        while rules >= CONSOLE_RULES && self.removed.len() >= REMOVED_MAX {
            self.removed.pop_first();
        }
        match change {
            Member::Token {
                hash,
                role,
                expires_ms,
            } => {
                if self.tokens.len() >= TOKENS_MAX && !self.tokens.contains_key(hash) {
                    return Err(MemberRefusal::TokensFull);
                }
                let (role, expires_ms) = (*role, *expires_ms);
                self.tokens.insert(*hash, Token { role, expires_ms });
                Ok(None)
            }
            Member::Join {
                token,
                node,
                name,
                address,
                role,
            } => {
                let entry = MemberEntry {
                    name: name.clone(),
                    address: address.clone(),
                    role: *role,
                    leaving: false,
                };
                self.join(*token, *node, entry).map(|()| None)
            }
            Member::Address { node, address } => {
                let entry = self.present.get_mut(node).ok_or(MemberRefusal::Unknown)?;
                check_address(address, entry.role)?;
                if entry.address != *address {
                    entry.address.clone_from(address);
                    self.version += 1;
                }
                Ok(None)
            }
            Member::Remove { node } => self.remove(*node),
            Member::CancelRemoval { nodes } => self.cancel_removal(nodes).map(|()| None),
        }
    }

    fn join(
        &mut self,
        token: Option<[u8; 32]>,
        node: NodeId,
        entry: MemberEntry,
    ) -> Result<(), MemberRefusal> {
        if self.present.get(&node) == Some(&entry) {
            return Ok(());
        }
        let hash = token.ok_or(MemberRefusal::Token)?;
        let known = self.tokens.get(&hash).ok_or(MemberRefusal::Token)?;
        if known.role != entry.role {
            return Err(MemberRefusal::Token);
        }
        if entry.name.is_empty() || entry.name.len() > NAME_BYTES_MAX {
            return Err(MemberRefusal::Name);
        }
        check_address(&entry.address, entry.role)?;
        if node == NodeId(0) || self.removed.contains(&node) || self.present.contains_key(&node) {
            return Err(MemberRefusal::Used);
        }
        let voters = self
            .present
            .values()
            .filter(|e| e.role == Role::Voter)
            .count();
        let has_room = self.present.len() < MEMBERS_MAX
            && self.removed.len() < REMOVED_MAX
            && (entry.role == Role::Client || voters < VOTERS_MAX + LEARNERS_MAX);
        if !has_room {
            return Err(MemberRefusal::Full);
        }
        self.tokens.remove(&hash);
        self.present.insert(node, entry);
        self.version += 1;
        Ok(())
    }

    /// Removes a node that is not in Raft's configuration at once. For any other, this must be applied twice: first it
    /// marks the node as leaving, and when Raft has removed the node it completes the removal. The leader proposes the
    /// second one only when it knows that Raft's change is committed, so a node that applies it knows for good that the
    /// removed node is no longer needed.
    fn remove(&mut self, node: NodeId) -> Result<Option<NodeId>, MemberRefusal> {
        if self.removed.contains(&node) {
            return Ok(None);
        }
        let stays = |other: &NodeId| {
            *other != node && self.present.get(other).is_some_and(|entry| !entry.leaving)
        };
        let remains = self.configuration.voters.iter().any(stays);
        let entry = self.present.get_mut(&node).ok_or(MemberRefusal::Unknown)?;
        if !self.configuration.contains(node) {
            self.present.remove(&node);
            self.removed.insert(node);
            self.version += 1;
            return Ok(Some(node));
        }
        if self.configuration.voters.contains(&node) && !remains {
            return Err(MemberRefusal::LastVoter);
        }
        if !entry.leaving {
            entry.leaving = true;
            self.version += 1;
        }
        Ok(None)
    }

    /// A node that is not leaving stays anyway, so a repetition changes nothing.
    fn cancel_removal(&mut self, nodes: &[NodeId]) -> Result<(), MemberRefusal> {
        let Configuration {
            voters, learners, ..
        } = &self.configuration;
        for node in nodes {
            match self.present.get(node) {
                Some(entry) if !entry.leaving => {}
                Some(_) if voters.contains(node) || learners.contains(node) => {}
                None if !self.removed.contains(node) => return Err(MemberRefusal::Unknown),
                Some(_) | None => return Err(MemberRefusal::TooLate),
            }
        }
        for (node, entry) in &mut self.present {
            if entry.leaving && nodes.contains(node) {
                entry.leaving = false;
                self.version += 1;
            }
        }
        Ok(())
    }

    pub(super) fn set_configuration(&mut self, configuration: Configuration) {
        self.version += 1;
        self.configuration = configuration;
    }

    pub(super) fn configuration(&self) -> &Configuration {
        &self.configuration
    }
    pub(super) fn get(&self, node: NodeId) -> Option<&MemberEntry> {
        self.present.get(&node)
    }
    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeId, &MemberEntry)> {
        self.present.iter().map(|(node, entry)| (*node, entry))
    }
    /// Hashes of unused tokens. Some may have expired.
    pub(super) fn tokens(&self) -> impl Iterator<Item = &[u8; 32]> {
        self.tokens.keys()
    }
    pub(super) fn version(&self) -> u64 {
        self.version
    }
    pub(super) fn is_removed(&self, node: NodeId) -> bool {
        self.removed.contains(&node)
    }

    /// Equal for equal members.
    pub(super) fn hash(&self) -> u64 {
        // The tables are bounded and contain plain values, so encoding cannot fail.
        codec::encode(self, usize::MAX).map_or(0, |bytes| fnv(&bytes))
    }
}

fn check_address(address: &str, role: Role) -> Result<(), MemberRefusal> {
    let is_missing = address.is_empty() && role == Role::Voter;
    if is_missing || address.len() > ADDRESS_BYTES_MAX {
        return Err(MemberRefusal::Name);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_can_join_a_new_cluster_whose_predecessor_had_removed_too_many() {
        let mut full = Members::new_cluster(NodeId(1), "a", "a:1");
        full.removed = (10..).take(REMOVED_MAX).map(NodeId).collect();
        let join = |members: &mut Members| {
            let (role, expires_ms) = (Role::Client, 1);
            members.tokens.insert([1; 32], Token { role, expires_ms });
            let entry = MemberEntry {
                name: "c".into(),
                address: String::new(),
                role,
                leaving: false,
            };
            members.join(Some([1; 32]), NodeId(3), entry)
        };
        assert_eq!(join(&mut full), Err(MemberRefusal::Full));
        for (rules, joined) in [(4, Err(MemberRefusal::Full)), (5, Ok(()))] {
            let mut members = full.clone();
            let _ = members.apply(&Member::Remove { node: NodeId(2) }, 0, rules);
            assert_eq!(join(&mut members), joined);
        }
        assert_eq!(
            join(&mut full.into_new_cluster(NodeId(2), "b", "b:1")),
            Ok(())
        );
    }
}
