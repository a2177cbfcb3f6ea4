//! Plans changes of voters, from the members of the cluster and the state of Raft.
//!
//! ```text
//! joins ──► learner ──(caught up; as many at once as make the voters odd)──► voter ──(Remove)──► leaving ──► gone
//!                                            (waits until its replacement has caught up, if there is one) ┘
//! ```
//!
//! Every change is one joint change, so that a voter and its replacement change at the same time. The leader ends the
//! joint configuration with a second entry. A leader that is being removed transfers leadership first. If it inherits
//! the second entry from an earlier leader, it is removed at once and steps down.
//!
//! A removal is accepted only if [`judge_removal`] finds that it can be planned. If voters fail
//! before that, the node stays `leaving` until they return, or until the removal is cancelled.

use crate::wire::{MemberStatus, Status};
use proto_ledger::command::{MemberRefusal, NodeId, Role};
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub const VOTERS_MAX: usize = 5;
/// Most nodes that wait to become voters.
pub const LEARNERS_MAX: usize = 5;

/// Raft's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// The voters; in a joint configuration, the new ones.
    pub voters: BTreeSet<NodeId>,
    /// The old voters in a joint configuration, who must still agree; otherwise empty.
    pub outgoing: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
}

impl Configuration {
    /// Converts from Raft's type. `None` if the configuration cannot occur here: no voters, too many, or duplicates.
    pub fn from_conf_state(state: &ConfState) -> Option<Self> {
        let set = |ids: &[u64]| -> Option<BTreeSet<NodeId>> {
            let set: BTreeSet<NodeId> = ids.iter().map(|id| NodeId(*id)).collect();
            (set.len() == ids.len() && !set.contains(&NodeId(0))).then_some(set)
        };
        let read = Self {
            voters: set(&state.voters)?,
            outgoing: set(&state.voters_outgoing)?,
            learners: set(&state.learners)?,
        };
        let is_sound = (1..=VOTERS_MAX).contains(&read.voters.len())
            && read.outgoing.len() <= VOTERS_MAX
            && read.learners.len() <= LEARNERS_MAX + VOTERS_MAX
            && read.learners.is_disjoint(&read.voters)
            && read.learners.is_disjoint(&read.outgoing)
            && state.learners_next.is_empty()
            && !state.auto_leave;
        is_sound.then_some(read)
    }

    /// Converts to Raft's type, in a fixed order.
    pub fn to_conf_state(&self) -> ConfState {
        let ids = |set: &BTreeSet<NodeId>| set.iter().map(|node| node.0).collect::<Vec<u64>>();
        let mut state = ConfState::default();
        state.set_voters(ids(&self.voters));
        state.set_voters_outgoing(ids(&self.outgoing));
        state.set_learners(ids(&self.learners));
        state
    }

    /// Whether both old and new voters must agree.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether the node is a voter or a learner.
    pub fn contains(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.learners.contains(&node)
    }

    /// Whether the node votes, in either half of a joint configuration.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// Whether the node votes now and will continue to. Nodes that a joint change adds or removes do not count, because
    /// losing one of them affects only one of the two halves.
    pub fn is_lasting_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) && (!self.is_joint() || self.outgoing.contains(&node))
    }

    pub fn all_voters(&self) -> BTreeSet<NodeId> {
        self.voters.union(&self.outgoing).copied().collect()
    }
}

/// The input of a plan. The sets contain only voters and future voters.
#[derive(Clone, Debug)]
pub struct MembershipView {
    /// The leader, which makes the plan.
    pub leader: NodeId,
    pub configuration: Configuration,
    /// Members that should vote.
    pub wanted: BTreeSet<NodeId>,
    /// Nodes heard from within an election timeout, including the leader.
    pub reachable: BTreeSet<NodeId>,
    /// Nodes that have (almost) the whole log.
    pub caught_up: BTreeSet<NodeId>,
    /// Nodes that must not be handed the lead.
    pub wrong_clocks: BTreeSet<NodeId>,
}

/// The next change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Start replicating to this node.
    AddLearner(NodeId),
    /// Stop replicating to a node that does not vote.
    RemoveLearner(NodeId),
    /// Enter a joint configuration.
    EnterJoint {
        /// Learners that become voters.
        promote: Vec<NodeId>,
        /// Voters that are removed.
        remove: Vec<NodeId>,
    },
    /// Leave the joint configuration.
    LeaveJoint,
    /// Transfer leadership to this voter.
    TransferLeadership(NodeId),
}

