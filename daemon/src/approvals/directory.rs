//! The approvals of `wrap`, in a file of its state directory. A change locks it, reads it and replaces it.

use crate::{clock, file};
use proto::approval::{
    APPROVALS_MAX, Approval, ApprovalId, Approvals, Change, Details, Page, Query, Refusal,
};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::Path,
    time::{Duration, Instant},
};

const FILE: &str = "approvals.json";
/// Version 2 adds `details`.
const VERSION: u32 = 2;
/// Longest file: an approval takes less than 128 KiB, even with every character escaped.
const FILE_BYTES_MAX: u64 = APPROVALS_MAX as u64 * (128 << 10);
/// How long a change waits for the lock. Its holder may have been suspended.
const LOCK_WAIT: Duration = Duration::from_secs(5);
const LOCK_POLL: Duration = Duration::from_millis(2);

#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    approvals: Vec<Approval>,
    #[serde(default)]
    details: Vec<(ApprovalId, Details)>,
}

pub(super) fn read(directory: &Path, query: Query) -> io::Result<Page> {
    Ok(load(directory)?.read(query, clock::now().unix_ms))
}

pub(super) fn change(directory: &Path, change: &Change) -> io::Result<Result<Approval, Refusal>> {
    make_private(directory)?;
    let _lock = locked(&directory.join("approvals.lock"))?;
    let mut approvals = load(directory)?;
    let before = approvals.hash();
    let changed = approvals.apply(change, clock::now().unix_ms);
    if approvals.hash() != before {
        save(directory, &approvals)?;
    }
    Ok(changed)
}

fn load(directory: &Path) -> io::Result<Approvals> {
    let bytes = match file::regular(&directory.join(FILE), FILE_BYTES_MAX) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Approvals::default()),
        read => read?,
    };
    let damaged = |_| io::Error::other(format!("{FILE} is damaged; delete it to be asked anew"));
    match serde_json::from_slice(&bytes).map_err(damaged)? {
        Versioned {
            version: 1..=VERSION,
        } => {
            let stored: Stored = serde_json::from_slice(&bytes).map_err(damaged)?;
            Ok(Approvals::from_iter(stored.approvals).with_details(stored.details))
        }
        Versioned { version } => Err(io::Error::other(format!(
            "a newer Tollgate wrote {FILE}, in format {version}; upgrade this one, or give it another --state"
        ))),
    }
}

/// The file is synced: a yes that is spent must not come back after a power cut.
fn save(directory: &Path, approvals: &Approvals) -> io::Result<()> {
    let stored = Stored {
        version: VERSION,
        approvals: approvals.entries().cloned().collect(),
        details: approvals.details().collect(),
    };
    let beside = directory.join("approvals.new");
    let mut file = private().truncate(true).open(&beside)?;
    file.write_all(&serde_json::to_vec(&stored)?)?;
    file.sync_all()?;
    fs::rename(&beside, directory.join(FILE))?;
    File::open(directory)?.sync_all()
}

fn locked(path: &Path) -> io::Result<File> {
    let (lock, began) = (private().open(path)?, Instant::now());
    loop {
        match lock.try_lock() {
            Ok(()) => return Ok(lock),
            Err(TryLockError::WouldBlock) if began.elapsed() < LOCK_WAIT => {
                std::thread::sleep(LOCK_POLL);
            }
            Err(TryLockError::WouldBlock) => {
                return Err(io::Error::other("another process keeps them locked"));
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}

pub(super) fn make_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
}

pub(super) fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).mode(0o600);
    options
}
