//! How long the log's latest syncs took, to tell an operator that the disk is slow.

use std::time::{Duration, Instant};

/// A disk is slow if two of its latest syncs took this long. A single one says little.
const SLOW: Duration = Duration::from_millis(100);
/// A disk is also slow while a sync has not ended after this long.
const STALLED: Duration = Duration::from_secs(1);
const KEPT: usize = 8;
/// Syncs are forgotten after this long without another, because an idle node has none that could show a recovery.
const KEPT_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Syncs {
    latest: [Duration; KEPT],
    running_since: Option<Instant>,
    ended: Option<Instant>,
}

impl Syncs {
    pub(super) fn begin(&mut self, now: Instant) {
        self.latest = self.recent(now);
        self.running_since = Some(now);
    }

    pub(super) fn end(&mut self, took: Duration) {
        self.ended = self.running_since.take().map(|since| since + took);
        self.latest.rotate_right(1);
        self.latest[0] = took;
    }

    /// How long a sync takes, if the disk is slow.
    pub(super) fn slow(&self, now: Instant) -> Option<Duration> {
        let mut sorted = self.recent(now);
        sorted.sort_unstable();
        let usual = Some(sorted[KEPT - 2]).filter(|took| *took >= SLOW);
        let running = self.running_since.map(|since| now.duration_since(since));
        usual.max(running.filter(|took| *took >= STALLED))
    }

    fn recent(&self, now: Instant) -> [Duration; KEPT] {
        match self.ended {
            Some(ended) if now.duration_since(ended) > KEPT_FOR => Default::default(),
            _ => self.latest,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_platform::clock;

    #[test]
    fn a_disk_is_slow_from_its_second_slow_sync_or_while_one_hangs() {
        let (ms, now) = (Duration::from_millis, clock::instant());
        let mut syncs = Syncs::default();
        syncs.end(ms(900));
        assert_eq!(syncs.slow(now), None);
        syncs.end(ms(300));
        assert_eq!(syncs.slow(now), Some(ms(300)));
        (1..KEPT).for_each(|_| syncs.end(ms(1)));
        syncs.begin(now);
        assert_eq!(syncs.slow(now + ms(999)), None);
        assert_eq!(syncs.slow(now + ms(5_000)), Some(ms(5_000)));
    }

    #[test]
    fn slow_syncs_are_forgotten_after_an_idle_minute() {
        let (took, now) = (Duration::from_millis(300), clock::instant());
        let mut syncs = Syncs::default();
        for _ in 0..2 {
            syncs.begin(now);
            syncs.end(took);
        }
        assert_eq!(syncs.slow(now + KEPT_FOR), Some(took));
        let later = now + 2 * KEPT_FOR;
        assert_eq!(syncs.slow(later), None);
        syncs.begin(later);
        syncs.end(took);
        assert_eq!(syncs.slow(later + took), None, "a single one");
    }
}
