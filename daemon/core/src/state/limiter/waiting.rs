//! The only place where a request waits for quota, once and for a bounded time.

use super::{
    counter::{ChargeError, Counter},
    lock,
    rate::{self, Inner, Rate, WaitResult},
    state::LimiterState,
};
use daemon_base::clock;
use proto_ledger::{
    limit::{
        Charge, Kind,
        bucket::Ticket,
        identity::counter_key,
        lease::{QuotaDenial, Wait, WaitingCall},
        ledger::{CHECKED_RULES, Group},
    },
    time::Now,
};
use std::sync::{Arc, atomic::Ordering};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

/// The slow path: takes quota that the holder has or an allowance gives, or waits for a lease. The call has waited
/// `since` then, perhaps for another limit.
pub(super) async fn wait_for_quota(
    shared: &Arc<LimiterState>,
    counter: &Arc<Counter>,
    rate: &Rate,
    charge: &Charge<'_>,
    since: Instant,
) -> Result<Ticket, ChargeError> {
    if shared.closed.load(Ordering::Acquire) {
        return Err(ChargeError::UNREACHABLE);
    }
    let mut now = (shared.clock)();
    let begun = clock::tokio_instant();
    let mut has_waited = false;
    if let Kind::Rate(window) = charge.limit.kind
        && charge.limit.takes_allowances()
        && shared
            .await_allowance(&rate::subject(charge, window), now)
            .await
    {
        has_waited = true;
        now = (shared.clock)();
    }
    let latest = since + shared.patience();
    if !is_leasable(shared, charge) {
        let switched = timeout_at(latest, shared.handle.wait_for_rules(CHECKED_RULES)).await;
        switched.map_err(|_| ChargeError::UNREACHABLE)?;
        now = (shared.clock)();
    }
    let mut waiting = match begin(shared, counter, rate, charge, (latest, now)) {
        Ok(ticket) => {
            if has_waited {
                shared.metrics.waited(clock::since(begun));
            }
            return Ok(ticket);
        }
        Err(NotAdmitted::Denied(denial)) => return Err(denied(shared, charge, denial)),
        Err(NotAdmitted::Waits(waiting)) => waiting,
    };
    let result = timeout_at(latest, &mut waiting.reply).await;
    shared.metrics.waited(clock::since(begun));
    match result {
        Ok(Ok(Ok(ticket))) => Ok(ticket),
        Ok(Ok(Err(denial))) => Err(denied(shared, charge, denial)),
        // The time is up or the holder is gone. A result sent in the last moment still counts.
        _ => match waiting.cancel() {
            Ok(ticket) => Ok(ticket),
            Err(denial) => Err(denied(shared, charge, denial)),
        },
    }
}

/// A ledger of earlier rules would lease a variant of a limit without moving what was spent before
/// into its counter, and that could then be spent again.
fn is_leasable(shared: &LimiterState, charge: &Charge<'_>) -> bool {
    charge.limit.variant.is_none() || shared.handle.has_rules(CHECKED_RULES)
}

/// Begins a wait and leaves it at once. The holder keeps such a lease for the call's next try.
pub(super) fn request_ahead(shared: &Arc<LimiterState>, charge: &Charge<'_>, now: Now) {
    let limit = charge.limit;
    let Kind::Rate(window) = limit.kind else {
        return;
    };
    let has_allowance = limit.takes_allowances()
        && ((shared.allowance(&rate::subject(charge, window), now)).is_some()
            || lock(&shared.allowances).is_expected(limit.identity, shared.handle.ledger_ms(now)));
    // A call that is denied after all must not use up a place among the values of a key.
    if has_allowance || limit.has_key || !(1..=limit.max).contains(&charge.amount) {
        return;
    }
    let latest = clock::tokio_instant() + shared.patience();
    if is_leasable(shared, charge)
        && let Ok(counter) = shared.counter(charge, now)
        && let Some(rate) = counter.as_rate()
        && (rate.bucket.remaining() < charge.amount
            || rate.bucket.span().deadline_ns <= now.boot_ns)
        && let Ok(ticket) = begin(shared, &counter, rate, charge, (latest, now))
    {
        let mut inner = rate.lock();
        inner.holder.roll_back(&rate.bucket, ticket, now);
        counter.schedule_return(rate, &inner);
    }
}

