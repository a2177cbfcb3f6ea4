//! Replies on their way to the client.

use super::{
    context::RequestContext,
    error::{self, LocalReply},
    exchange::{AfterClient, Exchange},
    inspect::JsonReader,
    state::{Cut, EventSender},
    stream::KEEP_ALIVE,
};
use crate::{
    drain::{Drain, Phase},
    http_io::Response,
    timer::DeadlineTimer,
    upstream::{
        Body, Error,
        messages::{Messages, event},
    },
};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use http::StatusCode;
use proto::{http1::FieldName, mcp, scan::loose};
use std::{
    cell::RefCell,
    future::poll_fn,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Instant,
};
use tokio::sync::{
    mpsc::{self, Receiver},
    watch,
};

const CHALLENGE: &str = "Bearer realm=\"tollgate\"";

/// Events that wait for a client that reads slowly; their bytes are in the budget.
const EVENTS: usize = 8;

/// A reply that is written whole in one go, as good as sent, has at most this many bytes.
const SHORT_MAX: usize = 64 << 10;

pub enum ResponseBody {
    Full(Option<Bytes>),
    /// A server's JSON as it comes.
    Json(JsonBody),
    /// Events, or the reply of another node.
    Events(EventsBody),
}

pub struct EventsBody {
    queue: Receiver<Result<Bytes, Cut>>,
    length: Option<u64>,
    /// What fills the queue, unless other tasks do. The task that writes to the client runs it, so that no other has to be
    /// woken for an event.
    relay: Option<(LocalBoxFuture<'static, ()>, watch::Receiver<Phase>)>,
}

impl EventsBody {
    fn drive(&mut self, cx: &mut Context<'_>) {
        self.relay
            .take_if(|(relay, _)| relay.as_mut().poll(cx).is_ready());
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Cut>>> {
        if self.queue.is_empty() {
            self.drive(cx);
        }
        match self.relay {
            // The relay has registered what this task waits for.
            Some(_) => self
                .queue
                .try_recv()
                .map_or(Poll::Pending, |item| Poll::Ready(Some(item))),
            None => self.queue.poll_recv(cx),
        }
    }

    /// Gives the relay a task of its own, unless the worker is ending.
    fn detach(&mut self) {
        if let Some((relay, phases)) = self.relay.take()
            && *phases.borrow() < Phase::Ended
        {
            tokio::task::spawn_local(relay);
        }
    }
}

impl Drop for EventsBody {
    /// The relay finds its queue closed, and decides what becomes of the exchange.
    fn drop(&mut self) {
        self.detach();
    }
}

impl ResponseBody {
    pub fn full(bytes: impl Into<Bytes>) -> Self {
        Self::Full(Some(bytes.into()).filter(|bytes| !bytes.is_empty()))
    }
    /// A body for events, and where they go in.
    pub fn events() -> (EventSender, Self) {
        let (sender, queue) = mpsc::channel(EVENTS);
        (
            sender,
            Self::Events(EventsBody {
                queue,
                length: None,
                relay: None,
            }),
        )
    }
    /// A body that this future fills, and nobody else.
    pub fn relayed<F: Future<Output = ()> + 'static>(
        phases: watch::Receiver<Phase>,
        length: Option<u64>,
        relay: impl FnOnce(EventSender) -> F,
    ) -> Self {
        let (sender, queue) = mpsc::channel(EVENTS);
        Self::Events(EventsBody {
            queue,
            length,
            relay: Some((Box::pin(relay(sender)), phases)),
        })
    }
    /// Its length, if that is known before it is read.
    pub fn length(&self) -> Option<u64> {
        match self {
            Self::Full(bytes) => Some(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Self::Json(json) => json.length,
            Self::Events(events) => events.length,
        }
    }
    /// Whether nothing has to be waited for: neither the server nor a client that reads slowly.
    pub fn is_short(&self) -> bool {
        match self {
            Self::Full(bytes) => bytes.as_ref().is_none_or(|bytes| bytes.len() <= SHORT_MAX),
            Self::Json(_) | Self::Events(_) => false,
        }
    }
    /// When a JSON reply must be over. (Event streams see to their deadline themselves.)
    pub fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Json(json) => Some(json.deadline),
            Self::Full(_) | Self::Events(_) => None,
        }
    }
    /// The next piece. Whoever cannot take one for a while calls [`Self::drive`] meanwhile, or [`Self::detach`] before.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Cut>>> {
        match self {
            Self::Full(bytes) => Poll::Ready(bytes.take().map(Ok)),
            Self::Json(json) => json.poll(cx),
            Self::Events(events) => events.poll(cx),
        }
    }
    /// Lets a stream notice its deadline, a shutdown and a revoked grant.
    pub fn drive(&mut self, cx: &mut Context<'_>) {
        if let Self::Events(events) = self {
            events.drive(cx);
        }
    }
    /// Makes the exchange end in time even if nobody polls this again, as may happen with an HTTP/2 client.
    pub fn detach(&mut self) {
        match self {
            Self::Full(_) => {}
            Self::Json(json) => json.watch(),
            Self::Events(events) => events.detach(),
        }
    }
}

