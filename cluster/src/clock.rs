//! Replicated time and the clock that it follows (`docs/src/cluster.md`, "When all clocks have jumped").
//!
//! During a term, replicated time is the leader's wall clock at its election plus what its boot clock has counted
//! since, so steps of the wall clock have no effect. Voters compare their clocks, and one whose clock is wrong does not
//! stand for election, is not invited to lead, and declines an invitation.

use proto_ledger::{
    command::NodeId,
    time::{Now, span},
};
use std::collections::BTreeMap;

/// A candidate yields if its clock differs from the median of the voters' clocks by more than this, milliseconds.
pub const OFFSET_MS_MAX: u64 = 500;
/// Without a leader for this long, the voter closest to replicated time may campaign, whatever its clock shows.
pub const YIELD_NS_MAX: u64 = 5_000_000_000;
/// Without a leader for this long, any voter may campaign, because the closest one may lack entries.
pub const YIELD_NS_LAST: u64 = 3 * YIELD_NS_MAX;
/// A voter whose clock was read longer ago counts as unreachable.
pub const READING_NS_MAX: u64 = 3_000_000_000;
/// At the start, a wall clock further behind replicated time than this is not trusted, milliseconds.
pub const BEHIND_MS_MAX: u64 = 3_600_000;
/// At the start, a wall clock further ahead of replicated time than this is not trusted, milliseconds.
pub const AHEAD_MS_MAX: u64 = 7 * 24 * 3_600_000;
/// Replicated time may run ahead of what the boot clock has counted by at most this, milliseconds.
pub const JUMP_MS_MAX: u64 = 3_600_000;
/// An idle leader writes the time to the log this often, milliseconds. The bounds above are measured from the last batch,
/// so this must be well below each of them.
pub const MARK_INTERVAL_MS: u64 = 600_000;

/// Why this node's clock is not trusted. It waits for `tollgate cluster accept-clock`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClockProblem {
    #[error("the wall clock is {} behind the cluster's time", span(.by_ms / 1_000))]
    Behind { by_ms: u64 },
    #[error("the wall clock is {} ahead of the cluster's time", span(.by_ms / 1_000))]
    Ahead { by_ms: u64 },
}

/// A voter's clock, and its readings of the other voters' clocks.
#[derive(Clone, Debug)]
pub struct ReplicatedClock {
    me: NodeId,
    /// Both clocks at this node's election.
    base: Option<Now>,
    others: BTreeMap<NodeId, Reading>,
    /// The last known replicated time, and the boot clock at that moment.
    last_time: Option<TimeSample>,
    problem: Option<ClockProblem>,
}

/// A wall clock read over the network, assuming that both directions took equally long.
#[derive(Clone, Copy, Debug)]
struct Reading {
    unix_ms: u64,
    boot_ns: u64,
}

#[derive(Clone, Copy, Debug)]
struct TimeSample {
    now_ms: u64,
    boot_ns: u64,
}

impl ReplicatedClock {
    /// `now_ms` is replicated time according to the disk, or 0 if the disk has none.
    pub fn new(me: NodeId, now_ms: u64, now: Now) -> Self {
        let behind_ms = now_ms.saturating_sub(now.unix_ms);
        let ahead_ms = now.unix_ms.saturating_sub(now_ms);
        let problem = match now_ms {
            0 => None,
            _ if behind_ms > BEHIND_MS_MAX => Some(ClockProblem::Behind { by_ms: behind_ms }),
            _ if ahead_ms > AHEAD_MS_MAX => Some(ClockProblem::Ahead { by_ms: ahead_ms }),
            _ => None,
        };
        Self {
            me,
            base: None,
            others: BTreeMap::new(),
            // It is not known how long the node was off, so the first stamp may be as far ahead as the wall clock.
            last_time: None,
            problem,
        }
    }

    pub fn elected(&mut self, now: Now) {
        self.base = Some(now);
    }

    /// This node no longer leads.
    pub fn deposed(&mut self) {
        self.base = None;
    }

