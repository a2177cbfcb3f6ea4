//! The way to servers: a checked [`Call`] goes in, a [`Reply`] in the shape of HTTP comes out, whatever the transport.

#![warn(clippy::wildcard_enum_match_arm)]

pub mod bridge;
pub mod client;
pub mod decode;
pub mod duplex;
mod error;
pub mod http;
mod list_changes;
pub mod messages;
pub mod pages;
mod profile;
mod sent;
mod sse;
pub mod stdio;

pub use error::{Error, ErrorKind};
pub use list_changes::{DefinitionKeeper, EndedConnection, ListChanges};
pub use profile::Profile;
pub use sent::SentFlag;

use crate::{auth::credentials::Credentials, servers::spawner::Spawner};
use bytes::Bytes;
use daemon_base::{
    bounds::Bounds,
    budget::ByteShare,
    clock,
    heap::apart,
    lock,
    metrics::Metrics,
    net::{
        http_client::{HttpBody, HttpClient, PoolUser},
        http_io::Response,
    },
    timer::DeadlineTimer,
    view::{AddressPin, HttpTarget, HttpTransport, Server, Transport},
};
use futures_util::future::Either;
use proto::http1::Fields;
use std::{
    net::SocketAddr,
    rc::Rc,
    sync::{Arc, OnceLock},
    task::{self, Poll},
    time::{Duration, Instant},
};

/// A message for a server that was checked.
#[derive(Clone, Debug)]
pub struct Call {
    /// The checked bytes.
    pub body: Bytes,
    /// For requests: what identifies the reply.
    pub expects: Option<ExpectedReply>,
    /// The few headers of the client that travel.
    pub headers: Fields,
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
#[derive(Clone)]
pub struct Upstreams {
    pub http: Rc<HttpClient>,
    pub stdio: Arc<stdio::Pool>,
    pub credentials: Arc<Credentials>,
}

/// What work needs that may outlive its request.
#[derive(Clone)]
pub struct Context {
    pub upstreams: Upstreams,
    pub bounds: Arc<Bounds>,
    /// Where the memory for the server's messages is counted.
    pub share: Option<ByteShare>,
}

impl Context {
    /// For a command of the command line, which has connections of its own and no grants.
    pub fn alone(spawner: Spawner, bounds: Bounds) -> Self {
        let upstreams = Upstreams {
            http: Rc::default(),
            stdio: stdio::Pool::new(Metrics::unexported(), spawner).into(),
            credentials: Credentials::of_user(),
        };
        Self {
            upstreams,
            bounds: bounds.into(),
            share: None,
        }
    }

    pub fn pool_user(&self) -> PoolUser {
        self.share.as_ref().map(PoolUser::from).unwrap_or_default()
    }

    pub fn budget(&self) -> messages::Budget {
        Some((self.share.as_ref()?.hold(), self.bounds.clone()))
    }

    fn counted(&self, message: Vec<u8>) -> Bytes {
        match &self.share {
            Some(share) => share.counted(message.into()),
            None => message.into(),
        }
    }
}

/// The way to one server, for a session or for a single call.
#[derive(Clone, Debug)]
pub enum Connection {
    /// With the server's session id and cookies, once it gave an id. Requests travel over any pooled connection.
    Http(Arc<HttpTarget>, OnceLock<Arc<str>>),
    Sse(Arc<sse::SseSession>),
    Stdio(Arc<stdio::Process>),
}

impl Connection {
    /// Whether the gateway may ask again of its own accord. While the server fails, or refuses a
    /// credential, the connections that are affected take turns.
    fn take_retry(&self) -> bool {
        match self {
            Self::Http(target, _) => target.observed.refusals.take_retry(target.account_scope()),
            Self::Sse(_) | Self::Stdio(_) => true,
        }
    }

    /// For one call outside of sessions, or in the session that the server knows by this id. `None`: it is a command, or
    /// configured to speak HTTP+SSE.
    pub fn direct(server: &Server, id: Option<Arc<str>>) -> Option<Self> {
        match &server.transport {
            Transport::Http(target) if !target.is_sse() => Some(Self::Http(
                target.clone(),
                id.map(OnceLock::from).unwrap_or_default(),
            )),
            Transport::Http(_) | Transport::Stdio(_) => None,
        }
    }

    /// Makes a session's connection; its `initialize` is the first call.
    pub async fn open(server: &Server, context: &Context) -> Result<Self, Error> {
        match &server.transport {
            Transport::Http(target) if target.is_sse() => {
                Box::pin(Self::open_sse(server, context)).await
            }
            Transport::Http(target) => Ok(Self::Http(target.clone(), OnceLock::new())),
            Transport::Stdio(target) => {
                let process = context
                    .upstreams
                    .stdio
                    .start_with(
                        &server.name,
                        target,
                        &server.rules.never_logged(),
                        &context.bounds,
                    )
                    .await?;
                Ok(Self::Stdio(process).counted_in(context))
            }
        }
    }