/// The next step towards the wanted voters, if one is possible.
pub fn plan(view: &MembershipView) -> Option<Step> {
    let now = &view.configuration;
    if now.is_joint() {
        if now.voters.contains(&view.leader) {
            return Some(Step::LeaveJoint);
        }
        let target = |node: &&NodeId| {
            view.caught_up.contains(node)
                && view.reachable.contains(node)
                && !view.wrong_clocks.contains(node)
        };
        return now
            .voters
            .iter()
            .find(target)
            .copied()
            .map(Step::TransferLeadership);
    }
    let stay: BTreeSet<NodeId> = now.voters.intersection(&view.wanted).copied().collect();
    let (ready, coming): (Vec<NodeId>, Vec<NodeId>) = now
        .learners
        .iter()
        .filter(|node| view.wanted.contains(node) && view.reachable.contains(node))
        .partition(|node| view.caught_up.contains(node));
    let promote = &ready[..promotion_count(stay.len(), ready.len())];
    let remove: Vec<NodeId> = now.voters.difference(&view.wanted).copied().collect();
    let next: BTreeSet<NodeId> = stay.iter().chain(promote).copied().collect();
    let alive = next.intersection(&view.reachable).count();
    // A leaving voter waits for its replacement, as long as that one is reachable and catching up.
    let is_early =
        promote.is_empty() && promotion_count(stay.len(), ready.len() + coming.len()) > 0;
    let changes = !promote.is_empty() || (!remove.is_empty() && !is_early);
    // Never enters a configuration without a reachable majority, because it could not be left again.
    if changes && is_majority(alive, next.len()) {
        return Some(Step::EnterJoint {
            promote: promote.to_vec(),
            remove,
        });
    }
    let former = now.learners.difference(&view.wanted).next().copied();
    if let Some(node) = former {
        return Some(Step::RemoveLearner(node));
    }
    let newcomer = view.wanted.iter().find(|node| !now.contains(**node));
    newcomer
        .filter(|_| now.learners.len() < LEARNERS_MAX)
        .copied()
        .map(Step::AddLearner)
}

/// Whether the voters can do without these nodes, and without those that are leaving already.
/// Reachable learners count as far as [`plan`] would promote them in the same change.
pub fn judge_removal(members: &[MemberStatus], nodes: &[NodeId]) -> Result<(), MemberRefusal> {
    let (removed, staying): (Vec<_>, Vec<_>) = members
        .iter()
        .filter(|member| member.role == Role::Voter && !member.leaving)
        .partition(|member| nodes.contains(&member.node));
    if removed.iter().all(|member| member.learner) {
        return Ok(());
    }
    let (learners, voters): (Vec<_>, Vec<_>) =
        staying.into_iter().partition(|member| member.learner);
    if voters.is_empty() {
        return Err(MemberRefusal::LastVoter);
    }
    let reachable = |all: &[&MemberStatus]| all.iter().filter(|member| member.reachable).count();
    let promoted = promotion_count(voters.len(), reachable(&learners));
    if !is_majority(reachable(&voters) + promoted, voters.len() + promoted) {
        return Err(MemberRefusal::NoMajority);
    }
    Ok(())
}

fn is_majority(reachable: usize, voters: usize) -> bool {
    reachable > voters / 2
}

impl Status {
    /// Whether a learner will vote as soon as it has caught up. Otherwise it waits for another one,
    /// so that the number of voters stays odd.
    pub fn is_vote_due(&self, member: &MemberStatus) -> bool {
        let staying = || {
            self.members
                .iter()
                .filter(|other| other.role == Role::Voter && !other.leaving)
        };
        let voters = staying().filter(|other| !other.learner).count();
        let learners = staying()
            .filter(|other| other.learner && (other.reachable || other.node == member.node));
        member.learner && !member.leaving && promotion_count(voters, learners.count()) > 0
    }
}

/// How many learners to promote, so that the number of voters becomes odd and is at most [`VOTERS_MAX`].
fn promotion_count(voters: usize, learners: usize) -> usize {
    let room = VOTERS_MAX.saturating_sub(voters).min(learners);
    (1..=room)
        .rev()
        .find(|more| (voters + more) % 2 == 1)
        .unwrap_or(0)
}

impl Step {
    /// The Raft entry of this step; `None` for a transfer of leadership.
    pub fn entry(&self) -> Option<ConfChangeV2> {
        let mut change = ConfChangeV2::default();
        let mut push = |node: NodeId, kind| {
            let mut single = ConfChangeSingle::default();
            single.set_change_type(kind);
            single.node_id = node.0;
            change.mut_changes().push(single);
        };
        match self {
            Step::AddLearner(node) => push(*node, ConfChangeType::AddLearnerNode),
            Step::RemoveLearner(node) => push(*node, ConfChangeType::RemoveNode),
            Step::EnterJoint { promote, remove } => {
                promote
                    .iter()
                    .for_each(|node| push(*node, ConfChangeType::AddNode));
                remove
                    .iter()
                    .for_each(|node| push(*node, ConfChangeType::RemoveNode));
                change.set_transition(ConfChangeTransition::Explicit);
            }
            Step::LeaveJoint => {}
            Step::TransferLeadership(_) => return None,
        }
        Some(change)
    }
}