    /// A batch with this time was applied.
    pub fn applied(&mut self, now_ms: u64, now: Now) {
        self.last_time = Some(TimeSample {
            now_ms,
            boot_ns: now.boot_ns,
        });
        self.trust_if_near(now_ms, now);
    }

    /// Trusts a follower's wall clock once it is corrected, without waiting for the next batch. A leader's time still
    /// follows the clock that it was elected with.
    pub fn check_again(&mut self, now: Now) {
        if let (None, Some(last)) = (self.base, self.last_time) {
            self.trust_if_near(last.now_ms.saturating_add(since_ms(last.boot_ns, now)), now);
        }
    }

    fn trust_if_near(&mut self, now_ms: u64, now: Now) {
        if now_ms.abs_diff(now.unix_ms) < BEHIND_MS_MAX {
            self.problem = None;
        }
    }

    /// The operator confirmed this node's clock: replicated time continues from `now_ms`.
    pub fn accepted(&mut self, now_ms: u64, now: Now) {
        self.problem = None;
        if self.base.is_some() {
            self.base = Some(Now {
                unix_ms: now_ms,
                ..now
            });
        }
        self.last_time = Some(TimeSample {
            now_ms,
            boot_ns: now.boot_ns,
        });
    }

    /// The time of the leader's next batch. `now_ms` is the last applied time.
    pub fn stamp(&mut self, now_ms: u64, now: Now) -> Result<u64, ClockProblem> {
        if let Some(problem) = self.problem {
            return Err(problem);
        }
        let base = self.base.unwrap_or(now);
        let stamp = base.unix_ms.saturating_add(since_ms(base.boot_ns, now));
        if let Some(last) = self.last_time {
            let latest = last
                .now_ms
                .saturating_add(since_ms(last.boot_ns, now))
                .saturating_add(JUMP_MS_MAX);
            if last.now_ms > 0 && stamp > latest {
                let by_ms = stamp - (latest - JUMP_MS_MAX);
                let problem = ClockProblem::Ahead { by_ms };
                self.problem = Some(problem);
                return Err(problem);
            }
        }
        Ok(stamp.max(now_ms))
    }

    /// The leader's present time, for display: the last applied time `now_ms` may be minutes old.
    pub fn present_ms(&self, now_ms: u64, now: Now) -> u64 {
        match (self.base, self.problem) {
            (Some(base), None) => {
                now_ms.max(base.unix_ms.saturating_add(since_ms(base.boot_ns, now)))
            }
            _ => now_ms,
        }
    }

    pub fn problem(&self) -> Option<ClockProblem> {
        self.problem
    }

    /// Takes the response to a clock request that was sent at `asked_ns`.
    pub fn record_reading(&mut self, node: NodeId, sent_ns: u64, unix_ms: u64, now: Now) {
        let Some(round_trip_ns) = now.boot_ns.checked_sub(sent_ns) else {
            return;
        };
        if node == self.me || round_trip_ns > READING_NS_MAX {
            return;
        }
        let boot_ns = sent_ns + round_trip_ns / 2;
        self.others.insert(node, Reading { unix_ms, boot_ns });
    }

    pub fn retain(&mut self, is_voter: impl Fn(NodeId) -> bool) {
        self.others.retain(|node, _| is_voter(*node));
    }

    /// A voter's wall clock minus this node's, milliseconds, if it was read recently.
    pub fn offset_ms(&self, node: NodeId, now: Now) -> Option<i64> {
        let reading = self.others.get(&node)?;
        let shows = reading.current_ms(now)?;
        Some(shows.saturating_sub_unsigned(now.unix_ms))
    }

    /// Whether a voter's clock was read recently and is close to replicated time. `now_ms` is the last applied time.
    pub fn is_trusted(&self, node: NodeId, now_ms: u64, now: Now) -> bool {
        let shows = self
            .others
            .get(&node)
            .and_then(|reading| reading.current_ms(now));
        let estimate = self.estimate_ms(now_ms, now);
        shows.is_some_and(|shows| shows.abs_diff(estimate) < JUMP_MS_MAX)
    }

