//! Events and their queue.

use super::{disk::Chunks, failing::FailingPlan, fleet::FleetPlan, net::Packet, policy::Terms};
use cluster::machine::Manifest;
use proto_ledger::command::NodeId;
use raft::eraftpb::Message;
use std::{cmp::Reverse, collections::BinaryHeap};

/// Events with a `run` belong to one run of a host's process and are dropped when it ends.
pub enum Event {
    Tick {
        host: usize,
        run: u32,
    },
    Wake {
        host: usize,
        run: u32,
    },
    Packet {
        host: usize,
        from: NodeId,
        packet: Packet,
    },
    Lost {
        host: usize,
        run: u32,
        node: NodeId,
    },
    Written {
        host: usize,
        run: u32,
        number: u64,
        synced: bool,
    },
    ImageWritten {
        host: usize,
        run: u32,
        manifest: Manifest,
        chunks: Option<Chunks>,
    },
    SnapshotStored {
        host: usize,
        run: u32,
        manifest: Manifest,
        message: Box<Message>,
        chunks: Chunks,
    },
    SnapshotSent {
        host: usize,
        run: u32,
        to: NodeId,
        ok: bool,
    },
    /// The next call of a paced caller of this key arrives.
    PacedCall {
        index: usize,
    },
    /// The next call of a fleet's agent of this key arrives.
    FleetCall {
        plan: FleetPlan,
        index: usize,
    },
    /// The next parallel calls of a healthy fleet arrive.
    Burst,
    /// The next call of the steady agent of this key arrives.
    SteadyCall {
        index: usize,
    },
    /// The next step of a paced run's incident.
    Incident {
        step: u64,
    },
    /// The next step of a run whose disks began to fail this long ago.
    Failing {
        plan: FailingPlan,
        ms: u64,
    },
    /// The next call that uses up the limit of a paced run.
    Drain,
    /// The next call of a calm run arrives.
    CalmCall,
    /// The next call of the workload arrives.
    Call {
        host: usize,
        run: u32,
    },
    Take {
        host: usize,
        run: u32,
        id: u64,
    },
    Settle {
        host: usize,
        run: u32,
        id: u64,
    },
    Retry {
        host: usize,
        run: u32,
        charges: Vec<(usize, u64)>,
        until_ns: u64,
    },
    /// A node activates a new configuration.
    Configure {
        host: usize,
        run: u32,
        limit: usize,
        terms: Terms,
    },
    /// A process that was stopped cleanly ends, at the latest at this time.
    Leave {
        host: usize,
        run: u32,
        until_ns: u64,
    },
    Resume {
        host: usize,
    },
    Start {
        host: usize,
    },
    Disturbance,
    /// An operator repeats an incomplete removal.
    RemoveAgain,
    /// All voters lose power.
    Blackout,
    Flap {
        host: usize,
        left: u32,
    },
    Heal,
    Mend,
    Settled,
    /// The healed cluster has been idle for long enough.
    Slept,
    /// Start of a window in which every persistent caller must succeed.
    Probe {
        index: usize,
        count: u64,
    },
    Probed {
        index: usize,
        window: u64,
    },
    /// A removed machine is switched off.
    Retire {
        host: usize,
    },
    Done,
}

impl Event {
    /// The process that an event belongs to.
    pub fn of(&self) -> Option<(usize, Option<u32>)> {
        Some(match self {
            Event::Tick { host, run }
            | Event::Wake { host, run }
            | Event::Lost { host, run, .. }
            | Event::Written { host, run, .. }
            | Event::ImageWritten { host, run, .. }
            | Event::SnapshotStored { host, run, .. }
            | Event::SnapshotSent { host, run, .. }
            | Event::Call { host, run }
            | Event::Take { host, run, .. }
            | Event::Settle { host, run, .. }
            | Event::Retry { host, run, .. }
            | Event::Leave { host, run, .. }
            | Event::Configure { host, run, .. } => (*host, Some(*run)),
            Event::Packet { host, .. } => (*host, None),
            _ => return None,
        })
    }
}

/// Pending events, sorted by time and then by insertion.
#[derive(Default)]
pub struct Queue {
    /// Time, sequence number, and index in `events`.
    order: BinaryHeap<Reverse<(u64, u64, usize)>>,
    events: Vec<Option<Event>>,
    free: Vec<usize>,
    numbers: u64,
}

impl Queue {
    pub fn push(&mut self, at_ns: u64, event: Event) {
        let at = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[at] = Some(event);
        self.numbers += 1;
        self.order.push(Reverse((at_ns, self.numbers, at)));
    }

    /// The next event and its time.
    pub fn pop(&mut self) -> Option<(u64, Event)> {
        let Reverse((at_ns, _, at)) = self.order.pop()?;
        self.free.push(at);
        Some((at_ns, self.events[at].take()?))
    }
}
