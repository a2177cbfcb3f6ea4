//! A server's JSON on its way to the client. [`Passing`] pulls it through the reader of replies; a [`JsonBody`] does that while
//! the client takes the pieces, and lets the exchange end well if the client leaves or the deadline passes.

use super::ResponseBody;
use crate::{
    base::{
        budget::{BudgetExceeded, HeldBytes, UNCOUNTED_BYTES},
        clock,
        drain::{Drain, Phase},
        tasks::spawn_local,
        timer::DeadlineTimer,
        turns,
    },
    gateway::{
        exchange::{AfterClient, Exchange},
        reply::inspect::{self, ReadAside},
        request::state::Cut,
    },
    servers::upstream::{Body, decode::Decoder},
};
use bytes::Bytes;
use futures_util::{FutureExt, future::LocalBoxFuture};
use proto::replies::{Buffering, Reader, Reading};
use std::{
    cell::RefCell,
    future::poll_fn,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Instant,
};

const LOG: &str = "daemon::gateway::body::json";

/// A JSON reply that is read for the settlement as it passes.
pub struct JsonBody {
    state: Rc<RefCell<State>>,
    pub(super) length: Option<u64>,
    pub(super) deadline: Instant,
    /// For transports without a timer of their own.
    timer: DeadlineTimer,
    watch: Option<tokio::task::JoinHandle<()>>,
}

enum State {
    Passing(Passing),
    Over,
    Cut,
}

/// A body with its reader and its exchange.
pub struct Passing {
    pub body: Body,
    pub exchange: Exchange,
    /// Read already, but not sent.
    first: Option<Bytes>,
    reader: Reader,
    decoder: Option<Decoder>,
    /// The memory of what the reader holds back, once that is much.
    withheld: Option<HeldBytes>,
    pause: Option<Box<Pause>>,
}

