//! The side that callers have: messages go into a queue, and their replies come from the router.

use super::{
    CallLife, CallResult, Outgoing, Rejected, Router, Undelivered, gone,
    message::{self, RequestKey},
};
use crate::servers::upstream::{Body, Call, Error, ErrorKind, Reply, pages::may_be_own_id};
use bytes::Bytes;
use daemon_base::{bounds::Bounds, clock};
use http::StatusCode;
use proto::scan;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

/// Without any message for a request for this long, its reply becomes an event stream.
const STREAM_AFTER: Duration = Duration::from_secs(2);
/// A request that was cancelled or has missed its deadline counts as in flight for this long: the server may still be working.
pub const CANCEL_GRACE: Duration = Duration::from_secs(5);
/// Lines that wait for a server that reads slowly.
const LINES: usize = 16;

pub struct Channel {
    pub router: Arc<Router>,
    lines: mpsc::Sender<Arc<Outgoing>>,
    reply_timeout: Duration,
    in_flight_max: usize,
    scan: scan::Bounds,
    has_one_client: bool,
}

impl Channel {
    /// With the queue of what is to be written to the server.
    pub fn new(
        undelivered: Arc<Undelivered>,
        bounds: &Bounds,
    ) -> (Self, mpsc::Receiver<Arc<Outgoing>>) {
        let (lines, queue) = mpsc::channel(LINES);
        let channel = Self {
            router: Router::new(undelivered, bounds.scan()),
            lines,
            reply_timeout: bounds.upstream_timeout,
            in_flight_max: bounds.calls_server,
            scan: bounds.scan(),
            has_one_client: false,
        };
        (channel, queue)
    }

    /// For a server that has only one client, which gets all messages but the replies on the session's stream. Progress tokens
    /// and most ids stay as they are, and a reply never becomes an event stream.
    pub fn for_one_client(bounds: &Bounds) -> (Self, mpsc::Receiver<Arc<Outgoing>>) {
        let (mut channel, queue) = Self::new(Arc::default(), bounds);
        channel.has_one_client = true;
        (channel, queue)
    }

    /// Queues the line that [`Self::is_end_of_input`] knows.
    pub async fn end_input(&self) {
        let _ = self
            .lines
            .send(Outgoing::new(b"", &self.router.memory))
            .await;
    }

    /// Whether a line tells the writer to close the server's input. No message is empty.
    pub fn is_end_of_input(line: &[u8]) -> bool {
        line == b"\n"
    }

    /// The task that ends requests at their deadlines. It does not keep the queue open.
    pub fn keep_time(&self) -> impl Future<Output = ()> + use<> {
        keep_time(self.router.clone(), self.lines.downgrade())
    }