/// Takes a charge from the node's allowance. That is how most counters begin, so it is tried before
/// a wait is set up.
#[cold]
pub(super) fn take_from_allowance(
    shared: &Arc<LimiterState>,
    counter: &Counter,
    rate: &Rate,
    charge: &Charge<'_>,
    now: Now,
) -> Option<Ticket> {
    if !charge.limit.takes_allowances() || shared.closed.load(Ordering::Acquire) {
        return None;
    }
    let mut inner = rate.lock();
    prepare(shared, counter, rate, &mut inner, charge, now);
    let ticket = rate.bucket.try_take(charge.amount, now);
    let has_message = shared.pump(counter, rate, &mut inner, now);
    drop(inner);
    if has_message {
        shared.send_outbox();
    }
    ticket
}

/// Tells a holder what a call says of its counter, and gives it the node's allowance.
fn prepare(
    shared: &LimiterState,
    counter: &Counter,
    rate: &Rate,
    inner: &mut Inner,
    charge: &Charge<'_>,
    now: Now,
) {
    counter.name_after(charge);
    let Kind::Rate(window) = charge.limit.kind else {
        return;
    };
    let mut subject = rate::subject(charge, window);
    if let Some(variant) = charge.limit.variant {
        let secret = shared.handle.secret();
        subject.group = Some(Group {
            key: counter_key(&secret, variant.takes_over, charge.scope_value, None),
            keys_max: Group::TAKEN_OVER,
        });
    }
    if inner.holder.subject().identity != subject.identity {
        // Quota and refusals of another variant of the limit were given under another `max`.
        inner.holder.recall(&rate.bucket, None, now);
        inner.holder.definition_changed();
    }
    inner.holder.set_subject(subject);
    if charge.limit.takes_allowances()
        && let Some(allowance) = shared.allowance(&subject, now)
    {
        (inner.holder).adopt_allowance(&rate.bucket, &allowance, charge.amount, now);
    }
}

enum NotAdmitted {
    Denied(QuotaDenial),
    Waits(Waiting),
}

fn begin(
    shared: &Arc<LimiterState>,
    counter: &Arc<Counter>,
    rate: &Rate,
    charge: &Charge<'_>,
    (until, now): (Instant, Now),
) -> Result<Ticket, NotAdmitted> {
    let left = until.saturating_duration_since(clock::tokio_instant());
    let until_ns = now.boot_ns.saturating_add(left.as_nanos() as u64);
    let round_trip = shared.handle.round_trip();
    let mut inner = rate.lock();
    inner.holder.set_round_trip(round_trip);
    prepare(shared, counter, rate, &mut inner, charge, now);
    let started = match inner
        .holder
        .wait(&rate.bucket, charge.amount, until_ns, now)
    {
        Wait::Admitted(ticket) => Ok(ticket),
        Wait::Denied(denial) => Err(NotAdmitted::Denied(denial)),
        Wait::Pending(call) => {
            let (sender, reply) = oneshot::channel();
            inner.calls.push((call, sender));
            Err(NotAdmitted::Waits(Waiting {
                counter: counter.clone(),
                call,
                reply,
                clock: shared.clock.clone(),
            }))
        }
    };
    let has_message = shared.pump(counter, rate, &mut inner, now);
    drop(inner);
    if has_message {
        shared.send_outbox();
    }
    started
}

fn denied(shared: &LimiterState, charge: &Charge<'_>, denial: QuotaDenial) -> ChargeError {
    let now = (shared.clock)();
    if let QuotaDenial::Keys { end_ms } = denial {
        shared.remember_full(charge, end_ms, now);
    }
    ChargeError::of(denial, shared.handle.ledger_ms(now))
}

/// A waiting call. Dropping it cancels the wait and gives back what was granted.
struct Waiting {
    counter: Arc<Counter>,
    call: WaitingCall,
    reply: oneshot::Receiver<WaitResult>,
    clock: cluster::handle::Clock,
}

impl Waiting {
    /// Ends the wait. Returns the result if there was one in the meantime, or why there is no quota.
    fn cancel(&mut self) -> WaitResult {
        let Some(rate) = self.counter.as_rate() else {
            return Err(QuotaDenial::Unreachable);
        };
        let now = (self.clock)();
        let mut inner = rate.lock();
        inner.calls.retain(|(call, _)| *call != self.call);
        // Under the lock no further result can arrive.
        if let Ok(result) = self.reply.try_recv() {
            return result;
        }
        let refused = inner.holder.cancel(&rate.bucket, self.call, now);
        Err(refused.unwrap_or(QuotaDenial::Unreachable))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if let Ok(ticket) = self.cancel()
            && let Some(rate) = self.counter.as_rate()
        {
            let now = (self.clock)();
            let mut inner = rate.lock();
            inner.holder.roll_back(&rate.bucket, ticket, now);
            self.counter.schedule_return(rate, &inner);
        }
    }
}
