//! Permits that all threads take for every call.
//!
//! A permit that comes back stays with its thread as a spare one, so the next call writes no shared
//! counter. The spare permits of all threads are collected before a call is refused.

use super::Permit;
use crate::lock;
use dashmap::DashMap;
use foldhash::fast::RandomState;
use std::{
    hash::Hash,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use thread_local::ThreadLocal;

#[derive(Debug, Default)]
pub struct SpreadPermits {
    /// Those in use and the spare ones. It is written only under the lock.
    granted: AtomicUsize,
    granting: Mutex<()>,
    /// The spare permits of each thread as a negative number, since a dropped [`Permit`] subtracts.
    balances: ThreadLocal<Arc<AtomicUsize>>,
}

impl SpreadPermits {
    /// Takes one unless `max` are in use.
    #[inline]
    pub fn try_take(&self, max: usize) -> Option<Permit> {
        let balance = self.balances.get_or_default();
        let spend = |own: usize| (own.cast_signed() < 0).then(|| own.wrapping_add(1));
        // At the bound all threads queue for the lock, so none takes a permit while they are
        // counted.
        let has_spare =
            self.granted.load(Relaxed) < max && balance.try_update(Relaxed, Relaxed, spend).is_ok();
        (has_spare || self.grant(max)).then(|| Permit(balance.clone()))
    }

    #[cold]
    fn grant(&self, max: usize) -> bool {
        let _granting = lock(&self.granting);
        let has_room = self.granted.load(Relaxed) < max || self.collect() < max;
        self.granted.fetch_add(usize::from(has_room), Relaxed);
        has_room
    }

    pub fn in_use(&self) -> usize {
        let _granting = lock(&self.granting);
        self.collect()
    }

    /// Takes back the spare permits, and returns how many are in use. The caller holds the lock.
    fn collect(&self) -> usize {
        let balances = self.balances.iter().map(|own| own.swap(0, Relaxed));
        let in_use = balances.fold(self.granted.load(Relaxed), usize::wrapping_add);
        self.granted.store(in_use, Relaxed);
        in_use
    }
}

/// Such permits for each server.
#[derive(Debug)]
pub struct SpreadPermitsBy<K: Eq + Hash>(DashMap<K, Arc<SpreadPermits>, RandomState>);

impl<K: Eq + Hash> Default for SpreadPermitsBy<K> {
    fn default() -> Self {
        Self(DashMap::default())
    }
}

impl<K: Eq + Hash + Clone> SpreadPermitsBy<K> {
    pub fn of(&self, key: &K) -> Arc<SpreadPermits> {
        match self.0.get(key) {
            Some(found) => found.clone(),
            None => self.0.entry(key.clone()).or_default().clone(),
        }
    }

    /// Forgets keys that nobody uses.
    pub fn sweep(&self) {
        (self.0).retain(|_, permits| Arc::strong_count(permits) > 1 || permits.in_use() > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{sync::Barrier, thread};

    #[test]
    fn the_spare_permits_of_another_thread_count_for_no_bound() {
        let permits = SpreadPermits::default();
        let take = |count, max| Vec::from_iter((0..count).map_while(|_| permits.try_take(max)));
        let own = take(1, 4);
        thread::scope(|scope| scope.spawn(|| assert_eq!(take(9, 4).len(), 3)).join()).unwrap();
        assert_eq!(take(9, 4).len(), 3);
        assert_eq!(take(9, 2).len(), 1, "a lower bound holds at once");
        assert_eq!(permits.in_use(), own.len());
    }

    #[test]
    fn threads_get_every_permit_and_never_more() {
        const THREADS: usize = 4;
        let permits = SpreadPermits::default();
        let held = AtomicUsize::new(0);
        let barrier = Barrier::new(THREADS);
        let run = || {
            let mut all_held = Vec::new();
            for _ in 0..200 {
                // Each thread wants two, so this bound refuses none of them.
                let wanted = [(); 2].map(|()| permits.try_take(2 * THREADS));
                let has_both = wanted.iter().all(Option::is_some);
                drop(wanted);
                barrier.wait();
                let taken = Vec::from_iter(std::iter::from_fn(|| permits.try_take(5)));
                held.fetch_add(taken.len(), Relaxed);
                barrier.wait();
                all_held.push((has_both, held.load(Relaxed)));
                barrier.wait();
                held.fetch_sub(taken.len(), Relaxed);
                drop(taken);
                barrier.wait();
            }
            assert_eq!(all_held, [(true, 5); 200]);
        };
        thread::scope(|scope| (0..THREADS).for_each(|_| drop(scope.spawn(run))));
    }

    #[test]
    fn a_key_is_kept_while_a_permit_is_in_use() {
        let by = SpreadPermitsBy::<u8>::default();
        let permit = by.of(&1).try_take(1);
        by.sweep();
        assert!(by.of(&1).try_take(1).is_none());
        drop(permit);
        by.sweep();
        assert!(by.0.is_empty());
    }
}
