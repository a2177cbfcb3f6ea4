//! The phases of a shutdown: announce it, keep accepting for a while, stop accepting, close, end.

use super::broadcast::Broadcast;
use std::{
    future::Future,
    pin::Pin,
    sync::atomic::{
        AtomicBool, AtomicU8, AtomicU64,
        Ordering::{AcqRel, Acquire, Relaxed},
    },
    task::{Context, Poll},
};
use tokio::{sync::watch, task::coop::unconstrained};

/// How far a shutdown has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Running,
    /// `/readyz` answers 503 and replies carry `Connection: close`; connections are still accepted.
    Draining,
    /// No connection is accepted any more; requests on open ones are still served. Streams without an end are closed.
    Stopping,
    /// Idle connections are closed; what is in flight may finish.
    Closing,
    /// Calls that are still in flight get an error in the place of their reply.
    Cutting,
    /// What is still in flight is cut.
    Ended,
}

#[derive(Debug)]
pub struct Drain {
    phase: AtomicU8,
    phases: Broadcast<Phase>,
    replies: AtomicU64,
    is_watched: AtomicBool,
}

impl Default for Drain {
    fn default() -> Self {
        Self {
            phase: AtomicU8::new(Phase::Running as u8),
            phases: Broadcast::new(Phase::Running),
            replies: AtomicU64::new(0),
            is_watched: AtomicBool::new(false),
        }
    }
}

impl Drain {
    pub fn phase(&self) -> Phase {
        use Phase::{Closing, Cutting, Draining, Ended, Running, Stopping};
        [Running, Draining, Stopping, Closing, Cutting, Ended]
            [usize::from(self.phase.load(Acquire))]
    }
    /// Advances; a phase never goes back.
    pub fn advance(&self, to: Phase) {
        self.phase.fetch_max(to as u8, AcqRel);
        self.phases.raise(to);
    }
    /// Counts a reply that was sent since the shutdown began.
    pub fn count_reply(&self) {
        self.replies.fetch_add(1, Relaxed);
    }
    /// How many replies were sent since the shutdown began.
    pub fn replies(&self) -> u64 {
        self.replies.load(Relaxed)
    }
    /// Notes that somebody has checked the node's readiness, as a load balancer does.
    pub fn note_check(&self) {
        self.is_watched.store(true, Relaxed);
    }
    /// Whether such a check has come since the start.
    pub fn is_watched(&self) -> bool {
        self.is_watched.load(Relaxed)
    }
    /// A receiver of phases.
    pub fn subscribe(&self) -> watch::Receiver<Phase> {
        self.phases.subscribe()
    }
    /// Waits until this phase or a later one is reached.
    pub async fn reached(receiver: &mut watch::Receiver<Phase>, phase: Phase) {
        let _ = receiver.wait_for(|now| *now >= phase).await;
    }
}

/// Waits until idle connections are closed. But for the first, a poll costs one atomic load: it is the same task that polls
/// it each time.
pub struct Closing {
    phases: watch::Receiver<Phase>,
    reached: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl Closing {
    pub fn new(drain: &Drain) -> Self {
        Self {
            phases: drain.subscribe(),
            reached: None,
        }
    }
}

impl Future for Closing {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.reached.is_some() && matches!(self.phases.has_changed(), Ok(false)) {
            // The task's waker is registered already.
            return Poll::Pending;
        }
        let Self { phases, reached } = &mut *self;
        let reached = reached.get_or_insert_with(|| {
            let mut phases = phases.clone();
            // Without a budget left it would return before it has registered the waker.
            Box::pin(unconstrained(async move {
                Drain::reached(&mut phases, Phase::Closing).await
            }))
        });
        reached.as_mut().poll(cx)
    }
}
