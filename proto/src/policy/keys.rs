//! Counter keys that are kept between the calls of a grant.

use proto_ledger::limit::{CounterKey, HashKey, Identity, identity::counter_key};
use std::sync::{Arc, OnceLock};

/// How many keys a grant keeps. The keys of further limits are hashed for each call.
const SLOTS: u128 = 8;

type Slots = [OnceLock<(Identity, CounterKey)>; SLOTS as usize];

/// The keys of a grant's counters: each is hashed with the first call that needs it, and kept.
#[derive(Debug)]
pub struct Keys {
    /// `None`: nothing is kept. A grant that never calls allocates no slots.
    hashed: Option<OnceLock<Box<Slots>>>,
    /// Is hashed in the place of the grant's id, if an earlier grant has had that id.
    owner: Option<Arc<str>>,
}

/// A clone may be used for another grant, so it starts without the keys.
impl Clone for Keys {
    fn clone(&self) -> Self {
        Self {
            hashed: self.hashed.as_ref().map(|_| OnceLock::new()),
            owner: self.owner.clone(),
        }
    }
}

impl Default for Keys {
    fn default() -> Self {
        Self {
            hashed: Some(OnceLock::new()),
            owner: None,
        }
    }
}

impl Keys {
    /// Keeps nothing, for a grant that stands for the copies of many people.
    pub fn unkept() -> Self {
        Self {
            hashed: None,
            owner: None,
        }
    }

    /// For a grant that shares no counter with the other generations of its id.
    pub fn of_generation(grant: &str, generation: u64) -> Self {
        Self {
            // No id has a space.
            owner: Some(format!("{grant} {generation}").into()),
            ..Self::default()
        }
    }

    /// What stands for the grant in the keys of its counters.
    #[inline]
    pub fn owner<'a>(&'a self, grant: &'a str) -> &'a str {
        self.owner.as_deref().unwrap_or(grant)
    }

    /// The key of a limit for each grant that has no `key`. `None`: it is not kept.
    pub(super) fn of(&self, limit: Identity, secret: &HashKey, grant: &str) -> Option<CounterKey> {
        let slots = self.hashed.as_ref()?.get_or_init(Box::default);
        let slot = slots.get(usize::try_from(limit.0 % SLOTS).ok()?)?;
        let (kept, key) = slot.get_or_init(|| (limit, counter_key(secret, limit, grant, None)));
        (*kept == limit).then_some(*key)
    }
}
