//! What only a leader does: turns requests into entries and reads, and maintains members and sessions.

use super::{
    Replica,
    lowered::LoweredLimits,
    proposals::{
        HeldRemoval, InFlightEntry, PendingProposal, PendingRead, ProposalPart, QueuedRequest,
        ReadKind, Requester,
    },
    recalls::recall_all,
};
use crate::{
    codec,
    machine::MemberEntry,
    membership::{self, MembershipView, Step},
    wire::{Operate, ROWS_MAX, Request, Response},
};
#[cfg(feature = "faults")]
use proto_ledger::faults::Fault;
use proto_ledger::{
    approval,
    command::{Batch, COMMANDS_MAX, Command, Member, MemberRefusal, NodeId, Role},
    limit::ledger::{NodeSession, Refusal},
    time::Now,
};
use raft::ProgressState;
use std::collections::BTreeSet;

/// Longest validity of a join token.
const TOKEN_MS_MAX: u64 = 24 * 3_600_000;
/// The session of a node that was silent for this long is ended: its quota can be credited and its definitions are
/// dropped. This is longer than most partitions last, because a node that comes back in time can still return its
/// quota.
const SILENT_NS_MAX: u64 = 600_000_000_000;
/// How often sessions and clocks are checked.
const MAINTENANCE_INTERVAL_NS: u64 = 250_000_000;
/// A learner has caught up when it lacks at most this many entries.
const LAG_MAX: u64 = 1_024;

impl Replica {
    /// Handles the gain or loss of leadership. Requests that wait when leadership is lost get a response.
    pub(super) fn update_leadership(&mut self, now: Now) {
        let term = self.raft.raft.term;
        let led = self.leadership.map(|(led, _)| led);
        if led == self.leads().then_some(term) {
            return;
        }
        if self.leadership.take().is_some() {
            self.clock.deposed();
            self.too_old.clear();
            let leader = self.leader().filter(|leader| *leader != self.settings.node);
            for requester in self.proposals.take_in_flight() {
                self.respond(requester, Response::Unknown);
            }
            let held = self.recalls.clear();
            let delayed = held.into_iter().map(|queued| queued.requester);
            for requester in delayed
                .chain(self.proposals.take_queued())
                .collect::<Vec<_>>()
            {
                self.respond(requester, Response::NotLeader { leader });
            }
            #[cfg(feature = "faults")]
            {
                self.uncommitted = None;
            }
        }
        if self.leads() {
            self.leadership = Some((term, now.boot_ns));
            self.clock.elected(now);
            self.lowered = LoweredLimits::new(self.raft.raft.raft_log.last_index());
            self.pushed_version = self.machine.control().version();
        }
    }

    /// Processes queued requests, confirms reads and proposes entries.
    pub(super) fn process_requests(&mut self, now: Now) {
        // Before its first own entry is applied, a leader does not know which sessions exist.
        if self.leadership.is_none() || !self.raft.raft.apply_to_current_term() {
            return;
        }
        for removal in std::mem::take(&mut self.proposals.held_removals) {
            self.consider_removal(removal, now);
        }
        let released = self.recalls.release(now.boot_ns);
        self.proposals.inbox.extend(released);
        while let Some(queued) = self.proposals.inbox.pop_front() {
            if let Some(queued) = self.recalls.delay(queued, now.boot_ns) {
                self.accept_request(queued, now);
            }
        }
        self.confirm_leadership();
        self.advance_time(now);
        while self.propose(now) {}
    }

