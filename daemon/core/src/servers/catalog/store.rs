//! The table behind the [`Catalog`].
//!
//! Each server has a [`Slot`] for every reader of a list. A slot holds the last good list, in one of the forms that implement
//! [`List`], and the state of the request for a newer one. Slots with equal lists share one copy. Finding and filling a slot
//! take the same time however many readers a server has.

use crate::base::{clock, tasks::spawn_local, view::Server};
use dashmap::DashMap;
use foldhash::fast::RandomState;
use proto::id::ServerName;
use std::{
    any::Any,
    cmp::Reverse,
    collections::{HashMap, HashSet},
    hash::{BuildHasher, Hash},
    sync::{
        Arc, LazyLock, Weak,
        atomic::{
            AtomicU64, AtomicUsize,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
    time::Duration,
};
use tokio::{sync::watch, time::Instant};

const LOG: &str = "daemon::catalog::store";

/// Most memory for all lists, in bytes. When it is reached, a quarter is freed, so that this is seldom necessary.
const BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 256 << 20 };
const BYTES_AFTER_TRIM: usize = BYTES_MAX / 4 * 3;
/// What a slot takes beside its key and its list, roughly.
const SLOT_BYTES: usize = 192;
/// A list of a session's own connection is of no use to the next session, so it is kept for this long only.
const SESSION_LIST_LIFE: Duration = Duration::from_secs(600);

/// One form of a server's list.
pub trait List: Any + Send + Sync + std::fmt::Debug {
    /// The memory that it takes, roughly.
    fn bytes(&self) -> usize;
}

#[derive(Debug, Default)]
pub struct Catalog {
    servers: DashMap<ServerName, ServerLists, RandomState>,
    /// What the last trim has left, and all that was added since.
    bytes: AtomicUsize,
    /// Counts the changes of which declared list a reader has, and the announcements of others.
    declarations: AtomicU64,
}

#[derive(Debug, Default)]
struct ServerLists {
    /// What lists have declared as they passed. The gateway cannot get these again by itself.
    declared: Slots,
    /// What the gateway has requested.
    requested: Slots,
    /// Each different list of these slots, by its digest.
    different: HashMap<u64, Weak<dyn List>, RandomState>,
    /// The server's configuration when an operator last asked for its tools.
    configuration: Option<Arc<Server>>,
}

type Slots = HashMap<Box<str>, Slot, RandomState>;
type Outcome = Result<Arc<dyn List>, ListFailure>;

#[derive(Debug)]
struct Slot {
    list: Option<Arc<dyn List>>,
    /// When its last request began, or its list last passed.
    used: Instant,
    last: Option<FinishedRequest>,
    /// The request that is under way. All who need the list wait for the same reply.
    request: Option<watch::Receiver<Option<Outcome>>>,
    is_of_session: bool,
    /// The server has said since that its list has changed.
    is_outdated: bool,
}

/// Names a list that the gateway requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListKey {
    pub server: ServerName,
    /// Everything else that the list depends on.
    pub reader: String,
    /// The list comes over a session's own connection.
    pub is_of_session: bool,
}

#[derive(Clone, Debug)]
pub(super) struct FinishedRequest {
    pub at: Instant,
    pub took: Duration,
    pub failure: Option<ListFailure>,
}

#[derive(Clone, Debug)]
pub(super) struct ListFailure {
    pub why: Arc<str>,
    /// An operator may remove the cause at any moment, so the failure says nothing about the next request.
    pub awaits_operator: bool,
}

/// A request for a list, which goes on when nobody waits for it.
pub(super) struct PendingList {
    pub began: Instant,
    outcome: watch::Receiver<Option<Outcome>>,
}

impl Catalog {
    /// The last good list with this key.
    pub fn last<T: List>(&self, key: &ListKey) -> Option<Arc<T>> {
        self.read(key, |slot| downcast(slot.list.clone()?))
    }

    pub(super) fn last_request(&self, key: &ListKey) -> Option<FinishedRequest> {
        self.read(key, |slot| slot.last.clone())
    }

    pub(super) fn requested_at(&self, key: &ListKey) -> Option<Instant> {
        self.read(key, |slot| Some(slot.used))
    }

    pub(super) fn pending(&self, key: &ListKey) -> Option<PendingList> {
        self.read(key, Slot::pending)
    }

    fn read<T>(&self, key: &ListKey, read: impl FnOnce(&Slot) -> Option<T>) -> Option<T> {
        read(self.servers.get(&key.server)?.requested.get(&*key.reader)?)
    }

