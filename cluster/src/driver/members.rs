//! The members of the cluster and their addresses, as this node knows them.
//!
//! A voter reads them from its machine. A lease client requests them when the leader's responses show a newer version.

use super::{Driver, Waiter};
use crate::{
    handle::{KnownMember, Shared},
    identity::Identity,
    machine::Machine,
    transport::{Members, Peer, Transport},
    wire::{MemberStatus, Operate, Request, Response},
};
use proto_ledger::{
    command::{NodeId, Role},
    time::Now,
};
use std::collections::{BTreeMap, BTreeSet};

/// Most removed nodes that are remembered.
const REMOVED_MAX: usize = 4_096;
/// Pause before a request without a response is repeated.
const RETRY_NS: u64 = 1_000_000_000;

pub(super) const WARN_NS: u64 = 60_000_000_000;

#[derive(Debug, Default)]
pub(crate) struct MemberList {
    pub(super) known: Members,
    /// The version of `known`; `None`: they come from the last run or are known to be outdated.
    pub(super) version: Option<u64>,
    /// The newest version that the leader announced.
    pub(super) latest_version: u64,
    /// A request for the members is outstanding.
    pub(super) is_requested: bool,
    pub(super) retry_ns: u64,
    /// When this voter may announce its address again.
    pub(super) address_ns: u64,
    /// When the next mistake in the setup of this node may be logged.
    pub(super) warned_ns: u64,
    /// Voters that refused this node's last connection.
    pub(super) rejecting: BTreeSet<NodeId>,
    /// Voters that are being removed, as far as this voter has applied. They may never learn of other removals.
    pub(super) leaving: BTreeSet<NodeId>,
}

impl MemberList {
    /// Starts with the voters known at the end of the last run.
    pub(super) fn begin(
        &mut self,
        identity: &Identity,
        transport: Option<&Transport>,
        shared: &Shared,
    ) {
        shared.voters.send_replace(identity.voters());
        for (node, address) in identity.voters() {
            let peer = Peer {
                name: String::new(),
                address,
                role: Role::Voter,
            };
            self.known.nodes.insert(node, peer);
        }
        if let Some(transport) = transport {
            transport.set_members(self.known.clone());
        }
    }

    pub(super) fn set_latest_version(&mut self, version: u64) {
        self.latest_version = version;
    }

    /// A node that is not known here leads, so the known members are outdated.
    pub(super) fn invalidate(&mut self) {
        self.version = None;
    }

    /// A voter accepted this node's connection.
    pub(super) fn accepted_by(&mut self, node: NodeId) {
        self.rejecting.remove(&node);
    }

    /// A voter refused this node. Returns whether this proves the node's removal: half of the other remaining voters
    /// must refuse it, because one of them may be dead.
    pub(super) fn rejected_by(&mut self, node: NodeId, own: NodeId) -> bool {
        self.rejecting.insert(node);
        let stays = |node: &NodeId| *node != own && !self.leaving.contains(node);
        let others = || self.voters().filter(|(node, _)| stays(node));
        let refusing = others().filter(|(node, _)| self.rejecting.contains(node));
        refusing.count() * 2 >= others().count()
    }

    /// What a lease client must request next: the members if they have changed, then their names, which only the leader's
    /// status contains.
    pub(super) fn next_request(&self) -> Option<Request> {
        if self.version != Some(self.latest_version) {
            return Some(Request::Members);
        }
        let mut peers = self.known.nodes.values();
        peers
            .any(|peer| peer.name.is_empty())
            .then_some(Request::Status)
    }

    /// The name of a node; empty if it is not known.
    pub(super) fn name(&self, node: NodeId) -> &str {
        let peer = self.known.nodes.get(&node);
        peer.map_or("", |peer| &peer.name)
    }

    /// Takes the names of known members. Returns whether any changed.
    pub(super) fn set_names(&mut self, members: Vec<MemberStatus>) -> bool {
        let mut has_changed = false;
        for MemberStatus { node, name, .. } in members {
            if let Some(peer) = self.known.nodes.get_mut(&node)
                && peer.name != name
            {
                peer.name = name;
                has_changed = true;
            }
        }
        has_changed
    }

    /// Whether another voter could lead.
    pub(super) fn has_others(&self) -> bool {
        self.voters().count() > 1
    }

