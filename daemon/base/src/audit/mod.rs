//! The audit trail: bounded queues before the sinks, back-pressure instead of loss.
//!
//! ```text
//! slot ──► AuditPermit::write ──► queue ─┐
//! rejected ──► suppress ──► queue ───────┴► writer (its own thread) ──► batch ──► sink: file | stdout | syslog
//! ```
//! A permit for the queue is acquired before a call is forwarded and released when the writer takes the line. The writer
//! keeps a line until the sink has it; while the sink fails, calls are refused. `read` finds lines again, in the files or,
//! for the other sinks, in `recent`. The `journal` yields the lines that a killed process did not write.

mod batch;
mod directory;
mod file;
mod journal;
mod moved;
mod permit;
mod queue;
pub mod read;
mod recent;
mod retention;
mod rotated;
mod shared_file;
mod sink;
mod suppress;
mod syslog;
pub mod totals;
mod writer;

use batch::Batch;
pub use directory::DirectoryTrail;
use journal::{Journal, JournalSlot};
pub use permit::{AuditPermit, OperationPermit};
pub use shared_file::SharedFile;
use std::path::Path;

use crate::{
    clock,
    local_arc::SpreadArc,
    settings::{AuditSettings, AuditSink},
    tasks::spawn,
};
use anyhow::Context as _;
use proto::{
    admin::AuditStatus,
    audit::{Operation, Record, Rejection},
};
use queue::LineQueue;
use read::Source;
use recent::{Recent, Remembering};
use std::{
    net::IpAddr,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use suppress::Suppressor;
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::timeout,
};
use totals::DailyTotals;
use writer::{CLOSE_WAIT, Command, Writer};

const LOG: &str = "daemon::audit";

/// Rejections that wait for the writer; beyond, they are counted as suppressed.
const REJECTIONS: usize = 256;
/// Operations of operators that wait for the writer; beyond, operators wait.
const OPERATIONS: usize = 64;
/// Commands that wait for the writer.
const COMMANDS: usize = 4;
/// How long a search waits for the records that are not written yet.
const FLUSH_WAIT: Duration = Duration::from_secs(2);

/// The handle that the gateway holds. The writer ends when it is closed or when every handle is gone.
#[derive(Clone, Debug)]
pub struct Audit {
    rejections: mpsc::Sender<Rejection>,
    operations: mpsc::Sender<(Vec<Operation>, Option<JournalSlot>)>,
    commands: mpsc::Sender<Command>,
    shared: Arc<SpreadArc<Shared>>,
    earlier_sink: Option<Arc<moved::EarlierSink>>,
}

/// There was no room within `audit_wait`, or the sink fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditFull;

/// What handles and writer share.
#[derive(Debug)]
struct Shared {
    queue: LineQueue,
    journal: Option<Journal>,
    /// The sink accepts lines and has room for more calls.
    ready: AtomicBool,
    is_short_of_space: AtomicBool,
    refused: AtomicU64,
    /// Wakes the writer while it waits for more lines.
    hurry: Notify,
    suppressor: Mutex<Suppressor>,
    source: Source,
    /// A trail without a data directory has none.
    totals: OnceLock<Arc<DailyTotals>>,
}

impl Shared {
    fn new(queue: usize, source: Source, journal: Option<Journal>) -> Self {
        Self {
            journal,
            queue: LineQueue::new(queue.max(1)),
            ready: AtomicBool::new(true),
            is_short_of_space: AtomicBool::new(false),
            refused: AtomicU64::new(0),
            hurry: Notify::new(),
            suppressor: Mutex::default(),
            source,
            totals: OnceLock::new(),
        }
    }

    fn collect_stock(&self) {
        self.queue.collect_stock(self.journal.as_ref());
    }

    /// Whether that is a change.
    fn set_ready(&self, ready: bool) -> bool {
        self.ready.swap(ready, Relaxed) != ready
    }
}

impl Audit {
    /// Opens the sink and starts its writer. Errors: the sink cannot be opened, or the thread cannot be started.
    pub fn start(settings: AuditSettings, data_dir: Option<&Path>) -> anyhow::Result<Self> {
        let mut out = sink::open(settings.sink.clone(), now_ms())?;
        let has_run = data_dir.is_some_and(|directory| directory.join(moved::FILE).exists());
        let earlier_sink = data_dir.and_then(|directory| {
            let noted = moved::EarlierSink::note(directory, &settings.sink, now_ms());
            noted.inspect_err(|error| tracing::warn!(target: LOG, %error, "audit: a change of its sink cannot be noted for readers")).ok()?
        });
        let source = match settings.sink {
            AuditSink::File(file) => Source::Growing(file.path),
            AuditSink::Stdout | AuditSink::Syslog(_) => {
                let recent = Arc::new(Recent::new(has_run.then(now_ms)));
                let source = Source::Memory(recent.clone());
                out = Box::new(Remembering { out, recent });
                source
            }
        };
        let totals = data_dir
            .map(|directory| DailyTotals::open(directory, has_run))
            .transpose()
            .context("the folder `usage` in the data directory cannot be read")?;
        let journal = data_dir
            .zip(totals.as_ref())
            .map(|(directory, totals)| Journal::open(directory, &source, totals, now_ms()));
        let journal = journal
            .transpose()
            .context("audit: the journal in the data directory cannot be opened")?;
        let audit = Self {
            earlier_sink: earlier_sink.map(Arc::new),
            ..Self::start_with(out, source, settings.queue, journal, now_ms)?
        };
        if let Some(totals) = totals {
            audit.shared.totals.get_or_init(|| totals.into());
        }
        Ok(audit)
    }

