//! Which charts a result has, and their data.

use super::{
    chart::{Axis, Chart, LINES_MAX, Line},
    model::{self, Run},
    scale::{Scale, Unit},
};
use crate::{
    format,
    result::{Class, Round, Second},
};
use loadtest_server::histogram::Histogram;

/// Most points of a line over time; beyond, neighbouring seconds are averaged.
const POINTS_MAX: usize = 300;
/// Most rounds that are drawn one by one.
const ROUNDS_MAX: usize = 50;

/// A percentile curve: quantiles, and the value at or below which each lies.
fn curve(histogram: &Histogram, tail: f64) -> Vec<(f64, f64)> {
    // Even on the axis, which is logarithmic in 1 − q: 60 points for each factor of ten.
    let points = (-tail.log10() * 60.0).round() as usize;
    let quantiles = (0..=points).map(|at| 1.0 - tail.powf(at as f64 / points as f64));
    quantiles
        // Beyond the last value that was measured there is nothing to draw.
        .filter(|q| (1.0 - q) * histogram.count as f64 >= 0.5 || *q == 0.0)
        .map(|q| (q, histogram.quantile(q) as f64))
        .collect()
}

/// `curves` have a name, values, and whether they are only context for the others.
fn percentile_chart(
    title: &str,
    caption: &str,
    mut curves: Vec<(String, Histogram, bool)>,
) -> Option<Chart> {
    curves.retain(|(_, histogram, _)| histogram.count > 0);
    let most = curves.iter().map(|(_, h, _)| h.count).max()?;
    // The axis goes to the nine beyond the last value that was measured: 99 % to 99.999 %.
    let tail = 10f64.powf(-(most as f64).log10().ceil().clamp(2.0, 5.0));
    let curves = curves.into_iter();
    let lines = curves.map(|(name, histogram, faint)| Line {
        name,
        points: curve(&histogram, tail),
        faint,
    });
    let lines: Vec<Line> = lines.collect();
    Some(Chart {
        title: title.into(),
        caption: caption.into(),
        x: Axis::new(
            "Percentile (each step to the right: ten times rarer)",
            Scale::Tail { tail },
            Unit::Quantile,
        ),
        y: latency_axis(&lines),
        lines,
        ..Chart::default()
    })
}

pub fn values(lines: &[Line]) -> impl Iterator<Item = f64> {
    lines.iter().flat_map(|line| &line.points).map(|p| p.1)
}

fn latency_axis(lines: &[Line]) -> Axis {
    let scale = Scale::of_latencies(values(lines));
    let title = match scale {
        Scale::Log { .. } => "Latency (logarithmic)",
        _ => "Latency",
    };
    Axis::new(title, scale, Unit::Latency)
}

/// Percentile curves of one result: by class, with its rounds as context; or by step.
pub fn percentiles(run: &Run) -> Option<Chart> {
    let rounds = &run.document.rounds;
    let good = |faint| move |r: &Round| (r.name.clone(), r.latency_of(Class::Ok), faint);
    if !model::repeated(&run.document) {
        let best = model::best_step(&run.document);
        let others = rounds.iter().filter(|round| best != Some(round));
        let steps = best.into_iter().chain(others.rev()).take(LINES_MAX);
        return percentile_chart(
            "Latency by percentile, step by step",
            "Good replies. Each point: this share of them came within this time.",
            steps.map(good(false)).collect(),
        );
    }
    let mut curves = Vec::new();
    let mut caption =
        "Each point: this share of the replies of its kind came within this time.".to_owned();
    if (2..=ROUNDS_MAX).contains(&rounds.len()) {
        curves.extend(rounds.iter().map(good(true)));
        caption += " Thin lines: each round's good replies.";
    }
    let all = model::together(rounds);
    let classes = Class::ALL.into_iter();
    let classes = classes.map(|class| (class.name().to_owned(), all.latency_of(class), false));
    curves.extend(
        classes
            .filter(|(_, latency, _)| latency.count > 0)
            .take(LINES_MAX),
    );
    percentile_chart("Latency by percentile", &caption, curves)
}

/// Percentile curves of the calls of a mix.
pub fn percentiles_of_calls(run: &Run) -> Option<Chart> {
    let calls = model::call_figures(&run.document, &run.lead)
        .into_iter()
        .zip(&run.lead.calls);
    let curves = calls.map(|(figures, call)| (figures.call, call.latency.clone(), false));
    percentile_chart(
        "Latency by percentile, call by call",
        "Good replies. Each point: this share of them came within this time.",
        curves.take(LINES_MAX).collect(),
    )
}