    /// Runs `fetch` in a task of its own, unless a request for this list is under way. A failure leaves the last good list.
    pub(super) fn request<T: List + Hash + PartialEq>(
        self: &Arc<Self>,
        key: &ListKey,
        fetch: impl Future<Output = Result<T, ListFailure>> + 'static,
    ) -> PendingList {
        self.trim_if_full();
        let mut lists = self.servers.entry(key.server.clone()).or_default();
        let slot = self.slot(&mut lists.requested, &key.reader);
        if let Some(pending) = slot.pending() {
            return pending;
        }
        let (sender, outcome) = watch::channel(None);
        let began = clock::tokio_instant();
        slot.used = began;
        slot.request = Some(outcome.clone());
        slot.is_of_session = key.is_of_session;
        let catalog = self.clone();
        let key = key.clone();
        spawn_local(async move {
            let fetched = fetch.await;
            let outcome: Outcome = fetched.map(|list| catalog.share(&key.server, list) as _);
            // The slot may have been forgotten meanwhile, and another may have its key.
            if let Some(mut lists) = catalog.servers.get_mut(&key.server)
                && let Some(slot) = lists.requested.get_mut(&*key.reader)
                && slot.used == began
            {
                slot.finish(&outcome);
            }
            sender.send_replace(Some(outcome));
        });
        PendingList { began, outcome }
    }

    /// Makes a list that was requested for another reader the last one with this key.
    pub fn adopt(&self, key: &ListKey, list: Arc<dyn List>) {
        self.trim_if_full();
        let mut lists = self.servers.entry(key.server.clone()).or_default();
        let slot = self.slot(&mut lists.requested, &key.reader);
        slot.list = Some(list);
        if slot.request.is_none() {
            slot.used = clock::tokio_instant();
        }
    }

    /// Forgets the list with this key if its server was configured differently when this was last called.
    pub(super) fn forget_if_changed(&self, key: &ListKey, server: &Arc<Server>) {
        let mut lists = self.servers.entry(key.server.clone()).or_default();
        if lists.configuration.replace(server.clone()).as_ref() != Some(server) {
            lists.requested.remove(&*key.reader);
        }
    }

    /// A declared list that was read after this is current for as long as this stays the same.
    #[inline]
    pub(crate) fn declarations(&self) -> u64 {
        self.declarations.load(Acquire)
    }

    /// The declarations of the first of these readers that has some.
    #[inline]
    pub(super) fn declared<T: List>(
        &self,
        server: &ServerName,
        readers: &[&str],
    ) -> Option<Arc<T>> {
        let lists = self.servers.get(server)?;
        let slot = readers
            .iter()
            .find_map(|reader| lists.declared.get(*reader));
        downcast(slot?.list.clone()?)
    }

    /// The same with the rest of its life, unless it should be listed again first. An old list is
    /// withheld from one caller only, so that a busy server is asked once.
    pub(super) fn recently_declared<T: List>(
        &self,
        server: &ServerName,
        readers: &[&str],
        life: Duration,
    ) -> Option<(Arc<T>, Duration)> {
        let lists = self.servers.get(server)?;
        let (reader, slot) = readers
            .iter()
            .find_map(|reader| Some((reader, lists.declared.get(*reader)?)))?;
        if slot.is_outdated {
            return None;
        }
        let age = clock::tokio_instant().duration_since(slot.used);
        if age < life {
            return Some((downcast(slot.list.clone()?)?, life - age));
        }
        drop(lists);
        self.servers
            .get_mut(server)?
            .declared
            .get_mut(*reader)?
            .used = clock::tokio_instant();
        None
    }

    /// Notes that a server has announced other tools.
    pub fn outdate_declared(&self, server: &ServerName) {
        if let Some(mut lists) = self.servers.get_mut(server) {
            lists
                .declared
                .values_mut()
                .for_each(|slot| slot.is_outdated = true);
            self.declarations.fetch_add(1, Release);
        }
    }

    /// Whether the server has announced other tools since it has last listed some to this reader.
    pub(super) fn is_outdated(&self, server: &ServerName, reader: &str) -> bool {
        let lists = self.servers.get(server);
        lists.is_some_and(|lists| {
            lists
                .declared
                .get(reader)
                .is_some_and(|slot| slot.is_outdated)
        })
    }

    /// Gives these readers a list that [`Self::share`] has returned.
    pub(super) fn declare(&self, server: &ServerName, readers: &[&str], list: Arc<dyn List>) {
        let mut lists = self.servers.entry(server.clone()).or_default();
        for reader in readers {
            let slot = self.slot(&mut lists.declared, reader);
            let before = slot.list.replace(list.clone());
            if before.is_none_or(|before| !Arc::ptr_eq(&before, &list)) {
                self.declarations.fetch_add(1, Release);
            }
            slot.used = clock::tokio_instant();
            slot.is_outdated = false;
        }
        drop(lists);
        self.trim_if_full();
    }

