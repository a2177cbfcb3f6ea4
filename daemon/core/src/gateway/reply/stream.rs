//! Event streams: each event goes on as soon as it is complete, checked by the active view.

mod changes;
mod end;

use super::inspect::{self, ReadAside};
use crate::{
    base::{
        bounds::Bound,
        budget::{HeldBytes, UNCOUNTED_BYTES},
        clock,
        drain::{Drain, Phase},
        heap::rarely,
        turns,
    },
    gateway::{
        exchange::{AfterClient, Exchange, ExchangeKind, Terms},
        request::{error, state::EventSender},
    },
    servers::upstream::{Body, Error, decode::Decoder, messages::event},
};
use bytes::Bytes;
use changes::{Reevaluation, graceful_end, reevaluate, reevaluate_if_stale};
use end::End;
use futures_util::{
    FutureExt,
    future::{LocalBoxFuture, OptionFuture},
};
use proto::{
    mcp,
    replies::{Reader, Reading},
};
use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};
use tokio::{
    sync::{mpsc::error::TrySendError, watch},
    task::coop::consume_budget,
    time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until, timeout, timeout_at},
};

const LOG: &str = "daemon::gateway::stream";

/// A comment at least this often keeps the connection alive through load balancers.
pub const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// For the event that ends a stream, where the client may not be reading.
const FINAL_ERROR_WAIT: Duration = Duration::from_secs(1);
/// Pieces that pass before interrupts are looked for again.
const PIECES_MAX: u32 = 8;
/// Of a compressed stream so much is decoded at a time. Bounds apply to that, and not to all that has come together.
const COMPRESSED_SLICE_BYTES: usize = 512;
/// So many events take about as long as one read.
const EVENTS_AS_ONE_READ: usize = 4;

const DRAINED: &str = "The gateway stopped before the answer";
const GONE: &str = "The grant or its access to this server ended before the answer: the call may have been executed";

/// Relays an event stream to its end, whichever it is.
pub async fn run(body: Body, decoder: Option<Decoder>, exchange: Exchange, out: EventSender) {
    let mut relay = Relay {
        reader: Reader::events(&exchange.awaited()),
        body,
        unfinished: exchange.terms.caller.bytes.hold(),
        decoder,
        exchange,
        out,
    };
    let Exchange { recorder, terms } = &mut relay.exchange;
    if terms.kind.is_endless() {
        recorder.lend_permit(&terms.shared.audit);
    }
    let mut end = relay.pump().await;
    if matches!(end, End::Cut | End::Stopped(_)) {
        end = end.if_waiting(&relay.exchange.terms);
    }
    if let End::Failed(..) = end {
        relay.body.close();
    }
    drop((relay.body, relay.reader, relay.unfinished));
    let mut exchange = relay.exchange;
    // An event that is too large would be so again on a resumed stream.
    let is_too_large = matches!(&end, End::Failed(.., detail) if Bound::named_in(detail).is_some());
    let resumable = exchange.terms.resumable && !is_too_large;
    let is_cut = matches!(end, End::Complete | End::Failed(_, "cut", _));
    if resumable && is_cut && !exchange.terms.answered {
        exchange.detach();
    }
    match end {
        End::Complete => return exchange.end_whole(),
        End::Cancelled => {
            exchange.recorder.client_left();
            if exchange.terms.is_translated {
                exchange.keep_permits();
            }
        }
        End::Left => return exchange.end_abandoned(),
        End::Stopped(why) => {
            exchange.end_early();
            // A client that can request the rest gets no error in its place.
            if !resumable {
                send_final_error(&exchange.terms, &relay.out, why).await;
            }
        }
        End::Cut => {
            let reply = event(&exchange.cut().body);
            let _ = timeout(FINAL_ERROR_WAIT, relay.out.send(Ok(reply.into()))).await;
        }
        End::Failed(code, how, detail) => {
            let (request, server) = (exchange.recorder.request(), &exchange.terms.caller.server);
            tracing::info!(target: LOG, %request, %server, code, detail, "event stream ended early");
            exchange.recorder.explain(code, &detail);
            exchange.recorder.failed(code, how);
            if code == error::TIMEOUT.label && !exchange.terms.answered {
                exchange.time_out();
            }
            if !(resumable && how == "cut") {
                let why = match code == error::TIMEOUT.label {
                    true => error::TIMEOUT.message,
                    false if detail.contains("bounds.reply_bytes") => {
                        "The server did answer, but with more than the gateway's bounds.reply_bytes"
                    }
                    false => {
                        "The server behind the gateway broke off, or sent a reply that was refused"
                    }
                };
                send_final_error(&exchange.terms, &relay.out, why).await;
            }
        }
    }
    exchange.end();
}

