//! The Raft log on disk (raft-engine), with the machine's states next to it.
//!
//! The engine writes a batch atomically. Hard state, entries and the metadata of the newest snapshot are written
//! together, and the batch that names a snapshot also removes the entries it covers; the snapshot's file was synced
//! before. A torn last write is cut off. Nothing else is repaired: a damaged or inconsistent log stops the node, which
//! must then be removed and join again.

mod files;
mod repair;
mod stopped;
mod verify;

pub(crate) use repair::copy_sound_part;

use crate::{
    disk,
    error::OpenError,
    machine::{Image, Manifest},
    replica::{Persist, Recovered},
    snapshot_file,
};
use cluster_platform::atomic_file;
use proto_ledger::{command::NodeId, limit::ledger::Bounds};
use raft::eraftpb::{Entry, HardState, Snapshot};
use raft_engine::{Command, Config, LogBatch, MessageExt, ReadableSize, RecoveryMode};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

type Engine = raft_engine::Engine<files::Files>;

/// There is only one Raft group.
const GROUP: u64 = 1;
/// The key of the log's owner: cluster and node, little-endian.
const OWNER: &[u8] = b"owner";
const HARD_STATE: &[u8] = b"hard_state";
const SNAPSHOT: &[u8] = b"snapshot";
/// Size of one file of the log.
const FILE_BYTES: u64 = 32 << 20;
/// Size of the log beyond which obsolete files are removed.
const PURGE_BYTES: u64 = 128 << 20;
pub(crate) const REMEDY: &str = "if the other voters are a majority, replace this node: run `tollgate cluster \
    remove NODE` on one of them, move this data directory aside, and join again with a token of `tollgate cluster token`. \
    If the directory has `ca.key`, first copy that into the data directory of another voter and restart that voter. \
    A node that is alone: `tollgate cluster restore` from a snapshot into an empty directory, or `tollgate cluster \
    recover --force`, which keeps what precedes the damage. Both can undo revocations";

/// Tells the engine how to find the index of an entry.
#[derive(Clone, Copy, Debug)]
struct Indexed;

impl MessageExt for Indexed {
    type Entry = Entry;
    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

pub struct Log {
    engine: Arc<Engine>,
    dir: PathBuf,
    snapshots: PathBuf,
    owner: [u8; 24],
    /// The last one written. Installing a snapshot clears the log, so it must be written again.
    hard_state: HardState,
}

impl Log {
    /// Opens the log of a node. Creates missing directories.
    pub fn open(
        dir: &Path,
        snapshots: &Path,
        cluster: u128,
        node: NodeId,
    ) -> Result<Self, OpenError> {
        for dir in [dir, snapshots] {
            disk::make_dir(dir).map_err(disk::at(dir))?;
        }
        let text = dir.to_str().ok_or_else(|| {
            OpenError::Unusable(format!("{}: the path is not UTF-8", dir.display()))
        })?;
        let config = Config {
            dir: text.to_owned(),
            batch_compression_threshold: ReadableSize(0),
            target_file_size: ReadableSize(FILE_BYTES),
            purge_threshold: ReadableSize(PURGE_BYTES),
            recovery_threads: 1,
            recovery_mode: RecoveryMode::AbsoluteConsistency,
            ..Config::default()
        };
        repair::prepare(dir)?;
        // The engine panics on some kinds of damage instead of returning an error.
        let opened = std::panic::catch_unwind(|| {
            Engine::open_with_file_system(config, Arc::new(files::Files))
        });
        let engine = match opened {
            Ok(Ok(engine)) => Arc::new(engine),
            Ok(Err(error)) => return Err(damaged(dir, error.to_string())),
            Err(_) => return Err(damaged(dir, "it cannot be replayed".into())),
        };
        let mut owner = [0; 24];
        owner[..16].copy_from_slice(&cluster.to_le_bytes());
        owner[16..].copy_from_slice(&node.0.to_le_bytes());
        let log = Self {
            engine,
            dir: dir.to_owned(),
            snapshots: snapshots.to_owned(),
            owner,
            hard_state: HardState::default(),
        };
        match log.engine.get(GROUP, OWNER) {
            Some(found) if found != owner => {
                Err(damaged(dir, "it belongs to another node or cluster".into()))
            }
            _ => Ok(log),
        }
    }

    /// Whether [`Log::initialize`] was called. This distinguishes the empty log of a joining node from a lost one.
    pub fn is_initialized(&self) -> bool {
        self.engine.get(GROUP, OWNER).is_some()
    }

    /// Initializes the log: empty for a joining node, with the first state for a new cluster.
    pub fn initialize(&mut self, first: Option<(&Recovered, &Image)>) -> Result<(), OpenError> {
        let mut batch = LogBatch::default();
        let full = |error: raft_engine::Error| damaged(&self.dir, error.to_string());
        batch
            .put(GROUP, OWNER.to_vec(), self.owner.to_vec())
            .map_err(full)?;
        if let Some((recovered, image)) = first {
            snapshot_file::write(&self.snapshots, image).map_err(disk::at(&self.snapshots))?;
            put(&mut batch, HARD_STATE, &recovered.hard_state).map_err(full)?;
            put(&mut batch, SNAPSHOT, &recovered.snapshot).map_err(full)?;
            batch
                .add_entries::<Indexed>(GROUP, &recovered.entries)
                .map_err(full)?;
        }
        self.engine.write(&mut batch, true).map_err(full)?;
        atomic_file::sync_parent(&self.dir.join("any")).map_err(disk::at(&self.dir))
    }

