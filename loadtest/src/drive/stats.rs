//! What a thread counts.

use super::{backlog::LatencyTrend, exchange::Exchange, tally::Tally};
use crate::{
    check::CheckedReply,
    plan::Plan,
    result::{CallResult, Class, Round, Sample, TargetResult},
};
use hdrhistogram::Histogram as Hdr;
use loadtest_server::histogram::{Histogram, recorder};
use std::time::{Duration, Instant};

/// Texts of one class that are kept.
const SAMPLES_MAX: usize = 3;
pub const CLASSES: usize = Class::ALL.len();

#[derive(Clone, Debug)]
pub struct SecondPart {
    /// Counted from the start of measuring.
    pub second: u32,
    pub sent: u64,
    /// Requests that ended, by class.
    pub done: [u64; CLASSES],
    pub latency: Hdr<u64>,
}

impl SecondPart {
    pub fn new(second: u32) -> Self {
        Self {
            second,
            sent: 0,
            done: [0; CLASSES],
            latency: recorder(),
        }
    }
}

/// A request that has ended: where it went, and which call of the mix it was.
#[derive(Clone, Copy, Debug)]
pub struct Ended<'a> {
    pub due: Instant,
    pub target: usize,
    pub call: usize,
    pub exchange: &'a Exchange,
}

/// What a thread counted in a round, or all of them together.
#[derive(Debug)]
pub struct Stats {
    /// When measuring began.
    measure: Instant,
    pub requests: Tally,
    pub streams: Tally,
    pub session_openings: Tally,
    pub session_ends: Tally,
    /// The latencies of every reply.
    targets: Vec<Share>,
    /// The latencies of good replies. Visits count as one call.
    calls: Vec<(Share, LatencyTrend)>,
    /// From the intended to the actual send.
    pub late: Hdr<u64>,
    /// From the intended send to when the pacer woke.
    pub lag: Hdr<u64>,
    /// To the first event of a stream.
    pub first_event: Hdr<u64>,
    /// Everything that is only counted; the rest of it is made at the end.
    pub round: Round,
    /// Closed loop: the time that workers spent on measured answers after the round's end, less
    /// that which they spent on answers of the warm-up after its beginning.
    pub overhang_s: f64,
    pub last_due: Instant,
    pub last_sent: Instant,
    pub last_end: Instant,
}

/// The requests of one target, or of one call.
#[derive(Debug)]
struct Share {
    classes: [u64; CLASSES],
    /// `None`: it is the only one, so the round's latencies are its own.
    latency: Option<Hdr<u64>>,
}

impl Share {
    fn among(count: usize) -> Self {
        Self {
            classes: [0; CLASSES],
            latency: (count > 1).then(recorder),
        }
    }

    fn record(&mut self, class: Class, latency_ns: Option<u64>) {
        self.classes[class as usize] += 1;
        if let (Some(histogram), Some(latency_ns)) = (&mut self.latency, latency_ns) {
            histogram.saturating_record(latency_ns);
        }
    }

    fn add(&mut self, other: &Self) {
        for (count, more) in self.classes.iter_mut().zip(other.classes) {
            *count += more;
        }
        if let (Some(histogram), Some(more)) = (&mut self.latency, &other.latency) {
            let _ = histogram.add(more);
        }
    }
}

impl Stats {
    pub fn new(plan: &Plan, measure: Instant) -> Self {
        let targets = plan.endpoints.len();
        let calls = plan.visit_calls.map_or(plan.calls.len(), |_| 1);
        let call = |_| (Share::among(calls), LatencyTrend::default());
        Self {
            measure,
            requests: Tally::default(),
            streams: Tally::default(),
            session_openings: Tally::default(),
            session_ends: Tally::default(),
            overhang_s: 0.0,
            targets: (0..targets).map(|_| Share::among(targets)).collect(),
            calls: (0..calls).map(call).collect(),
            late: recorder(),
            lag: recorder(),
            first_event: recorder(),
            round: Round::default(),
            last_due: measure,
            last_sent: measure,
            last_end: measure,
        }
    }

