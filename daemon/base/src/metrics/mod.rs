//! Metrics: handles made once; labels are only names of the configuration and words of the code.

mod budgets;
mod counts;
mod delayed;
mod health;
mod histogram;
mod ledger;
mod operations;
mod refusals;
mod server;
mod table;
mod tally;
mod waits;

pub use budgets::BudgetUse;
pub use counts::{Counts, LATENCY_BUCKETS, latency_quantile_us};
pub use delayed::DelayedCalls;
pub use health::{HTTP_ERROR, Health, LastError, SILENT, THROTTLED, reason};
pub use ledger::{LedFigures, Ledger, LedgerFigures, MemberFigures, VoterFigures};
pub use refusals::BoundRefusals;
pub use server::ServerMetrics;
pub use table::{Kind, Row, TABLE};

use crate::lock;
use foldhash::fast::RandomState;
use histogram::{Histogram, STAGE_BOUNDS_NS};
use metrics::{Counter, Gauge, Key, Label, Level, Metadata, Recorder as _};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder, formatting};
use operations::Operations;
use proto::admin::{
    AuditStatus,
    troubles::{FILES_DIFFER, KINDS, Trouble},
};
use proto_ledger::id::ServerName;
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt,
    sync::{
        Arc, Mutex, OnceLock, PoisonError, RwLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use table::*;
use waits::{Totals, WaitShare};

/// Servers with series of their own in the life of a process (reloads may bring new names); further ones share one.
const SERVERS_MAX: usize = 4_096;
/// Words one label may take; further ones count as [`OTHER`].
const WORDS_MAX: usize = 128;
/// The label for everything beyond a bound.
const OTHER: &str = "(other)";

/// Every metric of the process.
pub struct Metrics {
    pub bounds: BoundRefusals,
    registry: Arc<Registry>,
    servers: RwLock<BTreeMap<ServerName, Arc<ServerMetrics>>>,
    stages: [Histogram; Stage::ALL.len()],
    refusals: Words<1>,
    identify_failures: Words<1>,
    operations: Operations,
    spans_dropped: Words<1>,
    ledger: Arc<Ledger>,
    wait_share: Mutex<WaitShare>,
    audit: OnceLock<Box<dyn Fn() -> AuditStatus + Send + Sync>>,
    has_backup_failed: AtomicBool,
    troubles: Mutex<Vec<Trouble>>,
    budgets: Mutex<Vec<BudgetUse>>,
    pub delayed: DelayedCalls,
    /// The servers of the active view, once there is one.
    configured: Mutex<Option<HashSet<ServerName>>>,
}

/// A request's stages that are timed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Identify,
    /// Bytes to message.
    Scan,
    Decide,
    /// Until the upstream's reply begins.
    Forward,
    /// Until the upstream's reply ends.
    Relay,
}

impl Stage {
    const ALL: [(Stage, &str); 5] = [
        (Stage::Identify, "identify"),
        (Stage::Scan, "scan"),
        (Stage::Decide, "decide"),
        (Stage::Forward, "forward"),
        (Stage::Relay, "relay"),
    ];
}

impl Metrics {
    pub fn new() -> Arc<Self> {
        Self::with(Registry::new())
    }

    /// For a process that nobody scrapes. The exporter takes ten milliseconds to calibrate a clock.
    pub fn unexported() -> Arc<Self> {
        Self::with(Registry { recorder: None })
    }

    fn with(registry: Registry) -> Arc<Self> {
        let registry = Arc::new(registry);
        let version = vec![Label::new("version", env!("CARGO_PKG_VERSION"))];
        registry.gauge(BUILD, version).set(1.0);
        for result in ["error", "ok"] {
            let result = vec![Label::new("result", result)];
            registry.counter(RELOADS, result).increment(0);
        }
        let metrics = Arc::new(Self {
            has_backup_failed: AtomicBool::new(false),
            troubles: Mutex::default(),
            budgets: Mutex::default(),
            delayed: DelayedCalls::default(),
            configured: Mutex::default(),
            bounds: BoundRefusals::default(),
            servers: RwLock::default(),
            stages: Stage::ALL.map(|_| Histogram::new(STAGE_BOUNDS_NS)),
            refusals: Words::new(&registry, REFUSALS, vec![], ["reason"]),
            identify_failures: Words::new(&registry, IDENTIFY_FAILURES, vec![], ["reason"]),
            operations: Operations::new(),
            spans_dropped: Words::new(&registry, SPANS_DROPPED, vec![], ["reason"]),
            ledger: Arc::new(Ledger::new(&registry)),
            wait_share: Mutex::default(),
            audit: OnceLock::new(),
            registry,
        });
        metrics.set_troubles(Vec::new());
        metrics
    }

