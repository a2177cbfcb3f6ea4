//! Recognises replicas with sessions that hide behind one address.
//!
//! A server that restarts loses the sessions from before that moment. Hidden replicas keep losing
//! new ones, because each connection reaches another of them.

use std::collections::VecDeque;

/// Most sessions whose beginning is remembered.
const BEGUN_MAX: usize = 256;
/// So many losses within this time are the symptom, each of a session that began after the last.
const LOSSES: usize = 4;
const WINDOW_MS: u64 = 600_000;

/// Times are milliseconds of the boot clock, and sessions are hashes of their ids.
#[derive(Debug, Default)]
pub struct SessionLosses {
    /// The sessions that have begun since the last loss.
    begun: VecDeque<u64>,
    losses_ms: VecDeque<u64>,
}

impl SessionLosses {
    pub fn note_beginning(&mut self, session: u64) {
        self.begun.truncate(BEGUN_MAX - 1);
        self.begun.push_front(session);
    }

    pub fn note_loss(&mut self, session: u64, now_ms: u64) {
        if self.begun.contains(&session) {
            self.begun.clear();
            self.note_denial(now_ms);
        }
    }

    /// The server has denied knowing a session that it has served right afterwards.
    pub fn note_denial(&mut self, now_ms: u64) {
        self.losses_ms.truncate(LOSSES - 1);
        self.losses_ms.push_front(now_ms);
    }

    pub fn are_suspicious(&self, now_ms: u64) -> bool {
        (self.losses_ms.get(LOSSES - 1)).is_some_and(|oldest_ms| now_ms < oldest_ms + WINDOW_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_restart_is_no_symptom_and_new_sessions_that_keep_getting_lost_are() {
        let mut losses = SessionLosses::default();
        (0..50).for_each(|session| losses.note_beginning(session));
        for session in 0..50 {
            losses.note_loss(session, 0);
            losses.note_beginning(100 + session);
        }
        assert!(!losses.are_suspicious(0));
        for session in 200..203 {
            losses.note_beginning(session);
            losses.note_loss(session, 1);
        }
        assert!(losses.are_suspicious(1) && !losses.are_suspicious(WINDOW_MS));
    }
}