    pub fn record(&mut self, ended: Ended<'_>) {
        let Ended { due, exchange, .. } = ended;
        let latency = exchange.done.saturating_duration_since(due);
        let latency_ns = nanos(latency);
        let reply = &exchange.reply;
        self.requests.record(reply, latency_ns);
        self.targets[ended.target].record(reply.class, Some(latency_ns));
        let due_s = self.seconds_until(due);
        let (call, trend) = &mut self.calls[ended.call];
        call.record(
            reply.class,
            (reply.class == Class::Ok).then_some(latency_ns),
        );
        if reply.class.is_answer() {
            trend.record(due_s, latency.as_secs_f64());
        }
        self.late
            .saturating_record(nanos(exchange.sent.saturating_duration_since(due)));
        if let Some(first) = exchange.first_event {
            self.first_event
                .saturating_record(nanos(first.saturating_duration_since(exchange.sent)));
        }
        for opening in &exchange.openings {
            let (outcome, ended) = match opening.opened {
                Some(opened) => (&CheckedReply::OK, opened),
                None => (reply, exchange.done),
            };
            let took = ended.saturating_duration_since(opening.began);
            self.session_openings.record(outcome, nanos(took));
            self.round.sessions += u64::from(opening.opened.is_some());
        }
        if let Some((outcome, took)) = exchange.session_end.as_deref() {
            self.session_ends.record(outcome, nanos(*took));
        }
        let round = &mut self.round;
        round.progress_events += exchange.progress;
        round.bytes_sent += exchange.bytes.0;
        round.bytes_received += exchange.bytes.1;
        round.connects += exchange.connects;
        round.tools_listed += exchange.tools_listed;
        self.last_sent = self.last_sent.max(exchange.sent);
        self.last_end = self.last_end.max(exchange.done);
        if let Some(text) = &reply.text {
            self.sample(reply.class, ended.target, text);
        }
    }

    pub fn record_stream(&mut self, target: usize, outcome: &CheckedReply, opening: Duration) {
        let is_first = !self.streams.has(outcome.class);
        self.streams.record(outcome, nanos(opening));
        if is_first && let Some(text) = &outcome.text {
            self.sample(outcome.class, target, &format!("stream: {text}"));
        }
    }

    /// The seconds from the start of measuring.
    pub fn seconds_until(&self, moment: Instant) -> f64 {
        moment.saturating_duration_since(self.measure).as_secs_f64()
    }

    fn sample(&mut self, class: Class, target: usize, text: &str) {
        let mut known = 0;
        for sample in self.round.samples.iter().filter(|s| s.class == class) {
            known += 1;
            if sample.text == text {
                return;
            }
        }
        if known < SAMPLES_MAX {
            self.round.samples.push(Sample {
                class,
                target,
                text: text.to_owned(),
            });
        }
    }

    /// Takes what another thread counted in.
    pub fn add(&mut self, other: &Self) {
        self.requests.add(&other.requests);
        self.streams.add(&other.streams);
        self.session_openings.add(&other.session_openings);
        self.session_ends.add(&other.session_ends);
        self.overhang_s += other.overhang_s;
        for (target, more) in self.targets.iter_mut().zip(&other.targets) {
            target.add(more);
        }
        for ((call, trend), more) in self.calls.iter_mut().zip(&other.calls) {
            call.add(&more.0);
            trend.add(&more.1);
        }
        let _ = self.late.add(&other.late);
        let _ = self.lag.add(&other.lag);
        let _ = self.first_event.add(&other.first_event);
        let (round, more) = (&mut self.round, &other.round);
        round.progress_events += more.progress_events;
        round.listen_events += more.listen_events;
        round.bytes_sent += more.bytes_sent;
        round.bytes_received += more.bytes_received;
        round.connects += more.connects;
        round.sessions += more.sessions;
        round.tools_listed += more.tools_listed;
        round.due += more.due;
        round.unsent += more.unsent;
        round.waited += more.waited;
        round.abandoned += more.abandoned;
        self.last_due = self.last_due.max(other.last_due);
        self.last_sent = self.last_sent.max(other.last_sent);
        self.last_end = self.last_end.max(other.last_end);
        for sample in &more.samples {
            self.sample(sample.class, sample.target, &sample.text);
        }
    }

    pub fn last_answer_s(&self) -> f64 {
        let times = self.calls.iter().map(|(_, trend)| trend.last_answer_s());
        times.fold(0.0, f64::max)
    }

    pub fn targets(&self) -> Vec<TargetResult> {
        let result = |(target, share): (usize, &Share)| TargetResult {
            target,
            classes: by_class(&share.classes),
            latency: (share.latency.as_ref())
                .map_or_else(|| self.requests.latency(), Histogram::from),
        };
        self.targets.iter().enumerate().map(result).collect()
    }

    /// Only an open loop can have a backlog.
    pub fn calls(&self, sending_s: f64, is_open: bool) -> Vec<CallResult> {
        let result = |(call, (share, trend)): (usize, &(Share, LatencyTrend))| {
            let rise = if is_open { trend.rise() } else { None };
            CallResult {
                call,
                classes: by_class(&share.classes),
                latency: share
                    .latency
                    .as_ref()
                    .map(Histogram::from)
                    .unwrap_or_default(),
                answering_s: rise.map_or(sending_s, |rise| rise.answering_s.max(sending_s)),
                has_backlog: rise.is_some_and(|rise| rise.is_backlog),
            }
        };
        self.calls.iter().enumerate().map(result).collect()
    }
}

/// Counts by class, those that are not zero.
pub fn by_class(counts: &[u64; CLASSES]) -> std::collections::BTreeMap<Class, u64> {
    let counts = Class::ALL.iter().zip(counts).filter(|(_, n)| **n > 0);
    counts.map(|(class, n)| (*class, *n)).collect()
}

pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
