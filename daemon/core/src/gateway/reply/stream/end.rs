//! How an event stream has ended.

use crate::{
    gateway::{exchange::Terms, request::error},
    servers::upstream::{Error, ErrorKind},
};

pub(super) enum End {
    Complete,
    Left,
    /// The client has cancelled the call with a message of its own. The protocol has no reply to that.
    Cancelled,
    /// The gateway ended a call that had no answer yet, and why.
    Stopped(&'static str),
    /// A stop has cut a call that had no answer yet.
    Cut,
    /// Label, how the reply ended, and detail for the log.
    Failed(&'static str, &'static str, String),
}

impl End {
    /// The gateway's own end of a stream: only a call that waits for its answer is cut by it.
    pub(super) fn early(terms: &Terms, why: &'static str) -> Self {
        Self::Stopped(why).if_waiting(terms)
    }
    pub(super) fn if_waiting(self, terms: &Terms) -> Self {
        match terms.kind.is_endless() || terms.answered || terms.id.is_none() {
            true => Self::Complete,
            false => self,
        }
    }
    /// A session that the gateway has ended is no failure of its server.
    pub(super) fn of_error(terms: &Terms, error: Error) -> Self {
        match error.kind == ErrorKind::SessionEnded {
            true => Self::early(terms, error::SESSION_ENDED.message),
            false => Self::Failed(error.kind.label(), "cut", error.detail),
        }
    }
    pub(super) fn too_late() -> Self {
        Self::Failed(error::TIMEOUT.label, "timeout", "deadline passed".into())
    }
    pub(super) fn broken(detail: String) -> Self {
        Self::Failed(error::PROTOCOL.label, "cut", detail)
    }
}
