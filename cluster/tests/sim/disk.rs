//! A voter's disk: what is durable, what was written but not synced, and what a crash leaves.

use cluster::{
    machine::{Loader, Manifest},
    replica::{Persist, Recovered},
    rng::Rng,
};
use proto_ledger::limit::ledger::Bounds;
use raft::eraftpb::{Entry, HardState, Snapshot};
use std::{
    collections::{BTreeMap, VecDeque},
    rc::Rc,
};

/// Chunks of an image.
pub type Chunks = Rc<Vec<Vec<u8>>>;

/// The log at one moment.
#[derive(Clone, Default)]
struct Log {
    hard_state: HardState,
    snapshot: Snapshot,
    entries: BTreeMap<u64, Entry>,
}

impl Log {
    fn write(&mut self, write: &Persist) {
        if let Some(snapshot) = &write.install {
            self.snapshot = snapshot.clone();
            self.entries.clear();
        }
        if let Some(first) = write.entries.first()
            && self
                .entries
                .last_key_value()
                .is_some_and(|(last, _)| *last >= first.index)
        {
            self.entries.split_off(&first.index);
        }
        for entry in &write.entries {
            self.entries.insert(entry.index, entry.clone());
        }
        if let Some(hard_state) = &write.hard_state {
            self.hard_state = hard_state.clone();
        }
        if let Some((snapshot, _)) = &write.compact {
            self.snapshot = snapshot.clone();
        }
    }

    /// Removes entries that the snapshot covers.
    fn compact(&mut self, write: &Persist) {
        if let Some((_, upto)) = &write.compact {
            self.entries = self.entries.split_off(&(upto + 1));
        }
    }
}

/// Until a time, each sync takes this long.
#[derive(Clone, Copy, Default)]
pub struct Failure {
    pub sync_ns: u64,
    pub until_ns: u64,
}

#[derive(Default)]
pub struct Disk {
    durable: Log,
    /// The durable log with everything in `writes` applied. Compacted entries are kept for the invariants.
    seen: Log,
    /// In order. Writes that need no sync become durable with the next one that does.
    writes: VecDeque<Persist>,
    /// Files of states, each written and synced as a whole.
    images: BTreeMap<(u64, u64), Chunks>,
    /// When the last queued write will be complete.
    pub busy_until_ns: u64,
    pub failure: Failure,
}

impl Disk {
    /// How long a write waits for its sync, if the disk is failing. As in the driver, all writes
    /// that arrive during one sync share the next.
    pub fn failing_ns(&self, true_ns: u64) -> Option<u64> {
        let Failure { sync_ns, until_ns } = self.failure;
        let busy_ns = self.busy_until_ns.saturating_sub(true_ns);
        let more_ns = if busy_ns > sync_ns { 0 } else { sync_ns };
        (true_ns < until_ns).then(|| busy_ns.saturating_add(more_ns).min(until_ns - true_ns))
    }

    /// The disk of the first voter of a new cluster.
    pub fn initialize(&mut self, recovered: &Recovered, manifest: Manifest, chunks: Chunks) {
        self.durable = Log {
            hard_state: recovered.hard_state.clone(),
            snapshot: recovered.snapshot.clone(),
            entries: recovered
                .entries
                .iter()
                .map(|e| (e.index, e.clone()))
                .collect(),
        };
        self.seen = self.durable.clone();
        self.store(manifest, chunks);
    }

    /// Queues a write, which becomes durable with [`Disk::synced`].
    pub fn write(&mut self, write: Persist) {
        self.seen.write(&write);
        self.writes.push_back(write);
    }

    /// Everything up to this number is durable.
    pub fn synced(&mut self, number: u64) {
        while self.writes.front().is_some_and(|w| w.number <= number) {
            if let Some(write) = self.writes.pop_front() {
                self.durable.write(&write);
                self.durable.compact(&write);
            }
        }
        self.forget_images();
    }

    pub fn store(&mut self, manifest: Manifest, chunks: Chunks) {
        self.images.insert((manifest.index, manifest.hash), chunks);
    }

    /// The chunks of a state, if its file exists.
    pub fn image(&self, manifest: Manifest) -> Option<Chunks> {
        self.images.get(&(manifest.index, manifest.hash)).cloned()
    }

    /// An entry as the process wrote it, synced or not.
    pub fn entry(&self, index: u64) -> Option<&Entry> {
        self.seen.entries.get(&index)
    }

    /// The worst case of a power loss. The process ends.
    pub fn lose_unsynced(&mut self) {
        self.writes.clear();
    }

    /// Ends the process. With a power loss, a random number of unsynced writes is lost; otherwise the system completes
    /// them. Returns how many were lost.
    pub fn crash(&mut self, power: bool, rng: &mut Rng) -> usize {
        let keep = if power {
            rng.below(self.writes.len() as u64 + 1) as usize
        } else {
            self.writes.len()
        };
        let lost = self.writes.len() - keep;
        for write in self.writes.drain(..).take(keep) {
            self.durable.write(&write);
            self.durable.compact(&write);
        }
        self.seen = self.durable.clone();
        self.busy_until_ns = 0;
        self.forget_images();
        lost
    }

    /// What a starting process recovers.
    pub fn recover(&self, bounds: Bounds, rules_max: u32) -> Result<Recovered, String> {
        let machine = match self.durable.snapshot.get_data() {
            [] => None,
            data => {
                let manifest = Manifest::decode(data).map_err(|e| e.to_string())?;
                let chunks = self.image(manifest).ok_or("the image is not on the disk")?;
                Some(load(manifest, &chunks, bounds, rules_max)?)
            }
        };
        Ok(Recovered {
            hard_state: self.durable.hard_state.clone(),
            snapshot: self.durable.snapshot.clone(),
            machine,
            entries: self.durable.entries.values().cloned().collect(),
        })
    }

    /// Removes files of states older than the durable snapshot.
    fn forget_images(&mut self) {
        let index = self.durable.snapshot.get_metadata().index;
        self.images.retain(|(at, _), _| *at >= index);
    }
}

/// Loads a state.
pub fn load(
    manifest: Manifest,
    chunks: &[Vec<u8>],
    bounds: Bounds,
    rules_max: u32,
) -> Result<cluster::machine::Machine, String> {
    let mut loader = Loader::new(manifest, bounds).with_rules_max(rules_max);
    for chunk in chunks {
        loader.chunk(chunk).map_err(|e| e.to_string())?;
    }
    loader.finish().map_err(|e| e.to_string())
}
