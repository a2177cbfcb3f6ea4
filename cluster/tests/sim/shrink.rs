//! Removes voters in the worst circumstances: the operator repeats the removal while voters change, removed nodes end
//! for good at once, and all remaining voters lose power and unsynced writes.

use super::{
    clock::{MS, SECOND},
    event::Event,
    plan::Disturbance,
    scenes::Scene,
    world::World,
};
use cluster::wire::{Operate, Response};
use proto_ledger::command::{NodeId, Role};

impl World {
    /// A change of voters is being written.
    pub fn voters_change(&mut self) {
        if std::mem::take(&mut self.check.changing) && self.rng.below(2) == 0 {
            let delay_ns = self.rng.below(5 * MS);
            self.later(delay_ns, Event::RemoveAgain);
        }
    }

    /// An operator repeats an incomplete removal, or cancels it.
    pub fn remove_again(&mut self) {
        let members = self.check.oracle().members();
        let leaving = members.filter(|(_, entry)| entry.leaving);
        let nodes: Vec<NodeId> = leaving.map(|(node, _)| node).collect();
        if nodes.is_empty() {
            return;
        }
        if self.departure.is_none() && self.rng.below(3) == 0 {
            self.operate(Operate::CancelRemoval { nodes });
        } else {
            self.note(Scene::RemovedAgain);
            self.operate(Operate::Remove { nodes });
        }
    }

    /// A voter has applied the removal of others, and may have told them already.
    pub fn voters_left(&mut self) {
        let mut left = std::mem::take(&mut self.check.left);
        left.retain(|node| {
            self.host_of(*node)
                .is_some_and(|host| !self.hosts[host].removed)
        });
        let is_quiet = self.healed || !self.plan.disturbances.contains(&Disturbance::PowerLoss);
        if left.is_empty() || is_quiet || self.rng.below(2) == 0 {
            return;
        }
        for node in left {
            if let Some(host) = self.host_of(node) {
                self.hosts[host].removed = true;
                self.later(0, Event::Retire { host });
            }
        }
        // At once, or after the cluster was idle or busy for a while.
        let delay_ns = self.rng.below(2) * self.rng.below(20 * MS);
        self.later(delay_ns, Event::Blackout);
    }

    /// Like a real one, a removed node stops when half of the voters that it knows refuse it.
    pub fn check_refusal(&mut self, host: usize, from: NodeId, response: &Response) {
        let h = &mut self.hosts[host];
        if *response != Response::Removed {
            h.rejecting.remove(&from);
            return;
        }
        h.rejecting.insert(from);
        let others = h.voters.iter().filter(|node| **node != h.id);
        let rejecting = others.clone().filter(|node| h.rejecting.contains(node));
        if rejecting.count() * 2 >= others.count() && !h.removed {
            h.removed = true;
            self.later(0, Event::Retire { host });
        }
    }

    /// All voters lose power and everything that was not synced.
    pub fn blackout(&mut self) {
        if self.healed {
            return;
        }
        let voters = self.check.oracle().members();
        let voters = voters.filter(|(_, entry)| entry.role == Role::Voter);
        if voters.count() == 1 {
            self.note(Scene::LeftAlone);
        }
        for host in 0..self.hosts.len() {
            if self.hosts[host].votes && self.is_member(host) {
                self.note(Scene::BlackedOut);
                self.hosts[host].disk.lose_unsynced();
                self.end(host, true);
                let delay_ns = 50 * MS + self.rng.below(2 * SECOND);
                self.later(delay_ns, Event::Start { host });
            }
        }
    }
}
