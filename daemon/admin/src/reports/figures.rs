//! What all nodes have done lately.

use super::streaks::{self, CALLERS_MAX};
use crate::{
    AdminState,
    nodes::remembered::Remembered,
    reports::sampler::{DAY_S, DAY_STEP_S, KEPT_S, Sampler},
};
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad},
};
use daemon_base::{
    clock,
    metrics::{Counts, LATENCY_BUCKETS, latency_quantile_us},
};
use daemon_core::rules::failures::FailureNotices;
use proto::admin::figures::{CallerCalls, Figures, GetFigures, GetStreaks, Point};
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// How often the leader looks for calls that keep failing.
const LOOK_PAUSE: Duration = Duration::from_secs(15);
const POINTS: u64 = 60;
/// The lengths that a point may have.
const STEPS_S: [u64; 8] = [1, 2, 5, 10, 15, 20, 30, 60];

/// This node's figures, and what it remembers of the others'.
pub struct FleetFigures {
    pub(crate) own: Arc<Sampler>,
    others: Remembered<GetFigures>,
    pub(crate) streaks: Remembered<GetStreaks>,
    /// The second of the oldest figures that another node had when it was last asked.
    others_oldest_s: AtomicU64,
}

impl FleetFigures {
    pub fn new(own: Arc<Sampler>) -> Self {
        Self {
            own,
            others: Remembered::default(),
            streaks: Remembered::default(),
            others_oldest_s: AtomicU64::new(u64::MAX),
        }
    }

    /// The seconds that cover all known figures, in whole steps.
    fn covering_s(&self) -> u64 {
        let oldest_s = self.own.oldest_s().unwrap_or(u64::MAX);
        let oldest_s = oldest_s.min(self.others_oldest_s.load(Relaxed));
        let seconds = (now_s() + 1).saturating_sub(oldest_s).clamp(POINTS, KEPT_S);
        seconds.next_multiple_of(step_s(seconds))
    }
}

pub async fn figures(
    state: &AdminState,
    _: &Caller,
    request: GetFigures,
) -> Result<Figures, AdminError> {
    let (known, wanted) = (&state.figures, request.seconds.map(u64::from));
    if wanted.is_some_and(|seconds| !(1..=DAY_S).contains(&seconds)) {
        return Err(bad(format!("`seconds` goes from 1 to {DAY_S}")));
    }
    known.own.sample();
    let seconds = wanted.unwrap_or_else(|| known.covering_s());
    if request.local {
        return Ok(completed(own(state, seconds)));
    }
    let mut figures = gather(state, seconds).await;
    // Another node may have run for longer than this one.
    if wanted.is_none() && known.covering_s() > seconds + u64::from(figures.step_s) {
        figures = gather(state, known.covering_s()).await;
    }
    for point in figures.points.iter_mut().chain([&mut figures.total]) {
        point.latency = Vec::new();
    }
    Ok(figures)
}

/// While this node leads, it keeps `tollgate_failing_callers` up to date and tells the webhooks.
pub async fn watch_failures(state: Arc<AdminState>) {
    let mut notices = FailureNotices::default();
    loop {
        tokio::time::sleep(LOOK_PAUSE).await;
        let mut failing = Vec::new();
        if state.cluster.local().leader == Some(state.cluster.node()) {
            failing = gather(&state, 1).await.failing;
        }
        state.metrics.failing_callers(failing.len());
        if let Some(view) = state.views.load() {
            notices.tell(&view, &failing).await;
        }
    }
}

async fn gather(state: &AdminState, seconds: u64) -> Figures {
    let known = &state.figures;
    let request = GetFigures {
        seconds: Some(seconds as u32),
        local: true,
    };
    let others = known.others.ask(state, request).await;
    let mut figures = own(state, seconds);
    let theirs = || others.replies.iter().map(|(_, theirs)| theirs);
    for point in theirs().flat_map(|theirs| &theirs.points) {
        let points = &mut figures.points;
        // A node whose clock is ahead has its newest figures in the last point.
        let after = points.partition_point(|own| own.unix_s <= point.unix_s);
        if let Some(own) = points[..after].last_mut() {
            add(own, point);
        }
    }
    let oldest_s = theirs().filter_map(|theirs| theirs.oldest_s).min();
    (known.others_oldest_s).store(oldest_s.unwrap_or(u64::MAX), Relaxed);
    figures.oldest_s = figures.oldest_s.into_iter().chain(oldest_s).min();
    figures.unheard.clone_from(&others.unheard);
    for theirs in theirs() {
        figures.failing.extend_from_slice(&theirs.failing);
        figures.delayed.extend_from_slice(&theirs.delayed);
    }
    let sums = by_caller(figures.failing, |own| Reverse(own.calls));
    figures.failing = streaks::unbroken(state, sums).await;
    figures.delayed = by_caller(figures.delayed, |own| own.since_ms);
    completed(figures)
}

