//! Ends a connection that its server no longer serves. No client could cure that by beginning anew: it would get the same one.

use super::Bridge;
use crate::servers::upstream::{Call, Context, Error, ErrorKind, client::is_busy, http::outage};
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
/// A session without state is tested before a tool call if it has been idle for so long.
const IDLE_UNTESTED: Duration = Duration::from_secs(10);
/// A process that answers no ping for so long after a call's timeout is replaced.
const SILENCE_MAX: Duration = Duration::from_secs(20);

pub(super) struct Health(Mutex<Doubts>);

/// `tested` and `overdue` are `None` once the connection has served a request.
struct Doubts {
    /// When the connection was opened or has last served a request.
    served: Instant,
    has_called_tool: bool,
    /// When the connection was opened or last tested.
    tested: Option<Instant>,
    /// The timeout of a call that got no response, while the ping that followed has none either.
    overdue: Option<Instant>,
}

impl Default for Health {
    fn default() -> Self {
        Self(Mutex::new(Doubts {
            served: clock::instant(),
            has_called_tool: false,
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
                let mut doubts = lock(&self.health.0);
                doubts.served = clock::instant();
                doubts.tested = None;
                doubts.overdue = None;
                false
            }
            Some(Kind::Error(-32602 | -32601)) if status.is_success() => false,
            _ => !is_busy(status),
        }
    }

    /// Runs the tests that go before a tool call. They precede the call's task, so a client that
    /// leaves during one is not charged.
    ///
    /// One is that of an outage. The other is for an idle session that no client would miss,
    /// because all grants share it or no tool was called in it. A tool call that met the loss could
    /// not be sent again, whereas a failed test lets the call go to a new session.
    pub(crate) async fn prepare_tool_call(
        &self,
        call: &Call,
        context: &Context,
    ) -> Result<(), Error> {
        let may_have_expired = {
            let mut doubts = lock(&self.health.0);
            let is_first = !std::mem::replace(&mut doubts.has_called_tool, true);
            (is_first || self.is_common) && clock::since(doubts.served) >= IDLE_UNTESTED
        };
        if may_have_expired && self.client.connection.session_id().is_some() {
            Box::pin(self.confirm(context)).await?;
        }
        outage::test_before(call, &self.client, context).await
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
