//! The thread that writes and reads the machine's states, which may be large.

use crate::{
    machine::{Image, Machine, Manifest},
    snapshot_file,
    transport::SnapshotFile,
};
use cluster_platform::{atomic_file, simulated::ClockBrake};
use proto_ledger::limit::ledger::Bounds;
use raft::eraftpb::Message;
use std::{
    fs, io,
    path::PathBuf,
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    thread,
};
use tokio::sync::{mpsc, oneshot};

const JOBS_MAX: usize = 16;

pub(crate) enum Job {
    /// Write a state next to the log.
    Write(Image),
    /// Write a state, with the identity secret, to a file of the operator's choice.
    Export {
        image: Image,
        secret: [u8; 16],
        attachments: snapshot_file::Attachments,
        path: PathBuf,
        reply: oneshot::Sender<Result<u64, String>>,
    },
    /// Read a state received from a peer and move it next to the log.
    Load(Box<Message>, SnapshotFile),
    /// Remove states older than the newest one, except those being sent.
    RemoveOld { newest: u64, sending: Vec<u64> },
}

pub(crate) enum Done {
    Written(Manifest, Result<(), String>),
    Loaded(Box<Message>, Result<Box<Machine>, String>),
}

pub(crate) struct States {
    to: SyncSender<(Job, ClockBrake)>,
}

impl States {
    pub(crate) fn start(dir: PathBuf, bounds: Bounds) -> io::Result<(Self, mpsc::Receiver<Done>)> {
        let (to, from) = sync_channel(JOBS_MAX);
        let (results, receiver) = mpsc::channel(JOBS_MAX);
        thread::Builder::new()
            .name("states".into())
            .spawn(move || serve(&dir, bounds, &from, &results))?;
        Ok((Self { to }, receiver))
    }

    /// Queues a job. Returns `false` if the queue is full.
    pub(crate) fn queue(&self, job: Job) -> bool {
        let mut brake = ClockBrake::default();
        brake.set(true);
        self.to.try_send((job, brake)).is_ok()
    }
}

fn serve(
    dir: &std::path::Path,
    bounds: Bounds,
    from: &Receiver<(Job, ClockBrake)>,
    results: &mpsc::Sender<Done>,
) {
    while let Ok((job, _brake)) = from.recv() {
        let done = match job {
            Job::Write(image) => {
                let written = snapshot_file::write(dir, &image).map(|_| ());
                Done::Written(image.manifest, written.map_err(|error| error.to_string()))
            }
            Job::Export {
                image,
                secret,
                attachments,
                path,
                reply,
            } => {
                let written = snapshot_file::write_backup(&path, &image, secret, attachments);
                let written = written.map_err(|error| format!("{}: {error}", path.display()));
                let _ = reply.send(written.map(|()| image.manifest.index));
                continue;
            }
            Job::Load(message, file) => {
                let loaded = load(dir, bounds, &message, &file).map(Box::new);
                Done::Loaded(message, loaded)
            }
            Job::RemoveOld { newest, sending } => {
                if let Err(error) = snapshot_file::remove_old(dir, newest, &sending) {
                    tracing::warn!(%error, "old snapshots cannot be removed");
                }
                continue;
            }
        };
        if results.blocking_send(done).is_err() {
            return;
        }
    }
}

fn load(
    dir: &std::path::Path,
    bounds: Bounds,
    message: &Message,
    file: &SnapshotFile,
) -> Result<Machine, String> {
    let snapshot = message.get_snapshot();
    let manifest = Manifest::decode(&snapshot.data).map_err(|error| error.to_string())?;
    if manifest.index != snapshot.get_metadata().index {
        return Err("its manifest has another index".into());
    }
    let machine = snapshot_file::load(&file.path, manifest, bounds).map_err(|e| e.to_string())?;
    let path = snapshot_file::path(dir, manifest.index);
    fs::rename(&file.path, &path)
        .and_then(|()| atomic_file::sync_parent(&path))
        .map_err(|error| error.to_string())?;
    Ok(machine)
}
