//! Shares an `Arc` among the calls of one thread without writing to its count.
//!
//! Every clone of an `Arc` writes a cache line that all threads share. A [`LocalArc`] holds one
//! such clone behind a count of its own thread, and a [`LastArc`] keeps it for the next call.

use std::{cell::Cell, ops::Deref, rc::Rc, sync::Arc};

#[derive(Debug)]
#[allow(
    clippy::redundant_allocation,
    reason = "the outer count is the one that a single thread writes"
)]
pub struct LocalArc<T>(Rc<Arc<T>>);

impl<T> LocalArc<T> {
    pub fn arc(&self) -> &Arc<T> {
        &self.0
    }
}

impl<T> Deref for LocalArc<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// The value that was asked for last.
pub struct LastArc<T>(Cell<Option<LocalArc<T>>>);

impl<T> LastArc<T> {
    #[inline]
    pub fn of(&self, shared: &Arc<T>) -> LocalArc<T> {
        let last = self.0.take().filter(|last| Arc::ptr_eq(&last.0, shared));
        let local = last.unwrap_or_else(|| LocalArc(Rc::new(shared.clone())));
        self.0.set(Some(LocalArc(local.0.clone())));
        local
    }
}

impl<T> Default for LastArc<T> {
    fn default() -> Self {
        Self(Cell::new(None))
    }
}

impl<T> std::fmt::Debug for LastArc<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LastArc")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shared_count_is_written_once_for_each_value() {
        let first = Arc::new(1);
        let second = Arc::new(2);
        let last = LastArc::default();
        let calls = [last.of(&first), last.of(&first), last.of(&first)];
        assert_eq!(Arc::strong_count(&first), 2);
        assert_eq!([*calls[0], *last.of(&second)], [1, 2]);
        drop(calls);
        assert_eq!(Arc::strong_count(&first), 1);
    }
}
