//! The limiter's background work: sends holders' requests and returns to the ledger, receives responses and pushes, and
//! deactivates or removes counters. Every step is bounded, and no request waits for it.

use super::{
    counter::{Counter, State},
    lock,
    rate::{Inner, Rate},
    state::LimiterState,
};
use crate::base::tasks::spawn;
use cluster::wire::{Push, RETURNS_MAX};
use proto::{
    limit::{
        CounterKey, Scale,
        amount::MICRO,
        lease::{Effect, LeaseRequest, LeaseResponse, LeaseReturn, PendingRequest},
        ledger::NodeSession,
    },
    time::Now,
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{sync::broadcast::error::RecvError, task::yield_now, time::sleep};

const LOG: &str = "daemon::limiter::work";

/// Most due counters that are processed at a time.
const DUE_MAX: usize = 4_096;
/// Most messages with returns in flight.
const RETURNING_MAX: usize = 16;
/// When to check a counter again that could not be deactivated because a call still holds a ticket.
const CHECK_NS: u64 = 2_000_000_000;
/// When to check a counter of calls in flight again.
pub(super) const IN_FLIGHT_CHECK_NS: u64 = 10_000_000_000;
/// Pause before a failed definition of limits for a new session is repeated.
const DEFINE_PAUSE: Duration = Duration::from_millis(250);
/// Longest sleep. Bounds the delay when a jump of the clock makes a timer late.
const SLEEP_MAX: Duration = Duration::from_millis(500);
/// Most idle counters that one sweep checks.
const SWEPT_MAX: usize = 65_536;

impl LimiterState {
    /// Runs until the node's handle is gone.
    pub(super) async fn run(self: &Arc<Self>) {
        let mut pushes = self.handle.pushes();
        let mut session = self.handle.session();
        loop {
            let now = (self.clock)();
            let due_ns = self.timers.first().map_or(u64::MAX, |first| first.0);
            let pause = Duration::from_nanos(due_ns.saturating_sub(now.boot_ns)).min(SLEEP_MAX);
            tokio::select! {
                () = sleep(pause) => {}
                () = self.timers.woken.notified() => {}
                push = pushes.recv() => match push {
                    Ok(push) => self.pushed(push),
                    // Lost pushes cost only time.
                    Err(RecvError::Lagged(_)) => {}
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

    /// Processes due counters and sends pending returns.
    pub(super) fn process_due(self: &Arc<Self>, now: Now) {
        for _ in 0..DUE_MAX {
            let Some(first) = self.timers.first().filter(|first| first.0 <= now.boot_ns) else {
                break;
            };
            let counter = self
                .counters
                .get(&first.1)
                .map(|found| found.value().clone());
            match counter {
                Some(counter) => self.process_counter(&counter, first.0, now),
                None => self.timers.forget(first),
            }
        }
        self.send_returns();
    }

    fn process_counter(self: &Arc<Self>, counter: &Arc<Counter>, due_ns: u64, now: Now) {
        if let Some(rate) = counter.as_rate() {
            let mut inner = rate.lock();
            self.pump(counter, rate, &mut inner, now);
            let quiet = inner.holder.due_ns(&rate.bucket).is_none();
            drop(inner);
            if !quiet || self.deactivate(counter, now) {
                return;
            }
            self.timers.set(counter, Some(now.boot_ns + CHECK_NS));
        } else if !self.deactivate(counter, now) {
            self.timers
                .set(counter, Some(now.boot_ns + IN_FLIGHT_CHECK_NS));
        }
        // Prevents an endless loop: a processed counter must not be due at the same time again.
        if counter.due_ns.load(Ordering::Acquire) == due_ns {
            self.timers.set(counter, Some(now.boot_ns + CHECK_NS));
        }
    }

    /// Performs all effects that a holder wants, and schedules the counter.
    pub(super) fn pump(
        self: &Arc<Self>,
        counter: &Arc<Counter>,
        rate: &Rate,
        inner: &mut Inner,
        now: Now,
    ) {
        while let Some(effect) = inner.holder.poll(&rate.bucket, now) {
            let (call, result) = match effect {
                Effect::SendRequest(mut request) => {
                    if counter.limit.scale == Scale::Micro {
                        let spent = inner.holder.spent(&rate.bucket);
                        round_up(&mut request.request, spent);
                    }
                    self.send_request(counter.clone(), request);
                    continue;
                }
                Effect::SendReturn(session, back) => {
                    lock(&self.returns).push((session, back));
                    self.timers.woken.notify_one();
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
        let due_ns = inner.holder.due_ns(&rate.bucket);
        // With nothing left to do, the counter can be deactivated at once.
        self.timers.set(counter, due_ns.or(Some(now.boot_ns)));
    }

    /// Sends a lease request in a task of its own, so that it continues if the caller goes away.
    fn send_request(self: &Arc<Self>, counter: Arc<Counter>, request: PendingRequest) {
        let outgoing = OutgoingRequest {
            shared: self.clone(),
            counter,
            request: Some(request),
        };
        self.tasks.fetch_add(1, Ordering::AcqRel);
        spawn(async move {
            let reply = outgoing
                .shared
                .handle
                .lease(request.session, request.request)
                .await;
            let reply = reply.ok();
            outgoing.shared.metrics.leased(reply.as_ref());
            outgoing.finish(reply);
        });
    }

    /// Sends returns to the ledger, those of many counters in one message.
    fn send_returns(self: &Arc<Self>) {
        while self.returning.load(Ordering::Acquire) < RETURNING_MAX {
            let mut returns = lock(&self.returns);
            let Some((session, _)) = returns.first().copied() else {
                return;
            };
            let mut batch = Vec::new();
            returns.retain(|(of, back)| {
                let takes = *of == session && batch.len() < RETURNS_MAX;
                if takes {
                    batch.push(*back);
                }
                !takes
            });
            drop(returns);
            self.returning.fetch_add(1, Ordering::AcqRel);
            let returning = OutgoingReturns(self.clone());
            spawn(async move {
                let shared = returning.0.clone();
                if shared.handle.return_quota(session, &batch).await.is_ok() {
                    shared.acknowledged(session, &batch);
                }
                drop(returning);
            });
        }
    }

    fn acknowledged(self: &Arc<Self>, session: NodeSession, batch: &[LeaseReturn]) {
        let now = (self.clock)();
        for back in batch {
            self.with_holder(
                back.key,
                |_, inner| inner.holder.return_acknowledged(session, back),
                now,
            );
        }
    }

    /// Updates a counter's holder, if the counter is active.
    fn with_holder(
        self: &Arc<Self>,
        key: CounterKey,
        update: impl FnOnce(&Rate, &mut Inner),
        now: Now,
    ) {
        let counter = self.counters.get(&key).map(|found| found.value().clone());
        let Some(counter) = counter else {
            return;
        };
        if let Some(rate) = counter.as_rate() {
            let mut inner = rate.lock();
            update(rate, &mut inner);
            self.pump(&counter, rate, &mut inner, now);
        }
    }

    pub(super) fn pushed(self: &Arc<Self>, push: Push) {
        let now = (self.clock)();
        self.metrics.pushed(&push);
        match push {
            Push::Recall {
                session,
                key,
                window,
                granted_total,
            } => {
                // An idle counter may have been granted quota in a response that was lost.
                self.reactivate(key);
                self.with_holder(
                    key,
                    |rate, inner| {
                        let result = Some((session, window, granted_total));
                        inner.holder.recall(&rate.bucket, result, now);
                    },
                    now,
                );
            }
            Push::Renewed { key, generation } => {
                self.with_holder(
                    key,
                    |_, inner| inner.holder.update_generation(generation),
                    now,
                );
            }
            Push::Control { .. } => {}
        }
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
            let mut ledger_time = lock(&self.ledger_time);
            if self.session() == Some(session) {
                return;
            }
            *ledger_time = (session, 0);
            self.session.store(session.0, Ordering::Release);
        }
        let void = self.idle.clear(session);
        self.counted.fetch_sub(void, Ordering::AcqRel);
        let now = (self.clock)();
        let all: Vec<Arc<Counter>> = self.counters.iter().map(|c| c.value().clone()).collect();
        for counter in all {
            if let Some(rate) = counter.as_rate() {
                let mut inner = rate.lock();
                inner.holder.set_session(&rate.bucket, session);
                self.pump(&counter, rate, &mut inner, now);
            }
        }
    }

    /// Removes idle counters whose window the ledger has passed. If the ledger's time is not known recently enough,
    /// this sends a lease request for nothing, whose response contains it.
    pub(super) fn sweep(self: &Arc<Self>, now: Now) {
        let (session, ledger_ms) = *lock(&self.ledger_time);
        let about_ms = self.handle.ledger_ms(now);
        let (gone, due) = self.idle.sweep(SWEPT_MAX, ledger_ms, about_ms);
        self.counted.fetch_sub(gone, Ordering::AcqRel);
        self.shares.sweep();
        let known = due.and_then(|key| self.idle.get(key));
        if let Some(known) = known {
            let request = LeaseRequest {
                identity: known.limit.identity,
                key: known.key,
                window_hint: u64::MAX,
                want: 0,
                min: 0,
                seen_granted: 0,
                returned_total: 0,
                group: None,
                waiting: false,
            };
            let shared = self.clone();
            self.tasks.fetch_add(1, Ordering::AcqRel);
            spawn(async move {
                if let Ok(reply) = shared.handle.lease(session, request).await {
                    shared.record_ledger_time(session, reply.at.now_ms);
                }
                shared.tasks.fetch_sub(1, Ordering::AcqRel);
            });
        }
        if self.counters.len() < self.counters.capacity() / 8 {
            self.counters.shrink_to_fit();
        }
    }

    /// Records the ledger's time in a response of this session.
    fn record_ledger_time(&self, session: NodeSession, now_ms: u64) {
        let mut ledger_time = lock(&self.ledger_time);
        if ledger_time.0 == session {
            ledger_time.1 = ledger_time.1.max(now_ms);
        }
    }

    /// Deactivates or removes a counter that nobody else uses. Returns whether it did.
    pub(super) fn deactivate(&self, counter: &Arc<Counter>, now: Now) -> bool {
        let at_ms = self.handle.ledger_ms(now);
        let mut kept = false;
        // Two references: the table's and the caller's. While the table is locked, nobody can get another one.
        let gone = self.counters.remove_if(&counter.key, |_, found| {
            if !Arc::ptr_eq(found, counter) || Arc::strong_count(found) != 2 {
                return false;
            }
            let Some(rate) = counter.as_rate() else {
                return matches!(counter.state, State::InFlight { .. });
            };
            let mut inner = rate.lock();
            if inner.is_out(at_ms) || !inner.calls.is_empty() {
                return false;
            }
            let ledger_ms = lock(&self.ledger_time).1;
            let past = inner.holder.is_expired(ledger_ms);
            kept = !past
                && inner
                    .holder
                    .idle_state(&rate.bucket, now)
                    .is_some_and(|rest| {
                        self.idle.put(
                            counter.key,
                            &counter.limit,
                            &counter.names,
                            &counter.share,
                            &rest,
                        )
                    });
            if kept && let Some((session, report)) = inner.holder.take_report(&rate.bucket) {
                self.report_later(session, report);
            }
            past || kept
        });
        if gone.is_some() {
            self.timers.set(counter, None);
            if !kept {
                self.counted.fetch_sub(1, Ordering::AcqRel);
            }
        }
        gone.is_some()
    }

    /// Returns all quota and ends the session.
    pub(super) async fn close(self: &Arc<Self>, now: Now) {
        self.closed.store(true, Ordering::Release);
        let Some(session) = self.session() else {
            return;
        };
        let mut returns = Vec::new();
        let all: Vec<Arc<Counter>> = self.counters.iter().map(|c| c.value().clone()).collect();
        for counter in all {
            if let Some(rate) = counter.as_rate() {
                let mut inner = rate.lock();
                inner.holder.recall(&rate.bucket, None, now);
                returns.extend(inner.holder.unacknowledged_return());
            }
        }
        if let Err(error) = self.handle.close_session(session, &returns).await {
            tracing::warn!(target: LOG, %error, "the session could not be closed: leased quota is lost until its windows end");
        }
    }
}

/// Requests whole units while only whole ones were spent, as is usual even where fractions can be counted: a fraction of
/// a lease could not be spent.
fn round_up(request: &mut LeaseRequest, spent: u128) {
    let micro = u128::from(MICRO);
    if spent.is_multiple_of(micro) && request.min.is_multiple_of(MICRO) {
        request.want = request.want.div_ceil(MICRO).saturating_mul(MICRO);
    }
}

/// A lease request in flight. Dropping it without a response, when the runtime ends, counts as a failure.
struct OutgoingRequest {
    shared: Arc<LimiterState>,
    counter: Arc<Counter>,
    request: Option<PendingRequest>,
}

impl OutgoingRequest {
    fn finish(mut self, reply: Option<cluster::handle::LeaseReply>) {
        let Some(request) = self.request.take() else {
            return;
        };
        let now = (self.shared.clock)();
        if let Some(reply) = &reply {
            self.shared
                .record_ledger_time(reply.session, reply.at.now_ms);
        }
        let Some(rate) = self.counter.as_rate() else {
            return;
        };
        let mut inner = rate.lock();
        match reply {
            Some(reply) => {
                let response = LeaseResponse {
                    session: reply.session,
                    at: reply.at,
                    result: reply.verdict,
                };
                inner
                    .holder
                    .handle_response(&rate.bucket, &request, &response, now);
            }
            None => inner.holder.request_failed(&request, now),
        }
        self.shared.pump(&self.counter, rate, &mut inner, now);
    }
}

impl Drop for OutgoingRequest {
    fn drop(&mut self) {
        if let (Some(request), Some(rate)) = (self.request.take(), self.counter.as_rate()) {
            let now = (self.shared.clock)();
            rate.lock().holder.request_failed(&request, now);
            self.counter.timers.set_sooner(&self.counter, now.boot_ns);
        }
        self.shared.tasks.fetch_sub(1, Ordering::AcqRel);
    }
}

/// A message with returns in flight.
struct OutgoingReturns(Arc<LimiterState>);

impl Drop for OutgoingReturns {
    fn drop(&mut self) {
        self.0.returning.fetch_sub(1, Ordering::AcqRel);
        let waits = !lock(&self.0.returns).is_empty();
        if waits {
            self.0.timers.woken.notify_one();
        }
    }
}
