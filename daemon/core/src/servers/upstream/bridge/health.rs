//! Ends a connection that its server no longer serves. No client could cure that by beginning anew: it would get the same one.

use super::Bridge;
use crate::servers::upstream::{Context, Error, ErrorKind, client::is_busy};
use daemon_base::{clock, lock};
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
/// A process that answers no ping for so long after a call's timeout is replaced.
const SILENCE_MAX: Duration = Duration::from_secs(20);

pub(super) struct Health(Mutex<Doubts>);

/// Both are `None` once the connection has served a request.
#[derive(Default)]
struct Doubts {
    /// When the connection was opened or last tested.
    tested: Option<Instant>,
    /// The timeout of a call that got no response, while the ping that followed has none either.
    overdue: Option<Instant>,
}

impl Default for Health {
    fn default() -> Self {
        Self(Mutex::new(Doubts {
            tested: Some(clock::instant()),
            overdue: None,
        }))
    }
}

impl Bridge {
    /// Notes a response, and returns whether it may come from a server that has lost the session in a way of its own.
    pub(super) fn is_doubtful(&self, status: StatusCode, kind: Option<Kind>) -> bool {
        match kind {
            Some(Kind::Result) if status.is_success() => {
                *lock(&self.health.0) = Doubts::default();
                false
            }
            Some(Kind::Error(-32602 | -32601)) if status.is_success() => false,
            _ => !is_busy(status),
        }
    }

    /// Whether a call has timed out, and the server has answered nothing since.
    pub fn is_silent(&self) -> bool {
        (lock(&self.health.0).overdue).is_some_and(|at| at <= clock::instant())
    }

    /// Pings a process after a call has ended without a response, and retires it if it stays
    /// silent. A client may have left early, and the process may be busy until that call's `timeout`.
    pub(super) async fn retire_if_silent(&self, timeout: Instant, context: &Context) {
        let now = clock::instant();
        let timeout = timeout.max(now);
        {
            let overdue = &mut lock(&self.health.0).overdue;
            if overdue.is_some() || self.is_retired() || !self.client.connection.is_held() {
                return;
            }
            *overdue = Some(timeout);
        }
        let is_silent = (self.client)
            .stays_silent(timeout - now + SILENCE_MAX, context)
            .await;
        // A server that has served another call meanwhile only ignores pings.
        let overdue = lock(&self.health.0).overdue.take_if(|at| *at == timeout);
        if is_silent && overdue.is_some() {
            self.retire();
        }
    }

    /// Tests the connection, if that is due, and ends it if it is broken.
    pub(super) async fn confirm(&self, context: &Context) -> Result<(), Error> {
        if self.client.era() == Era::Modern {
            return Ok(());
        }
        {
            let tested = &mut lock(&self.health.0).tested;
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
