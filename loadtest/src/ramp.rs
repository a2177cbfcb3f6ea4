//! The highest rate that meets an objective: doubled until it is missed, then halved in on.

use crate::{
    drive::{BUSY, Driver, RoundSpec},
    objective::{Finding, Objective},
    progress::Progress,
    result::{Ramp, RampStep, Round},
};
use tokio::sync::watch;

/// The first rate without `--rate`.
const FIRST: f64 = 100.0;
/// Below this there is no use in searching.
const LEAST: f64 = 1.0;
/// The search ends when the highest rate that met the objective is this near (as a ratio) to the lowest that did not.
const NEAR: f64 = 1.05;
const STEPS_MAX: usize = 40;

#[derive(Debug, Default)]
struct Search {
    met: Option<f64>,
    failed: Option<f64>,
}

impl Search {
    fn next(&self, first: f64) -> Option<f64> {
        match (self.met, self.failed) {
            (None, None) => Some(first),
            (Some(met), None) => Some(met * 2.0),
            (None, Some(failed)) => (failed > LEAST).then(|| (failed / 2.0).max(LEAST)),
            (Some(met), Some(failed)) => (failed / met > NEAR).then(|| (met * failed).sqrt()),
        }
    }

    fn tried(&mut self, rate: f64, met: bool) {
        if met {
            self.met = Some(self.met.map_or(rate, |r| r.max(rate)));
        } else {
            self.failed = Some(self.failed.map_or(rate, |r| r.min(rate)));
        }
    }
}

/// Searches; returns a round for each step, and the verdict.
///
/// # Errors
/// A sentence: a round could not be made.
pub fn search(
    slo: &Objective,
    shape: &RoundSpec,
    driver: &mut Driver,
    progress: &watch::Sender<Progress>,
) -> Result<(Vec<Round>, Ramp), String> {
    let first = shape.rate.unwrap_or(FIRST);
    let (mut search, mut rounds, mut steps) = (Search::default(), Vec::new(), Vec::new());
    let mut end = None;
    while let Some(rate) = search.next(first) {
        if steps.len() == STEPS_MAX || driver.interrupted() {
            break;
        }
        let rate = (rate * 10.0).round() / 10.0;
        let shape = RoundSpec {
            name: format!("{rate}/s"),
            rate: Some(rate),
            ..shape.clone()
        };
        let round = driver.round(&shape, progress)?;
        // A part of a step shows what was measured, and decides nothing.
        let whole = !driver.interrupted();
        let finding = slo.judge(&round);
        let met = whole && finding.is_met();
        let why = if whole { finding.why() } else { "interrupted" }.to_owned();
        let is_to_blame = round.client.busiest >= BUSY || slo.is_met_but_for_the_client(&round);
        let bottleneck =
            whole && matches!(finding, Finding::Slow(_)) && round.client.bottleneck && is_to_blame;
        if bottleneck {
            let best = search
                .met
                .map(|met| format!("{met}/s meets {}. ", slo.text));
            end = Some(format!(
                "{}At {rate}/s the client was the bottleneck, so the limit of the target was not found. {}",
                best.unwrap_or_default(),
                round.client.verdict
            ));
        }
        if whole {
            search.tried(rate, met);
        }
        steps.push(RampStep { rate, met, why });
        rounds.push(round);
        if bottleneck {
            break;
        }
    }
    let verdict = end.unwrap_or_else(|| {
        let failed = steps
            .iter()
            .rfind(|s| !s.met && Some(s.rate) == search.failed);
        match (search.met, failed) {
            (Some(met), Some(step)) => {
                format!(
                    "{met}/s meets {}; {}/s does not: {}.",
                    slo.text, step.rate, step.why
                )
            }
            (Some(met), None) => format!("{met}/s meets {}; more was not tried.", slo.text),
            (None, Some(step)) => {
                format!("No rate met {}: at {}/s {}.", slo.text, step.rate, step.why)
            }
            (None, None) => {
                "Interrupted before the first step was over: no rate was measured.".into()
            }
        }
    });
    let ramp = Ramp {
        slo: slo.text.clone(),
        steps,
        rate_met: search.met,
        rate_failed: search.failed,
        verdict,
    };
    Ok((rounds, ramp))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_ends_within_five_percent_of_the_truth() {
        for truth in [1.5_f64, 90.0, 100.0, 777.0, 123_456.0] {
            let mut search = Search::default();
            let mut steps = 0;
            while let Some(rate) = search.next(FIRST) {
                search.tried(rate, rate <= truth);
                steps += 1;
            }
            let met = search.met.unwrap();
            assert!(met <= truth && truth / met <= NEAR, "{truth}: {met}");
            assert!(steps <= STEPS_MAX, "{truth}: {steps}");
        }
        let mut never = Search::default();
        while let Some(rate) = never.next(FIRST) {
            never.tried(rate, false);
        }
        assert_eq!(never.met, None);
    }
}
