//! Takes the quota that a call is charged, and settles each charge once.
//!
//! ```text
//! reserve ──► counter ──try_take──► bucket            the usual way: no lock, no wait
//!               └──► Holder::wait                     the only place where a request waits, for a bounded time
//! settle  ──► refund: within its window, once, at most refund_max  ·  in-flight permits are always released
//! run     ──► timers ──► Holder::poll ──► Handle       in the background: lease requests, returns, pushes, sessions
//! ```
//!
//! A counter is *active* (with a bucket and a holder) while it has quota or something to send. Then it is *idle*: a few
//! dozen bytes that are kept until the ledger has passed the counter's window.
//!
//! `tollgate wrap` has no ledger. Its limiter takes quota from a `directory` instead.

mod counter;
mod counter_file;
mod directory;
mod idle;
mod metrics;
mod rate;
mod reservation;
mod show;
mod spent;
mod state;
#[cfg(test)]
pub(crate) mod tests;
mod timers;
mod waiting;
mod work;

pub use cluster::handle::Error as DefineError;
pub use reservation::{Charged, Reservation};
pub use show::{Filter, FoundCounters, LimitState, SHOW_MAX};

use crate::{
    base::{clock, heap::rarely, metrics::Ledger},
    lock,
};
use cluster::handle::{Clock, Error, Handle};
use counter::{ChargeError, State};
use directory::DirectoryQuota;
use proto::{
    limit::{Charge, CounterKey, Kind, Limit, OnUnreachable},
    policy::{Code, Policy, Usage},
    time::Now,
};
use reservation::{HeldCharge, PartialReservation, Terms};
use state::LimiterState;
use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::{Instant, timeout};

const LOG: &str = "daemon::limiter";

/// Longest time for returning all quota at the end.
const CLOSE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Limiter {
    shared: Arc<LimiterState>,
    /// Takes the place of the ledger and of the counters in `shared`.
    directory: Option<Box<DirectoryQuota>>,
}

/// Why a call's charges could not be taken. All charges taken before were given back.
#[derive(Debug, PartialEq, Eq)]
pub struct ReserveError {
    /// Index of the refused charge in the caller's list. It is beyond the list if no single charge is the reason.
    pub index: usize,
    /// `limit`, `unreachable`, `overloaded` (too many counters) or `rule` (too many distinct keys).
    pub code: Code,
    pub remaining: u64,
    /// When a retry may succeed; `None`: never (amount over `max`), or not known (in flight).
    pub retry_after_ms: Option<u64>,
}

impl ReserveError {
    fn of(code: Code) -> Self {
        Self {
            index: usize::MAX,
            code,
            remaining: 0,
            retry_after_ms: None,
        }
    }
}

impl Limiter {
    /// `counters_max`: beyond it, calls that need another counter are refused as overloaded. `clock` is the gateway's.
    pub fn new(handle: Handle, counters_max: usize, clock: Clock) -> Self {
        Self {
            shared: Arc::new(LimiterState::new(handle, counters_max, clock)),
            directory: None,
        }
    }

    /// Counts the limits of one policy in a state directory. It needs no background work, and a runtime of one thread.
    pub fn in_directory(directory: PathBuf, policy: &Policy) -> Self {
        let handle = Handle::disconnected(crate::base::clock::now());
        Self {
            directory: Some(DirectoryQuota::new(directory, policy).into()),
            ..Self::new(handle, 0, Arc::new(crate::base::clock::now))
        }
    }

    /// Tells a limiter in a directory that this policy takes the place of the last one.
    pub fn follow_in_directory(&self, policy: &Policy) {
        if let Some(directory) = &self.directory {
            directory.follow(policy);
        }
    }

    /// Reports to these metrics from now on.
    pub fn count_in(&self, ledger: Arc<Ledger>) {
        self.shared.metrics.count_in(ledger);
    }

    /// Sets the longest time that a call waits for quota, for all its charges together.
    pub fn set_wait_max(&self, wait_max: Duration) {
        let wait_ns = u64::try_from(wait_max.as_nanos()).unwrap_or(u64::MAX);
        self.shared.wait_max_ns.store(wait_ns, Ordering::Release);
    }

    /// The background work: lease requests, returns and the leader's pushes. Must run as a task while the node serves;
    /// without it calls still get quota, but none is returned.
    pub fn run(&self) -> impl Future<Output = ()> + Send + use<> {
        let shared = self.shared.clone();
        async move {
            tokio::select! {
                () = shared.run() => {}
                () = shared.report_spent() => {}
            }
        }
    }

    /// Usage as this node knows it, without a request to the ledger.
    pub fn usage(&self) -> &dyn Usage {
        match &self.directory {
            Some(directory) => &**directory,
            None => self,
        }
    }

    /// Number of counters, active and idle.
    pub fn len(&self) -> usize {
        self.shared.counted.load(Ordering::Acquire)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Defines the limits of a view before the view is activated. Counters of unchanged limits are kept. When this
    /// returns, calls are admitted by the new `max` of each limit. On an error nothing has changed.
    pub async fn define<'a>(
        &self,
        limits: impl IntoIterator<Item = &'a Arc<Limit>>,
        now: Now,
    ) -> Result<(), Error> {
        self.shared.define(limits, now).await
    }

    /// Removes counters that are no longer needed; bounded work per call. To be called every few seconds.
    pub fn sweep(&self, now: Now) {
        self.shared.process_due(now);
        self.shared.sweep(now);
    }

    /// Returns all leased quota and ends the node's session, for a graceful stop. Calls that need quota are refused as
    /// unreachable from now on. Takes a few seconds at most.
    pub async fn close(&self, now: Now) {
        self.close_within(CLOSE, now).await;
    }