    /// Checks a request and queues its commands or its read.
    fn accept_request(&mut self, queued: QueuedRequest, now: Now) {
        let QueuedRequest { requester, request } = queued;
        if self.machine.is_removed(requester.node) {
            return self.respond(requester, Response::Removed);
        }
        let Some(role) = self.machine.member(requester.node).map(|entry| entry.role) else {
            return self.respond(requester, Response::Forbidden);
        };
        if self.refuses_for_rules(requester.node, &request) {
            return self.respond(requester, Response::Member(MemberRefusal::Rules));
        }
        if !request.is_within_bounds() {
            return self.respond(requester, Response::Forbidden);
        }
        let read = |kind| PendingRead { requester, kind };
        let one = |command| PendingProposal::new(Some(requester), vec![command]);
        match request {
            Request::Fresh { have } => {
                self.time_requested = true;
                self.proposals.reads.push(read(ReadKind::Fresh(have)));
            }
            Request::Counters(mut counters) => {
                counters.most = counters.most.min(ROWS_MAX);
                self.proposals
                    .reads
                    .push(read(ReadKind::Counters(counters)));
            }
            Request::Status => self.proposals.reads.push(read(ReadKind::Status)),
            Request::UsedUp => self.proposals.reads.push(read(ReadKind::UsedUp)),
            Request::Losses => self.proposals.reads.push(read(ReadKind::Losses)),
            Request::Location(key) => self.proposals.reads.push(read(ReadKind::Location(key))),
            Request::Approvals(query) => {
                self.proposals.reads.push(read(ReadKind::Approvals(query)))
            }
            Request::DetailedApprovals(query) => self
                .proposals
                .reads
                .push(read(ReadKind::DetailedApprovals(query))),
            Request::Departures => self.proposals.reads.push(read(ReadKind::Departures)),
            Request::Vault(query) => self.proposals.reads.push(read(ReadKind::Vault(query))),
            Request::History { name, before } => {
                let history = ReadKind::History { name, before };
                self.proposals.reads.push(read(history));
            }
            Request::Approval(
                approval::Change::Answer { .. } | approval::Change::AnswerAs { .. },
            ) if role != Role::Voter => self.respond(requester, Response::Forbidden),
            Request::Locate(locate) => self.enqueue(requester, one(Command::Locate(locate)), now),
            Request::Approval(change) => {
                self.enqueue(requester, one(Command::Approval(change)), now)
            }
            Request::Store(change) => self.enqueue(requester, one(Command::Store(change)), now),
            Request::Marks(query) => self.proposals.reads.push(read(ReadKind::Marks(query))),
            Request::Mark(proto_ledger::marks::Change::Clear { .. }) if role != Role::Voter => {
                self.respond(requester, Response::Forbidden)
            }
            Request::Mark(change) => self.enqueue(requester, one(Command::Mark(change)), now),
            Request::Members => {
                let members = self.members();
                self.respond(requester, members);
            }
            Request::FailingDisks => {
                self.respond(requester, Response::FailingDisks(self.failing_disks()));
            }
            // People sign out at any node. A lease client can delete their sign-ins anyway.
            Request::Operate(Operate::ControlAll(changes))
                if changes.iter().all(|change| change.is_end()) =>
            {
                self.operate(requester, Operate::ControlAll(changes), now)
            }
            Request::Operate(_) | Request::Recall(_) if role != Role::Voter => {
                self.respond(requester, Response::Forbidden)
            }
            Request::Recall(key) => {
                recall_all(key, self.machine.ledger(), &mut self.effects.pushes);
                self.respond(requester, Response::Done { at: self.at() });
            }
            Request::Operate(operate) => self.operate(requester, operate, now),
            Request::Hello {
                nonce,
                secret_check,
                rules_max,
            } => {
                let hello = Command::OpenSession {
                    node: requester.node,
                    nonce,
                    secret_check,
                    rules_max,
                };
                self.enqueue(
                    requester,
                    PendingProposal::new(Some(requester), vec![hello]),
                    now,
                );
            }
            Request::Define {
                session,
                revision,
                definitions,
                last,
            } => {
                let define = Command::Define {
                    session,
                    revision,
                    definitions,
                    last,
                };
                self.enqueue_for_session(session, requester, vec![define], now);
            }
            Request::Lease { session, request } => {
                let lease = Command::Lease { session, request };
                self.enqueue_for_session(session, requester, vec![lease], now);
            }
            Request::Return {
                session,
                returns,
                close_session,
            } => {
                let returns = returns.into_iter().map(|lease_return| Command::Return {
                    session,
                    lease_return,
                });
                let close = close_session.then_some(Command::CloseSession { session });
                let commands = returns.chain(close).collect();
                self.enqueue_for_session(session, requester, commands, now);
            }
            Request::LeaseBatch { session, batch } => {
                let leases = Command::LeaseBatch { session, batch };
                self.enqueue_for_session(session, requester, vec![leases], now);
            }
            Request::Allow { session, windows } => {
                let allow = Command::Allow { session, windows };
                self.enqueue_for_session(session, requester, vec![allow], now);
            }
            Request::Release { session, windows } => {
                let release = Command::Release { session, windows };
                self.enqueue_for_session(session, requester, vec![release], now);
            }
            Request::Refund {
                session,
                refunds,
                batch,
            } => {
                let refund = Command::Refund { session, refunds };
                let leases = Command::LeaseBatch { session, batch };
                self.enqueue_for_session(session, requester, vec![refund, leases], now);
            }
            Request::ReportSpent { session, reports } => {
                let report = Command::ReportSpent { session, reports };
                self.enqueue_for_session(session, requester, vec![report], now);
            }
        }
    }

