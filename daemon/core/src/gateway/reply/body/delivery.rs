//! The last part of a call's life: its reply is on the way to a client that may read slowly.
//!
//! A [`Delivery`] stands between a body and its connection. The connection gets a large message
//! only as small copies, one after the other. So the delivery can end the transfer and free the
//! memory at any time: at a cut, or when its client does not read while others need that memory.

use super::{ResponseBody, SHORT_MAX};
use crate::gateway::{
    exchange::{Exchange, Receipt},
    request::{
        access::Caller,
        cut::CutWatch,
        error,
        life::{CutCause, Ending},
        state::{Cut, Worker},
    },
};
use bytes::Bytes;
use daemon_base::{
    budget::{UNCOUNTED_BYTES, UnreadReply},
    clock,
    tasks::spawn_local,
    timer::DeadlineTimer,
};
use std::{
    cell::RefCell,
    future::poll_fn,
    pin::pin,
    rc::Rc,
    task::{Context, Poll, Waker, ready},
    time::{Duration, Instant},
};
use tokio::sync::oneshot;

/// A client that has read nothing for this long gives way to messages that wait for memory.
const GIVE_WAY_AFTER: Duration = Duration::from_secs(5);
/// How often a delivery that waits for its client checks whether it must end.
const CHECK_PAUSE: Duration = Duration::from_millis(250);
/// After so many slices, the other connections of the thread have their turn.
const SLICES_IN_TURN: u8 = 4;

/// Whom a reply is for, and what ends its delivery.
pub struct Recipient {
    worker: Rc<Worker>,
    caller: Rc<Caller>,
    cut: CutWatch,
    latest: Option<Instant>,
    receipt: Option<Rc<Receipt>>,
}

impl Recipient {
    pub fn of(exchange: &mut Exchange) -> Self {
        Self {
            worker: exchange.decision.worker.clone(),
            caller: exchange.decision.caller.clone(),
            cut: exchange.progress.cut.another(),
            latest: Some(exchange.decision.latest),
            receipt: Some(exchange.receipt()),
        }
    }

    /// For a reply that is not that of one exchange.
    pub fn new(worker: &Rc<Worker>, caller: Rc<Caller>, cut: CutWatch) -> Self {
        Self {
            worker: worker.clone(),
            caller,
            cut,
            latest: None,
            receipt: None,
        }
    }

    pub fn deliver(self, body: ResponseBody) -> ResponseBody {
        ResponseBody::Delivery(Delivery {
            length: body.length(),
            state: Rc::new(RefCell::new(State::Sending(Transfer {
                body,
                recipient: self,
                rest: Bytes::new(),
                report: None,
                slices: 0,
                awaits_client: true,
                stall: None,
                timer: DeadlineTimer::default(),
                watcher: None,
            }))),
        })
    }

    pub(super) fn is_cut(&self) -> bool {
        let mut cut = self.cut.another();
        cut.check(&self.worker.shared, &self.caller).is_some()
    }

    /// Returns a function that notes a refused reply as its server's failure. The reader drops
    /// such a reply, which would otherwise be recorded as a client that has left.
    pub(super) fn on_refusal(&self) -> Option<Box<dyn Fn()>> {
        let receipt = Rc::downgrade(self.receipt.as_ref()?);
        Some(Box::new(move || {
            if let Some(receipt) = receipt.upgrade() {
                receipt.fail(Ending::Broken(error::PROTOCOL.label));
            }
        }))
    }

    /// Follows one message of the reply that another stream delivers, which may be on another
    /// thread. That stream reports through the returned sender, and stops when its receiver is
    /// gone.
    pub(super) fn follow_elsewhere(&self) -> oneshot::Sender<Ending> {
        let (report, reported) = oneshot::channel();
        let worker = self.worker.clone();
        let caller = self.caller.clone();
        let mut cut = self.cut.another();
        let mut awaited = AwaitedReport {
            reported,
            ending: None,
            receipt: self.receipt.clone(),
        };
        spawn_local(async move {
            let ending = tokio::select! {
                biased;
                ending = &mut awaited.reported => ending.ok(),
                cause = poll_fn(|cx| cut.poll(cx, &worker.shared, &caller)) => Some(Ending::Cut(cause)),
            };
            awaited.ending = ending;
            drop(awaited);
        });
        report
    }
}