    async fn close_within(&self, patience: Duration, now: Now) {
        if timeout(patience, self.shared.close(now)).await.is_err() {
            tracing::warn!(
                target: LOG,
                "the session could not be closed in time: leased quota is lost until its windows end"
            );
        }
    }

    /// Takes all charges or none, in this order. Waits at most once, for a bounded time, and only if quota must be
    /// leased.
    ///
    /// Charges must have the narrowest scope first, as in [`proto::policy::Verdict::Admit`]. Then a call that is
    /// refused by its own limit never holds quota that others share.
    pub async fn reserve(
        &self,
        charges: &[Charge<'_>],
        now: Now,
    ) -> Result<Reservation, ReserveError> {
        if let Some(directory) = &self.directory {
            return directory.reserve(charges);
        }
        let mut taking = PartialReservation {
            tickets: Reservation::default(),
            now,
        };
        let mut since = None;
        for (index, charge) in charges.iter().enumerate() {
            match self.take(charge, now, &mut since).await {
                Ok(Some(held)) => taking.tickets.held.push(held),
                Ok(None) => {}
                Err(short) => {
                    return Err(ReserveError {
                        index,
                        code: short.code,
                        remaining: short.remaining,
                        retry_after_ms: short.retry_after_ms,
                    });
                }
            }
        }
        Ok(std::mem::take(&mut taking.tickets))
    }

    /// Takes one charge; `None` if there is nothing to take.
    async fn take(
        &self,
        charge: &Charge<'_>,
        now: Now,
        since: &mut Option<Instant>,
    ) -> Result<Option<HeldCharge>, ChargeError> {
        let shared = &self.shared;
        let limit = charge.limit;
        if charge.amount == 0 {
            return Ok(None);
        }
        if charge.amount > limit.max && !limit.counts_only {
            let remaining = if limit.kind == Kind::InFlight {
                limit.max
            } else {
                let at_ms = shared.handle.ledger_ms(now);
                limit.max.saturating_sub(shared.charged(charge.key, at_ms))
            };
            return Err(ChargeError::limit(remaining, None));
        }
        let counter = match shared.counter(charge, now) {
            Err(_) if limit.counts_only => return Ok(None),
            found => found?,
        };
        let rate = match (&counter.state, limit.kind) {
            (State::InFlight { .. }, Kind::InFlight) => {
                return counter
                    .acquire(charge.amount, limit)
                    .map(|permit| Some(HeldCharge::Permit(permit)));
            }
            (State::Rate(rate), Kind::Rate(_)) => rate,
            // Two limits have the same hash. A charge must never be skipped, so the call is refused.
            _ => return Err(ChargeError::UNREACHABLE),
        };
        let units = |counter, ticket| HeldCharge::Units {
            counter,
            limit: Terms::from(&**limit),
            ticket,
        };
        if let Some(ticket) = rate.bucket.try_take(charge.amount, now) {
            if rate.bucket.take_low() {
                counter.timers.set_sooner(&counter, now.boot_ns);
            }
            return Ok(Some(units(counter, ticket)));
        }
        let since = *since.get_or_insert_with(clock::tokio_instant);
        // Boxed, so that it does not enlarge the future of a call that finds quota.
        let wait = rarely(|| waiting::wait_for_quota(shared, &counter, rate, charge, since));
        let waited = wait.await;
        let short = match waited {
            Ok(ticket) => return Ok(Some(units(counter, ticket))),
            Err(short) => short,
        };
        if matches!(short.code, Code::Rule | Code::Overloaded) {
            // The counter may exist only because of a key that the caller invented.
            shared.deactivate(&counter, now);
        }
        if limit.counts_only {
            return Ok(None);
        }
        if short.code == Code::Unreachable && limit.on_unreachable == OnUnreachable::Allow {
            let outage = rate
                .take_outage(charge.amount, limit.max, &shared.handle, now)
                .ok_or(short);
            shared.metrics.unreachable(match outage {
                Ok(_) => "allowed",
                Err(_) => shared.why_unreachable(),
            });
            let outage = outage?;
            return Ok(Some(HeldCharge::Outage {
                counter: counter.clone(),
                limit: Terms::from(&**limit),
                outage,
            }));
        }
        if short.code == Code::Unreachable {
            shared.metrics.unreachable(shared.why_unreachable());
        }
        Err(short)
    }
}

impl Usage for Limiter {
    fn used(&self, _limit: &Limit, key: CounterKey, _unix_ms: u64) -> u64 {
        let now = (self.shared.clock)();
        self.shared.charged(key, self.shared.handle.ledger_ms(now))
    }

    fn known_refusal(
        &self,
        limit: &Limit,
        key: CounterKey,
        amount: u64,
        _unix_ms: u64,
    ) -> Option<Option<u64>> {
        if amount == 0 {
            return None;
        }
        if amount > limit.max {
            return Some(None);
        }
        let now = (self.shared.clock)();
        let at_ms = self.shared.handle.ledger_ms(now);
        let beyond = |used: u64| used.checked_add(amount).is_none_or(|sum| sum > limit.max);
        if limit.counts_only && limit.kind != Kind::InFlight {
            let (used, end_ms) = self.shared.usage_of(key, at_ms)?;
            return beyond(used).then(|| Some(end_ms.saturating_sub(at_ms).max(1)));
        }
        let counter = self.shared.counters.get(&key)?;
        match &counter.state {
            State::InFlight { current, .. } => {
                beyond(current.load(Ordering::Acquire)).then_some(None)
            }
            State::Rate(rate) => {
                let denial = rate.lock().holder.refusal(amount, now)?;
                Some(ChargeError::of(denial, at_ms).retry_after_ms)
            }
        }
    }
}
