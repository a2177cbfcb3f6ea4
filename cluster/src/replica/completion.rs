//! What a leader sends once an entry is applied: the responses to its requests, and pushes.

use super::{
    Replica,
    proposals::{self, Removal},
    reads::CLIENT_SILENT_NS,
};
use crate::wire::{LogPosition, Push, Response};
use proto_ledger::{
    command::{Batch, Command, MemberRefusal, Reply},
    time::Now,
};

impl Replica {
    /// Sends the responses to the requests in this entry, and the pushes that follow from it.
    pub(super) fn complete_proposals(
        &mut self,
        (index, term): (u64, u64),
        mut applied: Option<(Batch, Vec<Reply>)>,
        now: Now,
    ) {
        let (proposed, lost) = self.proposals.take_applied(index, term);
        for part in lost.into_iter().flat_map(|proposed| proposed.parts) {
            if let Some(requester) = part.requester {
                self.respond(requester, Response::Unknown);
            }
        }
        let at = self.at();
        if let Some((batch, replies)) = applied.as_mut().filter(|_| proposed.is_some()) {
            for (command, reply) in batch.commands.iter().zip(replies) {
                self.note_silent_holders(command, reply, now);
            }
        }
        if let (Some(proposed), Some((_, replies))) = (proposed, &applied) {
            let mut replies = replies.as_slice();
            for part in proposed.parts {
                let (mine, rest) = replies.split_at(part.commands.min(replies.len()));
                replies = rest;
                let Some(requester) = part.requester else {
                    continue;
                };
                let response = proposals::response(mine, at);
                let is_removal =
                    !part.removes.is_empty() && matches!(response, Response::Done { .. });
                if is_removal {
                    let nodes = part.removes;
                    self.proposals.removals.push(Removal { requester, nodes });
                } else {
                    self.respond(requester, response);
                }
            }
        }
        if self.leadership.is_none() {
            return;
        }
        if let Some((batch, replies)) = applied {
            let pushes = &mut self.effects.pushes;
            for (command, reply) in batch.commands.iter().zip(&replies) {
                self.recalls.command_applied(
                    command,
                    reply,
                    self.machine.ledger(),
                    now.boot_ns,
                    pushes,
                );
                #[cfg(feature = "faults")]
                if (self.settings.faults).has(proto_ledger::faults::Fault::LoweredMaxNotRecalled) {
                    continue;
                }
                self.lowered
                    .command_applied(command, index, self.machine.ledger(), pushes);
            }
        }
        self.complete_removals(at);
        self.push_control();
    }

    fn complete_removals(&mut self, at: LogPosition) {
        for removal in std::mem::take(&mut self.proposals.removals) {
            let members = || {
                removal
                    .nodes
                    .iter()
                    .filter_map(|node| self.machine.member(*node))
            };
            if members().next().is_none() {
                self.respond(removal.requester, Response::Done { at });
            } else if members().any(|entry| !entry.leaving) {
                self.respond(
                    removal.requester,
                    Response::Member(MemberRefusal::Cancelled),
                );
            } else {
                self.proposals.removals.push(removal);
            }
        }
    }

    fn push_control(&mut self) {
        let version = self.machine.control().version();
        if version <= self.pushed_version {
            return;
        }
        self.pushed_version = version;
        let ledger = self.machine.ledger();
        let nodes = self.machine.members().map(|(node, _)| node);
        let awake = nodes.filter(|node| ledger.session_of(*node).is_some());
        self.effects
            .pushes
            .extend(awake.map(|node| (node, Push::Control { version })));
    }

    /// Adds to each refusal how much silent nodes hold, so that no call waits for them. The ledger
    /// cannot say that, because only the leader knows whom it hears.
    fn note_silent_holders(&self, command: &Command, reply: &mut Reply, now: Now) {
        let (Command::LeaseBatch { session, batch }, Reply::LeaseBatch(reply)) = (command, reply)
        else {
            return;
        };
        let ledger = self.machine.ledger();
        // After a slow commit, the requester itself may seem silent.
        let is_silent = |node| {
            self.silence_ns(node, now) > CLIENT_SILENT_NS && ledger.node_of(*session) != Some(node)
        };
        for (order, outcome) in batch.orders.iter().zip(&mut reply.leases) {
            if let (Err(_), Some(breakdown)) = (outcome.verdict, &mut outcome.breakdown) {
                breakdown.silent =
                    ledger.held_by(order.request.identity, order.request.key, is_silent);
            }
        }
    }
}