    /// Replicated time, continued by the boot clock.
    fn estimate_ms(&self, now_ms: u64, now: Now) -> i64 {
        to_i64(match self.last_time {
            Some(last) => last.now_ms.saturating_add(since_ms(last.boot_ns, now)),
            None => now_ms,
        })
    }

    /// This node's wall clock minus the median of all reachable voters' clocks, milliseconds.
    pub fn offset_from_median_ms(&self, now: Now) -> i64 {
        let mut shown: Vec<i64> = self
            .others
            .values()
            .filter_map(|r| r.current_ms(now))
            .collect();
        shown.push(to_i64(now.unix_ms));
        to_i64(now.unix_ms).saturating_sub(median(shown))
    }

    /// Whether another voter's clock was read recently.
    pub fn has_readings(&self, now: Now) -> bool {
        let mut readings = self.others.values();
        readings.any(|reading| reading.current_ms(now).is_some())
    }

    /// Whether leadership may be handed to this voter, which may be this node. Its clock must be
    /// near the median. If none is, as with two that differ, it must be the closest to replicated
    /// time. `now_ms` is the last applied time.
    pub fn may_succeed(&self, node: NodeId, now_ms: u64, now: Now) -> bool {
        let others = self.others.iter();
        let mut clocks: BTreeMap<NodeId, i64> = others
            .filter_map(|(node, reading)| Some((*node, reading.current_ms(now)?)))
            .collect();
        clocks.insert(self.me, to_i64(now.unix_ms));
        let estimate = self.estimate_ms(now_ms, now);
        // Clocks that have leapt would wait for the operator, so they do not outvote another.
        let is_trusted = |shows: i64| shows.abs_diff(estimate) < JUMP_MS_MAX;
        if clocks.values().copied().any(is_trusted) {
            clocks.retain(|_, shows| is_trusted(*shows));
        }
        let Some(&own) = clocks.get(&node) else {
            return false;
        };
        let median = median(clocks.values().copied().collect());
        let is_near = |shows: i64| shows.abs_diff(median) <= OFFSET_MS_MAX;
        let is_better =
            |shows: i64| is_near(shows) || shows.abs_diff(estimate) < own.abs_diff(estimate);
        is_near(own) || !clocks.values().copied().any(is_better)
    }

    /// Whether this node may stand for election after `leaderless_ns` without a leader.
    pub fn may_campaign(&self, leaderless_ns: u64, now_ms: u64, now: Now) -> bool {
        if self.offset_from_median_ms(now).unsigned_abs() <= OFFSET_MS_MAX
            || leaderless_ns >= YIELD_NS_LAST
        {
            return true;
        }
        if leaderless_ns < YIELD_NS_MAX {
            return false;
        }
        let estimate = self.estimate_ms(now_ms, now);
        let own = (to_i64(now.unix_ms).abs_diff(estimate), self.me);
        self.others
            .iter()
            .filter_map(|(node, reading)| Some((reading.current_ms(now)?, *node)))
            .all(|(shows, node)| own < (shows.abs_diff(estimate), node))
    }
}

impl Reading {
    /// What that clock shows now, if it was read recently.
    fn current_ms(&self, now: Now) -> Option<i64> {
        let age_ns = now.boot_ns.saturating_sub(self.boot_ns);
        (age_ns <= READING_NS_MAX).then(|| to_i64(self.unix_ms.saturating_add(age_ns / 1_000_000)))
    }
}

/// The list must not be empty.
fn median(mut shown: Vec<i64>) -> i64 {
    shown.sort_unstable();
    let (low, high) = (shown[(shown.len() - 1) / 2], shown[shown.len() / 2]);
    low.saturating_add((high.saturating_sub(low)) / 2)
}

fn since_ms(boot_ns: u64, now: Now) -> u64 {
    now.boot_ns.saturating_sub(boot_ns) / 1_000_000
}

