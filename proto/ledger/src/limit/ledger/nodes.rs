//! Nodes and their sessions: each node has one at a time. Sessions that ended without returning their units are
//! remembered.

use super::{NodeSession, Refusal};
use crate::{digest::Digest, id::NodeId};
use std::collections::{BTreeMap, HashMap};

/// Most such sessions that are remembered for each node. Older ones count as if they had returned everything.
const LOST_PER_NODE_MAX: usize = 16;
/// Most such sessions in all, including those of removed nodes.
const LOST_MAX: usize = 16_384;

/// The state of a node's newest session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum SessionState {
    Live,
    /// It claimed to return more than it was granted.
    Quarantined,
    Ended,
}

/// A node with its newest session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) nonce: u64,
    pub(super) session: NodeSession,
    pub(super) state: SessionState,
    /// Its index in the limits' sets of nodes.
    pub(super) slot: u16,
    pub(super) rules_max: u32,
    /// A hash of the secret with which the node hashes identities.
    pub(super) secret_check: u64,
    /// The newest view that the session began to define, and whether all of it has arrived.
    pub(super) revision: u64,
    pub(super) whole: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Nodes {
    nodes: BTreeMap<NodeId, Node>,
    live: HashMap<NodeSession, NodeId, foldhash::fast::RandomState>,
    lost: BTreeMap<NodeSession, NodeId>,
    last: u64,
}

/// The result of opening a session.
pub(super) enum OpenedSession {
    Known(NodeSession),
    /// A new session and the node's slot. The node's former session has ended.
    New(NodeSession, u16),
}

