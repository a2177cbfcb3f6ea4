//! A server's JSON on its way to the client. [`Passing`] pulls it through the reader of replies; a [`JsonBody`] does that while
//! the client takes the pieces, and lets the exchange end well if the client leaves or the deadline passes.

use super::{Recipient, ResponseBody};
use crate::{
    gateway::{
        exchange::{AfterClient, CancelWatch, Exchange},
        reply::{
            inspect::{self, ReadAside},
            scanned::PendingScan,
        },
        request::{error, life::Ending, state::Cut},
    },
    servers::upstream::{
        Body,
        decode::{Decoder, WAITING_BYTES_MAX},
    },
};
use bytes::Bytes;
use daemon_base::{
    budget::{BudgetExceeded, HeldBytes, UNCOUNTED_BYTES},
    clock,
    drain::{Drain, Phase},
    tasks::spawn_local,
    timer::DeadlineTimer,
    turns,
};
use futures_util::{FutureExt, future::LocalBoxFuture};
use proto::replies::{Buffering, Reader, Reading};
use std::{
    future::poll_fn,
    task::{Context, Poll, ready},
    time::Instant,
};

const LOG: &str = "daemon::gateway::body::json";

/// What the client gets of a piece, or why the reply breaks off there.
type Passed = Result<Bytes, String>;

/// A JSON reply that is read for the settlement as it passes.
pub struct JsonBody {
    /// `None` once the reply is over.
    passing: Option<Box<Passing>>,
    pub(super) length: Option<u64>,
    /// The last piece was one read from the server, and nothing is held back.
    pub(super) is_passing_through: bool,
}

/// A body with its reader and its exchange.
pub struct Passing {
    pub body: Body,
    pub exchange: Exchange,
    /// Read already, but not sent.
    first: Option<Bytes>,
    reader: Reader,
    /// With what has arrived and is not decoded yet.
    decoder: Option<Box<(Decoder, Bytes)>>,
    /// The memory of what the reader holds back, once that is much.
    withheld: Option<HeldBytes>,
    pause: Option<Box<Pause>>,
    /// Since when the server has had to wait for the gateway or the client.
    held_up_at: Option<Instant>,
    /// Whether the last piece that has passed is counted in the budget.
    was_counted: bool,
    /// Whether anything but the spaces before the response has passed.
    pub has_begun: bool,
    /// For transports without a timer of their own.
    timer: DeadlineTimer,
    cancellation: CancelWatch,
}

/// What a long reply waits for, beside its server.
enum Pause {
    Turn(turns::Turn),
    /// Other replies have the memory.
    Room(LocalBoxFuture<'static, Result<HeldBytes, BudgetExceeded>>),
    /// Another thread reads its last piece.
    Aside(ReadAside),
    /// Outside scanners read what the last piece has completed.
    Scan(PendingScan),
}

/// The next piece of a reply, or why it is refused. `None` is its proper end.
pub type Piece = Option<Result<Bytes, String>>;

impl JsonBody {
    pub(super) fn deadline(&self) -> Option<Instant> {
        Some(self.passing.as_ref()?.exchange.progress.deadline)
    }

