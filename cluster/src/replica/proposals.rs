//! The leader's queues: requests, proposals, entries in flight, and reads that wait for a quorum. One bound covers them
//! all ([`super::ReplicaSettings::requests_max`]).

use crate::{
    codec,
    wire::{Counters, LogPosition, Request, Response},
};
use proto_ledger::{
    approval,
    command::{BATCH_BYTES_MAX, COMMANDS_MAX, Command, Member, NodeId, Reply},
    control::Position,
    limit::ledger::NodeSession,
    location::LocationKey,
    vault,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// With more entries than this in flight, only full batches are proposed.
pub(super) const IN_FLIGHT_FEW: usize = 4;
/// Most entries in flight: proposed and not yet applied.
pub(super) const IN_FLIGHT_MAX: usize = 256;
/// A batch with this many commands, or with half of the bytes, counts as full.
const FULL_COMMANDS: usize = COMMANDS_MAX / 2;

/// The request that waits for a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Requester {
    pub(super) node: NodeId,
    pub(super) id: u64,
}

#[derive(Debug)]
pub(super) struct QueuedRequest {
    pub(super) requester: Requester,
    pub(super) request: Request,
}

/// The commands of one request.
#[derive(Debug)]
pub(super) struct PendingProposal {
    /// `None`: the leader proposed them itself.
    pub(super) requester: Option<Requester>,
    pub(super) commands: Vec<Command>,
    /// Encoded size of `commands`.
    bytes: usize,
    /// They need an entry of their own.
    exclusive: bool,
    /// They may remove a node.
    removes_member: bool,
    /// Their entry keeps the last applied time, whatever the clock shows.
    pub(super) unstamped: bool,
    /// Nodes whose removal must be complete before the response is sent.
    pub(super) removes: Vec<NodeId>,
}

/// An entry that was proposed and is not yet applied.
#[derive(Debug)]
pub(super) struct InFlightEntry {
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) parts: Vec<ProposalPart>,
    /// It sets the clock, so nothing is proposed until it is applied.
    pub(super) sets_clock: bool,
    /// It cancels a removal, so no change of voters is planned until it is applied.
    pub(super) cancels_removal: bool,
}

/// One request's part of a batch.
#[derive(Debug)]
pub(super) struct ProposalPart {
    pub(super) requester: Option<Requester>,
    pub(super) commands: usize,
    pub(super) removes: Vec<NodeId>,
}

/// A read that waits for confirmation that the state is the newest.
#[derive(Debug)]
pub(super) struct PendingRead {
    pub(super) requester: Requester,
    pub(super) kind: ReadKind,
}

#[derive(Debug)]
pub(super) enum ReadKind {
    Marks(proto_ledger::marks::Query),
    Fresh(Position),
    Counters(Counters),
    Status,
    UsedUp,
    Losses,
    Location(LocationKey),
    Approvals(approval::Query),
    DetailedApprovals(approval::Query),
    Departures,
    Vault(vault::Query),
    History { name: String, before: u64 },
}

/// A removal that is not proposed until the voters that it leaves have been heard.
#[derive(Debug)]
pub(super) struct HeldRemoval {
    pub(super) requester: Requester,
    pub(super) nodes: Vec<NodeId>,
    /// When it was requested, boot clock nanoseconds.
    pub(super) since_ns: u64,
}

/// Removals in progress.
#[derive(Debug)]
pub(super) struct Removal {
    pub(super) requester: Requester,
    pub(super) nodes: Vec<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct ProposalQueue {
    /// Requests without a response, in whichever queue they are.
    pub(super) waiting: usize,
    /// Those of them that were sent under a session. Their ids are unique only within it.
    of_sessions: BTreeMap<(NodeId, u64), NodeSession>,
    pub(super) inbox: VecDeque<QueuedRequest>,
    queue: VecDeque<PendingProposal>,
    queued_commands: usize,
    queued_bytes: usize,
    pub(super) in_flight: VecDeque<InFlightEntry>,
    pub(super) reads: Vec<PendingRead>,
    /// Reads that a quorum is confirming, and their number.
    pub(super) reading: Option<(u64, Vec<PendingRead>)>,
    /// Confirmed reads, and the index that must be applied first.
    pub(super) readable: VecDeque<(u64, Vec<PendingRead>)>,
    pub(super) held_removals: Vec<HeldRemoval>,
    pub(super) removals: Vec<Removal>,
    /// When each node will have used up the rate for what it has sent, boot clock nanoseconds.
    rate_until_ns: BTreeMap<NodeId, u64>,
}

impl PendingProposal {
    pub(super) fn new(requester: Option<Requester>, commands: Vec<Command>) -> Self {
        let bytes = commands
            .iter()
            .map(codec::encoded_bytes)
            .fold(0, usize::saturating_add);
        let exclusive = commands.iter().any(|c| {
            matches!(
                c,
                Command::Control(_) | Command::ControlAll(_) | Command::SetClock { .. }
            )
        });
        let removes_member = commands
            .iter()
            .any(|c| matches!(c, Command::Member(Member::Remove { .. })));
        Self {
            requester,
            commands,
            bytes,
            exclusive,
            removes_member,
            unstamped: false,
            removes: Vec::new(),
        }
    }

