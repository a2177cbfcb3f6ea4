//! Replies that the gateway reads itself, and whose messages it may send on in another stream.
//!
//! Such a reply has no delivery of its own. Its [`ReplySource`] ties each long message to the
//! delivery of the other stream, so that a cut still ends it and its record waits for the client.

use super::{Recipient, ResponseBody};
use crate::{
    gateway::{
        reply::stream::KEEP_ALIVE,
        request::{
            context::RequestContext,
            error,
            life::Ending,
            state::{Cut, EventSender, QueuedEvent},
            stopped,
        },
    },
    servers::upstream::{
        Error,
        messages::{Messages, event, flatten},
    },
};
use daemon_base::{budget::UNCOUNTED_BYTES, net::http_io::Response};
use http::StatusCode;
use proto::{mcp, scan::loose};
use std::{cell::Cell, rc::Rc};
use tokio::sync::oneshot;

/// Who waits to hear whether the messages of a reply have reached the client.
pub struct ReplySource {
    recipient: Option<Recipient>,
    inner: Rc<InnerReport>,
}

/// The report of a message that the reply itself has taken from yet another one. Unless it is
/// passed on, that message counts as delivered.
#[derive(Default)]
struct InnerReport(Cell<Option<oneshot::Sender<Ending>>>);

impl InnerReport {
    fn replace(&self, next: Option<oneshot::Sender<Ending>>) {
        if let Some(earlier) = self.0.replace(next) {
            let _ = earlier.send(Ending::Delivered);
        }
    }
}

impl Drop for InnerReport {
    fn drop(&mut self) {
        self.replace(None);
    }
}

impl ReplySource {
    pub fn open(reply: Response<ResponseBody>, context: &RequestContext) -> (Messages, Self) {
        let mut body = reply.body;
        let source = Self {
            recipient: body.take_recipient(),
            inner: Rc::default(),
        };
        body.detach();
        let inner = Rc::downgrade(&source.inner);
        let chunks = futures_util::stream::poll_fn(move |cx| {
            let polled = body.poll_data(cx);
            if let Some(report) = body.take_report() {
                inner.upgrade().unwrap_or_default().replace(Some(report));
            }
            polled.map_err(|Cut| Error::broken(error::PROTOCOL.message))
        });
        let bounds = &context.view.bounds;
        let budget = Some((context.caller.bytes.hold(), bounds.clone()));
        let mut messages = Messages::new(&reply.headers, chunks, bounds.reply_bytes, budget);
        messages.on_refusal = source.recipient.as_ref().and_then(Recipient::on_refusal);
        (messages, source)
    }

    /// Why the reply has broken off. A cut looks like a failure of the server to its reader.
    pub fn cause<'a>(&self, failure: &'a str) -> &'a str {
        if self.recipient.as_ref().is_some_and(Recipient::is_cut) {
            stopped::CUT
        } else {
            failure
        }
    }

    fn report(&self) -> Option<oneshot::Sender<Ending>> {
        let own = || self.recipient.as_ref().map(Recipient::follow_elsewhere);
        self.inner.0.take().or_else(own)
    }
}

/// The messages of a reply that the gateway reads in the place of the client.
pub fn messages(reply: Response<ResponseBody>, context: &RequestContext) -> Messages {
    ReplySource::open(reply, context).0
}

/// Sends a message as an event, and returns whether the client is still there.
pub async fn send_event(
    mut message: Vec<u8>,
    source: Option<&ReplySource>,
    context: &RequestContext,
    out: &EventSender,
) -> bool {
    flatten(&mut message);
    let bytes = context.caller.bytes.counted(event(&message).into());
    drop(message);
    let source = source.filter(|_| bytes.len() > UNCOUNTED_BYTES);
    let report = source.and_then(ReplySource::report);
    out.send(Ok(QueuedEvent { bytes, report })).await.is_ok()
}

/// Sends the messages of the reply to the request with this id as events, on a stream that carries others too.
pub async fn pipe(
    reply: Response<ResponseBody>,
    id: &[u8],
    context: &RequestContext,
    out: &EventSender,
) {
    let status = reply.status;
    let (mut messages, source) = ReplySource::open(reply, context);
    let send = |message| send_event(message, Some(&source), context, out);
    if status != StatusCode::OK {
        // The client sees no status, and the body may be anything.
        let body = messages.response().await.ok().flatten().unwrap_or_default();
        let error = loose::with_id(&body, id);
        send(error.unwrap_or_else(|_| mcp::error(Some(id), -32603, &status.to_string(), None)))
            .await;
        return;
    }
    loop {
        let goes_on = match tokio::time::timeout(KEEP_ALIVE, messages.next()).await {
            Ok(Ok(Some(message))) => send(message).await,
            Ok(Err(error)) => {
                send(mcp::error(
                    Some(id),
                    -32603,
                    source.cause(&error.detail),
                    None,
                ))
                .await;
                false
            }
            Ok(Ok(None)) => {
                // A server that has ended its stream to be polled continues after this event.
                if let Some(last_id) = &messages.resumption.last_id {
                    let _ = out
                        .send(Ok(format!("id: {last_id}\ndata:\n\n").into()))
                        .await;
                }
                false
            }
            Err(_) => out.send(Ok(": keep-alive\n\n".into())).await.is_ok(),
        };
        if !goes_on {
            return;
        }
    }
}
