//! Tells nodes that a voter's smaller `max` overrules theirs, so that they give up what they hold.
//!
//! A push can be lost, and a leader can fail before it has sent one. So the leader repeats it for
//! as long as the definitions differ, and a node's client passes it on once for each round.

use crate::wire::Push;
use proto_ledger::{
    command::{Command, NodeId},
    limit::{Identity, ledger::Ledger},
};

const REPEAT_NS: u64 = 1_000_000_000;
/// Most limits that are repeated at once. Further ones take turns.
const REPEATED_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct LoweredLimits {
    /// The log index at which a `max` was last overruled, or at which this leadership began.
    round: u64,
    /// The limit with which the next repetition begins; `None` is the first one.
    next: Option<Identity>,
    due_ns: u64,
}

impl LoweredLimits {
    /// Starts with a round that no earlier leader has used, given the index of this one's first
    /// entry.
    pub(super) fn new(index: u64) -> Self {
        Self {
            round: index,
            ..Self::default()
        }
    }

    /// Announces the limits whose active `max` a command has defined.
    pub(super) fn command_applied(
        &mut self,
        command: &Command,
        index: u64,
        ledger: &Ledger,
        pushes: &mut Vec<(NodeId, Push)>,
    ) {
        let Command::Define { definitions, .. } = command else {
            return;
        };
        for definition in definitions.iter().filter(|one| ledger.overrules(one)) {
            self.round = index;
            self.announce(definition.identity, ledger, pushes);
        }
    }

    pub(super) fn repeat(
        &mut self,
        ledger: &Ledger,
        now_ns: u64,
        pushes: &mut Vec<(NodeId, Push)>,
    ) {
        if now_ns < self.due_ns {
            return;
        }
        self.due_ns = now_ns.saturating_add(REPEAT_NS);
        let first = self.next;
        let mut limits = ledger
            .overruled_limits()
            .skip_while(|identity| Some(*identity) < first);
        for identity in limits.by_ref().take(REPEATED_MAX) {
            self.announce(identity, ledger, pushes);
        }
        self.next = limits.next();
    }

    fn announce(&self, identity: Identity, ledger: &Ledger, pushes: &mut Vec<(NodeId, Push)>) {
        let round = self.round;
        let nodes = ledger.overruled_nodes(identity);
        pushes.extend(nodes.map(|node| (node, Push::Lowered { identity, round })));
    }
}
