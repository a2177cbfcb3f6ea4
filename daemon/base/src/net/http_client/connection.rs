//! One connection to a server. The task that waits for the reply reads and writes it: no other has to be woken.

use super::{
    HttpError, HttpErrorKind, IDLE_MAX,
    pool::{IdleConnections, PoolRequest, Users},
    proxy,
};
use crate::{
    bounds::Bounds,
    budget::UNCOUNTED_BYTES,
    clock, lock,
    net::{
        http_io::{ByteStream, HttpIo, READ_BYTES_MAX, ReadError, Response},
        tls,
    },
    timer::DeadlineTimer,
    view::PoolKey,
};
use bytes::Bytes;
use http::StatusCode;
use proto::http1::{
    BodyDecoder, FieldName, Framing, HeadBounds, Malformed, Parsed, RequestHead, ResponseHead,
};
use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker, ready},
    time::Duration,
};
use tokio::{task::coop::unconstrained, time::Instant};

/// Most interim replies (1xx) before the final one: `102 Processing` may come every few seconds.
const INTERIM_REPLIES_MAX: usize = 1_024;
/// The head of a reply may be this many times as long as that of a request.
const REPLY_HEAD_FACTOR: usize = 4;

/// What has happened on a connection since its last reply.
#[derive(PartialEq)]
pub(super) enum IdleState {
    Quiet,
    Closed,
    /// The server has sent something, which would be taken for the next reply.
    Surplus,
}

pub struct PooledConnection {
    /// Where it leads, if its user has chosen that.
    pub address: Option<SocketAddr>,
    /// The sweep of its pool from which it takes no further request.
    pub(super) retires_at: u32,
    pub(super) users: Users,
    /// The last of its requests that had an id.
    pub(super) last_request: PoolRequest,
    io: HttpIo,
    timer: DeadlineTimer,
    body: BodyDecoder,
    /// Nothing so far speaks against another request.
    is_reusable: bool,
    /// Where it goes when it is idle, and how many may be there.
    pool: Weak<IdleConnections>,
    pub(super) idle_max: usize,
    /// When its last reply ended.
    pub(super) idle_since: std::time::Instant,
    /// The idle time at which it was last seen open.
    pub(super) seen_open: Duration,
    /// The idle time at which it is dropped.
    pub(super) idle_time_max: Duration,
    /// It has carried a reply.
    is_used: bool,
    /// The server, if the connection leads to a proxy that is to forward the request.
    forwards_to: Option<Arc<PoolKey>>,
}

impl PooledConnection {
    pub(super) fn new(stream: Box<dyn ByteStream>, pool: Weak<IdleConnections>) -> Box<Self> {
        Box::new(Self {
            address: None,
            retires_at: 0,
            users: Users::Nobody,
            last_request: PoolRequest::default(),
            io: HttpIo::new(stream, READ_BYTES_MAX),
            timer: DeadlineTimer::default(),
            body: BodyDecoder::new(Framing::Length(0)),
            is_reusable: true,
            pool,
            idle_max: 0,
            idle_since: clock::instant(),
            seen_open: Duration::ZERO,
            idle_time_max: IDLE_MAX,
            is_used: false,
            forwards_to: None,
        })
    }

    /// For one request through a proxy. Some proxies close after each reply without saying so.
    pub(super) fn to_proxy(stream: Box<dyn ByteStream>, server: Arc<PoolKey>) -> Box<Self> {
        let mut connection = Self::new(stream, Weak::new());
        connection.forwards_to = Some(server);
        connection
    }

