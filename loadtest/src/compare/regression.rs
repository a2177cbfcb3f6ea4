//! Decides whether B is worse than A beyond doubt, for `--max-regression`.

use super::{
    Comparison, replies_needed,
    stats::{self, Ratio},
};
use crate::result::{Failures, Round};

/// This is added to shares of failures. A share of zero then has a ratio, and a single failure in
/// a million requests is no regression.
const SHARE_FLOOR: f64 = 0.001;

/// Which way a figure is better.
#[derive(Clone, Copy, Debug)]
pub enum Better {
    Higher,
    Lower,
    /// Lower, for a share that may be zero.
    Rarer,
    /// It describes the client, and not the target.
    Neither,
}

impl Better {
    /// The factor by which B is worse than A at the mild end of its interval.
    pub fn worse_by(
        self,
        a: &[f64],
        b: &[f64],
        ratio: impl Fn(&[f64], &[f64]) -> Option<Ratio>,
    ) -> Option<f64> {
        let floored =
            |shares: &[f64]| -> Vec<_> { shares.iter().map(|share| share + SHARE_FLOOR).collect() };
        let ratio = match self {
            Self::Higher => ratio(b, a),
            Self::Lower => ratio(a, b),
            Self::Rarer => ratio(&floored(a), &floored(b)),
            Self::Neither => None,
        };
        let (low, _) = ratio?.interval?;
        Some(low)
    }
}

/// The factor by which all of B has at least failed more often than A's worst round.
///
/// An outage that spoils only some rounds of B makes the rounds differ so much that their interval
/// shows nothing. The counts of failures still do.
pub fn failures_worse_by(a: &[Round], b: &[Round], confidence: f64) -> f64 {
    let factors = (0..a[0].failures().len()).map(|kind| {
        let [a, b] = [a, b].map(|rounds| {
            let failures = rounds.iter().map(|round| round.failures()[kind].1);
            failures.collect::<Vec<_>>()
        });
        counts_worse_by(&a, &b, confidence)
    });
    factors.fold(0.0, f64::max)
}

fn counts_worse_by(a: &[Failures], b: &[Failures], confidence: f64) -> f64 {
    let interval = |rounds: &[Failures]| {
        let failed = rounds.iter().map(|round| round.failed as f64).sum();
        let all: f64 = rounds.iter().map(|round| round.all as f64).sum();
        stats::count_interval(failed, confidence).map(|count| count / all.max(1.0))
    };
    let [_, a_at_most] = interval(a);
    let [b_at_least, _] = interval(b);
    let reference = a
        .iter()
        .map(|round| round.share())
        .fold(a_at_most, f64::max);
    (b_at_least + SHARE_FLOOR) / (reference + SHARE_FLOOR)
}

/// Reads a percentage such as `10%`.
pub fn tolerance(text: &str) -> Result<f64, String> {
    match text.trim_end_matches('%').trim().parse::<f64>() {
        Ok(percent) if (0.0..=1e6).contains(&percent) => Ok(percent / 100.0),
        _ => Err("write a percentage such as 10%, or 0% for any regression that is shown".into()),
    }
}

/// The names of the figures in which B is worse by more than this share.
pub fn beyond(tolerance: f64, comparison: &Comparison) -> Result<Vec<String>, String> {
    if comparison.rounds.iter().any(|rounds| *rounds < 2) {
        return Err("a single round has no interval, and so can show no regression: measure both with `--rounds 6`".into());
    }
    let figures = comparison.figures.iter();
    let worse = figures.filter(|figure| {
        figure
            .worse_by
            .is_some_and(|factor| factor > 1.0 + tolerance)
    });
    let names: Vec<_> = worse.map(|figure| figure.name.clone()).collect();
    let needed = replies_needed(0.5);
    if names.is_empty() && comparison.replies_min < needed {
        return Err(format!(
            "no latency can be compared, because a round has fewer than {needed} good replies: measure for longer"
        ));
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_in_some_rounds_is_a_regression_unless_the_baseline_has_one_too() {
        let worse_by = |a: [u64; 6], b: [u64; 6]| {
            let [a, b] = [a, b].map(|counts| counts.map(|failed| Failures { failed, all: 50 }));
            counts_worse_by(&a, &b, 0.95)
        };
        assert!(worse_by([0; 6], [0, 0, 11, 11, 8, 0]) > 2.0);
        assert!(worse_by([0; 6], [0, 0, 2, 0, 1, 0]) < 1.0);
        assert!(worse_by([0, 9, 0, 0, 0, 0], [0, 0, 11, 11, 8, 0]) < 1.0);
    }

    #[test]
    fn failures_that_begin_at_zero_are_a_regression_and_a_stray_one_is_none() {
        let ratio = |a: &[f64], b: &[f64]| stats::unpaired(a, b, 0.95);
        let worse_by = |after: &[f64]| Better::Rarer.worse_by(&[0.0; 3], after, ratio).unwrap();
        assert!(worse_by(&[0.4, 0.5, 0.45]) > 100.0);
        assert!(worse_by(&[1.0; 3]) > 100.0);
        assert!(worse_by(&[0.0, 0.000_1, 0.0]) < 1.0);
    }
}
