//! Replies on their way to the client.

mod delivery;
mod json;
mod nested;
mod of_events;

pub use delivery::{Delivery, Recipient};
pub use json::{JsonBody, Passing};
pub use nested::{ReplySource, messages, pipe, send_event};
pub use of_events::{JsonOfEvents, is_only_response};

use crate::gateway::request::{
    error::LocalReply,
    life::Ending,
    state::{Cut, EventSender, QueuedEvent, Worker},
};
use bytes::Bytes;
use daemon_base::{drain::Phase, net::http_io::Response, tasks::spawn_local};
use futures_util::future::LocalBoxFuture;
use http::StatusCode;
use proto::http1::FieldName;
use std::{
    rc::Rc,
    task::{Context, Poll, ready},
    time::Instant,
};
use tokio::sync::{
    mpsc::{self, Receiver},
    oneshot,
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
    /// One of the others, while its client reads it.
    Delivery(Delivery),
}

pub struct EventsBody {
    queue: Receiver<Result<QueuedEvent, Cut>>,
    /// That of the event that was taken last.
    report: Option<oneshot::Sender<Ending>>,
    length: Option<u64>,
    /// A piece that goes before those in the queue.
    first: Option<Result<Bytes, Cut>>,
    as_json: Option<Box<JsonOfEvents>>,
    /// What fills the queue, unless other tasks do. The task that writes to the client runs it, so
    /// that no other has to be woken for an event.
    relay: Option<(LocalBoxFuture<'static, ()>, Rc<Worker>)>,
}

impl EventsBody {
    fn new(length: Option<u64>) -> (EventSender, Self) {
        let (sender, queue) = mpsc::channel(EVENTS);
        let body = Self {
            queue,
            report: None,
            length,
            first: None,
            as_json: None,
            relay: None,
        };
        (sender, body)
    }

    /// A body that this future fills, and nobody else.
    pub(super) fn relayed<F: Future<Output = ()> + 'static>(
        worker: Rc<Worker>,
        length: Option<u64>,
        relay: impl FnOnce(EventSender) -> F,
    ) -> Self {
        let (sender, mut body) = Self::new(length);
        body.relay = Some((Box::pin(relay(sender)), worker));
        body
    }

    /// Waits for the first piece, which stays in the body. `None`: it has no proper one.
    pub(super) fn poll_peek(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.first = ready!(self.poll_queue(cx));
        Poll::Ready(self.first.iter().flatten().next().cloned())
    }

    /// Gives it a first piece, unless it has one.
    pub(super) fn begin_with(&mut self, piece: Bytes) {
        self.first.get_or_insert(Ok(piece));
    }

    pub(super) fn turn_into_json(&mut self, conversion: JsonOfEvents) {
        self.as_json = Some(conversion.into());
    }

    fn has_queued(&self) -> bool {
        self.first.is_some() || !self.queue.is_empty()
    }

    fn is_end(&self) -> bool {
        self.relay.is_none()
            && self.queue.is_closed()
            && !self.has_queued()
            && self.as_json.as_ref().is_none_or(|json| json.is_answered())
    }

