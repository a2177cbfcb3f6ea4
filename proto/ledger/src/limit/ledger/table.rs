//! Entries by key. Each is live until the end of its window.
//!
//! ```text
//! key ──index (16 shards)──► slot ──► chunk of 256 slots, shared with frozen copies until one of them is written to
//! end ──ends──► list of the slots that end then, how many they are, the sum of their digests
//! ```
//!
//! When an end passes, its entries are gone at once: their number and their digests are subtracted together. Their
//! slots are freed later, a few with each command. Which entries are live never depends on how many were freed.

use crate::{digest::Digest, limit::CounterKey};
use hashbrown::HashTable;
use std::{collections::BTreeMap, hash::BuildHasher, sync::Arc};

/// Slots of one chunk: this much is copied when a chunk is changed that a frozen copy shares.
const CHUNK: usize = 256;
/// Parts of the index: only one grows at a time, which stops the ledger for a sixteenth of the time.
const SHARDS: usize = 16;
const NONE: u32 = u32::MAX;

pub(super) trait Value: Clone + Default {
    /// The digest of the whole entry.
    fn digest(&self, key: CounterKey, end_ms: u64) -> u64;
}

/// A `u128` that is aligned like a `u64`: with a million counters, padding would take 8 MB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(Rust, packed(8))]
pub(super) struct Wide(pub(super) u128);

/// Free slots end at 0.
#[derive(Clone, Debug)]
struct Slot<T> {
    key: Wide,
    end_ms: u64,
    /// The next slot with the same end, or the next free slot.
    next: u32,
    value: T,
}

impl<T> Slot<T> {
    fn key(&self) -> CounterKey {
        CounterKey(self.key.0)
    }
}

type Chunks<T> = Vec<Arc<Vec<Slot<T>>>>;

/// The entries that end at the same time.
#[derive(Clone, Copy, Debug)]
struct Ending {
    head: u32,
    count: usize,
    sum: u64,
}

/// The slot of an entry. It is valid until the table is changed other than by [`Table::edit`].
#[derive(Clone, Copy, Debug)]
pub(super) struct EntryIndex(u32);

#[derive(Clone, Debug)]
pub(super) struct Table<T> {
    now_ms: u64,
    chunks: Chunks<T>,
    /// The number of slots ever used, and the first that is free again.
    slots: u32,
    free: u32,
    index: [HashTable<u32>; SHARDS],
    hasher: foldhash::fast::RandomState,
    ends: BTreeMap<u64, Ending>,
    /// The first slots of lists whose end has passed.
    past: Vec<u32>,
    count: usize,
    sum: u64,
}

/// A table's entries at one point in time.
#[derive(Clone, Debug)]
pub(super) struct FrozenTable<T> {
    now_ms: u64,
    chunks: Chunks<T>,
}

