//! One counter of this node.

use super::{
    Unspent,
    rate::{Inner, Rate},
    timers::Timers,
};
use daemon_base::permit::Permit;
use proto::policy::Code;
use proto_ledger::limit::{Charge, CounterKey, Kind, Limit, lease::QuotaDenial};
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering},
};

/// Most bytes of a scope's or key's value that are kept for display.
const NAME_BYTES_MAX: usize = 128;
/// Hint for a retry when no quota was available.
pub(super) const UNREACHABLE_RETRY_MS: u64 = proto_ledger::limit::lease::RETRY_MS;

/// [`super::ReserveError`] without the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChargeError {
    pub code: Code,
    pub remaining: u64,
    pub retry_after_ms: Option<u64>,
    pub unspent: Unspent,
    pub max: Option<u64>,
}

impl ChargeError {
    /// No quota was available.
    pub(super) const UNREACHABLE: ChargeError = ChargeError {
        code: Code::Unreachable,
        unspent: Unspent::None,
        max: None,
        remaining: 0,
        retry_after_ms: Some(UNREACHABLE_RETRY_MS),
    };
    /// A table of counters is full.
    pub(super) const OVERLOADED: ChargeError = ChargeError {
        code: Code::Overloaded,
        unspent: Unspent::None,
        max: None,
        remaining: 0,
        retry_after_ms: Some(UNREACHABLE_RETRY_MS),
    };
    /// Waiting does not help, or the time is not known.
    pub(super) fn limit(remaining: u64, retry_after_ms: Option<u64>) -> Self {
        ChargeError {
            code: Code::Limit,
            remaining,
            retry_after_ms,
            unspent: Unspent::None,
            max: None,
        }
    }
    /// Converts a denial of the lease protocol, at this time of the ledger.
    pub(super) fn of(denial: QuotaDenial, at_ms: u64) -> Self {
        let retry_ms = |end_ms: u64| Some(end_ms.saturating_sub(at_ms).max(1));
        match denial {
            QuotaDenial::Limit {
                remaining,
                lost,
                max,
                end_ms,
            } => Self {
                max,
                unspent: if lost > 0 {
                    Unspent::Lost(lost)
                } else {
                    Unspent::None
                },
                ..Self::limit(remaining, retry_ms(end_ms))
            },
            QuotaDenial::Held => Self {
                unspent: Unspent::Held,
                ..Self::UNREACHABLE
            },
            QuotaDenial::Keys { end_ms } => Self {
                code: Code::Rule,
                ..Self::limit(0, retry_ms(end_ms))
            },
            QuotaDenial::Full => Self::OVERLOADED,
            QuotaDenial::Unreachable => Self::UNREACHABLE,
        }
    }
}

#[derive(Debug)]
pub(super) struct Counter {
    pub key: CounterKey,
    /// The limit at the first charge, for names and identity. The current `max` is in the table of definitions.
    pub limit: Arc<Limit>,
    /// Unknown until the first call, if a recall has made the counter.
    names: OnceLock<CounterLabels>,
    /// Of the grant that began it.
    pub share: Permit,
    pub state: State,
    pub timers: Arc<Timers>,
    /// When it is processed next, boot clock. Written only under the lock of the timers.
    pub due_ns: AtomicU64,
}

#[derive(Debug)]
pub(super) enum State {
    Rate(Box<Rate>),
    /// Calls in flight, and the last known `max`.
    InFlight {
        current: AtomicU64,
        max: AtomicU64,
    },
}

impl Counter {
    pub(super) fn new(
        key: CounterKey,
        limit: Arc<Limit>,
        names: Option<CounterLabels>,
        share: Permit,
        state: State,
        timers: Arc<Timers>,
    ) -> Self {
        Self {
            key,
            limit,
            names: names.map(OnceLock::from).unwrap_or_default(),
            share,
            state,
            timers,
            due_ns: AtomicU64::new(u64::MAX),
        }
    }

