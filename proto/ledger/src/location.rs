//! The replicated table of locations: where a server keeps a session that its client's id does not lead to. Keys and values
//! are opaque here.

use crate::digest::Digest;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Most entries. Beyond them, the one that would expire first makes room.
pub const LOCATIONS_MAX: usize = 100_000;
/// The same for one owner, who therefore cannot displace the entries of others.
pub const LOCATIONS_OWNER_MAX: usize = 4_096;
/// Longest value, bytes.
pub const LOCATION_BYTES_MAX: usize = 2 << 10;
/// Longest life of an entry. It is also the usual one, so that no node can write entries that outlast all others.
const LIFE_MS_MAX: u64 = 24 * 3_600_000;
/// Most expired entries that one change removes.
const EXPIRED_AT_ONCE: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LocationKey {
    pub owner: u64,
    pub id: u64,
}

/// Sets a value if there is none or it is the expected one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locate {
    pub key: LocationKey,
    pub expected: Option<Arc<[u8]>>,
    pub new: Arc<[u8]>,
    /// How long it is kept.
    pub life_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocationEntry {
    key: LocationKey,
    value: Arc<[u8]>,
    expires_ms: u64,
}

impl LocationEntry {
    fn digest(&self) -> u64 {
        let digest = Digest::new("location")
            .word(self.key.owner)
            .word(self.key.id);
        digest.bytes(&self.value).word(self.expires_ms).finish()
    }
}

#[derive(Clone, Debug, Default)]
pub struct Locations {
    entries: BTreeMap<LocationKey, LocationEntry>,
    by_expiry: BTreeSet<(u64, LocationKey)>,
    sum: u64,
}

impl Locations {
    pub fn get(&self, key: LocationKey, now_ms: u64) -> Option<Arc<[u8]>> {
        let entry = self.entries.get(&key)?;
        (entry.expires_ms > now_ms).then(|| entry.value.clone())
    }

    /// When the next entry expires.
    pub fn next_end_ms(&self, now_ms: u64) -> Option<u64> {
        let first = (now_ms.checked_add(1)?, LocationKey { owner: 0, id: 0 });
        self.by_expiry
            .range(first..)
            .next()
            .map(|(at_ms, _)| *at_ms)
    }

    /// Returns the value afterwards. A value that is too long changes nothing.
    pub fn apply(&mut self, locate: &Locate, now_ms: u64) -> Option<Arc<[u8]>> {
        let Locate { key, new, .. } = locate;
        let present = self.get(*key, now_ms);
        if new.len() > LOCATION_BYTES_MAX || present.is_some() && present != locate.expected {
            return present;
        }
        self.remove(*key);
        self.make_room(key.owner, now_ms);
        self.insert(LocationEntry {
            key: *key,
            value: new.clone(),
            expires_ms: now_ms.saturating_add(locate.life_ms.min(LIFE_MS_MAX)),
        });
        Some(new.clone())
    }

    fn make_room(&mut self, owner: u64, now_ms: u64) {
        let [first, last] = [0, u64::MAX].map(|id| LocationKey { owner, id });
        let own = self.entries.range(first..=last);
        if own.clone().count() >= LOCATIONS_OWNER_MAX
            && let Some((key, _)) = own.min_by_key(|(_, entry)| entry.expires_ms)
        {
            self.remove(*key);
        }
        for _ in 0..EXPIRED_AT_ONCE {
            let is_full = self.entries.len() >= LOCATIONS_MAX;
            match self.by_expiry.first() {
                Some(&(expires_ms, key)) if is_full || expires_ms <= now_ms => self.remove(key),
                _ => break,
            }
        }
    }

    fn insert(&mut self, entry: LocationEntry) {
        self.sum = self.sum.wrapping_add(entry.digest());
        self.by_expiry.insert((entry.expires_ms, entry.key));
        self.entries.insert(entry.key, entry);
    }

    fn remove(&mut self, key: LocationKey) {
        if let Some(entry) = self.entries.remove(&key) {
            self.sum = self.sum.wrapping_sub(entry.digest());
            self.by_expiry.remove(&(entry.expires_ms, key));
        }
    }

    /// Equal for equal tables; 0 for an empty one.
    pub fn hash(&self) -> u64 {
        self.sum
    }

    pub fn entries(&self) -> impl ExactSizeIterator<Item = &LocationEntry> {
        self.entries.values()
    }
}

impl FromIterator<LocationEntry> for Locations {
    fn from_iter<I: IntoIterator<Item = LocationEntry>>(entries: I) -> Self {
        let mut locations = Self::default();
        entries
            .into_iter()
            .for_each(|entry| locations.insert(entry));
        locations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn locate(owner: u64, id: u64, expected: Option<&str>, new: &str) -> Locate {
        Locate {
            key: LocationKey { owner, id },
            expected: expected.map(|text| text.as_bytes().into()),
            new: new.as_bytes().into(),
            life_ms: 1_000,
        }
    }

    #[test]
    fn the_first_writer_wins_until_its_value_expires() {
        let mut locations = Locations::default();
        let long = "x".repeat(LOCATION_BYTES_MAX + 1);
        for (now_ms, expected, new, afterwards) in [
            (0, None, "a", "a"),
            (0, None, "b", "a"),
            (0, Some("a"), "c", "c"),
            (0, Some("a"), "d", "c"),
            (0, Some("c"), &long, "c"),
            (500, Some("c"), "c", "c"),
            (1_499, None, "e", "c"),
            (1_500, None, "e", "e"),
        ] {
            let found = locations.apply(&locate(1, 1, expected, new), now_ms);
            assert_eq!(found.as_deref(), Some(afterwards.as_bytes()), "{new}");
        }
        let loaded: Locations = locations.entries().cloned().collect();
        assert_eq!(loaded.hash(), locations.hash());
        assert_ne!(loaded.hash(), Locations::default().hash());
    }

    #[test]
    fn an_owner_displaces_its_own_entries_and_the_table_has_an_end() {
        let (mut locations, other) = (Locations::default(), locate(0, 0, None, "a"));
        locations.apply(&other, 0);
        for id in 0..LOCATIONS_OWNER_MAX as u64 + 10 {
            locations.apply(&locate(1, id, None, "b"), 1);
        }
        assert_eq!(locations.entries().count(), 1 + LOCATIONS_OWNER_MAX);
        assert!(locations.get(other.key, 1).is_some());
        for owner in 2..LOCATIONS_MAX as u64 {
            locations.apply(&locate(owner, 0, None, "c"), 2);
        }
        assert_eq!(locations.entries().count(), LOCATIONS_MAX);
    }
}
