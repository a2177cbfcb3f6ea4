//! Paths outside `/mcp` that modules serve, in any version of HTTP. A new one needs its path in [`has`], and a line in [`reply`].

use super::browser::REGISTER;
use crate::{
    auth::{
        identity::{Identities, PAGE_BODY_BYTES_MAX, Visit},
        portal::{self, Portal},
    },
    gateway::{self, ConnectionInfo, ResponseBody, Worker, check_host, check_origin, respond},
};
use bytes::Bytes;
use daemon_base::{bounds::Bounds, budget::HeldBytes, net::http_io::Response, view::View};
use http::{Method, StatusCode};
use http_body::Body;
use http_body_util::BodyExt as _;
use proto::http1::{FieldName, RequestHead};
use proto_ledger::id::GrantId;
use std::{rc::Rc, sync::Arc};
use tokio::time::timeout;

/// Whether a module may have a page at this path.
pub fn has(path: &str) -> bool {
    Identities::has_page(path) || portal::has(path)
}

/// `None`: this configuration has nothing there.
async fn reply(worker: &Rc<Worker>, view: &Arc<View>, visit: &Visit) -> Option<Response<Bytes>> {
    let shared = &worker.shared;
    let portal = Portal {
        credentials: &shared.credentials,
        identities: &shared.identities,
        own_tokens: &shared.own_tokens,
        cluster: shared.peers.handle(),
        view,
        visit,
    };
    if let Some((reply, change)) = Box::pin(portal.serve()).await {
        if let Some(change) = change {
            shared.audit.note_operation(change.into()).await;
        }
        return Some(reply);
    }
    let page = shared.identities.page(&view.auth, visit).await;
    page.or_else(|| (visit.path == REGISTER).then(|| no_registration(view)))
}

/// Checks `Host`, reads the body within its bounds, and asks the module. `None`: there is no such page.
pub async fn serve(
    worker: &Rc<Worker>,
    info: ConnectionInfo,
    request: &mut RequestHead,
    body: impl Body<Data = Bytes> + Unpin,
) -> Option<Response<ResponseBody>> {
    let (shared, path) = (&worker.shared, request.uri.path());
    let view = shared.views.load()?;
    if path == "/" && view.auth.for_browsers().is_none() {
        return None;
    }
    // Without a cookie these pages are the same for everybody, so scripts of any origin may have them.
    let is_public = Identities::has_page(path);
    if is_public && !view.auth.is_configured() {
        return (path == REGISTER).then(|| no_registration(&view).map(ResponseBody::full));
    }
    let checked = match is_public {
        true => check_host(&view, &request.uri, &request.headers, info.local),
        false => check_origin(shared, &request.uri, &request.headers, info.local),
    };
    if let Err(reply) = checked {
        return Some(respond(reply));
    }
    let mut response = if is_public && request.method == Method::OPTIONS {
        preflight(request)
    } else {
        // Anybody can send these bodies, so all of them together get the memory of one grant.
        let held = shared.bytes.share(&GrantId::new("(pages)")).hold();
        let reading = read(body, held, &view.bounds);
        let body = match timeout(view.bounds.body_timeout, reading).await {
            Ok(Ok(body)) => body,
            Ok(Err(row)) => return Some(respond(row.reply(None))),
            Err(_) => return Some(respond(gateway::BODY_TIMEOUT.reply(None))),
        };
        let visit = Visit {
            base: gateway::base(&view, info, &request.uri, &request.headers).url,
            method: request.method.clone(),
            path: path.to_owned(),
            query: request.uri.query().unwrap_or_default().to_owned(),
            headers: std::mem::take(&mut request.headers),
            body,
            source: info.peer.ip(),
        };
        reply(worker, &view, &visit).await?
    };
    // RFC 9700 §2.6: the page that asks for consent is for no script.
    if is_public && path != "/authorize" {
        response
            .headers
            .insert_named("access-control-allow-origin", "*");
    }
    Some(response.map(ResponseBody::full))
}

async fn read(
    mut body: impl Body<Data = Bytes> + Unpin,
    mut held: HeldBytes,
    bounds: &Bounds,
) -> Result<Bytes, gateway::Rejection> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| gateway::BODY_CUT)?;
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
        if bytes.len() > PAGE_BODY_BYTES_MAX {
            return Err(gateway::PAGE_BYTES);
        }
        held.set(bytes.len(), bounds)
            .map_err(|_| gateway::BUFFERS)?;
    }
    Ok(held.with(bytes.into()))
}

fn preflight(request: &RequestHead) -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    response.status = StatusCode::NO_CONTENT;
    let wanted = request.headers.named("access-control-request-headers");
    let headers = &mut response.headers;
    headers.insert_named("access-control-allow-methods", "GET, POST");
    headers.insert_named("access-control-allow-headers", wanted.unwrap_or_default());
    response
}

/// Clients with OAuth try to register after a 401 and show people only the error of that attempt.
fn no_registration(view: &View) -> Response<Bytes> {
    let why = match view.auth.is_configured() {
        true => {
            "Clients register at this gateway's identity provider. If this one cannot, the operator must set `auth.own_tokens`"
        }
        false => {
            "This gateway takes grants, not OAuth: send `Authorization: Bearer tg_…` with a valid token"
        }
    };
    let error = serde_json::json!({ "error": "invalid_request", "error_description": why });
    let mut response = Response::new(Bytes::from(error.to_string()));
    response.status = StatusCode::BAD_REQUEST;
    response
        .headers
        .insert(FieldName::ContentType, "application/json");
    response
}