    fn operate(&mut self, requester: Requester, operate: Operate, now: Now) {
        let one = |command| PendingProposal::new(Some(requester), vec![command]);
        let applied_ms = self.machine.now_ms();
        let now_ms = self.clock.stamp(applied_ms, now).unwrap_or(applied_ms);
        let member = |member| one(Command::Member(member));
        let proposal = match operate {
            Operate::Credit { key } => one(Command::Credit { key }),
            Operate::Reset { key } => one(Command::Reset { key }),
            Operate::AcceptClock => {
                let mut proposal = one(Command::SetClock {
                    now_ms: now.unix_ms,
                });
                proposal.unstamped = true;
                proposal
            }
            Operate::Control(change) => one(Command::Control(change)),
            Operate::ControlAll(changes) => one(Command::ControlAll(changes)),
            Operate::ForgetNodes { nodes } => {
                let forgets = nodes.into_iter().map(|node| Command::ForgetNode { node });
                PendingProposal::new(Some(requester), forgets.collect())
            }
            Operate::Rules { version } => one(Command::SetRules { version }),
            Operate::OpenWindows { limits } => one(Command::OpenWindows { limits }),
            Operate::Token { hash, role, ttl_ms } => member(Member::Token {
                hash,
                role,
                expires_ms: now_ms.saturating_add(ttl_ms.min(TOKEN_MS_MAX)),
            }),
            Operate::Join {
                token,
                node,
                name,
                address,
                role,
            } => member(Member::Join {
                token: Some(token),
                node,
                name,
                address,
                role,
            }),
            Operate::Address { address } => {
                let node = requester.node;
                member(Member::Address { node, address })
            }
            Operate::Remove { nodes } => {
                let removal = HeldRemoval {
                    requester,
                    nodes,
                    since_ns: now.boot_ns,
                };
                return self.consider_removal(removal, now);
            }
            Operate::CancelRemoval { nodes } => member(Member::CancelRemoval { nodes }),
        };
        self.enqueue(requester, proposal, now);
    }

    /// Queues commands under a session, which must belong to the node that sent them.
    fn enqueue_for_session(
        &mut self,
        session: NodeSession,
        requester: Requester,
        commands: Vec<Command>,
        now: Now,
    ) {
        match self.machine.ledger().node_of(session) {
            Some(owner) if owner == requester.node => {
                self.enqueue(
                    requester,
                    PendingProposal::new(Some(requester), commands),
                    now,
                );
            }
            Some(_) => self.respond(requester, Response::Forbidden),
            None => self.respond(requester, Response::Refused(Refusal::UnknownSession)),
        }
    }

    pub(super) fn enqueue(&mut self, requester: Requester, proposal: PendingProposal, now: Now) {
        if !proposal.fits() {
            return self.respond(requester, Response::Refused(Refusal::Overflow));
        }
        let rate = self.settings.node_commands_per_s;
        let is_in_pace =
            self.proposals
                .take_rate(requester.node, proposal.weight(), rate, now.boot_ns);
        let is_timed = proposal.unstamped || self.clock.stamp(self.machine.now_ms(), now).is_ok();
        if !is_in_pace || !is_timed {
            self.rejected += 1;
            return self.respond(requester, Response::Unknown);
        }
        self.proposals.enqueue(proposal);
    }

