//! The journal of calls and changes in flight: a file in the data directory.
//!
//! The kernel keeps what was written to a mapping when its process is killed, so an entry costs no system call. Each permit of
//! the trail has a [`JournalSlot`], which is freed only when the sink has the line. The file is removed at an orderly end. If a
//! start finds it, its entries become the missing lines. `proto::audit::journal` has the format.
//!
//! A full disk is a signal in a mapping. So the file is mapped only where a rewrite needs no new
//! room. Elsewhere the slots are ordinary memory, and each change is written by a system call.

use super::{batch::Batch, read::Source, totals::DailyTotals};
use crate::{lock, sys};
use cluster_platform::sys::{FileExt, OpenOptionsExt, sync_directory};
use memmap2::MmapOptions;
use proto::audit::{
    Record, UncleanEnd,
    journal::{self, SLOT_BYTES, Slot, Unfinished},
};
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Mutex,
};

const LOG: &str = "daemon::audit::journal";

const FILE: &str = "journal";
/// The file grows in these steps, which are a multiple of every size of page.
const STEP_BYTES: usize = 64 << 10;
/// Longest journal of another process that is read, bytes.
const ABANDONED_BYTES_MAX: u64 = 64 << 20;

#[derive(Debug)]
pub(super) struct JournalSlot {
    /// This memory is never given back, so that it can pass between threads as a plain reference.
    pub(super) bytes: &'static mut Slot,
    offset: u64,
}

#[derive(Debug)]
pub(super) struct Journal {
    file: File,
    is_mapped: bool,
    path: PathBuf,
    room: Mutex<Room>,
}

#[derive(Debug, Default)]
struct Room {
    free: Vec<JournalSlot>,
    mapped_bytes: u64,
    /// The disk has refused a write, and has not taken one since.
    has_failed: bool,
}

