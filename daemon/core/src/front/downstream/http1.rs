//! HTTP/1.1 with a client. One task reads a request, takes it through the gateway and writes the reply, then the next.

use super::{
    Failure, SLOW_HEAD, UNREAD_REPLY,
    http::{ClientConnection, route},
    note_refusal,
};
use crate::gateway::ResponseBody;
use bytes::Bytes;
use daemon_base::{
    bounds::Bound,
    budget::UNCOUNTED_BYTES,
    clock,
    drain::{Closing, Phase},
    net::http_io::{ByteStream, HttpIo, ReadError, Response, end_of_turn},
    timer::DeadlineTimer,
};
use http::{Method, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use proto::http1::{
    BodyDecoder, FieldName, Fields, Framing, HeadBounds, LAST_CHUNK, Malformed, Parsed,
    RequestHead, ResponseHead,
};
use std::{
    cell::RefCell,
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::time::Instant;

/// How long, and for how many bytes, a client that is still sending may go on after a reply that did not wait for its body.
/// If the connection were closed at once, the client would get a reset in place of the reply.
const LINGER: Duration = Duration::from_secs(5);
const LINGER_BYTES: usize = 64 << 20;

/// Why no further request is served.
enum End {
    /// In order, after a reply.
    Last,
    /// In order, between requests.
    Idle,
    /// The client has left, or its reply was cut. The request has its audit line.
    Broken,
    Malformed(Malformed),
    SlowHead,
    UnreadReply,
}

struct Client {
    io: HttpIo,
    /// Of the present request.
    body: BodyDecoder,
    /// It sends the body only when it is asked to (RFC 9110 §10.1.1).
    expects_continue: bool,
    timer: DeadlineTimer,
    head_bounds: HeadBounds,
    header_timeout: Duration,
    idle_timeout: Duration,
}

/// What of a request decides how its reply is sent.
struct ReplyTo {
    version: Version,
    is_head: bool,
    keep_alive: bool,
}

/// Serves a connection to its end.
pub async fn serve(
    connection: &ClientConnection,
    stream: Box<dyn ByteStream>,
) -> Result<(), Failure> {
    let bounds = connection.worker.shared.bounds();
    let mut client = RefCell::new(Client {
        io: HttpIo::new(stream, UNCOUNTED_BYTES),
        body: BodyDecoder::new(Framing::Length(0)),
        expects_continue: false,
        timer: DeadlineTimer::default(),
        head_bounds: bounds.head(),
        header_timeout: bounds.header_timeout,
        idle_timeout: bounds.idle_timeout,
    });
    let Err(end) = requests(connection, &mut client).await;
    let client = client.get_mut();
    match end {
        End::Last => client.close(LINGER_BYTES).await,
        End::Idle => client.close(0).await,
        End::Broken => {}
        End::SlowHead => {
            note_refusal(&connection.worker.shared, Bound::HeaderTimeout);
            return Err(("http_timeout", SLOW_HEAD.into()));
        }
        End::UnreadReply => return Err(("http_timeout", UNREAD_REPLY.into())),
        End::Malformed(why) => {
            if matches!(why, Malformed::TooLarge) {
                note_refusal(&connection.worker.shared, Bound::Head);
            }
            client.refuse(why);
            client.close(LINGER_BYTES).await;
            return Err(("http_protocol", why.to_string()));
        }
    }
    Ok(())
}

async fn requests(
    connection: &ClientConnection,
    client: &mut RefCell<Client>,
) -> Result<std::convert::Infallible, End> {
    let drain = &connection.worker.shared.drain;
    let mut closing = Closing::new(drain);
    loop {
        let Parsed {
            mut head,
            framing,
            keep_alive,
        } = client.get_mut().next_head(&mut closing).await?;
        client.get_mut().begin(&head, framing);
        let response = {
            let mut routing = pin!(route(connection, &mut head, RequestBody(client)));
            poll_fn(|cx| match routing.as_mut().poll(cx) {
                Poll::Ready(response) => Poll::Ready(Ok(response)),
                Poll::Pending => client.borrow_mut().poll_left(cx).map(Err),
            })
            .await?
        };
        let keep_alive = keep_alive && drain.phase() == Phase::Running;
        let to = ReplyTo {
            version: head.version,
            is_head: head.method == Method::HEAD,
            keep_alive,
        };
        let client = client.get_mut();
        let (mut reply, keep_alive) = client.begin_reply(response, to);
        end_of_turn().await;
        poll_fn(|cx| {
            let sent = client.poll_reply(cx, &mut reply);
            connection.busy.set(sent.is_pending());
            sent
        })
        .await?;
        if !keep_alive {
            return Err(End::Last);
        }
    }
}

/// Requests.
impl Client {
    fn next_head(
        &mut self,
        closing: &mut Closing,
    ) -> impl Future<Output = Result<Parsed<RequestHead>, End>> {
        let (mut idle_until, mut head_until) = (None, None);
        poll_fn(move |cx| {
            if let Poll::Ready(head) = self.io.poll_head(cx, self.head_bounds, RequestHead::parse) {
                return Poll::Ready(head.map_err(|error| match error {
                    ReadError::Malformed(why) => End::Malformed(why),
                    ReadError::Closed => End::Idle,
                    ReadError::Io(_) => End::Broken,
                }));
            }
            let has_begun = self.io.has_head_begun();
            if !has_begun && Pin::new(&mut *closing).poll(cx).is_ready() {
                return Poll::Ready(Err(End::Idle));
            }
            // The first head must arrive in time from the start: nobody connects without a request.
            let (until, patience, end) = match has_begun || self.io.written() == 0 {
                true => (&mut head_until, self.header_timeout, End::SlowHead),
                false => (&mut idle_until, self.idle_timeout, End::Idle),
            };
            let until = *until.get_or_insert_with(|| clock::tokio_instant() + patience);
            self.timer.poll(cx, until).map(|()| Err(end))
        })
    }

    fn begin(&mut self, head: &RequestHead, framing: Framing) {
        self.body = BodyDecoder::new(framing);
        self.expects_continue = head.version == Version::HTTP_11
            && head.headers.lists(FieldName::Expect, "100-continue");
    }

    /// Ready when a client that waits for its reply has closed the connection. Further requests that it sends meanwhile are
    /// read up to a bound. Beyond it, the next write shows that the client has left.
    fn poll_left(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        while self.body.is_end() && self.io.received() < UNCOUNTED_BYTES {
            if ready!(self.io.poll_receive(cx)).is_err() {
                return Poll::Ready(End::Broken);
            }
        }
        Poll::Pending
    }

    #[cold]
    fn refuse(&mut self, why: Malformed) {
        let status = match why {
            Malformed::TooLarge => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            _ => StatusCode::BAD_REQUEST,
        };
        let response = Response {
            status,
            headers: Fields::default(),
            body: ResponseBody::Full(None),
        };
        self.begin_reply(
            response,
            ReplyTo {
                version: Version::HTTP_11,
                is_head: false,
                keep_alive: false,
            },
        );
    }

    /// Ends in order. Reads and drops up to `bytes_max` that the client still sends, until it has read the reply and closes.
    async fn close(&mut self, mut bytes_max: usize) {
        let (until, io) = (clock::tokio_instant() + LINGER, &mut self.io);
        let mut closed = pin!(async {
            poll_fn(|cx| io.poll_shutdown(cx)).await?;
            while bytes_max > 0 {
                bytes_max = bytes_max.saturating_sub(io.discard());
                // Whoever has a call to make comes first.
                tokio::task::yield_now().await;
                poll_fn(|cx| io.poll_receive(cx)).await?;
            }
            Ok::<_, ReadError>(())
        });
        poll_fn(|cx| match closed.as_mut().poll(cx) {
            Poll::Ready(_) => Poll::Ready(()),
            Poll::Pending => self.timer.poll(cx, until),
        })
        .await;
    }
}

/// A reply whose head is queued.
struct Sending {
    /// `None` once all of it is queued, or it was cut.
    body: Option<ResponseBody>,
    /// With the length that is still to come.
    framing: Framing,
    is_cut: bool,
    /// While the client does not read: how much it had read, and until when it may leave it at that.
    stalled: Option<(u64, Instant)>,
}

/// Replies.
impl Client {
    /// Queues the head. Returns the rest, and whether another request may follow.
    fn begin_reply(&mut self, response: Response<ResponseBody>, to: ReplyTo) -> (Sending, bool) {
        let Response {
            status,
            mut headers,
            body,
        } = response;
        if !self.body.is_end() {
            // A body that nobody wanted is skipped if it has come already.
            let _ = self.io.take_data(&mut self.body);
        }
        let framing = match body.length() {
            Some(bytes) => Framing::Length(bytes),
            None if to.version == Version::HTTP_11 => Framing::Chunked,
            None => Framing::UntilClose,
        };
        let keep_alive = to.keep_alive
            && self.body.is_end()
            && framing != Framing::UntilClose
            && !headers.lists(FieldName::Connection, "close");
        if !keep_alive {
            headers.insert(FieldName::Connection, "close");
        } else if to.version == Version::HTTP_10 {
            headers.insert(FieldName::Connection, "keep-alive");
        }
        clock::with_http_date(|date| headers.insert(FieldName::Date, date));
        let mut head = ResponseHead {
            status,
            version: to.version,
            headers,
        };
        head.write(framing, self.io.head_buffer());
        let body = (head.has_body() && !to.is_head).then_some(body);
        (
            Sending {
                body,
                framing,
                is_cut: false,
                stalled: None,
            },
            keep_alive,
        )
    }

    /// Writes whatever the body has, all of it together, and never waits for more before it writes.
    fn poll_reply(&mut self, cx: &mut Context<'_>, reply: &mut Sending) -> Poll<Result<(), End>> {
        loop {
            let queued = reply.poll_queue(cx, &mut self.io);
            match self.io.poll_flush(cx) {
                Poll::Ready(Err(_)) => return Poll::Ready(Err(End::Broken)),
                Poll::Ready(Ok(())) if reply.is_cut => return Poll::Ready(Err(End::Broken)),
                Poll::Ready(Ok(())) if reply.body.is_none() => return Poll::Ready(Ok(())),
                Poll::Ready(Ok(())) if queued.is_pending() => return self.poll_left(cx).map(Err),
                Poll::Ready(Ok(())) => {}
                Poll::Pending => return self.poll_stalled(cx, reply).map(Err),
            }
        }
    }

    /// Ready when the client has not read for too long.
    #[cold]
    fn poll_stalled(&mut self, cx: &mut Context<'_>, reply: &mut Sending) -> Poll<End> {
        if let Some(body) = &mut reply.body {
            body.drive(cx);
        }
        let written = self.io.written();
        reply.stalled.take_if(|(before, _)| *before < written);
        let (_, until) = *reply
            .stalled
            .get_or_insert_with(|| (written, clock::tokio_instant() + self.idle_timeout));
        self.timer.poll(cx, until).map(|()| End::UnreadReply)
    }
}

impl Sending {
    /// Ready when the queue is full or the body is over.
    fn poll_queue(&mut self, cx: &mut Context<'_>, io: &mut HttpIo) -> Poll<()> {
        if io.is_flushed() {
            self.stalled = None;
        }
        while let Some(body) = self.body.as_mut().filter(|_| io.has_room()) {
            match (ready!(body.poll_data(cx)), &mut self.framing) {
                (Some(Ok(data)), _) if data.is_empty() => {}
                (Some(Ok(data)), Framing::Chunked) => io.queue_chunk(data),
                (Some(Ok(data)), Framing::UntilClose) => io.queue(data),
                (Some(Ok(data)), Framing::Length(left)) if data.len() as u64 <= *left => {
                    *left -= data.len() as u64;
                    io.queue(data);
                }
                (None, Framing::Chunked) => {
                    io.queue(LAST_CHUNK.into());
                    self.body = None;
                }
                (None, Framing::Length(0) | Framing::UntilClose) => self.body = None,
                (Some(Err(_)), _) | (_, Framing::Length(_)) => {
                    (self.body, self.is_cut) = (None, true)
                }
            }
        }
        Poll::Ready(())
    }
}

/// A request's body, which is read only when the gateway asks for it.
struct RequestBody<'a>(&'a RefCell<Client>);

impl Body for RequestBody<'_> {
    type Data = Bytes;
    type Error = ReadError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ReadError>>> {
        let Client {
            io,
            body,
            expects_continue,
            ..
        } = &mut *self.0.borrow_mut();
        if body.is_end() {
            return Poll::Ready(None);
        }
        if std::mem::take(expects_continue) {
            io.queue(Bytes::from_static(b"HTTP/1.1 100 Continue\r\n\r\n"));
        }
        ready!(io.poll_flush(cx))?;
        io.poll_data(cx, body).map_ok(Frame::data)
    }

    fn is_end_stream(&self) -> bool {
        self.0.borrow().body.is_end()
    }

    fn size_hint(&self) -> SizeHint {
        self.0
            .borrow()
            .body
            .remaining()
            .map(SizeHint::with_exact)
            .unwrap_or_default()
    }
}
