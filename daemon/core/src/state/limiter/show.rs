//! Shows counters to operators, in bounded numbers.

use super::{
    Limiter,
    counter::{Counter, CounterLabels, State},
    idle::IdleCounter,
    lock,
    state::LimiterState,
};
use proto_ledger::{
    limit::{CounterKey, Identity, Kind, Limit, Scale, Scope, lease::CounterView},
    time::Now,
};
use std::{cmp::Reverse, collections::BinaryHeap, sync::Arc, sync::atomic::Ordering};

/// Most counters in one response.
pub const SHOW_MAX: usize = 1_000;

/// Selects counters. Every field that is set must match.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub identity: Option<Identity>,
    /// Part of the label, the scope's value or the key.
    pub text: Option<String>,
    /// Sort by usage, the fullest first; otherwise by label, scope value and key.
    pub fullest: bool,
    /// At most this many, and never more than [`SHOW_MAX`].
    pub most: Option<usize>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundCounters {
    pub states: Vec<LimitState>,
    /// How many counters matched before the bound was applied.
    pub total: usize,
}

/// A counter in its current window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitState {
    pub key: CounterKey,
    /// `server/policy/tool/counter`.
    pub label: Arc<str>,
    pub identity: Identity,
    /// JSON Pointer of the rule.
    pub rule: Arc<str>,
    /// What is counted, and in which windows.
    pub kind: Kind,
    pub scope: Scope,
    /// Grant id, session id, server name or `*`; at most 128 bytes.
    pub scope_value: Arc<str>,
    /// The `key` value, if the limit has one; at most 128 bytes.
    pub key_text: Option<Arc<str>>,
    /// The window's id; `None` for a limit on calls in flight.
    pub window: Option<u64>,
    /// The window's end, milliseconds since 1970; `None` for a limit on calls in flight.
    pub window_end_ms: Option<u64>,
    /// Milliseconds until the window's end; `None` for a limit on calls in flight.
    pub ends_in_ms: Option<u64>,
    /// The fixed-point scale of the following numbers.
    pub scale: Scale,
    /// Units that may be charged in the window, or calls in flight; `None` if the limit only counts.
    pub max: Option<u64>,
    /// Units charged in the window, minus refunds.
    pub charged: u64,
    /// Calls in flight, for a limit on them.
    pub in_flight: u64,
    /// Units refunded in the window on this node, as far as they count towards `refund_max`.
    pub refunded: u64,
}

impl LimitState {
    /// Units charged, or calls in flight.
    pub fn used(&self) -> u64 {
        self.charged.max(self.in_flight)
    }
    /// Usage in tenths of a percent of `max`; over 1,000 after `max` was lowered, 0 without a `max`.
    pub fn used_permille(&self) -> u64 {
        let Some(max) = self.max else {
            return 0;
        };
        let permille = u128::from(self.used()) * 1_000 / u128::from(max.max(1));
        u64::try_from(permille).unwrap_or(u64::MAX)
    }
}

/// Sorts counters. Only those that will be shown are kept.
struct Ranked {
    fullness: Reverse<u64>,
    state: LimitState,
}

impl Limiter {
    /// Counters in their current window, sorted by label, scope value and key.
    pub fn show(&self, filter: &Filter, now: Now) -> Vec<LimitState> {
        self.find(filter, now).states
    }

    /// The fullest counters, the fullest first; at most [`SHOW_MAX`].
    pub fn top(&self, n: usize, now: Now) -> Vec<LimitState> {
        let filter = Filter {
            fullest: true,
            most: Some(n),
            ..Filter::default()
        };
        self.show(&filter, now)
    }

    /// One counter, if this node has served it. Its window is empty if it is over.
    pub fn named(&self, key: CounterKey, now: Now) -> Option<LimitState> {
        let at_ms = self.shared.handle.ledger_ms(now);
        if let Some(counter) = self.shared.counters.get(&key) {
            let counter = counter.value();
            let names = counter.names()?;
            let shown = self.shared.shown(counter, at_ms);
            return Some(shown.unwrap_or_else(|| LimitState::of(key, &counter.limit, names)));
        }
        let known = self.shared.idle.get(key)?;
        let names = known.names.as_ref()?;
        let shown = self.shared.idle_shown(&known, at_ms);
        Some(shown.unwrap_or_else(|| LimitState::of(key, &known.limit, names)))
    }

