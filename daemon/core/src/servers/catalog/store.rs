//! The table behind the [`Catalog`].
//!
//! Each server has a [`Slot`] for every reader of a list. A slot holds the last good list, in one of the forms that implement
//! [`List`], and the state of the request for a newer one. Slots with equal lists share one copy. Finding and filling a slot
//! take the same time however many readers a server has.

use super::{
    reader::ReaderKey,
    requested::{AsListId, ListId, ListVersion, ReuseTerms},
};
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
            Ordering::{AcqRel, Acquire, Relaxed},
        },
    },
    time::Duration,
};
use tokio::{
    sync::{Mutex, watch},
    time::Instant,
};

const LOG: &str = "daemon::catalog::store";

/// Most memory for all lists, in bytes. When it is reached, a quarter is freed, so that this is seldom necessary.
const BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 256 << 20 };
const BYTES_AFTER_TRIM: usize = BYTES_MAX / 4 * 3;
/// What a slot takes beside its key and its list, roughly.
const SLOT_BYTES: usize = 256;
/// What a [`ListId`] takes with its texts, roughly. A client's extensions are the longest of them.
const LIST_ID_BYTES: usize = 640;
/// A list of a session's own connection is of no use to the next session, so it is kept for this long only.
const SESSION_LIST_LIFE: Duration = Duration::from_secs(600);

/// One form of a server's list.
pub trait List: Any + Send + Sync + std::fmt::Debug {
    /// The memory that it takes, roughly.
    fn bytes(&self) -> usize;

    /// What it shares with other lists. Their memory is not a part of its own.
    fn parts(&self) -> Vec<Arc<dyn List>> {
        Vec::new()
    }
}

/// A moment in the order of a catalog's changes. A clock could give two of them the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp(pub(crate) u64);

#[derive(Debug, Default)]
pub struct Catalog {
    servers: DashMap<ServerName, ServerLists, RandomState>,
    /// What the last trim has left, and all that was added since.
    bytes: AtomicUsize,
    /// The latest [`Stamp`].
    stamp: AtomicU64,
}

#[derive(Debug, Default)]
struct ServerLists {
    /// What lists have declared as they passed. The gateway cannot get these again by itself.
    declared: Slots<ReaderKey>,
    /// When the server was last known to have changed its definitions.
    changed: Stamp,
    /// When it last sent a reader a page that the node did not have.
    new_page: Stamp,
    /// Locked while a call waits for a list of this reader.
    turns: HashMap<ReaderKey, Arc<Mutex<()>>, RandomState>,
    /// What the gateway has requested.
    requested: Slots<ListId>,
    /// Each different list of these slots, by its digest.
    different: HashMap<u64, Weak<dyn List>, RandomState>,
    /// The server's configuration when an operator last asked for its tools.
    configuration: Option<Arc<Server>>,
}

type Slots<K> = HashMap<K, Slot, RandomState>;
type Outcome = Result<Arc<dyn List>, ListFailure>;

#[derive(Debug)]
struct Slot {
    list: Option<Arc<dyn List>>,
    /// When its last request began, or its list last passed.
    used: Instant,
    last: Option<FinishedRequest>,
    /// The request that is under way. All who need the list wait for the same reply.
    request: Option<watch::Receiver<Option<Outcome>>>,
    reuse: Option<ReuseTerms>,
    /// What it takes with its key, roughly.
    bytes: usize,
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
    pub fn last<T: List>(&self, key: &impl AsListId) -> Option<Arc<T>> {
        self.read(key, |slot| downcast(slot.list.clone()?))
    }

    pub(super) fn last_request(&self, key: &impl AsListId) -> Option<FinishedRequest> {
        self.read(key, |slot| slot.last.clone())
    }

    pub(super) fn requested_at(&self, key: &impl AsListId) -> Option<Instant> {
        self.read(key, |slot| Some(slot.used))
    }

    pub(super) fn pending(&self, key: &impl AsListId) -> Option<PendingList> {
        self.read(key, Slot::pending)
    }

    /// The list that may be shown again, with its age.
    pub fn reusable<T: List>(
        &self,
        key: &ListId,
        version: ListVersion,
    ) -> Option<(Arc<T>, Duration)> {
        self.read(key, |slot| {
            slot.reuse.filter(|terms| terms.version == version)?;
            downcast(slot.list.clone()?).zip(slot.reusable_age())
        })
    }

    pub(super) fn has_reusable(&self, server: &ServerName) -> bool {
        let is_reusable = |slot: &Slot| slot.reusable_age().is_some();
        (self.servers.get(server)).is_some_and(|lists| lists.requested.values().any(is_reusable))
    }

    fn read<T>(&self, key: &impl AsListId, read: impl FnOnce(&Slot) -> Option<T>) -> Option<T> {
        let key = &*key.as_list_id();
        read(self.servers.get(&key.server)?.requested.get(key)?)
    }

