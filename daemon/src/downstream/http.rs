//! HTTP/1.1 and HTTP/2 with a client: what each path serves, and the end of what is too slow.

use super::{
    Failure,
    browser::{Page, REGISTER},
    timeout_io::{ActiveRequest, ConnectionActivity, ReplyReader, TimeoutIo},
};
use crate::{
    drain::{Closing, Drain, Phase},
    gateway::{
        self, CallerCache, ConnectionInfo, NO_PATH, ResponseBody, SharedState, Worker,
        check_origin, respond,
    },
    settings::Serve,
};
use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use http_body::{Body, Frame, SizeHint};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{
    convert::Infallible,
    future::{Future, poll_fn},
    io,
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite};

/// What the requests of a connection have in common.
struct Connection {
    worker: Rc<Worker>,
    info: ConnectionInfo,
    serve: Serve,
    activity: Rc<ConnectionActivity>,
    caller: CallerCache,
}

/// Serves a connection to its end.
pub async fn serve<T>(
    worker: Rc<Worker>,
    io: T,
    info: ConnectionInfo,
    serve: Serve,
    h2: bool,
) -> Result<(), Failure>
where
    T: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let shared = worker.shared.clone();
    let bounds = shared.bounds();
    let connection = Rc::new(Connection {
        worker,
        info,
        serve,
        activity: Rc::default(),
        caller: CallerCache::default(),
    });
    let io = TokioIo::new(TimeoutIo::new(
        io,
        connection.activity.clone(),
        bounds.header_timeout,
        bounds.idle_timeout,
        h2,
    ));
    let activity = connection.activity.clone();
    let mut closing = Closing::new(&shared.drain);
    let service = service_fn(move |request| {
        let connection = connection.clone();
        let active = ActiveRequest::new(&connection.activity);
        async move { Ok::<_, Infallible>(route(&connection, request, active).await) }
    });
    let ended = if h2 {
        let mut builder = hyper::server::conn::http2::Builder::new(LocalExecutor);
        builder
            .timer(TokioTimer::new())
            .max_concurrent_streams(256)
            .max_header_list_size(bounds.header_bytes as u32);
        let mut serving = pin!(builder.serve_connection(io, service));
        let goaway = poll_fn(|cx| match activity.is_last() {
            true => Poll::Ready(()),
            false => Pin::new(&mut closing).poll(cx),
        });
        tokio::select! {
            // Requests first: what has arrived is served, and a reply in a shutdown is followed by GOAWAY.
            biased;
            ended = serving.as_mut() => ended,
            () = goaway => {
                serving.as_mut().graceful_shutdown();
                until_end(serving, &shared).await
            }
        }
    } else {
        let mut builder = hyper::server::conn::http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(None)
            .max_headers(bounds.headers)
            .max_buf_size(bounds.header_bytes.max(8_192))
            .half_close(false);
        let mut serving = pin!(builder.serve_connection(io, service));
        tokio::select! {
            // Requests first: the HTTP library closes a connection on which it has read nothing yet.
            biased;
            ended = serving.as_mut() => ended,
            () = &mut closing => {
                serving.as_mut().graceful_shutdown();
                until_end(serving, &shared).await
            }
        }
    };
    match ended {
        Err(error) if error.is_parse() || error.is_parse_too_large() => {
            Err(("http_protocol", error.to_string()))
        }
        Err(error) if is_timeout(&error) => Err(("http_timeout", error.to_string())),
        // A client that left, or a reply that was cut on purpose, has its audit line already.
        _ => Ok(()),
    }
}