    /// Proposes one entry, if something is queued and Raft accepts it.
    fn propose(&mut self, now: Now) -> bool {
        // An entry that removes a node for good must prove, to everybody who has it, that the preceding change of
        // voters is committed. Then a majority of the remaining voters can do without the removed node, whatever
        // happens to the power supply. So a leader proposes such an entry only after it has applied all changes of
        // voters.
        let is_changing = self.raft.raft.has_pending_conf();
        #[cfg(feature = "faults")]
        let is_changing = is_changing && !self.settings.faults.has(Fault::LetGoEarly);
        let proposals = self.proposals.next_entry(is_changing);
        if proposals.is_empty() {
            return false;
        }
        let applied_ms = self.machine.now_ms();
        let is_unstamped = proposals.iter().any(|proposal| proposal.unstamped);
        let now_ms = match self.clock.stamp(applied_ms, now) {
            Ok(now_ms) if !is_unstamped => now_ms,
            _ if is_unstamped => applied_ms,
            _ => {
                self.refuse(proposals, &Response::Unknown);
                return true;
            }
        };
        let batch = Batch {
            now_ms,
            rules_version: self.machine.rules_version(),
            commands: proposals
                .iter()
                .flat_map(|proposal| proposal.commands.iter().cloned())
                .collect(),
        };
        let Ok(data) = codec::encode_batch(&batch) else {
            self.refuse(proposals, &Response::Refused(Refusal::Overflow));
            return true;
        };
        if self.raft.propose(Vec::new(), data).is_err() {
            // Too many bytes are uncommitted, or leadership is being transferred.
            self.proposals.requeue(proposals);
            return false;
        }
        self.batches += 1;
        self.commands += batch.commands.len() as u64;
        let parts = proposals.into_iter().map(|proposal| ProposalPart {
            requester: proposal.requester,
            commands: proposal.commands.len(),
            removes: proposal.removes,
        });
        let proposed = InFlightEntry {
            index: self.raft.raft.raft_log.last_index(),
            term: self.raft.raft.term,
            parts: parts.collect(),
            sets_clock: is_unstamped,
            cancels_removal: batch
                .commands
                .iter()
                .any(|command| matches!(command, Command::Member(Member::CancelRemoval { .. }))),
        };
        #[cfg(feature = "faults")]
        let proposed = self.respond_before_commit(proposed, &batch);
        self.proposals.in_flight.push_back(proposed);
        true
    }

    fn refuse(&mut self, proposals: Vec<PendingProposal>, response: &Response) {
        for requester in proposals
            .into_iter()
            .filter_map(|proposal| proposal.requester)
        {
            self.respond(requester, response.clone());
        }
    }

    /// The fault `GrantBeforeCommit`: responds to lease requests from a state in which they are already committed.
    #[cfg(feature = "faults")]
    fn respond_before_commit(
        &mut self,
        mut proposed: InFlightEntry,
        batch: &Batch,
    ) -> InFlightEntry {
        if !self.settings.faults.has(Fault::GrantBeforeCommit) {
            return proposed;
        }
        if self.proposals.in_flight.is_empty() {
            self.uncommitted = None;
        }
        let machine = &self.machine;
        let ahead = self.uncommitted.get_or_insert_with(|| machine.clone());
        let Ok(mut replies) = ahead.apply(proposed.index, batch) else {
            return proposed;
        };
        let at = crate::wire::LogPosition {
            now_ms: ahead.now_ms(),
            term: proposed.term,
        };
        for part in &mut proposed.parts {
            let mine: Vec<_> = replies.drain(..part.commands.min(replies.len())).collect();
            let is_lease = matches!(
                mine.as_slice(),
                [proto_ledger::command::Reply::Lease(_)
                    | proto_ledger::command::Reply::LeaseBatch(_)]
            );
            if is_lease && let Some(requester) = part.requester.take() {
                self.proposals.waiting = self.proposals.waiting.saturating_sub(1);
                let response = super::proposals::response(&mine, at);
                self.effects
                    .responses
                    .push((requester.node, requester.id, response));
            }
        }
        proposed
    }
}

impl Replica {
    /// Regular maintenance: plans changes of voters, ends sessions of silent nodes, completes removals, and switches to
    /// new rules when every voter knows them.
    pub(super) fn leader_maintenance(&mut self, now: Now) {
        if self.leadership.is_none() || !self.raft.raft.apply_to_current_term() {
            return;
        }
        if self.is_resigning {
            #[cfg(feature = "faults")]
            if self.settings.faults.has(Fault::InvitationDropped) {
                return;
            }
            return self.transfer_leadership(|_| true, now);
        }
        self.plan_membership(now);
        if self.maintained_ns.saturating_add(MAINTENANCE_INTERVAL_NS) > now.boot_ns {
            return;
        }
        self.maintained_ns = now.boot_ns;
        self.repeat_lowered(now);
        if self.clock.problem().is_some()
            && let Some(target) = self.transfer_target(
                |node| {
                    !self.disks.is_failing(node)
                        && self.clock.is_trusted(node, self.machine.now_ms(), now)
                },
                now,
            )
        {
            // A voter with a trusted clock can continue, while this one would have to wait for the operator.
            self.raft.transfer_leader(target.0);
        }
        let rules = self.next_rules(now);
        let rules = rules.map(|version| Command::SetRules { version });
        let machine = &self.machine;
        self.last_contact_ns
            .retain(|node, _| machine.member(*node).is_some());
        self.proposals.retain(|node| machine.member(node).is_some());
        let silent = |node: &NodeId| self.silence_ns(*node, now) > SILENT_NS_MAX;
        let nodes = machine.members().map(|(node, _)| node).filter(silent);
        let sessions = nodes.filter_map(|node| machine.ledger().session_of(node));
        let gone = sessions.map(|session| Command::ExpireSession { session });
        let let_go = |(node, entry): &(NodeId, &MemberEntry)| {
            entry.leaving && !machine.configuration().contains(*node)
        };
        let over = machine.members().filter(let_go);
        let over = over.map(|(node, _)| Command::Member(Member::Remove { node }));
        let commands = rules.into_iter().chain(gone).chain(over);
        let commands: Vec<Command> = commands.take(COMMANDS_MAX).collect();
        if !commands.is_empty() && !self.proposals.has_own_commands() {
            self.proposals.enqueue(PendingProposal::new(None, commands));
        }
    }