/// The gateway's own reply as an HTTP response.
pub fn respond(reply: LocalReply) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::full(reply.body));
    response.status = reply.status;
    let headers = &mut response.headers;
    if !matches!(reply.status, StatusCode::ACCEPTED | StatusCode::NO_CONTENT) {
        headers.insert(FieldName::ContentType, "application/json");
    }
    if let Some(seconds) = reply.retry_after_s {
        headers.insert(FieldName::RetryAfter, &seconds.to_string());
    }
    if let Some(allow) = reply.allow {
        headers.insert(FieldName::Allow, allow);
    }
    if reply.authenticate {
        headers.insert(FieldName::WwwAuthenticate, CHALLENGE);
    }
    if reply.closes {
        headers.insert(FieldName::Connection, "close");
    }
    response
}

pub fn event_stream(events: ResponseBody) -> Response<ResponseBody> {
    let mut response = Response::new(events);
    let headers = &mut response.headers;
    headers.insert(FieldName::ContentType, "text/event-stream");
    headers.insert(FieldName::CacheControl, "no-cache");
    headers.insert(FieldName::XAccelBuffering, "no");
    response
}

/// The messages of a reply that the gateway reads in the place of the client.
pub fn messages(reply: Response<ResponseBody>, context: &RequestContext) -> Messages {
    let (mut body, bounds) = (reply.body, &context.view.bounds);
    body.detach();
    let chunks = futures_util::stream::poll_fn(move |cx| {
        body.poll_data(cx)
            .map_err(|Cut| Error::broken(error::PROTOCOL.message))
    });
    Messages::new(
        &reply.headers,
        chunks,
        bounds.reply_bytes,
        Some((context.caller.bytes.hold(), bounds.clone())),
    )
}

/// Sends the messages of the reply to the request with this id as events, on a stream that carries others too.
pub async fn pipe(
    reply: Response<ResponseBody>,
    id: Option<&[u8]>,
    context: &RequestContext,
    out: &EventSender,
) {
    pipe_edited(reply, id, context, out, |message| message).await;
}