    pub(super) fn is_end(&self) -> bool {
        self.passing.is_none()
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Cut>>> {
        let Some(passing) = &mut self.passing else {
            return Poll::Ready(None);
        };
        let polled = ready!(passing.poll_watched(cx));
        self.is_passing_through = !passing.was_counted;
        let mut withheld = None;
        let ending = match polled.map(Option::transpose) {
            Ok(Ok(piece)) => {
                let is_over = piece.is_none() || passing.body.is_end();
                if let Some(passing) = self.passing.take_if(|_| is_over) {
                    passing.exchange.finish();
                }
                return Poll::Ready(piece.map(Ok));
            }
            Ok(Err(_)) if passing.exchange.is_cancelled() => Ending::Cancelled,
            Ok(Err(detail)) => {
                let recorder = &passing.exchange.recorder;
                tracing::info!(target: LOG, request = %recorder.request(), detail, "a reply was cut");
                recorder.explain(error::PROTOCOL.label, &detail);
                withheld = passing.exchange.withheld(&detail);
                Ending::Broken(error::PROTOCOL.label)
            }
            Err(ending) => ending,
        };
        passing.exchange.end(ending);
        // An error can still take the place of a response that has not begun.
        let has_room = !passing.has_begun && self.length.is_none();
        let error = (withheld.map(Bytes::from))
            .or_else(|| passing.exchange.error_for(ending))
            .filter(|_| has_room && passing.exchange.recorder.record().bytes_out > 0);
        self.passing = None;
        Poll::Ready(Some(error.ok_or(Cut)))
    }
}

impl Drop for JsonBody {
    fn drop(&mut self) {
        let Some(mut passing) = self.passing.take() else {
            return;
        };
        let exchange = &mut passing.exchange;
        exchange.recorder.client_left();
        exchange.decision.left.set();
        if exchange.after_client() == AfterClient::GoesOn
            && exchange.decision.shared().drain.phase() < Phase::Stopping
        {
            spawn_local(passing.read_on());
        } else {
            drop(passing.body);
            passing.exchange.end(passing.exchange.leaving());
        }
    }
}

impl Passing {
    #[inline]
    pub fn new(
        body: Body,
        decoder: Option<Decoder>,
        buffering: Buffering,
        exchange: Exchange,
    ) -> Self {
        Self {
            body,
            exchange,
            first: None,
            reader: Reader::json(buffering),
            decoder: decoder.map(|decoder| (decoder, Bytes::new()).into()),
            withheld: None,
            pause: None,
            held_up_at: None,
            was_counted: false,
            has_begun: false,
            timer: DeadlineTimer::default(),
            cancellation: CancelWatch::default(),
        }
    }

    /// The body for the client, which begins with `first` if the reader has let that pass already.
    #[inline]
    pub fn into_body(mut self, first: Option<Bytes>) -> ResponseBody {
        self.exchange.begin_reply();
        // The reader changes the length only of what it has not let pass yet: an id is shorter without its tag.
        let length = match &first {
            // A placeholder is not as long as the credential that it replaces.
            _ if self.exchange.decision.caller.hides_credentials() => None,
            Some(_) if !self.has_begun => None,
            Some(first) => self.body.remaining().map(|rest| rest + first.len() as u64),
            None => (self.body.remaining())
                .filter(|_| !self.exchange.has_tags())
                .map(|rest| rest + self.reader.withheld_bytes() as u64),
        };
        self.first = first;
        Recipient::of(&mut self.exchange).deliver(ResponseBody::Json(JsonBody {
            is_passing_through: !self.was_counted,
            passing: Some(self.into()),
            length,
        }))
    }

    /// Like [`Self::poll`], unless something ends the call first.
    pub fn poll_watched(&mut self, cx: &mut Context<'_>) -> Poll<Result<Piece, Ending>> {
        if self.exchange.is_abandoned() {
            return Poll::Ready(Err(self.exchange.leaving()));
        }
        if let Poll::Ready(cause) = self.exchange.poll_cut(cx) {
            return Poll::Ready(Err(Ending::Cut(cause)));
        }
        if let Some(first) = self.first.take() {
            return Poll::Ready(Ok(Some(Ok(first))));
        }
        // A server that sends on and on is never waited for below.
        if self.has_begun && self.is_overdue() {
            return Poll::Ready(Err(Ending::Deadline));
        }
        if let Poll::Ready(piece) = self.poll(cx) {
            return Poll::Ready(Ok(piece));
        }
        if self.pause.is_some() {
            return Poll::Pending;
        }
        if let Poll::Ready(ending) = self.cancellation.poll(cx, &self.exchange.decision) {
            return Poll::Ready(Err(ending));
        }
        let deadline = self.exchange.progress.deadline;
        ready!(self.body.poll_deadline(cx, deadline, &mut self.timer));
        Poll::Ready(Err(Ending::Deadline))
    }

    /// Whether the deadline has passed, even with the current wait for the gateway or the client
    /// excused.
    fn is_overdue(&self) -> bool {
        let held_up = self.held_up_at.map(clock::since).unwrap_or_default();
        let deadline = self.exchange.progress.deadline + held_up;
        clock::instant() >= deadline.min(self.exchange.decision.latest)
    }