    /// The one copy of all lists of this server that equal this one.
    pub(super) fn share<T: List + Hash + PartialEq>(&self, server: &ServerName, list: T) -> Arc<T> {
        let digest = digest(&list);
        let mut lists = self.servers.entry(server.clone()).or_default();
        let known = lists.different.get(&digest).and_then(Weak::upgrade);
        if let Some(known) = known.and_then(downcast).filter(|known| **known == list) {
            return known;
        }
        self.bytes.fetch_add(list.bytes(), Relaxed);
        let list = Arc::new(list);
        lists.different.insert(digest, Arc::downgrade(&list) as _);
        list
    }

    /// Each different list of one form, by server.
    pub(super) fn different<T: List>(&self) -> Vec<(ServerName, Vec<Arc<T>>)> {
        let of_server = self.servers.iter().map(|lists| {
            let all = lists.different.values().filter_map(Weak::upgrade);
            (lists.key().clone(), all.filter_map(downcast).collect())
        });
        of_server.collect()
    }

    fn slot<'s>(&self, slots: &'s mut Slots, reader: &str) -> &'s mut Slot {
        slots.entry(reader.into()).or_insert_with(|| {
            self.bytes.fetch_add(SLOT_BYTES + reader.len(), Relaxed);
            Slot {
                list: None,
                used: clock::tokio_instant(),
                last: None,
                request: None,
                is_of_session: false,
                is_outdated: false,
            }
        })
    }

    /// Forgets servers and readers that are gone, and the old lists of sessions.
    pub(super) fn retain(
        &self,
        has_server: impl Fn(&ServerName) -> bool,
        has_reader: impl Fn(&str, &ServerName) -> bool,
    ) {
        let is_needed =
            |slot: &Slot| !slot.is_of_session || clock::since(slot.used) < SESSION_LIST_LIFE;
        self.servers.retain(|server, lists| {
            lists
                .declared
                .retain(|reader, _| has_reader(reader, server));
            lists.requested.retain(|_, slot| is_needed(slot));
            lists.different.retain(|_, list| list.strong_count() > 0);
            has_server(server)
        });
        self.declarations.fetch_add(1, Release);
    }

    /// Keeps the bound on memory. Requested lists go first, because they can be requested again. Of either sort, the server
    /// that has most loses its oldest, so that one server's lists do not push out those of the others.
    fn trim_if_full(&self) {
        let is_full = |bytes| (bytes > BYTES_MAX).then_some(0);
        if self.bytes.fetch_update(Relaxed, Relaxed, is_full).is_err() {
            return;
        }
        let mut ranked = Vec::new();
        for lists in &self.servers {
            for (is_requested, slots) in [(false, &lists.declared), (true, &lists.requested)] {
                let mut with_newer = 0;
                for (reader, bytes) in newest_first(slots) {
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
        for ((is_requested, _), bytes, server, reader) in ranked {
            wanted += bytes;
            if wanted <= BYTES_AFTER_TRIM {
                self.bytes.fetch_add(bytes, Relaxed);
            } else if let Some(mut lists) = self.servers.get_mut(&server) {
                if is_requested {
                    lists.requested.remove(&reader);
                } else if lists.declared.remove(&reader).is_some() && warned.insert(server.clone())
                {
                    tracing::warn!(target: LOG, %server, "lists of tools take over {} MiB: some declared types are not checked", BYTES_MAX >> 20);
                }
            }
        }
        self.declarations.fetch_add(1, Release);
    }
}

/// The readers of these slots, each with the bytes that it adds to the newer ones.
fn newest_first(slots: &Slots) -> impl Iterator<Item = (Box<str>, usize)> {
    let mut slots = Vec::from_iter(slots);
    slots.sort_unstable_by_key(|(_, slot)| Reverse(slot.used));
    let mut counted = HashSet::new();
    slots.into_iter().map(move |(reader, slot)| {
        let list = slot.list.as_ref();
        let list = list.filter(|list| counted.insert(Arc::as_ptr(list).addr()));
        let bytes = SLOT_BYTES + reader.len() + list.map_or(0, |list| list.bytes());
        (reader.clone(), bytes)
    })
}

impl Slot {
    fn pending(&self) -> Option<PendingList> {
        // A task that was dropped with its runtime has closed the channel.
        let outcome = self
            .request
            .clone()
            .filter(|open| open.has_changed().is_ok())?;
        let began = self.used;
        Some(PendingList { began, outcome })
    }

    fn finish(&mut self, outcome: &Outcome) {
        self.list = outcome.clone().ok().or(self.list.take());
        self.request = None;
        self.last = Some(FinishedRequest {
            at: clock::tokio_instant(),
            took: clock::since(self.used),
            failure: outcome.clone().err(),
        });
    }
}

impl PendingList {
    /// Waits for the list, or for the reason why there is none.
    pub async fn reply<T: List>(&mut self) -> Result<Arc<T>, Arc<str>> {
        let outcome = self.outcome.wait_for(Option::is_some).await;
        let outcome = outcome.ok().and_then(|outcome| outcome.clone());
        let list = outcome.transpose().map_err(|failure| failure.why)?;
        list.and_then(downcast)
            .ok_or_else(|| "the gateway is stopping".into())
    }
}

/// A hash whose key is secret, so that no server can make many lists with the same.
pub(super) fn digest(value: &impl Hash) -> u64 {
    static KEY: LazyLock<std::hash::RandomState> = LazyLock::new(Default::default);
    KEY.hash_one(value)
}

fn downcast<T: List>(list: Arc<dyn List>) -> Option<Arc<T>> {
    (list as Arc<dyn Any + Send + Sync>).downcast().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::task::LocalSet;

    /// A list with this number that takes a tenth of the memory.
    #[derive(Debug, Hash, PartialEq)]
    struct Large(usize);

    impl List for Large {
        fn bytes(&self) -> usize {
            BYTES_MAX / 10
        }
    }

    fn declare(catalog: &Catalog, server: &str, reader: usize, list: Large) {
        let server = ServerName::new(server);
        catalog.declare(
            &server,
            &[&reader.to_string()],
            catalog.share(&server, list),
        );
    }

    fn has(catalog: &Catalog, server: &str, reader: usize) -> bool {
        let list = catalog.declared::<Large>(&ServerName::new(server), &[&reader.to_string()]);
        list.is_some()
    }

    fn count(catalog: &Catalog) -> usize {
        let servers = catalog.different::<Large>();
        servers.iter().map(|(_, lists)| lists.len()).sum()
    }

    fn key(reader: usize) -> ListKey {
        ListKey {
            server: ServerName::new("s"),
            reader: reader.to_string(),
            is_of_session: false,
        }
    }

    #[test]
    fn equal_lists_take_their_memory_once() {
        let catalog = Catalog::default();
        (0..1_000).for_each(|reader| declare(&catalog, "s", reader, Large(0)));
        assert_eq!(count(&catalog), 1);
        assert!((0..1_000).all(|reader| has(&catalog, "s", reader)));
    }

    #[test]
    fn a_server_with_many_lists_loses_its_own_oldest() {
        let catalog = Catalog::default();
        declare(&catalog, "modest", 0, Large(0));
        for reader in 0..100 {
            declare(&catalog, "greedy", reader, Large(reader));
            assert!(count(&catalog) <= 10);
        }
        assert!(has(&catalog, "modest", 0) && has(&catalog, "greedy", 99));
        assert!(!has(&catalog, "greedy", 0));
    }

    #[tokio::test]
    async fn requested_lists_do_not_push_out_declarations() {
        let catalog = Arc::new(Catalog::default());
        (0..5).for_each(|reader| declare(&catalog, "s", reader, Large(reader)));
        let requests = async {
            for reader in 5..100 {
                let mut pending = catalog.request(&key(reader), async move { Ok(Large(reader)) });
                assert_eq!(pending.reply().await, Ok(Arc::new(Large(reader))));
            }
        };
        LocalSet::new().run_until(requests).await;
        assert!((0..5).all(|reader| has(&catalog, "s", reader)));
        assert!(catalog.last::<Large>(&key(5)).is_none() && count(&catalog) <= 11);
    }

    #[tokio::test]
    async fn requests_at_the_same_time_are_one_and_a_failure_leaves_the_last_list() {
        let catalog = Arc::new(Catalog::default());
        let failure = ListFailure {
            why: "down".into(),
            awaits_operator: false,
        };
        let requests = async {
            catalog.request(&key(0), async { Ok(Large(1)) });
            let mut second = catalog.request(&key(0), async { Ok(Large(2)) });
            assert_eq!(second.reply().await, Ok(Arc::new(Large(1))));
            let mut third = catalog.request::<Large>(&key(0), async { Err(failure) });
            assert_eq!(third.reply::<Large>().await, Err("down".into()));
        };
        LocalSet::new().run_until(requests).await;
        assert_eq!(catalog.last(&key(0)), Some(Arc::new(Large(1))));
    }
}