    /// The same over HTTP+SSE.
    pub async fn open_sse(server: &Server, context: &Context) -> Result<Self, Error> {
        match &server.transport {
            Transport::Http(target) => {
                let session = sse::SseSession::open(target, server, context).await?;
                Ok(Self::Sse(session.into()).counted_in(context))
            }
            Transport::Stdio(_) => Err(Error::unsent(ErrorKind::Connect, "a command has no URL")),
        }
    }

    /// The same way for a request that belongs to the replica at this address.
    pub fn at(&self, address: Option<SocketAddr>) -> Self {
        self.diverted_to(address.filter(|_| self.session_id().is_none()))
    }

    /// A copy that sends its requests to this address, even if its session began at another one.
    fn diverted_to(&self, address: Option<SocketAddr>) -> Self {
        match (self, address) {
            (Self::Http(target, session), Some(address)) => {
                let mut target = HttpTarget::clone(target);
                target.pin = Some(AddressPin {
                    address,
                    is_strict: false,
                });
                Self::Http(target.into(), session.clone())
            }
            (Self::Http(..) | Self::Sse(_) | Self::Stdio(_), _) => self.clone(),
        }
    }

    /// The server, if no session says which of its addresses a request belongs to.
    #[inline]
    pub fn without_affinity(&self) -> Option<&HttpTarget> {
        match self {
            Self::Http(target, session) if session.get().is_none() => {
                target.name_tag().map(|_| &**target)
            }
            Self::Http(..) | Self::Sse(_) | Self::Stdio(_) => None,
        }
    }

    /// Notes that the server has rejected a request with this status, and whether it then went on
    /// rejecting the session.
    pub fn note_rejection(&self, status: ::http::StatusCode, is_lost: bool) {
        if let Self::Http(target, session) = self
            && let Some(session) = session.get()
        {
            let mut losses = lock(&target.observed.session_losses);
            if is_lost {
                losses.note_loss(http::session_hash(session), clock::boot_ms());
            } else if status == ::http::StatusCode::NOT_FOUND {
                losses.note_denial(clock::boot_ms());
            }
        }
    }

    /// Whether HTTP+SSE is to be tried after a server has rejected `initialize` on this connection with this status.
    pub fn may_be_sse(&self, status: ::http::StatusCode) -> bool {
        self.finds_transport() && client::may_be_sse(status)
    }

    /// Whether the configuration leaves it to the gateway to find the server's transport.
    pub fn finds_transport(&self) -> bool {
        matches!(self, Self::Http(target, _) if target.transport == HttpTransport::Auto)
    }

    /// The error for a reply with this status, if that rejects the gateway's credentials.
    pub fn rejection(&self, status: ::http::StatusCode) -> Option<Error> {
        match (self, status.as_u16()) {
            (Self::Http(target, _), 401 | 403 | 407) => {
                Some(http::credentials::rejection(target, status))
            }
            (Self::Http(..) | Self::Sse(_) | Self::Stdio(_), _) => None,
        }
    }

    fn counted_in(self, context: &Context) -> Self {
        if let (Some(channel), Some(share)) = (self.channel(), &context.share) {
            channel.router.memory.count_in(share, &context.bounds);
        }
        self
    }

    /// Has announced changes noted as they arrive. They may wait long for a stream of the client.
    pub fn report_changes_to(&self, changes: &ListChanges) {
        if let Some(channel) = self.channel() {
            channel.router.list_changes.get_or_init(|| changes.clone());
        }
    }

    fn channel(&self) -> Option<&duplex::Channel> {
        match self {
            Self::Http(..) => None,
            Self::Sse(session) => Some(&session.channel),
            Self::Stdio(process) => Some(&process.channel),
        }
    }

    /// Whether it exists on this node alone, as a process or an open stream.
    pub fn is_held(&self) -> bool {
        self.channel().is_some()
    }

    /// Whether the server can remember something of this connection's client.
    pub fn has_state(&self) -> bool {
        self.is_held() || self.session_id().is_some()
    }

    /// The text with which any node reaches the session. It may hold secrets besides the server's
    /// id.
    pub fn session_id(&self) -> Option<&Arc<str>> {
        match self {
            Self::Http(_, id) => id.get(),
            Self::Sse(_) | Self::Stdio(_) => None,
        }
    }

