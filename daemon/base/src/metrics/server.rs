//! The metrics of one server.

use super::{
    Counts, Health, Registry, Words,
    histogram::{Histogram, REQUEST_BOUNDS_NS},
    table::*,
    tally::Tally,
};
use metrics::{Counter, Gauge, Label};
use proto::mask::{DataKind, FindCounts};
use proto_ledger::id::ServerName;
use std::sync::{
    Arc, Mutex, PoisonError,
    atomic::{AtomicU64, Ordering::Relaxed},
};
use thread_local::ThreadLocal;

/// The handles of one server, made once.
#[derive(Debug)]
pub struct ServerMetrics {
    /// What every call counts. `allowed` and `in_flight` get their sums when they are read.
    of_threads: ThreadLocal<Box<CallTallies>>,
    allowed: Counter,
    requests: Words<2>,
    upstream_errors: Words<1>,
    tool_errors: Words<1>,
    finds: Words<2>,
    rules_applied: Words<1>,
    /// The latency of forwarded calls of tools, and of all other requests.
    pub(super) latency: [Histogram; 2],
    /// Of those others: calls of tools, and requests that were denied or failed.
    stopped: AtomicU64,
    errors: AtomicU64,
    pub health: Health,
    /// The gauge of the state of health that was exported last.
    pub(super) exported_state: Mutex<Option<(&'static str, Gauge)>>,
    in_flight: Gauge,
    pub(super) processes: Gauge,
    pub(super) stdio_skipped: Counter,
    refunds: Counter,
    busy: Counter,
}

#[derive(Debug, Default)]
struct CallTallies {
    allowed: Tally,
    started: Tally,
    ended: Tally,
}

impl ServerMetrics {
    pub(super) fn new(registry: &Arc<Registry>, name: &ServerName) -> Self {
        let server = || vec![Label::new("server", name.to_string())];
        let requests = Words::new(registry, REQUESTS, server(), ["decision", "code"]);
        Self {
            of_threads: ThreadLocal::new(),
            allowed: requests.counter(["allow", "none"]),
            requests,
            upstream_errors: Words::new(registry, UPSTREAM_ERRORS, server(), ["code"]),
            tool_errors: Words::new(registry, TOOL_ERRORS, server(), ["result"]),
            finds: Words::new(registry, FINDS, server(), ["side", "kind"]),
            rules_applied: Words::new(registry, RULES_APPLIED, server(), ["rule"]),
            latency: [(); 2].map(|()| Histogram::new(REQUEST_BOUNDS_NS)),
            stopped: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            health: Health::default(),
            exported_state: Mutex::default(),
            in_flight: registry.gauge(IN_FLIGHT, server()),
            processes: registry.gauge(PROCESSES, server()),
            stdio_skipped: registry.counter(STDIO_SKIPPED, server()),
            refunds: registry.counter(REFUNDS, server()),
            busy: registry.counter(SERVER_BUSY, server()),
        }
    }

    pub(super) fn add_up_threads(&self) {
        let sum = |part: fn(&CallTallies) -> &Tally| -> u64 {
            self.of_threads.iter().map(|own| part(own).get()).sum()
        };
        self.allowed.absolute(sum(|own| &own.allowed));
        // The ends are read first, so that no call is seen to end before it has started.
        let ended = sum(|own| &own.ended);
        let in_flight = sum(|own| &own.started).saturating_sub(ended);
        self.in_flight.set(in_flight as f64);
    }

    /// Counts a request that ended; both words are the code's own (`none` where there is no code).
    pub fn finished(
        &self,
        decision: &'static str,
        code: &'static str,
        latency_us: u64,
        is_call: bool,
    ) {
        let nanos = latency_us.saturating_mul(1_000);
        if (decision, code) == ("allow", "none") {
            self.latency[usize::from(!is_call)].record(nanos);
            return self.of_threads.get_or_default().allowed.add(1);
        }
        let was_forwarded = is_call && !matches!(decision, "deny" | "refuse");
        self.latency[usize::from(!was_forwarded)].record(nanos);
        self.count_other(decision, code, is_call, was_forwarded);
    }
    /// Counts a stream that only listened. Its length is its client's choice, and no latency.
    pub fn stream_finished(&self, decision: &'static str, code: &'static str) {
        if (decision, code) == ("allow", "none") {
            return self.of_threads.get_or_default().allowed.add(1);
        }
        self.count_other(decision, code, false, false);
    }
    fn count_other(
        &self,
        decision: &'static str,
        code: &'static str,
        is_call: bool,
        was_forwarded: bool,
    ) {
        // A call that an operator or its client has ended says nothing about the server.
        if decision == "error" && !matches!(code, "stopped" | "session_ended" | "shut_down") {
            self.count_error(is_call);
        } else if !was_forwarded && (is_call || decision == "deny") {
            self.stopped.fetch_add(1, Relaxed);
        }
        self.requests.count([decision, code]);
    }
    /// Counts a failure for [`ServerMetrics::counts`] alone.
    pub fn count_error(&self, is_call: bool) {
        self.stopped.fetch_add(u64::from(!is_call), Relaxed);
        self.errors.fetch_add(1, Relaxed);
    }
    /// What was counted since the process started.
    pub fn counts(&self) -> Counts {
        let mut counts = Counts {
            errors: self.errors.load(Relaxed),
            ..Counts::default()
        };
        let results = self.tool_errors.counters.read();
        let results = results.unwrap_or_else(PoisonError::into_inner);
        counts.tool_errors = results.values().map(|(_, count)| count.load(Relaxed)).sum();
        let words = self.requests.counters.read();
        for (&[decision, code], (_, count)) in &*words.unwrap_or_else(PoisonError::into_inner) {
            if decision == "deny" {
                counts.denials.insert(code, count.load(Relaxed));
            }
        }
        for (bucket, count) in counts.latency.iter_mut().zip(self.latency[0].counts()) {
            *bucket = count;
        }
        counts.calls = counts.latency.iter().sum::<u64>() + self.stopped.load(Relaxed);
        counts
    }
    /// Counts what masks have found.
    /// The names of patterns are the operator's, and are counted together.
    pub fn found(&self, side: &'static str, counts: &FindCounts) {
        for (label, count) in counts.iter() {
            let mut known = DataKind::ALL
                .into_iter()
                .map(DataKind::label)
                .chain(["field"]);
            self.finds.add(
                [
                    side,
                    known.find(|known| *known == label).unwrap_or("pattern"),
                ],
                count,
            );
        }
    }
    pub fn rule_applied(&self, rule: &'static str) {
        self.rules_applied.count([rule]);
    }
    /// Counts a call that was forwarded and has not ended.
    pub fn call_started(&self) {
        self.of_threads.get_or_default().started.add(1);
    }
    pub fn call_ended(&self) {
        self.of_threads.get_or_default().ended.add(1);
    }
    /// Counts an upstream's failure by the label of its kind.
    pub fn upstream_error(&self, code: &'static str) {
        self.upstream_errors.count([code]);
    }
    /// Counts a call by the result of its record, if its server has answered it with an error.
    #[cold]
    pub fn tool_error(&self, result: &'static str) {
        self.tool_errors.count([result]);
    }
    /// Counts a request that one of the server's own limits has denied.
    pub fn busy(&self) {
        self.busy.increment(1);
    }
    /// Counts a charge that was refunded.
    pub fn refunded(&self) {
        self.refunds.increment(1);
    }
}
