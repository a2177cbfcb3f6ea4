//! A count that only one thread adds to, which needs no atomic operation. Any thread may read it.

use std::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Relaxed, Release},
};

#[derive(Debug, Default)]
pub(super) struct Tally(AtomicU64);

impl Tally {
    #[inline]
    pub(super) fn add(&self, amount: u64) {
        let sum = self.0.load(Relaxed).wrapping_add(amount);
        self.0.store(sum, Release);
    }

    pub(super) fn get(&self) -> u64 {
        self.0.load(Acquire)
    }
}