    /// The members that a voter's machine has, and those known from the last run that it has not removed. The latter
    /// joined in entries that are not applied again yet. Refusing them would make them believe that they were removed.
    pub(super) fn applied(&self, machine: &Machine) -> BTreeMap<NodeId, Peer> {
        let noted = self.known.nodes.iter();
        let newer = noted.filter(|(node, _)| !machine.is_removed(**node));
        let newer = newer.map(|(node, peer)| (*node, peer.clone()));
        let members = machine.members().map(|(node, entry)| {
            let peer = Peer {
                name: entry.name.clone(),
                address: entry.address.clone(),
                role: entry.role,
            };
            (node, peer)
        });
        newer.chain(members).collect()
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        let nodes = self.known.nodes.iter();
        nodes
            .filter(|(_, peer)| peer.role == Role::Voter)
            .map(|(node, peer)| (*node, peer))
    }

    pub(super) fn address_response(&mut self, response: Option<Response>, now: Now) {
        if !matches!(response, Some(Response::Done { .. })) {
            tracing::warn!(
                ?response,
                "this node's address could not be announced to the cluster; it is tried again"
            );
        }
        self.address_ns = now.boot_ns.saturating_add(RETRY_NS);
    }

    /// Replaces the members. Returns whether anything changed.
    ///
    /// A list without voters is ignored: it comes from a voter that has just joined and has applied nothing yet. Without
    /// voters this node could not connect to anybody again.
    pub(super) fn replace(&mut self, nodes: BTreeMap<NodeId, Peer>, version: u64) -> bool {
        if !nodes.values().any(|peer| peer.role == Role::Voter) {
            return false;
        }
        self.version = Some(version);
        if nodes == self.known.nodes {
            return false;
        }
        let former = std::mem::replace(&mut self.known.nodes, nodes);
        let removed: BTreeSet<NodeId> = former
            .into_keys()
            .filter(|node| !self.known.nodes.contains_key(node))
            .collect();
        self.known.removed.extend(removed);
        while self.known.removed.len() > REMOVED_MAX {
            self.known.removed.pop_first();
        }
        true
    }
}

impl Driver {
    /// Keeps the known members up to date, and this voter's address in the cluster.
    pub(super) fn refresh_members(&mut self, now: Now) {
        let Some(voter) = &self.voter else {
            if !self.members.is_requested
                && self.members.retry_ns <= now.boot_ns
                && let Some(request) = self.members.next_request()
            {
                self.members.is_requested = true;
                self.send_own_request(Waiter::Members, request, now);
            }
            return;
        };
        let machine = voter.replica.machine();
        let version = machine.members_version();
        if machine.index() > 0 && self.members.version != Some(version) {
            let nodes = self.members.applied(machine);
            let leaving = machine.members().filter(|(_, entry)| entry.leaving);
            self.members.leaving = leaving.map(|(node, _)| node).collect();
            if self.members.replace(nodes, version) {
                self.publish_members(now);
            }
        }
        let own = self.members.known.nodes.get(&self.shared.info.node);
        let has_moved = own.is_some_and(|own| own.address != self.address);
        if has_moved && self.client.session().is_some() && self.members.address_ns <= now.boot_ns {
            // Not again until the response has come.
            self.members.address_ns = u64::MAX;
            let address = self.address.clone();
            let request = Request::Operate(Operate::Address { address });
            self.send_own_request(Waiter::Address, request, now);
        }
    }

    /// Closes the connections of a node that was removed before this voter started, and refuses further ones. The node
    /// learns of its removal only if enough voters refuse it.
    pub(super) fn refuse_if_removed(&self, node: NodeId) {
        if let (Some(voter), Some(transport)) = (&self.voter, &self.transport)
            && voter.replica.machine().is_removed(node)
        {
            let mut members = self.members.known.clone();
            members.nodes.remove(&node);
            members.removed.insert(node);
            transport.set_members(members);
        }
    }

    /// The members as this node knows them.
    pub(super) fn known_members(&self) -> Vec<KnownMember> {
        let own = &self.shared.info;
        let machine = self.voter.as_ref().map(|voter| voter.replica.machine());
        // A voter that has just joined knows no configuration yet.
        let machine = machine.filter(|machine| machine.index() > 0);
        let nodes = self.members.known.nodes.iter();
        nodes
            .map(|(node, peer)| KnownMember {
                node: *node,
                name: match *node == own.node {
                    true => own.name.clone(),
                    false => peer.name.clone(),
                },
                address: peer.address.clone(),
                role: peer.role,
                votes: match machine {
                    Some(machine) => machine.configuration().is_lasting_voter(*node),
                    None => peer.role == Role::Voter,
                },
                reachable: match (own.role, peer.role) {
                    _ if *node == own.node => Some(true),
                    (Role::Client, Role::Client) => None,
                    _ => {
                        let transport = self.transport.as_ref();
                        Some(transport.is_some_and(|transport| transport.is_connected(*node)))
                    }
                },
                has_ca_key: self.identity.authority == Some(*node),
            })
            .collect()
    }