/// The same, with each message as `edit` returns it.
pub async fn pipe_edited(
    reply: Response<ResponseBody>,
    id: Option<&[u8]>,
    context: &RequestContext,
    out: &EventSender,
    edit: impl Fn(Vec<u8>) -> Vec<u8>,
) {
    let (status, mut messages) = (reply.status, messages(reply, context));
    let send = async |mut message: Vec<u8>| {
        // Line breaks are white space between tokens, and some clients read only one line of an event.
        message
            .iter_mut()
            .filter(|byte| matches!(byte, b'\n' | b'\r'))
            .for_each(|byte| *byte = b' ');
        out.send(Ok(context.caller.bytes.counted(event(&message).into())))
            .await
            .is_ok()
    };
    if let Some(id) = id.filter(|_| status != StatusCode::OK) {
        // The client sees no status, and the body may be anything.
        let body = messages.response().await.ok().flatten().unwrap_or_default();
        let error = loose::with_id(&body, id);
        send(error.unwrap_or_else(|_| mcp::error(Some(id), -32603, &status.to_string(), None)))
            .await;
        return;
    }
    loop {
        let goes_on = match tokio::time::timeout(KEEP_ALIVE, messages.next()).await {
            Ok(Ok(Some(message))) => send(edit(message)).await,
            Ok(Err(error)) if id.is_some() => {
                send(mcp::error(id, -32603, &error.detail, None)).await;
                false
            }
            Ok(_) => false,
            Err(_) => out
                .send(Ok(Bytes::from_static(b": keep-alive\n\n")))
                .await
                .is_ok(),
        };
        if !goes_on {
            return;
        }
    }
}

/// A JSON reply that is read for the settlement as it passes.
pub struct JsonBody {
    state: Rc<RefCell<State>>,
    length: Option<u64>,
    deadline: Instant,
    /// For transports without a timer of their own.
    timer: DeadlineTimer,
    watch: Option<tokio::task::JoinHandle<()>>,
}

enum State {
    Passing(Passing),
    Over,
    Cut,
}

struct Passing {
    body: Body,
    /// Read already, but not sent.
    first: Option<Bytes>,
    exchange: Exchange,
    reader: JsonReader,
}

impl JsonBody {
    /// Lets a reply pass, and reads it on the way. What came together with its head is checked before
    /// anything is sent, so that an error can take its place: that is the whole reply, mostly.
    pub async fn begin(body: Body, exchange: Exchange) -> Result<ResponseBody, (Exchange, String)> {
        // Without its tag the id is shorter.
        let length = body.remaining().filter(|_| !exchange.terms.has_tags());
        let deadline = exchange.terms.deadline;
        let mut passing = Passing {
            body,
            first: None,
            reader: JsonReader::default(),
            exchange,
        };
        match poll_fn(|cx| Poll::Ready(passing.poll(cx))).await {
            Poll::Ready(Some(Err(detail))) => return Err((passing.exchange, detail)),
            Poll::Ready(first) if first.is_none() || passing.body.is_end() => {
                passing.exchange.end_whole();
                let whole = first.and_then(Result::ok);
                return Ok(ResponseBody::Full(whole));
            }
            Poll::Ready(first) => passing.first = first.and_then(Result::ok),
            Poll::Pending => {}
        }
        Ok(ResponseBody::Json(Self {
            state: Rc::new(RefCell::new(State::Passing(passing))),
            length,
            deadline,
            timer: DeadlineTimer::default(),
            watch: None,
        }))
    }

    fn watch(&mut self) {
        let (state, deadline) = (Rc::downgrade(&self.state), self.deadline.into());
        self.watch.get_or_insert_with(|| {
            tokio::task::spawn_local(async move {
                tokio::time::sleep_until(deadline).await;
                if let Some(state) = state.upgrade() {
                    state.borrow_mut().time_out();
                }
            })
        });
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Cut>>> {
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
        if Instant::now() >= self.deadline {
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
            AfterClient::GoesOn => drop(tokio::task::spawn_local(passing.read_on())),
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
                tracing::info!(request = %recorder.request(), detail, "a reply was cut");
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
    /// The next piece, or why the reply must end here.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, String>>> {
        loop {
            let (piece, is_last) = match ready!(self.body.poll_data(cx)) {
                Some(Ok(piece)) => (piece, self.body.is_end()),
                Some(Err(error)) => {
                    self.exchange.settle_by_status();
                    return Poll::Ready(Some(Err(error.detail)));
                }
                None => (Bytes::new(), true),
            };
            match self.reader.push(piece, is_last, &mut self.exchange) {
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