impl Nodes {
    pub(super) fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id)
    }

    pub(super) fn node_mut(&mut self, id: NodeId) -> Option<&mut Node> {
        self.nodes.get_mut(&id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    pub(super) fn lost(&self) -> impl Iterator<Item = (NodeSession, NodeId)> {
        self.lost.iter().map(|(session, node)| (*session, *node))
    }

    pub(super) fn last_session(&self) -> u64 {
        self.last
    }

    pub(super) fn is_live(&self, session: NodeSession) -> bool {
        self.live.contains_key(&session)
    }

    pub(super) fn is_lost(&self, session: NodeSession) -> bool {
        self.lost.contains_key(&session)
    }

    /// The node of a live session. All other sessions are refused.
    pub(super) fn check_session(&self, session: NodeSession) -> Result<NodeId, Refusal> {
        if let Some(node) = self.live.get(&session) {
            return Ok(*node);
        }
        let quarantined =
            |node: &Node| node.session == session && node.state == SessionState::Quarantined;
        if self.nodes.values().any(quarantined) {
            Err(Refusal::Quarantined)
        } else {
            Err(Refusal::UnknownSession)
        }
    }

    pub(super) fn open_session(
        &mut self,
        id: NodeId,
        nonce: u64,
        secret_check: u64,
        rules_max: u32,
        nodes_max: usize,
    ) -> Result<OpenedSession, Refusal> {
        let differs = |node: &Node| {
            node.id != id && node.state == SessionState::Live && node.secret_check != secret_check
        };
        if self.nodes.values().any(differs) {
            return Err(Refusal::Secret);
        }
        let known = self.nodes.get(&id).copied();
        let slot = match known {
            Some(known) if known.nonce == nonce => {
                return match known.state {
                    SessionState::Live => Ok(OpenedSession::Known(known.session)),
                    SessionState::Quarantined => Err(Refusal::Quarantined),
                    SessionState::Ended => Err(Refusal::UnknownSession),
                };
            }
            Some(known) if known.nonce > nonce => return Err(Refusal::UnknownSession),
            Some(known) => known.slot,
            None if self.nodes.len() >= nodes_max => return Err(Refusal::NodesFull),
            None => self.free_slot()?,
        };
        let last = self.last.checked_add(1).ok_or(Refusal::Overflow)?;
        if let Some(known) = known.filter(|known| known.state == SessionState::Live) {
            self.end_as_lost(known.session);
        }
        self.last = last;
        let session = NodeSession(last);
        self.live.insert(session, id);
        let node = Node {
            id,
            nonce,
            session,
            state: SessionState::Live,
            slot,
            rules_max,
            secret_check,
            revision: 0,
            whole: false,
        };
        self.nodes.insert(id, node);
        Ok(OpenedSession::New(session, slot))
    }

    /// Ends a live session, and returns its node's slot.
    pub(super) fn end(
        &mut self,
        session: NodeSession,
        state: SessionState,
        is_lost: bool,
    ) -> Option<u16> {
        let id = *self.live.get(&session)?;
        if is_lost {
            self.end_as_lost(session);
        }
        self.live.remove(&session);
        let node = self.nodes.get_mut(&id)?;
        node.state = state;
        Some(node.slot)
    }

    pub(super) fn remove(&mut self, id: NodeId) {
        self.nodes.remove(&id);
    }

    /// Ends every session, and forgets which ones were lost.
    pub(super) fn end_all(&mut self) {
        self.live.clear();
        self.lost.clear();
        for node in self.nodes.values_mut() {
            node.state = SessionState::Ended;
        }
    }

    /// Skips session numbers that may have been used in a part of the history that was lost.
    pub(super) fn skip(&mut self, sessions: u64) {
        self.last = self.last.saturating_add(sessions);
    }

    fn end_as_lost(&mut self, session: NodeSession) {
        let Some(node) = self.live.remove(&session) else {
            return;
        };
        self.lost.insert(session, node);
        let own: Vec<NodeSession> = self
            .lost
            .iter()
            .filter(|(_, of)| **of == node)
            .map(|(session, _)| *session)
            .collect();
        if own.len() > LOST_PER_NODE_MAX
            && let Some(oldest) = own.first()
        {
            self.lost.remove(oldest);
        } else if self.lost.len() > LOST_MAX {
            self.lost.pop_first();
        }
    }

    fn free_slot(&self) -> Result<u16, Refusal> {
        let mut taken: Vec<u16> = self.nodes.values().map(|node| node.slot).collect();
        taken.sort_unstable();
        let gap = taken
            .iter()
            .enumerate()
            .find(|(at, slot)| *at != usize::from(**slot))
            .map_or(taken.len(), |(at, _)| at);
        u16::try_from(gap).map_err(|_| Refusal::NodesFull)
    }

    /// Adds a node from a snapshot; returns `false` if it does not fit the others.
    pub(super) fn restore(&mut self, node: Node, nodes_max: usize) -> bool {
        let fits = node.id != NodeId(0)
            && self.nodes.len() < nodes_max
            && usize::from(node.slot) < nodes_max
            && node.session.0 <= self.last
            && self
                .nodes
                .values()
                .all(|other| other.slot != node.slot && other.session != node.session);
        if !fits || self.nodes.insert(node.id, node).is_some() {
            return false;
        }
        if node.state == SessionState::Live {
            self.live.insert(node.session, node.id);
        }
        true
    }

    /// Adds a lost session from a snapshot.
    pub(super) fn restore_lost(&mut self, session: NodeSession, node: NodeId) -> bool {
        session.0 <= self.last
            && self.lost.len() < LOST_MAX
            && !self.live.contains_key(&session)
            && self.lost.insert(session, node).is_none()
    }

    pub(super) fn digest(&self) -> u64 {
        let lost = self
            .lost
            .iter()
            .map(|(session, node)| Digest::new("lost").word(session.0).word(node.0).finish());
        self.nodes
            .values()
            .map(Node::digest)
            .chain(lost)
            .fold(0, u64::wrapping_add)
    }
}

impl Node {
    fn digest(&self) -> u64 {
        Digest::new("node")
            .word(self.id.0)
            .word(self.nonce)
            .word(self.session.0)
            .word(match self.state {
                SessionState::Live => 0,
                SessionState::Quarantined => 1,
                SessionState::Ended => 2,
            })
            .word(self.slot.into())
            .word(self.rules_max.into())
            .word(self.secret_check)
            .word(self.revision)
            .word(self.whole.into())
            .finish()
    }
}
