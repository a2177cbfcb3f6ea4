//! The state shared by all parts of the limiter: counters, definitions and the node's session.

use super::{
    counter::{ChargeError, Counter, State},
    idle::{IdleCounter, IdleCounters},
    lock,
    metrics::LimiterMetrics,
    rate::{self, Rate},
    spent::Unreported,
    timers::Timers,
    work::IN_FLIGHT_CHECK_NS,
};
use crate::base::permit::{Permit, PermitsBy};
use cluster::handle::{Clock, Error, Handle};
use dashmap::{DashMap, mapref::entry::Entry};
use proto::{
    limit::{
        Charge, CounterKey, Identity, Kind, Limit,
        bucket::Bucket,
        lease::{Holder, LeaseReturn, Subject},
        ledger::{Definition, NodeSession},
    },
    policy::Code,
    time::Now,
};
use std::{
    collections::HashMap,
    hash::BuildHasher as _,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

/// Most groups that are remembered as full.
const FULL_MAX: usize = 4_096;
const FULL_NS: u64 = 5_000_000_000;

/// See [`super::Limiter`].
pub(super) struct LimiterState {
    pub(super) handle: Handle,
    pub(super) clock: Clock,
    pub(super) counters: DashMap<CounterKey, Arc<Counter>, foldhash::fast::RandomState>,
    /// Counters move between the two tables only under the lock of `counters`.
    pub(super) idle: IdleCounters,
    /// Number of counters in both tables.
    pub(super) counted: AtomicUsize,
    counters_max: usize,
    /// The same for each grant that began them, by the hash of its id, which takes less memory
    /// when each person has a counter. Two grants with one hash would only share their room.
    pub(super) shares: PermitsBy<u64>,
    pub(super) timers: Arc<Timers>,
    /// The session whose limits are defined; 0 if there is none.
    pub(super) session: AtomicU64,
    /// The same session, and the latest time of the ledger in its responses.
    pub(super) ledger_time: Mutex<(NodeSession, u64)>,
    /// Only one view is defined at a time.
    pub(super) defining: tokio::sync::Mutex<()>,
    pub(super) revision: AtomicU64,
    /// The limits of the active view.
    pub(super) definitions: Mutex<Arc<Vec<Definition>>>,
    /// Their `max`.
    pub(super) defined: Mutex<HashMap<Identity, u64>>,
    /// Returns to send; at most one per counter and half second.
    pub(super) returns: Mutex<Vec<(NodeSession, LeaseReturn)>>,
    /// Messages with returns in flight.
    pub(super) returning: AtomicUsize,
    pub(super) unreported: Mutex<Unreported>,
    pub(super) tasks: AtomicUsize,
    /// Groups without room for another key: how long this is assumed (boot clock), and the end of their window.
    full: Mutex<HashMap<CounterKey, (u64, u64)>>,
    pub(super) closed: AtomicBool,
    pub(super) wait_max_ns: AtomicU64,
    pub(super) metrics: LimiterMetrics,
    seeds: AtomicU64,
}

impl std::fmt::Debug for LimiterState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LimiterState")
            .field("counted", &self.counted)
            .finish_non_exhaustive()
    }
}

impl LimiterState {
    pub(super) fn new(handle: Handle, counters_max: usize, clock: Clock) -> Self {
        let seed = u64::from_le_bytes(crate::base::clock::random());
        Self {
            handle,
            clock,
            counters: DashMap::with_hasher(foldhash::fast::RandomState::default()),
            idle: IdleCounters::new(counters_max),
            counted: AtomicUsize::new(0),
            counters_max,
            shares: PermitsBy::default(),
            timers: Arc::default(),
            session: AtomicU64::new(0),
            ledger_time: Mutex::new((NodeSession(0), 0)),
            defining: tokio::sync::Mutex::default(),
            revision: AtomicU64::new(0),
            definitions: Mutex::default(),
            defined: Mutex::default(),
            returns: Mutex::default(),
            returning: AtomicUsize::new(0),
            unreported: Mutex::default(),
            tasks: AtomicUsize::new(0),
            full: Mutex::default(),
            closed: AtomicBool::new(false),
            wait_max_ns: AtomicU64::new(u64::MAX),
            metrics: LimiterMetrics::default(),
            seeds: AtomicU64::new(seed),
        }
    }

