//! `tollgate-loadtest compare`: whether two results differ by more than their rounds differ among themselves.

mod regression;
mod series;
mod stats;

use crate::{
    format,
    report::{
        self,
        content::Part,
        model::{self, QUANTILES, Run},
        table::Table,
        text,
    },
    result::Round,
};
use regression::Better;
use serde::Serialize;
use serde_json::json;
use series::{Show, call_series, replies_needed, whole_series};
use stats::Ratio;
use std::{path::PathBuf, process::ExitCode};

/// Rounds from which on an interval is worth believing without a word of caution.
const ROUNDS_GOOD: usize = 6;

/// Compare two results: does B differ from A by more than noise?
///
/// Examples:
///   tollgate-loadtest compare a.json b.json
///   tollgate-loadtest compare before.json after.json --max-regression 10%
///   tollgate-loadtest compare a1.json a2.json a3.json --with b1.json b2.json b3.json
///
/// Rounds that alternated (A, B, A, B or A, B, B, A) are compared in pairs, which removes the
/// machine's drift; others as two groups. Make rounds with `run --rounds 6`, or alternate single
/// runs and name all files.
#[derive(Clone, Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// A.json B.json; or every file of A, with those of B behind `--with`
    #[arg(required = true, value_name = "RESULT.json")]
    pub results: Vec<PathBuf>,
    /// The files of B
    #[arg(long, value_name = "RESULT.json", num_args = 1..)]
    pub with: Vec<PathBuf>,
    /// Confidence of the intervals, percent, 50 to 99.9
    #[arg(long, default_value_t = 95.0, value_name = "PERCENT")]
    pub confidence: f64,
    /// Exit with 1 if B is worse than A by more than this, e.g. 10%, in its rate, its failures or a
    /// latency. A figure counts only if its whole interval says so
    #[arg(long, value_name = "PERCENT", value_parser = regression::tolerance)]
    pub max_regression: Option<f64>,
    /// JSON instead of a table
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Serialize)]
pub struct Comparison {
    pub names: [String; 2],
    pub rounds: [usize; 2],
    pub paired: bool,
    /// How the intervals were computed, for people.
    pub method: String,
    /// What a reader must know before believing it.
    pub warnings: Vec<String>,
    pub figures: Vec<Figure>,
    /// With `--max-regression`, the names of the figures that exceed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regressions: Option<Vec<String>>,
    /// The good replies of the round that has fewest.
    #[serde(skip)]
    replies_min: u64,
}

#[derive(Debug, Serialize)]
pub struct Figure {
    /// What it is, with its unit.
    pub name: String,
    /// Geometric mean over A's rounds; the mean where a value is zero.
    pub a: f64,
    pub b: f64,
    /// B / A, where no value is zero.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ratio: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<(f64, f64)>,
    pub verdict: String,
    /// How its values are written.
    #[serde(skip)]
    show: Show,
    /// The factor by which B is at least worse than A.
    #[serde(skip)]
    worse_by: Option<f64>,
}

/// Prints the comparison. The exit status is 1 after a regression.
///
/// # Errors
/// A sentence: a file cannot be read, or there is nothing to compare.
pub fn run(args: &Args) -> Result<ExitCode, String> {
    if !(50.0..=99.9).contains(&args.confidence) {
        return Err("--confidence is a percentage from 50 to 99.9".into());
    }
    let (a, b) = match (args.results.as_slice(), args.with.as_slice()) {
        ([a, b], []) => (std::slice::from_ref(a), std::slice::from_ref(b)),
        (_, []) => {
            return Err(
                "two results are compared: A.json B.json, or A's files and `--with` B's".into(),
            );
        }
        files => files,
    };
    let (a, b) = (report::read(a)?, report::read(b)?);
    let mut found = compare(&a, &b, args.confidence / 100.0)?;
    if let Some(tolerance) = args.max_regression {
        found.regressions = Some(regression::beyond(tolerance, &found)?);
    }
    let text = if args.json {
        let json = serde_json::to_string_pretty(&found).unwrap_or_default();
        format!("{json}\n")
    } else {
        table(&found)
    };
    report::print(&text)?;
    let has_regressed = found.regressions.is_some_and(|names| !names.is_empty());
    Ok(ExitCode::from(u8::from(has_regressed)))
}

