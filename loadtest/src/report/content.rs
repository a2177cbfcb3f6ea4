//! What a report consists of. HTML, Markdown and the terminal write the same parts.

use super::{
    chart::Chart,
    charts, limit_charts,
    model::{self, Figures, Run},
    table::Table,
};
use crate::{
    format,
    result::{Class, LimitWindow, Limits, RampStep, Sample, Verdict},
};
use serde_json::{Value, json};

#[derive(Clone, Debug)]
pub enum Part {
    /// The name of one result of several.
    Heading(String),
    Note(String),
    Warning(String),
    /// Whether the result is good, and a sentence.
    Verdict(bool, String),
    Figures(Vec<(&'static str, String)>),
    Command(String),
    Chart(Box<Chart>),
    Table(Table),
}

pub fn title(runs: &[Run]) -> String {
    match runs {
        [run] => format!("Load test: {}", run.title),
        _ => format!("Load test: {} results", runs.len()),
    }
}

/// A whole report.
pub fn report(runs: &[Run]) -> Vec<Part> {
    let mut parts = Vec::new();
    if runs.len() > 1 {
        let chart = charts::percentiles_of_all(runs);
        parts.extend(chart.map(Box::new).map(Part::Chart));
        parts.extend(
            overview(runs)
                .into_iter()
                .filter(|table| !table.is_empty())
                .map(Part::Table),
        );
    }
    for run in runs {
        if runs.len() > 1 {
            parts.push(Part::Heading(run.title.clone()));
        }
        let machine = &run.document.machine;
        let started = format::moment(run.document.started_ms);
        parts.push(Part::Note(format!(
            "{started} · {} · {} · {}",
            run.document.tool, machine.host, machine.cpu
        )));
        parts.extend(results(run));
        parts.push(Part::Table(Table::of(
            "Endpoints",
            run.document.targets.iter().map(|target| json!(target)),
        )));
        parts.push(Part::Table(Table::facts("Settings", &run.document.config)));
        parts.push(Part::Table(Table::facts("Machine", machine)));
    }
    parts
}

/// A row for each result.
fn overview(runs: &[Run]) -> [Table; 2] {
    let loads = runs.iter().filter(|run| !run.rounds.is_empty()).map(|run| {
        let lead = Figures::of(&run.lead);
        let streams = run.lead.failed_streams();
        json!({
            "result": run.lead_title(),
            "objective": run.document.expectation.as_ref().map(|expectation| sign(expectation.met)),
            "sent/s": lead.sent_second,
            "answered/s": lead.ended_second,
            "ok": format::share(lead.ok, lead.ended),
            "streams ok": format::share(streams.all - streams.failed, streams.all),
            "latency_ns": lead.latency_ns,
        })
    });
    let limits = runs.iter().filter_map(|run| {
        let limits = run.document.limits.as_ref()?;
        let (word, sign) = limit_charts::verdict(limits.verdict);
        let windows = limits.keys.iter().flat_map(|key| &key.windows);
        Some(json!({
            "result": run.title,
            "verdict": format!("{sign} {word}"),
            "maximum": limits.max,
            "window": format::length(limits.window_ms),
            "most admitted": windows.map(|window| window.admitted).max(),
        }))
    });
    [
        Table::of("Results (latency of good replies)", loads),
        Table::of("Limits", limits),
    ]
}

fn sign(is_met: bool) -> &'static str {
    if is_met { "✓ met" } else { "✗ not met" }
}

/// What one run measured, in the order of reading.
pub fn results(run: &Run) -> Vec<Part> {
    let document = &run.document;
    let mut parts = Vec::new();
    if let Some(limits) = &document.limits {
        let good = limits.verdict == Verdict::Exact;
        parts.push(Part::Verdict(good, limits.sentence.clone()));
        parts.push(Part::Note(format!(
            "Windows of {}.",
            format::length(limits.window_ms)
        )));
        parts.push(Part::Figures(exactness(limits)));
    }
    if let Some(ramp) = &document.ramp {
        parts.push(Part::Verdict(ramp.rate_met.is_some(), ramp.verdict.clone()));
    }
    parts.extend(run.warnings.iter().cloned().map(Part::Warning));
    if let Some(step) = model::best_step(document) {
        parts.push(Part::Note(format!(
            "These are the figures at {}.",
            step.name
        )));
    }
    // The exactness test alone has no rounds.
    if !run.rounds.is_empty() {
        parts.push(Part::Figures(load(run)));
    }
    if let Some(error) = run.lead.error_ns {
        parts.push(Part::Note(format!(
            "Latencies count from when a {} was due. The client's own error in them is at most {} up to the 99th percentile.",
            document.config.unit(),
            format::latency(error)
        )));
    }
    // A client that was the bottleneck is among the warnings.
    let rounds = document.rounds.iter();
    let busiest = rounds.max_by(|a, b| a.client.busiest.total_cmp(&b.client.busiest));
    if let Some(round) = busiest.filter(|_| !document.rounds.iter().any(|r| r.client.bottleneck)) {
        parts.push(Part::Note(round.client.verdict.clone()));
    }
    if let Some(expectation) = &document.expectation {
        parts.insert(0, Part::Verdict(expectation.met, expectation.sentence()));
    }
    parts.push(Part::Command(format::command(&document.command)));
    let charts = [
        document.limits.as_ref().and_then(limit_charts::over_time),
        document.limits.as_ref().and_then(limit_charts::admissions),
        charts::percentiles(run),
        charts::percentiles_of_calls(run),
        charts::throughput(run),
        charts::latency_over_time(run),
    ];
    parts.extend(charts.into_iter().flatten().map(Box::new).map(Part::Chart));
    let tables = tables(run).into_iter().filter(|table| !table.is_empty());
    parts.extend(tables.map(Part::Table));
    parts
}

fn exactness(limits: &Limits) -> Vec<(&'static str, String)> {
    let windows = || limits.keys.iter().flat_map(|key| &key.windows);
    let sum = |of: fn(&LimitWindow) -> u64| format::count(windows().map(of).sum());
    let exact = windows().filter(|w| w.verdict == Verdict::Exact).count();
    vec![
        ("Maximum", format::count(limits.max)),
        ("Keys", format::count(limits.keys.len() as u64)),
        ("Windows exact", format!("{exact} of {}", windows().count())),
        ("Calls sent", sum(|w| w.sent)),
        (
            if limits.rolling {
                "Admitted in the fullest spans"
            } else {
                "Admitted"
            },
            sum(|w| w.admitted),
        ),
        ("Refused by the limit", sum(|w| w.refused)),
        ("Refused otherwise", sum(|w| w.unavailable)),
        ("Outcome unknown", sum(|w| w.unknown)),
    ]
}

fn load(run: &Run) -> Vec<(&'static str, String)> {
    let all = &Figures::of(&run.lead);
    let answered = format::number(all.ended_second);
    let sent = all.sent_second.map_or("–".into(), format::number);
    let latency = |name: &str| match all.latency_ns.get(name).and_then(Value::as_u64) {
        Some(ns) => format::latency(ns),
        None => "–".into(),
    };
    let client_cpu = format!("{} µs", format::number(all.client_cpu_us_request));
    if run.document.config.visit_calls.is_some() {
        let tools = run.lead.tools_listed as f64;
        return vec![
            ("Visits ended", format::count(all.ended)),
            ("Visits a second", answered),
            ("Begun a second", sent),
            ("Good visits", format::share(all.ok, all.ended)),
            ("p50 of good visits", latency("p50")),
            ("p99 of good visits", latency("p99")),
            ("Longest good visit", latency("max")),
            (
                "Tools listed a visit",
                format::number(tools / all.ended.max(1) as f64),
            ),
            ("Client CPU a visit", client_cpu),
        ];
    }
    vec![
        ("Requests ended", format::count(all.ended)),
        ("Requests a second", answered),
        ("Sent a second", sent),
        ("Good replies", format::share(all.ok, all.ended)),
        ("p50 of good replies", latency("p50")),
        ("p99 of good replies", latency("p99")),
        ("p99.9 of good replies", latency("p99.9")),
        ("Longest good reply", latency("max")),
        ("Client CPU a request", client_cpu),
    ]
}

/// A row of the figures of a round.
fn figures(figures: &Figures) -> Value {
    json!({
        "round": figures.name,
        "intended/s": figures.rate_intended,
        "sent/s": figures.sent_second,
        "answered/s": figures.ended_second,
        "ok": format::share(figures.ok, figures.ended),
        "latency_ns": figures.latency_ns,
        "client µs/request": figures.client_cpu_us_request,
    })
}

fn tables(run: &Run) -> Vec<Table> {
    let document = &run.document;
    let url = |target: usize| document.targets.get(target).map(|target| &target.url);
    let rounds = run.rounds.iter().filter(|_| run.rounds.len() > 1);
    let targets = run.lead.targets.iter();
    let targets = targets
        // A visit covers all targets.
        .filter(|_| document.targets.len() > 1 && document.config.visit_calls.is_none())
        .map(|target| {
            let ok = target.classes.get(&Class::Ok).copied().unwrap_or(0);
            json!({
                "target": url(target.target),
                "ended": target.latency.count,
                "ok": format::share(ok, target.latency.count),
                "latency_ns": model::latencies(&target.latency),
            })
        });
    let samples = document.rounds.iter().flat_map(|round| {
        let sample = |s: &Sample| json!({"round": round.name, "reply": s.class, "target": url(s.target), "text": s.text});
        round.samples.iter().map(sample)
    });
    let processes = document.rounds.iter().flat_map(|round| {
        round.processes.iter().map(|process| {
            json!({
                "round": round.name, "process": format!("{} ({})", process.name, process.pid), "cpu_s": process.cpu_s,
                "cpu_us_request": process.cpu_us_request, "rss_bytes": process.rss_bytes,
            })
        })
    });
    let ramp = document.ramp.as_ref().map(|ramp| {
        let step = |step: &RampStep| json!({"rate/s": step.rate, "objective": sign(step.met), "why": step.why});
        Table::of(format!("Search: {}", ramp.slo), ramp.steps.iter().map(step))
    });
    let mut tables = vec![
        classes(run),
        calls(run),
        Table::of("Rounds (latency of good replies)", rounds.map(figures)),
        Table::of("Targets (latency of every reply)", targets),
        Table::of("Watched processes", processes),
    ];
    tables.extend(ramp);
    tables.extend(document.limits.as_ref().map(windows));
    tables.push(Table::of(
        "What went wrong, the first of each kind",
        samples,
    ));
    tables
}

/// The requests by class, and then the streams and the sessions, each with their own shares.
fn classes(run: &Run) -> Table {
    let lead = &run.lead;
    let groups = [
        ("", &lead.classes),
        ("stream ", &lead.streams),
        ("session ", &lead.session_openings),
        ("session end ", &lead.session_ends),
    ];
    let rows = groups.into_iter().flat_map(|(prefix, results)| {
        let all = results
            .iter()
            .fold(0_u64, |sum, result| sum.saturating_add(result.count));
        model::class_figures(results).into_iter().map(move |class| {
            json!({
                "reply": format!("{prefix}{}", class.class.name()),
                "code": class.code,
                "count": class.count,
                "share": format::share(class.count, all),
                "latency_ns": class.latency_ns,
            })
        })
    });
    let step = model::best_step(&run.document).map(|step| format!(" at {}", step.name));
    let unit = run.document.config.unit();
    Table::of(
        format!("How {unit}s ended{}", step.unwrap_or_default()),
        rows,
    )
}

fn calls(run: &Run) -> Table {
    let rows = model::call_figures(&run.document, &run.lead)
        .into_iter()
        .map(|call| {
            let failures = call
                .classes
                .iter()
                .filter(|(class, _)| **class != Class::Ok);
            let failures = failures
                .map(|(class, count)| format!("{} {}", class.name(), format::count(*count)));
            json!({
                "call": call.call,
                "ended": call.ended,
                "answered/s": call.answered_second,
                "ok": format::share(call.ok, call.ended),
                "failed": failures.collect::<Vec<_>>().join(", "),
                "latency_ns": call.latency_ns,
            })
        });
    Table::of("Calls (latency of good replies)", rows)
}

fn windows(limits: &Limits) -> Table {
    let rows = limit_charts::windows(limits)
        .into_iter()
        .map(|(key, window)| {
            let (word, sign) = limit_charts::verdict(window.verdict);
            let positive = |n: u64| Some(n).filter(|n| *n > 0);
            let reconnecting = if limits.rolling {
                None
            } else {
                window.reconnecting
            };
            json!({
                "window (UTC)": format::moment(window.starts_ms),
                "key": key,
                "verdict": format!("{sign} {word}"),
                "admitted": window.admitted,
                "in new sessions": reconnecting.map(|calls| calls.admitted),
                "upstream": window.admitted_upstream,
                "audit": window.admitted_audit,
                "refused": window.refused,
                "unavailable": positive(window.unavailable),
                "unknown": positive(window.unknown),
                "sent": window.sent,
                "remark": window.why,
            })
        });
    let max = format::count(limits.max);
    Table::of(
        format!("Windows, maximum {max} (those that are not exact first)"),
        rows,
    )
}
