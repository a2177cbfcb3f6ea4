//! The figures of a report, once for all its forms: HTML, Markdown and JSON show the same.

use crate::{
    format,
    result::{Class, ClassResult, Document, Mode, Round, TargetResult},
};
use loadtest_server::histogram::Histogram;
use serde::Serialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// What is shown of a distribution, with its maximum.
pub const QUANTILES: [(&str, f64); 5] = [
    ("p50", 0.5),
    ("p90", 0.9),
    ("p99", 0.99),
    ("p99.9", 0.999),
    ("p99.99", 0.9999),
];

#[derive(Clone, Debug)]
pub struct Run {
    /// Its label, or the file's name.
    pub title: String,
    pub file: String,
    pub document: Document,
    /// All rounds as one.
    pub all: Figures,
    pub rounds: Vec<Figures>,
    /// All rounds, by class and code.
    pub classes: Vec<ClassFigures>,
    /// What a reader must know before believing the figures.
    pub warnings: Vec<String>,
}

/// The figures of a round, or of all.
#[derive(Clone, Debug, Serialize)]
pub struct Figures {
    /// The round's name, or `all rounds`.
    pub name: String,
    /// How long was measured, seconds.
    pub seconds: f64,
    /// Requests a second that were intended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_intended: Option<f64>,
    pub ended: u64,
    pub ok: u64,
    /// Requests that ended, a second.
    pub ended_second: f64,
    pub ok_second: f64,
    pub unsent: u64,
    /// Latency of the good ones.
    pub latency_ns: Latencies,
    /// The client's processor time a request, µs.
    pub client_cpu_us_request: f64,
    /// The busiest client thread's share of a processor.
    pub client_busiest: f64,
}

#[derive(Clone, Debug, Serialize)]
pub struct ClassFigures {
    pub class: Class,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    pub count: u64,
    pub latency_ns: Latencies,
}

/// Latencies in ns, by the names of [`QUANTILES`] and `max`; empty without any.
pub type Latencies = Map<String, Value>;

pub fn latencies(histogram: &Histogram) -> Latencies {
    let named = QUANTILES.map(|(name, quantile)| (name, histogram.quantile(quantile)));
    let all = named.into_iter().chain([("max", histogram.max)]);
    all.filter(|_| histogram.count > 0)
        .map(|(name, ns)| (name.to_owned(), ns.into()))
        .collect()
}

/// The replies of one class in a round as one distribution.
pub fn latency(round: &Round, class: Class) -> Histogram {
    let replies = round.classes.iter().filter(|c| c.class == class);
    replies.fold(Histogram::default(), |all, c| all.merged(&c.latency))
}

/// Rounds that are repetitions of one measurement; the steps of a ramp are different loads and never merged.
pub fn repeated(document: &Document) -> bool {
    document.ramp.is_none() && !matches!(document.config.mode, Mode::Steps { .. })
}

impl Figures {
    pub fn of(round: &Round) -> Self {
        let ok = round.count(|class| class == Class::Ok);
        let ended = round.count(|_| true);
        let seconds = round.seconds.max(1e-9);
        Self {
            name: round.name.clone(),
            seconds: round.seconds,
            rate_intended: round.rate_intended,
            ended,
            ok,
            ended_second: ended as f64 / seconds,
            ok_second: ok as f64 / seconds,
            unsent: round.unsent,
            latency_ns: latencies(&latency(round, Class::Ok)),
            client_cpu_us_request: round.client.cpu_us_request,
            client_busiest: round.client.busiest,
        }
    }
}

/// All rounds as one: counts and histograms are added, the client's busiest thread is that of the worst round.
pub fn together(rounds: &[Round]) -> Round {
    let mut all = Round {
        name: "all rounds".into(),
        ..Round::default()
    };
    let intended = rounds.first().and_then(|first| first.rate_intended);
    all.rate_intended = intended.filter(|_| rounds.iter().all(|r| r.rate_intended == intended));
    let (mut classes, mut targets) = (BTreeMap::new(), BTreeMap::new());
    let mut cpu_s = 0.0;
    for round in rounds {
        all.seconds += round.seconds;
        all.due = all.due.saturating_add(round.due);
        all.unsent = all.unsent.saturating_add(round.unsent);
        all.client.busiest = all.client.busiest.max(round.client.busiest);
        cpu_s += round.client.cpu_user_s + round.client.cpu_system_s;
        for class in &round.classes {
            let sum = classes.entry((class.class, &class.code));
            let sum = sum.or_insert_with(|| ClassResult {
                count: 0,
                latency: Histogram::default(),
                ..class.clone()
            });
            sum.count = sum.count.saturating_add(class.count);
            sum.latency = sum.latency.merged(&class.latency);
        }
        for target in &round.targets {
            let sum: &mut TargetResult = targets.entry(target.target).or_default();
            sum.target = target.target;
            sum.latency = sum.latency.merged(&target.latency);
            for (class, count) in &target.classes {
                let sum = sum.classes.entry(*class).or_default();
                *sum = sum.saturating_add(*count);
            }
        }
    }
    all.classes = classes.into_values().collect();
    all.targets = targets.into_values().collect();
    all.client.cpu_us_request = cpu_s * 1e6 / all.count(|_| true).max(1) as f64;
    all
}

impl Run {
    pub fn new(file: &str, document: Document) -> Self {
        let merged = together(&document.rounds);
        let name = std::path::Path::new(file).file_name();
        let name = name.map_or_else(|| file.to_owned(), |n| n.to_string_lossy().into_owned());
        let classes = merged.classes.iter().map(|c| ClassFigures {
            class: c.class,
            code: c.code.clone(),
            count: c.count,
            latency_ns: latencies(&c.latency),
        });
        Self {
            title: document.label.clone().unwrap_or(name),
            file: file.to_owned(),
            all: Figures::of(&merged),
            rounds: document.rounds.iter().map(Figures::of).collect(),
            classes: classes.collect(),
            warnings: warnings(&document, &merged),
            document,
        }
    }
}

fn warnings(document: &Document, all: &Round) -> Vec<String> {
    let mut found = Vec::new();
    let unit = document.config.unit();
    if document.interrupted {
        found.push("The run was interrupted: these are the figures until then.".to_owned());
    }
    for round in document.rounds.iter().filter(|r| r.client.bottleneck) {
        let name = match &*round.name {
            "" => String::new(),
            name => format!("{name}: "),
        };
        found.push(name + &round.client.verdict);
    }
    if all.unsent > 0 {
        found.push(format!(
            "{} of {} {unit}s that were due ({}) were never sent: the rate was not kept, and they are in no percentile.",
            format::count(all.unsent),
            format::count(all.due),
            format::share(all.unsent, all.due)
        ));
    }
    let bad = all
        .classes
        .iter()
        .filter(|c| matches!(c.class, Class::WrongId | Class::WrongBody) && c.count > 0);
    for class in bad {
        found.push(format!(
            "{} replies differ from the expected ones ({}).",
            format::count(class.count),
            class.class.name()
        ));
    }
    let measured = all.count(|_| true);
    if measured > 0 && measured < 10_000 && document.limits.is_none() {
        let few = format::count(measured);
        found.push(match measured / 1000 {
            0 => format!("{few} {unit}s are too few for p99.9."),
            beyond => format!("{few} {unit}s are few: p99.9 depends on {beyond} of them."),
        });
    }
    if !document.config.checked && document.limits.is_none() && measured > 0 {
        found.push("Replies were not compared with the expected text.".to_owned());
    }
    found
}
