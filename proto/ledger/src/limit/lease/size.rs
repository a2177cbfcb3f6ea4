//! How much a node asks to hold ahead of its calls: enough for a few calls at first, and twice as
//! much each time that it is used up. What it holds is thus never much more than what it has used.

use super::{REFILL_TICK_NS, units};

/// The first lease has this many calls beyond the one that waits.
const FIRST_CALLS: u64 = 3;

/// The demand for one counter on this node.
#[derive(Clone, Debug, Default)]
pub(super) struct Demand {
    /// The amount of the latest call that has reached the holder.
    pub(super) amount: u64,
    /// The units to hold ahead; 0 before the first lease.
    size: u64,
    /// Units spent since the last request.
    used: u64,
    /// The last number of spent units, and when it was first seen.
    spent: u128,
    changed_ns: u64,
    /// When the bucket was last filled, and with how many units.
    filled_ns: u64,
    filled: u64,
}

impl Demand {
    /// Continues the demand of a holder that was idle with `held` of `size` units left.
    pub(super) fn resume(amount: u64, size: u64, held: u64, spent: u64) -> Self {
        Self {
            amount,
            size,
            used: size.saturating_sub(held),
            spent: spent.into(),
            ..Self::default()
        }
    }

    /// Records the units spent so far: a change shows that the counter is in use.
    pub(super) fn observe(&mut self, spent: u128, now_ns: u64) {
        if spent != self.spent {
            let used = u128::from(self.used).saturating_add(spent);
            self.used = units(used.saturating_sub(self.spent));
            self.spent = spent;
            self.touch(now_ns);
        }
    }

    pub(super) fn touch(&mut self, now_ns: u64) {
        self.changed_ns = now_ns;
    }

    pub(super) fn changed_ns(&self) -> u64 {
        self.changed_ns
    }

    pub(super) fn filled_ns(&self) -> u64 {
        self.filled_ns
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn is_used(&self) -> bool {
        self.used > 0
    }

    /// Starts a new window: totals start at zero, and the size stays.
    pub(super) fn start_window(&mut self) {
        self.spent = 0;
    }

    /// The next lease is at least this large: the node has had an allowance of as many units.
    pub(super) fn raise(&mut self, size: u64) {
        self.size = self.size.max(size);
    }

    /// The next lease is no larger than this.
    pub(super) fn lower(&mut self, size: u64) {
        self.size = self.size.min(size);
    }

    /// The units since the last request, which is what a lease that is being renewed was needed for.
    pub(super) fn used(&self) -> u64 {
        self.used
    }

    /// Notes that the bucket has this many units now. Returns the number below which it is low:
    /// when 30 % is left, or too little for another call.
    pub(super) fn fill(&mut self, held: u64, now_ns: u64) -> u64 {
        self.filled_ns = now_ns;
        self.filled = held;
        (held.saturating_mul(3) / 10).max(self.amount)
    }

    /// Whether, at the pace since the bucket was filled, it could run empty before the next tick
    /// has refilled it. The first call sets no pace, because it may be what caused the filling.
    pub(super) fn is_urgent(&self, left: u64, now_ns: u64) -> bool {
        let taken = self.filled.saturating_sub(left).saturating_sub(self.amount);
        let passed_ns = now_ns.saturating_sub(self.filled_ns);
        let lasts = u128::from(passed_ns) * u128::from(left.max(self.amount));
        lasts < u128::from(taken) * u128::from(2 * REFILL_TICK_NS)
    }

    /// The units to hold ahead after the next request: whole calls, and at most `ahead_max`.
    pub(super) fn next_size(&mut self, ahead_max: u64) -> u64 {
        let used = std::mem::take(&mut self.used);
        if self.amount == 0 || self.amount > ahead_max {
            return 0;
        }
        if used >= self.size.div_ceil(2) {
            self.size = self.size.saturating_mul(2);
        }
        let first = self.amount.saturating_mul(FIRST_CALLS);
        self.size = self.size.max(first).min(ahead_max);
        self.size - self.size % self.amount
    }
}

#[cfg(test)]
mod tests {
    use super::{super::MS, *};

    fn of_calls(amount: u64) -> Demand {
        Demand::resume(amount, 0, 0, 0)
    }

    #[test]
    fn a_lease_that_is_used_up_doubles_up_to_the_bound() {
        let mut demand = of_calls(1);
        let mut spent = 0;
        let sizes = [(); 5].map(|()| {
            let size = demand.next_size(20);
            spent += u128::from(size);
            demand.observe(spent, 0);
            size
        });
        assert_eq!(sizes, [3, 6, 12, 20, 20]);
    }

    #[test]
    fn a_lease_that_is_hardly_used_does_not_grow() {
        let mut demand = of_calls(1);
        demand.raise(12);
        demand.observe(5, 0);
        assert_eq!(demand.next_size(100), 12);
    }

    #[test]
    fn only_whole_calls_are_held_ahead() {
        let ahead = |amount, ahead_max| of_calls(amount).next_size(ahead_max);
        assert_eq!(
            [1, 4, 10, 125].map(|amount| ahead(amount, 10)),
            [3, 8, 10, 0]
        );
        assert_eq!(ahead(1, 0), 0);
        assert_eq!(ahead(u64::MAX, u64::MAX), u64::MAX);
    }

    #[test]
    fn only_calls_in_quick_succession_make_a_refill_urgent() {
        let mut demand = of_calls(1);
        assert_eq!(demand.fill(5, 0), 1);
        assert!(!demand.is_urgent(4, 0));
        assert!(demand.is_urgent(0, 1_000 * MS));
        assert!(!demand.is_urgent(0, 8_000 * MS));
        assert_eq!(demand.fill(1_000, 0), 300);
        assert!(demand.is_urgent(299, 1_000 * MS));
        assert!(!demand.is_urgent(299, 2_000 * MS));
    }
}
