//! Chooses between JSON and events for a reply that the gateway assembles, and that is late.
//!
//! A command and the bridge turn a reply into an event stream when it takes a while, so that
//! comments can keep the client's connection alive. But the Python SDK refuses an event of more
//! than 1 MiB, and takes the same result as JSON or from a command. So the head of such a reply
//! waits for the first message, and the reply is JSON if that is the response. When the connection
//! needs a sign of life first, the reply is JSON too, with leading spaces in the place of comments,
//! unless its client may get another message before the response.

use super::{
    body::{EventsBody, JsonOfEvents, Recipient, ResponseBody, is_only_response},
    stream::{self, Framing, KEEP_ALIVE},
};
use crate::{
    gateway::exchange::{Exchange, ExchangeKind, ServerPath},
    servers::upstream::{Body, Connection},
};
use bytes::Bytes;
use daemon_base::{clock, net::http_io::Response};
use proto::http1::{FieldName, Fields};
use std::{future::poll_fn, task::Poll, time::Duration};
use tokio::time::timeout;

const COMMENT: Bytes = Bytes::from_static(b": keep-alive\n\n");

pub(super) fn may_become_json(exchange: &Exchange) -> bool {
    matches!(
        exchange.decision.kind,
        ExchangeKind::Request | ExchangeKind::List { .. }
    )
}

fn may_get_other_messages(path: &ServerPath) -> bool {
    let connection = path.client.as_ref().map(|client| &client.connection);
    path.may_send_events || connection.is_some_and(Connection::sends_all_on_replies)
}

/// `head` is that of the event stream.
pub(super) async fn respond(
    mut head: Fields,
    body: Body,
    mut exchange: Exchange,
) -> Response<ResponseBody> {
    exchange.begin_reply();
    let decision = exchange.decision.clone();
    let recipient = Recipient::of(&mut exchange);
    let relay = |out| stream::run(body, Framing::Events(None), exchange, out);
    let mut events = EventsBody::relayed(decision.worker.clone(), None, relay);
    let first = poll_fn(|cx| {
        if decision.left.get() {
            return Poll::Ready(None);
        }
        events.poll_peek(cx)
    });
    let waited = Duration::from_nanos(clock::boot_ns().saturating_sub(decision.began_ns));
    let is_json = match timeout(KEEP_ALIVE.saturating_sub(waited), first).await {
        Ok(Some(first)) if first != COMMENT => is_only_response(&first),
        Ok(None) => false,
        Ok(Some(_)) | Err(_) => {
            events.begin_with(COMMENT);
            !may_get_other_messages(&decision.path)
        }
    };
    if is_json {
        head.insert(FieldName::ContentType, "application/json");
        events.turn_into_json(JsonOfEvents::new(decision));
    }
    Response {
        headers: head,
        ..Response::new(recipient.deliver(ResponseBody::Events(events)))
    }
}