    /// What it counts towards its node's rate: a command for many counters counts once for each.
    pub(super) fn weight(&self) -> usize {
        let weight = |command: &Command| match command {
            Command::LeaseBatch { batch, .. } => batch.balances.len() + batch.orders.len(),
            Command::Refund { refunds, .. } => refunds.len(),
            Command::Allow { windows, .. } | Command::Release { windows, .. } => windows.len(),
            _ => 1,
        };
        self.commands
            .iter()
            .map(|command| weight(command).max(1))
            .sum()
    }

    /// Whether the commands fit into one entry.
    pub(super) fn fits(&self) -> bool {
        let bytes_max = if self.exclusive {
            codec::BATCH_ENCODED_MAX
        } else {
            BATCH_BYTES_MAX
        };
        self.commands.len() <= COMMANDS_MAX && self.bytes.saturating_add(64) <= bytes_max
    }
}

impl ProposalQueue {
    /// Counts a request until it is answered. Returns `false` for a repetition of one that still
    /// waits. Nodes repeat what takes long, and a slow leader would commit each copy.
    pub(super) fn begin(&mut self, requester: Requester, request: &Request) -> bool {
        let is_repeated = request.session().is_some_and(|session| {
            let key = (requester.node, requester.id);
            self.of_sessions.insert(key, session) == Some(session)
        });
        self.waiting += usize::from(!is_repeated);
        !is_repeated
    }

    /// A request has been answered.
    pub(super) fn end(&mut self, requester: Requester) {
        self.waiting = self.waiting.saturating_sub(1);
        self.of_sessions.remove(&(requester.node, requester.id));
    }

    /// Takes this many commands from the node's rate. Returns `false` if it has used up a second's worth.
    pub(super) fn take_rate(
        &mut self,
        node: NodeId,
        commands: usize,
        rate_per_s: u32,
        now_ns: u64,
    ) -> bool {
        const SECOND_NS: u64 = 1_000_000_000;
        let rate = u64::from(rate_per_s.max(1));
        let cost_ns = (commands as u64).saturating_mul(SECOND_NS) / rate;
        let paced = self.rate_until_ns.entry(node).or_insert(0);
        let until = (*paced).max(now_ns).saturating_add(cost_ns);
        if until > now_ns.saturating_add(SECOND_NS) && *paced > now_ns {
            return false;
        }
        *paced = until;
        true
    }

    /// Forgets the rates of removed nodes.
    pub(super) fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.rate_until_ns.retain(|node, _| is_member(*node));
    }

    pub(super) fn enqueue(&mut self, proposal: PendingProposal) {
        self.queued_commands += proposal.commands.len();
        self.queued_bytes += proposal.bytes;
        self.queue.push_back(proposal);
    }

    pub(super) fn requeue(&mut self, proposals: Vec<PendingProposal>) {
        for proposal in proposals.into_iter().rev() {
            self.queued_commands += proposal.commands.len();
            self.queued_bytes += proposal.bytes;
            self.queue.push_front(proposal);
        }
    }

