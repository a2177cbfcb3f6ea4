//! Ends a request that its client has cancelled, whether or not the server answers that.
//!
//! A Legacy client cancels with a message of its own, or by ending its session. The protocol has no
//! reply to a cancelled request, and many servers leave its stream open for ever. Each stage that
//! waits for an HTTP server therefore polls a [`CancelWatch`]. A command's channel and the bridge
//! end their requests themselves.

use super::Decision;
use crate::{
    gateway::request::{
        life::Ending,
        wakers::{WakeReason, WakerSlot},
    },
    servers::upstream::duplex::CANCEL_GRACE,
};
use daemon_base::clock;
use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::{Sleep, sleep};

#[derive(Default)]
pub struct CancelWatch {
    slot: WakerSlot,
    /// The time that the server has left to answer a request that was cancelled.
    grace: Option<Pin<Box<Sleep>>>,
}

impl CancelWatch {
    /// Whether a poll has found the request cancelled.
    #[inline]
    pub fn has_come(&self) -> bool {
        self.grace.is_some()
    }

    #[inline]
    pub fn poll(&mut self, cx: &mut Context<'_>, decision: &Decision) -> Poll<Ending> {
        let path = &decision.path;
        let is_over_http = (path.client.iter()).any(|client| !client.connection.is_held());
        let (Some(session), true) = (decision.session_key(), is_over_http || path.is_translated)
        else {
            return Poll::Pending;
        };
        let reason = WakeReason::Cancellation(session);
        if self.grace.is_none()
            && self.slot.register(reason, cx.waker())
            && let Some(cancelled_ns) = decision.cancelled_ns()
        {
            let passed = Duration::from_nanos(clock::boot_ns().saturating_sub(cancelled_ns));
            self.grace = Some(Box::pin(sleep(CANCEL_GRACE.saturating_sub(passed))));
        }
        match &mut self.grace {
            None => Poll::Pending,
            // A Modern server has no session for the message to go to, and learns from the close.
            Some(_) if path.is_translated => Poll::Ready(Ending::Abandoned),
            Some(grace) => grace.as_mut().poll(cx).map(|()| Ending::Cancelled),
        }
    }
}