    /// The next piece, or why the reply must end here.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Piece> {
        loop {
            let (passed, is_last) = match ready!(self.poll_scanned(cx)) {
                Ok(read) => read,
                Err(detail) => return Poll::Ready(Some(Err(detail))),
            };
            match passed {
                Ok(piece) if piece.is_empty() && is_last => return Poll::Ready(None),
                Ok(piece) if piece.is_empty() => {}
                Ok(piece) => {
                    self.has_begun = self.has_begun || !piece.trim_ascii_start().is_empty();
                    self.exchange.recorder.sent(piece.len());
                    if !is_last {
                        self.held_up_at = Some(clock::instant());
                    }
                    return Poll::Ready(Some(Ok(piece)));
                }
                Err(detail) => {
                    self.body.close();
                    return Poll::Ready(Some(Err(detail)));
                }
            }
        }
    }

    /// What the client gets of the next piece, and whether that was the last.
    #[inline]
    fn poll_scanned(&mut self, cx: &mut Context<'_>) -> Poll<Result<(Passed, bool), String>> {
        loop {
            if let Some(Pause::Scan(scan)) = self.pause.as_deref_mut() {
                // Only events interrupt a reply, and those are scanned in a stream.
                let (passed, _) = ready!(scan.poll(cx, &mut self.exchange));
                self.pause = None;
                return Poll::Ready(Ok((Ok(passed), true)));
            }
            let (reading, is_last) = ready!(self.poll_reading(cx))?;
            let passed = self.passed(reading);
            // Only in shadow mode does a message pass before its last piece.
            let whole = passed.as_ref().ok().filter(|_| is_last);
            match whole.and_then(|json| PendingScan::of_response(json, &self.exchange)) {
                Some(scan) => self.pause = Some(Pause::Scan(scan).into()),
                None => return Poll::Ready(Ok((passed, is_last))),
            }
        }
    }

    /// Reads the next piece, and returns whether that was the last.
    #[inline]
    fn poll_reading(&mut self, cx: &mut Context<'_>) -> Poll<Result<(Reading, bool), String>> {
        loop {
            if self.pause.is_some()
                && let Some(last) = ready!(self.poll_pause(cx))?
            {
                return Poll::Ready(Ok((last, true)));
            }
            if let Some(since) = self.held_up_at.take() {
                self.exchange.excuse_wait(since);
            }
            let received = match self.decoder.as_deref_mut() {
                Some((_, undecoded)) if !undecoded.is_empty() => {
                    Some(Ok(std::mem::take(undecoded)))
                }
                _ => ready!(self.body.poll_data(cx)),
            };
            let (mut piece, mut is_last) = match received {
                Some(Ok(piece)) => (piece, self.body.is_end()),
                Some(Err(error)) => {
                    self.exchange.settle_by_status();
                    return Poll::Ready(Err(error.detail));
                }
                None => (Bytes::new(), true),
            };
            if self.decoder.is_some() {
                piece = self
                    .decode(piece, is_last)
                    .inspect_err(|_| self.body.close())?;
                is_last = self.decoder.is_none();
            }
            let Self {
                reader, exchange, ..
            } = self;
            let decision = &exchange.decision;
            let bytes = piece.len() + reader.withheld_bytes();
            if !is_last && inspect::needs_turn(exchange, bytes) {
                self.pause =
                    Some(Pause::Turn(turns::take(&decision.caller.grant.id, bytes)).into());
                self.held_up_at = Some(clock::instant());
            }
            let goes_aside = is_last && inspect::takes_long(exchange, bytes) && {
                let held = self
                    .withheld
                    .get_or_insert_with(|| decision.caller.bytes.hold());
                // One piece exceeds the bound by little. An assembled reply is whole, and is read at
                // once if it has no memory to wait in.
                if !self.body.is_assembled() {
                    held.count(bytes);
                }
                held.set(bytes, &decision.shared().bounds()).is_ok()
            };
            if !goes_aside {
                return Poll::Ready(Ok((
                    inspect::read(reader, piece, is_last, exchange),
                    is_last,
                )));
            }
            self.pause = Some(Pause::Aside(ReadAside::begin(reader, piece, true, exchange)).into());
        }
    }

