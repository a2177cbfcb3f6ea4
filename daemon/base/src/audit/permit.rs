//! Room for one line, acquired before a call is forwarded or a change is tried, so that the line cannot be lost.

use super::{AuditFull, Shared, journal::JournalSlot};
use crate::local_arc::ThreadArc;
use proto::audit::{Operation, Record, journal};
use std::sync::{Arc, atomic::Ordering::Relaxed};
use tokio::{sync::mpsc::OwnedPermit, task::spawn_blocking};

const LOG: &str = "daemon::audit::permit";

/// For the line of a request. Dropping it releases the room.
#[derive(Debug)]
pub struct AuditPermit {
    /// `None`: the line has taken the room over.
    shared: Option<ThreadArc<Shared>>,
    slot: Option<JournalSlot>,
    is_unnoted: bool,
}

/// For the line of an operator's change.
#[derive(Debug)]
pub struct OperationPermit {
    shared: Arc<Shared>,
    room: OwnedPermit<(Vec<Operation>, Option<JournalSlot>)>,
    slot: Option<JournalSlot>,
}

impl AuditPermit {
    pub(super) fn new(shared: ThreadArc<Shared>, slot: Option<JournalSlot>) -> Self {
        Self {
            shared: Some(shared),
            is_unnoted: false,
            slot,
        }
    }

    /// `None`: the journal has no room.
    #[inline]
    pub(super) fn with_slot(mut self) -> Option<Self> {
        if let Some(journal) = &self.shared.as_ref()?.journal {
            self.slot = Some(journal.take()?);
        }
        Some(self)
    }

    /// Enters a request in the journal, before its server can have it.
    #[inline]
    pub fn note_forwarding(&mut self, record: &Record) {
        if let (Some(slot), Some(shared)) = (&mut self.slot, &self.shared)
            && let Some(journal) = &shared.journal
        {
            journal::note_call(slot.bytes, record);
            self.is_unnoted = journal.store(slot).is_err();
        }
    }

    /// Whether the disk has refused that entry. [`Self::sync`] fails then.
    #[inline]
    pub fn is_unnoted(&self) -> bool {
        self.is_unnoted
    }

    /// Waits until that entry is on the disk.
    pub async fn sync(&self) -> Result<(), AuditFull> {
        let shared = self.shared.as_ref().ok_or(AuditFull)?.arc().clone();
        if self.is_unnoted {
            shared.refused.fetch_add(1, Relaxed);
            return Err(AuditFull);
        }
        sync(shared).await
    }

    /// Queues the record. Never waits, never fails.
    pub fn write(mut self, record: &Record) {
        if let Some(shared) = self.shared.take() {
            if let Some(totals) = shared.totals.get() {
                totals.count(record);
                if let Some(slot) = &mut self.slot {
                    journal::note_counted(slot.bytes);
                }
            }
            shared.queue.push(record, self.slot.take());
        }
    }
}

impl Drop for AuditPermit {
    fn drop(&mut self) {
        if let Some(shared) = &self.shared {
            shared
                .journal
                .iter()
                .for_each(|journal| journal.give_back(self.slot.take()));
            shared.queue.room.add_permits(1);
        }
    }
}

impl OperationPermit {
    pub(super) fn new(
        shared: Arc<Shared>,
        room: OwnedPermit<(Vec<Operation>, Option<JournalSlot>)>,
    ) -> Self {
        Self {
            shared,
            room,
            slot: None,
        }
    }

    /// Enters a change in the journal, and waits until that is on the disk. A line must be written afterwards in any case.
    pub async fn announce(&mut self, operation: &Operation) -> Result<(), AuditFull> {
        if let Some(journal) = &self.shared.journal {
            let slot = self.slot.insert(journal.take().ok_or(AuditFull)?);
            journal::note_change(slot.bytes, operation);
            journal.store(slot).map_err(|_| AuditFull)?;
        }
        sync(self.shared.clone()).await
    }

    /// Queues the line. Never waits, never fails.
    pub fn write(self, operation: Operation) {
        self.write_all(vec![operation]);
    }

    /// Queues the lines of a change that has several parts. They are written and synced together.
    pub fn write_all(self, operations: Vec<Operation>) {
        self.room.send((operations, self.slot));
    }
}

async fn sync(shared: Arc<Shared>) -> Result<(), AuditFull> {
    let synced = spawn_blocking(move || {
        shared
            .journal
            .as_ref()
            .map_or(Ok(()), |journal| journal.sync())
    })
    .await;
    synced.map_err(|_| AuditFull)?.map_err(|error| {
        tracing::error!(target: LOG, %error, "audit: the journal cannot be synced");
        AuditFull
    })
}