    /// The totals of each day, which count the same calls as the trail does.
    pub fn totals(&self) -> Option<&Arc<DailyTotals>> {
        self.shared.totals.get()
    }

    /// A trail without a sink, which gives no permits. The gateway of `tollgate wrap` records in a [`DirectoryTrail`].
    pub fn closed() -> Self {
        let shared = Shared::new(1, Source::Memory(Arc::default()), None);
        shared.set_ready(false);
        Self {
            rejections: mpsc::channel(1).0,
            operations: mpsc::channel(1).0,
            commands: mpsc::channel(1).0,
            shared: SpreadArc::new(shared.into()).into(),
            earlier_sink: None,
        }
    }

    /// Where this node's records can be read.
    pub fn source(&self) -> Source {
        self.shared.source.clone()
    }

    /// Opens this node's records, which blocks.
    pub fn trail(&self) -> read::Trail {
        self.source().open().after(self.earlier_sink.as_deref())
    }

    fn start_with(
        out: Box<dyn sink::Out>,
        source: Source,
        queue: usize,
        journal: Option<(Journal, Batch)>,
        now_ms: fn() -> u64,
    ) -> anyhow::Result<Self> {
        let (rejections, rejections_taken) = mpsc::channel(REJECTIONS);
        let (operations, operations_taken) = mpsc::channel(OPERATIONS);
        let (commands, commands_taken) = mpsc::channel(COMMANDS);
        let (journal, recovered) = journal.unzip();
        let shared = Arc::new(Shared::new(queue, source, journal));
        let writer = Writer {
            out,
            shared: shared.clone(),
            rejections: rejections_taken,
            operations: operations_taken,
            commands: commands_taken,
            now_ms,
        };
        cluster_platform::thread::spawn("audit", || writer.run(recovered.unwrap_or_default()))
            .context("the audit writer's thread could not be started")?;
        Ok(Self {
            rejections,
            operations,
            commands,
            shared: SpreadArc::new(shared).into(),
            earlier_sink: None,
        })
    }

    /// Queues the record of a stream that had no permit while it was open: it may have been open for hours. Waits in the
    /// background if the queue is full; there are never more such records than there were streams.
    pub fn write_late(self, record: &Record) {
        if let Some(permit) = self.try_acquire() {
            return permit.write(record);
        }
        let record = record.clone();
        spawn(async move {
            match self.acquire().await {
                Some(permit) => permit.write(&record),
                None => {
                    tracing::error!(target: LOG, "audit: the record of a stream is lost: the queue is closed")
                }
            }
        });
    }

    /// Acquires a permit if there is one now.
    pub fn try_slot(&self) -> Option<AuditPermit> {
        let shared = &*self.shared;
        if !shared.ready.load(Relaxed) {
            return None;
        }
        match shared.queue.take_stocked(shared.journal.as_ref()) {
            Some(slot) => Some(AuditPermit::new(shared.handle(), slot)),
            None => self.try_acquire()?.with_slot(),
        }
    }

    /// Acquires a permit; waits at most `wait` (the bound `audit_wait`).
    pub async fn slot(&self, wait: Duration) -> Result<AuditPermit, AuditFull> {
        self.shared.collect_stock();
        if self.shared.ready.load(Relaxed)
            && let Ok(Some(permit)) = timeout(wait, self.acquire()).await
            && let Some(permit) = permit.with_slot()
        {
            return Ok(permit);
        }
        self.shared.refused.fetch_add(1, Relaxed);
        Err(AuditFull)
    }

    fn try_acquire(&self) -> Option<AuditPermit> {
        self.hurry_if_short();
        self.shared.queue.room.try_acquire().ok()?.forget();
        Some(AuditPermit::new(self.shared.handle(), None))
    }

    async fn acquire(&self) -> Option<AuditPermit> {
        self.hurry_if_short();
        self.shared.queue.room.acquire().await.ok()?.forget();
        Some(AuditPermit::new(self.shared.handle(), None))
    }

    /// The writer waits a little, so that it is woken for many lines at once; not when the queue is nearly full.
    fn hurry_if_short(&self) {
        let queue = &self.shared.queue;
        if queue.room.available_permits() <= queue.capacity / 4 {
            self.shared.collect_stock();
            self.shared.hurry.notify_one();
        }
    }

