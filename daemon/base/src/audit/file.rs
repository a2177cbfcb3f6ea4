//! The file sink: appends, rotates, watches the free space, and notices when the file was moved.

use super::{
    batch::Batch,
    retention::Retention,
    rotated::{RotatedFiles, end_last_line},
    sink,
};
use crate::{lock, settings::AuditFile};
use anyhow::Context as _;
use cluster_platform::sys::{FileStamp, OpenOptionsExt as _};
use std::{
    fs::{File, OpenOptions, TryLockError},
    io,
    path::Path,
    sync::{
        Arc, Mutex,
        mpsc::{SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
    time::UNIX_EPOCH,
};

const LOG: &str = "daemon::audit::file";

/// How often the free space is checked, and the path of a file to which nothing is written, ms.
const CHECK_MS: u64 = 1_000;
/// How long after a failed rotation the next one is tried, ms; lines are still written to the open file.
const ROTATE_RETRY_MS: u64 = 60_000;

/// Returns the free bytes of a path's file system; tests use their own.
pub(super) type FreeBytes = Box<dyn FnMut(&Path) -> io::Result<u64> + Send>;

pub(super) struct FileSink {
    settings: AuditFile,
    closed: RotatedFiles,
    retention: Arc<Mutex<Retention>>,
    /// The thread that removes closed files.
    removing: Option<(SyncSender<()>, JoinHandle<()>)>,
    free: FreeBytes,
    /// `None` after an open that failed: it is tried again with the next line.
    open: Option<Open>,
    next_check_ms: u64,
    next_rotate_ms: u64,
    /// The disk has less than `min_free`.
    short: bool,
}

struct Open {
    file: File,
    stamp: FileStamp,
    bytes: u64,
    born_ms: u64,
}

impl Drop for Open {
    fn drop(&mut self) {
        // Closing would not unlock the file while a starting child process shares the descriptor.
        let _ = self.file.unlock();
    }
}

impl FileSink {
    /// Opens or makes the file. Errors: no directory, no right, no regular file, another writer.
    pub(super) fn open(
        settings: AuditFile,
        free: impl FnMut(&Path) -> io::Result<u64> + Send + 'static,
        unix_ms: u64,
    ) -> anyhow::Result<Self> {
        let path = &settings.path;
        RotatedFiles::beside(path).note_present(None);
        let open = Open::append(path, unix_ms)
            .with_context(|| format!("audit: {} cannot be opened", path.display()))?;
        let mut sink = Self {
            closed: RotatedFiles::beside(path),
            retention: Arc::new(Retention::new(path, settings.rotate_bytes).into()),
            removing: None,
            free: Box::new(free),
            open: Some(open),
            next_check_ms: 0,
            next_rotate_ms: 0,
            short: false,
            settings,
        };
        sink.check(unix_ms);
        Ok(sink)
    }

    fn is_due(&self, open: &Open, next_line: u64, unix_ms: u64) -> bool {
        let too_long = open.bytes.saturating_add(next_line) > self.settings.rotate_bytes;
        let age = self.settings.rotate_age.map(|age| age.as_millis() as u64);
        let too_old = age.is_some_and(|age| unix_ms.saturating_sub(open.born_ms) >= age);
        open.bytes > 0 && (too_long || too_old) && unix_ms >= self.next_rotate_ms
    }

    /// Renames the file and opens a new one. Whatever fails, lines can still be written.
    fn rotate(&mut self, unix_ms: u64) {
        let Some(open) = &self.open else { return };
        let moved = open
            .file
            .sync_data()
            .and_then(|()| self.closed.take_in(&self.settings.path, unix_ms));
        if let Err(error) = moved {
            tracing::warn!(target: LOG, %error, "audit: the file cannot be rotated");
            self.next_rotate_ms = unix_ms.saturating_add(ROTATE_RETRY_MS);
            return;
        }
        self.open = None;
        if !self.settings.retain_required
            && let Err(error) = self.remove_surplus()
        {
            tracing::warn!(target: LOG, %error, "audit: closed files cannot be removed");
        }
    }

    /// In a thread of its own, because files are read for that.
    fn remove_surplus(&mut self) -> io::Result<()> {
        let (retention, keep) = (self.retention.clone(), self.settings.keep);
        let (wake, _) = match &mut self.removing {
            Some(running) => running,
            none => {
                let (wake, woken) = sync_channel(1);
                let work = move || woken.iter().for_each(|()| lock(&retention).reduce_to(keep));
                let thread = thread::Builder::new().name("audit-retention".into());
                none.insert((wake, thread.spawn(work)?))
            }
        };
        // If the queue is full, the thread is about to look anyway.
        let _ = wake.try_send(());
        Ok(())
    }

    fn ensure_open(&mut self, unix_ms: u64) -> io::Result<&mut Open> {
        match &mut self.open {
            Some(open) => Ok(open),
            none => Ok(none.insert(Open::append(&self.settings.path, unix_ms)?)),
        }
    }

    /// Checks the disk and the path.
    fn check(&mut self, unix_ms: u64) {
        self.next_check_ms = unix_ms.saturating_add(CHECK_MS);
        self.check_path(unix_ms);
        if self.settings.min_free > 0 {
            self.check_space();
        }
    }

    /// Leaves a file that was moved, deleted or emptied. logrotate compresses a file at once after
    /// moving it, so a line that followed it there would be lost.
    fn check_path(&mut self, unix_ms: u64) {
        let found = FileStamp::at(&self.settings.path).ok();
        let is_left = |open: &mut Open| {
            found.is_none_or(|found| !found.is_same_file(&open.stamp) || found.length < open.bytes)
        };
        let Some(left) = self.open.take_if(is_left).filter(|left| left.bytes > 0) else {
            return;
        };
        let is_gone =
            FileStamp::of(&left.file).is_ok_and(|now| now.links == 0 || now.length < left.bytes);
        if is_gone && !self.closed.foreign_lengths().contains(&(left.bytes as u32)) {
            tracing::warn!(target: LOG, "audit: the open file was deleted or emptied, and its records with it");
        }
        if let Err(error) = self.closed.note_taken(left.bytes, unix_ms) {
            tracing::warn!(target: LOG, %error, "audit: the loss of the file cannot be noted for readers");
        }
    }

    /// No file is deleted for space: something else may have filled the disk, and then the trail
    /// would go without ending the shortage.
    fn check_space(&mut self) {
        let free = (self.free)(self.closed.directory()).inspect_err(
            |error| tracing::warn!(target: LOG, %error, "audit: the free space cannot be read"),
        );
        let is_short = free.is_ok_and(|free| free < self.settings.min_free);
        if is_short && !self.short {
            tracing::warn!(target: LOG, "audit: the disk has less than min_free: make room on it");
        }
        self.short = is_short;
    }
}

impl sink::Out for FileSink {
    fn write(&mut self, batch: &mut Batch, unix_ms: u64) -> io::Result<()> {
        if unix_ms >= self.next_check_ms {
            self.check(unix_ms);
        } else {
            self.check_path(unix_ms);
        }
        while !batch.is_empty() {
            if self.open.is_none() {
                // The rest of a line must not be at the start of a file.
                batch.rewind();
            }
            let next_line = batch.line().map_or(0, |line| line.len() as u64 + 1);
            self.ensure_open(unix_ms)?;
            let due = self
                .open
                .as_ref()
                .is_some_and(|open| self.is_due(open, next_line, unix_ms));
            if due && batch.at_line_start() {
                self.rotate(unix_ms);
            }
            let rotate_bytes = self.settings.rotate_bytes;
            let open = self.ensure_open(unix_ms)?;
            let room = rotate_bytes.saturating_sub(open.bytes);
            open.bytes += sink::write_some(&mut open.file, batch, room)? as u64;
        }
        Ok(())
    }

    fn tick(&mut self, unix_ms: u64) -> bool {
        if unix_ms >= self.next_check_ms {
            self.check(unix_ms);
            let due = |open: &Open| self.is_due(open, 0, unix_ms);
            if self.open.as_ref().is_some_and(due) {
                self.rotate(unix_ms);
            }
        }
        !(self.short && self.settings.retain_required)
    }

    fn is_short_of_space(&self) -> bool {
        self.short
    }

    fn reopen(&mut self) {
        self.check_path(crate::clock::now().unix_ms);
        self.open = None;
    }

    fn close(&mut self) {
        if let Some((wake, thread)) = self.removing.take() {
            drop(wake);
            let _ = thread.join();
        }
        let has_lines = self.open.as_ref().is_some_and(|open| open.bytes > 0);
        self.closed
            .note_present(has_lines.then_some(&*self.settings.path));
    }

    fn sync(&mut self) -> io::Result<()> {
        self.open
            .as_ref()
            .map_or(Ok(()), |open| open.file.sync_all())
    }
}

impl Open {
    fn append(path: &Path, unix_ms: u64) -> io::Result<Self> {
        if path.metadata().is_ok_and(|found| !found.is_file()) {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut file = OpenOptions::new()
            .append(true)
            .read(true)
            .create(true)
            .mode(0o600)
            .open(path)?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => {
                return Err(io::Error::other("another process writes to it"));
            }
            // Some file systems have no locks.
            Ok(()) | Err(TryLockError::Error(_)) => {}
        }
        end_last_line(&mut file)?;
        let found = file.metadata()?;
        let bytes = found.len();
        let born = found.created().or_else(|_| found.modified()).ok();
        let born_ms = born
            .and_then(|at| at.duration_since(UNIX_EPOCH).ok())
            .map_or(unix_ms, |d| d.as_millis() as u64);
        let born_ms = if bytes == 0 { unix_ms } else { born_ms };
        Ok(Self {
            stamp: FileStamp::of(&file)?,
            file,
            bytes,
            born_ms,
        })
    }
}

#[cfg(test)]
mod tests;
