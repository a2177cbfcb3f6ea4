//! Clients that get all their messages on one stream: those of HTTP+SSE, those on standard input and output, and the sender of
//! a batch.
//!
//! Such a client sees neither statuses nor the ids of events, so the gateway does for it what a client of streamable HTTP does
//! itself. A [`ReplyReader`] turns a reply into messages, and resumes a stream that ends before its response. [`listen`] keeps
//! the session's own stream open. Their requests pass all stages, in the caller's name.

use crate::{
    gateway::{
        call::Request,
        merge,
        reply::body::{ReplySource, ResponseBody, messages, send_event},
        request::{
            account,
            context::RequestContext,
            record::Recorder,
            state::{EventSender, Worker},
        },
        route,
    },
    servers::upstream::{
        client::throttling_advice,
        messages::{Messages, RESUME_FAILURES_MAX, is_media, may_resume_later},
    },
};
use daemon_base::{clock, net::http_io::Response};
use http::{Method, StatusCode};
use proto::{
    http1::FieldName,
    mcp,
    replies::is_same_id,
    scan::{IdSearch, Object, loose},
};
use std::{
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

pub const INTERNAL_ERROR: i64 = -32603;
/// The session's own stream is opened at most once in this time. One that has lasted longer is opened again at once, or its
/// client would count as gone.
const LISTEN_PAUSE: Duration = Duration::from_secs(5);
/// The pause before a stream is resumed, if its server names none.
const RETRY_DEFAULT: Duration = Duration::from_secs(1);
const RETRY_MIN: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// How long a stream may stay open after its response. Only a connection whose stream has ended is used again.
const END_WAIT: Duration = Duration::from_secs(1);

/// The id of a client's session, once it has one.
pub type SessionWatch = watch::Receiver<Option<Arc<str>>>;

/// The next thing that a reply has for its client.
pub enum ReplyPart {
    /// A request or a notification of the server.
    Message(Vec<u8>),
    /// The response. Nothing follows it.
    Response(Vec<u8>),
    /// There will be no response, for this reason.
    Failure(String),
    /// The request was cancelled, and gets no response.
    Cancelled,
}

/// Reads the reply to one request.
pub struct ReplyReader<'a> {
    worker: &'a Rc<Worker>,
    context: &'a RequestContext,
    /// JSON text.
    id: &'a [u8],
    status: StatusCode,
    retry_after: Option<String>,
    is_stream: bool,
    messages: Messages,
    /// When the stream was first resumed.
    resumed_at: Option<Instant>,
}

impl<'a> ReplyReader<'a> {
    pub fn open(
        worker: &'a Rc<Worker>,
        context: &'a RequestContext,
        id: &'a [u8],
        reply: Response<ResponseBody>,
    ) -> (Self, ReplySource) {
        let status = reply.status;
        let retry_after = reply.headers.get(FieldName::RetryAfter).map(String::from);
        let is_stream = is_media(&reply.headers, "text/event-stream");
        let (messages, source) = ReplySource::open(reply, context);
        let reader = Self {
            worker,
            context,
            id,
            status,
            retry_after,
            is_stream,
            messages,
            resumed_at: None,
        };
        (reader, source)
    }

    pub fn was_resumed(&self) -> bool {
        self.resumed_at.is_some()
    }

    pub async fn next(&mut self) -> ReplyPart {
        if self.status != StatusCode::OK {
            // The body may be anything, and errors of the transport, such as a wrong token, name no request.
            let body = self.messages.response().await.ok().flatten();
            return self.as_response(&body.unwrap_or_default());
        }
        loop {
            let broken = match self.messages.next().await {
                Ok(Some(message)) => match IdSearch::of_reply(&message) {
                    Some(id) if is_same_id(&message[id.clone()], self.id) => {
                        return ReplyPart::Response(message);
                    }
                    None if has_method(&message) => return ReplyPart::Message(message),
                    _ if !self.is_stream => return self.as_response(&message),
                    _ => continue,
                },
                Ok(None) => None,
                Err(error) => Some(error.detail),
            };
            if let Some(last_id) = self.messages.resumption.last_id.clone() {
                match Box::pin(self.resume(last_id)).await {
                    Ok(()) => continue,
                    Err(why) => return ReplyPart::Failure(why),
                }
            }
            return match broken {
                Some(detail) => ReplyPart::Failure(format!("The server failed: {detail}")),
                // The relay ends every other stream with a response or an error.
                None if self.is_stream && !self.was_resumed() => ReplyPart::Cancelled,
                None => self.as_response(b""),
            };
        }
    }

    /// Lets the stream end after its response.
    pub async fn finish(mut self) {
        if self.is_stream && !self.was_resumed() {
            let rest = async { while let Ok(Some(_)) = self.messages.next().await {} };
            let _ = timeout(END_WAIT, rest).await;
        }
    }

    fn as_response(&self, body: &[u8]) -> ReplyPart {
        match loose::with_id(body, self.id) {
            Ok(response) => ReplyPart::Response(response),
            Err(_) => ReplyPart::Failure(format!(
                "The server answered {} without a response{}",
                self.status,
                throttling_advice(self.status, self.retry_after.as_deref(), body)
            )),
        }
    }

