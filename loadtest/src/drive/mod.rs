//! Load: threads with workers, paced and counted.
//!
//! ```text
//! Driver ──ThreadRound──► thread.rs ──► worker.rs ──► exchange.rs ──► session.rs, check
//!    ▲                      ├──► pace.rs, schedule.rs        one request, timed and checked
//!    │                      ├──► visit.rs  (through worker.rs: many requests, counted as one)
//!    │                      └──► listen.rs (streams held open)
//!    └──ThreadResult (stats.rs, tally.rs, backlog.rs), ThreadCounters (for the progress)
//! ```

mod backlog;
pub mod exchange;
mod listen;
pub mod pace;
mod schedule;
pub mod session;
pub mod stats;
mod tally;
mod thread;
mod verdict;
mod visit;
mod watch;
mod worker;

pub use verdict::BUSY;

use self::{
    stats::Stats,
    thread::{Thread, ThreadRound},
    verdict::{Used, client},
    watch::Watcher,
};
use crate::{
    machine,
    plan::Plan,
    progress::Progress,
    result::{CallResult, Class, Lengths, Process, Round},
};
use loadtest_server::{histogram::Histogram, unix_ms};
use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::sync::watch as channel;

/// Before the first request of a round, so that all threads begin together.
const LEAD: Duration = Duration::from_millis(20);
/// Between two reports of the progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(200);
/// The share of requests for which the client's stated error holds. One request in a hundred
/// decides the 99th percentile, so the client's own lateness is taken for one in a thousand.
const LAG: f64 = 0.999;
/// A round without an end of its own ends after this.
const ROUND_MAX: Duration = Duration::from_secs(365 * 86_400);

#[derive(Clone, Debug)]
pub struct RoundSpec {
    pub name: String,
    /// Requests a second; `None` = closed loop.
    pub rate: Option<f64>,
    pub warm_up: Duration,
    /// How long to measure; `None` = until the count is reached.
    pub duration: Option<Duration>,
    pub count: Option<u64>,
    /// Names and ids of the processes to watch.
    pub processes: Vec<(String, u32)>,
}

#[derive(Debug)]
pub struct Driver {
    plan: Arc<Plan>,
    threads: Vec<Thread>,
    rounds: u64,
}

impl Driver {
    /// Starts them.
    ///
    /// # Errors
    /// A sentence: there are no threads or too few descriptors to be had.
    pub fn start(plan: Arc<Plan>) -> Result<Self, String> {
        let open = plan.workers.max(plan.connections) * plan.endpoints.len() + plan.listens;
        machine::raise_descriptors(open as u64 + 64)?;
        let threads = (0..plan.threads).map(|n| Thread::start(plan.clone(), n));
        let threads: Result<Vec<Thread>, _> = threads.collect();
        let driver = Self {
            threads: threads.map_err(|e| format!("cannot start the client's threads: {e}"))?,
            plan,
            rounds: 0,
        };
        driver.wait_for_streams();
        Ok(driver)
    }

    /// Lets each stream open or fail once, so that all are there from the first request on.
    fn wait_for_streams(&self) {
        let tried = || -> usize {
            let threads = self.threads.iter();
            threads
                .map(|thread| thread.live.streams_tried.load(Relaxed))
                .sum()
        };
        let given_up_at = Instant::now() + self.plan.args.timeout + LEAD;
        while tried() < self.plan.listens && !self.interrupted() && Instant::now() < given_up_at {
            std::thread::sleep(LEAD);
        }
    }

