//! The sessions at endpoints for several servers whose whole life this process has seen.
//!
//! On a node without peers, the ledger has only what this process or an earlier one has written.
//! So for a session that began here, the node knows which records do not exist, and need not wake
//! the cluster's thread to read them. A session that is forgotten here costs only those reads.

use super::Session;
use daemon_base::lock;
use foldhash::fast::RandomState;
use std::{collections::HashMap, sync::Mutex};

/// Beyond this many sessions, all are forgotten. Many clients never end theirs.
const SESSIONS_MAX: usize = 4_096;

/// By the key of each session that has not ended, the keys of its slots that may have a record.
#[derive(Default)]
pub(super) struct WitnessedSessions(Mutex<HashMap<u64, Vec<u64>, RandomState>>);

impl WitnessedSessions {
    pub(super) fn begin(&self, session: &Session) {
        let mut sessions = lock(&self.0);
        if sessions.len() == SESSIONS_MAX {
            sessions.clear();
        }
        sessions.entry(session.key).or_default();
    }

    /// Whether the ledger certainly has no record for this slot of the session.
    pub(super) fn lacks_record(&self, session: &Session, slot: u64) -> bool {
        lock(&self.0)
            .get(&session.key)
            .is_some_and(|opened| !opened.contains(&slot))
    }

    /// Must be called before the slot's first record is written.
    pub(super) fn note_opening(&self, session: &Session, slot: u64) {
        if let Some(opened) = lock(&self.0).get_mut(&session.key)
            && !opened.contains(&slot)
        {
            opened.push(slot);
        }
    }

    pub(super) fn end(&self, session: &Session) {
        lock(&self.0).remove(&session.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session() -> Session {
        Session::new("2025-11-25", Default::default())
    }

    #[test]
    fn a_record_is_ruled_out_only_from_the_beginning_until_an_opening_or_the_end() {
        let witnessed = WitnessedSessions::default();
        let session = session();
        let lacking = || [1, 2, session.key].map(|slot| witnessed.lacks_record(&session, slot));
        assert_eq!(lacking(), [false; 3]);
        witnessed.begin(&session);
        assert_eq!(lacking(), [true; 3]);
        witnessed.note_opening(&session, 1);
        assert_eq!(lacking(), [false, true, true]);
        witnessed.end(&session);
        assert_eq!(lacking(), [false; 3]);
    }

    #[test]
    fn nothing_is_ruled_out_for_a_session_that_others_have_displaced() {
        let witnessed = WitnessedSessions::default();
        let first = session();
        witnessed.begin(&first);
        (0..SESSIONS_MAX).for_each(|_| witnessed.begin(&session()));
        witnessed.note_opening(&first, 1);
        assert!(!witnessed.lacks_record(&first, 2));
    }
}