/// It tells the receipt when it is dropped, because the end of a drain drops the task that waits.
struct AwaitedReport {
    reported: oneshot::Receiver<Ending>,
    ending: Option<Ending>,
    receipt: Option<Rc<Receipt>>,
}

impl Drop for AwaitedReport {
    fn drop(&mut self) {
        let ending = self.ending.or_else(|| self.reported.try_recv().ok());
        if let Some(receipt) = self
            .receipt
            .as_ref()
            .filter(|_| ending != Some(Ending::Delivered))
        {
            receipt.fail(ending.unwrap_or(Ending::ClientLeft));
        }
    }
}

pub struct Delivery {
    pub(super) length: Option<u64>,
    state: Rc<RefCell<State>>,
}

#[allow(
    clippy::large_enum_variant,
    reason = "every delivery begins as the large one"
)]
enum State {
    Sending(Transfer),
    Delivered,
    Failed,
}

struct Transfer {
    body: ResponseBody,
    recipient: Recipient,
    /// What the connection has yet to get of a large message.
    rest: Bytes,
    /// Set while `rest` is a result whose own exchange waits for the end of its delivery.
    report: Option<oneshot::Sender<Ending>>,
    slices: u8,
    /// The connection has not asked for more since it got the last piece.
    awaits_client: bool,
    stall: Option<Stall>,
    timer: DeadlineTimer,
    /// The task of [`Delivery::detach`].
    watcher: Option<Waker>,
}

/// One wait for the client.
struct Stall {
    began: Instant,
    check_at: Instant,
    /// `None`: the reply keeps no memory, since its server waits too.
    unread: Option<UnreadReply>,
}

impl Delivery {
    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Cut>>> {
        let state = &mut *self.state.borrow_mut();
        let transfer = match state {
            State::Sending(transfer) => transfer,
            State::Delivered => return Poll::Ready(None),
            State::Failed => return Poll::Ready(Some(Err(Cut))),
        };
        transfer.awaits_client = false;
        transfer.stall = None;
        let piece = ready!(transfer.poll(cx));
        transfer.awaits_client = true;
        transfer.watcher.iter().for_each(Waker::wake_by_ref);
        match piece {
            Some(Ok(_)) if !transfer.is_done() => {}
            Some(Ok(_)) | None => *state = State::Delivered,
            Some(Err(Cut)) => *state = State::Failed,
        }
        Poll::Ready(piece)
    }

    /// See [`ResponseBody::drive`].
    pub(super) fn drive(&self, cx: &mut Context<'_>) {
        self.state.borrow_mut().drive(cx);
    }

    /// Lets a task of its own drive the delivery.
    pub(super) fn detach(&self) {
        if let State::Sending(transfer) = &mut *self.state.borrow_mut() {
            transfer.body.detach();
        }
        let state = Rc::downgrade(&self.state);
        spawn_local(poll_fn(move |cx| {
            let Some(state) = state.upgrade() else {
                return Poll::Ready(());
            };
            let state = &mut *state.borrow_mut();
            state.drive(cx);
            let State::Sending(transfer) = state else {
                return Poll::Ready(());
            };
            transfer.watcher = Some(cx.waker().clone());
            Poll::Pending
        }));
    }

    /// Gives up the delivery of a body that has not been polled.
    pub(super) fn take_apart(&self) -> Option<(ResponseBody, Recipient)> {
        let State::Sending(mut transfer) = self.state.replace(State::Delivered) else {
            return None;
        };
        let body = std::mem::replace(&mut transfer.body, ResponseBody::Full(None));
        let own = &mut transfer.recipient;
        let recipient = Recipient {
            worker: own.worker.clone(),
            caller: own.caller.clone(),
            cut: own.cut.another(),
            latest: own.latest,
            receipt: own.receipt.take(),
        };
        Some((body, recipient))
    }
}

impl State {
    fn drive(&mut self, cx: &mut Context<'_>) {
        let Self::Sending(transfer) = self else {
            return;
        };
        transfer.body.drive(cx);
        if transfer.is_done() {
            *self = Self::Delivered;
        } else if (transfer.awaits_client || transfer.has_unsent())
            && let Poll::Ready(why) = transfer.poll_stall(cx)
        {
            transfer.fail(why);
            *self = Self::Failed;
        }
    }
}