/// Decodes a configuration change. Entries come from peers, so the general protobuf parser is not used: the bytes must
/// be exactly those of [`Step::entry`].
pub fn read_change(bytes: &[u8]) -> Option<ConfChangeV2> {
    const CHANGES_MAX: usize = 2 * VOTERS_MAX;
    let mut change = ConfChangeV2::default();
    let mut rest = bytes;
    while let Some((tag, after)) = rest.split_first() {
        match tag {
            // Field 1, `transition`: a varint.
            0x08 => {
                let (value, after) = varint(after)?;
                change.set_transition(match value {
                    0 => ConfChangeTransition::Auto,
                    2 => ConfChangeTransition::Explicit,
                    _ => return None,
                });
                rest = after;
            }
            // Field 2, `changes`: a message.
            0x12 => {
                let (length, after) = varint(after)?;
                let length = usize::try_from(length).ok()?;
                let (one, after) = after.split_at_checked(length)?;
                if change.changes.len() >= CHANGES_MAX {
                    return None;
                }
                change.mut_changes().push(read_single(one)?);
                rest = after;
            }
            _ => return None,
        }
    }
    Some(change)
}

fn read_single(bytes: &[u8]) -> Option<ConfChangeSingle> {
    let mut single = ConfChangeSingle::default();
    let mut rest = bytes;
    while let Some((tag, after)) = rest.split_first() {
        let (value, after) = varint(after)?;
        match tag {
            0x08 => single.set_change_type(match value {
                0 => ConfChangeType::AddNode,
                1 => ConfChangeType::RemoveNode,
                2 => ConfChangeType::AddLearnerNode,
                _ => return None,
            }),
            0x10 => single.node_id = value,
            _ => return None,
        }
        rest = after;
    }
    (single.node_id != 0).then_some(single)
}