    /// Acquires a permit for the line of an operator's change; waits at most `wait`.
    pub async fn operation_slot(&self, wait: Duration) -> Result<OperationPermit, AuditFull> {
        if !self.shared.ready.load(Relaxed) {
            return Err(AuditFull);
        }
        let reserved = timeout(wait, self.operations.clone().reserve_owned()).await;
        Ok(OperationPermit::new(
            self.shared.arc().clone(),
            reserved.map_err(|_| AuditFull)?.map_err(|_| AuditFull)?,
        ))
    }

    /// Records something that has happened already, such as a sign-in. While the trail takes no lines, the log has it.
    pub async fn note(
        &self,
        by: &str,
        action: &'static str,
        target: Option<&str>,
        detail: Option<String>,
    ) {
        let operation = Operation {
            target: target.map(Into::into),
            detail,
            ..Operation::done(now_ms(), by, action, String::new())
        };
        self.note_operation(operation).await;
    }

    /// Does what [`Self::note`] does, with a whole record.
    pub async fn note_operation(&self, operation: Operation) {
        match self.operation_slot(CLOSE_WAIT).await {
            Ok(permit) => permit.write(operation),
            Err(_) => {
                let Operation {
                    by, action, target, ..
                } = operation;
                tracing::error!(target: LOG, by, action, target, "audit: this could not be recorded");
            }
        }
    }

    /// Records a rejection before a grant was known: never waits, 10 lines a second a reason, the rest are counted. Returns
    /// whether it has a line of its own, so that log messages about it are as few.
    pub fn rejected(&self, reason: &'static str, source: IpAddr, path: &str, status: u16) -> bool {
        self.count_rejection(Rejection::new(now_ms(), reason, source, path, status))
    }

    /// The same for a rejection of a grant that has more of them than are recorded one by one.
    pub fn count_rejection(&self, rejection: Rejection) -> bool {
        let (unix_ms, reason) = (rejection.unix_ms, rejection.reason);
        let suppressor = || {
            let locked = self.shared.suppressor.lock();
            locked.unwrap_or_else(PoisonError::into_inner)
        };
        if !suppressor().admit(reason, unix_ms / 1_000) {
            return false;
        }
        let written = self.rejections.try_send(rejection).is_ok();
        if !written {
            suppressor().dropped(reason, unix_ms / 1_000);
        }
        written
    }

    /// The state of the trail, for operators and metrics.
    pub fn status(&self) -> AuditStatus {
        AuditStatus {
            ready: self.ready(),
            problem: self.journal_problem(),
            queued: self.queued(),
            places: self.shared.queue.capacity,
            refused: self.refused(),
            suppressed: self.suppressed(),
        }
    }

    /// Whether calls can be recorded now (`/readyz`): the sink accepts lines, and the queue and the
    /// journal have room.
    pub fn ready(&self) -> bool {
        self.shared.ready.load(Relaxed)
            && self.queued() < self.shared.queue.capacity
            && self.journal_problem().is_none()
    }

    /// Whether the disk of the audit file has less than `min_free`.
    pub fn is_short_of_space(&self) -> bool {
        self.shared.is_short_of_space.load(Relaxed)
    }

    /// What is wrong with the disk of the data directory.
    pub fn journal_problem(&self) -> Option<String> {
        self.shared.journal.as_ref()?.problem()
    }

    /// Records that wait for the sink, and permits that were acquired.
    pub fn queued(&self) -> usize {
        self.shared.queue.in_use()
    }

    /// Calls refused so far.
    pub fn refused(&self) -> u64 {
        self.shared.refused.load(Relaxed)
    }

    /// Rejections counted instead of written so far.
    pub fn suppressed(&self) -> u64 {
        let suppressor = self.shared.suppressor.lock();
        suppressor.unwrap_or_else(PoisonError::into_inner).total()
    }

    /// Opens the sink's target again after it was moved. (A file that is no longer at its path is noticed with
    /// the next line anyway.)
    pub fn reopen(&self) {
        let _ = self.commands.try_send(Command::Reopen);
    }

    /// Whether the sink has taken all lines that were made before this call, after a short wait.
    pub async fn flush(&self) -> bool {
        let (done, flushed) = oneshot::channel();
        // A writer that has ended has written all that it could.
        let flush = async {
            self.commands.send(Command::Flush(done)).await.is_err() || flushed.await.is_ok()
        };
        timeout(FLUSH_WAIT, flush).await.unwrap_or(false)
    }

    /// Writes out everything that is queued and syncs; used at shutdown. No permits are given from now on; waits at
    /// most some seconds for calls that hold one and for a sink that fails.
    pub async fn close(&self) {
        let (done, closed) = oneshot::channel();
        let close = async {
            if self.commands.send(Command::Close(done)).await.is_ok() {
                let _ = closed.await;
            }
        };
        if timeout(2 * CLOSE_WAIT, close).await.is_err() {
            tracing::error!(target: LOG, "audit: the sink hangs; lines may be lost");
        }
    }
}

fn now_ms() -> u64 {
    clock::now().unix_ms
}

#[cfg(test)]
mod tests;