    /// The session whose limits are defined.
    pub(super) fn session(&self) -> Option<NodeSession> {
        let session = self.session.load(Ordering::Acquire);
        (session > 0).then_some(NodeSession(session))
    }

    /// How long a call waits for quota now.
    pub(super) fn patience(&self) -> Duration {
        Duration::from_nanos(self.handle.round_trip().wait_ns()).min(self.patience_max())
    }

    /// How long a call waits for quota at most, however slow commits are.
    pub(super) fn patience_max(&self) -> Duration {
        let wait_max_ns = self.wait_max_ns.load(Ordering::Acquire);
        Duration::from_nanos(wait_max_ns.min(proto::limit::lease::WAIT_MAX_NS))
    }

    /// Why no quota was available, for the metrics.
    pub(super) fn why_unreachable(&self) -> &'static str {
        match self.session() {
            _ if self.closed.load(Ordering::Acquire) => "stopping",
            None => "no_session",
            Some(_) => "no_answer",
        }
    }

    /// See [`super::Limiter::define`].
    pub(super) async fn define<'a>(
        self: &Arc<Self>,
        limits: impl IntoIterator<Item = &'a Arc<Limit>>,
        now: Now,
    ) -> Result<(), Error> {
        let definitions: Vec<Definition> = limits
            .into_iter()
            .filter_map(|limit| rate::definition(limit))
            .collect();
        let _defining = self.defining.lock().await;
        let revision = self.revision.fetch_add(1, Ordering::AcqRel) + 1;
        let session = self.handle.define(revision, &definitions).await?;
        let fresh: HashMap<Identity, u64> =
            definitions.iter().map(|d| (d.identity, d.max)).collect();
        *lock(&self.definitions) = Arc::new(definitions);
        let former = std::mem::replace(&mut *lock(&self.defined), fresh.clone());
        self.begin_session(session);
        let changed = |identity: &Identity| fresh.get(identity) != former.get(identity);
        // A limit that is new in this view may already have counters, from an earlier view.
        let touched: Vec<Arc<Counter>> = self
            .counters
            .iter()
            .filter(|counter| changed(&counter.limit.identity))
            .map(|counter| counter.value().clone())
            .collect();
        for counter in touched {
            if let Some(rate) = counter.as_rate() {
                let mut inner = rate.lock();
                inner.holder.recall(&rate.bucket, None, now);
                inner.holder.definition_changed();
                self.pump(&counter, rate, &mut inner, now);
            }
        }
        Ok(())
    }

    /// The counter of a charge, created on its first call.
    pub(super) fn counter(
        &self,
        charge: &Charge<'_>,
        now: Now,
    ) -> Result<Arc<Counter>, ChargeError> {
        if let Some(counter) = self.counters.get(&charge.key) {
            return Ok(counter.value().clone());
        }
        self.activate(charge.key, || {
            if let Some(short) = self.is_full(charge, now) {
                return Err(short);
            }
            let share = self.begin_counter(charge.grant)?;
            let timers = self.timers.clone();
            Ok(match charge.limit.kind {
                Kind::Rate(window) => {
                    let subject = rate::subject(charge, window);
                    let holder = Holder::new(subject, self.session(), self.seed());
                    Counter::rate(charge, share, Rate::new(Bucket::default(), holder), timers)
                }
                Kind::InFlight => Counter::in_flight(charge, share, timers),
            })
        })
    }

    /// The active counter; otherwise the idle one is activated, or a new one made.
    #[cold]
    fn activate(
        &self,
        key: CounterKey,
        make: impl FnOnce() -> Result<Counter, ChargeError>,
    ) -> Result<Arc<Counter>, ChargeError> {
        let counter = match self.counters.entry(key) {
            Entry::Occupied(known) => return Ok(known.get().clone()),
            Entry::Vacant(entry) => {
                let known = self.idle.take(key);
                let counter = match known.and_then(|(known, share)| self.restore(known, share)) {
                    Some(restored) => restored,
                    None => make()?,
                };
                entry.insert(Arc::new(counter)).value().clone()
            }
        };
        if let State::InFlight { .. } = &counter.state {
            self.timers.set_sooner(
                &counter,
                (self.clock)().boot_ns.saturating_add(IN_FLIGHT_CHECK_NS),
            );
        }
        // A session that began in the meantime did not find this counter in the table.
        if let (Some(rate), Some(session)) = (counter.as_rate(), self.session()) {
            rate.lock().holder.set_session(&rate.bucket, session);
        }
        Ok(counter)
    }

    /// Counts another counter, unless there is no room for it. The last quarter of the table is kept for grants that have less
    /// than a quarter of it: no grant can take the room of all others.
    fn begin_counter(&self, grant: &str) -> Result<Permit, ChargeError> {
        let quarter = self.counters_max / 4;
        let counted = self.counted.fetch_add(1, Ordering::AcqRel);
        let share_max = match counted < self.counters_max - quarter {
            true => usize::MAX,
            false => quarter,
        };
        let grant = self.counters.hasher().hash_one(grant);
        let share = self.shares.of(&grant).try_take(share_max);
        share
            .filter(|_| counted < self.counters_max)
            .ok_or_else(|| {
                self.counted.fetch_sub(1, Ordering::AcqRel);
                ChargeError::OVERLOADED
            })
    }

    fn restore(&self, known: IdleCounter, share: Permit) -> Option<Counter> {
        let Kind::Rate(window) = known.limit.kind else {
            return None;
        };
        let subject = Subject {
            identity: known.limit.identity,
            key: known.key,
            window,
            // Set by the next charge.
            group: None,
        };
        let bucket = Bucket::default();
        let end_ns = self.handle.boot_ns(known.totals.end_ms);
        let (session, seed) = (self.session(), self.seed());
        let holder = Holder::from_idle(subject, session, &bucket, (&known.totals, end_ns), seed);
        Some(Counter {
            key: known.key,
            limit: known.limit,
            names: known.names,
            share,
            state: State::Rate(Box::new(Rate::new(bucket, holder))),
            timers: self.timers.clone(),
            due_ns: AtomicU64::new(u64::MAX),
        })
    }

    /// Activates an idle counter.
    pub(super) fn reactivate(&self, key: CounterKey) {
        if self.idle.get(key).is_some() {
            // Must not create a new counter.
            let _ = self.activate(key, || Err(ChargeError::UNREACHABLE));
        }
    }

    fn seed(&self) -> u64 {
        self.seeds
            .fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed)
    }

    /// Units charged in the current window, as far as this node knows.
    pub(super) fn charged(&self, key: CounterKey, at_ms: u64) -> u64 {
        if let Some(counter) = self.counters.get(&key)
            && let State::InFlight { current, .. } = &counter.state
        {
            return current.load(Ordering::Acquire);
        }
        self.usage_of(key, at_ms).map_or(0, |usage| usage.0)
    }

    /// Units charged in the current window, and the window's end; `None` if this node knows nothing about it.
    pub(super) fn usage_of(&self, key: CounterKey, at_ms: u64) -> Option<(u64, u64)> {
        let counter = self.counters.get(&key).map(|found| found.value().clone());
        let (charged, end_ms) = match counter {
            Some(counter) => {
                let rate = counter.as_rate()?;
                let view = rate.lock().holder.view(&rate.bucket);
                (view.charged, view.end_ms)
            }
            None => {
                let rest = self.idle.get(key)?.totals;
                (rest.charged(), rest.end_ms)
            }
        };
        (at_ms < end_ms).then_some((charged, end_ms))
    }

    /// Remembers that the ledger has no room for another key of this limit.
    pub(super) fn remember_full(&self, charge: &Charge<'_>, end_ms: u64, now: Now) {
        let Some(group) = group(charge) else {
            return;
        };
        let mut full = lock(&self.full);
        if full.len() >= FULL_MAX {
            full.retain(|_, (until_ns, _)| now.boot_ns < *until_ns);
        }
        if full.len() < FULL_MAX {
            full.insert(group, (now.boot_ns.saturating_add(FULL_NS), end_ms));
        }
    }

    /// Whether the ledger is known to have no room for another key of this limit.
    fn is_full(&self, charge: &Charge<'_>, now: Now) -> Option<ChargeError> {
        let (until_ns, end_ms) = *lock(&self.full).get(&group(charge)?)?;
        let at_ms = self.handle.ledger_ms(now);
        (now.boot_ns < until_ns && at_ms < end_ms).then(|| ChargeError {
            code: Code::Rule,
            remaining: 0,
            retry_after_ms: Some(end_ms - at_ms),
        })
    }
}

fn group(charge: &Charge<'_>) -> Option<CounterKey> {
    let Kind::Rate(window) = charge.limit.kind else {
        return None;
    };
    Some(rate::subject(charge, window).group?.key)
}