    /// Requests the events after `last_id`. A server may be polled in this way for as long as a call may last.
    async fn resume(&mut self, last_id: String) -> Result<(), String> {
        let failed = |why: &str| format!("The server's stream ended before its response: {why}");
        let resumed_at = *self.resumed_at.get_or_insert_with(clock::instant);
        if clock::since(resumed_at) > self.context.view.bounds.call_life {
            return Err(failed("it was polled for too long (bounds.call_life)"));
        }
        let retry = self.messages.resumption.retry.unwrap_or(RETRY_DEFAULT);
        let mut failures = 0;
        loop {
            let pause = if failures == 0 { retry } else { RETRY_DEFAULT };
            sleep(pause.clamp(RETRY_MIN, RETRY_MAX)).await;
            let mut context = self.context.another();
            context.headers.insert(FieldName::LastEventId, &last_id);

            let reply = without_body(self.worker, &mut context, Method::GET).await;
            if reply.status == StatusCode::OK && is_media(&reply.headers, "text/event-stream") {
                self.messages = messages(reply, self.context);
                self.messages.resumption.last_id = Some(last_id);
                self.messages.resumption.retry = Some(retry);
                return Ok(());
            }
            failures += 1;
            if !may_resume_later(reply.status) || failures == RESUME_FAILURES_MAX {
                return Err(failed(&format!("it cannot be resumed ({})", reply.status)));
            }
        }
    }
}

/// Whether it is a request or a notification. Servers also send `{}` to keep a stream open, and proxies send error pages.
fn has_method(message: &[u8]) -> bool {
    Object::read(message).is_some_and(|message| message.get("method").is_some())
}

/// Whether a GET that is answered with this status would be answered alike again.
fn is_final(status: StatusCode) -> bool {
    status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS
}

/// Sends the messages of a reply as events.
pub async fn send_reply(
    worker: &Rc<Worker>,
    context: &RequestContext,
    id: &[u8],
    reply: Response<ResponseBody>,
    out: &EventSender,
) {
    let (mut reader, source) = ReplyReader::open(worker, context, id, reply);
    let send = |message| send_event(message, Some(&source), context, out);
    let response = loop {
        let part = tokio::select! {
            biased;
            part = reader.next() => part,
            () = out.closed() => return,
        };
        match part {
            ReplyPart::Message(message) => send(message).await,
            ReplyPart::Response(response) => break response,
            ReplyPart::Failure(why) => {
                break mcp::error(Some(reader.id), INTERNAL_ERROR, source.cause(&why), None);
            }
            ReplyPart::Cancelled => return,
        };
    };
    send(response).await;
    reader.finish().await;
}

/// A further request of this caller, in the session if there is one.
pub fn in_session(caller: &RequestContext, session: Option<&str>) -> Box<RequestContext> {
    let mut context = caller.another();
    context.began_ns = context.arrived.boot_ns;
    context.headers.remove(FieldName::McpSessionId);
    if let Some(session) = session {
        context.headers.insert(FieldName::McpSessionId, session);
    }
    context
}

/// Sends a GET or a DELETE.
pub async fn without_body(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    verb: Method,
) -> Response<ResponseBody> {
    account::bind(context);
    let recorder = Recorder::begin(worker, context, &verb).await;
    merge::run(worker, context, Request::Stream(verb), recorder).await
}

/// Delivers what the server sends outside of requests, in each session that the client begins.
pub async fn listen(
    worker: &Rc<Worker>,
    caller: &RequestContext,
    mut sessions: SessionWatch,
    deliver: impl AsyncFn(Vec<u8>),
) {
    loop {
        let session = sessions.borrow_and_update().clone();
        let listening = async {
            if let Some(session) = session {
                listen_in(worker, caller, &session, &deliver).await;
                Box::pin(announce_renewals(worker, caller, &session, &deliver)).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            () = listening => {}
            changed = sessions.changed() => if changed.is_err() {
                return;
            }
        }
    }
}

/// Tells the client of renewed sessions at a server that has no stream which could say so.
async fn announce_renewals(
    worker: &Worker,
    caller: &RequestContext,
    session: &str,
    deliver: &impl AsyncFn(Vec<u8>),
) {
    let shared = &worker.shared;
    let mut context = in_session(caller, Some(session));
    account::bind(&mut context);
    let session = route::session(shared, &context, None);
    if let (Ok(Some(session)), Some((server, _))) = (session, &context.caller.upstream) {
        shared
            .sessions
            .announce_renewals(&session, server.scope(), deliver)
            .await;
    }
}

/// Ends when the server has no such stream, or the session is over.
async fn listen_in(
    worker: &Rc<Worker>,
    caller: &RequestContext,
    session: &str,
    deliver: &impl AsyncFn(Vec<u8>),
) {
    let mut last_id: Option<String> = None;
    loop {
        let pause = sleep(LISTEN_PAUSE);
        let mut context = in_session(caller, Some(session));
        if let Some(last_id) = &last_id {
            context.headers.insert(FieldName::LastEventId, last_id);
        }
        // The future is boxed, so that a client that only listens does not keep its memory.
        let reply = Box::pin(without_body(worker, &mut context, Method::GET)).await;
        drop(context);
        if reply.status == StatusCode::OK {
            // Some servers answer every request alike, and that body is no message for the client.
            if !is_media(&reply.headers, "text/event-stream") {
                return;
            }
            let mut messages = messages(reply, caller);
            while let Ok(Some(message)) = messages.next().await {
                if has_method(&message) || loose::read(&message).is_some() {
                    deliver(message).await;
                }
            }
            last_id = messages.resumption.last_id.or(last_id);
        } else if is_final(reply.status) && last_id.take().is_none() {
            // A server that has only forgotten that event is asked again without it.
            return;
        }
        pause.await;
    }
}
