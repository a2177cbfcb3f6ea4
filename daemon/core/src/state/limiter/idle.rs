//! Idle counters: they have nothing to send, but must be remembered until their window ends. The
//! quota that the node keeps of them is part of that memory.
//!
//! Each takes a few dozen bytes: its totals as variable-length integers, and its names. The number of shards is chosen
//! so that their hash tables are almost full at the maximum number of counters, which wastes the least memory.

use super::{counter::CounterLabels, lock};
use daemon_base::permit::Permit;
use proto_ledger::limit::{
    CounterKey, Identity, Kind, Limit, lease::IdleState, ledger::NodeSession,
};
use smallvec::SmallVec;
use std::{
    collections::HashMap,
    hash::BuildHasher as _,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

/// A hash table with 2,048 slots grows when seven eighths are used. This leaves room for an uneven distribution.
const SHARD_FULL: usize = 1_640;

/// The end of a window is stored in steps of about 17 ms, which saves three bytes. It is rounded
/// down, so that kept quota is never spent too late.
const END_SHIFT: u32 = 24;

type Key = [u64; 2];
type Hasher = foldhash::fast::RandomState;

#[derive(Debug)]
pub(super) struct IdleCounters {
    shards: Vec<Mutex<Shard>>,
    hasher: Hasher,
    /// The shard where the next sweep continues.
    next: AtomicUsize,
}

/// The totals belong to one session and are void in another.
#[derive(Debug, Default)]
struct Shard {
    session: Option<NodeSession>,
    counters: HashMap<Key, Record, Hasher>,
    /// None of these counters can be forgotten earlier, so a sweep need not read them until then.
    first_end_ms: u64,
}

#[derive(Debug)]
struct Record {
    limit: Arc<Limit>,
    share: Permit,
    bytes: Box<[u8]>,
}

/// An idle counter, decoded.
#[derive(Debug)]
pub(super) struct IdleCounter {
    pub key: CounterKey,
    pub limit: Arc<Limit>,
    /// `None` if no call has reached the counter.
    pub names: Option<CounterLabels>,
    pub totals: IdleState,
}

impl IdleCounters {
    pub(super) fn new(counters_max: usize) -> Self {
        let shards = counters_max.div_ceil(SHARD_FULL).max(1);
        Self {
            shards: (0..shards).map(|_| Mutex::default()).collect(),
            hasher: Hasher::default(),
            next: AtomicUsize::new(0),
        }
    }

    /// Adds a counter. Returns `false` if its totals belong to another session.
    pub(super) fn put(
        &self,
        key: CounterKey,
        limit: &Arc<Limit>,
        names: Option<&CounterLabels>,
        share: &Permit,
        rest: &IdleState,
    ) -> bool {
        let Some(shard) = self.shard(key) else {
            return false;
        };
        let mut shard = lock(shard);
        if shard.session != Some(rest.session) {
            return false;
        }
        let record = Record {
            limit: limit.clone(),
            share: share.another(),
            bytes: write(names, rest),
        };
        shard.first_end_ms = shard.first_end_ms.min(record.until_ms());
        shard.counters.insert(halves(key), record);
        true
    }

    /// Removes and returns a counter, with its share.
    pub(super) fn take(&self, key: CounterKey) -> Option<(IdleCounter, Permit)> {
        let mut shard = lock(self.shard(key)?);
        let session = shard.session?;
        let record = shard.counters.remove(&halves(key))?;
        Some((record.read(key, session)?, record.share))
    }

    pub(super) fn get(&self, key: CounterKey) -> Option<IdleCounter> {
        let shard = lock(self.shard(key)?);
        shard.counters.get(&halves(key))?.read(key, shard.session?)
    }

    /// Visits all counters. Slow; only for operators' requests and changes.
    pub(super) fn for_each(&self, mut visit: impl FnMut(IdleCounter)) {
        for shard in &self.shards {
            let shard = lock(shard);
            let Some(session) = shard.session else {
                continue;
            };
            for (halves, record) in &shard.counters {
                if let Some(known) = record.read(whole(*halves), session) {
                    visit(known);
                }
            }
        }
    }

    /// The counters of these limits of which the node keeps quota.
    pub(super) fn holding(&self, is_meant: impl Fn(Identity) -> bool) -> Vec<CounterKey> {
        let mut keys = Vec::new();
        self.for_each(|known| {
            if known.totals.held > 0 && is_meant(known.limit.identity) {
                keys.push(known.key);
            }
        });
        keys
    }

    /// Starts another session, in which all totals are void. Returns how many there were.
    pub(super) fn clear(&self, session: NodeSession) -> usize {
        let mut count = 0;
        for shard in &self.shards {
            let mut shard = lock(shard);
            if shard.session != Some(session) {
                count += shard.counters.len();
                shard.session = Some(session);
                shard.counters = HashMap::default();
            }
        }
        count
    }

    /// Removes counters whose window the ledger has passed, in the next shards until about `most` were checked. Returns
    /// how many were removed, and whether a window should be over at `about_ms` but is not known to be.
    pub(super) fn sweep(&self, most: usize, ledger_ms: u64, about_ms: u64) -> (usize, bool) {
        let (mut seen, mut gone, mut due) = (0, 0, false);
        for _ in 0..self.shards.len() {
            let next = self.next.fetch_add(1, Ordering::Relaxed);
            let Some(shard) = self.shards.get(next % self.shards.len().max(1)) else {
                break;
            };
            let mut shard = lock(shard);
            if shard.first_end_ms > ledger_ms.max(about_ms) {
                continue;
            }
            let before = shard.counters.len();
            let mut first_end_ms = u64::MAX;
            shard.counters.retain(|_, record| {
                let end_ms = record.until_ms();
                if end_ms > ledger_ms {
                    first_end_ms = first_end_ms.min(end_ms);
                }
                end_ms > ledger_ms
            });
            shard.first_end_ms = first_end_ms;
            due |= first_end_ms <= about_ms;
            gone += before - shard.counters.len();
            if shard.counters.len() < shard.counters.capacity() / 4 {
                shard.counters.shrink_to_fit();
            }
            seen += before;
            if seen >= most {
                break;
            }
        }
        (gone, due)
    }

    fn shard(&self, key: CounterKey) -> Option<&Mutex<Shard>> {
        let hash = self.hasher.hash_one(halves(key));
        self.shards.get(hash as usize % self.shards.len().max(1))
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.shards
            .iter()
            .map(|shard| lock(shard).counters.len())
            .sum()
    }
}

impl Record {
    fn read(&self, key: CounterKey, session: NodeSession) -> Option<IdleCounter> {
        let mut rest: &[u8] = &self.bytes;
        let mut next = || read(&mut rest);
        let window = u64::try_from(next()?).ok()?;
        let granted_total = next()?;
        let returned_total = next()?;
        let refunded = u64::try_from(next()?).ok()?;
        let others = u64::try_from(next()?).ok()?;
        let forgotten = u64::try_from(next()?).ok()?;
        let held = u64::try_from(next()?).ok()?;
        let size = u64::try_from(next()?).ok()?;
        let end_ns = u64::try_from(next()? << END_SHIFT).ok()?;
        let scope = u64::try_from(next()?).ok()?;
        let text = std::str::from_utf8(rest).ok()?;
        Some(IdleCounter {
            key,
            limit: self.limit.clone(),
            names: (scope > 0)
                .then(|| CounterLabels::from_parts(text, (scope >> 1) as u16, scope & 1 == 1)),
            totals: IdleState {
                session,
                window,
                end_ms: self.end_of(window),
                end_ns,
                held,
                size,
                granted_total,
                returned_total,
                others,
                forgotten,
                refunded,
            },
        })
    }

    /// Until when the counter must be remembered.
    fn until_ms(&self) -> u64 {
        let window = read(&mut &*self.bytes).and_then(|window| u64::try_from(window).ok());
        match (self.limit.kind, window) {
            (Kind::Rate(length), Some(id)) => length.remembered_until_ms(id, self.limit.has_key),
            (Kind::Rate(_) | Kind::InFlight, _) => 0,
        }
    }

    fn end_of(&self, window: u64) -> u64 {
        match self.limit.kind {
            Kind::Rate(length) => length.bounds_ms(window).1,
            Kind::InFlight => 0,
        }
    }
}

fn halves(key: CounterKey) -> Key {
    [key.0 as u64, (key.0 >> 64) as u64]
}

fn whole(halves: Key) -> CounterKey {
    CounterKey(u128::from(halves[0]) | u128::from(halves[1]) << 64)
}

fn write(names: Option<&CounterLabels>, rest: &IdleState) -> Box<[u8]> {
    let (text, scope_bytes, has_key) = names.map(CounterLabels::parts).unwrap_or_default();
    // Built on the stack first, so that there is one allocation of the right size.
    let mut bytes: SmallVec<u8, 128> = SmallVec::new();
    for number in [
        rest.window.into(),
        rest.granted_total,
        rest.returned_total,
        rest.refunded.into(),
        rest.others.into(),
        rest.forgotten.into(),
        rest.held.into(),
        rest.size.into(),
        (rest.end_ns >> END_SHIFT).into(),
        u128::from(scope_bytes) << 1 | u128::from(has_key),
    ] {
        let mut number: u128 = number;
        // Seven bits per byte, the lowest first. The top bit marks that more follow.
        while number > 0x7f {
            bytes.push(number as u8 | 0x80);
            number >>= 7;
        }
        bytes.push(number as u8);
    }
    bytes.extend_from_slice_copy(text.as_bytes());
    Box::from(&*bytes)
}

fn read(bytes: &mut &[u8]) -> Option<u128> {
    let mut number = 0;
    for shift in (0..128).step_by(7) {
        let (first, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u128::from(first & 0x7f) << shift;
        if first & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use daemon_base::permit::Permits;

    #[test]
    fn what_is_put_to_rest_is_found_again_exactly() {
        let idle = IdleCounters::new(100_000);
        let limit = Arc::new(super::super::tests::plain(1, 10));
        let (session, other) = (NodeSession(5), NodeSession(6));
        let shares = Permits::default();
        let share = shares.try_take(1).unwrap();
        assert_eq!(idle.clear(session), 0);
        for (window, total) in [(0, 0), (29_498_399, 300), (u64::MAX >> 1, u128::MAX)] {
            for key in [None, Some(""), Some("s:7")] {
                let names = CounterLabels::new("grant-ü", key);
                let rest = IdleState {
                    session,
                    window,
                    end_ms: limit_end(window),
                    end_ns: 77 << END_SHIFT,
                    held: 3,
                    size: 6,
                    granted_total: total,
                    returned_total: total / 2,
                    others: 7,
                    forgotten: 2,
                    refunded: 1 << 40,
                };
                let key = CounterKey(total << 3 | 1);
                assert!(idle.put(key, &limit, Some(&names), &share, &rest));
                assert_eq!(idle.get(key).unwrap().totals, rest);
                let (known, _) = idle.take(key).unwrap();
                assert_eq!((known.totals, known.names), (rest, Some(names)));
                assert!(idle.take(key).is_none());
                assert_eq!(shares.in_use(), 1, "it went with the counter");
                let stale = IdleState {
                    session: other,
                    ..rest
                };
                assert!(!idle.put(key, &limit, None, &share, &stale));
            }
        }
    }

    fn limit_end(window: u64) -> u64 {
        proto_ledger::limit::Window::Duration(60_000)
            .bounds_ms(window)
            .1
    }
}
