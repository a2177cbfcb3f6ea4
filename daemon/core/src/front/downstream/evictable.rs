//! Chooses the connection that makes room when there are too many: one that has shown no grant, or
//! an idle one. A grant thus keeps only those with a call, a stream or an unsent reply.

use daemon_base::lock;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};
use tokio::task::AbortHandle;

/// Most connections without a grant for which idle ones make room. So a burst of clients has the
/// time to show its grants, and a flood of strangers closes no more idle ones than this at a time.
const NEWCOMERS_MAX: usize = 64;
/// Most connections among which an idle one is sought at once.
const SEARCHED_MAX: usize = 4_096;

/// The connections of all workers. Requests only set flags, so that none takes the lock.
#[derive(Debug, Default)]
pub struct Evictable {
    arrivals: AtomicU64,
    lists: Mutex<Lists>,
}

/// Connections in the order of their arrival.
#[derive(Debug, Default)]
struct Lists {
    /// One that shows a grant stays here until an eviction passes over it.
    unidentified: BTreeMap<u64, Arrival>,
    identified: BTreeMap<u64, Arrival>,
    /// Where the search for an idle one goes on.
    next_searched: u64,
}

#[derive(Debug)]
pub struct Arrival {
    pub peer: SocketAddr,
    pub is_identified: Arc<AtomicBool>,
    pub busy: BusyFlag,
    pub task: AbortHandle,
}

/// Whether a connection is serving a request of MCP, or has yet to send a reply.
#[derive(Clone, Debug, Default)]
pub struct BusyFlag(Arc<AtomicBool>);

impl BusyFlag {
    pub fn set(&self, is_busy: bool) {
        self.0.store(is_busy, Relaxed);
    }
}

impl Evictable {
    pub fn next_number(&self) -> u64 {
        self.arrivals.fetch_add(1, Relaxed)
    }

    pub fn insert(&self, number: u64, arrival: Arrival) {
        lock(&self.lists).unidentified.insert(number, arrival);
    }

    pub fn remove(&self, number: u64) {
        let mut lists = lock(&self.lists);
        lists.unidentified.remove(&number);
        lists.identified.remove(&number);
    }

    /// Closes one of so many connections, and returns where it came from.
    pub fn evict(&self, connections: usize) -> Option<SocketAddr> {
        let evicted = lock(&self.lists).take((connections / 8).clamp(1, NEWCOMERS_MAX))?;
        evicted.task.abort();
        Some(evicted.peer)
    }
}

impl Lists {
    fn take(&mut self, newcomers_max: usize) -> Option<Arrival> {
        let mut newcomers = 0;
        let mut next = 0;
        while newcomers < newcomers_max
            && let Some((&number, arrival)) = self.unidentified.range(next..).next()
        {
            next = number + 1;
            if arrival.is_identified.load(Relaxed) {
                self.identified
                    .extend(self.unidentified.remove_entry(&number));
            } else {
                newcomers += 1;
            }
        }
        if newcomers < newcomers_max
            && let Some(idle) = self.take_idle()
        {
            return Some(idle);
        }
        self.unidentified.pop_first().map(|(_, oldest)| oldest)
    }

    fn take_idle(&mut self) -> Option<Arrival> {
        let later = self.identified.range(self.next_searched..);
        let all = later.chain(self.identified.range(..self.next_searched));
        let (&number, _) = all.take(SEARCHED_MAX).find(|(number, arrival)| {
            self.next_searched = **number + 1;
            !arrival.busy.0.load(Relaxed)
        })?;
        self.identified.remove(&number)
    }
}
