//! What the driver of a voter has in addition: the replica and the threads that write its log and states.

use super::{States, Writer, states::Job};
use crate::{
    handle::LocalStatus,
    replica::{Effects, Replica},
    transport::SnapshotFile,
};
use proto_ledger::{command::NodeId, time::Now};
use raft::eraftpb::Message;
use std::{collections::BTreeMap, path::PathBuf};

/// How often a voter's status is published.
const STATUS_INTERVAL_NS: u64 = 250_000_000;

pub(crate) struct Voter {
    pub(crate) replica: Replica,
    pub(crate) writer: Writer,
    pub(super) states: States,
    /// The directory of the states.
    pub(super) dir: PathBuf,
    tick_ns: u64,
    next_tick_ns: u64,
    /// States that are being sent, by receiver.
    pub(super) sending: BTreeMap<NodeId, u64>,
    /// The newest state, while the write that names it is not complete. Older ones are removed afterwards.
    pub(super) newest: Option<u64>,
    next_status_ns: u64,
    /// The last `poll` returned effects, so there may be more.
    is_busy: bool,
}

impl Voter {
    pub(crate) fn new(
        replica: Replica,
        writer: Writer,
        states: States,
        dir: PathBuf,
        tick_ms: u64,
        now: Now,
    ) -> Self {
        let tick_ns = tick_ms.max(1).saturating_mul(1_000_000);
        Self {
            replica,
            writer,
            states,
            dir,
            tick_ns,
            next_tick_ns: now.boot_ns.saturating_add(tick_ns),
            sending: BTreeMap::new(),
            newest: None,
            next_status_ns: 0,
            is_busy: true,
        }
    }

    /// The replica's next effects. They contain a write only if the log's queue has room for it.
    pub(super) fn poll(&mut self, now: Now) -> Option<Effects> {
        if !self.writer.has_room() {
            return self.replica.poll_without_disk();
        }
        let effects = self.replica.poll(now);
        self.is_busy = effects.is_some();
        effects
    }

    /// When the replica must be called, boot clock nanoseconds.
    pub(crate) fn deadline_ns(&self) -> u64 {
        if self.is_busy && self.writer.has_room() {
            return 0;
        }
        // Without room the replica is not polled, so its deadline would stay in the past.
        let wanted_ns = self
            .replica
            .deadline_ns()
            .filter(|_| self.writer.has_room());
        let wanted_ns = wanted_ns.unwrap_or(u64::MAX);
        // A leader that is the only member sends no heartbeats. It ticks when something else has woken it.
        if self.leads_alone() {
            return wanted_ns;
        }
        let idle_ns = self.tick_ns * (self.replica.idle_ticks() as u64 - 1);
        wanted_ns.min(self.next_tick_ns.saturating_add(idle_ns))
    }

    /// Whether it is the leader and the only member.
    fn leads_alone(&self) -> bool {
        self.replica.machine().members().nth(1).is_none() && self.replica.leader().is_some()
    }

    /// Makes up for the ticks that a settled voter has slept through. They must come before its
    /// inputs, or they would count as silence after the heartbeat that has woken it.
    pub(crate) fn catch_up(&mut self, now: Now) {
        let idle_ticks = self.replica.idle_ticks();
        for _ in 0..idle_ticks {
            if idle_ticks > 1 && now.boot_ns >= self.next_tick_ns {
                self.next_tick_ns = self.next_tick_ns.saturating_add(self.tick_ns);
                self.replica.tick(now);
            }
        }
    }

    /// Ticks at most once, however much time has passed, so that a node that was suspended does not start an election
    /// at once.
    pub(crate) fn tick(&mut self, now: Now) {
        if now.boot_ns >= self.next_tick_ns {
            self.next_tick_ns = now.boot_ns.saturating_add(self.tick_ns);
            self.replica.tick(now);
        }
    }

    /// Loads a state received from a peer.
    pub(crate) fn load(&mut self, message: Message, file: SnapshotFile) {
        if !self.states.queue(Job::Load(Box::new(message), file)) {
            tracing::warn!("too many snapshots at once: one from a peer is dropped");
        }
    }

    /// A state was delivered to a peer, or could not be.
    pub(crate) fn snapshot_sent(&mut self, to: NodeId, ok: bool) {
        self.sending.remove(&to);
        self.replica.snapshot_sent(to, ok);
    }

    /// Adds the replica's status, at most every [`STATUS_INTERVAL_NS`].
    pub(crate) fn with_replica_status(&mut self, local: LocalStatus, now: Now) -> LocalStatus {
        if now.boot_ns < self.next_status_ns {
            return local;
        }
        self.next_status_ns = now.boot_ns.saturating_add(STATUS_INTERVAL_NS);
        let figures = self.replica.figures(now);
        LocalStatus {
            term: figures.term,
            committed: figures.committed,
            applied: figures.applied,
            log_bytes: self.writer.bytes(),
            slow_sync: self.writer.slow_sync(),
            figures: Some(figures),
            ..local
        }
    }

    pub(super) fn remove_old_states(&self, newest: u64) {
        let sending = self.sending.values().copied().collect();
        // If the queue is full, the next snapshot removes them.
        let _ = self.states.queue(Job::RemoveOld { newest, sending });
    }
}