    /// Takes the members that a lease client requested.
    pub(super) fn receive_members(&mut self, response: Option<Response>, now: Now) {
        self.members.is_requested = false;
        let has_changed = match response {
            Some(Response::Members {
                members,
                members_version,
                ..
            }) => {
                // A follower that is behind may have answered. The leader's next response shows whether the members are
                // outdated.
                self.members.latest_version = self.members.latest_version.max(members_version);
                let nodes = members.into_iter().map(|member| {
                    let peer = Peer {
                        name: self.members.name(member.node).to_owned(),
                        address: member.address,
                        role: member.role,
                    };
                    (member.node, peer)
                });
                let nodes = nodes.collect();
                self.members.replace(nodes, members_version)
            }
            Some(Response::Status(status)) => self.members.set_names(status.members),
            _ => false,
        };
        self.members.retry_ns = match has_changed {
            true => now.boot_ns,
            false => now.boot_ns.saturating_add(RETRY_NS),
        };
        if has_changed {
            self.publish_members(now);
        }
    }

    /// Passes the members to transport, client and handles, and saves the voters for the next start.
    fn publish_members(&mut self, now: Now) {
        if let Some(transport) = &self.transport {
            transport.set_members(self.members.known.clone());
        }
        let voters: BTreeMap<NodeId, String> = self
            .members
            .voters()
            .map(|(node, peer)| (node, peer.address.clone()))
            .collect();
        if voters.is_empty() {
            return;
        }
        self.shared.voters.send_replace(voters.clone());
        self.client
            .set_voters(voters.keys().copied().collect(), now);
        if self.identity.voters() != voters {
            self.identity.set_voters(voters);
            if let Some(own) = self.members.known.nodes.get(&self.shared.info.node) {
                self.identity.address.clone_from(&own.address);
            }
            if let Err(error) = self.data.save(&self.identity) {
                tracing::warn!(%error, "the voters' addresses cannot be saved for the next start");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto_ledger::{
        command::{Batch, Command, Member, RULES_VERSION},
        limit::ledger::Bounds,
    };

    fn peer(node: u64) -> (NodeId, Peer) {
        let peer = Peer {
            name: format!("n{node}"),
            address: format!("n{node}:1"),
            role: Role::Voter,
        };
        (NodeId(node), peer)
    }

    fn list(nodes: &[u64]) -> MemberList {
        let mut list = MemberList::default();
        list.known.nodes = nodes.iter().map(|node| peer(*node)).collect();
        list
    }

    #[test]
    fn who_joined_after_what_was_applied_again_is_not_turned_away() {
        let mut machine = Machine::new_cluster(7, Bounds::default(), NodeId(1), "n1", "n1:1");
        let join = Member::Join {
            token: Some([2; 32]),
            node: NodeId(2),
            name: "n2".to_owned(),
            address: "n2:1".to_owned(),
            role: Role::Voter,
        };
        let token = Member::Token {
            hash: [2; 32],
            role: Role::Voter,
            expires_ms: u64::MAX,
        };
        let remove = Member::Remove { node: NodeId(2) };
        let mut apply = |changes: Vec<Member>| {
            let batch = Batch {
                now_ms: 1,
                rules_version: RULES_VERSION,
                commands: changes.into_iter().map(Command::Member).collect(),
            };
            machine.apply(machine.index() + 1, &batch).unwrap();
            let nodes = list(&[1, 2, 3]).applied(&machine);
            nodes.into_keys().map(|node| node.0).collect::<Vec<u64>>()
        };
        assert_eq!(apply(vec![token, join]), [1, 2, 3]);
        assert_eq!(apply(vec![remove]), [1, 3]);
    }

    #[test]
    fn a_voter_that_knows_nobody_yet_does_not_cut_a_node_off() {
        let mut members = list(&[1, 2, 3]);
        assert!(!members.replace(BTreeMap::new(), 0));
        assert_eq!(members.voters().count(), 3);
        assert_eq!(
            members.version, None,
            "the members are still to be requested"
        );
        assert!(members.replace([peer(1), peer(4)].into(), 7));
        assert_eq!((members.voters().count(), members.version), (2, Some(7)));
    }

    #[test]
    fn half_of_those_that_stay_must_turn_a_node_away() {
        let mut five = list(&[1, 2, 3, 4, 5]);
        assert!(!five.rejected_by(NodeId(1), NodeId(5)));
        five.accepted_by(NodeId(1));
        assert!(!five.rejected_by(NodeId(2), NodeId(5)) && five.rejected_by(NodeId(3), NodeId(5)));
        // Voters that are being removed may not know of this removal.
        let mut four_go = list(&[1, 2, 3, 4, 5]);
        four_go.leaving = (2..=5).map(NodeId).collect();
        assert!(four_go.rejected_by(NodeId(1), NodeId(5)));
    }
}
