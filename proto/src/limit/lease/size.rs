//! How much to request: enough for a short time at the present rate, so that a crash loses little.

use super::MS;
use crate::limit::amount::UNITS_MAX;

/// The first lease is this many times the call's amount.
const FIRST: u64 = 4;
/// A generous limit is leased for this many calls at least, because each lease costs a commit …
const GENEROUS_CALLS: u64 = 64;
/// … but never more than this part of it for that reason, because a crash may lose the lease.
const GENEROUS_PART: u64 = 1_024;
/// A lease that is used up sooner was too small: the next one is twice as large.
const SHORT_NS: u64 = 200 * MS;
/// How long a lease should last at least and at most: half of the time for which the key has been in use.
const HOLD_NS: (u64, u64) = (200 * MS, 5_000 * MS);
/// Time constant of the measured rate.
const MEMORY_NS: u64 = 1_000 * MS;
const SECOND_NS: u64 = 1_000 * MS;

/// The demand for one counter on this node.
#[derive(Clone, Debug, Default)]
pub(super) struct Demand {
    /// The last size; 0 before the first lease and after an idle time.
    size: u64,
    /// Units a second.
    rate: u64,
    /// When the last lease was sized, and how many units were spent by then.
    sized_ns: u64,
    sized_spent: u128,
    /// Since when the key has been in use.
    since_ns: u64,
    /// The last number of spent units, and when it was first seen.
    spent: u128,
    changed_ns: u64,
    /// No use was seen since the last [`Demand::reset`].
    is_idle: bool,
    /// The limit's `max`, or 0 if it is not known.
    pub(super) max: u64,
}

impl Demand {
    /// Records the units spent so far: a change shows that the key is in use.
    pub(super) fn observe(&mut self, spent: u128, now_ns: u64) {
        if spent != self.spent {
            self.spent = spent;
            self.touch(now_ns);
        }
    }

    pub(super) fn touch(&mut self, now_ns: u64) {
        (self.changed_ns, self.is_idle) = (now_ns, false);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// How many units a node may hold without a present need for them.
    pub(super) fn spare_max(&self) -> u64 {
        self.max / GENEROUS_PART
    }

    pub(super) fn changed_ns(&self) -> u64 {
        self.changed_ns
    }

    pub(super) fn sized_ns(&self) -> u64 {
        self.sized_ns
    }

    pub(super) fn is_used(&self) -> bool {
        self.spent > self.sized_spent
    }

    /// Starts a new window: totals start at zero, the measured rate stays.
    pub(super) fn start_window(&mut self) {
        (self.spent, self.sized_spent) = (0, 0);
    }

    /// The key is no longer used: the next lease is sized like a first one.
    pub(super) fn reset(&mut self) {
        self.size = 0;
        self.rate = 0;
        self.is_idle = true;
    }

    /// Other nodes need the quota: leases grow again from half their size.
    pub(super) fn shrink(&mut self) {
        self.size /= 2;
        self.rate /= 2;
    }

    /// How many units this node should have for calls of `amount`, for `hold_ns` at most.
    pub(super) fn next_size(&mut self, amount: u64, hold_ns: u64, now_ns: u64) -> u64 {
        let passed_ns = now_ns.saturating_sub(self.sized_ns).max(1);
        let used = self.spent.saturating_sub(self.sized_spent);
        if self.size == 0 {
            self.since_ns = now_ns;
            self.size = amount.saturating_mul(FIRST);
        } else {
            self.measure(used, passed_ns);
            if passed_ns < SHORT_NS && used >= u128::from(self.size / 2) {
                self.size = self.size.saturating_mul(2);
            } else {
                let hold_ns = (now_ns.saturating_sub(self.since_ns) / 2)
                    .clamp(HOLD_NS.0, HOLD_NS.1)
                    .min(hold_ns.max(HOLD_NS.0));
                let units = u128::from(self.rate) * u128::from(hold_ns) / u128::from(SECOND_NS);
                self.size = u64::try_from(units).unwrap_or(UNITS_MAX);
            }
        }
        self.size = self.size.clamp(amount.max(1), UNITS_MAX.max(amount));
        (self.sized_ns, self.sized_spent) = (now_ns, self.spent);
        let generous = amount.saturating_mul(GENEROUS_CALLS);
        self.size.max(generous.min(self.spare_max()))
    }

    /// An exponential average: older rates count less.
    fn measure(&mut self, used: u128, passed_ns: u64) {
        let sum = u128::from(self.rate)
            .saturating_mul(MEMORY_NS.into())
            .saturating_add(used.saturating_mul(SECOND_NS.into()));
        let rate = sum / (u128::from(MEMORY_NS) + u128::from(passed_ns));
        self.rate = u64::try_from(rate).unwrap_or(UNITS_MAX).min(UNITS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_that_is_used_up_at_once_doubles_and_then_follows_demand() {
        let mut demand = Demand::default();
        let (mut now, mut spent) = (0, 0u128);
        let mut size = demand.next_size(1, u64::MAX, now);
        assert_eq!(size, 4);
        // Ten seconds of 1,000 a second: never more than twice what the last hold used, and about a hold in the end.
        for _ in 0..10_000 {
            now += MS;
            spent += 1;
            demand.observe(spent, now);
            if spent - demand.sized_spent >= u128::from(size) {
                let before = size;
                size = demand.next_size(1, u64::MAX, now);
                assert!(u128::from(size) <= 2 * spent, "{size} after {spent}");
                assert!(size <= 2 * before.max(200), "{before} then {size}");
            }
        }
        assert!((2_000..=5_500).contains(&size), "{size}");
        demand.reset();
        assert_eq!(demand.next_size(7, u64::MAX, now), 28);
    }

    #[test]
    fn only_a_generous_limit_has_larger_leases() {
        let first = |max, amount| {
            let mut demand = Demand {
                max,
                ..Demand::default()
            };
            demand.next_size(amount, u64::MAX, 0)
        };
        assert_eq!(
            [0, 5_000, 20_480, 1 << 40].map(|max| first(max, 1)),
            [4, 4, 20, 64]
        );
        assert_eq!([20_480, 1 << 40].map(|max| first(max, 100)), [400, 6_400]);
    }

    #[test]
    fn a_slow_key_asks_for_little_and_no_number_overflows() {
        let mut demand = Demand::default();
        let mut now = 0;
        demand.next_size(3, u64::MAX, now);
        for call in 1..10u128 {
            now += 20 * SECOND_NS;
            demand.observe(call * 3, now);
            let size = demand.next_size(3, u64::MAX, now);
            assert!(size <= 4, "{size}");
        }
        demand.observe(u128::MAX, now + 1);
        assert!(demand.next_size(u64::MAX, u64::MAX, now + 1) == u64::MAX);
        demand.observe(1, now + 2);
        assert!(demand.next_size(1, 0, now + 2) <= UNITS_MAX);
    }
}