/// Compares two results, each in one document or in several.
///
/// # Errors
/// A sentence where they hold nothing that could be compared.
pub fn compare(a: &[Run], b: &[Run], confidence: f64) -> Result<Comparison, String> {
    let rounds = |runs: &[Run]| -> Vec<Round> {
        let rounds = runs.iter().map(|run| &*run.document.rounds);
        rounds.collect::<Vec<_>>().concat()
    };
    let (rounds_a, rounds_b) = (rounds(a), rounds(b));
    if rounds_a.is_empty() || rounds_b.is_empty() {
        return Err("a result without rounds cannot be compared".into());
    }
    if a.iter().chain(b).any(|run| !model::repeated(&run.document)) {
        return Err("the steps of a ramp or of `--steps` are different loads, not rounds: compare runs at one rate".into());
    }
    let paired = alternated(&rounds_a, &rounds_b);
    let percent = format::number(confidence * 100.0);
    let method = match paired {
        true => "rounds alternated and are compared in pairs: Student's t",
        false => "rounds did not alternate and are compared as two groups: Welch's t",
    };
    let ratio = if paired {
        stats::paired
    } else {
        stats::unpaired
    };
    let [of_a, of_b] = [a, b].map(|runs| {
        let figures = runs.iter().map(|run| &*run.rounds);
        figures.collect::<Vec<_>>().concat()
    });
    let mut all = whole_series(&of_a, &of_b);
    all.extend(call_series(a, b));
    let in_all = regression::failures_worse_by(&rounds_a, &rounds_b, confidence);
    let figures = all.into_iter().map(|series| {
        let [a, b] = &series.values;
        let by_rounds = series.better.worse_by(a, b, |a, b| ratio(a, b, confidence));
        let ratio = ratio(a, b, confidence);
        Figure {
            name: series.name,
            a: middle(a),
            b: middle(b),
            ratio: ratio.map(|r| r.ratio),
            interval: ratio.and_then(|r| r.interval),
            verdict: verdict(ratio, a, b),
            show: series.show,
            worse_by: match series.better {
                Better::Rarer => by_rounds.map(|factor| factor.max(in_all)),
                Better::Higher | Better::Lower | Better::Neither => by_rounds,
            },
        }
    });
    Ok(Comparison {
        names: [a, b].map(|runs| runs[0].title.clone()),
        rounds: [rounds_a.len(), rounds_b.len()],
        paired,
        method: format!("{method} on logarithms, {percent} %"),
        warnings: warnings(a, b, rounds_a.len().min(rounds_b.len()), paired),
        figures: figures.collect(),
        regressions: None,
        replies_min: of_a
            .iter()
            .chain(&of_b)
            .map(|round| round.ok)
            .min()
            .unwrap_or(0),
    })
}

/// Whether the n-th rounds of both lie before the (n+1)-th rounds of both.
fn alternated(a: &[Round], b: &[Round]) -> bool {
    let ends = |round: &Round| round.started_ms as f64 + round.seconds * 1e3;
    a.len() == b.len()
        && a.len() > 1
        && (1..a.len()).all(|at| {
            let before = ends(&a[at - 1]).max(ends(&b[at - 1]));
            before <= a[at].started_ms.min(b[at].started_ms) as f64
        })
}

fn middle(values: &[f64]) -> f64 {
    let n = values.len().max(1) as f64;
    if values.iter().all(|v| *v > 0.0) {
        (values.iter().map(|v| v.ln()).sum::<f64>() / n).exp()
    } else {
        values.iter().sum::<f64>() / n
    }
}

fn verdict(ratio: Option<Ratio>, a: &[f64], b: &[f64]) -> String {
    let Some(ratio) = ratio else {
        return if a.iter().chain(b).all(|v| *v == 0.0) {
            "both are zero".into()
        } else {
            "no ratio: a value is zero".into()
        };
    };
    let Some((low, high)) = ratio.interval else {
        return "no interval: more than one round is needed".into();
    };
    let change = |ratio: f64| format!("{:+.1} %", (ratio - 1.0) * 100.0);
    if low > 1.0 {
        format!("B is higher, by {}", change(ratio.ratio))
    } else if high < 1.0 {
        format!("B is lower, by {}", change(ratio.ratio))
    } else {
        format!(
            "no difference shown; it may be {} to {}",
            change(low),
            change(high)
        )
    }
}

