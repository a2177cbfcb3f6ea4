//! Batches (2025-03-26 alone): every message is decided about and forwarded by itself, in order; the replies are one stream.

use super::one_stream::send_reply;
use crate::gateway::{
    call::Request,
    merge,
    reply::{
        body::{ResponseBody, event_stream, respond},
        stream::KEEP_ALIVE,
    },
    request::{
        context::RequestContext,
        error::{self, LocalReply},
        record::Recorder,
        state::{SharedState, Worker},
    },
    route,
};
use bytes::Bytes;
use daemon_base::{net::http_io::Response, tasks::spawn_local};
use http::Method;
use proto::scan::Envelope;
use std::{pin::pin, rc::Rc};
use tokio::time::timeout;

/// The one version that has batches.
const VERSION: &str = "2025-03-26";

/// Whether a batch is allowed here at all.
#[cold]
pub fn check(
    shared: &SharedState,
    context: &RequestContext,
    messages: usize,
) -> Result<(), LocalReply> {
    let (session, bounds) = (route::session(shared, context, None)?, &context.view.bounds);
    if session.is_none_or(|session| session.version != VERSION) {
        return Err(error::BATCH_VERSION.reply(None));
    }
    if messages > bounds.batch {
        let message = format!("A batch may hold {} messages (bounds.batch)", bounds.batch);
        return Err(error::BATCH_LENGTH.explain(None, &message));
    }
    Ok(())
}

/// Runs a batch. Each message has an audit line of its own; the given recorder serves the first.
pub async fn run(
    worker: Rc<Worker>,
    context: Box<RequestContext>,
    body: &Bytes,
    messages: Vec<Envelope<'_>>,
    recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    let piece = |message: &Envelope<'_>| {
        (
            body.slice_ref(message.raw),
            message.request_id().map(<[u8]>::to_vec),
        )
    };
    let pieces: Vec<_> = messages.iter().map(piece).collect();
    let has_requests = pieces.iter().any(|(_, id)| id.is_some());
    let (out, events) = ResponseBody::events();
    let comments = out.clone();
    let work = async move {
        let caller = &*context;
        let mut recorder = Some(recorder);
        for (index, (piece, id)) in pieces.into_iter().enumerate() {
            let mut context = caller.another();
            context.batch_index = Some(index as u32);
            context.take_permit();
            let recorder = match recorder.take() {
                Some(first) => first,
                None => Recorder::begin(&worker, &mut context, &Method::POST).await,
            };
            let reply = merge::run(&worker, &mut context, Request::Message(piece), recorder).await;
            if let Some(id) = &id {
                send_reply(&worker, caller, id, reply, &out).await;
            }
        }
    };
    if !has_requests {
        work.await;
        return respond(LocalReply::own(None, ""));
    }
    // A client that leaves cancels nothing here: the work goes on, and its replies are dropped.
    spawn_local(async move {
        let mut work = pin!(work);
        while timeout(KEEP_ALIVE, &mut work).await.is_err() {
            let _ = comments.try_send(Ok(": keep-alive\n\n".into()));
        }
    });
    event_stream(events)
}
