//! The lists that have passed to readers, and the order of changes that says which are current.

use super::{Catalog, List, Stamp, downcast};
use crate::servers::catalog::reader::ReaderKey;
use daemon_base::clock;
use proto_ledger::id::ServerName;
use std::sync::{
    Arc,
    atomic::Ordering::{AcqRel, Acquire, Relaxed},
};
use tokio::sync::Mutex;

impl Catalog {
    /// The present moment. Declared lists that were read after it are the latest for as long as it
    /// stays the same.
    #[inline]
    pub fn stamp(&self) -> Stamp {
        Stamp(self.stamp.load(Acquire))
    }

    /// Begins a moment that is later than that of every list so far.
    pub fn next_stamp(&self) -> Stamp {
        Stamp(self.stamp.fetch_add(1, AcqRel) + 1)
    }

    /// Notes that a server has changed its definitions. No list that was requested before is
    /// current.
    pub fn outdate_declared(&self, server: &ServerName) {
        // The lock comes first, so that whoever sees the new stamp also sees the change.
        let mut lists = self.servers.entry(server.clone()).or_default();
        lists.changed = self.next_stamp();
    }

    /// Takes a list that was requested at this stamp for a change, if it differs from a reader's.
    /// `differs` also gets the stamp of the last change. Returns the moment as of which the list
    /// is current, because the change that it has shown does not outdate the list itself.
    pub(crate) fn outdate_if<T: List>(
        &self,
        server: &ServerName,
        requested: Stamp,
        differs: impl Fn(&ReaderKey, &T, Stamp) -> bool,
    ) -> Stamp {
        let mut lists = self.servers.entry(server.clone()).or_default();
        let is_overtaken = lists.changed.max(lists.new_page) > requested;
        if lists.declared.iter().any(|(key, slot)| {
            let list = slot.list.clone().and_then(downcast::<T>);
            list.is_some_and(|list| differs(key, &list, lists.changed))
        }) {
            lists.changed = self.next_stamp();
        }
        if is_overtaken {
            requested
        } else {
            self.stamp()
        }
    }

    pub(crate) fn note_new_page(&self, server: &ServerName) {
        let mut lists = self.servers.entry(server.clone()).or_default();
        lists.new_page = self.next_stamp();
    }

    /// When a server last changed its definitions, or sent a page that the node did not have.
    pub(crate) fn last_news(&self, server: &ServerName) -> Stamp {
        let lists = self.servers.get(server);
        lists.map_or(Stamp(0), |lists| lists.changed.max(lists.new_page))
    }

    /// When a server was last known to have changed its definitions.
    pub fn changed(&self, server: &ServerName) -> Stamp {
        self.servers
            .get(server)
            .map(|lists| lists.changed)
            .unwrap_or_default()
    }

    /// The lock that lets many calls of one reader wait for the same list.
    pub fn turn(&self, server: &ServerName, key: &ReaderKey) -> Arc<Mutex<()>> {
        let mut lists = self.servers.entry(server.clone()).or_default();
        lists.turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        let key = if key.is_stateless() {
            key.on_any_connection()
        } else {
            key.clone()
        };
        lists.turns.entry(key).or_default().clone()
    }

    pub(crate) fn declared<T: List>(&self, server: &ServerName, key: &ReaderKey) -> Option<Arc<T>> {
        downcast(self.servers.get(server)?.declared.get(key)?.list.clone()?)
    }

    /// A reader's own list, or else that of its account on any connection. Each call under masks
    /// asks for it, so the server is looked up once, and the key is made only if it has lists.
    pub(crate) fn declared_to<T: List>(
        &self,
        server: &ServerName,
        key: impl FnOnce() -> ReaderKey,
    ) -> Option<Arc<T>> {
        let lists = self.servers.get(server)?;
        let list_of = |key: &ReaderKey| downcast(lists.declared.get(key)?.list.clone()?);
        let key = key();
        list_of(&key).or_else(|| list_of(&key.on_any_connection()))
    }

    /// The list that has passed last, among those of the chosen readers.
    pub(crate) fn newest_declared<T: List>(
        &self,
        server: &ServerName,
        is_chosen: fn(&ReaderKey) -> bool,
    ) -> Option<Arc<T>> {
        let lists = self.servers.get(server)?;
        let chosen = lists.declared.iter().filter(|(key, _)| is_chosen(key));
        downcast(chosen.max_by_key(|(_, slot)| slot.used)?.1.list.clone()?)
    }

    /// The lists of the chosen readers, by server.
    pub(crate) fn all_declared<T: List>(
        &self,
        is_chosen: fn(&ReaderKey) -> bool,
    ) -> Vec<(ServerName, Vec<Arc<T>>)> {
        let of_server = self.servers.iter().map(|lists| {
            let chosen = lists.declared.iter().filter(|(key, _)| is_chosen(key));
            let chosen = chosen.filter_map(|(_, slot)| downcast(slot.list.clone()?));
            (lists.key().clone(), chosen.collect())
        });
        of_server.collect()
    }

    /// Changes a reader's list. Calls that have taken it keep it as it was.
    pub(crate) fn declare<T: List + Clone + Default>(
        &self,
        server: &ServerName,
        key: ReaderKey,
        change: impl FnOnce(&mut T),
    ) {
        let mut lists = self.servers.entry(server.clone()).or_default();
        let key_bytes = key.bytes();
        let slot = self.slot(&mut lists.declared, key, key_bytes);
        let mut list: Arc<T> = slot.list.take().and_then(downcast).unwrap_or_default();
        let before = list.bytes();
        change(Arc::make_mut(&mut list));
        self.bytes
            .fetch_add(list.bytes().saturating_sub(before), Relaxed);
        slot.list = Some(list);
        slot.used = clock::tokio_instant();
        drop(lists);
        self.next_stamp();
        self.trim_if_full();
    }
}
