//! The table behind the [`Catalog`].
//!
//! Each server has a [`Slot`] for every reader of a list. A slot holds the last good list, in one of the forms that implement
//! [`List`], and the state of the request for a newer one. Slots with equal lists share one copy. Finding and filling a slot
//! take the same time however many readers a server has.

mod declarations;
mod eviction;
mod requests;
#[cfg(test)]
mod tests;

pub(super) use requests::ListFailure;

use super::{
    reader::ReaderKey,
    requested::{ListId, ReuseTerms},
};
use crate::servers::upstream::EndedConnection;
use daemon_base::{clock, view::Server};
use dashmap::DashMap;
use foldhash::fast::RandomState;
use proto_ledger::id::ServerName;
use requests::{FinishedRequest, Outcome};
use std::{
    any::Any,
    collections::{HashMap, HashSet},
    hash::{BuildHasher, Hash},
    sync::{
        Arc, LazyLock, Weak,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};
use tokio::{
    sync::{Mutex, watch},
    time::Instant,
};

/// What a slot takes beside its key and its list, roughly.
const SLOT_BYTES: usize = 256;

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
    /// The connections that have ended since the last sweep.
    ended: std::sync::Mutex<HashSet<EndedConnection, RandomState>>,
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

impl Catalog {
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
}

/// A hash whose key is secret, so that no server can make many lists with the same.
pub(super) fn digest(value: &impl Hash) -> u64 {
    static KEY: LazyLock<std::hash::RandomState> = LazyLock::new(Default::default);
    KEY.hash_one(value)
}

fn downcast<T: List>(list: Arc<dyn List>) -> Option<Arc<T>> {
    (list as Arc<dyn Any + Send + Sync>).downcast().ok()
}
