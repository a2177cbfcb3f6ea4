//! Who leads next: a leader that stops invites a successor, and the invited voter stands for election.

use super::{
    Replica,
    check::{self, MessageCheck},
};
use proto::command::NodeId;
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
        self.transfer_leadership(|_| true);
    }

    /// Stands for election if there is a reason to. Returns whether Raft has more to do then.
    ///
    /// It waits until everything committed is applied, because Raft declines while a change of voters is not, and until
    /// all writes are on disk, because a node could otherwise win before they are.
    pub(super) fn stand_for_election(&mut self) -> bool {
        if self.issued != self.durable {
            return false;
        }
        let configuration = self.machine.configuration();
        let is_alone =
            !configuration.is_joint() && configuration.voters.iter().eq([&self.settings.node]);
        match self.candidacy.take() {
            Some(Candidacy::Alone) if is_alone => {
                let _ = self.raft.campaign();
            }
            // The invitation is void if another node leads by now.
            Some(Candidacy::Invited(message))
                if check::check_message(&message, &self.raft.raft) == MessageCheck::Accept =>
            {
                let _ = self.raft.step(message);
            }
            _ => {}
        }
        self.raft.has_ready()
    }

    /// Invites a voter to lead, and repeats that, because the message may be lost. After an election timeout Raft gives
    /// the transfer up, and the next one goes to another voter, if there is one.
    pub(super) fn transfer_leadership(&mut self, will_do: impl Fn(NodeId) -> bool) {
        let raft = &mut self.raft.raft;
        if let Some(target) = raft.lead_transferee {
            let matched = raft.prs().get(target).map(|progress| progress.matched);
            if matched == Some(raft.raft_log.last_index()) {
                raft.send_timeout_now(target);
            }
            return;
        }
        let target = self.transfer_target(|node| will_do(node) && Some(node) != self.invited);
        if let Some(target) = target.or_else(|| self.transfer_target(will_do)) {
            self.invited = Some(target);
            self.raft.transfer_leader(target.0);
        }
    }

    /// The most up-to-date voter that satisfies the condition. A failing disk is the last choice.
    pub(super) fn transfer_target(&self, will_do: impl Fn(NodeId) -> bool) -> Option<NodeId> {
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
            .max_by_key(|node| (!self.disks.is_failing(**node), matched(node)))
            .copied()
    }
}
