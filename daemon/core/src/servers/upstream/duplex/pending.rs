//! One request in flight, and the replies that Tollgate itself makes.

use super::{event_queue::EventQueue, message::RequestKey, outgoing::Outgoing};
use crate::servers::upstream::{Body, Error, ErrorKind, ExpectedReply, Reply};
use bytes::Bytes;
use http::StatusCode;
use proto::http1::FieldName;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::oneshot;

/// What the waiting half of a POST gets.
pub type CallResult = Result<Reply, Error>;

/// How long a call may take.
#[derive(Clone, Copy, Debug)]
pub struct CallLife {
    pub deadline: Instant,
    /// Progress gives it this much more time.
    pub timeout: Duration,
    /// Whatever progress there is.
    pub latest: Instant,
}

impl CallLife {
    pub fn renew(&mut self, now: Instant) {
        self.deadline = self.deadline.max((now + self.timeout).min(self.latest));
    }
}

/// A request in flight.
pub struct PendingCall {
    /// Counts up with every request of the process.
    pub seq: u64,
    /// The id that the client knows.
    pub id: RequestKey,
    pub expects: ExpectedReply,
    pub life: CallLife,
    /// The client has cancelled it: at this moment it ends, without a reply and without a second notification.
    pub cancelled: Option<Instant>,
    /// The line that it travels in.
    pub line: Arc<Outgoing>,
    /// How its reply travels.
    pub reply: PendingReply,
}

/// How its reply travels.
pub enum PendingReply {
    /// Nothing has come yet.
    Waiting(oneshot::Sender<CallResult>),
    Streaming(EventQueue),
}

impl PendingCall {
    /// When it ends at the latest.
    pub fn ends(&self) -> Instant {
        let deadline = self.life.deadline;
        self.cancelled.map_or(deadline, |at| at.min(deadline))
    }

    pub fn end(self, error: Error) {
        match self.reply {
            // The client may be gone: then nobody wants it.
            PendingReply::Waiting(sender) => drop(sender.send(Err(error))),
            PendingReply::Streaming(queue) if error.kind == ErrorKind::Timeout => queue.cut(error),
            PendingReply::Streaming(queue) => queue.fail(error),
        }
    }

    /// An event stream without a reply: what streamable HTTP has for a request that was cancelled.
    pub fn end_without_reply(self) {
        match self.reply {
            PendingReply::Streaming(queue) => queue.finish(),
            PendingReply::Waiting(sender) => {
                let mut response = Reply::new(Body::Full(None));
                response
                    .headers
                    .insert(FieldName::ContentType, "text/event-stream");
                drop(sender.send(Ok(response)));
            }
        }
    }
}

/// Why a request was not taken.
#[derive(Debug, PartialEq, Eq)]
pub enum Rejected {
    /// Its id is that of a request in flight.
    Duplicate,
    /// Too many are in flight.
    Full,
    /// The process is gone, and why.
    Gone(String),
}

/// The error of whoever comes after the end.
pub fn gone(reason: &str) -> Error {
    Error {
        kind: ErrorKind::SessionGone,
        unsent: true,
        detail: format!("the process has ended: {reason}"),
    }
}

/// A whole JSON reply.
pub fn whole(message: &Bytes) -> Reply {
    json(StatusCode::OK, message.clone())
}

/// A JSON body with a status.
pub fn json(status: StatusCode, body: Bytes) -> Reply {
    let mut response = Reply::new(Body::Full(Some(body)));
    response.status = status;
    response
        .headers
        .insert(FieldName::ContentType, "application/json");
    response
}