    /// Runs `fetch` in a task of its own, unless a request for this list is under way. A failure leaves the last good list.
    pub(super) fn request<T: List + Hash + PartialEq>(
        self: &Arc<Self>,
        key: &ListId,
        fetch: impl Future<Output = Result<T, ListFailure>> + 'static,
    ) -> PendingList {
        self.trim_if_full();
        let mut lists = self.servers.entry(key.server.clone()).or_default();
        let slot = self.slot(&mut lists.requested, key.clone(), LIST_ID_BYTES);
        if let Some(pending) = slot.pending() {
            return pending;
        }
        let (sender, outcome) = watch::channel(None);
        let began = clock::tokio_instant();
        slot.used = began;
        slot.request = Some(outcome.clone());
        let catalog = self.clone();
        let key = key.clone();
        spawn_local(async move {
            let fetched = fetch.await;
            let outcome: Outcome =
                fetched.map(|list| catalog.share(&key.server, Arc::new(list)).0 as _);
            // The slot may have been forgotten meanwhile, and another may have its key.
            if let Some(mut lists) = catalog.servers.get_mut(&key.server)
                && let Some(slot) = lists.requested.get_mut(&key)
                && slot.used == began
            {
                slot.finish(&outcome);
            }
            sender.send_replace(Some(outcome));
        });
        PendingList { began, outcome }
    }

    /// Makes a list that was requested for another reader the last one with this key.
    pub fn adopt(&self, key: &impl AsListId, list: Arc<dyn List>) {
        self.put(&key.as_list_id(), list, None);
    }

    pub fn keep_for_reuse(&self, key: &ListId, list: Arc<dyn List>, terms: ReuseTerms) {
        self.put(key, list, Some(terms));
    }

    fn put(&self, key: &ListId, list: Arc<dyn List>, reuse: Option<ReuseTerms>) {
        self.trim_if_full();
        let mut lists = self.servers.entry(key.server.clone()).or_default();
        let slot = self.slot(&mut lists.requested, key.clone(), LIST_ID_BYTES);
        slot.list = Some(list);
        slot.reuse = reuse;
        if slot.request.is_none() {
            slot.used = clock::tokio_instant();
        }
    }

