//! Counter keys that are kept between the calls of a grant.

use crate::limit::{CounterKey, HashKey, Limit, identity::counter_key};
use std::sync::{Arc, OnceLock};

/// The keys of a grant's counters under one policy: they are hashed with the first call and kept.
#[derive(Debug, Default)]
pub struct Keys {
    hashed: OnceLock<Box<[CounterKey]>>,
    /// Is hashed in the place of the grant's id, if an earlier grant has had that id.
    owner: Option<Arc<str>>,
}

/// A clone may be used for another policy, so it starts without the keys.
impl Clone for Keys {
    fn clone(&self) -> Self {
        Self {
            hashed: OnceLock::new(),
            owner: self.owner.clone(),
        }
    }
}

impl Keys {
    /// Keeps nothing, for a grant that stands for the copies of many people.
    pub fn unkept() -> Self {
        Self {
            hashed: OnceLock::from(Box::<[CounterKey]>::default()),
            owner: None,
        }
    }

    /// For a grant that shares no counter with the other generations of its id.
    pub fn of_generation(grant: &str, generation: u64) -> Self {
        Self {
            hashed: OnceLock::new(),
            // No id has a space.
            owner: Some(format!("{grant} {generation}").into()),
        }
    }

    /// What stands for the grant in the keys of its counters.
    #[inline]
    pub fn owner<'a>(&'a self, grant: &'a str) -> &'a str {
        self.owner.as_deref().unwrap_or(grant)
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
        let keys = self
            .hashed
            .get_or_init(|| limits.iter().map(hashed).collect());
        keys.get(index).copied()
    }
}
