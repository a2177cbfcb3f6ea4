//! Wakes the waiting requests of one core when something may have ended them.
//!
//! Waiting on a channel that all cores share would cost each request a lock. So a request only
//! leaves its waker in a [`WakerSlot`] of its own thread, and [`wake_requests`] listens for all.

use super::state::SharedState;
use daemon_base::drain::{Drain, Phase};
use std::{cell::RefCell, sync::Arc, task::Waker};
use tokio::sync::broadcast::error::RecvError;

thread_local! {
    static WAITING: RefCell<Wakers> = const {
        RefCell::new(Wakers {
            slots: Vec::new(),
            free: Vec::new(),
        })
    };
}

/// It has a few slots for each call in flight.
struct Wakers {
    slots: Vec<Option<Waiter>>,
    free: Vec<u32>,
}

struct Waiter {
    waker: Waker,
    reason: WakeReason,
    was_woken: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WakeReason {
    /// There is a new view, or a drain has come to its end.
    Cut,
    /// The session with this key has cancelled a request, or has ended.
    Cancellation(u64),
}

/// A request's place among those that wait, from its first wait until it is dropped.
#[derive(Default)]
pub struct WakerSlot(Option<u32>);

impl WakerSlot {
    /// Returns whether the reason may have occurred since the last call, as it has before the
    /// first.
    #[inline]
    pub fn register(&mut self, reason: WakeReason, waker: &Waker) -> bool {
        WAITING.with_borrow_mut(|Wakers { slots, free }| {
            let at = *self.0.get_or_insert_with(|| {
                free.pop().unwrap_or_else(|| {
                    slots.push(None);
                    slots.len() as u32 - 1
                })
            });
            match &mut slots[at as usize] {
                Some(known) => {
                    known.waker.clone_from(waker);
                    std::mem::take(&mut known.was_woken)
                }
                empty @ None => {
                    *empty = Some(Waiter {
                        waker: waker.clone(),
                        reason,
                        was_woken: false,
                    });
                    true
                }
            }
        })
    }
}

impl Drop for WakerSlot {
    #[inline]
    fn drop(&mut self) {
        if let Some(at) = self.0 {
            // The waker is dropped outside of the borrow: it may be the last reference to a task.
            let _ = WAITING.try_with(|waiting| {
                let mut waiting = waiting.borrow_mut();
                waiting.free.push(at);
                waiting.slots[at as usize].take()
            });
        }
    }
}

fn wake(is_meant: impl Fn(WakeReason) -> bool) {
    let wakers: Vec<Waker> = WAITING.with_borrow_mut(|waiting| {
        let waiters = waiting.slots.iter_mut().flatten();
        let meant = waiters.filter(|waiter| is_meant(waiter.reason));
        let take = |waiter: &mut Waiter| {
            waiter.was_woken = true;
            waiter.waker.clone()
        };
        meant.map(take).collect()
    });
    wakers.into_iter().for_each(Waker::wake);
}

/// Each core runs this.
pub async fn wake_requests(shared: Arc<SharedState>) {
    let mut views = shared.views.subscribe();
    let at_views = async {
        while views.changed().await.is_ok() {
            wake(|reason| reason == WakeReason::Cut);
        }
    };
    let at_drain = async {
        Drain::reached(&mut shared.drain.subscribe(), Phase::Cutting).await;
        wake(|reason| reason == WakeReason::Cut);
    };
    let mut sessions = shared.sessions.cancellations.subscribe();
    let at_cancellations = async {
        loop {
            match sessions.recv().await {
                Ok(session) => wake(|reason| reason == WakeReason::Cancellation(session)),
                Err(RecvError::Lagged(_)) => wake(|reason| reason != WakeReason::Cut),
                Err(RecvError::Closed) => return,
            }
        }
    };
    tokio::join!(at_views, at_drain, at_cancellations);
}