    /// Forgets the list with this key if its server was configured differently when this was last called.
    pub(super) fn forget_if_changed(&self, key: &ListId, server: &Arc<Server>) {
        let mut lists = self.servers.entry(key.server.clone()).or_default();
        if lists.configuration.replace(server.clone()).as_ref() != Some(server) {
            lists.requested.remove(key);
        }
    }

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
    pub(super) fn outdate_if<T: List>(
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

    pub(super) fn note_new_page(&self, server: &ServerName) {
        let mut lists = self.servers.entry(server.clone()).or_default();
        lists.new_page = self.next_stamp();
    }

    /// When a server last changed its definitions, or sent a page that the node did not have.
    pub(super) fn last_news(&self, server: &ServerName) -> Stamp {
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

    pub(super) fn declared<T: List>(&self, server: &ServerName, key: &ReaderKey) -> Option<Arc<T>> {
        downcast(self.servers.get(server)?.declared.get(key)?.list.clone()?)
    }

    /// The list that has passed last, among those of the chosen readers.
    pub(super) fn newest_declared<T: List>(
        &self,
        server: &ServerName,
        is_chosen: fn(&ReaderKey) -> bool,
    ) -> Option<Arc<T>> {
        let lists = self.servers.get(server)?;
        let chosen = lists.declared.iter().filter(|(key, _)| is_chosen(key));
        downcast(chosen.max_by_key(|(_, slot)| slot.used)?.1.list.clone()?)
    }

    /// The lists of the chosen readers, by server.
    pub(super) fn all_declared<T: List>(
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
    pub(super) fn declare<T: List + Clone + Default>(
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

    /// The one copy of all lists of this server that equal this one, and whether it is new.
    pub(super) fn share<T: List + Hash + PartialEq>(
        &self,
        server: &ServerName,
        list: Arc<T>,
    ) -> (Arc<T>, bool) {
        let digest = digest(&list);
        let mut lists = self.servers.entry(server.clone()).or_default();
        let known = lists.different.get(&digest).and_then(Weak::upgrade);
        if let Some(known) = known.and_then(downcast).filter(|known| *known == list) {
            return (known, false);
        }
        self.bytes.fetch_add(list.bytes(), Relaxed);
        lists.different.insert(digest, Arc::downgrade(&list) as _);
        (list, true)
    }

    fn slot<'s, K: Hash + Eq>(
        &self,
        slots: &'s mut Slots<K>,
        key: K,
        key_bytes: usize,
    ) -> &'s mut Slot {
        slots.entry(key).or_insert_with(|| {
            let bytes = SLOT_BYTES + key_bytes;
            self.bytes.fetch_add(bytes, Relaxed);
            Slot {
                list: None,
                used: clock::tokio_instant(),
                last: None,
                request: None,
                reuse: None,
                bytes,
            }
        })
    }

    /// Forgets servers and readers that are gone, and the old lists of sessions.
    pub(super) fn retain(
        &self,
        has_server: impl Fn(&ServerName) -> bool,
        has_reader: impl Fn(&ReaderKey, &ServerName) -> bool,
    ) {
        let is_recent = |slot: &Slot| clock::since(slot.used) < SESSION_LIST_LIFE;
        self.servers.retain(|server, lists| {
            lists.declared.retain(|reader, slot| {
                (!reader.is_of_session() || is_recent(slot)) && has_reader(reader, server)
            });
            lists
                .requested
                .retain(|key, slot| key.session.is_none() || is_recent(slot));
            lists.different.retain(|_, list| list.strong_count() > 0);
            has_server(server)
        });
        self.next_stamp();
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

    fn reusable_age(&self) -> Option<Duration> {
        let terms = self.reuse?;
        Some(clock::since(terms.requested)).filter(|age| *age < terms.life)
    }

    fn finish(&mut self, outcome: &Outcome) {
        self.reuse = None;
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
    use crate::servers::catalog::{ListConnection, ListForm, ListKey, ListReader};
    use tokio::task::LocalSet;

    /// A list with this number that takes a tenth of the memory.
    #[derive(Debug, Hash, PartialEq)]
    struct Large(usize);

    impl List for Large {
        fn bytes(&self) -> usize {
            BYTES_MAX / 10
        }
    }

    /// A reader's own list, which consists of a shared one.
    #[derive(Clone, Debug, Default)]
    struct Own(Option<Arc<dyn List>>);

    impl List for Own {
        fn bytes(&self) -> usize {
            0
        }

        fn parts(&self) -> Vec<Arc<dyn List>> {
            Vec::from_iter(self.0.clone())
        }
    }

    fn reader_key(reader: usize) -> ReaderKey {
        let kind = proto::mcp::DefinitionKind::Tool;
        ReaderKey::new(
            kind,
            ListReader::default(),
            reader as u64,
            ListConnection::OfGrant,
        )
    }

    fn declare(catalog: &Catalog, server: &str, reader: usize, list: Large) {
        let server = ServerName::new(server);
        let (list, _) = catalog.share(&server, Arc::new(list));
        catalog.declare(&server, reader_key(reader), |own: &mut Own| {
            own.0 = Some(list)
        });
    }

    fn has(catalog: &Catalog, server: &str, reader: usize) -> bool {
        let list = catalog.declared::<Own>(&ServerName::new(server), &reader_key(reader));
        list.is_some()
    }

    fn count(catalog: &Catalog) -> usize {
        let live = |lists: &ServerLists| lists.different.values().filter_map(Weak::upgrade).count();
        catalog.servers.iter().map(|lists| live(&lists)).sum()
    }

    fn key(reader: usize) -> ListId {
        ListId::new(&ServerName::new("s"), &reader.to_string(), ListForm::Other)
    }

    #[test]
    fn a_list_is_reused_under_its_own_key_and_version_until_another_takes_its_slot() {
        let catalog = Catalog::default();
        let version = |changes| ListVersion {
            view: 1,
            pins: 1,
            changes,
        };
        let terms = ReuseTerms {
            version: version(0),
            requested: clock::instant(),
            life: Duration::MAX,
        };
        let reused = |reader, changes| catalog.reusable::<Large>(&key(reader), version(changes));
        catalog.keep_for_reuse(&key(0), Arc::new(Large(0)), terms);
        assert!(reused(0, 0).is_some() && reused(0, 1).is_none() && reused(1, 0).is_none());
        let by_text = ListKey {
            server: ServerName::new("s"),
            reader: "0".into(),
            is_of_session: false,
        };
        assert!(catalog.has_reusable(&by_text.server));
        catalog.adopt(&by_text, Arc::new(Large(1)));
        assert!(reused(0, 0).is_none() && !catalog.has_reusable(&by_text.server));
    }

    #[test]
    fn a_list_that_shows_a_change_is_current_unless_another_change_has_overtaken_it() {
        let catalog = Catalog::default();
        let server = ServerName::new("s");
        declare(&catalog, "s", 0, Large(0));
        let requested = catalog.next_stamp();
        let compare = |differs| catalog.outdate_if(&server, requested, |_, _: &Own, _| differs);
        assert!(compare(false) >= requested && catalog.changed(&server) < requested);
        assert!(compare(true) >= catalog.changed(&server) && catalog.changed(&server) > requested);
        assert!(compare(true) < catalog.changed(&server));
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
