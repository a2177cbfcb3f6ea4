//! Tells a backlog from replies that are only slow.
//!
//! In an open loop, a target that cannot keep up answers every request in the end, but each one
//! later than the last. The latency then grows in a straight line with the time at which a request
//! was due. If it grows by one second in each second, the answers take twice as long as the load.
//! A slow tool, a long tail and a few stragglers have no such trend, and so lower no rate.

/// A slope counts if it is so many standard errors above zero.
const SIGNIFICANCE: f64 = 4.0;
/// Fewer answers show no trend.
const ANSWERS_MIN: f64 = 8.0;

/// A backlog grows by at least so many seconds in a second.
const BACKLOG_SLOPE: f64 = 0.1;
/// The line explains at least this share of the latencies' variance in a backlog. Of a single step
/// or pause it explains at most three quarters.
const BACKLOG_FIT: f64 = 0.78;

#[derive(Clone, Copy, Debug)]
pub struct Rise {
    /// For how long the target was answering.
    pub answering_s: f64,
    /// The latency kept growing.
    pub is_backlog: bool,
}

/// The sums for a linear regression of the latency on the time at which a request was due.
#[derive(Clone, Copy, Debug, Default)]
pub struct LatencyTrend {
    count: f64,
    due: f64,
    latency: f64,
    due_squared: f64,
    latency_squared: f64,
    product: f64,
    last_answer_s: f64,
}

impl LatencyTrend {
    /// `due_s` counts from the start of measuring.
    pub fn record(&mut self, due_s: f64, latency_s: f64) {
        self.add(&Self {
            count: 1.0,
            due: due_s,
            latency: latency_s,
            due_squared: due_s * due_s,
            latency_squared: latency_s * latency_s,
            product: due_s * latency_s,
            last_answer_s: due_s + latency_s,
        });
    }

    pub fn add(&mut self, other: &Self) {
        self.count += other.count;
        self.due += other.due;
        self.latency += other.latency;
        self.due_squared += other.due_squared;
        self.latency_squared += other.latency_squared;
        self.product += other.product;
        self.last_answer_s = self.last_answer_s.max(other.last_answer_s);
    }

    pub fn last_answer_s(&self) -> f64 {
        self.last_answer_s
    }

    /// How the latency has risen during the load, if it has.
    pub fn rise(&self) -> Option<Rise> {
        let count = self.count;
        let due_spread = self.due_squared - self.due * self.due / count;
        let latency_spread = self.latency_squared - self.latency * self.latency / count;
        let slope = (self.product - self.due * self.latency / count) / due_spread;
        let explained = slope * slope * due_spread;
        let error = ((latency_spread - explained).max(0.0) / (count - 2.0) / due_spread).sqrt();
        // Later requests may all have timed out, so the span is that of the answered ones.
        // Evenly spread times have a variance of a twelfth of their span's square.
        let due_span_s = (12.0 * due_spread / count).sqrt();
        (count >= ANSWERS_MIN && slope > SIGNIFICANCE * error).then(|| Rise {
            answering_s: (due_span_s * (1.0 + slope)).min(self.last_answer_s),
            is_backlog: slope > BACKLOG_SLOPE && explained > BACKLOG_FIT * latency_spread,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use loadtest_server::Rng;

    /// That of 200 requests a second for 10 s. `None` is a timeout.
    fn trend(mut latency_s: impl FnMut(u32, f64) -> Option<f64>) -> LatencyTrend {
        let mut trend = LatencyTrend::default();
        for number in 0..2_000 {
            let due_s = f64::from(number) / 200.0;
            if let Some(latency_s) = latency_s(number, due_s) {
                trend.record(due_s, latency_s);
            }
        }
        trend
    }

    fn rate(latency_s: impl FnMut(u32, f64) -> Option<f64>) -> f64 {
        let trend = trend(latency_s);
        (trend.count / trend.rise().map_or(10.0, |rise| rise.answering_s)).round()
    }

    #[test]
    fn only_a_latency_that_keeps_growing_is_a_backlog() {
        let is_backlog = |latency_s: &dyn Fn(f64) -> f64| {
            let rise = trend(|_, due_s| Some(latency_s(due_s))).rise();
            rise.is_some_and(|rise| rise.is_backlog)
        };
        for at_s in (1..10).map(f64::from) {
            assert!(
                !is_backlog(&|due_s| if due_s < at_s { 0.0 } else { 4.0 }),
                "a step at {at_s}"
            );
            let paused = |due_s: f64| {
                if due_s < at_s {
                    0.0
                } else {
                    (at_s + 4.0 - due_s).max(0.0)
                }
            };
            assert!(!is_backlog(&paused), "a pause at {at_s}");
        }
        assert!(is_backlog(&|due_s| due_s * 0.2));
        assert!(is_backlog(&|due_s| (due_s - 4.0).max(0.0)));
    }

    #[test]
    fn slow_replies_and_stragglers_lower_no_rate() {
        assert_eq!(rate(|_, _| Some(20.0)), 200.0);
        assert_eq!(
            rate(|number, _| Some(if number % 700 == 599 { 25.0 } else { 0.01 })),
            200.0
        );
        for seed in 0..50 {
            let mut rng = Rng::new(seed);
            assert_eq!(rate(|_, _| Some(rng.normal().exp())), 200.0, "seed {seed}");
        }
    }

    #[test]
    fn a_backlog_shows_what_the_target_can_do_also_if_most_requests_time_out() {
        for capacity in [20.0, 100.0, 180.0] {
            let queued = |number, due_s| f64::from(number + 1) / capacity - due_s;
            let patient = |number, due_s| Some(queued(number, due_s));
            let impatient = |number, due_s| patient(number, due_s).filter(|waited| *waited < 30.0);
            assert_eq!([rate(patient), rate(impatient)], [capacity; 2]);
        }
    }
}