    /// Whether nothing is queued or in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.in_flight.is_empty()
    }

    /// The nodes with a request that waits for a commit: its own, or the first one of this leader's term.
    pub(super) fn committing_for(&self) -> BTreeSet<NodeId> {
        let inbox = self.inbox.iter().map(|queued| queued.requester);
        let queued = self.queue.iter().filter_map(|proposal| proposal.requester);
        let in_flight = self.in_flight.iter().flat_map(|entry| &entry.parts);
        let in_flight = in_flight.filter_map(|part| part.requester);
        let all = inbox.chain(queued).chain(in_flight);
        all.map(|requester| requester.node).collect()
    }

    /// Whether a removal of this node is queued or in flight, so that the members do not show it yet.
    pub(super) fn is_removing(&self, node: NodeId) -> bool {
        let queued = self.queue.iter().flat_map(|proposal| &proposal.removes);
        let in_flight = self.in_flight.iter().flat_map(|entry| &entry.parts);
        let in_flight = in_flight.flat_map(|part| &part.removes);
        queued.chain(in_flight).any(|removed| *removed == node)
    }

    /// Whether commands that the leader proposed itself are still queued or in flight.
    pub(super) fn has_own_commands(&self) -> bool {
        let queued = self
            .queue
            .iter()
            .map(|proposal| (proposal.requester, proposal.commands.len()));
        let in_flight = self.in_flight.iter().flat_map(|entry| &entry.parts);
        let in_flight = in_flight.map(|part| (part.requester, part.commands));
        queued
            .chain(in_flight)
            .any(|(requester, commands)| requester.is_none() && commands > 0)
    }

    /// The proposals of the next entry, as many as fit. There are none while several entries are in flight and the next
    /// one would not be full. Proposals that remove a node wait while voters change.
    pub(super) fn next_entry(&mut self, is_changing: bool) -> Vec<PendingProposal> {
        let is_full =
            self.queued_commands >= FULL_COMMANDS || self.queued_bytes >= BATCH_BYTES_MAX / 2;
        let in_flight_max = if is_full {
            IN_FLIGHT_MAX
        } else {
            IN_FLIGHT_FEW
        };
        let (mut commands, mut bytes) = (0, 64);
        let mut proposals = Vec::new();
        if self.in_flight.len() >= in_flight_max
            || self.in_flight.back().is_some_and(|f| f.sets_clock)
        {
            return proposals;
        }
        while let Some(proposal) = self.queue.front() {
            if is_changing && proposal.removes_member {
                break;
            }
            commands += proposal.commands.len();
            bytes += proposal.bytes;
            let is_first = proposals.is_empty();
            if !is_first
                && (proposal.exclusive || commands > COMMANDS_MAX || bytes > BATCH_BYTES_MAX)
            {
                break;
            }
            let alone = proposal.exclusive;
            self.queued_commands -= proposal.commands.len();
            self.queued_bytes -= proposal.bytes;
            proposals.extend(self.queue.pop_front());
            if alone {
                break;
            }
        }
        proposals
    }

    /// Removes the entries up to this index. Returns the applied one, if this leader proposed it, and earlier ones that
    /// are now known to be lost.
    pub(super) fn take_applied(
        &mut self,
        index: u64,
        term: u64,
    ) -> (Option<InFlightEntry>, Vec<InFlightEntry>) {
        let mut lost = Vec::new();
        while let Some(entry) = self.in_flight.pop_front_if(|entry| entry.index <= index) {
            if entry.index == index && entry.term == term {
                return (Some(entry), lost);
            }
            lost.push(entry);
        }
        (None, lost)
    }

    /// Removes everything in flight. This node will not learn its result.
    pub(super) fn take_in_flight(&mut self) -> Vec<Requester> {
        let in_flight = self.in_flight.drain(..).flat_map(|entry| entry.parts);
        let removals = self.removals.drain(..).map(|removal| removal.requester);
        in_flight
            .filter_map(|part| part.requester)
            .chain(removals)
            .collect()
    }

    /// Removes everything that was not proposed yet.
    pub(super) fn take_queued(&mut self) -> Vec<Requester> {
        (self.queued_commands, self.queued_bytes) = (0, 0);
        let reading = self.reading.take().into_iter().flat_map(|(_, reads)| reads);
        let readable = self.readable.drain(..).flat_map(|(_, reads)| reads);
        let reads = self.reads.drain(..).chain(reading).chain(readable);
        let inbox = self.inbox.drain(..).map(|queued| queued.requester);
        let held = self.held_removals.drain(..).map(|held| held.requester);
        let queue = self
            .queue
            .drain(..)
            .filter_map(|proposal| proposal.requester);
        reads
            .map(|read| read.requester)
            .chain(inbox)
            .chain(held)
            .chain(queue)
            .collect()
    }

    /// The reads that can be answered once this index is applied.
    pub(super) fn take_readable(&mut self, index: u64) -> Vec<PendingRead> {
        let mut reads = Vec::new();
        while let Some((_, more)) = self.readable.pop_front_if(|(wanted, _)| *wanted <= index) {
            reads.extend(more);
        }
        reads
    }
}

