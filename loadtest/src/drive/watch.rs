//! Seconds of all threads put together, and the progress of a round.

use super::{
    RoundSpec, lock,
    stats::{CLASSES, SecondPart, by_class},
    thread::Thread,
};
use crate::{
    progress::{Phase, Progress},
    result::Second,
};
use hdrhistogram::Histogram as Hdr;
use loadtest_server::histogram::recorder;
use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed, time::Instant};

/// Seconds that a view is shown.
const RECENT_MAX: usize = 120;
/// Seconds whose histogram is kept for the parts of other threads. Each takes a quarter of a megabyte.
const HISTOGRAMS_MAX: usize = 16;

/// What was counted before the round: threads count on over all of them.
#[derive(Clone, Copy, Debug, Default)]
struct Counted {
    sent: u64,
    unsent: u64,
    done: [u64; CLASSES],
}

impl Counted {
    fn now(threads: &[Thread]) -> Self {
        let mut all = Self::default();
        for thread in threads {
            all.sent += thread.live.sent.load(Relaxed);
            all.unsent += thread.live.unsent.load(Relaxed);
            for (sum, count) in all.done.iter_mut().zip(&thread.live.done) {
                *sum += count.load(Relaxed);
            }
        }
        all
    }

    fn since(mut self, earlier: &Self) -> Self {
        self.sent -= earlier.sent.min(self.sent);
        self.unsent -= earlier.unsent.min(self.unsent);
        for (now, earlier) in self.done.iter_mut().zip(earlier.done) {
            *now -= earlier.min(*now);
        }
        self
    }
}

/// A round second by second, without gaps. A part costs the same however long the round has run: this thread may share its
/// processor with one that measures.
#[derive(Debug, Default)]
struct Series {
    seconds: Vec<Second>,
    histograms: BTreeMap<u32, Hdr<u64>>,
    /// Requests of all seconds.
    sent: u64,
    done: u64,
}

impl Series {
    fn add(&mut self, part: &SecondPart) {
        let at = part.second as usize;
        let empty = |number| Second {
            second: number as u32,
            ..Second::default()
        };
        self.seconds.extend((self.seconds.len()..=at).map(empty));
        let second = &mut self.seconds[at];
        second.sent += part.sent;
        for (class, count) in by_class(&part.done) {
            *second.done.entry(class).or_default() += count;
        }
        second.max_ns = second.max_ns.max(part.latency.max());

        let latency = self.histograms.entry(part.second).or_insert_with(recorder);
        // Equal bounds.
        let _ = latency.add(&part.latency);
        // A part that comes after the histogram has gone is counted, but leaves the percentiles as they are.
        if latency.len() == second.total() {
            second.p50_ns = latency.value_at_quantile(0.5);
            second.p99_ns = latency.value_at_quantile(0.99);
        }
        if self.histograms.len() > HISTOGRAMS_MAX {
            self.histograms.pop_first();
        }
        self.sent += part.sent;
        self.done += part.done.iter().sum::<u64>();
    }

    /// The last `count` seconds.
    fn last(&self, count: usize) -> Vec<Second> {
        let mut seconds = self.seconds[self.seconds.len().saturating_sub(count)..].to_vec();
        let (mut sent, mut done) = (self.sent, self.done);
        for second in seconds.iter_mut().rev() {
            second.in_flight = sent.saturating_sub(done);
            sent -= second.sent;
            done -= second.total();
        }
        seconds
    }
}

#[derive(Debug)]
pub(super) struct Watcher {
    start: Instant,
    measure: Instant,
    end: Instant,
    before: Counted,
    now: Counted,
    measuring: bool,
    series: Series,
    latency: Hdr<u64>,
    busiest: f64,
}