/// The error that takes the place of the answer, if there was none yet.
async fn send_final_error(terms: &Terms, out: &EventSender, why: &str) {
    let (Some(id), false) = (&terms.id, terms.answered) else {
        return;
    };
    let event = event(&mcp::error(Some(id), -32603, why, None));
    let _ = timeout(FINAL_ERROR_WAIT, out.send(Ok(event.into()))).await;
}

enum Interrupt {
    Left,
    Cancelled,
    Deadline,
    Drained,
    NewView,
    KeepAlive,
}

/// What a stream waits for beside its server's bytes.
struct Interrupts {
    /// `None`: the client has left already.
    out: Option<EventSender>,
    deadline: Instant,
    phases: watch::Receiver<Phase>,
    last_phase: Phase,
    views: watch::Receiver<u64>,
    keep_alive: Interval,
    /// See [`Terms::cancellation`].
    cancellation: Option<LocalBoxFuture<'static, ()>>,
}

impl Interrupts {
    fn new(terms: &Terms, out: &EventSender) -> Self {
        let mut views = terms.shared.views.subscribe();
        if !terms.shared.views.is_active(terms.view) {
            // It has changed since the request was decided about.
            views.mark_changed();
        }
        let mut keep_alive = interval_at(clock::tokio_instant() + KEEP_ALIVE, KEEP_ALIVE);
        keep_alive.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            out: Some(out.clone()),
            deadline: Instant::from_std(terms.deadline),
            phases: terms.shared.drain.subscribe(),
            last_phase: terms.last_phase(),
            views,
            keep_alive,
            cancellation: terms.cancellation().map(FutureExt::boxed_local),
        }
    }

    async fn next(&mut self) -> Interrupt {
        let Self { out, phases, .. } = self;
        let left = async {
            match out {
                Some(out) => out.closed().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = left => Interrupt::Left,
            Some(()) = OptionFuture::from(self.cancellation.as_mut()) => Interrupt::Cancelled,
            () = sleep_until(self.deadline) => Interrupt::Deadline,
            () = Drain::reached(phases, self.last_phase) => Interrupt::Drained,
            Ok(()) = self.views.changed() => Interrupt::NewView,
            _ = self.keep_alive.tick() => Interrupt::KeepAlive,
        }
    }
}

struct Relay {
    exchange: Exchange,
    out: EventSender,
    decoder: Option<Decoder>,
    body: Body,
    reader: Reader,
    /// For the event that is not complete yet.
    unfinished: HeldBytes,
}

