//! The latest cancellations on this node. A request may wait for room, a process or quota before it is sent. Its server cannot act
//! on a cancellation that comes meanwhile, so the gateway looks here at the last moment and does not send the request.

use daemon_base::lock;
use foldhash::fast::RandomState;
use proto::tagged_id::hash_id;
use std::{
    collections::VecDeque,
    hash::{BuildHasher, Hasher},
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// Beyond so many cancellations the oldest is forgotten.
const REMEMBERED_MAX: usize = 4_096;

/// Times are those of arrival, in nanoseconds of the boot clock. A request that arrives later may use a cancelled id again.
#[derive(Default)]
pub struct Cancellations {
    /// Lets a request during which nothing was cancelled pass without the lock.
    latest_ns: AtomicU64,
    /// Each with the hash of its session and id.
    remembered: Mutex<VecDeque<(u64, u64)>>,
    hasher: RandomState,
}

impl Cancellations {
    fn key(&self, session: u64, id: Option<&[u8]>) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        hasher.write_u64(session);
        id.into_iter().for_each(|id| hash_id(id, &mut hasher));
        hasher.finish()
    }

    /// Cancels the session's request with this id, JSON text. Without an id it cancels all that the session has sent.
    #[cold]
    pub fn note(&self, session: u64, id: Option<&[u8]>, at_ns: u64) {
        let mut remembered = lock(&self.remembered);
        if remembered.len() == REMEMBERED_MAX {
            remembered.pop_front();
        }
        remembered.push_back((self.key(session, id), at_ns));
        self.latest_ns.fetch_max(at_ns, Relaxed);
    }

    /// Whether the request that arrived at this time has been cancelled.
    #[inline]
    pub fn has(&self, session: u64, id: &[u8], arrived_ns: u64) -> bool {
        self.latest_ns.load(Relaxed) > arrived_ns && {
            let keys = [self.key(session, Some(id)), self.key(session, None)];
            lock(&self.remembered)
                .iter()
                .any(|(key, at_ns)| *at_ns > arrived_ns && keys.contains(key))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_request_of_the_same_session_is_cancelled() {
        let cancellations = Cancellations::default();
        cancellations.note(1, Some(b"7"), 100);
        cancellations.note(2, None, 200);
        assert!(cancellations.has(1, b"7", 99) && cancellations.has(2, b"8", 199));
        for (session, id, arrived_ns) in
            [(1, b"7", 101), (1, b"8", 99), (3, b"7", 99), (2, b"8", 201)]
        {
            assert!(!cancellations.has(session, id, arrived_ns));
        }
    }
}