    fn drive(&mut self, cx: &mut Context<'_>) {
        self.relay
            .take_if(|(relay, _)| relay.as_mut().poll(cx).is_ready());
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Cut>>> {
        let piece = match self.first.take() {
            None => ready!(self.poll_queue(cx)),
            first => first,
        };
        Poll::Ready(match &mut self.as_json {
            None => piece,
            Some(json) => piece
                .transpose()
                .map(|piece| json.convert(piece))
                .transpose(),
        })
    }

    fn poll_queue(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Cut>>> {
        if self.queue.is_empty() {
            self.drive(cx);
        }
        let polled = match self.relay {
            // The relay has registered what this task waits for.
            Some(_) => self
                .queue
                .try_recv()
                .map_or(Poll::Pending, |item| Poll::Ready(Some(item))),
            None => self.queue.poll_recv(cx),
        };
        polled.map_ok(|event| {
            self.report = event.report;
            event.bytes
        })
    }

    /// Gives the relay a task of its own, unless the worker is ending.
    fn detach(&mut self) {
        if let Some((relay, worker)) = self.relay.take()
            && worker.shared.drain.phase() < Phase::Ended
        {
            spawn_local(relay);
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
        let (sender, body) = EventsBody::new(None);
        (sender, Self::Events(body))
    }
    /// A body that this future fills, and nobody else.
    pub fn relayed<F: Future<Output = ()> + 'static>(
        worker: Rc<Worker>,
        length: Option<u64>,
        relay: impl FnOnce(EventSender) -> F,
    ) -> Self {
        Self::Events(EventsBody::relayed(worker, length, relay))
    }
    /// Its length, if that is known before it is read.
    pub fn length(&self) -> Option<u64> {
        match self {
            Self::Full(bytes) => Some(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Self::Json(json) => json.length,
            Self::Events(events) => events.length,
            Self::Delivery(delivery) => delivery.length,
        }
    }
    /// Whether nothing has to be waited for: neither the server nor a client that reads slowly.
    pub fn is_short(&self) -> bool {
        match self {
            Self::Full(bytes) => bytes.as_ref().is_none_or(|bytes| bytes.len() <= SHORT_MAX),
            Self::Json(_) | Self::Events(_) | Self::Delivery(_) => false,
        }
    }
    /// Whether a piece is ready that nobody has taken.
    fn has_queued(&self) -> bool {
        match self {
            Self::Full(bytes) => bytes.is_some(),
            Self::Events(events) => events.has_queued(),
            Self::Json(_) | Self::Delivery(_) => false,
        }
    }
    /// Whom to tell how the delivery of the last piece ends.
    fn take_report(&mut self) -> Option<oneshot::Sender<Ending>> {
        match self {
            Self::Events(events) => events.report.take(),
            Self::Full(_) | Self::Json(_) | Self::Delivery(_) => None,
        }
    }
    /// Takes a reply out of its delivery, because the gateway reads it. It must not have been
    /// polled.
    fn take_recipient(&mut self) -> Option<Recipient> {
        let Self::Delivery(delivery) = self else {
            return None;
        };
        let (body, recipient) = delivery.take_apart()?;
        *self = body;
        Some(recipient)
    }
    /// Whether its last piece is known to have been taken.
    fn is_end(&self) -> bool {
        match self {
            Self::Full(bytes) => bytes.is_none(),
            Self::Json(json) => json.is_end(),
            Self::Events(events) => events.is_end(),
            Self::Delivery(_) => false,
        }
    }
    /// Whether its pieces are single reads from a server, which the budget does not count.
    fn is_passing_through(&self) -> bool {
        matches!(self, Self::Json(json) if json.is_passing_through)
    }
    /// When the server of a JSON reply must have sent all of it. Bodies see to that themselves.
    pub fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Json(json) => json.deadline(),
            Self::Full(_) | Self::Events(_) | Self::Delivery(_) => None,
        }
    }
    /// The next piece. Whoever cannot take one for a while calls [`Self::drive`] meanwhile, or [`Self::detach`] before.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Cut>>> {
        match self {
            Self::Full(bytes) => Poll::Ready(bytes.take().map(Ok)),
            Self::Json(json) => json.poll(cx),
            Self::Events(events) => events.poll(cx),
            Self::Delivery(delivery) => delivery.poll(cx),
        }
    }
    /// Lets a reply notice its deadline, a shutdown, a cut, and that its memory is needed.
    pub fn drive(&mut self, cx: &mut Context<'_>) {
        match self {
            Self::Full(_) | Self::Json(_) => {}
            Self::Events(events) => events.drive(cx),
            Self::Delivery(delivery) => delivery.drive(cx),
        }
    }
    /// Makes the exchange end in time even if nobody polls this again, as may happen with an HTTP/2 client.
    pub fn detach(&mut self) {
        match self {
            Self::Full(_) | Self::Json(_) => {}
            Self::Delivery(delivery) => delivery.detach(),
            Self::Events(events) => events.detach(),
        }
    }
}

/// The gateway's own reply as an HTTP response.
#[cold]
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