    /// Tells only what the runtime has noticed so far.
    pub(super) fn idle_state(&mut self) -> IdleState {
        let receiving = pin!(unconstrained(poll_fn(|cx| self.io.poll_receive(cx))));
        match receiving.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => IdleState::Quiet,
            Poll::Ready(Ok(())) => IdleState::Surplus,
            Poll::Ready(Err(_)) => IdleState::Closed,
        }
    }

    /// Sends a request, and waits for the head of the reply. If the body is short, it waits for that too: then both go on in
    /// one write, and a reply that breaks off can be replaced by an error.
    pub async fn send(
        mut self: Box<Self>,
        request: &mut RequestHead,
        body: Bytes,
        deadline: Instant,
        bounds: &Bounds,
    ) -> Result<Response<HttpBody>, HttpError> {
        request.write(body.len(), self.io.head_buffer());
        if let Some(server) = &self.forwards_to {
            proxy::address(self.io.head_buffer(), server);
        }
        self.io.queue(body);
        self.idle_max = bounds.upstream_idle;
        let (mut bounds, mut interim) = (bounds.head(), 0);
        bounds.bytes_max *= REPLY_HEAD_FACTOR;
        let mut written = super::REQUEST_WRITTEN.try_with(Clone::clone).ok();
        let head = self
            .until(deadline, |this, cx| {
                if let Some(written) = written.take_if(|_| this.io.is_flushed()) {
                    written.notify_one();
                }
                this.poll_head(cx, bounds, &mut interim)
            })
            .await;
        let head = match head {
            Ok(head) if self.is_used => head,
            Ok(head) => self.first_reply(head)?,
            Err(error) => return Err(self.unanswered(error, interim)),
        };
        while self
            .body
            .remaining()
            .is_some_and(|bytes| bytes > self.io.received() as u64 && is_awaited(&head, bytes))
        {
            self.until(deadline, |this, cx| this.io.poll_receive(cx))
                .await?;
        }
        Ok(Response {
            status: head.status,
            headers: head.headers,
            body: HttpBody(Some(self)),
        })
    }

    /// Notes for how long the server keeps an idle connection, so that it is dropped here a second before.
    #[cold]
    fn first_reply(&mut self, head: ResponseHead) -> Result<ResponseHead, HttpError> {
        if let (Some(server), StatusCode::PROXY_AUTHENTICATION_REQUIRED) =
            (&self.forwards_to, head.status)
        {
            return Err(proxy::wants_credentials(server, head.status));
        }
        self.is_used = true;
        let mut hints = head
            .headers
            .named("keep-alive")
            .unwrap_or_default()
            .split(',');
        let timeout_s =
            hints.find_map(|hint| hint.trim().strip_prefix("timeout=")?.parse::<u64>().ok());
        if let Some(timeout_s) = timeout_s {
            self.idle_time_max = IDLE_MAX.min(Duration::from_secs(timeout_s.saturating_sub(1)));
            self.is_reusable &= !self.idle_time_max.is_zero();
        }
        Ok(head)
    }

    #[cold]
    fn unanswered(&self, mut error: HttpError, interim: usize) -> HttpError {
        match error.kind {
            HttpErrorKind::Broken if self.is_used && interim == 0 && self.io.received() == 0 => {
                error.kind = HttpErrorKind::Stale;
            }
            // In TLS 1.3 a client hears that its certificate was refused in the place of the first reply.
            HttpErrorKind::Forbidden => error.unsent = !self.is_used,
            _ => {}
        }
        error
    }

    fn until<T>(
        &mut self,
        deadline: Instant,
        mut read: impl FnMut(&mut Self, &mut Context<'_>) -> Poll<Result<T, ReadError>>,
    ) -> impl Future<Output = Result<T, HttpError>> {
        poll_fn(move |cx| {
            self.write(cx);
            match read(self, cx)? {
                Poll::Ready(read) => Poll::Ready(Ok(read)),
                Poll::Pending => self
                    .timer
                    .poll(cx, deadline)
                    .map(|()| Err(HttpError::timeout(false))),
            }
        })
    }

    /// Writes as much of the request as is possible now. A server may reply before it has read all of it, and close: so it is
    /// reading that finds out whether the exchange has failed.
    fn write(&mut self, cx: &mut Context<'_>) {
        if let Poll::Ready(Err(_)) = self.io.poll_flush(cx) {
            self.io.clear_queue();
            self.is_reusable = false;
        }
    }

    fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        bounds: HeadBounds,
        interim: &mut usize,
    ) -> Poll<Result<ResponseHead, ReadError>> {
        while *interim <= INTERIM_REPLIES_MAX {
            let Parsed {
                head,
                framing,
                keep_alive,
            } = ready!(self.io.poll_head(cx, bounds, ResponseHead::parse))?;
            if !head.status.is_informational() || head.status == StatusCode::SWITCHING_PROTOCOLS {
                self.body = BodyDecoder::new(framing);
                self.is_reusable &= keep_alive;
                return Poll::Ready(Ok(head));
            }
            *interim += 1;
        }
        Poll::Ready(Err(Malformed::TooLarge.into()))
    }
}

