//! What a node waits for after its start. It asks for the leader's status until that is nothing,
//! and from then on now and then, until the cluster has the node's own rules.

use super::{Driver, Waiter};
use crate::{
    handle::Awaited,
    wire::{RULES_MIN, Request, Response, Status},
};
use proto_ledger::{
    command::{NodeId, RULES_VERSION, Role},
    time::Now,
};
use std::sync::atomic::Ordering;

const PAUSE_NS: u64 = 50_000_000;
const UPGRADE_PAUSE_NS: u64 = 2_000_000_000;

#[derive(Debug)]
pub(super) struct Startup {
    /// When the status is next requested, on the boot clock.
    pub(super) due_ns: Option<u64>,
    awaited: Awaited,
    /// What the leader had applied when it first found nothing else missing.
    index: Option<u64>,
}

impl Startup {
    pub(super) fn new() -> Self {
        Self {
            due_ns: Some(0),
            awaited: Awaited::Leader,
            index: None,
        }
    }
}

impl Driver {
    /// Whether the cluster is known to apply rules under which this node serves. Until then the
    /// node has no session and does not read the control plane.
    pub(super) fn has_present_rules(&self) -> bool {
        self.shared.rules_version.load(Ordering::Acquire) >= RULES_MIN
    }

    /// What this voter still needs before another one may stop.
    pub(super) fn awaited(&self) -> Option<Awaited> {
        let applied = self.voter.as_ref()?.replica.machine().index();
        match self.startup.index {
            Some(index) => (applied < index).then_some(Awaited::Log),
            None => Some(self.startup.awaited),
        }
    }

    pub(super) fn refresh_startup(&mut self, now: Now) {
        if self
            .startup
            .due_ns
            .take_if(|due_ns| *due_ns <= now.boot_ns)
            .is_some()
        {
            self.send_own_request(Waiter::Startup, Request::Status, now);
        }
    }

    pub(super) fn receive_startup(&mut self, response: Option<Response>, now: Now) {
        self.startup.awaited = Awaited::Leader;
        if let Some(Response::Status(status)) = response {
            let known = &self.shared.rules_version;
            known.fetch_max(status.rules_version, Ordering::AcqRel);
            self.log_old_voter(&status, now);
            let is_connected =
                |node| (self.transport.iter()).any(|all| all.is_connected_both_ways(node));
            match awaited_by(self.shared.info.node, &status, is_connected) {
                Some(awaited) => self.startup.awaited = awaited,
                None => self.startup.index = self.startup.index.or(Some(status.applied)),
            }
        }
        let is_upgrading = self.shared.rules_version.load(Ordering::Acquire) < RULES_VERSION;
        let pause_ns = match self.startup.index {
            None => Some(PAUSE_NS),
            Some(_) => is_upgrading.then_some(UPGRADE_PAUSE_NS),
        };
        self.startup.due_ns = pause_ns.map(|pause_ns| now.boot_ns.saturating_add(pause_ns));
    }

    fn log_old_voter(&mut self, status: &Status, now: Now) {
        let old = status.members.iter().find(|member| {
            member.role == Role::Voter
                && member.node != self.shared.info.node
                && member.rules_max < RULES_MIN
        });
        if let Some(voter) = old.filter(|_| status.rules_version < RULES_MIN) {
            let mistake = format!(
                "this node serves nothing while the voter {} has a release before 0.5.0: upgrade that voter too, or remove it if it is gone",
                voter.name
            );
            self.log_mistake(&mistake, now);
        }
    }
}

/// What a node lacks by the leader's status, apart from entries of the log.
fn awaited_by(
    node: NodeId,
    status: &Status,
    is_connected: impl Fn(NodeId) -> bool,
) -> Option<Awaited> {
    if status.rules_version < RULES_MIN {
        return Some(Awaited::Rules);
    }
    let member = status.members.iter().find(|member| member.node == node);
    let voter = member.filter(|member| member.role == Role::Voter)?;
    let mut others = status.members.iter().filter(|other| {
        other.role == Role::Voter && other.node != node && other.reachable && !other.leaving
    });
    if others.any(|other| !is_connected(other.node)) {
        return Some(Awaited::Voters);
    }
    status.is_vote_due(voter).then_some(Awaited::Vote)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::MemberStatus;

    /// A member for each letter: `v` votes, `l` learns, `c` is a lease client, and `x` is a voter
    /// that the leader does not reach. The last one is the node that starts.
    fn awaited(members: &str, unconnected: Option<u64>) -> Option<Awaited> {
        let member = |(letter, node)| MemberStatus {
            node: NodeId(node),
            name: String::new(),
            address: String::new(),
            role: if letter == 'c' {
                Role::Client
            } else {
                Role::Voter
            },
            learner: letter == 'l',
            reachable: letter != 'x',
            matched: 0,
            clock_offset_ms: None,
            rules_max: RULES_MIN,
            leaving: false,
        };
        let status = Status {
            cluster: 1,
            leader: NodeId(1),
            term: 1,
            committed: 1,
            applied: 1,
            now_ms: 1,
            rules_version: RULES_MIN,
            members: members.chars().zip(1..).map(member).collect(),
            counters: 0,
            limits: 0,
            conflicts: Vec::new(),
            control_version: 0,
            clock_problem: None,
        };
        awaited_by(NodeId(members.len() as u64), &status, |node| {
            Some(node.0) != unconnected
        })
    }

    #[test]
    fn a_learner_waits_only_for_a_vote_that_is_due() {
        for members in ["vvl", "vll", "vvvll"] {
            assert_eq!(awaited(members, None), Some(Awaited::Vote), "{members}");
        }
        for members in ["v", "vl", "vvv", "vvvl", "vvvvvl"] {
            assert_eq!(awaited(members, None), None, "{members}");
        }
    }

    #[test]
    fn a_voter_waits_for_connections_with_the_voters_that_run() {
        assert_eq!(awaited("vvv", Some(2)), Some(Awaited::Voters));
        for members in ["vxv", "vcv", "vvc"] {
            assert_eq!(awaited(members, Some(2)), None, "{members}");
        }
    }
}
