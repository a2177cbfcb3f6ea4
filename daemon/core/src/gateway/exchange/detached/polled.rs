//! What a call holds whose server has closed its stream and works on.

use crate::{
    gateway::exchange::{CancelWatch, Decision, Exchange},
    servers::sessions::RequestInFlight,
    state::limiter::Reservation,
};
use daemon_base::clock;
use std::{
    future::poll_fn,
    rc::Rc,
    time::{Duration, Instant},
};

/// How often the ledger is asked whether a client has fetched the result through another node,
/// while the call counts under a limit.
const LIMITED_LOOK_PAUSE: Duration = Duration::from_secs(1);

pub struct PolledCall {
    decision: Rc<Decision>,
    cancellation: CancelWatch,
    /// Its places under limits on calls in flight. Nobody may ever fetch the result, so it keeps
    /// them only until the `deadline`.
    permits: Option<Reservation>,
    deadline: Instant,
    _request: Option<RequestInFlight>,
}

impl PolledCall {
    pub(super) fn take_from(exchange: &mut Exchange) -> Self {
        let request = exchange.resources.in_session.take();
        Self {
            decision: exchange.decision.clone(),
            cancellation: CancelWatch::default(),
            permits: (exchange.recorder.take_permits()).filter(|taken| !taken.is_empty()),
            deadline: exchange.progress.deadline,
            _request: request.and_then(RequestInFlight::detached),
        }
    }

    /// The pause before the next look at the ledger, where a call without places has the `usual`
    /// one.
    pub(super) fn next_pause(&mut self, usual: Duration) -> Duration {
        if clock::instant() >= self.deadline {
            self.permits = None;
        }
        if self.permits.is_some() {
            usual.min(LIMITED_LOOK_PAUSE)
        } else {
            usual
        }
    }

    /// Frees its places, because an operator has cut it.
    pub(super) fn free_places(&mut self) {
        self.permits = None;
    }

    pub(super) async fn cancellation(&mut self) {
        poll_fn(|cx| self.cancellation.poll(cx, &self.decision)).await;
    }
}