    fn repeat_lowered(&mut self, now: Now) {
        #[cfg(feature = "faults")]
        if self.settings.faults.has(Fault::LoweredMaxNotRecalled)
            || self.settings.faults.has(Fault::LoweredMaxNotRepeated)
        {
            return;
        }
        let pushes = &mut self.effects.pushes;
        self.lowered
            .repeat(self.machine.ledger(), now.boot_ns, pushes);
    }

    /// Proposes the next step towards the wanted set of voters.
    fn plan_membership(&mut self, now: Now) {
        let raft = &self.raft.raft;
        // A change that followed a cancellation in the log would remove a node that was told to stay.
        let in_flight = &self.proposals.in_flight;
        let is_cancelling = in_flight.iter().any(|entry| entry.cancels_removal);
        if raft.has_pending_conf() || raft.lead_transferee.is_some() || is_cancelling {
            return;
        }
        let wanted = self
            .machine
            .members()
            .filter(|(_, e)| e.role == Role::Voter && !e.leaving);
        let configuration = self.machine.configuration().clone();
        let known = configuration
            .all_voters()
            .into_iter()
            .chain(configuration.learners.iter().copied());
        let known: BTreeSet<NodeId> = known.collect();
        let view = MembershipView {
            leader: self.settings.node,
            wanted: wanted.map(|(node, _)| node).collect(),
            reachable: known
                .iter()
                .copied()
                .filter(|node| self.is_reachable(*node, now))
                .collect(),
            caught_up: known
                .iter()
                .copied()
                .filter(|node| self.has_caught_up(*node))
                .collect(),
            // Only a joint configuration can have a transfer.
            wrong_clocks: known
                .iter()
                .copied()
                .filter(|node| configuration.is_joint() && !self.has_right_clock(*node, now))
                .collect(),
            configuration,
        };
        let Some(step) = membership::plan(&view) else {
            return;
        };
        if let Step::TransferLeadership(target) = step {
            return self.raft.transfer_leader(target.0);
        }
        if let Some(change) = step.entry() {
            // Raft declines while another change is in progress. The next tick tries again.
            let _ = self.raft.propose_conf_change(Vec::new(), change);
        }
    }

    /// A peer has answered a heartbeat. After a lost message or a snapshot, Raft probes a peer until it acknowledges a
    /// new entry. An idle leader has none, so a peer that lacks nothing would never count as caught up.
    pub(super) fn end_probing(&mut self, node: NodeId) {
        let raft = &mut self.raft.raft;
        let last = raft.raft_log.last_index();
        if let Some(progress) = raft.mut_prs().get_mut(node.0)
            && progress.state == ProgressState::Probe
            && progress.matched == last
        {
            progress.become_replicate();
        }
    }

    pub(super) fn has_caught_up(&self, node: NodeId) -> bool {
        let raft = &self.raft.raft;
        let last = raft.raft_log.last_index();
        raft.prs().get(node.0).is_some_and(|progress| {
            progress.state == ProgressState::Replicate
                && progress.matched.saturating_add(LAG_MAX) >= last
        })
    }

    /// The index after which peers still need entries, because they are receiving a snapshot. Not respected for ever:
    /// the log must stay bounded.
    pub(super) fn needed_by_peers(&self) -> Option<u64> {
        let patience = self.settings.snapshot_after_bytes.saturating_mul(4);
        if !self.leads() || self.raft.store().bytes() > patience {
            return None;
        }
        let prs = self.raft.raft.prs().iter();
        let sending = prs.filter(|(_, progress)| progress.state == ProgressState::Snapshot);
        sending.map(|(_, progress)| progress.pending_snapshot).min()
    }
}
