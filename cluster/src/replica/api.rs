//! Inputs and effects of a voter.

use crate::{
    machine::{self, Image, Machine},
    wire::{Extra, Push, Response},
};
use proto_ledger::command::NodeId;
use raft::eraftpb::{Entry, HardState, Message, Snapshot};

/// What was found on disk at the start.
#[derive(Default)]
pub struct Recovered {
    pub hard_state: HardState,
    /// The newest snapshot: its metadata, with a [`machine::Manifest`] as data. Empty for a joining node.
    pub snapshot: Snapshot,
    /// The state of that snapshot.
    pub machine: Option<Machine>,
    /// Entries in order. The first ones may be covered by the snapshot.
    pub entries: Vec<Entry>,
}

#[derive(Clone, Debug)]
pub struct ReplicaSettings {
    pub node: NodeId,
    pub cluster: u128,
    /// Length of one Raft tick.
    pub tick_ms: u64,
    /// Ticks without a leader until an election; at least 2 × `heartbeat_ticks`.
    pub election_ticks: usize,
    pub heartbeat_ticks: usize,
    /// Bytes of entries after which the next snapshot is made at the latest.
    pub snapshot_after_bytes: u64,
    /// Commands that one node may send per second, and in one burst.
    pub node_commands_per_s: u32,
    /// Most requests that wait at once. Further ones get [`Response::Unknown`].
    pub requests_max: usize,
    pub ledger: proto_ledger::limit::ledger::Bounds,
    /// The highest rules version that this node knows: [`proto_ledger::command::RULES_VERSION`], except in tests of upgrades.
    pub rules_max: u32,
    pub seed: u64,
    /// Faults planted by the simulation.
    #[cfg(feature = "faults")]
    pub faults: proto_ledger::faults::Faults,
}

/// What the driver must do. It sends messages, extras, responses and pushes at once. It writes `persist` in order
/// (several writes may be merged) and then calls [`super::Replica::persisted`].
#[derive(Default)]
pub struct Effects {
    /// To other voters; may be lost. The state of a `MsgSnapshot` must be delivered before the message, on a stream of
    /// its own, and the result reported with [`super::Replica::snapshot_sent`].
    pub messages: Vec<Message>,
    /// To other voters; may be lost.
    pub extras: Vec<(NodeId, Extra)>,
    pub persist: Option<Persist>,
    /// A state to write to a file and sync in the background; then call [`super::Replica::image_written`]. One at a
    /// time.
    pub image: Option<Image>,
    /// Responses by node and id of the request.
    pub responses: Vec<(NodeId, u64, Response)>,
    /// To nodes; may be lost.
    pub pushes: Vec<(NodeId, Push)>,
    /// This voter must stop. No other effect is set.
    pub stop: Option<Stop>,
}

/// Why a voter must stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stop {
    /// It was removed. It cannot find out by itself: the remaining voters refuse its connections.
    #[error("this node was removed from the cluster: empty its data directory to join again")]
    Removed,
    /// A committed entry cannot be applied.
    #[error("entry {index} cannot be applied: {error}")]
    Entry {
        index: u64,
        error: machine::MachineError,
    },
    /// A majority has another state at this index.
    #[error("the state at entry {index} differs from that of the majority")]
    Diverged { index: u64 },
    /// A message of a peer contradicts what is committed here: one of the two logs is damaged.
    #[error("the log contradicts a peer's: {0}")]
    Log(String),
}

/// One atomic write to the log.
#[derive(Debug, Default)]
pub struct Persist {
    /// To be reported with [`super::Replica::persisted`].
    pub number: u64,
    /// A peer's snapshot, whose state is on disk. It replaces all entries in the log.
    pub install: Option<Snapshot>,
    /// Entries to append. They replace entries at the same and higher indexes.
    pub entries: Vec<Entry>,
    pub hard_state: Option<HardState>,
    /// A new snapshot, whose state is on disk, and the index up to which entries may be removed.
    pub compact: Option<(Snapshot, u64)>,
    /// Whether the write must be synced before it is reported as complete.
    pub must_sync: bool,
}

impl Effects {
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.extras.is_empty()
            && self.persist.is_none()
            && self.image.is_none()
            && self.responses.is_empty()
            && self.pushes.is_empty()
            && self.stop.is_none()
    }
}

/// Status and counters of a voter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    pub term: u64,
    pub leads: bool,
    /// Last index in the log.
    pub last: u64,
    pub committed: u64,
    pub applied: u64,
    /// Index of the newest snapshot.
    pub snapshot: u64,
    /// Bytes of entries in memory.
    pub log_bytes: u64,
    pub requests: usize,
    /// Elections started by this node.
    pub elections: u64,
    /// Messages from peers that were ignored as invalid.
    pub ignored: u64,
    /// Requests refused because of the rate or the bound on waiting requests.
    pub refused: u64,
    /// Batches proposed.
    pub batches: u64,
    /// Commands proposed.
    pub commands: u64,
    /// This node's wall clock minus the median of the reachable voters', milliseconds.
    pub clock_offset_ms: i64,
    /// The leader waits for `tollgate cluster accept-clock`.
    pub clock_problem: bool,
    /// The voters whose disks are too slow to lead, as far as this one knows.
    pub failing_disks: Vec<NodeId>,
}