impl Transfer {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Cut>>> {
        if self.rest.is_empty() {
            match ready!(self.body.poll_data(cx)) {
                Some(Ok(piece))
                    if piece.len() > UNCOUNTED_BYTES && !self.body.is_passing_through() =>
                {
                    self.rest = piece;
                    self.report = self.body.take_report();
                }
                // A short piece may be the error that tells the client of a cut.
                other => return Poll::Ready(other),
            }
        }
        if let Some(why) = self.cut() {
            self.fail(why);
            return Poll::Ready(Some(Err(Cut)));
        }
        if self.slices == SLICES_IN_TURN {
            self.slices = 0;
            ready!(pin!(tokio::task::yield_now()).poll(cx));
        }
        self.slices += 1;
        let slice = self.rest.split_to(SHORT_MAX.min(self.rest.len()));
        if self.rest.is_empty() {
            // An empty part could keep the whole message in memory.
            self.rest = Bytes::new();
            self.tell(Ending::Delivered);
        }
        Poll::Ready(Some(Ok(Bytes::copy_from_slice(&slice))))
    }

    /// Ready when the client is waited for no longer.
    fn poll_stall(&mut self, cx: &mut Context<'_>) -> Poll<Ending> {
        let keeps_memory = !self.rest.is_empty() || !self.body.is_passing_through();
        let now = clock::instant();
        loop {
            let stall = self.stall.get_or_insert_with(|| Stall {
                began: now,
                check_at: now + CHECK_PAUSE,
                unread: keeps_memory.then(|| UnreadReply::new(&self.recipient.caller.bytes)),
            });
            ready!(self.timer.poll(cx, stall.check_at.into()));
            stall.check_at = clock::instant() + CHECK_PAUSE;
            if let Some(ending) = self.cut() {
                return Poll::Ready(ending);
            }
            if self.recipient.latest.is_some_and(|latest| now >= latest) || self.gives_way(now) {
                return Poll::Ready(Ending::Unread);
            }
        }
    }

    /// Whether the client has read nothing for so long that others get the memory of its reply.
    fn gives_way(&self, now: Instant) -> bool {
        let shared = &self.recipient.worker.shared;
        if let Some(stall) = &self.stall
            && now - stall.began >= GIVE_WAY_AFTER
            && let Some(unread) = &stall.unread
            && let Some(budget) = unread.blocks(&shared.bounds())
        {
            let grant = self.recipient.caller.grant.name();
            let refusals = &shared.metrics.bounds;
            refusals.note(budget.bound(), Some(grant), None, clock::now().unix_ms);
            return true;
        }
        false
    }

    fn cut(&mut self) -> Option<Ending> {
        let Recipient {
            worker,
            caller,
            cut,
            ..
        } = &mut self.recipient;
        let is_withdrawn = self.report.as_ref().is_some_and(oneshot::Sender::is_closed);
        // A result that is on its way gets the last moments of a drain too.
        let cause = (cut.check(&worker.shared, caller)).filter(|cause| *cause != CutCause::Drain);
        cause
            .map(Ending::Cut)
            .or(is_withdrawn.then_some(Ending::Closed))
    }

    fn tell(&mut self, ending: Ending) {
        if let Some(report) = self.report.take() {
            let _ = report.send(ending);
        }
    }

    fn has_unsent(&self) -> bool {
        !self.rest.is_empty() || self.body.has_queued()
    }

    fn is_done(&self) -> bool {
        self.rest.is_empty() && self.body.is_end()
    }

    fn fail(&mut self, why: Ending) {
        self.tell(why);
        if let Some(receipt) = &self.recipient.receipt {
            receipt.fail(why);
        }
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        // The connection is closed when it has taken nothing for `idle_timeout`.
        let idle_max = || self.recipient.worker.shared.bounds().idle_timeout;
        let stall = self.stall.as_ref();
        if stall.is_some_and(|stall| clock::since(stall.began) + CHECK_PAUSE >= idle_max()) {
            self.fail(Ending::Unread);
        } else if self.has_unsent() {
            self.fail(Ending::ClientLeft);
        }
        self.watcher.iter().for_each(Waker::wake_by_ref);
    }
}