async fn until_end<F: Future<Output = hyper::Result<()>>>(
    serving: Pin<&mut F>,
    shared: &SharedState,
) -> hyper::Result<()> {
    let mut phase = shared.drain.subscribe();
    tokio::select! {
        ended = serving => ended,
        () = Drain::reached(&mut phase, Phase::Ended) => Ok(()),
    }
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

async fn route(
    connection: &Connection,
    request: Request<Incoming>,
    active: ActiveRequest,
) -> Response<ClientBody> {
    let Connection {
        worker,
        info,
        serve,
        caller,
        ..
    } = connection;
    let shared = &worker.shared;
    let h2 = request.version() == Version::HTTP_2;
    let page = match serve.mcp && request.headers().contains_key(header::ORIGIN) {
        true => Page::of(shared, &request, info.local),
        false => None,
    };
    if let Some(response) = page.as_ref().and_then(Page::preflight) {
        return response.map(|body| ClientBody::new(body, active, h2));
    }
    let path = request.uri().path();
    let mut response = match path {
        "/healthz" if serve.health => plain(StatusCode::OK, "ok\n"),
        "/readyz" if serve.health => ready(shared),
        "/metrics" if serve.metrics => metrics(shared, *info, request),
        REGISTER if serve.mcp => no_registration(),
        _ => {
            if serve.mcp && gateway::endpoint(path).is_some() {
                gateway::handle(worker, *info, caller, request).await
            } else {
                let reply = NO_PATH.reply(None);
                let status = reply.status.as_u16();
                shared
                    .audit
                    .rejected(reply.label, info.peer.ip(), path, status);
                respond(reply)
            }
        }
    };
    let headers = response.headers_mut();
    if shared.drain.phase() > Phase::Running {
        shared.drain.count_reply();
        match h2 {
            true => connection.activity.set_last(),
            false => drop(headers.insert(header::CONNECTION, HeaderValue::from_static("close"))),
        }
    }
    let nosniff = HeaderValue::from_static("nosniff");
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
    if let Some(page) = page {
        page.let_read(headers);
    }
    response.map(|body| ClientBody::new(body, active, h2))
}

fn ready(shared: &SharedState) -> Response<ResponseBody> {
    let unready = |why| plain(StatusCode::SERVICE_UNAVAILABLE, why);
    if shared.drain.phase() > Phase::Running {
        return unready("draining\n");
    }
    if shared.views.load().is_none() {
        return unready("no configuration is active\n");
    }
    if !shared.audit.ready() {
        return unready("the audit trail cannot record\n");
    }
    plain(StatusCode::OK, "ready\n")
}

fn metrics(
    shared: &SharedState,
    info: ConnectionInfo,
    request: Request<Incoming>,
) -> Response<ResponseBody> {
    if let Err(reply) = check_origin(shared, request.uri(), request.headers(), info.local) {
        return respond(reply);
    }
    let text = shared.metrics.render();
    content("text/plain; version=0.0.4; charset=utf-8", text)
}

/// Clients with OAuth try to register after a 401 and show people only the error of that attempt.
fn no_registration() -> Response<ResponseBody> {
    const ERROR: &str = r#"{"error":"invalid_request","error_description":"This gateway takes grants, not OAuth: send `Authorization: Bearer tg_…` with a valid token"}"#;
    let mut response = content("application/json", ERROR);
    *response.status_mut() = StatusCode::BAD_REQUEST;
    response
}

fn plain(status: StatusCode, text: &'static str) -> Response<ResponseBody> {
    let mut response = content("text/plain; charset=utf-8", text);
    *response.status_mut() = status;
    response
}

fn content(kind: &'static str, text: impl Into<Bytes>) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::full(text));
    let kind = HeaderValue::from_static(kind);
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// A reply's body; its connection does not count as idle until it is gone.
struct ClientBody {
    body: ResponseBody,
    active: Option<ActiveRequest>,
    /// Of an HTTP/2 reply that is not short.
    reader: Option<ReplyReader>,
}

impl ClientBody {
    fn new(mut body: ResponseBody, active: ActiveRequest, h2: bool) -> Self {
        if h2 {
            body.watch_deadline();
        } else if let Some(deadline) = body.deadline() {
            active.reply_until(deadline.into());
        }
        // A short reply is as good as sent. A client that lets nothing through (an HTTP/2 window of zero) could keep its
        // connection for ever otherwise.
        let active = Some(active).filter(|_| !body.is_short());
        let reader = active.as_ref().filter(|_| h2).map(ActiveRequest::reader);
        Self {
            body,
            active,
            reader,
        }
    }
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = <ResponseBody as Body>::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if let Some(reader) = &self.reader {
            reader.reads();
        }
        let frame = Pin::new(&mut self.body).poll_frame(cx);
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
        self.body.is_end_stream()
    }
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Runs hyper's HTTP/2 tasks on this thread.
#[derive(Clone, Copy)]
struct LocalExecutor;

impl<F: Future + 'static> hyper::rt::Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        tokio::task::spawn_local(async move {
            future.await;
        });
    }
}
