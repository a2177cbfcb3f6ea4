//! The thread that writes the Raft log, so that the loop continues while the disk works.

use super::syncs::Syncs;
use crate::{lock::lock, log::Log, replica::Persist, settings::SyncObserver};
use cluster_platform::{
    clock,
    simulated::{self, ClockBrake},
};
use std::{
    panic::{self, AssertUnwindSafe},
    sync::{
        Arc, Mutex,
        mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    },
    thread,
    time::Duration,
};
use tokio::sync::mpsc;

/// Most writes that wait for the disk. While there are that many, Raft makes no progress.
const QUEUED_MAX: usize = 256;
/// Most writes, and bytes of their entries, that are merged into one.
const MERGED_MAX: usize = 128;
const MERGED_BYTES: usize = 8 << 20;
/// Bytes of entries after which obsolete files are removed.
const PURGE_EVERY_BYTES: usize = 16 << 20;

#[derive(Debug)]
pub(crate) enum Written {
    /// This write and all earlier ones are on disk.
    Upto(u64),
    /// The log cannot be written any more.
    Failed(String),
}

pub(crate) struct Writer {
    to: Option<SyncSender<Persist>>,
    queued: usize,
    engine_bytes: Box<dyn Fn() -> u64 + Send>,
    syncs: Arc<Mutex<Syncs>>,
    brake: ClockBrake,
}

impl Writer {
    /// Starts the thread. The receiver closes when the thread has ended.
    pub(crate) fn start(
        log: Log,
        synced: SyncObserver,
    ) -> std::io::Result<(Self, mpsc::Receiver<Written>)> {
        let (to, from) = sync_channel(QUEUED_MAX);
        let (results, receiver) = mpsc::channel(QUEUED_MAX + 1);
        let engine_bytes = Box::new(log.size_reader());
        let syncs = Arc::<Mutex<Syncs>>::default();
        let timed = syncs.clone();
        let machine = simulated::current();
        thread::Builder::new().name("log".into()).spawn(move || {
            simulated::join(machine);
            run(log, &from, &results, &synced, &timed);
        })?;
        let writer = Self {
            to: Some(to),
            queued: 0,
            engine_bytes,
            syncs,
            brake: ClockBrake::default(),
        };
        Ok((writer, receiver))
    }

    /// Size of the log's files.
    pub(crate) fn bytes(&self) -> u64 {
        (self.engine_bytes)()
    }

    /// How long a sync takes, if the disk is slow.
    pub(crate) fn slow_sync(&self) -> Option<Duration> {
        lock(&self.syncs).slow(clock::instant())
    }

    pub(crate) fn has_room(&self) -> bool {
        self.queued < QUEUED_MAX
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.queued == 0
    }

    /// Queues a write. The caller must check [`Writer::has_room`] first.
    pub(crate) fn write(&mut self, persist: Persist) -> Result<(), String> {
        let to = self.to.as_ref().ok_or("the log is closed")?;
        match to.try_send(persist) {
            Ok(()) => {
                self.queued += 1;
                self.brake.set(true);
                Ok(())
            }
            Err(TrySendError::Full(_)) => Err("the log's queue is full".into()),
            Err(TrySendError::Disconnected(_)) => Err("the log's thread ended".into()),
        }
    }

    /// A write was completed.
    pub(crate) fn written(&mut self) {
        self.queued = self.queued.saturating_sub(1);
        self.brake.set(!self.is_idle());
    }

    /// Ends the thread once it has written what is queued.
    pub(crate) fn close(&mut self) {
        self.to = None;
        self.brake.set(false);
    }
}

fn run(
    log: Log,
    from: &Receiver<Persist>,
    results: &mpsc::Sender<Written>,
    synced: &SyncObserver,
    syncs: &Mutex<Syncs>,
) {
    // The engine panics if it cannot sync. Nothing written after that can be trusted.
    let ended = panic::catch_unwind(AssertUnwindSafe(|| {
        serve(log, from, results, synced, syncs)
    }));
    let why = match ended {
        Ok(Ok(())) => return,
        Ok(Err(error)) => format!("the log cannot be written: {error}"),
        Err(_) => "the log cannot be synced".to_owned(),
    };
    let _ = results.blocking_send(Written::Failed(why));
}

fn serve(
    mut log: Log,
    from: &Receiver<Persist>,
    results: &mpsc::Sender<Written>,
    synced: &SyncObserver,
    syncs: &Mutex<Syncs>,
) -> Result<(), raft_engine::Error> {
    let (purge, purges) = sync_channel::<()>(1);
    let purger = log.purger();
    let clearing = thread::Builder::new().name("log-purge".into());
    let clearing = clearing.spawn(move || {
        while purges.recv().is_ok() {
            if let Err(error) = purger() {
                tracing::warn!(%error, "obsolete files of the log cannot be removed");
            }
        }
    })?;
    let mut unpurged = 0;
    let mut writes = Vec::new();
    while let Ok(first) = from.recv() {
        let mut bytes = size(&first);
        writes.push(first);
        while writes.len() < MERGED_MAX
            && bytes < MERGED_BYTES
            && let Ok(next) = from.try_recv()
        {
            bytes += size(&next);
            writes.push(next);
        }
        let begun = clock::instant();
        let must_sync = writes.iter().any(|write| write.must_sync);
        if must_sync {
            lock(syncs).begin(begun);
        }
        log.write(&writes)?;
        if must_sync {
            let took = clock::since(begun);
            lock(syncs).end(took);
            synced(took);
        }
        for write in writes.drain(..) {
            // One message for each write, because the loop counts them.
            if results.blocking_send(Written::Upto(write.number)).is_err() {
                return Ok(());
            }
        }
        unpurged += bytes;
        if unpurged >= PURGE_EVERY_BYTES {
            unpurged = 0;
            let _ = purge.try_send(());
        }
    }
    drop(purge);
    let _ = clearing.join();
    if let Err(error) = log.close() {
        tracing::warn!(%error, "the clean stop cannot be recorded");
    }
    Ok(())
}

fn size(write: &Persist) -> usize {
    write
        .entries
        .iter()
        .map(|entry| entry.data.len() + 64)
        .sum()
}
