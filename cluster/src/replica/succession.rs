//! Who leads next: a leader that stops invites a successor, and the invited voter stands for election.

use super::{
    Replica,
    check::{self, MessageCheck},
};
use proto_ledger::{command::NodeId, time::Now};
use raft::eraftpb::Message;

/// Why a voter stands for election at once.
pub(super) enum Candidacy {
    /// It has just started, and may be the only voter.
    Alone,
    /// The leader transfers leadership to it with this message.
    Invited(Message),
}

impl Replica {
    /// Transfers leadership to another voter, because this node is about to stop. Every tick tries again until another
    /// voter leads, and this one does not stand for election any more.
    pub fn resign(&mut self) {
        self.is_resigning = true;
        self.is_invitation_due = true;
    }

    /// Sends the first invitation of a leader that has resigned, without waiting for a tick.
    pub(super) fn invite_if_due(&mut self, now: Now) {
        if std::mem::take(&mut self.is_invitation_due) {
            self.transfer_leadership(|_| true, now);
        }
    }

    /// Stands for election if there is a reason to. Returns whether Raft has more to do then.
    ///
    /// It waits until everything committed is applied, because Raft declines while a change of voters is not, and until
    /// all writes are on disk, because a node could otherwise win before they are.
    pub(super) fn stand_for_election(&mut self, now: Now) -> bool {
        if self.issued != self.durable {
            return false;
        }
        match self.candidacy.take() {
            Some(Candidacy::Alone) if self.is_only_voter() => {
                let _ = self.raft.campaign();
            }
            // The invitation is void if another node leads by now. The leader may not know of a wrong clock.
            Some(Candidacy::Invited(message))
                if check::check_message(&message, &self.raft.raft) == MessageCheck::Accept
                    && self.has_compared_clocks(now)
                    && self.has_right_clock(self.settings.node, now) =>
            {
                let _ = self.raft.step(message);
            }
            _ => {}
        }
        self.raft.has_ready()
    }

    fn is_only_voter(&self) -> bool {
        let configuration = self.machine.configuration();
        !configuration.is_joint() && configuration.voters.iter().eq([&self.settings.node])
    }

    /// Whether this voter can know that its clock is wrong. Just after a start, it has read no other.
    pub(super) fn has_compared_clocks(&self, now: Now) -> bool {
        self.is_only_voter() || self.clock.has_readings(now)
    }

    /// Whether this voter's clock lets it take the lead over from another.
    pub(super) fn has_right_clock(&self, node: NodeId, now: Now) -> bool {
        self.clock.may_succeed(node, self.machine.now_ms(), now)
    }

    /// Invites a voter to lead, and repeats that, because the message may be lost. After an election timeout Raft gives
    /// the transfer up, and the next one goes to another voter, if there is one.
    pub(super) fn transfer_leadership(&mut self, will_do: impl Fn(NodeId) -> bool, now: Now) {
        let raft = &mut self.raft.raft;
        if let Some(target) = raft.lead_transferee {
            let matched = raft.prs().get(target).map(|progress| progress.matched);
            if matched == Some(raft.raft_log.last_index()) {
                raft.send_timeout_now(target);
            }
            return;
        }
        let target = self.transfer_target(|node| will_do(node) && Some(node) != self.invited, now);
        if let Some(target) = target.or_else(|| self.transfer_target(will_do, now)) {
            self.invited = Some(target);
            self.raft.transfer_leader(target.0);
        }
    }

    /// The most up-to-date voter with a right clock that satisfies the condition. A failing disk is the last choice.
    pub(super) fn transfer_target(
        &self,
        will_do: impl Fn(NodeId) -> bool,
        now: Now,
    ) -> Option<NodeId> {
        if self.is_stopped() || !self.leads() {
            return None;
        }
        let matched = |node: &NodeId| {
            let progress = self.raft.raft.prs().get(node.0);
            // Of two that have the same, one that does not answer any more is the worse.
            let contact_ns = self.last_contact_ns.get(node).copied();
            (progress.map_or(0, |progress| progress.matched), contact_ns)
        };
        let voters = self.machine.configuration().voters.iter();
        voters
            .filter(|node| {
                **node != self.settings.node && self.has_caught_up(**node) && will_do(**node)
            })
            .filter(|node| self.has_right_clock(**node, now))
            .max_by_key(|node| (!self.disks.is_failing(**node), matched(node)))
            .copied()
    }
}
