//! Judges a voter's own disk by how long its writes take.
//!
//! The disk is *late* while a write is overdue, or if its last sync was. Time in which it is late
//! adds to a score, and other time takes from it more slowly. The disk is *failing* from when the
//! score is full until it is zero again, so neither one slow sync nor one quick sync decides.
//!
//! Time is counted in ticks. A process that is suspended or gets no processor misses its ticks, and
//! so does not blame its disk.

use std::collections::VecDeque;

/// A write is overdue after this long. A read can wait for two syncs of the leader, and nodes give
/// it up after a second.
const OVERDUE_MS: u64 = 500;
const SCORE_MS_MAX: u64 = 2_500;
/// The score falls this many times more slowly than it rises.
const RECOVERY_FACTOR: u64 = 4;
/// A disk is prompt if it has not been late for this long.
const PROMPT_AFTER_MS: u64 = 2_000;
/// A failing disk that has nothing to write is tested after this long.
const PROBE_PAUSE_MS: u64 = 2_000;

#[derive(Debug, Default)]
pub(super) struct DiskHealth {
    now_ms: u64,
    /// The driver bounds their number.
    outstanding: VecDeque<Write>,
    synced_ms: u64,
    was_sync_overdue: bool,
    prompt_from_ms: u64,
    score_ms: u64,
    is_failing: bool,
}

#[derive(Debug)]
struct Write {
    number: u64,
    issued_ms: u64,
    must_sync: bool,
}

impl DiskHealth {
    pub(super) fn issued(&mut self, number: u64, must_sync: bool) {
        self.outstanding.push_back(Write {
            number,
            issued_ms: self.now_ms,
            must_sync,
        });
    }

    /// This write and all earlier ones are complete.
    pub(super) fn persisted(&mut self, number: u64) {
        while let Some(write) = self
            .outstanding
            .pop_front_if(|write| write.number <= number)
        {
            if write.must_sync {
                self.was_sync_overdue = self.is_overdue(&write);
                self.synced_ms = self.now_ms;
            }
        }
    }

    pub(super) fn tick(&mut self, tick_ms: u64) {
        self.now_ms += tick_ms;
        if self.is_late() {
            self.prompt_from_ms = self.now_ms + PROMPT_AFTER_MS;
            self.score_ms = (self.score_ms + tick_ms).min(SCORE_MS_MAX);
            self.is_failing |= self.score_ms == SCORE_MS_MAX;
        } else {
            self.score_ms = self
                .score_ms
                .saturating_sub(tick_ms.div_ceil(RECOVERY_FACTOR));
            self.is_failing &= self.score_ms > 0;
        }
    }

    pub(super) fn is_late(&self) -> bool {
        let oldest = self.outstanding.front();
        self.was_sync_overdue || oldest.is_some_and(|write| self.is_overdue(write))
    }

    pub(super) fn is_failing(&self) -> bool {
        self.is_failing
    }

    pub(super) fn is_prompt(&self) -> bool {
        self.now_ms >= self.prompt_from_ms
    }

    /// Whether a sync is needed only to see how long it takes.
    pub(super) fn needs_probe(&self) -> bool {
        let is_due = if self.is_failing {
            self.now_ms - self.synced_ms >= PROBE_PAUSE_MS
        } else {
            self.was_sync_overdue
        };
        is_due && self.outstanding.is_empty()
    }

    fn is_overdue(&self, write: &Write) -> bool {
        self.now_ms - write.issued_ms > OVERDUE_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(disk: &mut DiskHealth, ms: u64) {
        (0..ms / 100).for_each(|_| disk.tick(100));
    }

    fn sync(disk: &mut DiskHealth, ms: u64) {
        disk.issued(1, true);
        pass(disk, ms);
        disk.persisted(1);
    }

    #[test]
    fn one_slow_sync_costs_one_probe_and_is_forgotten() {
        let mut disk = DiskHealth::default();
        sync(&mut disk, 2_900);
        assert!(disk.needs_probe() && !disk.is_failing() && !disk.is_prompt());
        sync(&mut disk, 0);
        pass(&mut disk, 10_000);
        assert!(disk.is_prompt() && !disk.needs_probe());
    }

    #[test]
    fn quick_syncs_between_slow_ones_do_not_hide_a_failing_disk() {
        let mut disk = DiskHealth::default();
        for ms in [1_500, 0, 1_500, 0, 1_500, 0] {
            sync(&mut disk, ms);
        }
        assert!(disk.is_failing());
    }

    #[test]
    fn a_disk_recovers_only_ten_seconds_after_a_quick_sync() {
        let mut disk = DiskHealth::default();
        sync(&mut disk, 3_000);
        disk.issued(2, false);
        disk.persisted(2);
        pass(&mut disk, 60_000);
        assert!(disk.is_failing() && disk.needs_probe());
        sync(&mut disk, 0);
        pass(&mut disk, 9_900);
        assert!(disk.is_failing());
        pass(&mut disk, 100);
        assert!(!disk.is_failing() && !disk.needs_probe());
    }
}