fn to_i64(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);
    const DAY: u64 = 24 * 3_600_000;
    const T: u64 = 1_800_000_000_000;

    fn at(unix_ms: u64, boot_ms: u64) -> Now {
        Now {
            unix_ms,
            boot_ns: boot_ms * 1_000_000,
        }
    }

    #[test]
    fn within_a_term_steps_of_the_wall_clock_are_ignored_and_time_never_goes_back() {
        let mut clock = ReplicatedClock::new(ME, T, at(T + 5, 100));
        clock.elected(at(T + 10, 200));
        assert_eq!(clock.stamp(T, at(T + 9 * DAY, 1_200)), Ok(T + 1_010));
        assert_eq!(clock.stamp(T, at(0, 2_200)), Ok(T + 2_010));
        assert_eq!(clock.stamp(T + 5_000, at(T, 3_200)), Ok(T + 5_000));
    }

    #[test]
    fn a_clock_that_is_far_off_at_the_start_waits_for_the_operator() {
        for (wall, is_believed) in [
            (T - BEHIND_MS_MAX, true),
            (T - BEHIND_MS_MAX - 1, false),
            (T + AHEAD_MS_MAX, true),
            (T + AHEAD_MS_MAX + 1, false),
        ] {
            let mut clock = ReplicatedClock::new(ME, T, at(wall, 0));
            clock.elected(at(wall, 0));
            assert_eq!(clock.stamp(T, at(wall, 0)).is_ok(), is_believed, "{wall}");
            clock.accepted(wall, at(wall, 1_000));
            assert_eq!(clock.stamp(wall, at(wall, 2_000)), Ok(wall + 1_000));
        }
        assert_eq!(ReplicatedClock::new(ME, 0, at(T, 0)).problem(), None);
    }

    #[test]
    fn a_running_leader_does_not_leap_more_than_an_hour() {
        let mut clock = ReplicatedClock::new(ME, T, at(T, 0));
        clock.applied(T, at(T, 0));
        clock.elected(at(T + 2 * JUMP_MS_MAX, 1_000));
        let wall = at(T + 2 * JUMP_MS_MAX, 1_000);
        assert!(matches!(
            clock.stamp(T, wall),
            Err(ClockProblem::Ahead { .. })
        ));
        assert!(clock.problem().is_some());
        // Another leader's time is close to the wall clock, so the problem is solved.
        clock.applied(T + 2 * JUMP_MS_MAX, wall);
        assert_eq!(clock.problem(), None);
    }

    #[test]
    fn a_candidate_that_is_off_the_median_yields_for_a_while() {
        let clock_with = |walls: &[u64], now: Now| {
            let mut clock = ReplicatedClock::new(ME, T, now);
            clock.applied(T, now);
            for (other, wall) in walls.iter().enumerate() {
                let sent_ns = now.boot_ns - 10_000_000;
                clock.record_reading(NodeId(other as u64 + 2), sent_ns, wall - 5, now);
            }
            clock
        };
        let now = at(T, 1_000);
        let may = |walls: &[u64], leaderless_ns| {
            clock_with(walls, now).may_campaign(leaderless_ns, T, now)
        };
        assert!(may(&[], 0));
        assert!(may(&[T + 400, T + 450], 0));
        assert!(may(&[T + 1_000], 0), "half a second from the middle of two");
        assert!(!may(&[T + 1_100], 0));
        assert!(!may(&[T + 700, T + 800], 0));
        assert!(may(&[T + 700, T - 800], 0));
        assert!(
            may(&[T + 700, T + 800], YIELD_NS_MAX),
            "nearest to replicated time"
        );
        let far = at(T + 5_000, 1_000);
        assert!(!clock_with(&[T, T], far).may_campaign(YIELD_NS_MAX, T, far));
        assert!(clock_with(&[T, T], far).may_campaign(YIELD_NS_LAST, T, far));
        assert_eq!(
            clock_with(&[T + 20], now).offset_ms(NodeId(2), now),
            Some(20)
        );
        let later = at(T + 10_000, 11_000);
        assert_eq!(clock_with(&[T + 20], now).offset_ms(NodeId(2), later), None);
    }
}