    /// Counters in their current window, and how many there are. Visits all counters; only for operators' requests.
    pub fn find(&self, filter: &Filter, now: Now) -> FoundCounters {
        let shared = &self.shared;
        let at_ms = shared.handle.ledger_ms(now);
        let mut first = TopCounters::new(filter);
        for counter in shared.counters.iter() {
            if (counter.names()).is_some_and(|names| filter.fits(&counter.limit, names)) {
                first.push(shared.shown(&counter, at_ms));
            }
        }
        shared.idle.for_each(|known| {
            if (known.names.as_ref()).is_some_and(|names| filter.fits(&known.limit, names)) {
                first.push(shared.idle_shown(&known, at_ms));
            }
        });
        let states = first.heap.into_sorted_vec();
        FoundCounters {
            states: states.into_iter().map(|ranked| ranked.state).collect(),
            total: first.total,
        }
    }
}

/// Keeps the first counters in the requested order.
struct TopCounters {
    heap: BinaryHeap<Ranked>,
    most: usize,
    fullest: bool,
    total: usize,
}

impl TopCounters {
    fn new(filter: &Filter) -> Self {
        let most = filter.most.unwrap_or(SHOW_MAX).min(SHOW_MAX);
        Self {
            heap: BinaryHeap::with_capacity(most + 1),
            most,
            fullest: filter.fullest,
            total: 0,
        }
    }

    fn push(&mut self, state: Option<LimitState>) {
        let Some(state) = state else {
            return;
        };
        self.total += 1;
        let rank = if self.fullest {
            state.used_permille()
        } else {
            0
        };
        self.heap.push(Ranked {
            fullness: Reverse(rank),
            state,
        });
        if self.heap.len() > self.most {
            self.heap.pop();
        }
    }
}

impl Ranked {
    fn order(&self) -> (Reverse<u64>, &str, &str, Option<&str>) {
        let state = &self.state;
        let key = state.key_text.as_deref();
        (self.fullness, &state.label, &state.scope_value, key)
    }
}
impl Ord for Ranked {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.order().cmp(&other.order())
    }
}
impl PartialOrd for Ranked {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl PartialEq for Ranked {
    fn eq(&self, other: &Self) -> bool {
        self.order() == other.order()
    }
}
impl Eq for Ranked {}

impl Filter {
    fn fits(&self, limit: &Limit, names: &CounterLabels) -> bool {
        let named = |text: &str| {
            limit.label.contains(text)
                || names.scope().contains(text)
                || names.key().is_some_and(|key| key.contains(text))
        };
        self.identity
            .is_none_or(|identity| limit.identity == identity)
            && self.text.as_deref().is_none_or(named)
    }
}

impl LimitState {
    fn of(key: CounterKey, limit: &Limit, names: &CounterLabels) -> Self {
        Self {
            key,
            label: limit.label.clone(),
            identity: limit.identity,
            rule: limit.rule.clone(),
            kind: limit.kind,
            scope: limit.scope,
            scope_value: names.scope().into(),
            key_text: names.key().map(Into::into),
            window: None,
            window_end_ms: None,
            ends_in_ms: None,
            scale: limit.scale,
            max: None,
            charged: 0,
            in_flight: 0,
            refunded: 0,
        }
    }

    /// `None` if the window is over.
    fn in_window(mut self, view: &CounterView, max: Option<u64>, at_ms: u64) -> Option<Self> {
        if at_ms >= view.end_ms {
            return None;
        }
        self.window = Some(view.window);
        self.window_end_ms = Some(view.end_ms);
        self.ends_in_ms = Some(view.end_ms - at_ms);
        self.charged = view.charged;
        self.refunded = view.refunded;
        self.max = max;
        Some(self)
    }
}

impl LimiterState {
    fn shown(&self, counter: &Counter, at_ms: u64) -> Option<LimitState> {
        let mut shown = LimitState::of(counter.key, &counter.limit, counter.names()?);
        match &counter.state {
            State::InFlight { current, max } => {
                shown.in_flight = current.load(Ordering::Acquire);
                shown.max = Some(max.load(Ordering::Relaxed));
                Some(shown)
            }
            State::Rate(rate) => {
                let view = rate.lock().holder.view(&rate.bucket);
                shown.in_window(&view, self.max(&counter.limit), at_ms)
            }
        }
    }

    fn idle_shown(&self, known: &IdleCounter, at_ms: u64) -> Option<LimitState> {
        let view = CounterView {
            window: known.totals.window,
            end_ms: known.totals.end_ms,
            charged: known.totals.charged(),
            refunded: known.totals.refunded,
        };
        let shown = LimitState::of(known.key, &known.limit, known.names.as_ref()?);
        shown.in_window(&view, self.max(&known.limit), at_ms)
    }

    /// The current `max`, or the last known one; `None` if the limit only counts.
    fn max(&self, limit: &Limit) -> Option<u64> {
        let defined = lock(&self.defined)
            .get(&limit.identity)
            .map(|defined| defined.max);
        (!limit.counts_only).then_some(defined.unwrap_or(limit.max))
    }
}