    /// Writes a checked message as one line and waits for the first message that belongs to it.
    ///
    /// The reply itself, if it comes first: `application/json`. Otherwise (progress or a request of the server comes
    /// first, or nothing within 2 s): `text/event-stream` with every message as one event, closed by the reply. What
    /// awaits no reply is written and answered 202.
    ///
    /// Dropping the future or the body cancels nothing: the reply is dropped when it comes (docs/src/protocol.md#cancellation).
    ///
    /// # Errors
    /// `SessionGone` once the session has ended; `Timeout` at the deadline (`notifications/cancelled` is written);
    /// `Protocol` when the session ends first, or its reply is refused by the scanner; `Overloaded` when `calls_server`
    /// requests are in flight; `DuplicateId` when one that is not cancelled has the same id, unless the server has only
    /// one client or the id may be the gateway's own. On an event stream the same errors break the
    /// body off.
    pub async fn post(&self, request: Call) -> CallResult {
        let deadline = request
            .deadline
            .unwrap_or_else(|| clock::instant() + self.reply_timeout);
        let place = match tokio::time::timeout_at(deadline.into(), self.lines.reserve()).await {
            Ok(Ok(place)) => place,
            Ok(Err(_)) => return Err(self.gone()),
            Err(_) => {
                return Err(Error {
                    kind: ErrorKind::Timeout,
                    unsent: true,
                    detail: "the server does not read its input".into(),
                });
            }
        };
        if let Some(reason) = self.router.shut_reason() {
            return Err(gone(&reason));
        }
        let Some(expects) = request.expects else {
            place.send(Outgoing::new(
                &self.notification(&request.body),
                &self.router.memory,
            ));
            let mut response = Reply::new(Body::Full(None));
            response.status = StatusCode::ACCEPTED;
            return Ok(response);
        };
        let (private, body) = if self.has_one_client {
            let own = RequestKey::read(&expects.id).filter(|own| !self.router.waits_for(own));
            message::of_only_client(&request.body, &expects.id, own, &self.scan)
        } else {
            let private = RequestKey::private(&expects.id);
            let body = message::with_private_id(&request.body, &private, &self.scan);
            (private, body)
        };
        let body = body.map_err(|refusal| Error {
            kind: ErrorKind::Protocol,
            unsent: true,
            detail: format!("the request cannot be rewritten: {}", refusal.reason.text()),
        })?;
        let life = CallLife {
            deadline,
            timeout: request.timeout,
            latest: request.latest,
        };
        let line = Outgoing::new(&body, &self.router.memory);
        drop(body);
        let may_repeat_id = self.has_one_client || may_be_own_id(&expects.id);
        let registered = self.router.register(
            &private,
            expects,
            life,
            line.clone(),
            self.in_flight_max,
            may_repeat_id,
        );
        match registered {
            Ok(answer) => {
                place.send(line);
                self.answer(&private, answer).await
            }
            Err(Rejected::Gone(reason)) => Err(gone(&reason)),
            Err(Rejected::Full) => Err(Error {
                kind: ErrorKind::Overloaded,
                unsent: true,
                detail: format!(
                    "{} requests are in flight in this session (bounds.calls_server)",
                    self.in_flight_max
                ),
            }),
            Err(Rejected::Duplicate) => Err(Error {
                kind: ErrorKind::DuplicateId,
                unsent: true,
                detail: "a request with the same id is in flight".into(),
            }),
        }
    }

    /// A notification or response of the client. A cancellation names the request by the id that the server knows.
    fn notification(&self, body: &Bytes) -> Bytes {
        let cancelled = message::cancelled(body, &self.scan);
        let until = clock::instant() + CANCEL_GRACE;
        let Some(private) = cancelled.and_then(|id| self.router.cancelled(&id, until)) else {
            return body.clone();
        };
        let renamed = message::with_cancelled_id(body, private.to_json().as_bytes(), &self.scan);
        renamed.map_or_else(|_| body.clone(), Bytes::from)
    }

    async fn answer(
        &self,
        private: &RequestKey,
        mut answer: oneshot::Receiver<CallResult>,
    ) -> CallResult {
        if self.has_one_client {
            return answer.await.unwrap_or_else(|_| Err(self.gone()));
        }
        if let Ok(first) = timeout(STREAM_AFTER, &mut answer).await {
            return first.unwrap_or_else(|_| Err(self.gone()));
        }
        match self.router.stream_of(private) {
            Some(response) => Ok(response),
            // Answered at this very moment.
            None => answer.await.unwrap_or_else(|_| Err(self.gone())),
        }
    }

    /// The session's GET stream: messages of the server that belong to no request. A newer one takes the older one's
    /// place, which ends; nothing is delivered twice.
    ///
    /// # Errors
    /// `SessionGone` once the session has ended.
    pub fn stream(&self) -> Result<Reply, Error> {
        self.router.open_get()
    }

    fn gone(&self) -> Error {
        let reason = self.router.shut_reason();
        gone(reason.as_deref().unwrap_or("it takes no input"))
    }
}

async fn keep_time(router: Arc<Router>, lines: mpsc::WeakSender<Arc<Outgoing>>) {
    loop {
        let (notices, next) = router.expire(clock::instant());
        for notice in notices {
            if let Some(lines) = lines.upgrade() {
                // A full queue means a server that reads nothing, this neither.
                let _ = lines.try_send(Outgoing::new(&notice, &router.memory));
            }
        }
        let earlier = router.timer.notified();
        match next {
            Some(at) => tokio::select! {
                () = tokio::time::sleep_until(at.into()) => {}
                () = earlier => {}
            },
            None => earlier.await,
        }
    }
}
