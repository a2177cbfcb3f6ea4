//! What each path serves, in any version of HTTP.

use super::{browser::Page, evictable::BusyFlag, forwarded_for, pages};
use crate::gateway::{
    self, CallerCache, ConnectionInfo, NO_PATH, ResponseBody, SharedState, Worker, check_origin,
    respond,
};
use bytes::Bytes;
use daemon_base::{clock, drain::Phase, heap::rarely, net::http_io::Response, settings::Serve};
use http::StatusCode;
use http_body::Body;
use ipnet::IpNet;
use proto::http1::{FieldName, RequestHead};
use std::{net::SocketAddr, rc::Rc, sync::Arc, time::Duration};

/// A node has lost the ledger when its leader has confirmed nothing for this long.
const LEDGER_SILENCE: Duration = Duration::from_secs(5);

/// What the requests of a connection have in common.
pub struct ClientConnection {
    pub worker: Rc<Worker>,
    info: ConnectionInfo,
    serve: Serve,
    caller: CallerCache,
    /// Set if its peer is one of them.
    pub trusted_proxies: Option<Arc<[IpNet]>>,
    pub busy: BusyFlag,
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
            trusted_proxies: None,
            busy: BusyFlag::default(),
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
        trusted_proxies,
        busy,
    } = connection;
    let forwarded;
    let info = match trusted_proxies {
        None => info,
        Some(trusted) => {
            forwarded = of_client(*info, request, trusted);
            &forwarded
        }
    };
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
        "/readyz/ledger" if serve.health => ready_with_ledger(shared),
        "/readyz/commands" if serve.health => ready_with_commands(shared),
        "/metrics" if serve.metrics => metrics(shared, *info, request),
        _ if serve.mcp && gateway::endpoint(path).is_some() => {
            busy.set(true);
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

#[inline(never)]
fn of_client(mut info: ConnectionInfo, request: &RequestHead, trusted: &[IpNet]) -> ConnectionInfo {
    let fields = (request.headers.iter()).filter(|field| field.name() == "x-forwarded-for");
    let client = forwarded_for::client(info.peer.ip(), fields.map(|field| field.value()), trusted);
    info.peer = SocketAddr::new(client, 0);
    info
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
    let Some(view) = shared.views.load() else {
        return unready("no configuration is active\n");
    };
    let awaited = shared.usage.as_ref().and_then(|copies| copies.awaited());
    if let Some(why) = shared.freshness.unready(&view, awaited, clock::now()) {
        return plain(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"));
    }
    // Anybody may ask this, so the path and the error are only in `tollgate status`.
    if shared.audit.journal_problem().is_some() {
        return unready(
            "the audit trail cannot record: the disk of the data directory is full or failing\n",
        );
    }
    if !shared.audit.ready() {
        return unready("the audit trail cannot record\n");
    }
    plain(StatusCode::OK, "ready\n")
}

#[cold]
fn ready_with_ledger(shared: &SharedState) -> Response<ResponseBody> {
    let ready = ready(shared);
    let silence_max = LEDGER_SILENCE.min(shared.freshness.max());
    let is_heard = (shared.freshness.age(clock::now())).is_some_and(|age| age <= silence_max);
    if ready.status.is_success() && !is_heard {
        return plain(
            StatusCode::SERVICE_UNAVAILABLE,
            "the ledger cannot be reached\n",
        );
    }
    ready
}

/// This is no part of `/readyz`, or one stored server could take all nodes out of their balancer.
#[cold]
fn ready_with_commands(shared: &SharedState) -> Response<ResponseBody> {
    let ready = ready(shared);
    let view = shared.views.load();
    if view.is_some_and(|view| view.servers.values().any(|server| server.cannot_start())) {
        return plain(
            StatusCode::SERVICE_UNAVAILABLE,
            "a command cannot start: see `tollgate status`\n",
        );
    }
    ready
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
fn plain(status: StatusCode, text: impl Into<Bytes>) -> Response<ResponseBody> {
    let mut response = content("text/plain; charset=utf-8", text);
    response.status = status;
    response
}

fn content(kind: &'static str, text: impl Into<Bytes>) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::full(text));
    response.headers.insert(FieldName::ContentType, kind);
    response
}
