//! The way to servers: a checked [`Call`] goes in, a [`Reply`] in the shape of HTTP comes out, whatever the transport.

#![warn(clippy::wildcard_enum_match_arm)]

pub mod duplex;
pub mod http;
pub mod messages;
pub mod stdio;

use crate::{
    bounds::Bounds,
    budget::ByteShare,
    http_client::{HttpBody, HttpClient, HttpError, HttpErrorKind},
    timer::DeadlineTimer,
    view::{HttpTarget, Server, Transport},
};
use ::http::{HeaderMap, HeaderValue};
use bytes::Bytes;
use std::{
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::{Duration, Instant},
};

/// A message for a server that was checked.
#[derive(Debug)]
pub struct Call {
    /// The checked bytes.
    pub body: Bytes,
    /// For requests: what identifies the reply.
    pub expects: Option<ExpectedReply>,
    /// The few headers of the client that travel.
    pub headers: HeaderMap,
    /// When the call is given up; `None` for streams without an end.
    pub deadline: Option<Instant>,
    /// Progress gives a call this much more time, up to `latest`.
    pub timeout: Duration,
    pub latest: Instant,
}

/// Ids and tokens are JSON text as the client wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedReply {
    pub id: Bytes,
    pub progress_token: Option<Bytes>,
    pub is_initialize: bool,
    /// A list is read by the gateway, and so must be beyond doubt.
    pub is_list: bool,
}

/// What connections of one thread are made with.
pub struct Upstreams {
    pub http: HttpClient,
    pub stdio: Arc<stdio::Pool>,
}

/// The way to one server, for a session or for a single call.
#[derive(Debug)]
pub enum Connection {
    /// With the server's session id, once it gave one. Requests travel over any pooled connection.
    Http(Arc<HttpTarget>, OnceLock<HeaderValue>),
    Stdio(Arc<stdio::Process>),
}

impl Connection {
    /// For one call outside of sessions; `None`: the server has sessions only.
    pub fn single(server: &Server) -> Option<Self> {
        match &server.transport {
            Transport::Http(target) => Some(Self::Http(target.clone(), OnceLock::new())),
            Transport::Stdio(_) => None,
        }
    }

    /// Makes a session's connection; its `initialize` is the first call.
    pub async fn open(
        server: &Server,
        upstreams: &Upstreams,
        bounds: &Bounds,
    ) -> Result<Self, Error> {
        match &server.transport {
            Transport::Http(target) => Ok(Self::Http(target.clone(), OnceLock::new())),
            Transport::Stdio(target) => {
                let process = upstreams.stdio.start(&server.name, target, bounds).await?;
                Ok(Self::Stdio(process))
            }
        }
    }

    /// Sends a message and waits for the beginning of the reply. `sent`: whether the server may have received any of it, for a
    /// caller that stops waiting.
    pub async fn call(
        &self,
        upstreams: &Upstreams,
        call: Call,
        bounds: &Bounds,
        sent: &mut bool,
    ) -> Result<Reply, Error> {
        match self {
            Self::Http(target, session) => {
                http::call(&upstreams.http, target, session, call, bounds, sent).await
            }
            Self::Stdio(process) => {
                *sent = true;
                process.post(call).await
            }
        }
    }

    /// Opens the session's stream of messages that belong to no call.
    pub async fn stream(
        &self,
        upstreams: &Upstreams,
        headers: HeaderMap,
        bounds: &Bounds,
    ) -> Result<Reply, Error> {
        match self {
            Self::Http(target, session) => {
                http::stream(&upstreams.http, target, session, headers, bounds).await
            }
            Self::Stdio(process) => process.stream(),
        }
    }

    /// Whether the server knows of the session and must be sent its end. A process ends with [`Connection::release`].
    pub fn needs_close(&self) -> bool {
        match self {
            Self::Http(_, session) => session.get().is_some(),
            Self::Stdio(_) => false,
        }
    }

    /// Ends the session at the server.
    pub async fn close(
        &self,
        upstreams: &Upstreams,
        headers: HeaderMap,
        bounds: &Bounds,
    ) -> Result<Reply, Error> {
        match self {
            Self::Http(target, session) => {
                http::close(&upstreams.http, target, session, headers, bounds).await
            }
            Self::Stdio(process) => {
                process.end_in_background();
                Ok(Reply::new(Body::Full(None)))
            }
        }
    }

