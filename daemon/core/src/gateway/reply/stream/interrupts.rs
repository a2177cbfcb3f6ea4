//! What can happen to a stream beside the arrival of its server's bytes.

use super::KEEP_ALIVE;
use crate::gateway::{
    exchange::{CancelWatch, Decision, Exchange},
    request::{life::Ending, state::EventSender},
};
use daemon_base::{
    clock,
    drain::{Drain, Phase},
};
use std::{future::poll_fn, rc::Rc};
use tokio::{
    sync::watch,
    time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until},
};

pub(super) enum Interrupt {
    Left,
    Cancelled(Ending),
    Deadline,
    Drained,
    NewView,
    KeepAlive,
}

/// What a stream waits for beside its server's bytes.
pub(super) struct Interrupts {
    /// `None`: the client has left already.
    out: Option<EventSender>,
    deadline: Instant,
    phases: watch::Receiver<Phase>,
    last_phase: Phase,
    views: watch::Receiver<u64>,
    keep_alive: Interval,
    decision: Rc<Decision>,
    cancellation: CancelWatch,
}

impl Interrupts {
    pub(super) fn new(exchange: &Exchange, out: &EventSender) -> Self {
        let decision = &exchange.decision;
        let mut views = decision.shared().views.subscribe();
        if !decision.shared().views.is_active(exchange.progress.view) {
            // It has changed since the request was decided about.
            views.mark_changed();
        }
        let mut keep_alive = interval_at(clock::tokio_instant() + KEEP_ALIVE, KEEP_ALIVE);
        keep_alive.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            out: Some(out.clone()),
            deadline: Instant::from_std(exchange.progress.deadline),
            phases: decision.shared().drain.subscribe(),
            last_phase: exchange.last_phase(),
            views,
            keep_alive,
            decision: decision.clone(),
            cancellation: CancelWatch::default(),
        }
    }

    /// The server goes on without the client, and so does the exchange.
    pub(super) fn forget_client(&mut self, exchange: &Exchange) {
        self.out = None;
        self.last_phase = exchange.last_phase();
    }

    pub(super) fn follow_deadline(&mut self, exchange: &Exchange) {
        self.deadline = Instant::from_std(exchange.progress.deadline);
    }

    pub(super) async fn next(&mut self) -> Interrupt {
        let Self { out, phases, .. } = self;
        let left = async {
            match out {
                Some(out) => out.closed().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = left => Interrupt::Left,
            ending = poll_fn(|cx| self.cancellation.poll(cx, &self.decision)) => Interrupt::Cancelled(ending),
            () = sleep_until(self.deadline) => Interrupt::Deadline,
            () = Drain::reached(phases, self.last_phase) => Interrupt::Drained,
            Ok(()) = self.views.changed() => Interrupt::NewView,
            _ = self.keep_alive.tick() => Interrupt::KeepAlive,
        }
    }
}