/// The response to a request: the first reply to its commands that is not `Done`.
pub(super) fn response(replies: &[Reply], at: LogPosition) -> Response {
    let first_result = replies.iter().find(|reply| **reply != Reply::Done);
    match first_result {
        None | Some(Reply::Done) => Response::Done { at },
        Some(Reply::Session(session)) => Response::Session {
            session: *session,
            at,
        },
        Some(Reply::Lease(verdict)) => Response::Lease {
            verdict: *verdict,
            at,
        },
        Some(Reply::LeaseBatch(reply)) => Response::LeaseBatch {
            reply: reply.clone(),
            at,
        },
        Some(Reply::Allowed(units)) => Response::Allowed {
            units: units.clone(),
            at,
        },
        Some(Reply::Credited(units)) => Response::Credited(*units),
        Some(Reply::Location(location)) => Response::Location(location.clone()),
        Some(Reply::Approval(result)) => Response::Approval(result.clone()),
        Some(Reply::DetailedApproval(approval)) => Response::DetailedApproval(approval.clone()),
        Some(Reply::Marked(result)) => Response::Marked(*result),
        Some(Reply::Stored(result)) => Response::Stored(result.clone()),
        Some(Reply::Version(version)) => Response::Version(*version),
        Some(Reply::Refused(refusal)) => Response::Refused(*refusal),
        Some(Reply::Control(refusal)) => Response::Control(*refusal),
        Some(Reply::Member(refusal)) => Response::Member(*refusal),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto_ledger::limit::CounterKey;
    use std::sync::Arc;

    fn proposal(commands: usize) -> PendingProposal {
        PendingProposal::new(
            None,
            vec![
                Command::CloseSession {
                    session: NodeSession(1)
                };
                commands
            ],
        )
    }

    fn taken(queue: &mut ProposalQueue) -> Vec<usize> {
        let proposals = queue.next_entry(false);
        proposals
            .iter()
            .map(|proposal| proposal.commands.len())
            .collect()
    }

    #[test]
    fn an_entry_takes_what_fits_and_a_document_stands_alone() {
        let mut queue = ProposalQueue::default();
        let document = proto_ledger::control::Change {
            kind: proto_ledger::control::Kind::Policy,
            name: "p".to_owned(),
            body: Some(Arc::from(vec![0u8; 200_000])),
            expect: None,
            by: "me".to_owned(),
        };
        for sizes in [500, 500, 500] {
            queue.enqueue(proposal(sizes));
        }
        queue.enqueue(PendingProposal::new(None, vec![Command::Control(document)]));
        queue.enqueue(proposal(1));
        assert_eq!(taken(&mut queue), [500, 500]);
        assert_eq!(taken(&mut queue), [500]);
        assert_eq!(taken(&mut queue), [1]);
        assert_eq!(taken(&mut queue), [1]);
        assert!(taken(&mut queue).is_empty() && queue.is_idle());
    }

    #[test]
    fn few_commands_wait_while_entries_are_on_their_way() {
        let mut queue = ProposalQueue::default();
        for index in 0..IN_FLIGHT_FEW as u64 {
            queue.in_flight.push_back(InFlightEntry {
                index,
                term: 1,
                parts: Vec::new(),
                sets_clock: false,
                cancels_removal: false,
            });
        }
        queue.enqueue(proposal(1));
        assert!(taken(&mut queue).is_empty());
        queue.enqueue(proposal(FULL_COMMANDS));
        assert_eq!(taken(&mut queue), [1, FULL_COMMANDS]);
        queue.enqueue(proposal(1));
        let (applied, lost) = queue.take_applied(1, 1);
        assert_eq!((applied.map(|entry| entry.index), lost.len()), (Some(1), 1));
        assert_eq!(taken(&mut queue), [1]);
        let (applied, lost) = queue.take_applied(2, 2);
        assert_eq!((applied.is_none(), lost.len()), (true, 1));
    }

    #[test]
    fn a_node_keeps_its_pace() {
        let mut queue = ProposalQueue::default();
        let admitted = |queue: &mut ProposalQueue, now_ns| {
            (0..100)
                .filter(|_| queue.take_rate(NodeId(1), 10, 200, now_ns))
                .count()
        };
        assert_eq!(admitted(&mut queue, 5), 20);
        assert_eq!(admitted(&mut queue, 500_000_005), 10);
        assert!(queue.take_rate(NodeId(2), 10, 200, 5));
    }

    #[test]
    fn the_first_telling_reply_is_the_answer() {
        let at = LogPosition { now_ms: 1, term: 1 };
        let refusal = proto_ledger::limit::ledger::Refusal::Undefined;
        assert_eq!(response(&[], at), Response::Done { at });
        let replies = [Reply::Done, Reply::Refused(refusal), Reply::Credited(1)];
        assert_eq!(response(&replies, at), Response::Refused(refusal));
        assert!(PendingProposal::new(None, vec![Command::Credit { key: CounterKey(1) }]).fits());
        assert!(!proposal(COMMANDS_MAX + 1).fits());
    }
}
