//! The state shared by all parts of the limiter: counters, definitions and the node's session.

use super::{
    counter::{ChargeError, Counter, CounterLabels, State},
    idle::{IdleCounter, IdleCounters},
    latest::KnownRests,
    lock,
    metrics::LimiterMetrics,
    outages::Outages,
    rate::{self, Rate},
    timers::Timers,
    work::IN_FLIGHT_CHECK_NS,
};
use cluster::handle::{Clock, Error, Handle};
use daemon_base::permit::{Permit, PermitsBy};
use dashmap::{DashMap, mapref::entry::Entry};
use proto::policy::Code;
use proto_ledger::{
    limit::{
        Charge, CounterKey, Identity, Kind, Limit,
        bucket::Bucket,
        lease::{Allowances, Holder, Outbox, REPORT_TICK_NS, WAIT_MAX_NS, next_tick_ns},
        ledger::{Definition, NodeSession},
    },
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
    /// Those of the same session. This is locked after a holder, never before one.
    pub(super) allowances: Mutex<Allowances>,
    /// There is something to do about allowances earlier than was planned.
    pub(super) allowances_changed: tokio::sync::Notify,
    /// A request for allowances has been answered, or has failed.
    pub(super) allowances_answered: tokio::sync::Notify,
    pub(super) outages: Outages,
    /// Only one view is defined at a time.
    pub(super) defining: tokio::sync::Mutex<()>,
    pub(super) revision: AtomicU64,
    /// The limits of the active view.
    pub(super) definitions: Mutex<Arc<Vec<Definition>>>,
    /// The same by their identities.
    pub(super) defined: Mutex<HashMap<Identity, Arc<Limit>>>,
    pub(super) outbox: Mutex<Outbox>,
    pub(super) rests: Mutex<KnownRests>,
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
        let seed = u64::from_le_bytes(daemon_base::clock::random());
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
            allowances: Mutex::default(),
            allowances_changed: tokio::sync::Notify::new(),
            allowances_answered: tokio::sync::Notify::new(),
            outages: Outages::default(),
            defining: tokio::sync::Mutex::default(),
            revision: AtomicU64::new(0),
            definitions: Mutex::default(),
            defined: Mutex::default(),
            outbox: Mutex::default(),
            rests: Mutex::default(),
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

    /// How long a call waits for quota at most.
    pub(super) fn patience(&self) -> Duration {
        Duration::from_nanos(self.wait_max_ns.load(Ordering::Acquire).min(WAIT_MAX_NS))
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
        let mut definitions = Vec::new();
        let mut fresh = HashMap::new();
        for limit in limits {
            if let Some(definition) = rate::definition(limit) {
                definitions.push(definition);
                fresh.insert(limit.identity, limit.clone());
            }
        }
        let _defining = self.defining.lock().await;
        let revision = self.revision.fetch_add(1, Ordering::AcqRel) + 1;
        let session = self.handle.define(revision, &definitions).await?;
        *lock(&self.definitions) = Arc::new(definitions);
        let former = std::mem::replace(&mut *lock(&self.defined), fresh.clone());
        let short = fresh.values().filter(|limit| limit.takes_allowances());
        lock(&self.allowances).define(short.filter_map(|limit| match limit.kind {
            Kind::Rate(window) => Some((limit.identity, window)),
            Kind::InFlight => None,
        }));
        self.begin_session(session);
        let terms = |limit: &Arc<Limit>| (limit.max, limit.has_key, limit.is_read);
        let is_changed = |identity: &&Identity| {
            fresh.get(identity).map(terms) != former.get(identity).map(terms)
        };
        // A limit that is new in this view may already have counters, from an earlier view.
        let changed = fresh.keys().chain(former.keys()).filter(is_changed);
        self.give_up_families(changed.copied(), now);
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
        self.activate(charge.key, Some(charge), now, || {
            if let Some(short) = self.is_full(charge, now) {
                return Err(short);
            }
            self.new_counter(charge.key, charge.limit, Some(charge))
        })
    }

    /// The counter of a recall. A node that has never seen it may have an allowance of it, and must
    /// remember that it has returned this.
    pub(super) fn recalled_counter(
        &self,
        key: CounterKey,
        identity: Option<Identity>,
        now: Now,
    ) -> Result<Arc<Counter>, ChargeError> {
        let limit = identity.and_then(|identity| lock(&self.defined).get(&identity).cloned());
        self.activate(key, None, now, || {
            self.new_counter(key, &limit.ok_or(ChargeError::UNREACHABLE)?, None)
        })
    }

    fn new_counter(
        &self,
        key: CounterKey,
        limit: &Arc<Limit>,
        charge: Option<&Charge<'_>>,
    ) -> Result<Counter, ChargeError> {
        let share = self.begin_counter(charge.map_or("", |charge| charge.grant))?;
        let state = self.new_state(key, limit);
        let names = charge.map(CounterLabels::of);
        let timers = self.timers.clone();
        Ok(Counter::new(
            key,
            limit.clone(),
            names,
            share,
            state,
            timers,
        ))
    }

    fn new_state(&self, key: CounterKey, limit: &Limit) -> State {
        match limit.kind {
            Kind::Rate(window) => {
                let subject = rate::subject_of(limit, key, window);
                let holder = Holder::new(subject, self.session(), self.seed());
                State::Rate(Box::new(Rate::new(Bucket::default(), holder)))
            }
            Kind::InFlight => State::InFlight {
                current: AtomicU64::new(0),
                max: AtomicU64::new(limit.max),
            },
        }
    }

    /// The active counter; otherwise the idle one is activated, or a new one made.
    #[cold]
    fn activate(
        &self,
        key: CounterKey,
        charge: Option<&Charge<'_>>,
        now: Now,
        make: impl FnOnce() -> Result<Counter, ChargeError>,
    ) -> Result<Arc<Counter>, ChargeError> {
        let counter = match self.counters.entry(key) {
            Entry::Occupied(known) => return Ok(known.get().clone()),
            Entry::Vacant(entry) => {
                let counter = match self.idle.take(key) {
                    Some((known, share)) => self.restore(known, share, charge, now),
                    None => make()?,
                };
                entry.insert(Arc::new(counter)).value().clone()
            }
        };
        let Some(rate) = counter.as_rate() else {
            let due_ns = (self.clock)().boot_ns.saturating_add(IN_FLIGHT_CHECK_NS);
            self.timers.set_sooner(&counter, due_ns);
            return Ok(counter);
        };
        // Calls that find kept quota in the bucket do not reach the holder, which must report them.
        (self.timers).set_sooner(&counter, next_tick_ns(now.boot_ns, REPORT_TICK_NS));
        // A session that began in the meantime did not find this counter in the table.
        if let Some(session) = self.session() {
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

    fn restore(
        &self,
        known: IdleCounter,
        share: Permit,
        charge: Option<&Charge<'_>>,
        now: Now,
    ) -> Counter {
        // The call knows the limit's present `max`.
        let limit = charge.map_or(known.limit, |charge| charge.limit.clone());
        let state = self.new_state(known.key, &limit);
        if let State::Rate(rate) = &state {
            let amount = charge.map_or(0, |charge| charge.amount);
            let holder = &mut rate.lock().holder;
            holder.resume(&rate.bucket, &known.totals, amount, now);
            if limit.is_rolling() {
                holder.seal(&rate.bucket, self.heard_ms(), now);
            }
        }
        let names = known.names.or_else(|| charge.map(CounterLabels::of));
        Counter::new(known.key, limit, names, share, state, self.timers.clone())
    }

    /// The active counters that `is_meant` selects. They are collected first, so that no part of the
    /// table is locked while they are processed.
    pub(super) fn active(&self, is_meant: impl Fn(&Counter) -> bool) -> Vec<Arc<Counter>> {
        let meant = self.counters.iter().filter(|counter| is_meant(counter));
        meant.map(|counter| counter.value().clone()).collect()
    }

    /// Updates a counter's holder, and carries out what follows. Messages wait in the outbox.
    pub(super) fn update(
        &self,
        counter: &Counter,
        now: Now,
        update: impl FnOnce(&mut Holder, &Bucket),
    ) {
        if let Some(rate) = counter.as_rate() {
            let mut inner = rate.lock();
            update(&mut inner.holder, &rate.bucket);
            self.pump(counter, rate, &mut inner, now);
        }
    }

    /// The same for a key, if its counter is active.
    pub(super) fn update_active(
        &self,
        key: CounterKey,
        now: Now,
        update: impl FnOnce(&mut Holder, &Bucket),
    ) {
        if let Some(counter) = self.active_counter(key) {
            self.update(&counter, now, update);
        }
    }

    pub(super) fn active_counter(&self, key: CounterKey) -> Option<Arc<Counter>> {
        self.counters.get(&key).map(|found| found.value().clone())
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
        let (charged, end_ms) = match self.active_counter(key) {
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
            ..ChargeError::limit(0, Some(end_ms - at_ms))
        })
    }
}

fn group(charge: &Charge<'_>) -> Option<CounterKey> {
    let Kind::Rate(window) = charge.limit.kind else {
        return None;
    };
    Some(rate::subject(charge, window).group?.key)
}