    /// Measures. Blocks until the last reply came or was given up.
    ///
    /// # Errors
    /// A sentence: a thread ended.
    pub fn round(
        &mut self,
        shape: &RoundSpec,
        progress: &channel::Sender<Progress>,
    ) -> Result<Round, String> {
        let start = Instant::now() + LEAD;
        let measure = start + shape.warm_up;
        let end = measure + shape.duration.unwrap_or(ROUND_MAX).min(ROUND_MAX);
        let budget = shape.count.map(|n| {
            let n = i64::try_from(n).unwrap_or(i64::MAX);
            Arc::new(AtomicI64::new(n))
        });
        self.rounds += 1;
        let round = ThreadRound {
            start,
            measure,
            end,
            rate: shape.rate.map(|rate| rate / self.threads.len() as f64),
            budget,
            seed: self.plan.args.seed.wrapping_add(self.rounds << 8),
        };
        let mut watcher = Watcher::new(&self.threads, (start, measure, end));
        for thread in &self.threads {
            thread.start_round(round.clone());
        }
        let started_ms =
            unix_ms() + (measure.saturating_duration_since(Instant::now())).as_millis() as u64;
        let mut stats = Stats::new(&self.plan, measure);
        let mut used = Used::default();
        let mut cpu_before_s: Option<Vec<Option<f64>>> = None;
        let mut reported = Instant::now();
        let mut waiting: Vec<&Thread> = self.threads.iter().collect();
        while let Some(thread) = waiting.last() {
            if let Some(part) = thread.part(Duration::from_millis(20))? {
                if let Some(error) = part.error {
                    return Err(error);
                }
                stats.add(&part.stats);
                used.add(&part);
                waiting.pop();
            }
            let now = Instant::now();
            if cpu_before_s.is_none() && now >= measure {
                let pids = shape.processes.iter().map(|(_, pid)| *pid);
                cpu_before_s = Some(pids.map(machine::process_cpu_s).collect());
            }
            if reported.elapsed() >= PROGRESS_EVERY {
                reported = now;
                watcher.look(&self.threads, now);
                let _ = progress.send_replace(watcher.progress(shape, now));
            }
        }
        watcher.look(&self.threads, Instant::now());
        let load_s = self.load_s(shape, &stats);
        let sending_s = match shape.rate {
            Some(_) => load_s.max(stats.seconds_until(stats.last_sent)),
            None => load_s,
        };
        let mut calls = stats.calls(sending_s, shape.rate.is_some());
        let lengths = Lengths {
            load_s,
            sending_s,
            answering_s: answering_s(&calls).unwrap_or(sending_s),
        };
        let has_backlog = calls.iter().any(|call| call.has_backlog);
        if calls.len() == 1 {
            calls.clear();
        }
        let total = stats.requests.total();
        let latency = stats.requests.latency();
        let late = Histogram::from(&stats.late);
        let round = Round {
            name: shape.name.clone(),
            started_ms,
            seconds: stats.seconds_until(stats.last_end),
            lengths: Some(lengths),
            rate_intended: shape.rate,
            classes: stats.requests.results(),
            streams: stats.streams.results(),
            session_openings: stats.session_openings.results(),
            session_ends: stats.session_ends.results(),
            calls,
            has_backlog,
            targets: stats.targets(),
            error_ns: shape
                .rate
                .map(|_| 2 * stats.lag.value_at_quantile(LAG) + latency.quantile(0.99) / 1_000),
            latency,
            late,
            first_event: (!stats.first_event.is_empty())
                .then(|| Histogram::from(&stats.first_event)),
            series: watcher.series(),
            client: client(
                &used,
                &stats,
                shape.rate.map(|_| self.plan.busy_poll),
                total,
            ),
            processes: watched(shape, cpu_before_s.unwrap_or_default(), total),
            ..stats.round
        };
        let _ = progress.send_replace(watcher.progress(shape, Instant::now()));
        Ok(round)
    }

    /// See [`Lengths::load_s`].
    fn load_s(&self, shape: &RoundSpec, stats: &Stats) -> f64 {
        let is_counted_out = shape.count.is_some_and(|count| stats.round.due >= count);
        let is_whole = !is_counted_out && !self.interrupted();
        match (shape.duration, shape.rate) {
            (Some(duration), Some(_)) if is_whole => duration.as_secs_f64(),
            (Some(duration), None) if is_whole => {
                (duration.as_secs_f64() + stats.overhang_s / self.plan.workers as f64).max(0.0)
            }
            (_, Some(rate)) => stats.seconds_until(stats.last_due) + 1.0 / rate,
            (_, None) => stats
                .last_answer_s()
                .max(stats.seconds_until(stats.last_sent)),
        }
    }

    pub fn interrupted(&self) -> bool {
        self.plan.interrupted.load(Relaxed)
    }
}

/// The length at which the answers of all calls have the sum of their rates.
fn answering_s(calls: &[CallResult]) -> Option<f64> {
    let answers: u64 = calls.iter().map(|call| call.count(Class::is_answer)).sum();
    let rate: f64 = calls.iter().map(CallResult::answered_second).sum();
    (answers > 0).then(|| answers as f64 / rate)
}

/// What each watched process has used since measuring began.
fn watched(shape: &RoundSpec, cpu_before_s: Vec<Option<f64>>, requests: u64) -> Vec<Process> {
    let used = |((name, pid), before_s): (&(String, u32), Option<f64>)| {
        let cpu_s = machine::process_cpu_s(*pid)? - before_s?;
        Some(Process {
            name: name.clone(),
            pid: *pid,
            cpu_s,
            cpu_us_request: cpu_s * 1e6 / requests.max(1) as f64,
            rss_bytes: machine::process_rss_bytes(*pid),
        })
    };
    let all = shape.processes.iter().zip(cpu_before_s);
    all.filter_map(used).collect()
}

/// A thread that panicked must not take the others' numbers with it.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex
        .lock()
        .unwrap_or_else(|poisoned| poisoned.into_inner())
}