fn varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let mut value = 0u64;
    for (at, byte) in bytes.iter().take(10).enumerate() {
        let part = u64::from(byte & 0x7f);
        value |= part
            .checked_shl(7 * at as u32)
            .filter(|v| v >> (7 * at) == part)?;
        if byte & 0x80 == 0 {
            return Some((value, &bytes[at + 1..]));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use protobuf::Message as _;

    fn set(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().map(|id| NodeId(*id)).collect()
    }

    /// All nodes except `dead` are reachable and caught up; node 1 leads.
    fn view(
        voters: &[u64],
        outgoing: &[u64],
        learners: &[u64],
        wanted: &[u64],
        dead: &[u64],
    ) -> MembershipView {
        let configuration = Configuration {
            voters: set(voters),
            outgoing: set(outgoing),
            learners: set(learners),
        };
        let mut alive: BTreeSet<NodeId> = configuration.all_voters();
        alive.extend(&configuration.learners);
        let alive: BTreeSet<NodeId> = alive.difference(&set(dead)).copied().collect();
        MembershipView {
            leader: NodeId(1),
            configuration,
            wanted: set(wanted),
            reachable: alive.clone(),
            caught_up: alive,
            wrong_clocks: BTreeSet::new(),
        }
    }

    /// The same, but this node lacks much of the log.
    fn lagging(mut view: MembershipView, node: u64) -> MembershipView {
        view.caught_up.remove(&NodeId(node));
        view
    }

    fn change(promote: &[u64], remove: &[u64]) -> Option<Step> {
        let nodes = |ids: &[u64]| ids.iter().map(|id| NodeId(*id)).collect();
        Some(Step::EnterJoint {
            promote: nodes(promote),
            remove: nodes(remove),
        })
    }

    #[test]
    fn the_number_of_voters_stays_odd_where_it_can() {
        let learn = |id| Some(Step::AddLearner(NodeId(id)));
        for (what, view, step) in [
            ("alone", view(&[1], &[], &[], &[1], &[]), None),
            ("one joins", view(&[1], &[], &[], &[1, 2], &[]), learn(2)),
            ("one waits", view(&[1], &[], &[2], &[1, 2], &[]), None),
            (
                "two go",
                view(&[1], &[], &[2, 3], &[1, 2, 3], &[]),
                change(&[2, 3], &[]),
            ),
            ("not yet", view(&[1], &[], &[2, 3], &[1, 2, 3], &[3]), None),
            (
                "1 to 5",
                view(&[1], &[], &[2, 3, 4, 5], &[1, 2, 3, 4, 5], &[]),
                change(&[2, 3, 4, 5], &[]),
            ),
            (
                "1 to 3, one waits",
                view(&[1], &[], &[2, 3, 4], &[1, 2, 3, 4], &[]),
                change(&[2, 3], &[]),
            ),
            (
                "never 7",
                view(&[1, 2, 3, 4, 5], &[], &[6, 7], &[1, 2, 3, 4, 5, 6, 7], &[]),
                None,
            ),
            (
                "even to odd",
                view(&[1, 2], &[], &[3], &[1, 2, 3], &[]),
                change(&[3], &[]),
            ),
            (
                "even to odd, one waits",
                view(&[1, 2], &[], &[3, 4], &[1, 2, 3, 4], &[]),
                change(&[3], &[]),
            ),
            (
                "replace a dead one",
                view(&[1, 2, 3], &[], &[4], &[1, 2, 4], &[3]),
                change(&[4], &[3]),
            ),
            (
                "its place is not taken yet",
                lagging(view(&[1, 2, 3], &[], &[4], &[1, 2, 4], &[3]), 4),
                None,
            ),
            (
                "whoever was to take its place is gone",
                view(&[1, 2, 3], &[], &[4], &[1, 2, 4], &[3, 4]),
                change(&[], &[3]),
            ),
            (
                "one of two that go, and nobody is needed in its place",
                lagging(view(&[1, 2, 3, 5, 6], &[], &[4], &[1, 2, 3, 4], &[]), 4),
                change(&[], &[5, 6]),
            ),
            (
                "drop a dead one",
                view(&[1, 2, 3], &[], &[], &[1, 2], &[3]),
                change(&[], &[3]),
            ),
            (
                "shrink",
                view(&[1, 2, 3, 4, 5], &[], &[], &[1, 2, 3], &[]),
                change(&[], &[4, 5]),
            ),
            (
                "to the dead",
                view(&[1, 2, 3], &[], &[], &[1, 3], &[3]),
                None,
            ),
            (
                "a learner leaves",
                view(&[1], &[], &[2], &[1], &[]),
                Some(Step::RemoveLearner(NodeId(2))),
            ),
            ("nobody is wanted", view(&[1], &[], &[], &[], &[]), None),
            (
                "settle",
                view(&[1, 2, 3], &[1], &[], &[1, 2, 3], &[]),
                Some(Step::LeaveJoint),
            ),
            (
                "hand on",
                view(&[2, 3], &[1, 2, 3], &[], &[2, 3], &[2]),
                Some(Step::TransferLeadership(NodeId(3))),
            ),
            (
                "nobody to hand on to",
                view(&[2], &[1], &[], &[2], &[2]),
                None,
            ),
        ] {
            assert_eq!(plan(&view), step, "{what}");
        }
    }

    #[test]
    fn changes_are_read_as_they_were_written_and_nothing_else_is() {
        for step in [
            Step::AddLearner(NodeId(u64::MAX)),
            Step::RemoveLearner(NodeId(7)),
            Step::LeaveJoint,
            change(&[4, 5], &[1, 300]).unwrap(),
        ] {
            let entry = step.entry().unwrap();
            let bytes = entry.write_to_bytes().unwrap();
            assert_eq!(read_change(&bytes), Some(entry), "{step:?}");
        }
        for bytes in [
            &b"\x08\x01"[..],
            b"\x08",
            b"\x12\x05\x08\x00",
            b"\x12\x02\x08\x00",
            b"\x1a\x00",
            b"\x12\x0c\x10\xff\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
            b"\x13\x13\x13\x13",
        ] {
            assert_eq!(read_change(bytes), None, "{bytes:02x?}");
        }
    }

    #[test]
    fn who_enters_or_leaves_by_a_joint_change_does_not_count() {
        let mut configuration = Configuration {
            voters: set(&[1, 2, 4]),
            outgoing: set(&[1, 2, 3]),
            learners: set(&[5]),
        };
        let for_good = |configuration: &Configuration| -> Vec<u64> {
            let all = 1..=5;
            all.filter(|id| configuration.is_lasting_voter(NodeId(*id)))
                .collect()
        };
        assert_eq!(for_good(&configuration), [1, 2]);
        configuration.outgoing.clear();
        assert_eq!(for_good(&configuration), [1, 2, 4]);
    }

    #[test]
    fn configurations_that_cannot_come_about_are_not_read() {
        let good = Configuration {
            voters: set(&[1, 2, 3]),
            outgoing: set(&[1]),
            learners: set(&[4]),
        };
        assert_eq!(
            Configuration::from_conf_state(&good.to_conf_state()),
            Some(good.clone())
        );
        let broken: [fn(&mut ConfState); 6] = [
            |state| state.voters.clear(),
            |state| state.voters.push(1),
            |state| state.voters.extend([10, 11, 12]),
            |state| state.learners.push(2),
            |state| state.voters.push(0),
            |state| state.learners_next.push(1),
        ];
        for breaks in broken {
            let mut state = good.to_conf_state();
            breaks(&mut state);
            assert_eq!(Configuration::from_conf_state(&state), None);
        }
    }
}
