//! The way of a request:
//!
//! ```text
//! client ─► identify ─► scan ─► route ─► decide ─► forward ─► server
//!           Caller      Message Route    Admitted  Exchange     │
//! client ◄──────────────────────── relay ◄───────────── Reply ◄─┘
//!                                    └─ when the exchange ends, once: refund, audit, metrics
//! ```
//!
//! `identify` is in `caller`, `scan` in `request`, `forward` in `send` and `relay` in `reply`. The
//! other stages have folders of their own names.
//!
//! Nothing here knows of sockets, transports or the cluster.

#![warn(clippy::wildcard_enum_match_arm)]

mod call;
mod caller;
mod decide;
mod entry;
mod exchange;
mod merge;
mod reply;
mod request;
mod route;
mod send;
#[cfg(test)]
pub(crate) mod tests;

pub use caller::{
    identify::{check_host, check_origin},
    person::base,
};
pub use entry::{lines::LineFront, once::call_once};
pub use exchange::detached::resume_calls;
pub use reply::{
    body::{ResponseBody, respond},
    stream::KEEP_ALIVE,
};
pub use request::{
    callers::CallerCache,
    context::{ConnectionInfo, Via},
    error::{BODY_CUT, BODY_TIMEOUT, BUFFERS, LocalReply, NO_PATH, PAGE_BYTES, Rejection},
    hook_receipt::{HookReceipt, ReceiptSource},
    sole_client::{Remedies, SoleClient},
    state::{Cut, SharedState, Worker},
    wakers::wake_requests,
};

use bytes::Bytes;
use caller::identify;
use daemon_base::{
    heap::{apart, rarely},
    net::http_io::Response,
    view::ALL_SERVERS,
};
use entry::{batch, sse};
use http::Method;
use http_body::Body as HttpBody;
use proto::{
    http1::{FieldName, RequestHead},
    scan::Body,
};
use reply::body::Recipient;
use request::{context::RequestContext, cut::CutWatch, error, record::Recorder, scan};
use std::rc::Rc;

/// What the path of an endpoint begins with; its name follows.
pub const ENDPOINT: &str = "/mcp/";

/// What follows an endpoint's path for clients over HTTP+SSE.
const SSE: &str = "/sse";

/// The name of the endpoint that a path leads to, with or without a slash at its end, and whether it is for HTTP+SSE.
pub fn endpoint(path: &str) -> Option<(&str, bool)> {
    let path = path.strip_suffix('/').unwrap_or(path);
    let Some(rest) = path.strip_prefix(ENDPOINT) else {
        return matches!(path, "/mcp" | SSE).then_some((ALL_SERVERS, path == SSE));
    };
    let name = rest.strip_suffix(SSE).unwrap_or(rest);
    (!name.is_empty() && !name.bytes().any(|byte| byte == b'/'))
        .then_some((name, name.len() < rest.len()))
}

/// A request for `/mcp/<endpoint>`, from its head to its reply.
pub async fn handle<B>(
    worker: &Rc<Worker>,
    connection: ConnectionInfo,
    cache: &CallerCache,
    head: &mut RequestHead,
    incoming: B,
) -> Response<ResponseBody>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    let shared = &worker.shared;
    let (mut name, mut is_sse) = endpoint(head.uri.path()).unwrap_or_default();
    if is_sse || name == &SSE[1..] {
        (name, is_sse) = sse::endpoint(shared, name, is_sse, head.uri.query());
    }
    let identified = identify::identify(
        worker,
        connection,
        cache,
        name,
        &head.uri,
        &mut head.headers,
        None,
    );
    let mut context = match identified {
        Ok(context) => context,
        Err(reply) => {
            let (uri, headers) = (&head.uri, &mut head.headers);
            match rarely(|| identify::again(worker, connection, cache, name, uri, headers, reply))
                .await
            {
                Ok(context) => context,
                Err(response) => return *response,
            }
        }
    };
    let caller = context.caller.clone();
    let revision = context.view.revision;
    let response = if head.method == Method::POST {
        if is_sse {
            // The reply comes on the stream, whatever this request accepts.
            context.headers.remove(FieldName::Accept);
        }
        let body = scan::body(&mut context, incoming).await;
        let recorder = Recorder::begin(worker, &mut context, &head.method).await;
        match body {
            Ok((body, held)) if is_sse => {
                let body = held.with(body);
                rarely(|| sse::post(worker, context, head.uri.query(), body, recorder)).await
            }
            Ok(body) => post(worker, context, body, recorder).await,
            Err(reply) => call::reject(shared, &context, recorder, reply),
        }
    } else {
        let recorder = Recorder::begin(worker, &mut context, &head.method).await;
        match (head.method.clone(), is_sse) {
            (Method::GET, true) => sse::open(worker, &context, head.uri.path(), recorder),
            (verb @ (Method::GET | Method::DELETE), false) => {
                rarely(|| merge::run(worker, &mut context, call::Request::Stream(verb), recorder))
                    .await
            }
            _ => call::reject(shared, &context, recorder, error::UNKNOWN_VERB.reply(None)),
        }
    };
    if response.body.is_short() || matches!(response.body, ResponseBody::Delivery(_)) {
        return response;
    }
    response.map(|body| Recipient::new(worker, caller, CutWatch::new(revision, None)).deliver(body))
}

/// A whole body: one message, or (in 2025-03-26) a batch.
async fn post(
    worker: &Rc<Worker>,
    mut context: Box<RequestContext>,
    (body, held): scan::Received,
    mut recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    if context.caller.is_merged() && !body.trim_ascii_start().starts_with(b"[") {
        return apart(|| merge::message(worker, &mut context, (body, held), recorder)).await;
    }
    let body = held.with(body);
    let envelope = match scan::read(&worker.shared, &mut context, &body) {
        Ok(Body::One(envelope)) => envelope,
        Ok(Body::Batch(messages)) => {
            context.permit = None;
            return match batch::check(&worker.shared, &context, messages.len()) {
                Ok(()) => {
                    let worker = worker.clone();
                    rarely(|| batch::run(worker, context, &body, messages, recorder)).await
                }
                Err(reply) => call::reject(&worker.shared, &context, recorder, reply),
            };
        }
        Err(reply) => return call::reject(&worker.shared, &context, recorder, reply),
    };
    let next = call::begin(worker, &mut context, &envelope, &body, &mut recorder).await;
    drop(envelope);
    call::finish(
        worker,
        &mut context,
        call::Request::Message(body),
        next,
        recorder,
    )
    .await
}
