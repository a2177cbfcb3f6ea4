//! What each path serves, in any version of HTTP.

use super::{browser::Page, pages};
use crate::{
    base::{drain::Phase, heap::rarely, settings::Serve},
    gateway::{
        self, CallerCache, ConnectionInfo, NO_PATH, ResponseBody, SharedState, Worker,
        check_origin, respond,
    },
    net::http_io::Response,
};
use bytes::Bytes;
use http::StatusCode;
use http_body::Body;
use proto::http1::{FieldName, RequestHead};
use std::rc::Rc;

/// What the requests of a connection have in common.
pub struct ClientConnection {
    pub worker: Rc<Worker>,
    info: ConnectionInfo,
    serve: Serve,
    caller: CallerCache,
}

impl ClientConnection {
    pub fn new(
        worker: Rc<Worker>,
        info: ConnectionInfo,
        serve: Serve,
        caller: CallerCache,
    ) -> Self {
        Self {
            worker,
            info,
            serve,
            caller,
        }
    }
}

pub async fn route(
    connection: &ClientConnection,
    request: &mut RequestHead,
    body: impl Body<Data = Bytes> + Unpin,
) -> Response<ResponseBody> {
    let ClientConnection {
        worker,
        info,
        serve,
        caller,
    } = connection;
    let shared = &worker.shared;
    let page = match serve.mcp && request.headers.contains(FieldName::Origin) {
        true => Page::of(shared, request, info.local),
        false => None,
    };
    if let Some(response) = page.as_ref().and_then(Page::preflight) {
        return response;
    }
    let path = request.uri.path();
    let mut response = match path {
        "/healthz" if serve.health => plain(StatusCode::OK, "ok\n"),
        "/readyz" if serve.health => ready(shared),
        "/metrics" if serve.metrics => metrics(shared, *info, request),
        _ if serve.mcp && gateway::endpoint(path).is_some() => {
            gateway::handle(worker, *info, caller, request, body).await
        }
        _ if serve.mcp && pages::has(path) => {
            let served = rarely(|| pages::serve(worker, *info, request, body)).await;
            served.unwrap_or_else(|| no_path(shared, *info, request.uri.path()))
        }
        _ => no_path(shared, *info, path),
    };
    let headers = &mut response.headers;
    if shared.drain.phase() > Phase::Running {
        shared.drain.count_reply();
    }
    headers.insert(FieldName::XContentTypeOptions, "nosniff");
    if let Some(page) = page {
        page.let_read(headers);
    }
    response
}

#[cold]
fn no_path(shared: &SharedState, info: ConnectionInfo, path: &str) -> Response<ResponseBody> {
    let reply = NO_PATH.reply(None);
    let status = reply.status.as_u16();
    shared
        .audit
        .rejected(reply.label, info.peer.ip(), path, status);
    respond(reply)
}

#[cold]
fn ready(shared: &SharedState) -> Response<ResponseBody> {
    shared.drain.note_check();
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

#[cold]
fn metrics(
    shared: &SharedState,
    info: ConnectionInfo,
    request: &RequestHead,
) -> Response<ResponseBody> {
    if let Err(reply) = check_origin(shared, &request.uri, &request.headers, info.local) {
        return respond(reply);
    }
    let text = shared.metrics.render();
    content("text/plain; version=0.0.4; charset=utf-8", text)
}

#[cold]
fn plain(status: StatusCode, text: &'static str) -> Response<ResponseBody> {
    let mut response = content("text/plain; charset=utf-8", text);
    response.status = status;
    response
}

fn content(kind: &'static str, text: impl Into<Bytes>) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::full(text));
    response.headers.insert(FieldName::ContentType, kind);
    response
}