/// Percentile curves of several results, one line each.
pub fn percentiles_of_all(runs: &[Run]) -> Option<Chart> {
    let loads = runs
        .iter()
        .filter(|run| !run.rounds.is_empty())
        .take(LINES_MAX);
    let curves = loads.map(|run| (run.lead_title(), run.lead.latency_of(Class::Ok), false));
    percentile_chart(
        "Latency by percentile, all results",
        "Good replies of all rounds, or of the best step of a search. Each point: this share of them came within this time.",
        curves.collect(),
    )
}

/// A line over time: its name, and its value for a part of the seconds.
type Reading<'a> = (&'static str, Box<dyn Fn(&[Second]) -> Option<f64> + 'a>);

/// A chart over the seconds of all rounds, without its vertical axis; none where a second or less was measured.
fn over_time(
    rounds: &[Round],
    title: &str,
    caption: &str,
    readings: Vec<Reading<'_>>,
) -> Option<Chart> {
    let total: usize = rounds.iter().map(|round| round.series.len()).sum();
    let each = total.div_ceil(POINTS_MAX).max(1);
    let (mut parts, mut borders, mut start) = (Vec::new(), Vec::new(), 0.0);
    for round in rounds {
        if rounds.len() > 1 && borders.len() < ROUNDS_MAX {
            borders.push((start, round.name.clone()));
        }
        // The last second of several may be a part of one: its rate would look like a fall.
        let whole = match round.series.len() {
            n if n > 1 && round.seconds < n as f64 - 0.05 => n - 1,
            n => n,
        };
        let chunks = round.series[..whole].chunks(each).enumerate();
        parts.extend(chunks.map(|(at, part)| (start + (at * each) as f64 + 0.5, part)));
        start += round.series.len() as f64;
    }
    if parts.len() < 2 {
        return None;
    }
    let lines = readings.into_iter().map(|(name, read)| Line {
        name: name.into(),
        points: parts
            .iter()
            .filter_map(|(at, part)| Some((*at, read(part)?)))
            .collect(),
        faint: false,
    });
    let lines = lines.filter(|line| line.points.iter().any(|point| point.1 > 0.0));
    let averaged = match each {
        1 => String::new(),
        _ => format!(" Each point stands for {each} seconds."),
    };
    Some(Chart {
        title: title.into(),
        caption: caption.to_owned() + &averaged,
        x: Axis::new(
            "Seconds measured",
            Scale::Linear { max: start },
            Unit::Seconds,
        ),
        lines: lines.take(LINES_MAX).collect(),
        borders,
        ..Chart::default()
    })
}

/// Requests that ended in each second, by class.
pub fn throughput(run: &Run) -> Option<Chart> {
    fn average<'a>(name: &'static str, value: impl Fn(&Second) -> u64 + 'a) -> Reading<'a> {
        let average = move |part: &[Second]| {
            let sum = part.iter().map(&value).fold(0, u64::saturating_add);
            Some(sum as f64 / part.len().max(1) as f64)
        };
        (name, Box::new(average))
    }
    let ended = |class: Class| {
        average(class.name(), move |s| {
            s.done.get(&class).copied().unwrap_or(0)
        })
    };
    let mut chart = over_time(
        &run.document.rounds,
        "Throughput over time",
        "Requests sent, and requests that ended by how they ended.",
        Class::ALL
            .into_iter()
            .map(ended)
            .chain([average("sent", |s| s.sent)])
            .collect(),
    )?;
    let intended = run
        .all
        .rate_intended
        .filter(|_| model::repeated(&run.document));
    let highest = values(&chart.lines).fold(intended.unwrap_or(0.0), f64::max);
    chart.y = Axis::new(
        if run.document.config.visit_calls.is_some() {
            "Visits a second"
        } else {
            "Requests a second"
        },
        Scale::from_zero(highest * 1.05),
        Unit::Count,
    );
    chart.level = intended.map(|rate| (rate, format!("intended: {}/s", format::number(rate))));
    Some(chart)
}

/// Latency in each second.
pub fn latency_over_time(run: &Run) -> Option<Chart> {
    // Of several seconds the worst: an average of percentiles would be none.
    fn worst(name: &'static str, value: fn(&Second) -> u64) -> Reading<'static> {
        let worst = move |part: &[Second]| part.iter().map(value).max().filter(|ns| *ns > 0);
        (name, Box::new(move |part| worst(part).map(|ns| ns as f64)))
    }
    let mut chart = over_time(
        &run.document.rounds,
        "Latency over time",
        "Of everything that ended in a second. Where a point stands for several seconds it is the worst of them.",
        vec![
            worst("p50", |s| s.p50_ns),
            worst("p99", |s| s.p99_ns),
            worst("longest", |s| s.max_ns),
        ],
    )?;
    chart.y = latency_axis(&chart.lines);
    Some(chart)
}
