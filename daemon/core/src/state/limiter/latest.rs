//! Finds the limit that ends last, of all that have no room for a denied call. A hint to retry when
//! an earlier one ends would be wrong.

use super::{ReserveError, counter::ChargeError, lock, state::LimiterState};
use proto::policy::Code;
use proto_ledger::{
    limit::{Charge, CounterKey, Kind, lease::QuotaDenial, ledger::Counters},
    time::Now,
};
use std::{cmp::Reverse, collections::HashMap, time::Duration};
use tokio::time::timeout;

/// How long a denial waits for the ledger's figures.
const READ_WAIT: Duration = Duration::from_millis(250);
/// How long they are used, so that a caller who repeats a denied call causes few reads.
const VALID_NS: u64 = 1_000_000_000;
const KNOWN_MAX: usize = 4_096;

/// What the ledger has lately said to be left of counters.
pub(super) type KnownRests = HashMap<CounterKey, Rest>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Rest {
    /// Spent or lost, on all nodes.
    gone: u64,
    lost: u64,
    /// The active `max`, if the ledger knows the counter.
    max: Option<u64>,
    /// The end of the window that these figures belong to, replicated milliseconds since 1970.
    end_ms: u64,
    /// When the counter has more room, if the ledger knows it.
    room_ms: Option<u64>,
    /// Boot clock, nanoseconds.
    until_ns: u64,
}

impl LimiterState {
    /// The denial of a charge whose limit is known to be reached, without a request.
    #[cold]
    pub(super) fn known_limit(&self, charge: &Charge<'_>, now: Now) -> Option<ChargeError> {
        let counter = self.counters.get(&charge.key)?.value().clone();
        let rate = counter.as_rate().filter(|_| !charge.limit.counts_only)?;
        if rate.has_other_variant(charge.limit) {
            return None;
        }
        let denial = rate.lock().holder.refusal(charge.amount, now)?;
        let short = ChargeError::of(denial, self.handle.ledger_ms(now));
        (short.code == Code::Limit && rate.bucket.remaining() < charge.amount).then_some(short)
    }

    /// Replaces a limit's denial by that of a limit that ends later and has no room either. The
    /// charges before `untaken` have found room.
    pub(super) async fn latest(
        &self,
        charges: &[Charge<'_>],
        untaken: usize,
        mut refused: ReserveError,
    ) -> ReserveError {
        if refused.code != Code::Limit || refused.retry_after_ms.is_none() {
            return refused;
        }
        let now = (self.clock)();
        let at_ms = self.handle.ledger_ms(now);
        let end_of = |charge: &Charge<'_>| match charge.limit.kind {
            Kind::Rate(window) if charge.amount > 0 && !charge.limit.counts_only => {
                window.counts_until_ms(at_ms)
            }
            Kind::Rate(_) | Kind::InFlight => 0,
        };
        let mut refused_end_ms = match charges.get(refused.index) {
            Some(charge) if !charge.limit.is_rolling() => end_of(charge),
            _ => at_ms.saturating_add(refused.retry_after_ms.unwrap_or(0)),
        };
        let mut later: Vec<(usize, &Charge<'_>)> = (charges.iter().enumerate().skip(untaken))
            .filter(|(_, charge)| end_of(charge) > refused_end_ms)
            .collect();
        later.sort_by_key(|(_, charge)| Reverse(end_of(charge)));
        for (index, charge) in later {
            if end_of(charge) <= refused_end_ms {
                break;
            }
            let rest = self.rest(charge, at_ms, end_of(charge), now).await;
            let max = rest.max.filter(|max| *max < charge.limit.max);
            let remaining = max.unwrap_or(charge.limit.max).saturating_sub(rest.gone);
            let end_ms = rest.room_ms.unwrap_or(end_of(charge));
            if remaining < charge.amount && end_ms > refused_end_ms {
                let denial = QuotaDenial::Limit {
                    remaining,
                    lost: rest.lost,
                    max,
                    end_ms,
                };
                refused = ReserveError::at(index, ChargeError::of(denial, at_ms));
                refused_end_ms = end_ms;
            }
        }
        refused
    }

    /// Reads a counter without taking anything of it: a denied call must hold no quota that others
    /// share. If the ledger does not answer, nothing counts as gone.
    async fn rest(&self, charge: &Charge<'_>, at_ms: u64, end_ms: u64, now: Now) -> Rest {
        let key = charge.key;
        let is_valid = |rest: &Rest| now.boot_ns < rest.until_ns && rest.end_ms == end_ms;
        if let Some(known) = lock(&self.rests).get(&key).copied().filter(is_valid) {
            return known;
        }
        let query = Counters {
            key: Some(key),
            most: 1,
            ..Counters::default()
        };
        let read = async {
            match self.handle.applied_counters(query.clone()).await {
                Some((rows, _)) => Some(rows),
                None => Some(self.handle.counters(query).await.ok()?.0),
            }
        };
        let rows = timeout(READ_WAIT, read).await.ok().flatten();
        let row = (rows.into_iter().flatten()).find(|row| row.end_ms > at_ms);
        let counter = self.counters.get(&key).map(|found| found.value().clone());
        let rate = counter.as_ref().and_then(|counter| counter.as_rate());
        let view = rate.map(|rate| rate.lock().holder.view(&rate.bucket));
        // This node may have spent more than it has reported, but does not know what has left a span.
        let view = view.filter(|_| !charge.limit.is_rolling());
        let charged = (view.filter(|view| view.end_ms > at_ms)).map_or(0, |view| view.charged);
        let units = |total: u128| u64::try_from(total).unwrap_or(u64::MAX);
        let lost = row.as_ref().map_or(0, |row| units(row.lost));
        let spent = row.as_ref().map_or(0, |row| units(row.spent()));
        let rest = Rest {
            gone: spent.saturating_add(lost).max(charged),
            lost,
            room_ms: row.as_ref().map(|row| row.end_ms),
            max: row.map(|row| row.max),
            end_ms,
            until_ns: now.boot_ns.saturating_add(VALID_NS),
        };
        let mut known = lock(&self.rests);
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(key, rest);
        rest
    }
}