impl<T: Value> Table<T> {
    pub(super) fn new(now_ms: u64) -> Self {
        Self {
            now_ms,
            chunks: Vec::new(),
            slots: 0,
            free: NONE,
            index: Default::default(),
            hasher: foldhash::fast::RandomState::default(),
            ends: BTreeMap::new(),
            past: Vec::new(),
            count: 0,
            sum: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// The sum of the digests of live entries.
    pub(super) fn sum(&self) -> u64 {
        self.sum
    }

    #[cfg(test)]
    pub(super) fn occupied(&self) -> usize {
        self.index.iter().map(HashTable::len).sum()
    }

    /// The times at which live entries end.
    pub(super) fn ends(&self) -> impl Iterator<Item = u64> {
        self.ends.keys().copied()
    }

    /// When the next live entries end.
    pub(super) fn next_end_ms(&self) -> Option<u64> {
        self.ends.keys().next().copied()
    }

    /// Advances the time: entries whose end has passed are gone.
    pub(super) fn expire(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        while let Some(first) = self.ends.first_entry() {
            if *first.key() > self.now_ms {
                return;
            }
            let ending = first.remove();
            self.count = self.count.saturating_sub(ending.count);
            self.sum = self.sum.wrapping_sub(ending.sum);
            self.past.push(ending.head);
        }
    }

    /// Frees at most this many slots of expired entries.
    pub(super) fn sweep(&mut self, most: usize) {
        for _ in 0..most {
            let Some(head) = self.past.last_mut() else {
                break;
            };
            let at = *head;
            let slot = slot_mut(&mut self.chunks, at);
            let (key, next) = (slot.key(), slot.next);
            (slot.end_ms, slot.next, slot.value) = (0, self.free, T::default());
            self.free = at;
            if next == NONE {
                self.past.pop();
            } else {
                *head = next;
            }
            let hash = self.hasher.hash_one(key.0);
            // The key may have a newer entry in another slot.
            if let Ok(found) = self.index[shard(key)].find_entry(hash, |i| *i == at) {
                found.remove();
            }
        }
        if self.count == 0 && self.past.is_empty() && self.slots > 0 {
            *self = Self {
                hasher: self.hasher.clone(),
                ..Self::new(self.now_ms)
            };
        }
    }

    pub(super) fn find(&self, key: CounterKey) -> Option<EntryIndex> {
        let hash = self.hasher.hash_one(key.0);
        let at = self.index[shard(key)].find(hash, |i| slot(&self.chunks, *i).key() == key)?;
        (slot(&self.chunks, *at).end_ms > self.now_ms).then_some(EntryIndex(*at))
    }

    pub(super) fn at(&self, place: EntryIndex) -> (&T, u64) {
        let slot = slot(&self.chunks, place.0);
        (&slot.value, slot.end_ms)
    }

    pub(super) fn edit<R>(&mut self, place: EntryIndex, change: impl FnOnce(&mut T) -> R) -> R {
        let slot = slot_mut(&mut self.chunks, place.0);
        let before = slot.value.digest(slot.key(), slot.end_ms);
        let result = change(&mut slot.value);
        let moved = slot
            .value
            .digest(slot.key(), slot.end_ms)
            .wrapping_sub(before);
        if let Some(ending) = self.ends.get_mut(&slot.end_ms) {
            ending.sum = ending.sum.wrapping_add(moved);
        }
        self.sum = self.sum.wrapping_add(moved);
        result
    }

    /// Adds an entry for a key that has no live one. Returns `false` if the key has one, if the end has passed, or if
    /// the table is full.
    pub(super) fn insert(&mut self, key: CounterKey, end_ms: u64, value: T) -> bool {
        if end_ms <= self.now_ms || self.find(key).is_some() {
            return false;
        }
        let digest = value.digest(key, end_ms);
        let Some(at) = self.place(Slot {
            key: Wide(key.0),
            end_ms,
            next: NONE,
            value,
        }) else {
            return false;
        };
        let ending = self.ends.entry(end_ms).or_insert(Ending {
            head: NONE,
            count: 0,
            sum: 0,
        });
        slot_mut(&mut self.chunks, at).next = ending.head;
        ending.head = at;
        ending.count += 1;
        ending.sum = ending.sum.wrapping_add(digest);
        self.count += 1;
        self.sum = self.sum.wrapping_add(digest);
        let (chunks, hasher) = (&self.chunks, &self.hasher);
        let hash = hasher.hash_one(key.0);
        let index = &mut self.index[shard(key)];
        match index.find_mut(hash, |i| slot(chunks, *i).key() == key) {
            // The former entry has expired; its slot has not been freed yet.
            Some(former) => *former = at,
            None => {
                let hash_of = |i: &u32| hasher.hash_one(slot(chunks, *i).key.0);
                index.insert_unique(hash, at, hash_of);
            }
        }
        true
    }

    /// Stores a slot in a free place; `None` if the table is full.
    fn place(&mut self, slot: Slot<T>) -> Option<u32> {
        if self.free != NONE {
            let at = self.free;
            let free = slot_mut(&mut self.chunks, at);
            self.free = free.next;
            *free = slot;
            return Some(at);
        }
        let at = self.slots;
        self.slots = at.checked_add(1).filter(|slots| *slots != NONE)?;
        if (at as usize).is_multiple_of(CHUNK) {
            self.chunks.push(Arc::new(Vec::with_capacity(CHUNK)));
        }
        let last = Arc::make_mut(self.chunks.last_mut()?);
        last.reserve_exact(CHUNK.saturating_sub(last.len()));
        last.push(slot);
        Some(at)
    }

    /// The present entries. They are not copied.
    pub(super) fn freeze(&self) -> FrozenTable<T> {
        FrozenTable {
            now_ms: self.now_ms,
            chunks: self.chunks.clone(),
        }
    }
}

impl<T> FrozenTable<T> {
    /// Live entries with their keys and ends, in no meaningful order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (CounterKey, u64, &T)> {
        self.chunks
            .iter()
            .flat_map(|chunk| chunk.iter())
            .filter(|slot| slot.end_ms > self.now_ms)
            .map(|slot| (slot.key(), slot.end_ms, &slot.value))
    }
}

fn shard(key: CounterKey) -> usize {
    (key.0 >> 124) as usize % SHARDS
}

fn slot<T>(chunks: &Chunks<T>, at: u32) -> &Slot<T> {
    let at = at as usize;
    &chunks[at / CHUNK][at % CHUNK]
}

fn slot_mut<T: Clone>(chunks: &mut Chunks<T>, at: u32) -> &mut Slot<T> {
    let at = at as usize;
    &mut Arc::make_mut(&mut chunks[at / CHUNK])[at % CHUNK]
}

/// The number of distinct keys of a group in its present window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Keys {
    pub(super) count: u32,
}

impl Value for Keys {
    fn digest(&self, key: CounterKey, end_ms: u64) -> u64 {
        Digest::new("group")
            .wide(key.0)
            .word(end_ms)
            .word(self.count.into())
            .finish()
    }
}
