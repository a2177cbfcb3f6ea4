//! HTTP/2 with a client, by hyper.

use super::{
    Failure,
    http::{ClientConnection, route},
    note_refusal,
    timeout_io::{ActiveRequest, ConnectionActivity, ReplyReader, TimeoutIo, Unsent},
};
use crate::gateway::{Cut, ResponseBody};
use bytes::{Buf, Bytes};
use daemon_base::{
    bounds::Bound,
    drain::{Closing, Phase},
    net::http_io::ByteStream,
    tasks::spawn_local,
};
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use hyper::{body::Incoming, server::conn::http2::Builder, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use proto::http1::RequestHead;
use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll},
};

/// Most requests at a time on one connection.
const STREAMS_MAX: u32 = 256;

/// Serves a connection to its end.
pub async fn serve(
    connection: ClientConnection,
    stream: Box<dyn ByteStream>,
) -> Result<(), Failure> {
    let activity = Rc::new(ConnectionActivity::new(connection.busy.clone()));
    let connection = Rc::new(connection);
    let shared = &connection.worker.shared;
    let (bounds, mut closing) = (shared.bounds(), Closing::new(&shared.drain));
    let io = TimeoutIo::new(
        stream,
        activity.clone(),
        bounds.header_timeout,
        bounds.idle_timeout,
    );
    let service =
        service_fn(|request| respond(connection.clone(), request, ActiveRequest::new(&activity)));
    let mut builder = Builder::new(LocalExecutor);
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(bounds.header_bytes as u32);
    let mut serving = pin!(builder.serve_connection(TokioIo::new(io), service));
    let goaway = poll_fn(|cx| match activity.is_last() {
        true => Poll::Ready(()),
        false => Pin::new(&mut closing).poll(cx),
    });
    let ended = tokio::select! {
        // Requests first: what has arrived is served, and a reply in a shutdown is followed by GOAWAY.
        biased;
        ended = serving.as_mut() => ended,
        () = goaway => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    match ended {
        Err(error) if is_timeout(&error) => {
            if !activity.has_served() {
                note_refusal(shared, Bound::HeaderTimeout);
            }
            Err(("http_timeout", error.to_string()))
        }
        // A client that left, or a reply that was cut on purpose, has its audit line already.
        _ => Ok(()),
    }
}

async fn respond(
    connection: Rc<ClientConnection>,
    request: Request<Incoming>,
    active: ActiveRequest,
) -> http::Result<Response<ClientBody>> {
    let (parts, body) = request.into_parts();
    let fields = parts
        .headers
        .iter()
        .map(|(name, value)| (name.as_str(), String::from_utf8_lossy(value.as_bytes())));
    let mut head = RequestHead {
        method: parts.method,
        uri: parts.uri,
        version: parts.version,
        headers: fields.collect(),
    };
    let reply = route(&connection, &mut head, body).await;
    if connection.worker.shared.drain.phase() > Phase::Running {
        active.set_last();
    }
    let mut response = Response::builder().status(reply.status);
    for field in reply.headers.iter() {
        response = response.header(field.name(), field.value());
    }
    response.body(ClientBody::new(reply.body, active))
}

fn is_timeout(error: &hyper::Error) -> bool {
    let mut source = std::error::Error::source(error);
    while let Some(inner) = source {
        let io = inner.downcast_ref::<io::Error>();
        if io.is_some_and(|io| io.kind() == io::ErrorKind::TimedOut) {
            return true;
        }
        source = inner.source();
    }
    false
}

/// A reply's body; its connection does not count as idle until it is gone.
struct ClientBody {
    body: ResponseBody,
    active: Option<ActiveRequest>,
    /// Of a reply that is not short.
    reader: Option<ReplyReader>,
    unsent: Unsent,
}

/// A part of a body. hyper keeps it until the client's window has room, which outlasts the body.
struct Chunk {
    data: Bytes,
    _unsent: Unsent,
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.data.len()
    }
    fn chunk(&self) -> &[u8] {
        &self.data
    }
    fn advance(&mut self, bytes: usize) {
        self.data.advance(bytes);
    }
}

impl ClientBody {
    fn new(mut body: ResponseBody, active: ActiveRequest) -> Self {
        body.detach();
        let unsent = active.unsent();
        // The idle timeout runs from a short reply on. A client that lets nothing through (an
        // HTTP/2 window of zero) could keep its connection for ever otherwise.
        let active = (!body.is_short()).then_some(active);
        let reader = active.as_ref().map(ActiveRequest::reader);
        Self {
            body,
            active,
            reader,
            unsent,
        }
    }
}

impl Body for ClientBody {
    type Data = Chunk;
    type Error = Cut;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, Self::Error>>> {
        if let Some(reader) = &self.reader {
            reader.reads();
        }
        let frame = self.body.poll_data(cx).map_ok(|data| {
            Frame::data(Chunk {
                data,
                _unsent: self.unsent.clone(),
            })
        });
        match &frame {
            Poll::Ready(Some(_)) => {
                if let Some(reader) = &self.reader {
                    reader.waits();
                }
            }
            Poll::Ready(None) => self.active = None,
            Poll::Pending => {}
        }
        frame
    }
    fn is_end_stream(&self) -> bool {
        matches!(self.body, ResponseBody::Full(None))
    }
    fn size_hint(&self) -> SizeHint {
        self.body
            .length()
            .map(SizeHint::with_exact)
            .unwrap_or_default()
    }
}

/// Runs hyper's HTTP/2 tasks on this thread.
#[derive(Clone, Copy)]
struct LocalExecutor;

impl<F: Future + 'static> hyper::rt::Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        spawn_local(async move {
            future.await;
        });
    }
}
