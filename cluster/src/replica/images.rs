//! When the state is written to a file, so that the log can be shortened.
//!
//! The log is kept in memory, so it grows to `snapshot_after_bytes` only if it does so within a minute, or if the state
//! is as large.

use super::{Replica, snapshot_of};
use crate::machine::Manifest;
use proto_ledger::time::Now;
use raft::{Storage, eraftpb::Snapshot};

/// Least time between two images, and least growth of the log, unless `snapshot_after_bytes` is reached first.
const INTERVAL_NS: u64 = 60_000_000_000;
const GROWTH_BYTES_MIN: u64 = 64 << 10;
/// First and longest pause before a failed image is written again. The first is short, because a new voter may wait for
/// the image, and a removal for that voter.
const PAUSE_NS: (u64, u64) = (100_000_000, 10_000_000_000);

/// Times are boot clock nanoseconds.
pub(super) struct Images {
    /// The snapshot whose image is being written, and by how much the log had grown since the one before.
    in_progress: Option<(Snapshot, u64)>,
    /// When the last one was started.
    started_ns: u64,
    /// The earliest time for the next one.
    after_ns: u64,
    /// The pause after the next one that fails.
    pause_ns: u64,
}

impl Images {
    pub(super) fn new(now: Now) -> Self {
        Self {
            in_progress: None,
            started_ns: now.boot_ns,
            after_ns: 0,
            pause_ns: PAUSE_NS.0,
        }
    }
}

impl Replica {
    /// Freezes the state if the log has grown enough since the last image, or if a peer needs a snapshot.
    pub(super) fn start_image(&mut self, now: Now) {
        let store = self.raft.store();
        let (index, grown) = (self.machine.index(), store.since_image());
        let is_worthwhile = now.boot_ns.saturating_sub(self.images.started_ns) >= INTERVAL_NS
            && grown > self.machine.image_bytes().max(GROWTH_BYTES_MIN);
        let is_due = is_worthwhile
            || grown > self.settings.snapshot_after_bytes
            || store.is_snapshot_wanted();
        let is_new = index > store.snapshot_index();
        if !is_due
            || !is_new
            || self.images.in_progress.is_some()
            || self.installing.is_some()
            || now.boot_ns < self.images.after_ns
        {
            return;
        }
        let Ok(term) = store.term(index) else { return };
        let image = self.machine.image();
        let snapshot = snapshot_of(&image, term, self.machine.configuration());
        self.raft.mut_store().image_started();
        self.images.in_progress = Some((snapshot, grown));
        self.images.started_ns = now.boot_ns;
        self.effects.image = Some(image);
    }

    /// The file of an image is on disk, or could not be written.
    pub fn image_written(&mut self, manifest: Manifest, ok: bool, now: Now) {
        let images = &mut self.images;
        let Some((snapshot, grown)) = images.in_progress.take() else {
            return;
        };
        if !ok || snapshot.data != manifest.encode() {
            images.after_ns = now.boot_ns.saturating_add(images.pause_ns);
            images.pause_ns = (2 * images.pause_ns).min(PAUSE_NS.1);
            return;
        }
        images.pause_ns = PAUSE_NS.0;
        if self.is_stopped() || manifest.index <= self.raft.store().snapshot_index() {
            return;
        }
        let keep = self.needed_by_peers();
        // A voter that only restarts catches up from these entries.
        let tail_bytes = grown
            .max(GROWTH_BYTES_MIN)
            .min(self.settings.snapshot_after_bytes / 2);
        let upto = self
            .raft
            .mut_store()
            .compact(snapshot.clone(), tail_bytes, keep);
        self.compaction = Some((snapshot, upto));
    }
}
