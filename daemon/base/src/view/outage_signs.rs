//! Remembers that a server may be down behind an ingress, until a test has shown that it is not.
//!
//! Only a test that began after the last sign of an outage ends the doubt. An ordinary reply does
//! not, because it may come from a replica that finishes its calls before it stops. Each session
//! that has met a sign needs a test of its own, because its replica alone may be down.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// Two sessions with the same place displace each other, which costs the first one call.
const SESSION_PLACES: usize = 1_024;

#[derive(Debug, Default)]
pub struct OutageSigns {
    count: AtomicU64,
    /// So many signs had been seen when the latest test began that the server has passed.
    disproved: AtomicU64,
    /// The hashes of the sessions that have met a sign, and passed no test since.
    sessions: OnceLock<Box<[AtomicU64]>>,
}

/// A test that is under way. It has the number of signs at its beginning.
pub struct OutageTest(u64);

impl OutageSigns {
    /// Notes a sign, with the hash of the session that has met it.
    #[cold]
    pub fn note(&self, session: Option<u64>) {
        if let Some(session) = session {
            let new = || (0..SESSION_PLACES).map(|_| AtomicU64::new(0)).collect();
            place(self.sessions.get_or_init(new), session).store(session, Relaxed);
        }
        self.count.fetch_add(1, Relaxed);
    }

    /// The test that must come before a call in this session, if one must.
    #[inline]
    pub fn needed_test(&self, session: impl FnOnce() -> Option<u64>) -> Option<OutageTest> {
        let count = self.count.load(Relaxed);
        let is_in_doubt = |places: &[AtomicU64]| {
            session().is_some_and(|session| place(places, session).load(Relaxed) == session)
        };
        let is_needed = count > self.disproved.load(Relaxed)
            || self
                .sessions
                .get()
                .is_some_and(|places| is_in_doubt(places));
        is_needed.then_some(OutageTest(count))
    }

    pub fn note_passed(&self, test: OutageTest, session: Option<u64>) {
        self.disproved.fetch_max(test.0, Relaxed);
        if let (Some(places), Some(session)) = (self.sessions.get(), session) {
            let _ = place(places, session).compare_exchange(session, 0, Relaxed, Relaxed);
        }
    }
}

fn place(places: &[AtomicU64], session: u64) -> &AtomicU64 {
    &places[session as usize % places.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_disproves_only_the_signs_from_before_it() {
        let signs = OutageSigns::default();
        assert!(signs.needed_test(|| None).is_none());
        signs.note(None);
        let early = signs.needed_test(|| None).unwrap();
        signs.note(None);
        signs.note_passed(early, None);
        let late = signs.needed_test(|| None).unwrap();
        signs.note_passed(late, None);
        assert!(signs.needed_test(|| None).is_none());
    }

    #[test]
    fn a_session_that_has_met_a_sign_needs_a_test_of_its_own() {
        let signs = OutageSigns::default();
        signs.note(Some(7));
        signs.note_passed(signs.needed_test(|| Some(8)).unwrap(), Some(8));
        assert!(signs.needed_test(|| Some(8)).is_none());
        signs.note_passed(signs.needed_test(|| Some(7)).unwrap(), Some(7));
        assert!(signs.needed_test(|| Some(7)).is_none());
    }
}