/// Whether a body of this length is waited for. Of an error the status matters, and events never wait for each other.
fn is_awaited(head: &ResponseHead, bytes: u64) -> bool {
    let media = head.headers.get(FieldName::ContentType).unwrap_or_default();
    bytes <= UNCOUNTED_BYTES as u64
        && head.status.is_success()
        && media.starts_with("application/json")
}

/// When the kernel gives a peer up, it reports the last complaint of a router if there was one.
fn is_silence(error: &io::Error) -> bool {
    use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    matches!(
        error.kind(),
        TimedOut | HostUnreachable | NetworkUnreachable
    )
}

impl From<ReadError> for HttpError {
    fn from(error: ReadError) -> Self {
        if matches!(&error, ReadError::Io(error) if is_silence(error)) {
            return Self {
                kind: HttpErrorKind::Silent,
                unsent: false,
                detail: "it has acknowledged nothing for too long".to_owned(),
            };
        }
        let advice = match &error {
            ReadError::Io(error) => tls::client::advice(error),
            ReadError::Malformed(_) | ReadError::Closed => None,
        };
        Self {
            kind: advice
                .as_ref()
                .map_or(HttpErrorKind::Broken, |_| HttpErrorKind::Forbidden),
            unsent: false,
            detail: advice.unwrap_or_else(|| error.to_string()),
        }
    }
}

/// A reply's body and the connection that it comes on. If the body was read to its end, the connection goes back to its pool
/// when the body is dropped, so that whoever refuses the reply can still close it.
pub struct HttpBody(Option<Box<PooledConnection>>);

impl HttpBody {
    /// Closes the connection. It may carry the reply to another request.
    pub fn close(&mut self) {
        // A server that has only stalled has sent nothing wrong.
        if let Some(connection) = self.0.take()
            && (connection.body.is_end() || connection.io.received() > 0)
            && let Some(pool) = connection.pool.upgrade()
        {
            lock(&pool).trust.note_refused_reply();
        }
    }

    /// Where it comes from, if that was chosen among the addresses of a name.
    #[inline]
    pub fn address(&self) -> Option<SocketAddr> {
        self.0.as_ref()?.address
    }

    /// How many bytes are still to come, if that is known.
    pub fn remaining(&self) -> Option<u64> {
        self.0.as_ref()?.body.remaining()
    }

    /// Ready once the deadline has passed; uses the connection's own timer.
    pub fn poll_deadline(&mut self, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        match &mut self.0 {
            Some(connection) => connection.timer.poll(cx, deadline),
            None => Poll::Pending,
        }
    }

    /// The data that has come; `None` at the proper end, an error at any other.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, HttpError>>> {
        let connection = self.0.as_mut().ok_or(ReadError::Closed)?;
        connection.write(cx);
        connection
            .io
            .poll_data(cx, &mut connection.body)
            .map_err(HttpError::from)
    }
}

impl Drop for HttpBody {
    fn drop(&mut self) {
        if let Some(connection) = self.0.take()
            && connection.is_reusable
            && connection.body.is_end()
            && connection.io.is_flushed()
            && let Some(pool) = connection.pool.upgrade()
        {
            if connection.io.received() == 0 {
                lock(&pool).put(connection);
            } else {
                lock(&pool).trust.note_surplus();
            }
        }
    }
}
