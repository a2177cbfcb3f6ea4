//! How many of a node's calls have lately waited for the ledger.

/// Calls are counted for this long before they are judged, so the first calls after a start weigh little.
const PERIOD_NS: u64 = 300_000_000_000;
/// Fewer waits in a period are no reason to change anything.
const WAITS_MIN: u64 = 300;
const PERCENT_MIN: u64 = 25;

#[derive(Debug, Default)]
pub(super) struct WaitShare {
    /// The boot clock and the totals when the present period began.
    began: Option<(u64, Totals)>,
    last_period: Totals,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) calls: u64,
    pub(super) waits: u64,
}

impl WaitShare {
    /// Ends the present period if it is long enough, and reads the totals only then.
    pub(super) fn advance(&mut self, now_ns: u64, totals: impl FnOnce() -> Totals) {
        if (self.began).is_some_and(|(since_ns, _)| now_ns < since_ns + PERIOD_NS) {
            return;
        }
        let totals = totals();
        if let Some((_, before)) = self.began.replace((now_ns, totals)) {
            self.last_period = Totals {
                calls: totals.calls.saturating_sub(before.calls),
                waits: totals.waits.saturating_sub(before.waits),
            };
        }
    }

    /// The percentage of the last period's calls that have waited, if it is high.
    pub(super) fn high_percent(&self) -> Option<u64> {
        let Totals { calls, waits } = self.last_period;
        // A call waits once for each of its limits.
        let percent = (waits * 100).checked_div(calls)?.min(100);
        (waits >= WAITS_MIN && percent >= PERCENT_MIN).then_some(percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_waits_in_the_last_whole_period_are_noted() {
        let mut share = WaitShare::default();
        let mut noted = |now_ns, calls, waits| {
            share.advance(now_ns, || Totals { calls, waits });
            share.high_percent()
        };
        assert_eq!(noted(0, 0, 0), None);
        assert_eq!(noted(PERIOD_NS - 1, 1_000, 800), None);
        assert_eq!(noted(PERIOD_NS, 1_000, 800), Some(80));
        assert_eq!(noted(2 * PERIOD_NS, 11_000, 1_800), None);
        assert_eq!(noted(3 * PERIOD_NS, 11_010, 1_810), None);
    }
}