impl Watcher {
    pub(super) fn new(
        threads: &[Thread],
        (start, measure, end): (Instant, Instant, Instant),
    ) -> Self {
        // Seconds of a round before that were handed over late.
        for thread in threads {
            lock(&thread.live.seconds).clear();
        }
        let before = Counted::now(threads);
        Self {
            start,
            measure,
            end,
            before,
            now: before,
            measuring: false,
            series: Series::default(),
            latency: recorder(),
            busiest: 0.0,
        }
    }

    /// Reads the threads' counters.
    pub(super) fn look(&mut self, threads: &[Thread], now: Instant) {
        self.now = Counted::now(threads);
        if !self.measuring && now >= self.measure {
            self.measuring = true;
            self.before = self.now;
        }
        self.busiest = 0.0;
        for thread in threads {
            let busy = thread.live.busy_ppm.load(Relaxed) as f64 / 1e6;
            self.busiest = self.busiest.max(busy);
            for part in std::mem::take(&mut *lock(&thread.live.seconds)) {
                // Equal bounds.
                let _ = self.latency.add(&part.latency);
                self.series.add(&part);
            }
        }
    }

    /// The round second by second, without gaps.
    pub(super) fn series(&self) -> Vec<Second> {
        self.series.last(usize::MAX)
    }

    pub(super) fn progress(&self, shape: &RoundSpec, now: Instant) -> Progress {
        let all = self.now.since(&self.before);
        let (phase, began, total) = if now < self.measure {
            let total = self.measure.duration_since(self.start);
            (Phase::WarmUp, self.start, Some(total))
        } else if now < self.end {
            (Phase::Measuring, self.measure, shape.duration)
        } else {
            (Phase::Draining, self.end, None)
        };
        Progress {
            phase,
            name: shape.name.clone(),
            elapsed_s: now.saturating_duration_since(began).as_secs_f64(),
            total_s: total.map(|t| t.as_secs_f64()),
            total_count: shape.count,
            rate_intended: shape.rate,
            sent: all.sent,
            done: by_class(&all.done),
            in_flight: self
                .now
                .sent
                .saturating_sub(self.now.done.iter().sum::<u64>()),
            unsent: all.unsent,
            p50_ns: self.latency.value_at_quantile(0.5),
            p99_ns: self.latency.value_at_quantile(0.99),
            p999_ns: self.latency.value_at_quantile(0.999),
            max_ns: self.latency.max(),
            recent: self.series.last(RECENT_MAX),
            busiest: self.busiest,
            note: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(second: u32, sent: u64, latencies: &[u64]) -> SecondPart {
        let mut part = SecondPart::new(second);
        part.sent = sent;
        part.done[0] = latencies.len() as u64;
        for latency in latencies {
            part.latency.saturating_record(*latency);
        }
        part
    }

    fn figures(second: &Second) -> (u32, u64, u64, u64, u64) {
        let Second { p50_ns, max_ns, .. } = *second;
        (
            second.second,
            second.total(),
            second.in_flight,
            p50_ns,
            max_ns,
        )
    }

    #[test]
    fn parts_of_threads_add_up_to_seconds_without_gaps() {
        let mut series = Series::default();
        series.add(&part(0, 3, &[10]));
        series.add(&part(2, 0, &[50]));
        series.add(&part(0, 2, &[20, 30]));
        let all: Vec<_> = series.last(9).iter().map(figures).collect();
        assert_eq!(all, [(0, 3, 2, 20, 30), (1, 0, 2, 0, 0), (2, 1, 1, 50, 50)]);
        assert_eq!(series.last(2), series.last(9)[1..]);
    }

    #[test]
    fn a_long_round_keeps_few_histograms_and_all_counts() {
        let mut series = Series::default();
        for second in 0..100 {
            series.add(&part(second, 2, &[10, 10]));
        }
        series.add(&part(0, 1, &[90]));
        assert_eq!(series.histograms.len(), HISTOGRAMS_MAX);
        assert_eq!(figures(&series.last(100)[0]), (0, 3, 0, 10, 90));
    }
}
