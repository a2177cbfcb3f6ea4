//! Lets a node know that it has followed tasks before its last restart, which a cut can then miss.
//!
//! The ledger has one value for each node: which of its processes has last begun to follow a call,
//! and when. The next process keeps that time when it writes its own.

use super::{Claims, Sessions};
use crate::base::{clock, tasks::spawn};
use proto::{
    id::{GrantId, ServerName},
    location::LocationKey,
};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A process writes the value at most this often.
const NOTE_PAUSE_MS: u64 = 600_000;
/// No call is followed for longer than this after the value was written.
const LIFE_MS: u64 = 24 * 3_600_000 + NOTE_PAUSE_MS;

#[derive(Debug)]
pub(super) struct FollowingNote {
    process: u64,
    /// When this process has last written it, in milliseconds since 1970.
    written_ms: AtomicU64,
}

impl Default for FollowingNote {
    fn default() -> Self {
        Self {
            process: u64::from_le_bytes(clock::random()),
            written_ms: AtomicU64::new(0),
        }
    }
}

/// When another process than this one has last written the value; 0 if none has.
fn earlier_ms(value: &[u8], process: u64) -> u64 {
    let &[writer, written_ms, earlier_ms] = value.as_chunks().0 else {
        return 0;
    };
    let is_own = u64::from_le_bytes(writer) == process;
    u64::from_le_bytes(if is_own { earlier_ms } else { written_ms })
}

impl Sessions {
    /// Notes in the background that this process has begun to follow a call.
    pub(crate) fn note_following(&self) {
        let FollowingNote {
            process,
            written_ms,
        } = &self.following;
        let now_ms = clock::now().unix_ms;
        if now_ms.abs_diff(written_ms.load(Relaxed)) < NOTE_PAUSE_MS {
            return;
        }
        written_ms.store(now_ms, Relaxed);
        let process = *process;
        let (claims, key) = self.note_of_node();
        spawn(async move {
            let renewed = |value: &[u8]| {
                let parts = [process, now_ms, earlier_ms(value, process)];
                Some((parts.map(u64::to_le_bytes).concat(), ()))
            };
            claims.change(key, LIFE_MS, renewed).await
        });
    }

    /// Whether an earlier process of this node has followed calls that may still run.
    pub async fn may_have_forgotten_calls(&self) -> bool {
        let (claims, key) = self.note_of_node();
        let value = claims.read(key).await.unwrap_or_default();
        clock::now().unix_ms < earlier_ms(&value, self.following.process) + LIFE_MS
    }

    fn note_of_node(&self) -> (Claims, LocationKey) {
        let claims = self.claims(&GrantId::new(""), &ServerName::new(""));
        let key = claims.key("following", &self.peers.own().0.to_le_bytes());
        (claims, key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_reads_the_time_of_the_last_other_one() {
        let value = [7_u64, 2_000, 1_000].map(u64::to_le_bytes).concat();
        let read = [(&value[..], 7), (&value, 8), (&[], 8)];
        assert_eq!(
            read.map(|(value, process)| earlier_ms(value, process)),
            [1_000, 2_000, 0]
        );
    }
}