impl Journal {
    /// Also returns the lines that an unclean end has left unwritten. The caller must hold the lock of the directory.
    /// `totals` gets the calls that were still running then.
    pub(super) fn open(
        directory: &Path,
        trail: &Source,
        totals: &DailyTotals,
        now_ms: u64,
    ) -> io::Result<(Self, Batch)> {
        let path = directory.join(FILE);
        let was_left = path.try_exists()?;
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)?;
        sync_directory(directory)?;
        let bytes = file.metadata()?.len();
        let journal = Self {
            is_mapped: sys::overwrites_in_place(&file),
            file,
            path,
            room: Mutex::default(),
        };
        let mut room = Room::default();
        while room.mapped_bytes < bytes {
            journal.grow(&mut room)?;
        }
        let (free, used) = room
            .free
            .into_iter()
            .partition(|slot| journal::is_free(slot.bytes));
        *lock(&journal.room) = Room {
            free,
            mapped_bytes: room.mapped_bytes,
            has_failed: false,
        };
        let batch = match was_left {
            true => recovered(used, trail, totals, now_ms),
            false => Batch::default(),
        };
        Ok((journal, batch))
    }

    /// A journal for one of the processes that share a directory. It is locked for as long as its process runs.
    pub(super) fn of_process(directory: &Path) -> io::Result<Self> {
        let path = directory.join(format!("{FILE}-{}", crate::clock::request_id()));
        let file = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        // Where a file system has no locks, no other process takes the journal for abandoned either.
        let _ = file.lock();
        Ok(Self {
            is_mapped: sys::overwrites_in_place(&file),
            file,
            path,
            room: Mutex::default(),
        })
    }

    /// Calls `record` with the calls in each journal that a process has left in a directory, and removes that if it returns `true`.
    pub(super) fn take_abandoned(
        directory: &Path,
        now_ms: u64,
        record: impl Fn(Vec<Record>) -> bool,
    ) {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| {
            entry
                .file_name()
                .to_string_lossy()
                .starts_with(&format!("{FILE}-"))
        }) {
            let path = entry.path();
            // An empty one may belong to a process that is about to lock it.
            if entry
                .metadata()
                .is_ok_and(|found| found.is_file() && found.len() > 0)
                && let Ok(file) = File::open(&path)
                && file.try_lock().is_ok()
                && let Ok(bytes) = crate::file::regular(&path, ABANDONED_BYTES_MAX)
            {
                let call = |slot| match journal::read(slot, now_ms)? {
                    Unfinished::Call(record) => Some(*record),
                    Unfinished::Change(_) => None,
                };
                if record(bytes.as_chunks().0.iter().filter_map(call).collect()) {
                    let _ = fs::remove_file(&path);
                }
            }
        }
    }

    /// Whether every call that was entered has its line.
    pub(super) fn is_settled(&self) -> bool {
        let room = lock(&self.room);
        (room.free.len() * SLOT_BYTES) as u64 == room.mapped_bytes
    }

    /// Adds the slots of the next step of the file.
    #[cold]
    #[expect(unsafe_code, reason = "a mapping has no safe interface")]
    fn grow(&self, room: &mut Room) -> io::Result<()> {
        let start = room.mapped_bytes;
        let present = self.file.metadata()?.len().saturating_sub(start);
        let present = present.min(STEP_BYTES as u64) as usize;
        let mut step = vec![0; STEP_BYTES];
        self.file.read_exact_at(&mut step[..present], start)?;
        // This reserves the room for a mapping, also where a restored file has holes.
        if self.is_mapped || present < STEP_BYTES {
            self.file.write_all_at(&step, start)?;
        }
        let step: &'static mut [u8] = if self.is_mapped {
            let mut options = MmapOptions::new();
            // SAFETY: Nothing else changes or shortens the file while it is mapped. It has mode
            // 0600, this process has locked it or its directory, and each range is mapped once.
            let mapping = unsafe { options.offset(start).len(STEP_BYTES).map_mut(&self.file)? };
            Box::leak(Box::new(mapping)).as_mut()
        } else {
            step.leak()
        };
        let slots = step.as_chunks_mut().0.iter_mut().enumerate().rev();
        room.free.extend(slots.map(|(at, bytes)| JournalSlot {
            bytes,
            offset: start + (at * SLOT_BYTES) as u64,
        }));
        room.mapped_bytes += STEP_BYTES as u64;
        Ok(())
    }

    /// Brings the bytes of a slot into the file.
    #[inline]
    pub(super) fn store(&self, slot: &JournalSlot) -> io::Result<()> {
        if self.is_mapped {
            return Ok(());
        }
        let written = self.file.write_all_at(&slot.bytes[..], slot.offset);
        written.inspect_err(|_| lock(&self.room).has_failed = true)
    }

    /// Why calls cannot be entered, or not as many as have come at once. A node that is not ready
    /// gets no calls, so this itself tries whether the disk has room again.
    pub(super) fn problem(&self) -> Option<String> {
        let mut room = lock(&self.room);
        if !room.has_failed && !room.free.is_empty() {
            return None;
        }
        let grown = self.grow(&mut room);
        room.has_failed = grown.is_err();
        let path = self.path.display();
        (grown.err()).map(|error| format!("the journal {path} cannot grow: {error}"))
    }

    /// `None`: the disk has no room for another slot.
    #[inline]
    pub(super) fn take(&self) -> Option<JournalSlot> {
        let mut room = lock(&self.room);
        if room.free.is_empty() {
            room.has_failed = self.grow(&mut room).is_err();
        }
        room.free.pop()
    }

    /// Up to so many slots, without growing the file.
    pub(super) fn take_free(&self, count: usize) -> Vec<JournalSlot> {
        let free = &mut lock(&self.room).free;
        free.split_off(free.len().saturating_sub(count))
    }

    pub(super) fn give_back(&self, slots: impl IntoIterator<Item = JournalSlot>) {
        let mut room = lock(&self.room);
        for slot in slots {
            let is_in_file = !self.is_mapped && !journal::is_free(slot.bytes);
            journal::free(slot.bytes);
            if is_in_file {
                // Calls must not wait for this write. If it fails, a kill may repeat one line.
                drop(room);
                let _ = self.store(&slot);
                room = lock(&self.room);
            }
            room.free.push(slot);
        }
    }

    /// Makes the entries outlast a power cut.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Notes that the trail has every line.
    pub(super) fn close(&self) {
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(target: LOG, %error, "audit: the journal cannot be removed, so the next start will report an unclean end");
        }
    }
}

/// The process may have been killed between writing a line and freeing its slot, so the end of the trail is compared.
fn recovered(slots: Vec<JournalSlot>, trail: &Source, totals: &DailyTotals, now_ms: u64) -> Batch {
    let (written, mut batch) = (trail.open().newest_requests(), Batch::default());
    for slot in slots {
        match journal::read(slot.bytes, now_ms) {
            Some(Unfinished::Call(record)) if written.contains(&record.request.0) => {}
            Some(Unfinished::Call(record)) => {
                if journal::note_counted(slot.bytes) {
                    totals.count(&record);
                }
                batch.push(|out| record.write_line(out));
            }
            Some(Unfinished::Change(operation)) => batch.push(|out| operation.write_line(out)),
            None => tracing::error!(
                target: LOG,
                "audit: an entry of the journal cannot be read, so its line is lost"
            ),
        }
        batch.slots.push(slot);
    }
    let recovered = batch.len() as u64;
    tracing::warn!(
        target: LOG,
        recovered,
        "audit: the last gateway did not close its trail; what it had under way is recorded as unknown"
    );
    batch.push(|out| {
        UncleanEnd {
            unix_ms: now_ms,
            recovered,
        }
        .write_line(out)
    });
    batch.needs_sync = true;
    batch
}