    /// The handles of the ledger and of what is leased.
    pub fn ledger(&self) -> &Arc<Ledger> {
        &self.ledger
    }

    /// Keeps [`Metrics::high_wait_percent`] up to date. To be called every few seconds.
    pub fn count_waits(&self, now_ns: u64) {
        lock(&self.wait_share).advance(now_ns, || {
            let servers = self.servers().into_iter();
            Totals {
                calls: servers.map(|(_, server)| server.counts().calls).sum(),
                waits: self.ledger.waits(),
            }
        });
    }

    /// The percentage of recent calls that have waited for the ledger, if it is high.
    pub fn high_wait_percent(&self) -> Option<u64> {
        lock(&self.wait_share).high_percent()
    }

    /// Shows the audit trail's state among the metrics; it is read whenever they are.
    pub fn watch_audit(&self, status: impl Fn() -> AuditStatus + Send + Sync + 'static) {
        let _ = self.audit.set(Box::new(status));
    }

    /// The handles of a configured server (never called with a name from a client).
    pub fn server(&self, name: &ServerName) -> Arc<ServerMetrics> {
        let servers = self.servers.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(server) = servers.get(name) {
            return server.clone();
        }
        drop(servers);
        let mut servers = self.servers.write().unwrap_or_else(PoisonError::into_inner);
        let name = match servers.len() < SERVERS_MAX || servers.contains_key(name) {
            true => name.clone(),
            false => ServerName::new(OTHER),
        };
        let made = || Arc::new(ServerMetrics::new(&self.registry, &name));
        servers.entry(name.clone()).or_insert_with(made).clone()
    }

    /// Every server that has handles.
    pub fn servers(&self) -> Vec<(ServerName, Arc<ServerMetrics>)> {
        let servers = self.servers.read().unwrap_or_else(PoisonError::into_inner);
        let all = servers.iter();
        all.map(|(name, own)| (name.clone(), own.clone())).collect()
    }

    /// When a server last succeeded, and its last error; `None`: it has no handles yet.
    pub fn health(&self, name: &ServerName) -> Option<(Option<u64>, Option<LastError>)> {
        let servers = self.servers.read().unwrap_or_else(PoisonError::into_inner);
        Some(servers.get(name)?.health.read())
    }

    /// Exports a server's health, by the word that `status` has for it.
    pub fn set_health(&self, name: &ServerName, state: &'static str) {
        let server = self.server(name);
        let mut exported = lock(&server.exported_state);
        if exported.as_ref().is_some_and(|(last, _)| *last == state) {
            return;
        }
        let labels = vec![
            Label::new("server", name.to_string()),
            Label::new("state", state),
        ];
        let gauge = self.registry.gauge(SERVER_HEALTH, labels);
        gauge.set(1);
        if let Some((_, earlier)) = exported.replace((state, gauge)) {
            earlier.set(0);
        }
    }