    /// Ready with the reading of the last piece, if that is what was waited for.
    #[cold]
    fn poll_pause(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Reading>, String>> {
        let ended = match self.pause.as_deref_mut() {
            Some(Pause::Turn(turn)) => ready!(turn.poll_unpin(cx).map(|_| Ok(None))),
            Some(Pause::Room(room)) => ready!(room.poll_unpin(cx)).map_err(no_memory).map(|held| {
                self.withheld = Some(held);
                None
            }),
            Some(Pause::Aside(aside)) => Ok(Some(ready!(aside.poll(
                cx,
                &mut self.reader,
                &mut self.exchange
            )))),
            Some(Pause::Scan(_)) | None => Ok(None),
        };
        self.pause = None;
        Poll::Ready(ended)
    }

    /// Counts what the reader holds back.
    #[inline(never)]
    fn hold(&mut self, bytes: usize) {
        let decision = &self.exchange.decision;
        let mut held = self
            .withheld
            .take()
            .unwrap_or_else(|| decision.caller.bytes.hold());
        let bounds = decision.shared().bounds();
        if held.try_grow(bytes, &bounds).is_ok() {
            self.withheld = Some(held);
            return;
        }
        let until = decision.latest;
        let room = async move { held.wait_for(bytes, &bounds, until).await.map(|()| held) };
        self.pause = Some(Pause::Room(room.boxed_local()).into());
        self.held_up_at = Some(clock::instant());
    }

    /// What the client gets of a reading. It also counts the memory of what the reader holds back.
    #[inline]
    fn passed(&mut self, reading: Reading) -> Result<Bytes, String> {
        if let Some(why) = reading.refusal {
            return Err(why);
        }
        let bytes_max = self.exchange.decision.bounds.reply_bytes;
        if !self.has_begun && self.exchange.recorder.record().bytes_out > bytes_max as u64 {
            return Err(format!(
                "nothing but spaces within {bytes_max} bytes (bounds.reply_bytes)"
            ));
        }
        let withheld = self.reader.withheld_bytes();
        self.was_counted = self.withheld.is_some();
        if withheld > UNCOUNTED_BYTES {
            self.hold(withheld);
        } else if let Some(mut held) = self.withheld.take() {
            held.count(reading.passed.len());
            return Ok(held.with(reading.passed));
        }
        Ok(reading.passed)
    }

    /// Decodes a part of the piece, and keeps the rest for later. The decoder ends with the body.
    #[cold]
    fn decode(&mut self, mut piece: Bytes, is_last: bool) -> Result<Bytes, String> {
        let room = (self.exchange.decision.bounds.reply_bytes)
            .saturating_sub(self.reader.withheld_bytes());
        let mut decoded = Vec::new();
        if let Some((decoder, undecoded)) = self.decoder.as_deref_mut() {
            decoder.push_some(&mut piece, room, &mut decoded)?;
            *undecoded = piece;
        }
        if let Some(done) = self.decoder.take_if(|state| is_last && state.1.is_empty()) {
            done.0.finish(&mut decoded)?;
        }
        if decoded.len() > WAITING_BYTES_MAX {
            let decision = &self.exchange.decision;
            let held = self
                .withheld
                .get_or_insert_with(|| decision.caller.bytes.hold());
            let bytes = self.reader.withheld_bytes() + decoded.len();
            held.set(bytes, &decision.shared().bounds())
                .map_err(no_memory)?;
        }
        Ok(decoded.into())
    }

    /// The client has left and the server goes on: the exchange lasts until the reply is over.
    async fn read_on(mut self) {
        let mut phases = self.exchange.decision.shared().drain.subscribe();
        let ending = loop {
            let polled = tokio::select! {
                polled = poll_fn(|cx| self.poll_watched(cx)) => polled,
                () = Drain::reached(&mut phases, Phase::Stopping) => Ok(None),
            };
            match polled {
                Ok(Some(Ok(_))) => {}
                Ok(Some(Err(_)) | None) => break Ending::ClientLeft,
                Err(ending) => break ending,
            }
        };
        self.exchange.end(ending);
    }
}

#[cold]
fn no_memory(exceeded: BudgetExceeded) -> String {
    format!(
        "no memory for the reply: budget exceeded ({})",
        exceeded.bound().key()
    )
}