/// What a long reply that rules must search waits for, beside its server.
enum Pause {
    Turn(turns::Turn),
    /// Other replies of its grant have the memory, perhaps only until they are masked.
    Room(LocalBoxFuture<'static, Result<HeldBytes, BudgetExceeded>>),
    /// Another thread reads its last piece.
    Aside(ReadAside),
}

impl JsonBody {
    pub(super) fn watch(&mut self) {
        let (state, deadline) = (Rc::downgrade(&self.state), self.deadline.into());
        self.watch.get_or_insert_with(|| {
            spawn_local(async move {
                tokio::time::sleep_until(deadline).await;
                if let Some(state) = state.upgrade() {
                    state.borrow_mut().time_out();
                }
            })
        });
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Cut>>> {
        let mut state = self.state.borrow_mut();
        if let Poll::Ready(polled) = state.poll(cx) {
            return Poll::Ready(polled);
        }
        if let State::Passing(passing) = &mut *state {
            if passing.exchange.poll_cut(cx).is_ready() {
                *state = State::Cut;
                return Poll::Ready(Some(Err(Cut)));
            }
            let (deadline, timer) = (self.deadline, &mut self.timer);
            ready!(passing.body.poll_deadline(cx, deadline, timer));
        }
        state.time_out();
        Poll::Ready(Some(Err(Cut)))
    }
}

impl Drop for JsonBody {
    fn drop(&mut self) {
        if let Some(watch) = &self.watch {
            watch.abort();
        }
        let mut state = self.state.borrow_mut();
        if !matches!(&*state, State::Passing(_)) {
            return;
        }
        // The connection may have been closed at the deadline.
        if clock::instant() >= self.deadline {
            return state.time_out();
        }
        let State::Passing(mut passing) = std::mem::replace(&mut *state, State::Over) else {
            return;
        };
        passing.exchange.recorder.client_left();
        let terms = &passing.exchange.terms;
        terms.left.set();
        if terms.shared.drain.phase() >= Phase::Stopping {
            return;
        }
        match terms.after_client() {
            AfterClient::GoesOn => drop(spawn_local(passing.read_on())),
            AfterClient::Cancelled => {
                drop(passing.body);
                passing.exchange.end_abandoned();
            }
            AfterClient::Over => {}
        }
    }
}

impl State {
    fn time_out(&mut self) {
        if let State::Passing(passing) = self {
            let recorder = &mut passing.exchange.recorder;
            recorder.failed("upstream_timeout", "timeout");
            passing.exchange.time_out();
            *self = State::Cut;
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Cut>>> {
        let passing = match self {
            State::Passing(passing) => passing,
            State::Over => return Poll::Ready(None),
            State::Cut => return Poll::Ready(Some(Err(Cut))),
        };
        let polled = match passing.first.take() {
            Some(first) => Some(Ok(first)),
            None => ready!(passing.poll(cx)),
        };
        let polled = polled.map(|polled| {
            polled.map_err(|detail| {
                let recorder = &mut passing.exchange.recorder;
                tracing::info!(target: LOG, request = %recorder.request(), detail, "a reply was cut");
                recorder.explain("upstream_protocol", &detail);
                recorder.failed("upstream_protocol", "cut");
                Cut
            })
        });
        if passing.body.is_end() || !matches!(polled, Some(Ok(_))) {
            if !matches!(polled, Some(Err(_))) {
                passing.exchange.recorder.complete();
            }
            *self = State::Over;
        }
        Poll::Ready(polled)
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
            decoder,
            withheld: None,
            pause: None,
        }
    }

    /// The body for the client, which begins with `first` if the reader has let that pass already.
    #[inline]
    pub fn into_body(mut self, first: Option<Bytes>) -> ResponseBody {
        let terms = &self.exchange.terms;
        // The reader changes the length only of what it has not let pass yet: an id is shorter without its tag.
        let length = match &first {
            Some(first) => self.body.remaining().map(|rest| rest + first.len() as u64),
            None => (self.body.remaining())
                .filter(|_| !terms.has_tags())
                .map(|rest| rest + self.reader.withheld_bytes() as u64),
        };
        let deadline = terms.deadline;
        self.first = first;
        ResponseBody::Json(JsonBody {
            state: Rc::new(RefCell::new(State::Passing(self))),
            length,
            deadline,
            timer: DeadlineTimer::default(),
            watch: None,
        })
    }

    /// The next piece, or why the reply must end here.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, String>>> {
        loop {
            let (reading, is_last) = match ready!(self.poll_reading(cx)) {
                Ok(read) => read,
                Err(detail) => return Poll::Ready(Some(Err(detail))),
            };
            match self.passed(reading) {
                Ok(piece) if piece.is_empty() && is_last => return Poll::Ready(None),
                Ok(piece) if piece.is_empty() => {}
                Ok(piece) => {
                    self.exchange.recorder.sent(piece.len());
                    return Poll::Ready(Some(Ok(piece)));
                }
                Err(detail) => {
                    self.body.close();
                    return Poll::Ready(Some(Err(detail)));
                }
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
            let (mut piece, is_last) = match ready!(self.body.poll_data(cx)) {
                Some(Ok(piece)) => (piece, self.body.is_end()),
                Some(Err(error)) => {
                    self.exchange.settle_by_status();
                    return Poll::Ready(Err(error.detail));
                }
                None => (Bytes::new(), true),
            };
            let is_decoded = self.decoder.is_some();
            if is_decoded {
                piece = self
                    .decode(&piece, is_last)
                    .inspect_err(|_| self.body.close())?;
            }
            let Self {
                reader, exchange, ..
            } = self;
            let (terms, bytes) = (&exchange.terms, piece.len() + reader.withheld_bytes());
            if !is_last && inspect::needs_turn(terms, bytes) {
                self.pause = Some(Pause::Turn(turns::take(&terms.caller.grant.id, bytes)).into());
            }
            let goes_aside = is_last && inspect::takes_long(terms, bytes) && {
                let held = self
                    .withheld
                    .get_or_insert_with(|| terms.caller.bytes.hold());
                // One read from a socket exceeds the bound by little. Any other piece may be a whole reply, and is read at once
                // if it has no memory to wait in.
                if !is_decoded && !self.body.is_assembled() {
                    held.count(bytes);
                }
                held.set(bytes, &terms.shared.bounds()).is_ok()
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
            None => Ok(None),
        };
        self.pause = None;
        Poll::Ready(ended)
    }

    /// Whether the reply is held up here, so that its server is not the one who is late.
    pub fn waits_for_gateway(&self) -> bool {
        matches!(
            self.pause.as_deref(),
            Some(Pause::Aside(_) | Pause::Room(_))
        )
    }

    /// Counts what the reader holds back.
    #[inline(never)]
    fn hold(&mut self, bytes: usize) -> Result<(), BudgetExceeded> {
        let terms = &self.exchange.terms;
        let mut held = self
            .withheld
            .take()
            .unwrap_or_else(|| terms.caller.bytes.hold());
        let bounds = terms.shared.bounds();
        match held.set(bytes, &bounds) {
            Ok(()) => self.withheld = Some(held),
            // A compressed piece may have grown to far more than can be left uncounted during a wait.
            Err(_)
                if self.decoder.is_none()
                    && terms.rules.as_ref().is_some_and(|rules| rules.screens()) =>
            {
                let until = (clock::instant() + terms.patience).min(terms.deadline);
                let room = async move { held.wait_for(bytes, &bounds, until).await.map(|()| held) };
                self.pause = Some(Pause::Room(room.boxed_local()).into());
            }
            Err(exceeded) => return Err(exceeded),
        }
        Ok(())
    }

    /// What the client gets of a reading. It also counts the memory of what the reader holds back.
    #[inline]
    fn passed(&mut self, reading: Reading) -> Result<Bytes, String> {
        if let Some(why) = reading.refusal {
            return Err(why);
        }
        let withheld = self.reader.withheld_bytes();
        if withheld > UNCOUNTED_BYTES {
            self.hold(withheld).map_err(no_memory)?;
        } else if let Some(mut held) = self.withheld.take() {
            held.count(reading.passed.len());
            return Ok(held.with(reading.passed));
        }
        Ok(reading.passed)
    }

    #[cold]
    fn decode(&mut self, piece: &[u8], is_last: bool) -> Result<Bytes, String> {
        let room = self
            .exchange
            .terms
            .reply_bytes
            .saturating_sub(self.reader.withheld_bytes());
        let mut decoded = Vec::new();
        if let Some(decoder) = &mut self.decoder {
            decoder.push(piece, room, &mut decoded)?;
        }
        if let Some(decoder) = self.decoder.take_if(|_| is_last) {
            decoder.finish(&mut decoded)?;
        }
        Ok(decoded.into())
    }

    /// The client has left and the server goes on: the exchange lasts until the reply is over.
    async fn read_on(mut self) {
        let deadline = tokio::time::Instant::from_std(self.exchange.terms.deadline);
        let mut phases = self.exchange.terms.shared.drain.subscribe();
        let mut next = |cx: &mut Context<'_>| match self.exchange.poll_cut(cx) {
            Poll::Ready(()) => Poll::Ready(None),
            Poll::Pending => self.poll(cx),
        };
        let read = async move { while let Some(Ok(_)) = poll_fn(&mut next).await {} };
        tokio::select! {
            () = read => return,
            () = tokio::time::sleep_until(deadline) => {}
            () = Drain::reached(&mut phases, Phase::Stopping) => return,
        }
        self.exchange.time_out();
    }
}

#[cold]
fn no_memory(exceeded: BudgetExceeded) -> String {
    format!(
        "no memory for the reply: budget exceeded ({})",
        exceeded.bound().key()
    )
}