fn warnings(a: &[Run], b: &[Run], fewest: usize, paired: bool) -> Vec<String> {
    let mut found = Vec::new();
    if fewest < 2 {
        found.push("One round says nothing about noise: there is no interval. Measure with `--rounds 6` or more.".to_owned());
    } else if fewest < ROUNDS_GOOD {
        found.push(format!(
            "{fewest} rounds are few: the intervals are wide and rest on the noise being bell-shaped. {ROUNDS_GOOD} or more are better."
        ));
    }
    if !paired && fewest > 1 {
        found.push("The rounds of A and B did not alternate: a machine that slowed down meanwhile would look like a difference.".to_owned());
    }
    for (name, runs) in [("A", a), ("B", b)] {
        let rounds = || runs.iter().flat_map(|run| &run.document.rounds);
        let own = rounds().filter(|r| r.client.bottleneck).count();
        if own > 0 {
            found.push(format!("{name}: the client was the bottleneck in {own} rounds, which then measure it and not the target."));
        }
        let unsent = rounds().fold(0_u64, |sum, r| sum.saturating_add(r.unsent));
        if unsent > 0 {
            found.push(format!(
                "{name}: {} requests that were due were never sent.",
                format::count(unsent)
            ));
        }
        if runs.iter().any(|run| run.document.interrupted) {
            found.push(format!("{name} was interrupted."));
        }
    }
    let (first_a, first_b) = (&a[0].document, &b[0].document);
    if first_a.machine != first_b.machine {
        found.push("They were measured on different machines.".to_owned());
    }
    let (config_a, config_b) = (json!(first_a.config), json!(first_b.config));
    for name in [
        "mode",
        "busy_poll",
        "connections",
        "http",
        "tls",
        "protocol",
        "mix",
        "churn",
        "visit_calls",
        "session_calls",
        "listens",
    ] {
        if config_a.get(name) != config_b.get(name) {
            found.push(format!("Their settings differ: {}.", format::label(name)));
        }
    }
    found
}

