//! One connection to a server. The task that waits for the reply reads and writes it: no other has to be woken.

use super::{HttpError, HttpErrorKind};
use crate::{
    bounds::Bounds,
    budget::UNCOUNTED_BYTES,
    http_io::{ByteStream, HttpIo, READ_BYTES_MAX, ReadError, Response},
    lock,
    timer::DeadlineTimer,
};
use bytes::Bytes;
use http::StatusCode;
use proto::http1::{
    BodyDecoder, FieldName, Framing, HeadBounds, Malformed, Parsed, RequestHead, ResponseHead,
};
use std::{
    future::poll_fn,
    pin::pin,
    sync::{Mutex, Weak},
    task::{Context, Poll, Waker, ready},
};
use tokio::{task::coop::unconstrained, time::Instant};

/// Most interim replies (1xx) before the final one: `102 Processing` may come every few seconds.
const INTERIM_REPLIES_MAX: usize = 1_024;
/// The head of a reply may be this many times as long as that of a request.
const REPLY_HEAD_FACTOR: usize = 4;

/// The idle connections to one server. Only their thread takes the lock. A reply must be `Send` all the same: those of commands
/// cross threads.
pub(super) type IdleConnections = Mutex<Vec<Box<PooledConnection>>>;

pub(super) struct PooledConnection {
    io: HttpIo,
    timer: DeadlineTimer,
    body: BodyDecoder,
    /// Nothing so far speaks against another request.
    is_reusable: bool,
    /// Where it goes when it is idle, and how many may be there.
    pool: Weak<IdleConnections>,
    idle_max: usize,
    pub(super) idle_sweeps: u32,
}

impl PooledConnection {
    pub(super) fn new(stream: Box<dyn ByteStream>, pool: Weak<IdleConnections>) -> Box<Self> {
        Box::new(Self {
            io: HttpIo::new(stream, READ_BYTES_MAX),
            timer: DeadlineTimer::default(),
            body: BodyDecoder::new(Framing::Length(0)),
            is_reusable: true,
            pool,
            idle_max: 0,
            idle_sweeps: 0,
        })
    }

    /// Whether the server has neither closed the idle connection nor sent anything, as far as the runtime has noticed. What it
    /// sent would be taken for the next reply.
    pub(super) fn is_ready(&mut self) -> bool {
        let receiving = pin!(unconstrained(poll_fn(|cx| self.io.poll_receive(cx))));
        receiving
            .poll(&mut Context::from_waker(Waker::noop()))
            .is_pending()
    }

    /// Sends a request, and waits for the head of the reply. If the body is short, it waits for that too: then both go on in
    /// one write, and a reply that breaks off can be replaced by an error.
    pub(super) async fn send(
        mut self: Box<Self>,
        request: &mut RequestHead,
        body: Bytes,
        deadline: Instant,
        bounds: &Bounds,
    ) -> Result<Response<HttpBody>, HttpError> {
        request.write(body.len(), self.io.head_buffer());
        self.io.queue(body);
        (self.idle_max, self.idle_sweeps) = (bounds.upstream_idle, 0);
        let (mut bounds, mut interim) = (bounds.head(), 0);
        bounds.bytes_max *= REPLY_HEAD_FACTOR;
        let head = self
            .until(deadline, |this, cx| {
                this.poll_head(cx, bounds, &mut interim)
            })
            .await?;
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

impl From<ReadError> for HttpError {
    fn from(error: ReadError) -> Self {
        Self {
            kind: HttpErrorKind::Broken,
            unsent: false,
            detail: error.to_string(),
        }
    }
}

/// A reply's body and the connection that it comes on. If the body was read to its end, the connection goes back to its pool
/// when the body is dropped, so that whoever refuses the reply can still close it.
pub struct HttpBody(Option<Box<PooledConnection>>);

impl HttpBody {
    /// Closes the connection. It may carry the reply to another request.
    pub fn close(&mut self) {
        self.0 = None;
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
            && connection.io.received() == 0
            && let Some(pool) = connection.pool.upgrade()
            && let mut idle = lock(&pool)
            && idle.len() < connection.idle_max
        {
            idle.push(connection);
        }
    }
}
