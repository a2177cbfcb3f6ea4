//! The latest cancellations on this node. A request may wait for room, a process or quota before it
//! is sent. Its server cannot act on a cancellation that comes meanwhile, so the gateway looks here
//! at the last moment and does not send the request. A request that was sent looks here when it is
//! woken for its session.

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
use tokio::sync::broadcast;

/// Beyond so many cancellations the oldest is forgotten.
const REMEMBERED_MAX: usize = 4_096;
/// A core that is further behind wakes the requests of all sessions.
const UNHEARD_MAX: usize = 256;

/// Times are those of arrival, in nanoseconds of the boot clock. A request that arrives later may
/// use a cancelled id again.
pub struct Cancellations {
    /// Lets a request during which nothing was cancelled pass without the lock.
    latest_ns: AtomicU64,
    /// Each with the hash of its session and id.
    remembered: Mutex<VecDeque<(u64, u64)>>,
    hasher: RandomState,
    sessions: broadcast::Sender<u64>,
}

impl Default for Cancellations {
    fn default() -> Self {
        Self {
            latest_ns: AtomicU64::default(),
            remembered: Mutex::default(),
            hasher: RandomState::default(),
            sessions: broadcast::Sender::new(UNHEARD_MAX),
        }
    }
}

impl Cancellations {
    /// Yields the key of each session that cancels something.
    pub fn subscribe(&self) -> broadcast::Receiver<u64> {
        self.sessions.subscribe()
    }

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
        let _ = self.sessions.send(session);
    }

    /// When the request that arrived at this time was cancelled, if it was.
    #[inline]
    pub fn time_of(&self, session: u64, id: &[u8], arrived_ns: u64) -> Option<u64> {
        if self.latest_ns.load(Relaxed) <= arrived_ns {
            return None;
        }
        let keys = [self.key(session, Some(id)), self.key(session, None)];
        let remembered = lock(&self.remembered);
        let mut own = remembered.iter().filter(|(key, _)| keys.contains(key));
        own.find_map(|(_, at_ns)| (*at_ns > arrived_ns).then_some(*at_ns))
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
        assert_eq!(cancellations.time_of(1, b"7", 99), Some(100));
        assert_eq!(cancellations.time_of(2, b"8", 199), Some(200));
        for (session, id, arrived_ns) in
            [(1, b"7", 101), (1, b"8", 99), (3, b"7", 99), (2, b"8", 201)]
        {
            assert_eq!(cancellations.time_of(session, id, arrived_ns), None);
        }
    }
}
