//! Takes the quota that a call is charged, and settles each charge once.
//!
//! ```text
//! reserve ──► counter ──try_take──► bucket            the usual way: no lock, no wait
//!               └──► the node's allowance             in a short window: no wait
//!               └──► Holder::wait                     the only place where a request waits, for a bounded time
//! settle  ──► refund: within its window, once, at most refund_max  ·  in-flight permits are always released
//! run     ──► timers ──► Holder::poll ──► outbox      in the background: refills and balances
//! ```
//!
//! A counter is *active* (with a bucket and a holder) while it is called or has something to send.
//! Then it is *idle*: a few dozen bytes, with the quota that the node keeps, which stay until the
//! ledger has passed the counter's window.
//!
//! `tollgate wrap` has no ledger. Its limiter takes quota from a `directory` instead.

mod allowances;
mod counter;
mod counter_file;
mod directory;
mod idle;
mod latest;
mod metrics;
mod outages;
mod outbox;
mod rate;
mod recalls;
mod reported;
mod reservation;
mod show;
mod state;
mod taking;
#[cfg(test)]
pub(crate) mod tests;
mod timers;
mod turns;
mod waiting;
mod work;

pub use cluster::handle::Error as DefineError;
pub use counter_file::StoredCount;
pub use reported::ReportedCallId;
pub use reservation::{Charged, Reservation};
pub use show::{Filter, FoundCounters, LimitState, SHOW_MAX};
pub use turns::Turn;

use cluster::handle::{Clock, Error, Handle};
use counter::{ChargeError, State, UNREACHABLE_RETRY_MS};
use daemon_base::{heap::rarely, lock, metrics::Ledger};
use directory::DirectoryQuota;
use proto::policy::{Code, Policy, Usage};
use proto_ledger::{
    limit::{Charge, CounterKey, Kind, Limit},
    time::Now,
};
use reservation::PartialReservation;
use state::LimiterState;
use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use turns::Turns;

/// How long a node that stops waits for the ledger to confirm another return.
const CLOSE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Limiter {
    shared: Arc<LimiterState>,
    /// Takes the place of the ledger and of the counters in `shared`.
    directory: Option<Box<DirectoryQuota>>,
    pub(crate) turns: Turns,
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
    pub unspent: Unspent,
    /// The smaller `max` of another node, if that has applied in place of the charge's own.
    pub max: Option<u64>,
}

/// Quota that a refused call could not get although no call is known to have spent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unspent {
    None,
    /// Another node may have enough, and has not returned it in time.
    Held,
    /// This many units were lost with nodes that have ended.
    Lost(u64),
}

impl ReserveError {
    fn at(index: usize, short: ChargeError) -> Self {
        Self {
            index,
            code: short.code,
            remaining: short.remaining,
            retry_after_ms: short.retry_after_ms,
            unspent: short.unspent,
            max: short.max,
        }
    }

    /// Earlier calls wait for the counter of this charge. When it has room is not known, but it will.
    pub(crate) fn behind(index: usize) -> Self {
        Self {
            index,
            retry_after_ms: Some(UNREACHABLE_RETRY_MS),
            ..Self::of(Code::Limit)
        }
    }

    fn of(code: Code) -> Self {
        Self {
            index: usize::MAX,
            code,
            remaining: 0,
            retry_after_ms: None,
            unspent: Unspent::None,
            max: None,
        }
    }
}

impl Limiter {
    /// `counters_max`: beyond it, calls that need another counter are refused as overloaded. `clock` is the gateway's.
    pub fn new(handle: Handle, counters_max: usize, clock: Clock) -> Self {
        Self {
            shared: Arc::new(LimiterState::new(handle, counters_max, clock)),
            directory: None,
            turns: Turns::default(),
        }
    }

    /// Counts the limits of one policy in a state directory. It needs no background work, and a runtime of one thread.
    pub fn in_directory(directory: PathBuf, policy: &Policy) -> Self {
        let handle = Handle::disconnected(daemon_base::clock::now());
        Self {
            directory: Some(DirectoryQuota::new(directory, policy).into()),
            ..Self::new(handle, 0, Arc::new(daemon_base::clock::now))
        }
    }

    /// Has a limiter in a directory count its one call among those of a client's session.
    pub(crate) fn count_in_flight_as(&mut self, call: ReportedCallId) {
        if let Some(directory) = &mut self.directory {
            directory.reported = Some(call);
        }
    }

    /// Tells a limiter in a directory that this policy takes the place of the last one.
    pub fn follow_in_directory(&self, policy: &Policy) {
        if let Some(directory) = &self.directory {
            directory.follow(policy);
        }
    }

    /// Keeps in this data directory what `on_unreachable: allow` admits.
    pub fn keep_outages_in(&self, data_dir: &Path) -> io::Result<()> {
        self.shared.outages.keep_in(data_dir)
    }

    /// The calls in flight that this process counts under a key.
    pub(crate) fn in_flight(&self, key: CounterKey) -> u64 {
        match &self.directory {
            Some(directory) => directory.in_flight(key),
            None => self.shared.charged(key, 0),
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

    /// The background work: refills, balances, allowances and the leader's pushes. Must run as a
    /// task while the node serves; without it calls still get quota, but none is returned.
    pub fn run(&self) -> impl Future<Output = ()> + Send + use<> {
        let shared = self.shared.clone();
        async move {
            tokio::select! {
                () = shared.run() => {}
                () = shared.keep_allowances() => {}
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

    /// Tells the ledger now what this node has spent, so that a read that follows shows it.
    pub async fn report_now(&self) {
        self.shared.report_now().await;
    }

    /// Returns all leased quota and ends the node's session, for a graceful stop. Calls that need quota are refused as
    /// unreachable from now on. It goes on for as long as the ledger confirms returns.
    pub async fn close(&self, now: Now) {
        self.shared.close(CLOSE, now).await;
    }

    /// Requests the leases for which these charges would wait. Nothing is taken.
    pub(crate) fn request_ahead(&self, charges: &[Charge<'_>], now: Now) {
        if self.directory.is_none() && !self.shared.closed.load(Ordering::Acquire) {
            for charge in charges {
                waiting::request_ahead(&self.shared, charge, now);
            }
        }
    }

    /// Takes all charges or none, in this order. Waits at most once, for a bounded time, and only if quota must be
    /// leased.
    ///
    /// Charges must have the narrowest scope first, as in [`proto::policy::Verdict::Admit`]. Then a call that is
    /// refused by its own limit never holds quota that others share.
    ///
    /// A rolling limit in shadow mode refuses too. The caller then reserves again without it.
    pub async fn reserve(
        &self,
        charges: &[Charge<'_>],
        now: Now,
    ) -> Result<Reservation, ReserveError> {
        if let Some(directory) = &self.directory {
            return directory.reserve(charges);
        }
        // The block and the box keep the tickets out of the future of a call that finds quota.
        let rest = {
            let mut taking = PartialReservation {
                tickets: Reservation::default(),
                now,
            };
            match self.shared.take_at_once(charges, 0, &mut taking) {
                Ok(()) => return Ok(std::mem::take(&mut taking.tickets)),
                Err(stopped) => rarely(|| self.shared.take_rest(charges, stopped, taking)),
            }
        };
        rest.await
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
        if !limit.is_bounded_by_ledger() && limit.kind != Kind::InFlight {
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
                let short = ChargeError::of(denial, at_ms);
                // Any other denial has words of its own, which `reserve` finds.
                (short.unspent == Unspent::None).then_some(short.retry_after_ms)
            }
        }
    }
}
