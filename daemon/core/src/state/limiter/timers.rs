//! When each counter is processed next.

use super::{counter::Counter, lock};
use proto_ledger::limit::CounterKey;
use std::{
    collections::{BTreeMap, HashSet, btree_map::Entry},
    sync::{Mutex, atomic::Ordering},
};
use tokio::sync::Notify;

/// Nearly all counters are due at one of the next ticks, so the tree stays small.
type Schedule = BTreeMap<u64, HashSet<CounterKey, foldhash::fast::RandomState>>;

/// All active counters by the time when they are due, boot clock nanoseconds.
#[derive(Debug, Default)]
pub(super) struct Timers {
    due: Mutex<Schedule>,
    /// A counter became due earlier than all others.
    pub(super) woken: Notify,
}

impl Timers {
    /// Sets when a counter is due; `None`: never.
    pub(super) fn set(&self, counter: &Counter, due_ns: Option<u64>) {
        let due_ns = due_ns.unwrap_or(u64::MAX);
        if counter.due_ns.load(Ordering::Acquire) == due_ns {
            return;
        }
        let mut due = lock(&self.due);
        let former_ns = counter.due_ns.swap(due_ns, Ordering::AcqRel);
        remove(&mut due, former_ns, counter.key);
        if due_ns == u64::MAX {
            return;
        }
        let sooner = due.keys().next().is_none_or(|first| due_ns < *first);
        due.entry(due_ns).or_default().insert(counter.key);
        drop(due);
        if sooner {
            self.woken.notify_one();
        }
    }

    /// The same, unless it is due earlier already.
    pub(super) fn set_sooner(&self, counter: &Counter, due_ns: u64) {
        if due_ns < counter.due_ns.load(Ordering::Acquire) {
            self.set(counter, Some(due_ns));
        }
    }

    /// When the next counter is due.
    pub(super) fn next_ns(&self) -> Option<u64> {
        lock(&self.due).keys().next().copied()
    }

    /// At most `most` of the counters that are due by now, the earliest first.
    pub(super) fn due(&self, now_ns: u64, most: usize) -> Vec<(u64, CounterKey)> {
        let due = lock(&self.due);
        let times = due.range(..=now_ns);
        let entries = times.flat_map(|(due_ns, keys)| keys.iter().map(|key| (*due_ns, *key)));
        entries.take(most).collect()
    }

    /// Removes the entry of a counter that no longer exists.
    pub(super) fn forget(&self, due_ns: u64, key: CounterKey) {
        remove(&mut lock(&self.due), due_ns, key);
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        lock(&self.due).values().map(HashSet::len).sum()
    }
}

fn remove(schedule: &mut Schedule, due_ns: u64, key: CounterKey) {
    if let Entry::Occupied(mut keys) = schedule.entry(due_ns) {
        keys.get_mut().remove(&key);
        if keys.get().is_empty() {
            keys.remove();
        }
    }
}
