//! Counts how often scanners have failed on an event while they answered about other text.
//!
//! A failed scan ends its poll or stream, so that the client asks again and loses no event. But a
//! scanner may fail on one text for ever, which would hold up all later events. One failure does not
//! show which of the two has happened, so the count lasts from one request to the next.

use daemon_base::{clock, lock};
use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash, RandomState},
    sync::Mutex,
    time::{Duration, Instant},
};

/// An event is withheld after so many failures in a row, which is all that a scanner that times out
/// can have before the event's server forgets the later ones.
const FAILURES_MAX: u8 = 6;
/// The failures must also have lasted this long. A scanner that fails quickly gets dozens of tries
/// meanwhile, and one that is overloaded can recover.
const FAILING_MIN: Duration = Duration::from_mins(2);
/// A count is forgotten this long after its last failure, because the scanner may have been mended.
const REMEMBERED: Duration = Duration::from_secs(600);
/// Most events with a count. A further event is asked about again until there is room.
const EVENTS_MAX: usize = 4_096;

/// What earlier scans of an event say about the next one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventStanding {
    failures: u8,
    failing_for: Duration,
}

impl EventStanding {
    /// A further failure then counts only if the scanner has just answered about another text.
    pub fn is_suspect(self) -> bool {
        self.failures > 0
    }

    pub fn is_unscannable(self) -> bool {
        self.failures >= FAILURES_MAX && self.failing_for >= FAILING_MIN
    }
}

#[derive(Clone, Copy)]
struct Streak {
    failures: u8,
    first: Instant,
    last: Instant,
}

impl Streak {
    fn is_remembered(&self) -> bool {
        clock::since(self.last) < REMEMBERED
    }
}

/// The failures on this node, by a hash of the event and its scanners.
#[derive(Default)]
pub struct EventFailures {
    hasher: RandomState,
    streaks: Mutex<HashMap<u64, Streak>>,
}

impl EventFailures {
    pub fn standing(&self, event: impl Hash) -> EventStanding {
        let streaks = lock(&self.streaks);
        let streak = streaks.get(&self.hasher.hash_one(event));
        let streak = streak.filter(|streak| streak.is_remembered());
        streak.map_or_else(EventStanding::default, |streak| EventStanding {
            failures: streak.failures,
            failing_for: streak.last - streak.first,
        })
    }

    /// Counts the failure of a scan that began at this standing. Scans that fail side by side count
    /// once, or a moment's outage would withhold an event that several clients wait for.
    pub fn count(&self, event: impl Hash, began_at: EventStanding, now: Instant) {
        let key = self.hasher.hash_one(event);
        let mut streaks = lock(&self.streaks);
        streaks.retain(|_, streak| streak.is_remembered());
        if streaks.len() >= EVENTS_MAX && !streaks.contains_key(&key) {
            return;
        }
        let streak = streaks.entry(key).or_insert(Streak {
            failures: 0,
            first: now,
            last: now,
        });
        if streak.failures <= began_at.failures {
            streak.failures = streak.failures.saturating_add(1);
        }
        streak.last = now;
    }

    /// Notes that the scanners have had a verdict about the event.
    pub fn clear(&self, event: impl Hash) {
        lock(&self.streaks).remove(&self.hasher.hash_one(event));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets the scans of an event fail one after the other, this long from now.
    fn fail(failures: &EventFailures, times: u8, after: Duration) -> EventStanding {
        for _ in 0..times {
            failures.count("odd", failures.standing("odd"), clock::instant() + after);
        }
        failures.standing("odd")
    }

    #[test]
    fn only_failures_in_a_row_make_an_event_unscannable() {
        let failures = EventFailures::default();
        fail(&failures, FAILURES_MAX - 1, Duration::ZERO);
        failures.clear("odd");
        fail(&failures, 1, Duration::ZERO);
        let standing = fail(&failures, FAILURES_MAX - 2, FAILING_MIN);
        assert!(standing.is_suspect() && !standing.is_unscannable());
        assert!(fail(&failures, 1, FAILING_MIN).is_unscannable());
        assert!(!failures.standing("other").is_suspect());
    }

    #[test]
    fn no_number_of_failures_in_a_short_time_makes_an_event_unscannable() {
        let failures = EventFailures::default();
        assert!(!fail(&failures, u8::MAX, Duration::ZERO).is_unscannable());
        assert!(fail(&failures, 1, FAILING_MIN).is_unscannable());
    }

    #[test]
    fn scans_that_fail_side_by_side_count_once() {
        let failures = EventFailures::default();
        let began_at = failures.standing("shared");
        (0..FAILURES_MAX).for_each(|_| failures.count("shared", began_at, clock::instant()));
        assert_eq!(failures.standing("shared").failures, 1);
    }

    #[test]
    fn a_full_table_takes_no_further_event() {
        let failures = EventFailures::default();
        let now = clock::instant();
        let streak = Streak {
            failures: 1,
            first: now,
            last: now,
        };
        lock(&failures.streaks).extend((0..EVENTS_MAX as u64).map(|key| (key, streak)));
        assert!(!fail(&failures, 1, Duration::ZERO).is_suspect());
    }
}
