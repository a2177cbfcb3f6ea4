//! The reply to one request of a client: JSON if the response comes first and soon, otherwise an event stream.

use crate::servers::upstream::{Body, Call, Context, Error, Reply, duplex, messages::event};
use bytes::Bytes;
use daemon_base::clock;
use http::StatusCode;
use proto::{http1::FieldName, mcp::bridge, scan::Object};
use std::time::Duration;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout_at},
};

/// Without a message for this long, the reply becomes an event stream. Until then a failure to connect can be refunded.
const STREAM_AFTER: Duration = Duration::from_secs(10);

pub struct Responder {
    /// The client's id and progress token, JSON text.
    pub id: Bytes,
    token: Option<Bytes>,
    /// The server's `Retry-After`.
    pub retry_after: Option<String>,
    /// Until the reply has begun: who waits for it, and the body that it has as a stream.
    head: Option<(oneshot::Sender<Result<Reply, Error>>, Body)>,
    events: mpsc::Sender<Result<Bytes, Error>>,
    stream_at: Instant,
    share: Option<daemon_base::budget::ByteShare>,
}

impl Responder {
    /// With the beginning of its reply.
    pub fn new(
        call: &Call,
        context: &Context,
    ) -> (Self, impl Future<Output = Result<Reply, Error>> + use<>) {
        let ((head, reply), (events, body)) = (oneshot::channel(), mpsc::channel(1));
        let expects = call.expects.as_ref();
        let responder = Self {
            id: expects
                .map(|expects| expects.id.clone())
                .unwrap_or_default(),
            token: expects.and_then(|expects| expects.progress_token.clone()),
            retry_after: None,
            head: Some((head, Body::Channel(body))),
            events,
            stream_at: clock::tokio_instant() + call.timeout.min(STREAM_AFTER),
            share: context.share.clone(),
        };
        let ended = |_| Err(Error::broken("the call ended without a reply"));
        (responder, async move { reply.await.unwrap_or_else(ended) })
    }

    /// Makes the reply an event stream, unless it has begun.
    pub fn stream(&mut self) {
        if let Some((head, body)) = self.head.take() {
            let mut reply = Reply::new(body);
            reply
                .headers
                .insert(FieldName::ContentType, "text/event-stream");
            let _ = head.send(Ok(reply));
        }
    }

    /// Resolves when nobody waits for the reply any more.
    pub async fn abandoned(&mut self) {
        if let Some((head, _)) = &mut self.head {
            let _ = timeout_at(self.stream_at, head.closed()).await;
            self.stream();
        }
        self.events.closed().await;
    }

    fn counted(&self, bytes: Vec<u8>) -> Bytes {
        match &self.share {
            Some(share) => share.counted(bytes.into()),
            None => bytes.into(),
        }
    }

    /// Sends a notification or a request.
    pub async fn send(&mut self, message: &[u8]) {
        self.stream();
        let _ = self.events.send(Ok(self.counted(event(message)))).await;
    }

    pub async fn progress(&mut self, notification: &[u8]) {
        if let Some(token) = self.token.as_deref() {
            let restored =
                bridge::with_params(notification, |params| params.set("progressToken", token));
            self.send(&restored).await;
        }
    }

    /// Sends the response, which is valid JSON, under the client's id.
    pub async fn finish(self, status: StatusCode, response: &[u8]) {
        let response = Object::edited_valid(response, |response| response.set("id", &*self.id));
        self.finish_as_it_is(status, response).await;
    }

    pub async fn finish_as_it_is(mut self, status: StatusCode, response: Vec<u8>) {
        match self.head.take() {
            Some((head, _)) => {
                let mut reply = duplex::json(status, self.counted(response));
                if let Some(time) = &self.retry_after {
                    reply.headers.insert(FieldName::RetryAfter, time);
                }
                let _ = head.send(Ok(reply));
            }
            None => self.send(&response).await,
        }
    }

    pub async fn fail(self, error: Error) {
        match self.head {
            Some((head, _)) => drop(head.send(Err(error))),
            None => drop(self.events.send(Err(error)).await),
        }
    }
}
