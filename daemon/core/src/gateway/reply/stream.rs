//! Event streams: each event goes on as soon as it is complete, checked by the active view.

mod account;
mod bridge_changes;
mod changes;
mod end;
mod framing;
mod interrupts;
mod occurrences;
mod scans;
mod waits;

pub use bridge_changes::BridgeChanges;
pub use changes::graceful_end;
pub use end::FINAL_EVENT_WAIT;
pub use framing::Framing;

use super::inspect::{self, ReadAside};
use crate::{
    gateway::{
        exchange::{Exchange, ExchangeKind},
        request::{
            life::{CallState, CutCause, Ending},
            state::EventSender,
        },
    },
    servers::upstream::{Body, Error, messages::event},
};
use account::AccountWatch;
use bytes::Bytes;
use changes::{Reevaluation, reevaluate, reevaluate_if_stale};
use daemon_base::{
    budget::{HeldBytes, UNCOUNTED_BYTES},
    clock,
    heap::rarely,
    turns,
};
use end::{DRAINED, End, GONE, NEW_RULES};
use interrupts::{Interrupt, Interrupts};
use proto::replies::{Reader, Reading};
use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};
use tokio::{
    sync::mpsc::error::TrySendError,
    task::coop::consume_budget,
    time::{timeout, timeout_at},
};
use waits::{hold, is_late};

const LOG: &str = "daemon::gateway::stream";

/// A comment at least this often keeps the connection alive through load balancers.
pub const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Pieces that pass before interrupts are looked for again.
const PIECES_MAX: u32 = 8;
/// Of a compressed stream so much is decoded at a time. Bounds apply to that, and not to all that has come together.
const COMPRESSED_SLICE_BYTES: usize = 512;
/// So many events take about as long as one read.
const EVENTS_AS_ONE_READ: usize = 4;

/// Relays an event stream to its end, whichever it is.
pub async fn run(body: Body, framing: Framing, exchange: Exchange, out: EventSender) {
    let mut relay = Relay {
        reader: Reader::events(&exchange.awaited()),
        body,
        unfinished: exchange.decision.caller.bytes.hold(),
        framing,
        account: AccountWatch::default(),
        exchange,
        out,
    };
    let Exchange {
        recorder, decision, ..
    } = &mut relay.exchange;
    if decision.kind.is_endless() {
        recorder.lend_permit(&decision.shared().audit);
    }
    let end = relay.pump().await;
    if end.is_failure() {
        relay.body.close();
    }
    drop((relay.body, relay.reader, relay.unfinished));
    if matches!(end, End::Complete) {
        return relay.exchange.finish();
    }
    rarely(|| end.conclude(relay.exchange, relay.out)).await;
}

struct Relay {
    exchange: Exchange,
    out: EventSender,
    framing: Framing,
    account: AccountWatch,
    body: Body,
    reader: Reader,
    /// For the event that is not complete yet.
    unfinished: HeldBytes,
}

impl Relay {
    async fn pump(&mut self) -> End {
        if self.exchange.decision.is_own_stream()
            && let Some(events) = changes::renewal(&self.exchange.decision)
            && let Err(end) = self.send(events.into()).await
        {
            return end;
        }
        // Many streams have come whole with their head, and need no timers.
        if !self.out.is_closed()
            && let Poll::Ready(chunk) = poll_fn(|cx| Poll::Ready(self.body.poll_data(cx))).await
            && let Err(end) = self.pass(chunk).await
        {
            return end;
        }
        if self.body.is_end()
            && let Err(end) = self.pass(None).await
        {
            return end;
        }
        let mut interrupts = Interrupts::new(&self.exchange, &self.out);
        loop {
            let interrupt = {
                let mut next = pin!(interrupts.next());
                // Now, and then whenever the server sends nothing: an interrupt does not wait for silence.
                match poll_fn(|cx| Poll::Ready(next.as_mut().poll(cx))).await {
                    Poll::Ready(interrupt) => interrupt,
                    Poll::Pending => match self.pass_until(next).await {
                        Ok(interrupt) => interrupt,
                        Err(end) => return end,
                    },
                }
            };
            let exchange = &mut self.exchange;
            match interrupt {
                // The Python SDK closes a stream as soon as it has its response. If the client has
                // not taken all of that, the delivery's receipt says so.
                Interrupt::Left if exchange.progress.state.is_answered() => return End::Complete,
                Interrupt::Left => {
                    exchange.decision.left.set();
                    if exchange.is_abandoned() {
                        return End::Left;
                    }
                    interrupts.forget_client(exchange);
                }
                Interrupt::Cancelled(ending) => return End::Cancelled(ending),
                Interrupt::Deadline if !is_late(exchange, self.body.is_assembled()).await => {
                    interrupts.follow_deadline(exchange);
                }
                Interrupt::Deadline if exchange.decision.kind.is_endless() => return End::Complete,
                Interrupt::Deadline => return End::TooLate,
                Interrupt::Drained => {
                    if let ExchangeKind::Listen { .. } = exchange.decision.kind {
                        let end = graceful_end(exchange.decision.id.as_deref().unwrap_or_default());
                        let _ = timeout(FINAL_EVENT_WAIT, self.send(end.into())).await;
                    }
                    return End::Closed(DRAINED);
                }
                // A grant expires without a new view, so the check is made at both.
                Interrupt::NewView | Interrupt::KeepAlive => {
                    if self.account.is_disconnected(exchange).await {
                        return End::Complete;
                    }
                    let comment = matches!(interrupt, Interrupt::KeepAlive)
                        .then_some(Bytes::from_static(b": keep-alive\n\n"));
                    let event = match consequence(reevaluate(exchange)) {
                        Ok(event) => event.or(comment),
                        Err(end) => return end,
                    };
                    if let Some(event) = event
                        && let Err(end) = self.send(event).await
                    {
                        return end;
                    }
                }
            }
        }
    }

