//! One of at most n: a connection, a call, a stream, a process.

mod spread;

pub use spread::{SpreadPermits, SpreadPermitsBy};

use dashmap::DashMap;
use foldhash::fast::RandomState;
use std::{
    hash::Hash,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

/// How many are in use; clones count together.
#[derive(Clone, Debug, Default)]
pub struct Permits(Arc<AtomicUsize>);

/// Given back on drop.
#[derive(Debug)]
pub struct Permit(Arc<AtomicUsize>);

impl Permits {
    /// Takes one unless `max` are in use.
    pub fn try_take(&self, max: usize) -> Option<Permit> {
        self.0
            .try_update(Relaxed, Relaxed, |n| (n < max).then_some(n + 1))
            .ok()?;
        Some(Permit(self.0.clone()))
    }
    pub fn in_use(&self) -> usize {
        self.0.load(Relaxed)
    }
}

impl Permit {
    /// One more of the same, however many are in use.
    pub fn another(&self) -> Self {
        self.0.fetch_add(1, Relaxed);
        Self(self.0.clone())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// Permits for each grant, server or address.
#[derive(Debug)]
pub struct PermitsBy<K: Eq + Hash>(DashMap<K, Permits, RandomState>);

impl<K: Eq + Hash> Default for PermitsBy<K> {
    fn default() -> Self {
        Self(DashMap::default())
    }
}

impl<K: Eq + Hash + Clone> PermitsBy<K> {
    pub fn of(&self, key: &K) -> Permits {
        match self.0.get(key) {
            Some(found) => found.clone(),
            None => self.0.entry(key.clone()).or_default().clone(),
        }
    }
    /// Forgets keys that nobody uses, so that the table is bounded by what is in use.
    pub fn sweep(&self) {
        // A permit, a clone, and a call of `of` in progress are further owners.
        self.0
            .retain(|_, permits| Arc::strong_count(&permits.0) > 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_holds_at_its_edge_and_what_is_in_use_is_not_forgotten() {
        let by = PermitsBy::<u8>::default();
        let first = by.of(&1).try_take(1);
        assert!(first.is_some() && by.of(&1).try_take(1).is_none());
        assert!(by.of(&2).try_take(1).is_some(), "another key has its own");
        by.sweep();
        assert_eq!((by.0.len(), by.of(&1).in_use()), (1, 1));
        drop(first);
        by.sweep();
        assert!(by.0.is_empty());
    }
}