    /// Adds the time of a request by its method and the kind of its error, both words of the code.
    #[inline]
    pub fn operation(&self, method: &'static str, error: Option<&'static str>, nanos: u64) {
        self.operations.record(method, error, nanos);
    }
    pub fn definitions_changed(&self, server: &ServerName, count: usize) {
        self.registry
            .gauge(
                DEFINITIONS_CHANGED,
                vec![Label::new("server", server.to_string())],
            )
            .set(count as f64);
    }
    pub fn spans_exported(&self, spans: u64) {
        self.registry
            .counter(SPANS_EXPORTED, vec![])
            .increment(spans);
    }
    pub fn spans_dropped(&self, reason: &'static str, spans: u64) {
        self.spans_dropped.add([reason], spans);
    }
    /// Adds one stage's time.
    pub fn stage(&self, stage: Stage, nanos: u64) {
        self.stages[stage as usize].record(nanos);
    }
    /// Counts a body or headers that the scanner or the protocol's rules refused, by a word of the code.
    pub fn refused(&self, label: &'static str) {
        self.refusals.count([label]);
    }
    /// Counts a caller that could not be identified, by a word of the code.
    pub fn identify_failed(&self, label: &'static str) {
        self.identify_failures.count([label]);
    }
    /// Counts a client's connection.
    pub fn connection_opened(&self) {
        self.registry.gauge(CONNECTIONS, vec![]).increment(1.0);
    }
    pub fn connection_closed(&self) {
        self.registry.gauge(CONNECTIONS, vec![]).decrement(1.0);
    }
    /// Counts a connection that ended in an HTTP protocol error.
    pub fn http_protocol_error(&self) {
        self.registry.counter(HTTP_ERRORS, vec![]).increment(1);
    }
    /// Counts a reload (the first load too); `revision` is that of the active view.
    pub fn reloaded(&self, ok: bool, revision: u64) {
        let result = Label::new("result", if ok { "ok" } else { "error" });
        self.registry.counter(RELOADS, vec![result]).increment(1);
        self.registry.set(RELOAD_OK, f64::from(u8::from(ok)));
        self.registry.set(REVISION, revision as f64);
    }
    /// A view became active: its revision, its version of the control plane, and how many resources cannot be
    /// activated.
    pub fn view(&self, revision: u64, control: u64, unresolved: usize) {
        self.registry.set(REVISION, revision as f64);
        self.registry.set(CONTROL_VERSION, control as f64);
        self.registry.set(CONTROL_UNRESOLVED, unresolved as f64);
    }
    /// Sets the number by which nodes with different files are told apart.
    pub fn files_digest(&self, digest: u32) {
        self.registry.set(FILES_DIGEST, digest.into());
    }
    /// Notes whether a scheduled backup was made.
    pub fn backup(&self, ok: bool) {
        self.registry.set(BACKUP_OK, f64::from(u8::from(ok)));
        self.has_backup_failed.store(!ok, Relaxed);
    }
    pub fn has_backup_failed(&self) -> bool {
        self.has_backup_failed.load(Relaxed)
    }
    pub fn certificate_end(&self, unix_ms: u64) {
        self.registry.set(CERTIFICATE_END, (unix_ms / 1_000) as f64);
    }
    pub fn failing_callers(&self, count: usize) {
        self.registry.set(table::FAILING_CALLERS, count as f64);
    }
    pub fn set_troubles(&self, all: Vec<Trouble>) {
        // No node can tell that by itself, so Prometheus compares their digests.
        for kind in KINDS.iter().filter(|kind| **kind != FILES_DIFFER) {
            let is_found = all.iter().any(|own| own.is(*kind));
            let gauge = self
                .registry
                .gauge(TROUBLE, vec![Label::new("kind", kind.name)]);
            gauge.set(u8::from(is_found));
        }
        *lock(&self.troubles) = all;
    }
    pub fn troubles(&self) -> Vec<Trouble> {
        lock(&self.troubles).clone()
    }
    /// Other servers than these have no gauges from now on.
    pub fn set_servers(&self, names: impl Iterator<Item = ServerName>) {
        *lock(&self.configured) = Some(names.chain([ServerName::new(OTHER)]).collect());
    }
    /// Sets the age of what is known of the control plane; `None`: nothing was ever confirmed.
    pub fn control_age(&self, age: Option<Duration>) {
        let seconds = age.map_or(-1.0, |age| age.as_secs_f64());
        self.registry.set(CONTROL_AGE, seconds);
    }
    /// Sets the number of sessions.
    pub fn set_sessions(&self, n: usize) {
        self.registry.set(SESSIONS, n as f64);
    }
    /// Sets the number of child processes of a configured server.
    pub fn processes(&self, server: &ServerName, n: usize) {
        self.server(server).processes.set(n as f64);
    }
    /// Counts lines on a stdio server's standard output that are no JSON-RPC messages.
    pub fn stdio_skipped(&self, server: &ServerName, lines: u64) {
        self.server(server).stdio_skipped.increment(lines);
    }

    /// The text that Prometheus reads (exposition format 0.0.4).
    pub fn render(&self) -> String {
        if let Some(status) = self.audit.get() {
            let audit = status();
            let registry = &self.registry;
            registry.set(AUDIT_QUEUE, audit.queued as f64);
            registry.set(AUDIT_READY, f64::from(u8::from(audit.ready)));
            registry.total(AUDIT_REFUSED, audit.refused);
            registry.total(AUDIT_SUPPRESSED, audit.suppressed);
        }
        for (_, server) in self.servers() {
            server.add_up_threads();
        }
        let recorder = self.registry.recorder.as_ref();
        let all = recorder.map(|own| own.handle().render());
        let mut out = self.without_removed_servers(&all.unwrap_or_default());
        for Row { name, help, .. } in TABLE.iter().filter(|row| row.kind == Kind::Histogram) {
            formatting::write_help_line(&mut out, name, None, None, help);
            formatting::write_type_line(&mut out, name, None, None, "histogram");
            match *name {
                STAGE => {
                    for ((_, stage), histogram) in Stage::ALL.iter().zip(&self.stages) {
                        histogram.render(name, Some(("stage", stage)), &mut out);
                    }
                }
                REQUEST => {
                    let servers = self.servers.read();
                    for (server, metrics) in &*servers.unwrap_or_else(PoisonError::into_inner) {
                        let parts = metrics.latency.each_ref();
                        Histogram::render_sum(&parts, name, &[("server", server)], &mut out);
                    }
                }
                OPERATION => self.operations.render(name, &mut out),
                _ => self.ledger.render(name, &mut out),
            }
        }
        out
    }