fn table(found: &Comparison) -> String {
    let sides = [("A", 0), ("B", 1)].map(|(letter, at)| {
        Part::Note(format!(
            "{letter}: {} ({} rounds)",
            found.names[at], found.rounds[at]
        ))
    });
    let rows = found.figures.iter().map(|figure| {
        let interval = figure
            .interval
            .map(|(low, high)| format!("{low:.3} to {high:.3}"));
        json!({
            "figure": figure.name,
            "A": (figure.show)(figure.a),
            "B": (figure.show)(figure.b),
            "B / A": figure.ratio.map(|r| format!("{r:.3}")),
            "interval": interval,
            "verdict": figure.verdict,
        })
    });
    let mut parts = Vec::from(sides);
    parts.push(Part::Note(found.method.clone()));
    parts.extend(found.warnings.iter().cloned().map(Part::Warning));
    let mut quantiles = QUANTILES.iter();
    if let Some((name, quantile)) =
        quantiles.find(|(_, quantile)| found.replies_min < replies_needed(*quantile))
    {
        parts.push(Part::Warning(format!(
            "Latencies from {name} on are not compared: that needs {} good replies in each round.",
            format::count(replies_needed(*quantile))
        )));
    }
    parts.push(Part::Table(Table::of("", rows)));
    let verdict = match found.regressions.as_deref() {
        None => String::new(),
        Some([]) => "No regression is shown.\n".to_owned(),
        Some(names) => format!("REGRESSION in: {}.\n", names.join(", ")),
    };
    text::lines(parts)
        + "\nOf twenty figures that do not differ, one lies outside its 95 % interval by chance.\n"
        + &verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::result::{CallResult, Class, Document};

    const FIXTURE: &str = include_str!("../tests/data/result.json");

    /// The fixture with this many rounds, the first beginning at `from`, one every `step` ms; latencies times `slower`.
    fn result(rounds: usize, from: u64, step: u64, slower: f64) -> Document {
        let mut document = Document::from_json(FIXTURE).unwrap();
        document.ramp = None;
        let first = document.rounds[0].clone();
        document.rounds = (0..rounds)
            .map(|at| {
                let mut round = first.clone();
                round.started_ms = from + at as u64 * step;
                for class in &mut round.classes {
                    // A machine that gets slower, and a little noise.
                    let factor = slower * (1.0 + at as f64 * 0.2) * (1.0 + (at % 3) as f64 * 0.004);
                    for bucket in &mut class.latency.buckets {
                        bucket.0 = (bucket.0 as f64 * factor) as u64;
                    }
                    class.latency.max = (class.latency.max as f64 * factor) as u64;
                }
                round
            })
            .collect();
        document
    }

    fn compared(a: &Document, b: &Document) -> Comparison {
        let [a, b] = [a, b].map(|document| Run::new("", document.clone()));
        compare(&[a], &[b], 0.95).unwrap()
    }

    fn p50(found: &Comparison) -> &Figure {
        let mut figures = found.figures.iter();
        figures.find(|f| f.name.starts_with("p50")).unwrap()
    }

    #[test]
    fn alternating_rounds_are_paired_and_show_a_tenth_under_a_drift() {
        let found = compared(&result(6, 0, 20_000, 1.0), &result(6, 8_000, 20_000, 1.1));
        assert!(found.paired);
        let figure = p50(&found);
        let (low, high) = figure.interval.unwrap();
        assert!(low > 1.09 && high < 1.11, "{figure:?}");
        assert!(figure.verdict.starts_with("B is higher"), "{figure:?}");
        assert!(
            table(&found).contains("compared in pairs"),
            "{}",
            table(&found)
        );
    }

    #[test]
    fn rounds_one_after_the_other_are_not_paired_and_it_is_said() {
        let found = compared(&result(6, 0, 10_000, 1.0), &result(6, 100_000, 10_000, 1.1));
        assert!(!found.paired);
        assert!(
            found
                .warnings
                .iter()
                .any(|w| w.contains("did not alternate"))
        );
        assert!(
            p50(&found).verdict.starts_with("no difference shown"),
            "{:?}",
            p50(&found)
        );
    }

    #[test]
    fn a_regression_counts_only_beyond_its_interval_and_the_tolerance() {
        let before = result(6, 0, 20_000, 1.0);
        let beyond =
            |tolerance, after: &Document| regression::beyond(tolerance, &compared(&before, after));
        let slower = result(6, 8_000, 20_000, 1.2);
        assert!(
            beyond(0.1, &slower)
                .unwrap()
                .contains(&"p50 of good replies".to_owned())
        );
        assert_eq!(beyond(0.3, &slower), Ok(vec![]));
        assert_eq!(beyond(0.0, &result(6, 8_000, 20_000, 0.5)), Ok(vec![]));
        assert!(
            beyond(0.1, &result(1, 8_000, 1, 9.0))
                .unwrap_err()
                .contains("--rounds")
        );
    }

    #[test]
    fn a_rare_call_that_is_slower_is_a_regression() {
        let with_calls = |from, ns: u64| {
            let mut document = result(6, from, 20_000, 1.0);
            let entry = document.config.mix[0].clone();
            document.config.mix = vec![entry; 2];
            document.config.mix[1].arguments = "rare".into();
            for round in &mut document.rounds {
                let mut latency = round.classes[0].latency.clone();
                latency.buckets = vec![(ns, 30)];
                latency.count = 30;
                latency.max = ns;
                round.calls = vec![CallResult {
                    call: 1,
                    classes: [(Class::Ok, 30)].into(),
                    latency,
                    ..CallResult::default()
                }];
            }
            document
        };
        let found = compared(&with_calls(0, 1_000), &with_calls(8_000, 4_000));
        let names = regression::beyond(0.2, &found).unwrap();
        assert!(
            matches!(&names[..], [name] if name.contains("rare")),
            "{names:?}"
        );
    }

    #[test]
    fn too_few_rounds_are_called_too_few() {
        let one = compared(&result(1, 0, 1, 1.0), &result(1, 10_000, 1, 2.0));
        assert!(one.figures.iter().all(|f| f.interval.is_none()));
        assert!(
            one.warnings[0].contains("One round says nothing"),
            "{:?}",
            one.warnings
        );
        let two = compared(&result(2, 0, 20_000, 1.0), &result(2, 8_000, 20_000, 2.0));
        assert!(
            two.warnings[0].contains("2 rounds are few"),
            "{:?}",
            two.warnings
        );
    }

    #[test]
    fn different_loads_are_no_rounds() {
        let document = Document::from_json(FIXTURE).unwrap();
        let both = [Run::new("", document)];
        let error = compare(&both, &both, 0.95).unwrap_err();
        assert!(error.contains("different loads"), "{error}");
    }
}
