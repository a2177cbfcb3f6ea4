//! How a leader judges a removal before it proposes one.
//!
//! A voter that has just died still counts as reachable for an election timeout, and a change of
//! voters that relies on it would stop the cluster. So a removal is held until a majority of the
//! voters that it leaves has been heard *after* the request, which their next heartbeat shows. It
//! is refused if they are not heard within an election timeout. Nothing is in the log until then,
//! so a refused removal cannot take effect later.

use super::{
    Replica,
    proposals::{HeldRemoval, PendingProposal},
};
use crate::{
    membership::judge_removal,
    wire::{CANCEL_RULES, DETAILS_RULES, MemberStatus, Response},
};
use proto_ledger::{
    command::{Command, Member, MemberRefusal, NodeId, Role},
    time::Now,
};

impl Replica {
    /// Proposes a removal, refuses it as a whole, or holds it until more voters are heard.
    pub(super) fn consider_removal(&mut self, removal: HeldRemoval, now: Now) {
        let waited_ns = now.boot_ns.saturating_sub(removal.since_ns);
        let refusal = match self.judge(&removal, now) {
            Ok(()) => return self.propose_removal(removal, now),
            Err(MemberRefusal::NoMajority) if waited_ns <= self.election_ns() => {
                return self.proposals.held_removals.push(removal);
            }
            // An earlier release would close its connection at a reason that it cannot read.
            Err(MemberRefusal::NoMajority)
                if (1..CANCEL_RULES).contains(&self.announced_rules(removal.requester.node)) =>
            {
                MemberRefusal::LastVoter
            }
            Err(refusal) => refusal,
        };
        self.respond(removal.requester, Response::Member(refusal));
    }

    fn judge(&self, removal: &HeldRemoval, now: Now) -> Result<(), MemberRefusal> {
        let machine = &self.machine;
        let is_known = |node: &NodeId| machine.member(*node).is_some() || machine.is_removed(*node);
        if !removal.nodes.iter().all(is_known) {
            return Err(MemberRefusal::Unknown);
        }
        let is_heard_since = |node: NodeId| {
            let heard_ns = self.last_contact_ns.get(&node);
            node == self.settings.node || heard_ns.is_some_and(|at| *at > removal.since_ns)
        };
        let configuration = machine.configuration();
        let voters = machine
            .members()
            .filter(|(_, entry)| entry.role == Role::Voter);
        let voters = voters.map(|(node, entry)| {
            let status = self.member_status(node, entry, now);
            MemberStatus {
                // A joint change is completed before the next one begins.
                learner: !configuration.voters.contains(&node),
                // A node that waits for a place among the learners can replace nobody.
                reachable: status.reachable && is_heard_since(node) && configuration.contains(node),
                leaving: status.leaving || self.proposals.is_removing(node),
                ..status
            }
        });
        judge_removal(&voters.collect::<Vec<_>>(), &removal.nodes)
    }

    fn propose_removal(&mut self, removal: HeldRemoval, now: Now) {
        let HeldRemoval {
            requester, nodes, ..
        } = removal;
        let is_recorded = self.machine.rules_version() >= DETAILS_RULES;
        let departs = nodes
            .iter()
            .filter(|_| is_recorded)
            .map(|&node| Command::Depart {
                node,
                is_heard: self.is_reachable(node, now),
            });
        let removes = nodes
            .iter()
            .map(|&node| Command::Member(Member::Remove { node }));
        let mut proposal = PendingProposal::new(Some(requester), departs.chain(removes).collect());
        proposal.removes = nodes;
        self.enqueue(requester, proposal, now);
    }
}
