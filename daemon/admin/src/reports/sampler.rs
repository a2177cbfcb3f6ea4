//! What this node has done in the last 24 hours. It reads the metrics once a second, so no request does anything for it.

use daemon_base::{
    clock, lock,
    metrics::{Counts, Metrics},
    view::{ActiveView, Server},
};
use proto_ledger::id::ServerName;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
    time::Duration,
};

/// How long the sum of all servers is kept, second by second.
pub const KEPT_S: u64 = 3_600;
/// How long it is kept in longer steps.
pub const DAY_S: u64 = 86_400;
pub const DAY_STEP_S: u64 = 1_800;
/// How long each server's own counts are kept, and in which steps.
const SERVER_KEPT_S: u64 = 300;
const SERVER_STEP_S: u64 = 30;

#[derive(Debug)]
pub struct Sampler {
    metrics: Arc<Metrics>,
    views: Arc<ActiveView>,
    state: Mutex<Samples>,
}

#[derive(Debug, Default)]
struct Samples {
    /// When the metrics were last read, milliseconds since 1970.
    read_ms: u64,
    all: Ring,
    day: Ring,
    servers: BTreeMap<ServerName, ServerSamples>,
}

#[derive(Debug, Default)]
struct ServerSamples {
    /// The metrics as they were last read.
    total: Counts,
    recent: Ring,
    /// What the name stood for then.
    server: Option<Arc<Server>>,
}

/// Counts by the second since 1970 in which their step begins, oldest first. A step without any has no entry.
#[derive(Debug, Default)]
struct Ring(VecDeque<(u64, Counts)>);

impl Ring {
    fn add(&mut self, unix_s: u64, counts: &Counts) {
        match self.0.back_mut() {
            Some((last_s, last)) if *last_s >= unix_s => last.add(counts),
            _ if counts.is_empty() => {}
            _ => self.0.push_back((unix_s, counts.clone())),
        }
    }

    /// Forgets what is too old, and what lies ahead because the clock was set back.
    fn keep(&mut self, kept_s: u64, now_s: u64) {
        while self
            .0
            .pop_front_if(|(at_s, _)| *at_s + kept_s <= now_s)
            .is_some()
        {}
        while self.0.pop_back_if(|(at_s, _)| *at_s > now_s + 1).is_some() {}
    }
}

impl Sampler {
    pub fn new(metrics: Arc<Metrics>, views: Arc<ActiveView>) -> Arc<Self> {
        let samples = Samples {
            read_ms: clock::now().unix_ms,
            ..Samples::default()
        };
        Arc::new(Self {
            metrics,
            views,
            state: Mutex::new(samples),
        })
    }

    /// Samples at the beginning of every second, for as long as the node runs.
    pub async fn run(self: Arc<Self>) {
        loop {
            self.sample();
            let left_ms = 1_000 - clock::now().unix_ms % 1_000;
            tokio::time::sleep(Duration::from_millis(left_ms)).await;
        }
    }

    /// Books what was counted since the last sample on the second of that sample.
    pub fn sample(&self) {
        let (view, mut samples) = (self.views.load(), lock(&self.state));
        let now_ms = clock::now().unix_ms;
        let before_ms = std::mem::replace(&mut samples.read_ms, now_ms).min(now_ms);
        let (before_s, now_s, mut sum) = (before_ms / 1_000, now_ms / 1_000, Counts::default());
        for (name, metrics) in self.metrics.servers() {
            let server = view.as_ref().and_then(|view| view.servers.get(&name));
            let own = samples.servers.entry(name).or_default();
            if let Some(former) = std::mem::replace(&mut own.server, server.cloned())
                && server.is_none_or(|server| !server.transport.same_peer(&former.transport))
            {
                metrics.health.forget_before(before_ms);
                own.recent = Ring::default();
            }
            let total = metrics.counts();
            let new = total.since(&std::mem::replace(&mut own.total, total.clone()));
            sum.add(&new);
            own.recent.add(before_s - before_s % SERVER_STEP_S, &new);
            own.recent.keep(SERVER_KEPT_S, now_s);
        }
        samples.all.add(before_s, &sum);
        samples.all.keep(KEPT_S, now_s);
        samples.day.add(before_s - before_s % DAY_STEP_S, &sum);
        samples.day.keep(DAY_S + DAY_STEP_S, now_s);
    }

    /// The second of the oldest figures.
    pub fn oldest_s(&self) -> Option<u64> {
        lock(&self.state).all.0.front().map(|(at_s, _)| *at_s)
    }

    /// The sum of all servers from a second on, by the beginning of each step that has any counts.
    pub fn steps(&self, from_s: u64, step_s: u64) -> BTreeMap<u64, Counts> {
        let (samples, mut steps) = (lock(&self.state), BTreeMap::<u64, Counts>::new());
        let ring = if step_s == DAY_STEP_S {
            &samples.day
        } else {
            &samples.all
        };
        for (at_s, counts) in ring.0.iter().filter(|(at_s, _)| *at_s >= from_s) {
            steps.entry(at_s - at_s % step_s).or_default().add(counts);
        }
        steps
    }

    /// The counts of one server in the last five minutes.
    pub fn recent(&self, server: &ServerName) -> Counts {
        let (samples, mut sum) = (lock(&self.state), Counts::default());
        let steps = samples.servers.get(server).into_iter();
        for (_, counts) in steps.flat_map(|own| &own.recent.0) {
            sum.add(counts);
        }
        sum
    }
}
