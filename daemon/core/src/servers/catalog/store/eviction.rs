//! Forgets the lists that nobody can use, and others when they take too much memory.

use super::{Catalog, Slot, Slots};
use crate::servers::{
    catalog::{reader::ReaderKey, requested::ListId},
    upstream::EndedConnection,
};
use daemon_base::{clock, lock};
use proto_ledger::id::ServerName;
use std::{
    cmp::Reverse,
    collections::HashSet,
    hash::Hash,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

const LOG: &str = "daemon::catalog::store";

/// Most memory for all lists, in bytes. When it is reached, a quarter is freed, so that this is
/// seldom necessary.
pub(super) const BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 256 << 20 };
const BYTES_AFTER_TRIM: usize = BYTES_MAX / 4 * 3;
/// A list of a session's own connection is of no use to the next session, so it is kept for this
/// long only.
const SESSION_LIST_LIFE: Duration = Duration::from_secs(600);

impl Catalog {
    /// Finding a connection's lists takes a look at all, so [`Self::forget_ended`] does it for
    /// many.
    pub(crate) fn forget_soon(&self, connection: EndedConnection) {
        lock(&self.ended).insert(connection);
    }

    pub(crate) fn forget_ended(&self) {
        let ended = std::mem::take(&mut *lock(&self.ended));
        if ended.is_empty() {
            return;
        }
        let lasts = |end: Option<_>| end.is_none_or(|end| !ended.contains(&end));
        for mut lists in self.servers.iter_mut() {
            keep(&mut lists.declared, |reader, _| lasts(reader.lasts_until()));
            keep(&mut lists.requested, |key, _| {
                lasts(key.session.map(EndedConnection::Session))
            });
        }
    }

    /// Forgets servers and readers that are gone, and the old lists of sessions.
    pub(crate) fn retain(
        &self,
        has_server: impl Fn(&ServerName) -> bool,
        has_reader: impl Fn(&ReaderKey, &ServerName) -> bool,
    ) {
        let is_recent = |slot: &Slot| clock::since(slot.used) < SESSION_LIST_LIFE;
        self.servers.retain(|server, lists| {
            keep(&mut lists.declared, |reader, slot| {
                (reader.lasts_until().is_none() || is_recent(slot)) && has_reader(reader, server)
            });
            keep(&mut lists.requested, |key, slot| {
                key.session.is_none() || is_recent(slot)
            });
            lists.different.retain(|_, list| list.strong_count() > 0);
            has_server(server)
        });
        self.next_stamp();
    }

    /// Keeps the bound on memory. Requested lists go first, because they can be requested again. Of
    /// either sort, the server that has most loses its oldest, so that one server's lists do not
    /// push out those of the others.
    pub(super) fn trim_if_full(&self) {
        let is_full = |bytes| (bytes > BYTES_MAX).then_some(0);
        if self.bytes.try_update(Relaxed, Relaxed, is_full).is_err() {
            return;
        }
        let mut ranked = Vec::new();
        for lists in &self.servers {
            let declared = newest_first(&lists.declared, SlotKey::Declared);
            let requested = newest_first(&lists.requested, SlotKey::Requested);
            for (is_requested, slots) in [(false, declared), (true, requested)] {
                let mut with_newer = 0;
                for (reader, bytes) in slots {
                    with_newer += bytes;
                    ranked.push((
                        (is_requested, with_newer),
                        bytes,
                        lists.key().clone(),
                        reader,
                    ));
                }
            }
        }
        ranked.sort_unstable_by_key(|(rank, ..)| *rank);
        let mut wanted = 0;
        let mut warned = HashSet::new();
        for (_, bytes, server, reader) in ranked {
            wanted += bytes;
            if wanted <= BYTES_AFTER_TRIM {
                self.bytes.fetch_add(bytes, Relaxed);
            } else if let Some(mut lists) = self.servers.get_mut(&server) {
                let was_declared = match reader {
                    SlotKey::Declared(key) => lists.declared.remove(&key).is_some(),
                    SlotKey::Requested(key) => {
                        lists.requested.remove(&key);
                        false
                    }
                };
                if was_declared && warned.insert(server.clone()) {
                    tracing::warn!(target: LOG, %server, "lists of tools take over {} MiB: some declared types are not checked", BYTES_MAX >> 20);
                }
            }
        }
        self.next_stamp();
    }
}

/// Keeps the chosen slots, and gives back the table's memory for the others.
fn keep<K: Hash + Eq>(slots: &mut Slots<K>, is_chosen: impl FnMut(&K, &mut Slot) -> bool) {
    slots.retain(is_chosen);
    slots.shrink_to(2 * slots.len());
}

enum SlotKey {
    Declared(ReaderKey),
    Requested(ListId),
}

/// The readers of these slots, each with the bytes that it adds to the newer ones.
fn newest_first<K: Clone>(slots: &Slots<K>, as_key: fn(K) -> SlotKey) -> Vec<(SlotKey, usize)> {
    let mut slots = Vec::from_iter(slots);
    slots.sort_unstable_by_key(|(_, slot)| Reverse(slot.used));
    let mut counted = HashSet::new();
    let weighed = slots.into_iter().map(|(reader, slot)| {
        let parts = slot.list.iter().flat_map(|list| list.parts());
        let lists = parts.chain(slot.list.clone());
        let new = lists.filter(|list| counted.insert(Arc::as_ptr(list).addr()));
        let bytes: usize = new.map(|list| list.bytes()).sum();
        (as_key(reader.clone()), slot.bytes + bytes)
    });
    weighed.collect()
}
