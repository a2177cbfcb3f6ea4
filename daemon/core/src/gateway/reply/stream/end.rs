//! How an event stream ends, and what its client hears of that.

use super::LOG;
use crate::{
    gateway::{
        exchange::{Exchange, ExchangeKind},
        request::{
            error,
            life::{CallState, CutCause, Ending},
            state::EventSender,
        },
    },
    servers::upstream::{Error, ErrorKind, messages::event},
};
use daemon_base::bounds::Bound;
use proto::mcp;
use std::time::Duration;
use tokio::time::timeout;

/// For the event that ends a stream, where the client may not be reading.
pub const FINAL_EVENT_WAIT: Duration = Duration::from_secs(1);

pub(super) const DRAINED: &str = error::SHUT_DOWN.message;
pub(super) const GONE: &str = "The grant or its access to this server ended before the answer: the call may have been executed";
pub(super) const NEW_RULES: &str = "The policy has changed: ask for these events again";
pub(super) const UNSCANNED: &str =
    "A scanner has given no answer about these events: ask for them again";

pub(super) enum End {
    Complete,
    Left,
    /// The client has cancelled the call with a message of its own. The protocol has no reply to
    /// that.
    Cancelled(Ending),
    /// The gateway ends the stream, and gives its client this reason.
    Closed(&'static str),
    Cut(CutCause),
    TooLate,
    /// The code for the record, and the detail for the log.
    Broken(&'static str, String),
    /// The client has got a response in the place of one that rules could not check.
    Withheld(String),
}

impl End {
    /// A session that the gateway has ended is no failure of its server.
    pub(super) fn of_error(error: Error) -> Self {
        if error.kind == ErrorKind::SessionEnded {
            Self::Closed(error::SESSION_ENDED.message)
        } else if error.kind == ErrorKind::Timeout {
            Self::TooLate
        } else {
            Self::Broken(error.kind.label(), error.detail)
        }
    }

    pub(super) fn broken(detail: String) -> Self {
        Self::Broken(error::PROTOCOL.label, detail)
    }

    pub(super) fn is_failure(&self) -> bool {
        matches!(self, Self::TooLate | Self::Broken(..) | Self::Withheld(_))
    }

    /// Ends the exchange. A client that still waits gets an error in the place of its response,
    /// unless it can request the rest of the stream.
    pub(super) async fn conclude(self, mut exchange: Exchange, out: EventSender) {
        let decision = exchange.decision.clone();
        let state = exchange.progress.state;
        let id = decision.id.as_deref().filter(|_| !state.is_answered());
        // Under `wrap`, only a response tells a client that its events have ended.
        let has_events = matches!(decision.kind, ExchangeKind::Events);
        let is_awaited = id.is_some() && (has_events || !decision.kind.is_endless());
        let error = |why: &str| id.map(|id| mcp::error(Some(id), -32603, why, None));
        let (ending, last) = match self {
            Self::Left => (exchange.leaving(), None),
            Self::Complete => (Ending::Replied, None),
            Self::Closed(why) if has_events => (Ending::Replied, error(why)),
            Self::Cancelled(_) | Self::Closed(_) | Self::Cut(_) if !is_awaited => {
                (Ending::Replied, None)
            }
            Self::Cancelled(ending) => (ending, None),
            Self::Broken(..) if exchange.is_cancelled() => (Ending::Cancelled, None),
            Self::Cut(cause) => {
                let reply = exchange.cut_reply(cause);
                (Ending::Cut(cause), Some(reply.body.into()))
            }
            Self::Closed(why) => {
                let cause = (exchange.progress.cut).check(decision.shared(), &decision.caller);
                // The client can fetch the rest through another node, so its call must go on.
                let cause =
                    cause.filter(|cause| *cause != CutCause::Drain || !state.is_resumable());
                let last = error(why).filter(|_| !state.is_resumable());
                (cause.map_or(Ending::Closed, Ending::Cut), last)
            }
            Self::TooLate => {
                explain(&exchange, error::TIMEOUT.label, "deadline passed");
                (Ending::Deadline, error(error::TIMEOUT.message))
            }
            Self::Withheld(detail) => {
                explain(&exchange, error::REPLY.label, &detail);
                exchange.recorder.failed(error::REPLY.label, "complete");
                (Ending::Replied, None)
            }
            Self::Broken(code, detail) => {
                explain(&exchange, code, &detail);
                // An event that is too large would be so again on a resumed stream.
                if state.is_resumable() && Bound::named_in(&detail).is_some() {
                    exchange.progress.state = CallState::Answering {
                        is_resumable: false,
                    };
                }
                let last = error(why_broken(&detail));
                let can_resume = exchange.progress.state.is_resumable();
                (Ending::Broken(code), last.filter(|_| !can_resume))
            }
        };
        exchange.end(ending);
        if let Some(last) = last {
            let _ = timeout(FINAL_EVENT_WAIT, out.send(Ok(event(&last).into()))).await;
        }
        exchange.await_delivery();
    }
}

fn explain(exchange: &Exchange, code: &'static str, detail: &str) {
    let request = exchange.recorder.request();
    let server = &exchange.decision.caller.server;
    tracing::info!(target: LOG, %request, %server, code, detail, "event stream ended early");
    exchange.recorder.explain(code, detail);
}

fn why_broken(detail: &str) -> &'static str {
    if Bound::named_in(detail) == Some(Bound::ReplyBytes) {
        "The server did answer, but with more than the gateway's bounds.reply_bytes"
    } else {
        "The server behind the gateway broke off, or sent a reply that was refused"
    }
}
