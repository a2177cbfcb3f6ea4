//! Counter keys that are kept between the calls of a grant.

use crate::limit::{CounterKey, HashKey, Limit, identity::counter_key};
use std::sync::{Arc, OnceLock};

/// The keys of a grant's counters under one policy: they are hashed with the first call and kept.
#[derive(Debug, Default)]
pub struct Keys(OnceLock<Box<[CounterKey]>>);

/// A clone may be used for another grant, so it starts empty.
impl Clone for Keys {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Keys {
    /// Keeps nothing, for a grant that stands for the copies of many people.
    pub fn unkept() -> Self {
        Self(OnceLock::from(Box::<[CounterKey]>::default()))
    }

    /// The key of the limit at this index. Only limits per grant without a `key` have one that lasts.
    pub(super) fn of(
        &self,
        limits: &[Arc<Limit>],
        secret: &HashKey,
        grant: &str,
        index: usize,
    ) -> Option<CounterKey> {
        let hashed = |limit: &Arc<Limit>| counter_key(secret, limit.identity, grant, None);
        let keys = self.0.get_or_init(|| limits.iter().map(hashed).collect());
        keys.get(index).copied()
    }
}
