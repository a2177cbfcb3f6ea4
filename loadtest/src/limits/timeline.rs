//! How many admitted calls counted under a limit at each moment, for its chart.

use super::rolling::CallTimes;
use std::ops::Range;

/// A window is drawn in so many steps.
const STEPS: u64 = 200;

/// Returns the milliseconds from the window's start at which the count changes, each with the
/// highest count of its step. With a span, a call stops counting that long after it was sent.
pub(super) fn of(calls: &[CallTimes], window: Range<u64>, span_ms: Option<u64>) -> Vec<(u64, u64)> {
    let mut changes = Vec::new();
    for &(sent_ms, answered_ms) in calls {
        let expiry_ms = span_ms.map(|span_ms| sent_ms + span_ms);
        if expiry_ms.is_none_or(|expiry_ms| answered_ms < expiry_ms) {
            changes.push((answered_ms.min(window.end - 1), 1_i64));
            changes.extend(expiry_ms.filter(|at| *at < window.end).map(|at| (at, -1)));
        }
    }
    changes.sort_unstable();
    let step_ms = (window.end - window.start).div_ceil(STEPS);
    let step_of = |at_ms: u64| at_ms.saturating_sub(window.start) / step_ms;
    let mut points = Vec::new();
    let mut count = 0;
    for step in changes.chunk_by(|a, b| step_of(a.0) == step_of(b.0)) {
        let counts = step.iter().map(|(_, change)| {
            count += change;
            count
        });
        let highest = counts.max().unwrap_or(0);
        let start_ms = step_of(step[0].0) * step_ms;
        // The end of the step before gives way to this one.
        points.pop_if(|(at_ms, _)| *at_ms == start_ms);
        points.extend([
            (start_ms, highest as u64),
            (start_ms + step_ms, count as u64),
        ]);
    }
    points.dedup_by_key(|(_, count)| *count);
    points
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLS: [CallTimes; 3] = [(1_000, 1_001), (1_002, 1_003), (1_500, 1_510)];

    #[test]
    fn a_fixed_window_counts_up() {
        assert_eq!(of(&CALLS, 1_000..3_000, None), [(0, 2), (510, 3)]);
    }

    #[test]
    fn under_a_rolling_limit_a_call_counts_for_one_span() {
        let points = of(&CALLS, 1_000..3_000, Some(1_000));
        assert_eq!(
            points,
            [(0, 2), (510, 3), (1_000, 2), (1_010, 1), (1_500, 0)]
        );
    }
}
