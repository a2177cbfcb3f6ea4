//! The writer: one thread that writes lines, and keeps those that the sink does not accept.

use super::{Shared, batch::Batch, journal::JournalSlot, sink::Out};
use crate::clock;
use proto::audit::{Operation, Rejection};
use std::{
    io,
    pin::pin,
    sync::{Arc, PoisonError, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout_at},
};

const LOG: &str = "daemon::audit::writer";

/// How long lines are collected after some were written: a system call and a thread switch for each would cost more than
/// making the lines. A single line is written at once.
const GATHER: Duration = Duration::from_millis(5);
/// That time doubles up to this for as long as lines keep coming, so that a steady load seldom
/// wakes the writer.
const GATHER_MAX: Duration = Duration::from_millis(40);
/// How often the sink's housekeeping runs and suppressed counts are written.
const TICK: Duration = Duration::from_millis(500);
/// Pauses between tries of a sink that fails.
const RETRY_FIRST: Duration = Duration::from_millis(20);
const RETRY_LAST: Duration = Duration::from_secs(2);
/// How long closing waits for calls that hold a permit, and for a sink that fails.
pub(super) const CLOSE_WAIT: Duration = Duration::from_secs(5);

/// Commands from the handle to the writer.
pub(super) enum Command {
    /// Open the sink's target again.
    Reopen,
    /// Write what waits, and reply. There is no reply while the sink fails.
    Flush(oneshot::Sender<()>),
    /// Write everything, sync, end.
    Close(oneshot::Sender<()>),
}

/// The writer's half of the queues.
pub(super) struct Writer {
    pub(super) out: Box<dyn Out>,
    pub(super) shared: Arc<Shared>,
    pub(super) rejections: mpsc::Receiver<Rejection>,
    pub(super) operations: mpsc::Receiver<(Vec<Operation>, Option<JournalSlot>)>,
    pub(super) commands: mpsc::Receiver<Command>,
    pub(super) now_ms: fn() -> u64,
}

/// Why the loop ended.
enum End {
    Closed(oneshot::Sender<()>),
    /// Every handle is gone.
    Dropped,
}

impl Writer {
    /// Writes the batch, and runs until it is closed or every handle is gone.
    pub(super) async fn run(mut self, mut batch: Batch) {
        let end = match self.write(&mut batch, None).await {
            Some(done) => End::Closed(done),
            None => self.serve(&mut batch).await,
        };
        self.shared.set_ready(false);
        let deadline = clock::tokio_instant() + CLOSE_WAIT;
        self.drain(&mut batch, deadline).await;
        let lines = batch.len() + self.shared.queue.in_use();
        if lines > 0 {
            tracing::error!(target: LOG, lines, "audit: lines could not be written");
        }
        self.out.close();
        if self.sync()
            && lines == 0
            && let Some(journal) = &self.shared.journal
        {
            journal.close();
        }
        if let End::Closed(done) = end {
            let _ = done.send(());
        }
    }

    fn sync(&mut self) -> bool {
        let synced = self.out.sync();
        synced
            .inspect_err(
                |error| tracing::error!(target: LOG, %error, "audit: the sink could not be synced"),
            )
            .is_ok()
    }

