//! The figures of a report, once for all its forms: HTML, Markdown and JSON show the same.

use crate::{
    format,
    result::{CallResult, Class, ClassResult, Document, Lengths, Mode, Round, TargetResult},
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
    /// What a report leads with: the best step of a search, or else all rounds as one.
    pub lead: Round,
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
    /// Results up to 0.5.0 do not have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sent_second: Option<f64>,
    /// Requests that were answered, in whatever way, a second.
    pub ended_second: f64,
    pub ok_second: f64,
    pub unsent: u64,
    /// The share of requests that failed, or that of streams or of ends of sessions if it is
    /// larger.
    pub failed_share: f64,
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

/// Rounds that are repetitions of one measurement; the steps of a ramp are different loads and
/// never merged.
pub fn repeated(document: &Document) -> bool {
    document.ramp.is_none() && !matches!(document.config.mode, Mode::Steps { .. })
}

impl Figures {
    pub fn of(round: &Round) -> Self {
        let shares = round.failures().map(|(_, failures)| failures.share());
        Self {
            name: round.name.clone(),
            seconds: round.seconds,
            rate_intended: round.rate_intended,
            ended: round.count(|_| true),
            ok: round.count(|class| class == Class::Ok),
            sent_second: round.sent_second(),
            ended_second: round.answered_second(|_| true),
            ok_second: round.answered_second(|class| class == Class::Ok),
            unsent: round.unsent,
            failed_share: shares.into_iter().fold(0.0, f64::max),
            latency_ns: latencies(&round.latency_of(Class::Ok)),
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
    let mut targets = BTreeMap::new();
    let mut calls = BTreeMap::new();
    let mut cpu_s = 0.0;
    for round in rounds {
        all.seconds += round.seconds;
        if let Some(lengths) = round.lengths {
            let sum: &mut Lengths = all.lengths.get_or_insert_default();
            sum.load_s += lengths.load_s;
            sum.sending_s += lengths.sending_s;
            sum.answering_s += lengths.answering_s;
        }
        all.due = all.due.saturating_add(round.due);
        all.unsent = all.unsent.saturating_add(round.unsent);
        all.waited = all.waited.saturating_add(round.waited);
        all.abandoned = all.abandoned.saturating_add(round.abandoned);
        all.tools_listed = all.tools_listed.saturating_add(round.tools_listed);
        all.error_ns = all.error_ns.max(round.error_ns);
        all.client.busiest = all.client.busiest.max(round.client.busiest);
        cpu_s += round.client.cpu_user_s + round.client.cpu_system_s;
        for target in &round.targets {
            let sum: &mut TargetResult = targets.entry(target.target).or_default();
            sum.target = target.target;
            sum.latency = sum.latency.merged(&target.latency);
            add_counts(&mut sum.classes, &target.classes);
        }
        for call in &round.calls {
            let sum: &mut CallResult = calls.entry(call.call).or_default();
            sum.call = call.call;
            sum.latency = sum.latency.merged(&call.latency);
            sum.answering_s += call.answering_s;
            sum.has_backlog |= call.has_backlog;
            add_counts(&mut sum.classes, &call.classes);
        }
    }
    all.classes = merged(rounds.iter().flat_map(|round| &round.classes));
    all.streams = merged(rounds.iter().flat_map(|round| &round.streams));
    all.session_openings = merged(rounds.iter().flat_map(|round| &round.session_openings));
    all.session_ends = merged(rounds.iter().flat_map(|round| &round.session_ends));
    all.has_backlog = rounds.iter().any(|round| round.has_backlog);
    all.targets = targets.into_values().collect();
    all.calls = calls.into_values().collect();
    all.client.cpu_us_request = cpu_s * 1e6 / all.count(|_| true).max(1) as f64;
    all
}

fn add_counts(sums: &mut BTreeMap<Class, u64>, counts: &BTreeMap<Class, u64>) {
    for (class, count) in counts {
        let sum = sums.entry(*class).or_default();
        *sum = sum.saturating_add(*count);
    }
}

fn merged<'a>(results: impl Iterator<Item = &'a ClassResult>) -> Vec<ClassResult> {
    let mut sums = BTreeMap::new();
    for result in results {
        let sum = sums.entry((result.class, &result.code));
        let sum = sum.or_insert_with(|| ClassResult {
            count: 0,
            latency: Histogram::default(),
            ..result.clone()
        });
        sum.count = sum.count.saturating_add(result.count);
        sum.latency = sum.latency.merged(&result.latency);
    }
    sums.into_values().collect()
}

/// The step of a search with the highest rate that met the objective, or else with the lowest rate.
pub fn best_step(document: &Document) -> Option<&Round> {
    let ramp = document.ramp.as_ref()?;
    let rate = ramp.rate_met.or(ramp.rate_failed)?;
    let step = ramp.steps.iter().position(|step| step.rate == rate)?;
    document.rounds.get(step)
}

pub fn class_figures(results: &[ClassResult]) -> Vec<ClassFigures> {
    let figures = results.iter().map(|result| ClassFigures {
        class: result.class,
        code: result.code.clone(),
        count: result.count,
        latency_ns: latencies(&result.latency),
    });
    figures.collect()
}

/// The figures of one call of a mix.
#[derive(Clone, Debug, Serialize)]
pub struct CallFigures {
    /// Its tool or method, with its arguments if that is in the mix twice.
    pub call: String,
    pub ended: u64,
    pub ok: u64,
    pub classes: BTreeMap<Class, u64>,
    pub answered_second: f64,
    /// Latency of the good ones.
    pub latency_ns: Latencies,
}

pub fn call_figures(document: &Document, round: &Round) -> Vec<CallFigures> {
    let mix = &document.config.mix;
    let figures = round.calls.iter().filter_map(|call| {
        let entry = mix.get(call.call)?;
        let namesakes = mix.iter().filter(|other| other.name() == entry.name());
        Some(CallFigures {
            call: match namesakes.count() {
                1 => entry.name().to_owned(),
                _ => format!("{} {:.40}", entry.name(), entry.arguments),
            },
            ended: call.count(|_| true),
            ok: call.count(|class| class == Class::Ok),
            classes: call.classes.clone(),
            answered_second: call.answered_second(),
            latency_ns: latencies(&call.latency),
        })
    });
    figures.collect()
}

impl Run {
    /// Its title, with the step that [`Self::lead`] is.
    pub fn lead_title(&self) -> String {
        match best_step(&self.document) {
            Some(step) => format!("{} at {}", self.title, step.name),
            None => self.title.clone(),
        }
    }

    pub fn new(file: &str, document: Document) -> Self {
        let merged = together(&document.rounds);
        let name = std::path::Path::new(file).file_name();
        let name = name.map_or_else(|| file.to_owned(), |n| n.to_string_lossy().into_owned());
        let lead = best_step(&document).unwrap_or(&merged).clone();
        Self {
            title: document.label.clone().unwrap_or(name),
            file: file.to_owned(),
            all: Figures::of(&merged),
            rounds: document.rounds.iter().map(Figures::of).collect(),
            warnings: warnings(&document, &lead),
            lead,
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
    if all.abandoned > 0 {
        found.push(format!(
            "{} {unit}s were still in flight then, and are in no figure.",
            format::count(all.abandoned)
        ));
    }
    // A search is meant to overload its other steps.
    let rounds = best_step(document).map_or(&*document.rounds, std::slice::from_ref);
    for round in rounds {
        let name = match &*round.name {
            "" => String::new(),
            name => format!("{name}: "),
        };
        if round.client.bottleneck {
            found.push(format!("{name}{}", round.client.verdict));
        }
        if round.has_backlog {
            found.push(format!(
                "{name}A backlog grew: only {} {unit}s a second were answered, so the latencies depend on the length of the run.",
                format::number(round.answered_second(|_| true))
            ));
        }
    }
    let hung = all.count(|class| class == Class::Timeout);
    if hung > 0 && matches!(document.config.mode, Mode::Closed { .. }) {
        found.push(format!(
            "{} {unit}s hung, and each kept its worker waiting. Fewer workers made the rate, which --rate avoids.",
            format::count(hung)
        ));
    }
    if all.unsent > 0 {
        found.push(format!(
            "{} of {} {unit}s that were due ({}) were never sent: the rate was not kept, and they are in no percentile.",
            format::count(all.unsent),
            format::count(all.due),
            format::share(all.unsent, all.due)
        ));
    }
    if all.waited > 0 {
        found.push(format!(
            "{} of {} {unit}s found every connection busy, and their wait is part of the latencies. To send them \
             on time, raise --connections (--in-flight with HTTP/2), and `ulimit -Hn` if that is lower.",
            format::count(all.waited),
            format::count(all.due),
        ));
    }
    let streams = all.failed_streams();
    if streams.failed > 0 {
        found.push(format!(
            "{} of {} streams were refused or did not stay open.",
            format::count(streams.failed),
            format::count(streams.all)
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