    /// Passes on what the server sends until an interrupt. A server that is never silent is interrupted too.
    async fn pass_until(
        &mut self,
        mut interrupted: Pin<&mut impl Future<Output = Interrupt>>,
    ) -> Result<Interrupt, End> {
        let mut pieces = 0;
        loop {
            let chunk = poll_fn(|cx| {
                if pieces < PIECES_MAX
                    && let Poll::Ready(chunk) = self.body.poll_data(cx)
                {
                    pieces += 1;
                    return Poll::Ready(Ok(chunk));
                }
                pieces = 0;
                if let Poll::Ready(interrupt) = interrupted.as_mut().poll(cx) {
                    return Poll::Ready(Err(interrupt));
                }
                self.body.poll_data(cx).map(Ok)
            })
            .await;
            match chunk {
                Ok(chunk) => self.pass(chunk).await?,
                Err(interrupt) => return Ok(interrupt),
            }
        }
    }

    /// Checks what a piece of the stream completes, and sends it on: all of it at once.
    async fn pass(&mut self, chunk: Option<Result<Bytes, Error>>) -> Result<(), End> {
        if let Some(Err(error)) = &chunk
            && self.body.is_assembled()
        {
            // The gateway has begun this stream itself, perhaps before it could send the request.
            self.exchange.recorder.settle(error.outcome());
        }
        let chunk = match self
            .framing
            .frame(chunk.transpose().map_err(End::of_error)?)
        {
            Some(chunk) => chunk,
            None => {
                // What is left in the splitter is no event (WHATWG HTML, "Server-sent events").
                let state = self.exchange.progress.state;
                let decision = &self.exchange.decision;
                let is_awaited = decision.id.is_some() && !decision.kind.is_endless();
                return Err(
                    if !is_awaited || state.is_answered() || state.is_resumable() {
                        End::Complete
                    } else if self.body.is_assembled() {
                        // The gateway ends such a reply itself, in an error for any other reason.
                        End::Cancelled(Ending::Cancelled)
                    } else {
                        End::broken("the stream ended without the reply".into())
                    },
                );
            }
        };
        let slice_bytes = match self.framing.decoder() {
            Some(_) => COMPRESSED_SLICE_BYTES,
            // Whole messages that are in memory already must not wait for room as unfinished ones.
            None if self.body.is_assembled() => usize::MAX,
            None => UNCOUNTED_BYTES,
        };
        for slice in chunk.chunks(slice_bytes) {
            // The runtime counts reads, but one read may have thousands of events: other connections get their turn too.
            for _ in 0..=self.pass_slice(chunk.slice_ref(slice)).await? / EVENTS_AS_ONE_READ {
                consume_budget().await;
            }
            if let Some(round) = inspect::next_round(&mut self.exchange) {
                self.body = round;
                self.framing = Framing::Events(None);
                self.reader = Reader::events(&self.exchange.awaited());
                break;
            }
        }
        Ok(())
    }

    /// Returns how many events the slice has completed.
    async fn pass_slice(&mut self, mut chunk: Bytes) -> Result<usize, End> {
        if is_late(&mut self.exchange, self.body.is_assembled()).await {
            return Err(End::TooLate);
        }
        if self.account.is_disconnected(&self.exchange).await {
            return Err(End::Complete);
        }
        if let Some(event) = follow_view(&mut self.exchange)? {
            self.send(event).await?;
        }
        if let Some(decoder) = self.framing.decoder() {
            let mut decoded = Vec::new();
            let room = self.exchange.decision.bounds.reply_bytes;
            decoder
                .push(&chunk, room, &mut decoded)
                .map_err(End::broken)?;
            chunk = decoded.into();
        }
        let state = self.exchange.progress.state;
        let Reading {
            passed,
            refusal,
            events,
            conclusion,
            has_occurrence,
            ..
        } = match inspect::needs_turn(&self.exchange, chunk.len() + self.reader.withheld_bytes()) {
            true => rarely(|| self.read_in_turn(chunk)).await?,
            false => inspect::read(&mut self.reader, chunk, false, &mut self.exchange),
        };
        if let (Some(end), ExchangeKind::Stream { .. }) = (conclusion, &self.exchange.decision.kind)
            && let Some(denial) = rarely(|| self.exchange.cut_polled_result(&end.id)).await
        {
            self.send(event(&denial).into()).await?;
            return Err(End::Complete);
        }
        let delivered = if self.has_scans() {
            rarely(|| self.deliver_scanned(passed, has_occurrence, state)).await
        } else {
            self.deliver(passed, has_occurrence).await
        };
        if let Err(end) = delivered {
            // A reply that could not be sent is none.
            self.exchange.progress.state = state;
            return Err(end);
        }
        if let Some(detail) = refusal {
            let Some(withheld) = self.exchange.withheld(&detail) else {
                return Err(End::broken(detail));
            };
            self.send(event(&withheld).into()).await?;
            self.exchange.progress.state = CallState::Answered;
            return Err(End::Withheld(detail));
        }
        let unfinished = self.reader.withheld_bytes();
        if unfinished > UNCOUNTED_BYTES || !self.unfinished.is_empty() {
            hold(
                &mut self.exchange,
                &self.out,
                &mut self.unfinished,
                unfinished,
            )
            .await?;
        }
        Ok(events)
    }

