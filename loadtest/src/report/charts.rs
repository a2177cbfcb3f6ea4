//! Which charts a result has, and their data.

use super::{
    chart::{Axis, Chart, Group, LINES_MAX, Line},
    model::{self, Run},
    scale::{Scale, Unit},
};
use crate::{
    format,
    result::{Class, LimitWindow, Limits, Round, Second, Verdict},
};
use loadtest_server::histogram::Histogram;

/// Most points of a line over time; beyond, neighbouring seconds are averaged.
const POINTS_MAX: usize = 300;
/// Most windows that are drawn; the tables have more.
const GROUPS_MAX: usize = 24;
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

fn values(lines: &[Line]) -> impl Iterator<Item = f64> {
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
    let good = |faint| move |r: &Round| (r.name.clone(), model::latency(r, Class::Ok), faint);
    if !model::repeated(&run.document) {
        let steps = rounds.iter().skip(rounds.len().saturating_sub(LINES_MAX));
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
    let classes =
        classes.map(|class| (class.name().to_owned(), model::latency(&all, class), false));
    curves.extend(
        classes
            .filter(|(_, latency, _)| latency.count > 0)
            .take(LINES_MAX),
    );
    percentile_chart("Latency by percentile", &caption, curves)
}

/// Percentile curves of several results, one line each.
pub fn percentiles_of_all(runs: &[Run]) -> Option<Chart> {
    let curves = runs.iter().take(LINES_MAX).map(|run| {
        let all = model::together(&run.document.rounds);
        (run.title.clone(), model::latency(&all, Class::Ok), false)
    });
    percentile_chart(
        "Latency by percentile, all results",
        "Good replies, all rounds together. Each point: this share of them came within this time.",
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

/// A verdict as a word and as a sign.
pub fn verdict(verdict: Verdict) -> (&'static str, &'static str) {
    match verdict {
        Verdict::Exact => ("exact", "✓"),
        Verdict::Short => ("short", "▼"),
        Verdict::Over => ("over", "▲"),
        Verdict::Inconclusive => ("inconclusive", "?"),
    }
}

/// Windows with their keys, those that are wrong first, then in order of time.
pub fn windows(limits: &Limits) -> Vec<(&str, &LimitWindow)> {
    let mut all = Vec::new();
    for key in &limits.keys {
        all.extend(key.windows.iter().map(|window| (&*key.key, window)));
    }
    all.sort_by_key(|(_, window)| {
        let order = match window.verdict {
            Verdict::Over => 0,
            Verdict::Short => 1,
            Verdict::Exact | Verdict::Inconclusive => 2,
        };
        (order, window.starts_ms)
    });
    all
}

/// Admissions in each window against the maximum.
pub fn admissions(limits: &Limits) -> Option<Chart> {
    let mut chosen = windows(limits);
    let all = chosen.len();
    chosen.truncate(GROUPS_MAX);
    chosen.sort_by_key(|(key, window)| (window.starts_ms, *key));
    type Read = fn(&LimitWindow) -> Option<u64>;
    let views: [(bool, &str, Read); 3] = [
        (true, "client's view", |w| Some(w.admitted)),
        (limits.upstream_record, "upstream's record", |w| {
            w.admitted_upstream
        }),
        (!limits.audit_logs.is_empty(), "audit logs", |w| {
            w.admitted_audit
        }),
    ];
    let views = views.into_iter().filter(|(compared, ..)| *compared);
    let lines = views.map(|(_, name, read)| {
        let points = chosen.iter().enumerate();
        let point = |(at, (_, window)): (usize, &(&str, &LimitWindow))| {
            Some((at as f64 + 0.5, read(window)? as f64))
        };
        Line {
            name: name.into(),
            points: points.filter_map(point).collect(),
            faint: false,
        }
    });
    let lines: Vec<Line> = lines.collect();
    let groups = chosen.iter().map(|(key, window)| {
        let at = format::time_of_day(window.starts_ms);
        let (word, sign) = verdict(window.verdict);
        Group {
            name: format!("{key}, window of {at}: {word}"),
            label: at,
            sign,
        }
    });
    let groups: Vec<Group> = groups.collect();
    let highest = values(&lines).reduce(f64::max)?;
    let mut caption =
        "✓ exact, ▼ short although more was requested, ▲ over, ? inconclusive.".to_owned();
    if all > groups.len() {
        caption += &format!(
            " {} of {} windows: those that are not exact first, then the earliest.",
            groups.len(),
            format::count(all as u64)
        );
    }
    let max = format::count(limits.max);
    Some(Chart {
        title: format!("Admissions in each window against {max}"),
        caption,
        x: Axis::new(
            "Window's start (UTC)",
            Scale::Linear {
                max: groups.len() as f64,
            },
            Unit::Count,
        ),
        // Room above for the signs.
        y: Axis::new(
            "Calls admitted",
            Scale::from_zero(highest.max(limits.max as f64) * 1.12),
            Unit::Count,
        ),
        lines,
        groups,
        level: Some((limits.max as f64, format!("max {max}"))),
        ..Chart::default()
    })
}
