//! The limiter's background work: polls the holders that are due, follows the node's session, and
//! deactivates or removes counters. Every step is bounded, and no request waits for it.

use super::{
    counter::{Counter, State},
    lock,
    rate::{Inner, Rate},
    state::LimiterState,
};
use cluster::wire::Push;
use proto_ledger::{
    limit::{
        lease::{Effect, REPORT_TICK_NS, next_tick_ns},
        ledger::NodeSession,
    },
    time::Now,
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::broadcast::{
        Receiver,
        error::{RecvError, TryRecvError},
    },
    task::yield_now,
    time::sleep,
};

const LOG: &str = "daemon::limiter::work";

/// Most due counters that are processed at a time.
const DUE_MAX: usize = 4_096;
/// When to check a counter of calls in flight again.
pub(super) const IN_FLIGHT_CHECK_NS: u64 = 10_000_000_000;
/// Pause before a failed definition of limits for a new session is repeated.
const DEFINE_PAUSE: Duration = Duration::from_millis(250);
/// A sleep ends at the next multiple of this, when the thread wakes for its other periodic work.
/// That bounds the delay when a jump of the clock makes a timer late.
const BEAT_NS: u64 = 1_000_000_000;
/// Most idle counters that one sweep checks.
const SWEPT_MAX: usize = 65_536;

