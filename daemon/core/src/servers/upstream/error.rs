//! Why a call to a server has failed, and what that means for its charges.

use daemon_base::{
    metrics::{HTTP_ERROR, THROTTLED},
    net::http_client::{HttpError, HttpErrorKind},
};
use http::StatusCode;
use proto_ledger::limit::Outcome;
use std::time::Duration;

/// A failed call.
#[derive(Debug)]
pub struct Error {
    pub kind: ErrorKind,
    /// Whether the server certainly received nothing: then the charge is refunded.
    pub unsent: bool,
    /// For log messages, never for the agent.
    pub detail: String,
}

impl Error {
    pub fn unsent(kind: ErrorKind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            unsent: true,
            detail: detail.into(),
        }
    }

    /// What it means for the charges of its call.
    pub fn outcome(&self) -> Outcome {
        match self.unsent {
            true => Outcome::Unsent,
            false if self.kind.is_of_credentials() || self.kind == ErrorKind::SessionGone => {
                Outcome::Rejected
            }
            false => Outcome::Acted,
        }
    }

    /// The server has got the request, and has answered that it does not know the session. That
    /// is no proof that nothing has run: an ingress may have asked another replica first.
    pub fn session_rejected(detail: impl Into<String>) -> Self {
        Self {
            kind: ErrorKind::SessionGone,
            unsent: false,
            detail: detail.into(),
        }
    }

    /// The server may have acted before it broke off or broke the protocol.
    pub fn broken(detail: impl Into<String>) -> Self {
        Self {
            kind: ErrorKind::Protocol,
            unsent: false,
            detail: detail.into(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// Could not connect, or could not start the process.
    Connect,
    /// A certificate or a proxy forbids the connection, and will do so again.
    Forbidden,
    /// The deadline passed.
    Timeout,
    /// The server broke off, or broke the protocol.
    Protocol,
    /// A bound of the gateway on this server is reached.
    Overloaded,
    /// The gateway can open no more files.
    Descriptors,
    /// The server does not know the session (HTTP 404; the process has ended).
    SessionGone,
    /// The gateway has ended the session, with its grant for example, while the call ran.
    SessionEnded,
    /// The server answered a redirect to another origin, which is not followed.
    Redirect,
    /// The session has a request in flight with the same id.
    DuplicateId,
    /// The server refused the gateway's credentials.
    Credentials,
    /// The server needs an OAuth token, and there is no good one.
    OAuth,
    /// The caller gets no token in exchange for theirs, and may read the detail.
    NotExchanged,
    /// The same, but the caller would get one after a new sign-in at the identity provider.
    SignInNeeded,
    /// Whoever calls must sign in, or enter a key.
    NotConnected,
    /// The server answered a POST with the stream of HTTP+SSE.
    OtherTransport,
    /// The server rejected the request for its stream of HTTP+SSE. The detail says what to do.
    StreamRejected,
    /// The server does not serve the host name (HTTP 421).
    Misdirected,
    /// The server answered a request of the gateway's own with 429 or 503. The detail is its reason,
    /// which the agent gets too.
    Busy {
        is_throttling: bool,
        retry_after_s: Option<u32>,
    },
}

impl ErrorKind {
    pub(super) fn busy(status: StatusCode, retry_after: Option<Duration>) -> Self {
        Self::Busy {
            is_throttling: status == StatusCode::TOO_MANY_REQUESTS,
            retry_after_s: retry_after.map(|pause| pause.as_secs().try_into().unwrap_or(u32::MAX)),
        }
    }

    pub(crate) fn busy_status(self) -> Option<StatusCode> {
        let Self::Busy { is_throttling, .. } = self else {
            return None;
        };
        Some(if is_throttling {
            StatusCode::TOO_MANY_REQUESTS
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        })
    }

    /// Whether it is [`Self::Protocol`], or one of its cases that have their own advice.
    pub(crate) fn is_of_protocol(self) -> bool {
        matches!(
            self,
            Self::Protocol | Self::StreamRejected | Self::Misdirected
        )
    }

    /// Whether the server lacks a good credential. It has executed nothing then.
    pub fn is_of_credentials(self) -> bool {
        matches!(
            self,
            Self::Credentials
                | Self::OAuth
                | Self::NotExchanged
                | Self::SignInNeeded
                | Self::NotConnected
        )
    }

    /// The word in audit lines and metrics.
    pub fn label(self) -> &'static str {
        match self {
            ErrorKind::Connect | ErrorKind::Forbidden => "upstream_connect",
            ErrorKind::Timeout => "upstream_timeout",
            ErrorKind::Protocol
            | ErrorKind::OtherTransport
            | ErrorKind::StreamRejected
            | ErrorKind::Misdirected => "upstream_protocol",
            ErrorKind::Overloaded | ErrorKind::Descriptors => "overloaded",
            ErrorKind::SessionGone => "session_gone",
            ErrorKind::SessionEnded => "session_ended",
            ErrorKind::Redirect => "upstream_redirect",
            ErrorKind::DuplicateId => "duplicate_id",
            ErrorKind::Credentials
            | ErrorKind::OAuth
            | ErrorKind::NotExchanged
            | ErrorKind::SignInNeeded => "upstream_credentials",
            ErrorKind::NotConnected => "not_connected",
            ErrorKind::Busy {
                is_throttling: true,
                ..
            } => THROTTLED,
            ErrorKind::Busy { .. } => HTTP_ERROR,
        }
    }
}

impl From<HttpError> for Error {
    fn from(error: HttpError) -> Self {
        Self {
            kind: match error.kind {
                HttpErrorKind::Connect => ErrorKind::Connect,
                HttpErrorKind::Descriptors => ErrorKind::Descriptors,
                HttpErrorKind::Timeout => ErrorKind::Timeout,
                HttpErrorKind::Forbidden => ErrorKind::Forbidden,
                HttpErrorKind::Silent if error.unsent => ErrorKind::Connect,
                HttpErrorKind::Broken | HttpErrorKind::Stale | HttpErrorKind::Silent => {
                    ErrorKind::Protocol
                }
            },
            unsent: error.unsent,
            detail: error.detail,
        }
    }
}
