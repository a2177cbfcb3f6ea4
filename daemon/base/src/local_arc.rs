//! Shares an `Arc` among the calls of one thread without writing to its count.
//!
//! Every clone of an `Arc` writes a cache line that all threads share. A [`LocalArc`] holds one
//! such clone behind a count of its own thread, and a [`LastArc`] keeps it for the next call.
//! Where the handle must be `Send`, a [`SpreadArc`] gives out a [`ThreadArc`] instead.

use std::{cell::Cell, ops::Deref, rc::Rc, sync::Arc};
use thread_local::ThreadLocal;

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

impl<T> From<Arc<T>> for LocalArc<T> {
    fn from(shared: Arc<T>) -> Self {
        Self(Rc::new(shared))
    }
}

impl<T> Clone for LocalArc<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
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
        let local = last.unwrap_or_else(|| shared.clone().into());
        self.0.set(Some(local.clone()));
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

/// A shared value, with a count of its handles for each thread.
#[derive(Debug)]
pub struct SpreadArc<T: Send + Sync> {
    shared: Arc<T>,
    #[allow(
        clippy::redundant_allocation,
        reason = "the outer count is the one that a single thread writes"
    )]
    of_threads: ThreadLocal<Arc<Arc<T>>>,
}

#[derive(Debug)]
#[allow(
    clippy::redundant_allocation,
    reason = "the outer count is the one that a single thread writes"
)]
pub struct ThreadArc<T>(Arc<Arc<T>>);

impl<T: Send + Sync> SpreadArc<T> {
    pub fn new(shared: Arc<T>) -> Self {
        Self {
            shared,
            of_threads: ThreadLocal::new(),
        }
    }

    #[inline]
    pub fn handle(&self) -> ThreadArc<T> {
        let own = self.of_threads.get_or(|| Arc::new(self.shared.clone()));
        ThreadArc(own.clone())
    }

    pub fn arc(&self) -> &Arc<T> {
        &self.shared
    }
}

impl<T: Default + Send + Sync> Default for SpreadArc<T> {
    fn default() -> Self {
        Self::new(Arc::default())
    }
}

impl<T: Send + Sync> Deref for SpreadArc<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.shared
    }
}

impl<T> ThreadArc<T> {
    pub fn arc(&self) -> &Arc<T> {
        &self.0
    }
}

impl<T> Deref for ThreadArc<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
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