    pub(super) fn names(&self) -> Option<&CounterLabels> {
        self.names.get()
    }

    /// Names the counter after a call, unless it has names.
    pub(super) fn name_after(&self, charge: &Charge<'_>) {
        self.names.get_or_init(|| CounterLabels::of(charge));
    }

    /// The state of a counter of amounts in windows.
    pub(super) fn as_rate(&self) -> Option<&Rate> {
        match &self.state {
            State::Rate(rate) if matches!(self.limit.kind, Kind::Rate(_)) => Some(rate),
            _ => None,
        }
    }

    /// Units went back into the bucket. Schedules their return, in case they may not stay.
    pub(super) fn schedule_return(&self, rate: &Rate, inner: &Inner) {
        if let Some(due_ns) = inner.holder.due_ns(&rate.bucket) {
            self.timers.set_sooner(self, due_ns);
        }
    }

    /// Takes a permit, or returns how many are left.
    pub(super) fn acquire(
        self: &Arc<Self>,
        amount: u64,
        limit: &Limit,
    ) -> Result<CounterPermit, ChargeError> {
        let State::InFlight { current, max } = &self.state else {
            return Err(ChargeError::UNREACHABLE);
        };
        max.store(limit.max, Ordering::Relaxed);
        let bound = if limit.counts_only {
            u64::MAX
        } else {
            limit.max
        };
        current
            .try_update(Ordering::AcqRel, Ordering::Acquire, |current| {
                current.checked_add(amount).filter(|sum| *sum <= bound)
            })
            .map_err(|current| ChargeError::limit(bound.saturating_sub(current), None))?;
        Ok(CounterPermit {
            counter: self.clone(),
            amount,
        })
    }
}

/// The values of scope and key, shortened for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CounterLabels {
    /// Scope and key, concatenated.
    text: Box<str>,
    scope_bytes: u16,
    has_key: bool,
}

impl CounterLabels {
    pub(super) fn of(charge: &Charge<'_>) -> Self {
        Self::new(charge.scope_value, charge.key_text.as_deref())
    }

    pub(super) fn new(scope: &str, key: Option<&str>) -> Self {
        let mut text = String::with_capacity(scope.len() + key.map_or(0, str::len));
        shorten(scope, &mut text);
        let scope_bytes = text.len() as u16;
        if let Some(key) = key {
            shorten(key, &mut text);
        }
        Self {
            text: text.into(),
            scope_bytes,
            has_key: key.is_some(),
        }
    }

    /// Grant id, session id, server name or `*`.
    pub(super) fn scope(&self) -> &str {
        self.text.get(..self.scope_bytes.into()).unwrap_or_default()
    }

    /// The `key` value, if the limit has one.
    pub(super) fn key(&self) -> Option<&str> {
        let key = self.text.get(self.scope_bytes.into()..);
        key.filter(|_| self.has_key)
    }

    /// The text, the length of the scope in it, and whether there is a key.
    pub(super) fn parts(&self) -> (&str, u16, bool) {
        (&self.text, self.scope_bytes, self.has_key)
    }

    /// From [`CounterLabels::parts`].
    pub(super) fn from_parts(text: &str, scope_bytes: u16, has_key: bool) -> Self {
        Self {
            text: text.into(),
            scope_bytes,
            has_key,
        }
    }
}

fn shorten(text: &str, onto: &mut String) {
    let end = text.floor_char_boundary(NAME_BYTES_MAX);
    let start = text.get(..end).unwrap_or_default();
    onto.push_str(start);
    if start.len() < text.len() {
        onto.push('…');
    }
}

/// A call in flight, which counts until this is dropped.
#[derive(Debug)]
pub(super) struct CounterPermit {
    counter: Arc<Counter>,
    amount: u64,
}

impl Drop for CounterPermit {
    fn drop(&mut self) {
        if let State::InFlight { current, .. } = &self.counter.state {
            current.fetch_sub(self.amount, Ordering::AcqRel);
        }
    }
}
