//! When a leader switches the cluster to newer rules, and which nodes and requests it refuses for
//! theirs. None of this is part of [`Machine::apply`](crate::machine::Machine::apply), where it would
//! change what old logs compute.
//!
//! Older nodes are refused after the switch, so it waits until none of them serves.

use super::Replica;
use crate::wire::{RULES_MIN, Request, rules_required};
use proto_ledger::{command::NodeId, time::Now};

/// An older lease client that has been silent for this long no longer holds the rules back.
const ABSENT_NS: u64 = 60_000_000_000;

impl Replica {
    /// Whether a request is refused because its node, or the cluster, has rules that are too old.
    pub(super) fn refuses_for_rules(&mut self, node: NodeId, request: &Request) -> bool {
        let rules = self.machine.rules_version();
        let required = rules_required(rules);
        if let Request::Hello { rules_max, .. } = request {
            self.too_old.remove(&node);
            self.too_old
                .extend((*rules_max < required).then_some((node, *rules_max)));
            return *rules_max < required;
        }
        let is_too_old = (1..required).contains(&self.announced_rules(node));
        request.rules_min() > rules || request.rules_min() >= RULES_MIN && is_too_old
    }

    /// The highest rules that a node has announced; 0 if none.
    pub(super) fn announced_rules(&self, node: NodeId) -> u32 {
        let refused = self.too_old.get(&node).copied();
        refused.unwrap_or_else(|| self.machine.rules_max_of(node))
    }

    /// The rules to switch to now, if there are any.
    pub(super) fn next_rules(&self, now: Now) -> Option<u32> {
        let rules = self.machine.rules_version();
        let newest = self.settings.rules_max;
        if newest <= rules {
            return None;
        }
        if self.has_outlived_older_nodes(newest, now) {
            return Some(newest);
        }
        // No node serves under rules before these, so they must not wait.
        let is_due = rules < RULES_MIN && self.machine.may_set_rules(RULES_MIN);
        is_due.then_some(RULES_MIN)
    }

    fn has_outlived_older_nodes(&self, newest: u32, now: Now) -> bool {
        let ledger = self.machine.ledger();
        let serves_older = |node: NodeId| {
            (RULES_MIN..newest).contains(&self.machine.rules_max_of(node))
                && ledger.session_of(node).is_some()
                && self.silence_ns(node, now) < ABSENT_NS
        };
        let mut members = self.machine.members();
        self.machine.may_set_rules(newest) && !members.any(|(node, _)| serves_older(node))
    }
}