impl Relay {
    async fn pump(&mut self) -> End {
        if self.exchange.terms.is_own_stream
            && let Some(events) = changes::renewal(&self.exchange.terms)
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
        let mut interrupts = Interrupts::new(&self.exchange.terms, &self.out);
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
            let terms = &mut self.exchange.terms;
            match interrupt {
                Interrupt::Left => {
                    terms.left.set();
                    if terms.is_abandoned() {
                        return End::Left;
                    }
                    // The server goes on, and so does the exchange; nobody gets the events.
                    interrupts.out = None;
                    interrupts.last_phase = terms.last_phase();
                }
                Interrupt::Cancelled => return End::Cancelled.if_waiting(terms),
                Interrupt::Deadline => match is_late(terms, self.body.is_assembled()).await {
                    true if terms.kind.is_endless() => return End::Complete,
                    true => return End::too_late(),
                    false => interrupts.deadline = Instant::from_std(terms.deadline),
                },
                Interrupt::Drained => {
                    if let ExchangeKind::Listen { .. } = terms.kind {
                        let end = graceful_end(terms);
                        let _ = timeout(FINAL_ERROR_WAIT, self.send(end.into())).await;
                    }
                    let terms = &self.exchange.terms;
                    return End::early(terms, DRAINED);
                }
                Interrupt::NewView => match reevaluate(terms) {
                    Reevaluation::Gone => return End::early(terms, GONE),
                    Reevaluation::Cut => return End::Cut.if_waiting(terms),
                    Reevaluation::Same => {}
                    Reevaluation::ListChanged(event) => {
                        if let Err(end) = self.send(event.into()).await {
                            return end;
                        }
                    }
                },
                // A grant expires without a new view.
                Interrupt::KeepAlive => match reevaluate(terms) {
                    Reevaluation::Gone => return End::early(terms, GONE),
                    Reevaluation::Cut => return End::Cut.if_waiting(terms),
                    Reevaluation::ListChanged(event) => {
                        if let Err(end) = self.send(event.into()).await {
                            return end;
                        }
                    }
                    Reevaluation::Same => {
                        if let Err(end) = self.send(Bytes::from_static(b": keep-alive\n\n")).await {
                            return end;
                        }
                    }
                },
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
        let terms = &mut self.exchange.terms;
        let chunk = match chunk {
            Some(Ok(chunk)) => chunk,
            Some(Err(error)) => return Err(End::of_error(terms, error)),
            None => {
                // What is left in the splitter is no event (WHATWG HTML, "Server-sent events").
                let answered = terms.answered || terms.resumable;
                return Err(
                    match terms.id.is_some() && !answered && !terms.kind.is_endless() {
                        // The gateway ends such a reply itself, in an error for any other reason.
                        true if self.body.is_assembled() => End::Cancelled,
                        true => End::broken("the stream ended without the reply".into()),
                        false => End::Complete,
                    },
                );
            }
        };
        let slice_bytes = match self.decoder {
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
            if let Some(round) = inspect::next_round(&mut self.exchange.terms) {
                self.body = round;
                self.decoder = None;
                self.reader = Reader::events(&self.exchange.awaited());
                break;
            }
        }
        Ok(())
    }

    /// Returns how many events the slice has completed.
    async fn pass_slice(&mut self, mut chunk: Bytes) -> Result<usize, End> {
        let terms = &mut self.exchange.terms;
        if is_late(terms, self.body.is_assembled()).await {
            return Err(End::too_late());
        }
        if let Some(event) = follow_view(terms)? {
            self.send(event).await?;
        }
        if let Some(decoder) = &mut self.decoder {
            let mut decoded = Vec::new();
            let room = self.exchange.terms.reply_bytes;
            decoder
                .push(&chunk, room, &mut decoded)
                .map_err(End::broken)?;
            chunk = decoded.into();
        }
        let answered = self.exchange.terms.answered;
        let Reading {
            passed,
            refusal,
            events,
            ..
        } = match inspect::needs_turn(
            &self.exchange.terms,
            chunk.len() + self.reader.withheld_bytes(),
        ) {
            true => rarely(|| self.read_in_turn(chunk)).await?,
            false => inspect::read(&mut self.reader, chunk, false, &mut self.exchange),
        };
        if !passed.is_empty()
            && let Err(end) = self.send(passed).await
        {
            // A reply that could not be sent is none.
            self.exchange.terms.answered = answered;
            return Err(end);
        }
        if let Some(detail) = refusal {
            let Some(withheld) = self.exchange.withheld(&detail) else {
                return Err(End::broken(detail));
            };
            self.send(event(&withheld).into()).await?;
            self.exchange.terms.answered = true;
            return Err(End::Failed(error::REPLY.label, "complete", detail));
        }
        let unfinished = self.reader.withheld_bytes();
        if unfinished > UNCOUNTED_BYTES || !self.unfinished.is_empty() {
            hold(
                &mut self.exchange.terms,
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
        let answered = exchange.terms.answered;
        let reading = if may_end_event && inspect::takes_long(&exchange.terms, bytes) {
            self.unfinished.count(bytes);
            let mut aside = ReadAside::begin(reader, slice, false, exchange);
            poll_fn(|cx| aside.poll(cx, reader, exchange)).await
        } else {
            let began = clock::instant();
            let _ = turns::take(&exchange.terms.caller.grant.id, bytes).await;
            exchange.terms.excuse_wait(began);
            inspect::read(reader, slice, false, exchange)
        };
        // The grant may have been stopped or revoked meanwhile, and its client has not got this answer then.
        let answers = std::mem::replace(&mut exchange.terms.answered, answered);
        if let Some(event) = follow_view(&mut exchange.terms)? {
            self.send(event).await?;
        }
        self.exchange.terms.answered = answers;
        Ok(reading)
    }

    /// Sends on, unless the client has left. The delivery decides how long a client may not read.
    async fn send(&mut self, mut bytes: Bytes) -> Result<(), End> {
        let terms = &mut *self.exchange.terms;
        if terms.left.get() {
            return Ok(());
        }
        let length = bytes.len();

        if length > UNCOUNTED_BYTES {
            let mut held = terms.caller.bytes.hold();
            match self.body.is_assembled() || !self.unfinished.is_empty() {
                // It is there already: its process waits until there is room, or it has had room while it was unfinished.
                true => {
                    held.count(length);
                    self.unfinished.count(self.reader.withheld_bytes());
                    self.unfinished.stop_growing();
                }
                false => hold(terms, &self.out, &mut held, length).await?,
            }
            bytes = held.with(bytes);
        }
        let bytes = match self.out.try_send(Ok(bytes)) {
            Ok(()) => {
                self.exchange.recorder.sent(length);
                return Ok(());
            }
            // The client has left: the next interrupt decides what becomes of the exchange.
            Err(TrySendError::Closed(_)) => return Ok(()),
            Err(TrySendError::Full(bytes)) => bytes,
        };
        let began = clock::instant();
        let sent = timeout_at(terms.latest.into(), self.out.send(bytes)).await;
        terms.excuse_wait(began);
        match sent {
            Ok(Ok(())) => {
                self.exchange.recorder.sent(length);
                Ok(())
            }
            Ok(Err(_)) => Ok(()),
            // A client that does not read has left.
            Err(_) => {
                terms.left.set();
                match terms.is_abandoned() {
                    true => Err(End::Left),
                    false => Ok(()),
                }
            }
        }
    }
}

/// Ends the stream if a new view demands that. Returns the event that tells its client of a changed list.
#[inline]
fn follow_view(terms: &mut Terms) -> Result<Option<Bytes>, End> {
    match reevaluate_if_stale(terms) {
        Reevaluation::Gone => Err(End::early(terms, GONE)),
        Reevaluation::Cut => Err(End::Cut.if_waiting(terms)),
        Reevaluation::Same => Ok(None),
        Reevaluation::ListChanged(event) => Ok(Some(event.into())),
    }
}

/// Counts bytes in the budget, and waits while others hold too much.
async fn hold(
    terms: &mut Terms,
    out: &EventSender,
    held: &mut HeldBytes,
    bytes: usize,
) -> Result<(), End> {
    if held.try_grow(bytes, &terms.shared.bounds()).is_ok() {
        return Ok(());
    }
    rarely(|| wait_for_memory(terms, out, held, bytes)).await
}

async fn wait_for_memory(
    terms: &mut Terms,
    out: &EventSender,
    held: &mut HeldBytes,
    bytes: usize,
) -> Result<(), End> {
    let bounds = terms.shared.bounds();
    let mut phases = terms.shared.drain.subscribe();
    let ends_with_client = terms.after_client() != AfterClient::GoesOn;
    let began = clock::instant();
    let waited = tokio::select! {
        waited = held.wait_for(bytes, &bounds, terms.latest) => waited,
        () = Drain::reached(&mut phases, terms.last_phase()) => return Err(End::Stopped(DRAINED)),
        () = out.closed(), if ends_with_client => return Err(End::Left),
        () = poll_fn(|cx| terms.poll_cut(cx)) => return Err(End::Cut),
    };
    terms.excuse_wait(began);
    waited.map_err(|exceeded| {
        let detail = format!(
            "no memory for an event: budget exceeded ({})",
            exceeded.bound().key()
        );
        End::Failed(error::BUFFERS.label, "cut", detail)
    })
}

/// Whether the deadline has passed for good. Progress may have moved it, and so may a question to the user.
async fn is_late(terms: &mut Terms, is_assembled: bool) -> bool {
    if clock::instant() < terms.deadline {
        return false;
    }
    // Another task reads an assembled reply, and may have been the one that waited for memory.
    if is_assembled && let Some(waited_at) = terms.caller.bytes.waited_at() {
        terms.deadline = terms
            .deadline
            .max((waited_at + terms.patience).min(terms.latest));
        if clock::instant() < terms.deadline {
            return false;
        }
    }
    let Some(clock) = terms.question_clock() else {
        return true;
    };
    let extended = Box::pin(clock.extended(&terms.shared, &terms.caller)).await;
    terms.deadline = extended.unwrap_or(terms.deadline);
    extended.is_none()
}
