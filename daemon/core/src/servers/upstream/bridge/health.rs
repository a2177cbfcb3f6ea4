//! Ends a connection that its server no longer serves. No client could cure that by beginning anew: it would get the same one.

use super::Bridge;
use crate::{
    base::clock,
    lock,
    servers::upstream::{Context, Error, ErrorKind},
};
use http::StatusCode;
use proto::{mcp::Era, scan::Kind};
use std::{
    sync::Mutex,
    time::{Duration, Instant},
};
use tokio::time::timeout;

/// A connection is tested no more often than this: clients can cause errors as often as they like.
const TEST_PAUSE: Duration = Duration::from_secs(2);
/// A server that takes longer than this to decline is busy, not broken.
const TEST_WAIT: Duration = Duration::from_secs(2);

/// When the connection was opened or last tested; `None`: it has served a request since.
pub(super) struct Health(Mutex<Option<Instant>>);

impl Default for Health {
    fn default() -> Self {
        Self(Some(clock::instant()).into())
    }
}

impl Bridge {
    /// Notes a response, and returns whether it may come from a server that has lost the session in a way of its own.
    pub(super) fn is_doubtful(&self, status: StatusCode, kind: Option<Kind>) -> bool {
        match kind {
            Some(Kind::Result) if status.is_success() => {
                *lock(&self.health.0) = None;
                false
            }
            Some(Kind::Error(-32602 | -32601)) if status.is_success() => false,
            _ => status != StatusCode::TOO_MANY_REQUESTS,
        }
    }

    /// Tests the connection, if that is due, and ends it if it is broken.
    pub(super) async fn confirm(&self, context: &Context) -> Result<(), Error> {
        if self.client.era() == Era::Modern {
            return Ok(());
        }
        {
            let mut tested = lock(&self.health.0);
            if tested.is_some_and(|at| clock::since(at) < TEST_PAUSE) {
                return Ok(());
            }
            *tested = Some(clock::instant());
        }
        if timeout(TEST_WAIT, self.client.is_broken(context)).await != Ok(true) {
            return Ok(());
        }
        self.release();
        Err(Error::unsent(
            ErrorKind::SessionGone,
            "the server declines every request of its session",
        ))
    }
}