    /// Sends a message of the gateway's own, as [`Self::call_for`] does for a grant.
    pub async fn call(
        &self,
        upstreams: &Upstreams,
        call: Call,
        bounds: &Bounds,
        sent: &SentFlag,
    ) -> Result<Reply, Error> {
        self.call_for(PoolUser::default(), upstreams, call, bounds, sent)
            .await
    }

    /// Sends a message and waits for the beginning of the reply. `sent`: whether the server may have received any of it, for a
    /// caller that stops waiting.
    pub fn call_for(
        &self,
        user: PoolUser,
        upstreams: &Upstreams,
        call: Call,
        bounds: &Bounds,
        sent: &SentFlag,
    ) -> impl Future<Output = Result<Reply, Error>> {
        // An `async fn` would keep a second copy of the call in the future of every request.
        let channel = match self {
            Self::Http(target, session) => {
                return Either::Left(http::call_for(
                    user, upstreams, target, session, call, bounds, sent,
                ));
            }
            Self::Sse(session) => &session.channel,
            Self::Stdio(process) => &process.channel,
        };
        sent.set();
        Either::Right(apart(|| channel.post(call)))
    }

    /// Opens the session's stream of messages that belong to no call.
    pub async fn stream(
        &self,
        upstreams: &Upstreams,
        headers: Fields,
        bounds: &Bounds,
    ) -> Result<Reply, Error> {
        match self {
            Self::Http(target, session) => {
                http::stream(upstreams, target, session, headers, bounds).await
            }
            Self::Sse(session) => session.channel.stream(),
            Self::Stdio(process) => process.channel.stream(),
        }
    }

    /// Ends the session at the server.
    pub async fn close(
        &self,
        upstreams: &Upstreams,
        headers: Fields,
        bounds: &Bounds,
    ) -> Result<Reply, Error> {
        match self {
            Self::Http(target, session) if session.get().is_some() => {
                http::close(upstreams, target, session, headers, bounds).await
            }
            Self::Http(..) | Self::Sse(_) | Self::Stdio(_) => {
                self.release();
                Ok(Reply::new(Body::Full(None)))
            }
        }
    }

    /// Whether the server can serve no further call of this session.
    pub fn has_ended(&self) -> bool {
        self.channel()
            .is_some_and(|channel| channel.router.shut_reason().is_some())
    }

    /// Whether the server's messages that belong to no request travel on the reply to one, because
    /// the client has no stream for its session.
    pub fn sends_all_on_replies(&self) -> bool {
        self.channel()
            .is_some_and(|channel| !channel.router.has_get())
    }

    /// Whether releasing it would cut a request.
    pub fn has_calls(&self) -> bool {
        self.channel()
            .is_some_and(|channel| channel.router.has_calls())
    }

    /// Whether one of those requests has this id of its client, JSON text.
    pub fn has_call(&self, id: &[u8]) -> bool {
        self.channel()
            .is_some_and(|channel| channel.router.has_call(id))
    }

    /// Frees what the session holds here, without a message to the server.
    pub fn release(&self) {
        match self {
            Self::Http(..) => {}
            Self::Sse(session) => session.end(),
            Self::Stdio(process) => process.end_in_background(),
        }
    }

    /// The same, and waits until another can take its place.
    pub async fn make_room(&self) {
        match self {
            Self::Http(..) | Self::Sse(_) => self.release(),
            Self::Stdio(process) => process.end().await,
        }
    }
}

/// A server's reply: status, headers, and JSON or events.
pub type Reply = Response<Body>;

pub enum Body {
    Http(HttpBody),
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
        self.remaining() == Some(0)
    }
    /// How many bytes are still to come, if that is known.
    pub fn remaining(&self) -> Option<u64> {
        match self {
            Body::Full(bytes) => Some(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Body::Http(body) => body.remaining(),
            Body::Channel(_) => None,
        }
    }
    /// The address that it comes from, if the server has a name.
    #[inline]
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            Body::Http(body) => body.address(),
            Body::Channel(_) | Body::Full(_) => None,
        }
    }
    /// Whether the gateway has made it of single messages: those of a command, for example.
    pub fn is_assembled(&self) -> bool {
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
    pub fn poll_data(&mut self, cx: &mut task::Context<'_>) -> Poll<Option<Result<Bytes, Error>>> {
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
        cx: &mut task::Context<'_>,
        deadline: Instant,
        spare: &mut DeadlineTimer,
    ) -> Poll<()> {
        match self {
            Body::Http(body) => body.poll_deadline(cx, deadline.into()),
            Body::Channel(_) | Body::Full(_) => spare.poll(cx, deadline.into()),
        }
    }
}