    async fn serve(&mut self, batch: &mut Batch) -> End {
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut gathering, mut ready_at) = (false, clock::tokio_instant());
        let mut gather_for = GATHER;
        let mut gathered = pin!(sleep_until(clock::tokio_instant()));
        loop {
            let mut flushed = None;
            // Rejections may come first: there are at most a few lines a second of them.
            tokio::select! {
                biased;
                command = self.commands.recv() => match command {
                    Some(Command::Reopen) => self.out.reopen(),
                    Some(Command::Flush(done)) => {
                        self.shared.queue.take(batch);
                        self.take_others(batch);
                        flushed = Some(done);
                    }
                    Some(Command::Close(done)) => return End::Closed(done),
                    None => return End::Dropped,
                },
                _ = tick.tick() => {
                    let now_ms = (self.now_ms)();
                    self.shared.set_ready(self.out.tick(now_ms));
                    self.shared.is_short_of_space.store(self.out.is_short_of_space(), Relaxed);
                    self.push_suppressed(batch, Some(now_ms / 1_000));
                }
                Some(rejection) = self.rejections.recv() => batch.push(|out| rejection.write_line(out)),
                Some(operation) = self.operations.recv() => push_operation(batch, operation),
                () = self.shared.queue.filled.notified(), if !gathering => self.shared.queue.take(batch),
                () = self.shared.hurry.notified(), if gathering => gathering = false,
                () = gathered.as_mut(), if gathering => gathering = false,
            }
            let has_lines = !batch.is_empty();
            if has_lines && let Some(done) = self.write(batch, None).await {
                return End::Closed(done);
            }
            if let Some(done) = flushed {
                let _ = done.send(());
            }
            if !has_lines {
                continue;
            }
            // Where lines come seldom, gathering would only wake this thread once more for each.
            let now = clock::tokio_instant();
            (gathering, ready_at) = (now < ready_at + GATHER, now);
            if gathering {
                ready_at += gather_for;
                gathered.as_mut().reset(ready_at);
                gather_for = (gather_for * 2).min(GATHER_MAX);
            } else {
                gather_for = GATHER;
            }
        }
    }

    /// Takes what is still queued and what calls that hold a permit will write, until the deadline.
    async fn drain(&mut self, batch: &mut Batch, deadline: Instant) {
        self.shared.queue.room.close();
        self.shared.collect_stock();
        self.rejections.close();
        self.operations.close();
        self.write(batch, Some(deadline)).await;
        while batch.is_empty()
            && self.shared.queue.in_use() > 0
            && clock::tokio_instant() < deadline
        {
            sleep(GATHER).await;
            self.shared.queue.take(batch);
            self.write(batch, Some(deadline)).await;
        }
        while let Ok(Some(operation)) = timeout_at(deadline, self.operations.recv()).await {
            push_operation(batch, operation);
        }
        self.take_others(batch);
        self.push_suppressed(batch, None);
        self.write(batch, Some(deadline)).await;
    }

    /// Takes the operations and the rejections that wait.
    fn take_others(&mut self, batch: &mut Batch) {
        while let Ok(operation) = self.operations.try_recv() {
            push_operation(batch, operation);
        }
        while let Ok(rejection) = self.rejections.try_recv() {
            batch.push(|out| rejection.write_line(out));
        }
    }

    /// Writes the batch, however long it takes, or until the deadline. Returns early on the command to close.
    async fn write(
        &mut self,
        batch: &mut Batch,
        mut deadline: Option<Instant>,
    ) -> Option<oneshot::Sender<()>> {
        let mut pause = RETRY_FIRST;
        while !batch.is_empty() {
            let Err(error) = self.out.write(batch, (self.now_ms)()) else {
                break;
            };
            let now = clock::tokio_instant();
            if deadline.is_some_and(|deadline| now >= deadline) {
                return None;
            }
            if pause > RETRY_FIRST {
                self.sink_failed(&error, batch);
            }
            let retry = deadline.unwrap_or(now + pause).min(now + pause);
            tokio::select! {
                biased;
                command = self.commands.recv(), if deadline.is_none() => match command {
                    Some(Command::Reopen) => self.out.reopen(),
                    Some(Command::Flush(_)) => {}
                    Some(Command::Close(done)) => return Some(done),
                    None => deadline = Some(now + CLOSE_WAIT),
                },
                () = sleep_until(retry) => {}
            }
            pause = (pause * 2).min(RETRY_LAST);
        }
        if std::mem::take(&mut batch.needs_sync) {
            self.sync();
        }
        if let Some(journal) = &self.shared.journal {
            journal.give_back(batch.slots.drain(..));
        }
        batch.clear();
        if pause > RETRY_FIRST
            && deadline.is_none()
            && self.shared.set_ready(self.out.tick((self.now_ms)()))
        {
            tracing::info!(target: LOG, "audit: lines are written again");
        }
        None
    }

    /// From the second failed try on, calls are refused, so that the number of unwritten lines stays bounded.
    fn sink_failed(&self, error: &io::Error, batch: &Batch) {
        if self.shared.set_ready(false) {
            tracing::error!(target: LOG, %error, held = batch.len(), "audit: lines cannot be written: calls are refused");
        }
    }

    fn push_suppressed(&self, batch: &mut Batch, unix_s: Option<u64>) {
        let mut suppressor = self
            .shared
            .suppressor
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let due = suppressor.take(unix_s);
        drop(suppressor);
        for suppressed in due {
            batch.push(|out| suppressed.write_line(out));
        }
    }
}

fn push_operation(batch: &mut Batch, (lines, slot): (Vec<Operation>, Option<JournalSlot>)) {
    for line in lines {
        batch.push(|out| line.write_line(out));
    }
    batch.needs_sync |= slot.is_some();
    batch.slots.extend(slot);
}
