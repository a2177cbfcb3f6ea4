//! Connections that have not shown a grant yet. Anybody can open those, so they make room when there are too many.

use crate::lock;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};
use tokio::task::AbortHandle;

/// In the order of their arrival, over all workers. One that shows a grant stays listed until it ends or is passed over, so that
/// no request takes the lock.
#[derive(Debug, Default)]
pub struct Unidentified {
    arrivals: AtomicU64,
    listed: Mutex<BTreeMap<u64, Arrival>>,
}

#[derive(Debug)]
pub struct Arrival {
    pub peer: SocketAddr,
    pub is_identified: Arc<AtomicBool>,
    pub task: AbortHandle,
}

impl Unidentified {
    pub fn next_number(&self) -> u64 {
        self.arrivals.fetch_add(1, Relaxed)
    }

    pub fn insert(&self, number: u64, arrival: Arrival) {
        lock(&self.listed).insert(number, arrival);
    }

    pub fn remove(&self, number: u64) {
        lock(&self.listed).remove(&number);
    }

    /// Closes the oldest one, and returns where it came from.
    pub fn evict(&self) -> Option<SocketAddr> {
        loop {
            let (_, oldest) = lock(&self.listed).pop_first()?;
            if !oldest.is_identified.load(Relaxed) {
                oldest.task.abort();
                return Some(oldest.peer);
            }
        }
    }
}
