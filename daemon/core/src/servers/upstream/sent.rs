//! Tells the caller of a request that is still under way whether the server may have it.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// It is set just before the first byte of a request is written.
#[derive(Default)]
pub struct SentFlag(AtomicBool);

impl SentFlag {
    #[inline]
    pub fn set(&self) {
        self.0.store(true, Relaxed);
    }

    #[inline]
    pub fn is_set(&self) -> bool {
        self.0.load(Relaxed)
    }
}