    /// Reads everything that is on disk.
    pub fn recover(&mut self, bounds: Bounds) -> Result<Recovered, OpenError> {
        let bad = |why: &str| damaged(&self.dir, why.to_owned());
        let hard_state: HardState = self.message(HARD_STATE)?.unwrap_or_default();
        let snapshot: Snapshot = self.message(SNAPSHOT)?.unwrap_or_default();
        let at = snapshot.get_metadata().index;
        let mut machine = None;
        if at > 0 {
            let manifest = Manifest::decode(&snapshot.data)
                .map_err(|error| snapshot_file::LoadError::from(error).at(&self.dir, REMEDY))?;
            if manifest.index != at {
                return Err(bad("its snapshot has another index"));
            }
            let path = snapshot_file::path(&self.snapshots, at);
            let loaded = snapshot_file::load(&path, manifest, bounds)
                .map_err(|error| error.at(&path, REMEDY))?;
            machine = Some(loaded);
        }
        let mut entries = Vec::new();
        if let (Some(first), Some(last)) = (
            self.engine.first_index(GROUP),
            self.engine.last_index(GROUP),
        ) {
            if first > at + 1 {
                return Err(bad("entries are missing after its snapshot"));
            }
            self.engine
                .fetch_entries_to::<Indexed>(GROUP, first, last + 1, None, &mut entries)
                .map_err(|error| bad(&error.to_string()))?;
        }
        let last = entries.last().map_or(at, |entry| entry.index.max(at));
        if hard_state.commit > last {
            return Err(bad("it ends before what it has committed"));
        }
        snapshot_file::remove_old(&self.snapshots, at, &[]).map_err(disk::at(&self.snapshots))?;
        self.hard_state = hard_state.clone();
        Ok(Recovered {
            hard_state,
            snapshot,
            machine,
            entries,
        })
    }

    /// Writes these in order, as one atomic batch. After an error nothing more may be written or acknowledged.
    pub fn write(&mut self, writes: &[Persist]) -> Result<(), raft_engine::Error> {
        let mut batch = LogBatch::default();
        let mut sync = false;
        for write in writes {
            sync |= write.must_sync;
            if let Some(hard_state) = &write.hard_state {
                self.hard_state = hard_state.clone();
            }
            if let Some(snapshot) = &write.install {
                batch.add_command(GROUP, Command::Clean);
                batch.put(GROUP, OWNER.to_vec(), self.owner.to_vec())?;
                put(&mut batch, SNAPSHOT, snapshot)?;
                put(&mut batch, HARD_STATE, &self.hard_state)?;
            } else if let Some(hard_state) = &write.hard_state {
                put(&mut batch, HARD_STATE, hard_state)?;
            }
            batch.add_entries::<Indexed>(GROUP, &write.entries)?;
            if let Some((snapshot, upto)) = &write.compact {
                put(&mut batch, SNAPSHOT, snapshot)?;
                let index = upto.saturating_add(1);
                batch.add_command(GROUP, Command::Compact { index });
            }
        }
        if sync && batch.is_empty() {
            // The engine skips the sync if nothing is written.
            batch.put(GROUP, OWNER.to_vec(), self.owner.to_vec())?;
        }
        self.engine.write(&mut batch, sync)?;
        Ok(())
    }

    /// Syncs and closes the log, and records how far it reaches. Its [`Log::purger`] must have ended.
    pub fn close(self) -> Result<(), OpenError> {
        let in_use = || OpenError::InUse(self.dir.clone());
        // The engine syncs its files when it is dropped.
        drop(Arc::into_inner(self.engine).ok_or_else(in_use)?);
        stopped::write(&self.dir, &verify::ends(&self.dir)?).map_err(disk::at(&self.dir))
    }

    /// Removes obsolete files; may run concurrently with [`Log::write`].
    pub fn purger(&self) -> impl Fn() -> Result<(), raft_engine::Error> + Send + 'static {
        let engine = Arc::downgrade(&self.engine);
        move || match engine.upgrade() {
            Some(engine) => engine.purge_expired_files().map(|_| ()),
            None => Ok(()),
        }
    }

    /// Returns the size of the log's files.
    pub fn size_reader(&self) -> impl Fn() -> u64 + Send + 'static {
        let engine = Arc::downgrade(&self.engine);
        move || {
            engine
                .upgrade()
                .map_or(0, |engine| engine.get_used_size() as u64)
        }
    }

    fn message<M: protobuf::Message>(&self, key: &[u8]) -> Result<Option<M>, OpenError> {
        self.engine
            .get_message(GROUP, key)
            .map_err(|error| damaged(&self.dir, error.to_string()))
    }
}

fn put(
    batch: &mut LogBatch,
    key: &[u8],
    message: &impl protobuf::Message,
) -> Result<(), raft_engine::Error> {
    batch.put_message(GROUP, key.to_vec(), message)
}

fn damaged(path: &Path, why: String) -> OpenError {
    OpenError::Damaged {
        path: path.to_owned(),
        why,
        remedy: REMEDY,
    }
}

#[cfg(test)]
mod tests;