/// This node's points. They begin at multiples of their step, so those of all nodes fit each other.
fn own(state: &AdminState, seconds: u64) -> Figures {
    let sampler = &state.figures.own;
    let failing = state.audit.totals().map(|totals| totals.failing());
    let (step_s, now_s) = (step_s(seconds), now_s());
    let from_s = (now_s + 1).saturating_sub(seconds) / step_s * step_s;
    let mut steps = sampler.steps(from_s, step_s);
    let beginnings = (from_s..=now_s).step_by(step_s as usize);
    let points = beginnings.map(|unix_s| match steps.remove(&unix_s) {
        Some(counts) => point(unix_s, counts),
        None => Point {
            unix_s,
            ..Point::default()
        },
    });
    Figures {
        step_s: step_s as u32,
        points: points.collect(),
        oldest_s: sampler.oldest_s(),
        failing: by_caller(failing.unwrap_or_default(), |own| Reverse(own.calls)),
        delayed: by_caller(state.metrics.delayed.all(), |own| own.since_ms),
        ..Figures::default()
    }
}

/// Adds up the calls of one caller and tool, and keeps the first in this order.
fn by_caller<K: Ord>(all: Vec<CallerCalls>, order: fn(&CallerCalls) -> K) -> Vec<CallerCalls> {
    let mut sums = BTreeMap::new();
    for own in all {
        let key = (
            own.grant.clone(),
            own.person.clone(),
            own.server.clone(),
            own.tool.clone(),
        );
        let sum = sums.entry(key).or_insert_with(|| CallerCalls {
            calls: 0,
            ..own.clone()
        });
        sum.calls = sum.calls.saturating_add(own.calls);
        sum.since_ms = sum.since_ms.min(own.since_ms);
    }
    let mut sums: Vec<_> = sums.into_values().collect();
    sums.sort_by_key(order);
    sums.truncate(CALLERS_MAX);
    sums
}

fn point(unix_s: u64, counts: Counts) -> Point {
    let denials = counts.denials.into_iter();
    Point {
        unix_s,
        calls: counts.calls,
        denied: denials.map(|(code, n)| (code.to_owned(), n)).collect(),
        errors: counts.errors,
        tool_errors: counts.tool_errors,
        latency: counts.latency.into(),
        ..Point::default()
    }
}

/// Adds the total and the quantiles, which follow from the sums of the histograms and not from the nodes' own quantiles.
fn completed(mut figures: Figures) -> Figures {
    figures.total.unix_s = figures.points.first().map_or(0, |first| first.unix_s);
    for point in &figures.points {
        add(&mut figures.total, point);
    }
    for point in figures.points.iter_mut().chain([&mut figures.total]) {
        (point.p50_us, point.p99_us) = quantiles_us(&point.latency);
    }
    figures
}

fn add(sum: &mut Point, point: &Point) {
    sum.calls = sum.calls.saturating_add(point.calls);
    sum.errors = sum.errors.saturating_add(point.errors);
    sum.tool_errors = sum.tool_errors.saturating_add(point.tool_errors);
    for (code, count) in &point.denied {
        let sum = sum.denied.entry(code.clone()).or_default();
        *sum = sum.saturating_add(*count);
    }
    add_latency(&mut sum.latency, &point.latency);
}

pub(crate) fn add_latency(sum: &mut Vec<u64>, buckets: &[u64]) {
    sum.resize(LATENCY_BUCKETS, 0);
    for (sum, count) in sum.iter_mut().zip(buckets) {
        *sum = sum.saturating_add(*count);
    }
}

/// The median and the 99th percentile.
pub(crate) fn quantiles_us(buckets: &[u64]) -> (Option<u64>, Option<u64>) {
    [0.5, 0.99]
        .map(|share| latency_quantile_us(buckets, share))
        .into()
}

fn step_s(seconds: u64) -> u64 {
    let mut steps = STEPS_S.into_iter();
    let fitting = steps.find(|step_s| step_s * POINTS >= seconds);
    fitting.unwrap_or(DAY_STEP_S)
}

fn now_s() -> u64 {
    clock::now().unix_ms / 1_000
}
