//! Learns for how long a server keeps an idle connection open.
//!
//! A request that crosses the server's close is lost. It cannot be sent again, because from here it
//! looks like one that the server has read before it failed. Servers close after two seconds or
//! after minutes, and few announce when. So a connection is used again only at an idle time that
//! others have outlasted by a margin. Those that are too old to be used stay in their pool, where
//! they show whether the server keeps them for longer.

use std::time::{Duration, Instant};

/// No server is expected to close a connection so soon.
const ALWAYS_SAFE: Duration = Duration::from_millis(500);
/// This covers a round trip, and servers that look for idle connections only once a second.
const MARGIN: Duration = Duration::from_secs(2);
/// For so long after a close, a connection that lasts longer proves nothing. It may lead to another
/// replica, or to a server that was too busy to close it in time.
const CLOSE_REMEMBERED: Duration = Duration::from_mins(5);

#[derive(Default)]
pub(super) struct IdleLife {
    /// The server has kept connections for at least this long.
    proven: Duration,
    last_close: Option<Instant>,
}

impl IdleLife {
    /// Whether a connection that has been idle for so long can take a request.
    #[inline]
    pub fn is_safe(&self, idle: Duration) -> bool {
        idle <= ALWAYS_SAFE || idle + MARGIN <= self.proven
    }

    pub fn note_open(&mut self, idle: Duration, now: Instant) {
        if self
            .last_close
            .is_none_or(|at| now >= at + CLOSE_REMEMBERED)
        {
            self.proven = self.proven.max(idle);
        }
    }

    /// Notes that the server has closed a connection, which was last seen open at this idle time.
    pub fn note_closed(&mut self, last_open: Duration, now: Instant) {
        self.proven = self.proven.min(last_open);
        self.last_close = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn an_idle_time_is_safe_once_another_connection_has_outlasted_it() {
        let mut life = IdleLife::default();
        assert!(life.is_safe(Duration::ZERO) && !life.is_safe(s(1)));
        life.note_open(s(10), clock::instant());
        assert!(life.is_safe(s(8)) && !life.is_safe(s(9)));
    }

    #[test]
    fn the_earliest_close_counts_until_it_is_forgotten() {
        let now = clock::instant();
        let mut life = IdleLife::default();
        life.note_open(s(18), now);
        life.note_closed(s(4), now);
        life.note_open(s(18), now + s(1));
        assert!(life.is_safe(s(2)) && !life.is_safe(s(3)));
        life.note_open(s(18), now + CLOSE_REMEMBERED);
        assert!(life.is_safe(s(16)));
    }
}
