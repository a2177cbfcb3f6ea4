//! How a leader answers reads: once a quorum has confirmed that it still leads.

use super::{
    Replica,
    proposals::{PendingRead, ReadKind},
};
use crate::{
    machine::MemberEntry,
    wire::{MemberAddress, MemberStatus, PAGE_BYTES, Response, Status},
};
use proto_ledger::{
    command::{NodeId, Role},
    time::Now,
};

/// A lease client that was silent for this long counts as unreachable.
pub(super) const CLIENT_SILENT_NS: u64 = 3_000_000_000;

impl Replica {
    /// Confirms with a quorum that this node still leads, for all reads that wait.
    pub(super) fn confirm_leadership(&mut self) {
        if self.proposals.reads.is_empty() || self.proposals.reading.is_some() {
            return;
        }
        self.read_number += 1;
        let reads = std::mem::take(&mut self.proposals.reads);
        self.proposals.reading = Some((self.read_number, reads));
        // If these heartbeats are lost, the next regular heartbeat repeats the request.
        self.raft
            .read_index(self.read_number.to_le_bytes().to_vec());
    }

    /// A quorum confirmed this leader: the state at `index` is recent enough for the reads with this number.
    pub(super) fn read_confirmed(&mut self, number: &[u8], index: u64) {
        let is_awaited =
            |(awaited, _): &mut (u64, Vec<PendingRead>)| awaited.to_le_bytes() == *number;
        if let Some((_, reads)) = self.proposals.reading.take_if(is_awaited) {
            self.proposals.readable.push_back((index, reads));
        }
    }

    pub(super) fn respond_to_reads(&mut self, now: Now) {
        for read in self.proposals.take_readable(self.machine.index()) {
            let response = match read.kind {
                ReadKind::Fresh(have) => Response::Fresh {
                    at: self.at(),
                    page: self.machine.control().page(have, PAGE_BYTES),
                    members_version: self.machine.members_version(),
                },
                ReadKind::Counters(counters) => {
                    let (rows, total) = self.machine.ledger().rows(&counters);
                    let at = self.at();
                    Response::Counters { rows, total, at }
                }
                ReadKind::Status => Response::Status(Box::new(self.status(now))),
                ReadKind::UsedUp => Response::UsedUp(self.machine.ledger().used_up()),
                ReadKind::Losses => {
                    let members = self.machine.members().map(|(node, _)| node);
                    let silent = members.filter(|node| !self.is_reachable(*node, now));
                    let present_ms = self.clock.present_ms(self.machine.now_ms(), now);
                    Response::Losses(self.machine.ledger().losses(present_ms, &silent.collect()))
                }
                ReadKind::Location(key) => {
                    Response::Location(self.machine.locations().get(key, self.machine.now_ms()))
                }
                ReadKind::Approvals(query) => {
                    Response::Approvals(self.machine.approvals().read(query, self.machine.now_ms()))
                }
                ReadKind::DetailedApprovals(query) => {
                    let page = self.machine.approvals().read(query, self.machine.now_ms());
                    let details = page.details();
                    Response::DetailedApprovals(page, details)
                }
                ReadKind::Departures => {
                    Response::Departures(self.machine.departures().cloned().collect())
                }
                ReadKind::Marks(query) => Response::Marks(
                    self.machine
                        .marks()
                        .read(&query, self.clock.present_ms(self.machine.now_ms(), now)),
                ),
                ReadKind::Vault(query) => Response::Vault(self.machine.vault().read(&query)),
                ReadKind::History { name, before } => {
                    Response::History(self.machine.history().page(&name, before, PAGE_BYTES))
                }
            };
            self.respond(read.requester, response);
        }
    }

    /// The members, as applied here.
    pub(super) fn members(&self) -> Response {
        let members = self.machine.members().map(|(node, entry)| MemberAddress {
            node,
            role: entry.role,
            address: entry.address.clone(),
        });
        Response::Members {
            members: members.collect(),
            members_version: self.machine.members_version(),
            leader: self.leader(),
        }
    }

    pub(super) fn member_status(
        &self,
        node: NodeId,
        entry: &MemberEntry,
        now: Now,
    ) -> MemberStatus {
        let raft = &self.raft.raft;
        let configuration = self.machine.configuration();
        MemberStatus {
            node,
            name: entry.name.clone(),
            address: entry.address.clone(),
            role: entry.role,
            learner: entry.role == Role::Voter && !configuration.is_lasting_voter(node),
            reachable: self.is_reachable(node, now),
            matched: raft
                .prs()
                .get(node.0)
                .map_or(0, |progress| progress.matched),
            clock_offset_ms: match node == self.settings.node {
                true => Some(0),
                false => self.clock.offset_ms(node, now),
            },
            rules_max: self.announced_rules(node),
            leaving: entry.leaving,
        }
    }

    fn status(&self, now: Now) -> Status {
        let raft = &self.raft.raft;
        let ledger = self.machine.ledger();
        let members = self.machine.members();
        let members = members.map(|(node, entry)| self.member_status(node, entry, now));
        Status {
            cluster: self.machine.cluster(),
            leader: self.settings.node,
            term: raft.term,
            committed: raft.raft_log.committed,
            applied: self.machine.index(),
            now_ms: self.clock.present_ms(self.machine.now_ms(), now),
            rules_version: self.machine.rules_version(),
            members: members.collect(),
            counters: ledger.counters() as u64,
            limits: ledger.limits() as u64,
            conflicts: ledger.conflicts(),
            control_version: self.machine.control().version(),
            clock_problem: self.clock.problem().map(|problem| problem.to_string()),
        }
    }

    /// For how long this leader has not heard from a node. It knows nothing of the time before it
    /// led.
    pub(super) fn silence_ns(&self, node: NodeId, now: Now) -> u64 {
        let since_ns = self
            .leadership
            .map_or(now.boot_ns, |(_, since_ns)| since_ns);
        let heard_ns = self.last_contact_ns.get(&node).copied().unwrap_or(0);
        now.boot_ns.saturating_sub(heard_ns.max(since_ns))
    }

    pub(super) fn election_ns(&self) -> u64 {
        let ticks = self.settings.election_ticks as u64;
        ticks
            .saturating_mul(self.settings.tick_ms)
            .saturating_mul(1_000_000)
    }

    /// Whether the node was heard from recently: a voter within an election timeout; a lease client, which sends about
    /// one request per second, within [`CLIENT_SILENT_NS`].
    pub(super) fn is_reachable(&self, node: NodeId, now: Now) -> bool {
        let within_ns = match self.machine.member(node).map(|entry| entry.role) {
            Some(Role::Client) => CLIENT_SILENT_NS,
            _ => self.election_ns(),
        };
        let since = |at: &u64| now.boot_ns.saturating_sub(*at);
        node == self.settings.node
            || self
                .last_contact_ns
                .get(&node)
                .is_some_and(|at| since(at) <= within_ns)
    }
}
