//! The lines of requests on their way to the writer. A line is made on the thread where its call
//! ends, while the record is in that processor's cache. The writer takes all lines at once, in the
//! order in which they were made.
//!
//! Each thread has a lane of its own, and takes room for several lines at a time while there is
//! plenty. When room gets short, the unused room of all lanes is collected, so the bound is exact.

use super::{
    batch::Batch,
    journal::{Journal, JournalSlot},
};
use crate::{clock, lock};
use proto::audit::Record;
use std::sync::Mutex;
use thread_local::ThreadLocal;
use tokio::sync::{Notify, Semaphore};

/// For how many lines a thread takes room at a time.
const STOCK: usize = 16;

#[derive(Debug)]
pub(super) struct LineQueue {
    lanes: ThreadLocal<Box<Lane>>,
    /// Each permit that is missing belongs to a call in flight, a line in the queue or a lane's
    /// stock.
    pub(super) room: Semaphore,
    pub(super) capacity: usize,
    /// Notified of a lane's first line of a batch.
    pub(super) filled: Notify,
}

#[derive(Debug, Default)]
struct Lane {
    open: Mutex<OpenLane>,
    /// What the writer has taken. The two sets of lines change places, so their memory is kept.
    taken: Mutex<Lines>,
}

#[derive(Debug, Default)]
struct OpenLane {
    lines: Lines,
    /// Each stands for a permit, with its slot if there is a journal.
    stock: Vec<Option<JournalSlot>>,
}

#[derive(Debug, Default)]
struct Lines {
    batch: Batch,
    /// When each was made, nanoseconds of the boot clock.
    times_ns: Vec<u64>,
}

impl LineQueue {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            lanes: ThreadLocal::new(),
            room: Semaphore::new(capacity),
            capacity,
            filled: Notify::new(),
        }
    }

    pub(super) fn in_use(&self) -> usize {
        let lanes = Vec::from_iter(self.lanes.iter().map(|lane| lock(&lane.open)));
        let stocked: usize = lanes.iter().map(|lane| lane.stock.len()).sum();
        (self.capacity - self.room.available_permits()).saturating_sub(stocked)
    }

    /// Takes a permit from this thread's stock. `None`: it has none, and room is not plentiful.
    #[inline]
    pub(super) fn take_stocked(&self, journal: Option<&Journal>) -> Option<Option<JournalSlot>> {
        let stock = &mut lock(&self.lanes.get_or_default().open).stock;
        if stock.is_empty() {
            self.restock(stock, journal);
        }
        stock.pop()
    }

    #[cold]
    fn restock(&self, stock: &mut Vec<Option<JournalSlot>>, journal: Option<&Journal>) {
        if self.room.available_permits() > self.capacity / 2 + STOCK
            && let Ok(mut permits) = self.room.try_acquire_many(STOCK as u32)
        {
            match journal {
                Some(journal) => stock.extend(journal.take_free(STOCK).into_iter().map(Some)),
                None => stock.resize_with(STOCK, || None),
            }
            if let Some(stocked) = permits.split(stock.len()) {
                stocked.forget();
            }
        }
    }

    /// Makes the stock of all threads available to any.
    #[cold]
    pub(super) fn collect_stock(&self, journal: Option<&Journal>) {
        for lane in &self.lanes {
            let stock = &mut lock(&lane.open).stock;
            let permits = stock.len();
            if let Some(journal) = journal.filter(|_| permits > 0) {
                journal.give_back(stock.drain(..).flatten());
            }
            stock.clear();
            self.room.add_permits(permits);
        }
    }

    /// The line takes over the caller's permit.
    pub(super) fn push(&self, record: &Record, slot: Option<JournalSlot>) {
        let mut lane = lock(&self.lanes.get_or_default().open);
        let Lines { batch, times_ns } = &mut lane.lines;
        times_ns.push(clock::boot_ns());
        batch.push(|out| record.write_line(out));
        batch.slots.extend(slot);
        batch.needs_sync |= record.approval.is_some();
        let is_first = batch.len() == 1;
        drop(lane);
        if is_first {
            self.filled.notify_one();
        }
    }

    /// Moves the lines into a batch that is empty.
    pub(super) fn take(&self, batch: &mut Batch) {
        debug_assert!(batch.is_empty());
        // All lanes are locked together, so that no line is taken while an earlier one stays.
        let open = Vec::from_iter(self.lanes.iter().map(|lane| (lane, lock(&lane.open))));
        let mut taken = Vec::new();
        for (lane, mut open) in open {
            if !open.lines.batch.is_empty() {
                let mut lines = lock(&lane.taken);
                std::mem::swap(&mut *lines, &mut open.lines);
                taken.push(lines);
            }
        }
        if let [only] = &mut taken[..] {
            std::mem::swap(batch, &mut only.batch);
        } else {
            let mut lines = Vec::from_iter(
                (taken.iter()).flat_map(|lines| lines.times_ns.iter().zip(lines.batch.lines())),
            );
            lines.sort_by_key(|(time_ns, _)| **time_ns);
            for (_, line) in lines {
                batch.push(|out| out.extend_from_slice(line));
            }
        }
        for lines in &mut taken {
            batch.slots.append(&mut lines.batch.slots);
            batch.needs_sync |= std::mem::take(&mut lines.batch.needs_sync);
            lines.batch.clear();
            lines.times_ns.clear();
        }
        self.room.add_permits(batch.len());
    }
}