impl LimiterState {
    /// Runs until the node's handle is gone.
    pub(super) async fn run(self: &Arc<Self>) {
        let mut pushes = self.handle.pushes();
        let mut session = self.handle.session();
        loop {
            let now = (self.clock)();
            let due_ns = self.timers.next_ns().unwrap_or(u64::MAX);
            let due_ns = due_ns.min((now.boot_ns + 1).next_multiple_of(BEAT_NS));
            let pause = Duration::from_nanos(due_ns.saturating_sub(now.boot_ns));
            tokio::select! {
                () = sleep(pause) => {}
                () = self.timers.woken.notified() => {}
                received = receive_all(&mut pushes) => match received {
                    Ok(received) => self.pushed(received),
                    // A lost push may have been that of a lowered `max`, which is passed on once.
                    Err(RecvError::Lagged(_)) => self.give_up(|_| true, (self.clock)()),
                    Err(RecvError::Closed) => return,
                },
                changed = session.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
            let present = *session.borrow_and_update();
            if let Some(present) = present.filter(|present| self.session() != Some(*present)) {
                self.define_for_session(present).await;
            }
            self.process_due((self.clock)());
            // Gives other tasks of this runtime a turn, however many counters are due.
            yield_now().await;
        }
    }

    /// Processes due counters and sends what they have to say.
    pub(super) fn process_due(self: &Arc<Self>, now: Now) {
        for (due_ns, key) in self.timers.due(now.boot_ns, DUE_MAX) {
            match self.active_counter(key) {
                Some(counter) => self.process_counter(&counter, due_ns, now),
                None => self.timers.forget(due_ns, key),
            }
        }
        self.send_outbox();
    }

    fn process_counter(&self, counter: &Arc<Counter>, due_ns: u64, now: Now) {
        if counter.as_rate().is_some() {
            self.update(counter, now, |_, _| {});
        } else {
            let due_ns = now.boot_ns + IN_FLIGHT_CHECK_NS;
            self.timers.set(counter, Some(due_ns));
        }
        // Prevents an endless loop: a processed counter must not be due at the same time again.
        if !self.deactivate(counter, now) && counter.due_ns.load(Ordering::Acquire) == due_ns {
            let due_ns = next_tick_ns(now.boot_ns, REPORT_TICK_NS);
            self.timers.set(counter, Some(due_ns));
        }
    }

    /// A call has left a bucket low. The holder decides whether the refill can wait for a tick.
    #[cold]
    pub(super) fn refill(self: &Arc<Self>, counter: &Counter, rate: &Rate, now: Now) {
        // The call does not wait for the lock: the background work can do this as well.
        let Some(mut inner) = rate.try_lock() else {
            return self.timers.set_sooner(counter, now.boot_ns);
        };
        let has_message = self.pump(counter, rate, &mut inner, now);
        drop(inner);
        if has_message {
            self.send_outbox();
        }
    }

    /// Performs all effects that a holder wants, and schedules the counter. Returns whether it has
    /// put a message into the outbox.
    pub(super) fn pump(&self, counter: &Counter, rate: &Rate, inner: &mut Inner, now: Now) -> bool {
        let mut has_message = false;
        inner
            .holder
            .set_counters(self.counted.load(Ordering::Relaxed));
        while let Some(effect) = inner.holder.poll(&rate.bucket, now) {
            let (call, result) = match effect {
                Effect::SendRequest(request) => {
                    lock(&self.outbox).order(request);
                    has_message = true;
                    continue;
                }
                Effect::SendBalance(session, balance) => {
                    lock(&self.outbox).report(session, balance, None);
                    has_message = true;
                    continue;
                }
                Effect::SendRefund(session, balance, charged_ns) => {
                    lock(&self.outbox).report(session, balance, Some(charged_ns));
                    has_message = true;
                    continue;
                }
                Effect::Admit(call, ticket) => (call, Ok(ticket)),
                Effect::Deny(call, denial) => (call, Err(denial)),
            };
            let at = inner.calls.iter().position(|waits| waits.0 == call);
            let undelivered = match at {
                Some(at) => inner.calls.swap_remove(at).1.send(result).err(),
                None => Some(result),
            };
            if let Some(Ok(ticket)) = undelivered {
                inner.holder.roll_back(&rate.bucket, ticket, now);
            }
        }
        if inner.calls.is_empty() {
            inner.calls = Vec::new();
        }
        // At each tick the holder learns what calls have taken from the bucket, or becomes idle.
        let tick_ns = next_tick_ns(now.boot_ns, inner.holder.report_tick_ns());
        let due_ns = inner.holder.due_ns(&rate.bucket).unwrap_or(tick_ns);
        self.timers.set(counter, Some(due_ns.min(tick_ns)));
        has_message
    }

    /// Defines the limits for a new session. Everything held under the earlier session is void.
    async fn define_for_session(self: &Arc<Self>, session: NodeSession) {
        let defining = self.defining.lock().await;
        if self.session() == Some(session) {
            // A view was defined in the meantime, and with it the session's limits.
            return;
        }
        let definitions = lock(&self.definitions).clone();
        let revision = self.revision.fetch_add(1, Ordering::AcqRel) + 1;
        match self.handle.define(revision, &definitions).await {
            Ok(defined) => self.begin_session(defined),
            Err(error) => {
                tracing::warn!(target: LOG, %error, session = session.0, "limits could not be defined for a new session");
                drop(defining);
                sleep(DEFINE_PAUSE).await;
            }
        }
    }

    /// Switches to a session whose limits are defined.
    pub(super) fn begin_session(self: &Arc<Self>, session: NodeSession) {
        {
            let mut allowances = lock(&self.allowances);
            if self.session() == Some(session) {
                return;
            }
            allowances.set_session(session);
            self.session.store(session.0, Ordering::Release);
        }
        let void = self.idle.clear(session);
        self.counted.fetch_sub(void, Ordering::AcqRel);
        let now = (self.clock)();
        for counter in self.active(|_| true) {
            self.update(&counter, now, |holder, bucket| {
                holder.set_session(bucket, session)
            });
        }
        self.send_outbox();
    }

    /// Removes idle counters whose window the ledger has passed. If the ledger's time is not known recently enough,
    /// this sends an empty message, whose response contains it.
    pub(super) fn sweep(self: &Arc<Self>, now: Now) {
        let about_ms = self.handle.ledger_ms(now);
        let (gone, due) = self.idle.sweep(SWEPT_MAX, self.heard_ms(), about_ms);
        self.counted.fetch_sub(gone, Ordering::AcqRel);
        self.shares.sweep();
        if due {
            lock(&self.outbox).ask_time();
            self.send_outbox();
        }
        if self.counters.len() < self.counters.capacity() / 8 {
            self.counters.shrink_to_fit();
        }
    }

    /// The latest time of the ledger in a response of this session.
    pub(super) fn heard_ms(&self) -> u64 {
        lock(&self.allowances).heard_ms()
    }

    /// Deactivates or removes a counter that nobody else uses. Returns whether it did.
    pub(super) fn deactivate(&self, counter: &Arc<Counter>, now: Now) -> bool {
        let mut kept = false;
        // Two references: the table's and the caller's. While the table is locked, nobody can get another one.
        let mut may_go = |found: &Arc<Counter>| {
            if !Arc::ptr_eq(found, counter) || Arc::strong_count(found) != 2 {
                return false;
            }
            let Some(rate) = counter.as_rate() else {
                return matches!(counter.state, State::InFlight { .. });
            };
            let inner = rate.lock();
            if !inner.calls.is_empty() {
                return false;
            }
            let past = inner.holder.is_expired(self.heard_ms());
            kept = !past
                && inner
                    .holder
                    .idle_state(&rate.bucket, now)
                    .is_some_and(|rest| {
                        self.idle.put(
                            counter.key,
                            &counter.limit,
                            counter.names(),
                            &counter.share,
                            &rest,
                        )
                    });
            past || kept
        };
        let gone = self.counters.remove_if(&counter.key, |_, found| {
            let goes = may_go(found);
            if goes {
                // Later, the timer could be that of a counter which a call has activated again.
                self.timers.set(counter, None);
            }
            goes
        });
        if gone.is_some() && !kept {
            self.counted.fetch_sub(1, Ordering::AcqRel);
        }
        gone.is_some()
    }
}

/// Waits for a push, and returns it with those that have already arrived behind it.
async fn receive_all(pushes: &mut Receiver<Push>) -> Result<Vec<Push>, RecvError> {
    let mut received = vec![pushes.recv().await?];
    for _ in 0..pushes.len() {
        match pushes.try_recv() {
            Ok(push) => received.push(push),
            Err(TryRecvError::Lagged(lost)) => return Err(RecvError::Lagged(lost)),
            Err(TryRecvError::Empty | TryRecvError::Closed) => break,
        }
    }
    Ok(received)
}