    /// The exporter cannot forget a series, and a gauge that nobody sets any more would lie.
    fn without_removed_servers(&self, text: &str) -> String {
        let configured = lock(&self.configured);
        let is_removed = |line: &str| {
            let (name, rest) = line.split_once("{server=\"")?;
            let is_gauge = TABLE
                .iter()
                .any(|row| row.name == name && row.kind == Kind::Gauge);
            Some(is_gauge && !configured.as_ref()?.contains(rest.split_once('"')?.0))
        };
        text.split_inclusive('\n')
            .filter(|line| is_removed(line) != Some(true))
            .collect()
    }
}

/// Counters of one metric by words of the code, at most [`WORDS_MAX`] of them.
#[derive(Debug)]
struct Words<const N: usize> {
    registry: Arc<Registry>,
    name: &'static str,
    /// Labels that all of them have.
    common: Vec<Label>,
    /// The labels whose values are the words.
    labels: [&'static str; N],
    /// Each with its value, which the exporter's counter does not tell.
    counters: RwLock<HashMap<[&'static str; N], (Counter, AtomicU64), RandomState>>,
}

impl<const N: usize> Words<N> {
    fn new(
        registry: &Arc<Registry>,
        name: &'static str,
        common: Vec<Label>,
        labels: [&'static str; N],
    ) -> Self {
        Self {
            registry: registry.clone(),
            name,
            common,
            labels,
            counters: RwLock::default(),
        }
    }

    fn counter(&self, words: [&'static str; N]) -> Counter {
        let own = self.labels.into_iter().zip(words);
        let own = own.map(|(label, word)| Label::new(label, word));
        let labels = self.common.iter().cloned().chain(own).collect();
        self.registry.counter(self.name, labels)
    }

    fn count(&self, words: [&'static str; N]) {
        self.add(words, 1);
    }

    fn add(&self, words: [&'static str; N], n: u64) {
        let add = |(counter, value): &(Counter, AtomicU64)| {
            counter.increment(n);
            value.fetch_add(n, Relaxed);
        };
        let counters = self.counters.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(counter) = counters.get(&words) {
            return add(counter);
        }
        drop(counters);
        let mut counters = self
            .counters
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        if counters.len() >= WORDS_MAX && !counters.contains_key(&words) {
            return self.counter([OTHER; N]).increment(n);
        }
        let made = || (self.counter(words), AtomicU64::new(0));
        add(counters.entry(words).or_insert_with(made));
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Metrics")
    }
}

/// The exporter's recorder of this set, not installed globally: tests run many gateways in one process.
struct Registry {
    recorder: Option<PrometheusRecorder>,
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Registry")
    }
}

const METADATA: Metadata<'static> = Metadata::new("tollgate", Level::INFO, None);

impl Registry {
    fn new() -> Self {
        let recorder = PrometheusBuilder::new().build_recorder();
        for row in TABLE {
            let name = row.name.into();
            match row.kind {
                Kind::Counter => recorder.describe_counter(name, None, row.help.into()),
                Kind::Gauge => recorder.describe_gauge(name, None, row.help.into()),
                Kind::Histogram => recorder.describe_histogram(name, None, row.help.into()),
            }
        }
        let registry = Self {
            recorder: Some(recorder),
        };
        // A series without labels is there from the start, unless it is about something optional.
        let is_optional = |row: &Row| [BACKUP_OK, CERTIFICATE_END].contains(&row.name);
        for row in TABLE
            .iter()
            .filter(|row| row.labels.is_empty() && !is_optional(row))
        {
            match row.kind {
                Kind::Counter => drop(registry.counter(row.name, vec![])),
                Kind::Gauge => drop(registry.gauge(row.name, vec![])),
                Kind::Histogram => {}
            }
        }
        registry
    }

    /// Sets a gauge without labels.
    fn set(&self, name: &'static str, value: f64) {
        self.gauge(name, vec![]).set(value);
    }

    /// Sets a counter without labels.
    fn total(&self, name: &'static str, value: u64) {
        self.counter(name, vec![]).absolute(value);
    }

    fn counter(&self, name: &'static str, labels: Vec<Label>) -> Counter {
        let key = Key::from_parts(name, labels);
        let recorder = self.recorder.as_ref();
        recorder.map_or_else(Counter::noop, |own| own.register_counter(&key, &METADATA))
    }

    fn gauge(&self, name: &'static str, labels: Vec<Label>) -> Gauge {
        let key = Key::from_parts(name, labels);
        let recorder = self.recorder.as_ref();
        recorder.map_or_else(Gauge::noop, |own| own.register_gauge(&key, &METADATA))
    }
}

#[cfg(test)]
mod tests;
