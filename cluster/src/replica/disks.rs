//! Keeps the lead with a voter that can write.
//!
//! Heartbeats do not wait for the disk, so Raft never replaces a leader whose disk is failing. Such
//! a voter therefore tells the others ([`Extra::DiskFailing`]). If it leads, those that write in
//! time answer ([`Extra::CanWrite`]), and once they are a majority it invites one of them. None of
//! this needs a write of its own. Without such a majority it stays, because every commit of a
//! successor would wait for a failing disk too. While all disks are healthy, nothing is sent.

use super::{Replica, disk_health::DiskHealth};
use crate::wire::Extra;
#[cfg(feature = "faults")]
use proto_ledger::faults::Fault;
use proto_ledger::{
    command::{NodeId, Role},
    time::Now,
};
use std::collections::{BTreeMap, BTreeSet};

/// How often a voter repeats that its disk is failing, and how long a peer's report counts.
const REPORT_INTERVAL_NS: u64 = 250_000_000;
const REPORT_LIFE_NS: u64 = 1_500_000_000;
/// How long a voter with a failing disk leaves an election to the others. It cannot do so for ever:
/// their disks may be no better, or it alone may have the newest entries.
const YIELD_NS: u64 = 5_000_000_000;

#[derive(Debug, Default)]
pub(super) struct Disks {
    pub(super) own: DiskHealth,
    /// When peers last said that their disks are failing, and that they can write. One that is
    /// recovering says both: it counts towards a majority, but is not invited.
    failing_ns: BTreeMap<NodeId, u64>,
    writing_ns: BTreeMap<NodeId, u64>,
    report_due_ns: u64,
    /// The last term in which a leader was known.
    led_term: u64,
    /// Ticks that were withheld from Raft since the last one that it got.
    skipped_ticks: u64,
}

impl Disks {
    pub(super) fn new(term: u64) -> Self {
        Self {
            led_term: term,
            ..Self::default()
        }
    }

    pub(super) fn is_failing(&self, peer: NodeId) -> bool {
        self.failing_ns.contains_key(&peer)
    }

    pub(super) fn peer_can_write(&mut self, peer: NodeId, now: Now) {
        self.writing_ns.insert(peer, now.boot_ns);
    }
}

impl Replica {
    /// Judges this voter's disk, and acts if it is failing.
    pub(super) fn watch_disk(&mut self, now: Now) {
        for reports in [&mut self.disks.failing_ns, &mut self.disks.writing_ns] {
            reports.retain(|_, at_ns| now.boot_ns.saturating_sub(*at_ns) <= REPORT_LIFE_NS);
        }
        if self.peers().next().is_none() {
            // Nobody could take over, so probes would only delay calls.
            self.disks.own = DiskHealth::default();
            return;
        }
        self.disks.own.tick(self.settings.tick_ms);
        let is_failing = self.disks.own.is_failing();
        // In an election, a vote would have to wait behind the probe.
        if self.disks.own.needs_probe() && !(is_failing && self.leaderless_since_ns.is_some()) {
            self.persist_with(|persist| persist.must_sync = true);
        }
        if is_failing {
            self.report_failing_disk(now);
            self.hand_over_to_healthy(now);
        }
    }

    pub(super) fn peer_disk_fails(&mut self, from: NodeId, now: Now) {
        self.disks.failing_ns.insert(from, now.boot_ns);
        let can_write = self.disks.own.is_prompt();
        #[cfg(feature = "faults")]
        let can_write = can_write || self.settings.faults.has(Fault::FailingSuccessorInvited);
        if can_write && self.leader() == Some(from) {
            self.effects.extras.push((from, Extra::CanWrite));
        }
    }

    /// The voters whose disks are failing, in the order of their ids.
    pub(super) fn failing_disks(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.disks.failing_ns.keys().copied().collect();
        nodes.extend(self.disks.own.is_failing().then_some(self.settings.node));
        nodes.sort_unstable();
        nodes
    }

    /// Whether this voter's disk lets it stand for election after this long without a leader.
    pub(super) fn disk_may_campaign(&self, leaderless_ns: u64) -> bool {
        #[cfg(feature = "faults")]
        if self.settings.faults.has(Fault::FailingVoterStands) {
            return true;
        }
        !self.disks.own.is_failing() || leaderless_ns >= YIELD_NS
    }

    /// Lengthens the timeout when elections fail while disks do. A vote is sent only when it is on
    /// disk, so it could otherwise come too late in every term. Returns whether Raft must not get
    /// this tick.
    pub(super) fn prolong_election(&mut self) -> bool {
        let term = self.raft.raft.term;
        if self.leader().is_some() {
            self.disks.led_term = term;
        }
        let factor = match term.saturating_sub(self.disks.led_term) {
            0 | 1 => 1,
            _ if self.failing_disks().is_empty() => 1,
            2 => 4,
            _ => 16,
        };
        self.disks.skipped_ticks = (self.disks.skipped_ticks + 1) % factor;
        self.disks.skipped_ticks > 0
    }

    fn report_failing_disk(&mut self, now: Now) {
        #[cfg(feature = "faults")]
        if self.settings.faults.has(Fault::FailingDiskUntold) {
            return;
        }
        if now.boot_ns < self.disks.report_due_ns {
            return;
        }
        self.disks.report_due_ns = now.boot_ns.saturating_add(REPORT_INTERVAL_NS);
        let reports: Vec<_> = self
            .peers()
            .map(|node| (node, Extra::DiskFailing))
            .collect();
        self.effects.extras.extend(reports);
    }

    fn hand_over_to_healthy(&mut self, now: Now) {
        #[cfg(feature = "faults")]
        if self.settings.faults.has(Fault::FailingLeaderStays) {
            return;
        }
        // After a stall that all disks have shared, others may just be the first to recover.
        if !self.leads() || !self.disks.own.is_late() {
            return;
        }
        let can_write = |node: &NodeId| self.disks.writing_ns.contains_key(node);
        let mut writers: BTreeSet<NodeId> = self.peers().filter(can_write).collect();
        let ids = writers.iter().map(|node| node.0).collect();
        if self.raft.raft.prs().has_quorum(&ids) {
            writers.retain(|node| !self.disks.is_failing(*node));
            self.transfer_leadership(|node| writers.contains(&node), now);
        }
    }

    /// The other members that have a log.
    fn peers(&self) -> impl Iterator<Item = NodeId> {
        let members = self.machine.members();
        members
            .filter(|(node, entry)| entry.role == Role::Voter && *node != self.settings.node)
            .map(|(node, _)| node)
    }
}