    /// Reads a slice in which rules have much to search, so that the calls of other grants go on meanwhile.
    async fn read_in_turn(&mut self, slice: Bytes) -> Result<Reading, End> {
        let Self {
            reader, exchange, ..
        } = self;
        let may_end_event = memchr::memchr2(b'\n', b'\r', &slice).is_some();
        let bytes = slice.len()
            + if may_end_event {
                reader.withheld_bytes()
            } else {
                0
            };
        let state = exchange.progress.state;
        let reading = if may_end_event && inspect::takes_long(exchange, bytes) {
            self.unfinished.count(bytes);
            let mut aside = ReadAside::begin(reader, slice, false, exchange);
            poll_fn(|cx| aside.poll(cx, reader, exchange)).await
        } else {
            let began = clock::instant();
            let _ = turns::take(&exchange.decision.caller.grant.id, bytes).await;
            exchange.excuse_wait(began);
            inspect::read(reader, slice, false, exchange)
        };
        // The grant may have been stopped or revoked meanwhile, and its client has not got this answer then.
        let state = std::mem::replace(&mut exchange.progress.state, state);
        if let Some(event) = follow_view(exchange)? {
            self.send(event).await?;
        }
        self.exchange.progress.state = state;
        Ok(reading)
    }

    #[inline]
    async fn deliver(&mut self, events: Bytes, has_occurrence: bool) -> Result<(), End> {
        if has_occurrence {
            rarely(|| occurrences::before_delivery(&mut self.exchange)).await?;
        }
        if events.is_empty() {
            return Ok(());
        }
        self.send(events).await
    }

    /// Sends on, unless the client has left. The delivery decides how long a client may not read.
    async fn send(&mut self, mut bytes: Bytes) -> Result<(), End> {
        let exchange = &mut self.exchange;
        if exchange.decision.left.get() {
            return Ok(());
        }
        let length = bytes.len();

        if length > UNCOUNTED_BYTES {
            let mut held = exchange.decision.caller.bytes.hold();
            match self.body.is_assembled() || !self.unfinished.is_empty() {
                // It is there already: its process waits until there is room, or it has had room while it was unfinished.
                true => {
                    held.count(length);
                    self.unfinished.count(self.reader.withheld_bytes());
                    self.unfinished.stop_growing();
                }
                false => hold(exchange, &self.out, &mut held, length).await?,
            }
            bytes = held.with(bytes);
        }
        let bytes = match self.out.try_send(Ok(bytes.into())) {
            Ok(()) => {
                exchange.recorder.sent(length);
                return Ok(());
            }
            // The client has left: the next interrupt decides what becomes of the exchange.
            Err(TrySendError::Closed(_)) => return Ok(()),
            Err(TrySendError::Full(bytes)) => bytes,
        };
        let began = clock::instant();
        let sent = timeout_at(exchange.decision.latest.into(), self.out.send(bytes)).await;
        exchange.excuse_wait(began);
        match sent {
            Ok(Ok(())) => {
                exchange.recorder.sent(length);
                Ok(())
            }
            Ok(Err(_)) => Ok(()),
            // A client that does not read has left.
            Err(_) => {
                exchange.decision.left.set();
                match exchange.is_abandoned() {
                    true => Err(End::Left),
                    false => Ok(()),
                }
            }
        }
    }
}

/// Ends the stream if a new view demands that. Returns the event that tells its client of a changed list.
#[inline]
fn follow_view(exchange: &mut Exchange) -> Result<Option<Bytes>, End> {
    consequence(reevaluate_if_stale(exchange))
}

#[inline]
fn consequence(reevaluation: Reevaluation) -> Result<Option<Bytes>, End> {
    match reevaluation {
        Reevaluation::Gone => Err(End::Closed(GONE)),
        Reevaluation::NewRules => Err(End::Closed(NEW_RULES)),
        Reevaluation::Cut => Err(End::Cut(CutCause::Stop)),
        Reevaluation::Same => Ok(None),
        Reevaluation::ListChanged(event) => Ok(Some(event.into())),
    }
}