    /// Counts the memory for what a command sends in the share of the grant that the session belongs to.
    pub fn count_in(&self, share: &ByteShare, bounds: &Bounds) {
        match self {
            Self::Http(..) => {}
            Self::Stdio(process) => process.count_in(share, bounds),
        }
    }

    /// Whether the server can serve no further call of this session.
    pub fn has_ended(&self) -> bool {
        match self {
            Self::Http(..) => false,
            Self::Stdio(process) => process.has_ended(),
        }
    }

    /// Frees what the session holds here, without a message to the server.
    pub fn release(&self) {
        match self {
            Self::Http(..) => {}
            Self::Stdio(process) => process.end_in_background(),
        }
    }
}

/// A failed call.
#[derive(Debug)]
pub struct Error {
    pub kind: ErrorKind,
    /// Whether the server certainly received nothing: then the charge is refunded.
    pub unsent: bool,
    /// For log messages, never for the agent.
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// Could not connect, or could not start the process.
    Connect,
    /// The deadline passed.
    Timeout,
    /// The server broke off, or broke the protocol.
    Protocol,
    /// A bound of the gateway on this server is reached.
    Overloaded,
    /// The server does not know the session (HTTP 404; the process has ended).
    SessionGone,
    /// The server answered a redirect, which is never followed.
    Redirect,
    /// The session has a request in flight with the same id.
    DuplicateId,
}

impl ErrorKind {
    /// The word in audit lines and metrics.
    pub fn label(self) -> &'static str {
        match self {
            ErrorKind::Connect => "upstream_connect",
            ErrorKind::Timeout => "upstream_timeout",
            ErrorKind::Protocol => "upstream_protocol",
            ErrorKind::Overloaded => "overloaded",
            ErrorKind::SessionGone => "session_gone",
            ErrorKind::Redirect => "upstream_redirect",
            ErrorKind::DuplicateId => "duplicate_id",
        }
    }
}

impl From<HttpError> for Error {
    fn from(error: HttpError) -> Self {
        Self {
            kind: match error.kind {
                HttpErrorKind::Connect => ErrorKind::Connect,
                HttpErrorKind::Timeout => ErrorKind::Timeout,
                HttpErrorKind::Broken => ErrorKind::Protocol,
            },
            unsent: error.unsent,
            detail: error.detail,
        }
    }
}

/// A server's reply: status, headers, and JSON or events.
pub type Reply = ::http::Response<Body>;

pub enum Body {
    Http(Box<HttpBody>),
    /// Chunks that are ready to be sent (JSON, or events) through a bounded channel.
    Channel(tokio::sync::mpsc::Receiver<Result<Bytes, Error>>),
    Full(Option<Bytes>),
}

impl std::fmt::Debug for Body {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Body::Http(..) => "Body::Http",
            Body::Channel(_) => "Body::Channel",
            Body::Full(_) => "Body::Full",
        })
    }
}

impl Body {
    /// Whether nothing more will come, as far as that is known before reading.
    pub fn is_end(&self) -> bool {
        match self {
            Body::Full(bytes) => bytes.is_none(),
            Body::Http(body) => body.is_end(),
            Body::Channel(_) => false,
        }
    }
    /// Whether a command sent it. The gateway has made an HTTP reply of its messages.
    pub fn is_command(&self) -> bool {
        match self {
            Body::Http(_) => false,
            Body::Channel(_) | Body::Full(_) => true,
        }
    }
    /// Keeps the connection that it comes on from being used again.
    pub fn close(&mut self) {
        match self {
            Body::Http(body) => body.close(),
            Body::Channel(_) | Body::Full(_) => {}
        }
    }
    /// The next chunk of data; `None` at the proper end, an error at any other.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Error>>> {
        match self {
            Body::Full(bytes) => Poll::Ready(bytes.take().filter(|b| !b.is_empty()).map(Ok)),
            Body::Channel(receiver) => receiver.poll_recv(cx),
            Body::Http(body) => body
                .poll_data(cx)
                .map(|data| data.map(|d| d.map_err(Error::from))),
        }
    }
    /// Ready once the deadline has passed, after [`Body::poll_data`] had nothing. `spare` is for transports without a
    /// timer of their own.
    pub fn poll_deadline(
        &mut self,
        cx: &mut Context<'_>,
        deadline: Instant,
        spare: &mut DeadlineTimer,
    ) -> Poll<()> {
        match self {
            Body::Http(body) => body.poll_deadline(cx, deadline.into()),
            Body::Channel(_) | Body::Full(_) => spare.poll(cx, deadline.into()),
        }
    }
}
