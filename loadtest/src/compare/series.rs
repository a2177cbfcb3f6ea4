//! Chooses what `compare` compares, and reads its value in each round of both results.

use super::regression::Better;
use crate::{
    format,
    report::model::{self, CallFigures, Figures, Latencies, QUANTILES, Run},
};

/// How the values of a series are written.
pub type Show = fn(f64) -> String;

pub struct Series {
    pub name: String,
    pub show: Show,
    pub better: Better,
    /// Those of A's rounds, and those of B's.
    pub values: [Vec<f64>; 2],
}

/// A percentile that no ten replies lie beyond is chance.
pub fn replies_needed(quantile: f64) -> u64 {
    (10.0 / (1.0 - quantile)).round() as u64
}

/// The series of all requests together.
pub fn whole_series(a: &[Figures], b: &[Figures]) -> Vec<Series> {
    let series = |name: &str, show, better, read: fn(&Figures) -> f64| Series {
        name: name.to_owned(),
        show,
        better,
        values: [a, b].map(|rounds| rounds.iter().map(read).collect()),
    };
    let mut all = vec![
        series(
            "good replies a second",
            |rate| format!("{}/s", format::number(rate)),
            Better::Higher,
            |round| round.ok_second,
        ),
        series(
            "share of failures",
            |share| format!("{} %", format::number(share * 100.0)),
            Better::Rarer,
            |round| round.failed_share,
        ),
    ];
    let replies = [a, b].map(|rounds| {
        let replies = rounds.iter().map(|round| (round.ok, &round.latency_ns));
        replies.collect()
    });
    all.extend(percentiles("good replies", &replies));
    all.push(series(
        "client CPU a request",
        |us| format!("{} µs", format::number(us)),
        Better::Neither,
        |round| round.client_cpu_us_request,
    ));
    all
}

/// The latencies of each call of a mix that every round has. Among all requests, a rare call that
/// has become slow would hardly show.
pub fn call_series(a: &[Run], b: &[Run]) -> Vec<Series> {
    if a.iter().any(|run| run.document.config.mix.len() < 2) {
        return Vec::new();
    }
    let sides = [a, b].map(calls_of_rounds);
    let of_call = |name: &str| {
        let [a, b] = sides.each_ref().map(|rounds| {
            let replies = rounds.iter().map(|calls| {
                let call = calls.iter().find(|call| call.call == name)?;
                Some((call.ok, &call.latency_ns))
            });
            replies.collect::<Option<Vec<_>>>()
        });
        Some(percentiles(name, &[a?, b?]))
    };
    let first_round = sides[0].first().into_iter().flatten();
    first_round
        .filter_map(|call| of_call(&call.call))
        .flatten()
        .collect()
}

fn calls_of_rounds(runs: &[Run]) -> Vec<Vec<CallFigures>> {
    let documents = runs.iter().map(|run| &run.document);
    let calls = documents.flat_map(|document| {
        let rounds = document.rounds.iter();
        rounds.map(move |round| model::call_figures(document, round))
    });
    calls.collect()
}

/// `replies` has the number of good replies in each round of A and of B, with their latencies.
fn percentiles(subject: &str, replies: &[Vec<(u64, &Latencies)>; 2]) -> Vec<Series> {
    let fewest = replies.iter().flatten().map(|(count, _)| *count).min();
    let known = QUANTILES
        .into_iter()
        .filter(|(_, quantile)| fewest >= Some(replies_needed(*quantile)));
    let series = known.map(|(name, _)| Series {
        name: format!("{name} of {subject}"),
        show: |ns| format::latency(ns as u64),
        better: Better::Lower,
        values: replies.each_ref().map(|rounds| {
            let values = rounds
                .iter()
                .map(|(_, latencies)| latencies.get(name)?.as_f64());
            values.map(Option::unwrap_or_default).collect()
        }),
    });
    series.collect()
}
