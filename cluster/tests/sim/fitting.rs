//! Runs of a healthy fleet in which one agent drives a rolling limit to its `max` again and again,
//! with bursts of parallel calls, pauses, and slow calls that are refunded. Every denial is judged:
//! the call must not fit, even if each earlier call counts for as long as the guarantee allows.

use super::{
    clock::{MS, SECOND},
    event::Event,
    plan::{LimitPlan, Plan},
    scenes::Scene,
    world::World,
};
use cluster::rng::Rng;
use proto::limit::lease::QuotaDenial;

pub const FITS_THE_SPAN: &str = "a call that fits into the span is admitted";

/// Within this time a message has reached the ledger, and its effect the other nodes.
const NEWS_NS: u64 = 100 * MS;
/// A run lasts this many windows.
const WINDOWS: u64 = 6;

/// The calls of a run that may count.
#[derive(Default)]
pub struct Fitting {
    /// The host and number of each admitted call, and until when it may count, true time.
    admitted: Vec<((usize, u64), u64)>,
    /// The server fails, so calls are slow and are refunded.
    pub is_failing: bool,
}

impl Plan {
    pub fn fitting(mut self, rng: &mut Rng) -> Self {
        self.keys.truncate(1);
        let limit = LimitPlan {
            window_ms: [6_000, 12_000][rng.below(2) as usize],
            max: [6, 12, 30][rng.below(3) as usize],
            amount: 1,
            is_read: false,
            is_rolling: true,
            ..self.limits[0]
        };
        Self {
            limits: vec![limit],
            is_fitting: true,
            ..self.healthy([3, 3, 4, 8, 24][rng.below(5) as usize])
        }
    }
}

impl World {
    fn span_ns(&self) -> u64 {
        self.plan.limits[0].window_ms * MS
    }

    pub fn begin_fitting(&mut self) {
        self.later(0, Event::Burst);
        self.later(WINDOWS * self.span_ns(), Event::Done);
    }

    /// Parallel calls arrive, mostly at one of two nodes.
    pub fn burst(&mut self) {
        let pause_ns = SECOND + self.rng.below(self.span_ns() / 2);
        self.later(pause_ns, Event::Burst);
        self.fitting.is_failing = self.rng.below(3) == 0;
        let hosts = [2, 2, self.hosts.len() as u64][self.rng.below(3) as usize];
        for _ in 0..1 + self.rng.below(self.plan.limits[0].max) {
            let host = self.rng.below(hosts) as usize;
            self.call_arrives(host, None, vec![(0, 1)], None);
        }
    }

    /// Returns how long the server takes for the call.
    pub fn fitting_admitted(&mut self, call: (usize, u64)) -> u64 {
        let span_ns = self.span_ns();
        let until_ns = self.true_ns + span_ns + span_ns / 20 + NEWS_NS;
        self.fitting.admitted.push((call, until_ns));
        if self.fitting.is_failing {
            self.rng.below(SECOND)
        } else {
            MS
        }
    }

    /// The server has not executed this call. It does not matter whether the node has refunded it.
    pub fn fitting_failed(&mut self, call: (usize, u64)) {
        for (own, until_ns) in &mut self.fitting.admitted {
            if *own == call {
                *until_ns = self.true_ns + NEWS_NS;
            }
        }
    }

    pub fn fitting_refused(&mut self, denial: Option<QuotaDenial>, arrived_ns: u64) {
        let admitted = self.fitting.admitted.iter();
        let counting = admitted.filter(|(_, until_ns)| *until_ns > arrived_ns);
        // A call that is being decided may have its unit already.
        let undecided = (self.hosts.iter().flat_map(|host| &host.process))
            .map(|process| process.gateway.calls.waiting())
            .sum::<u64>();
        let counting = counting.count() as u64;
        let max = self.plan.limits[0].max;
        if counting + undecided < max {
            let how = format!("{denial:?} after {counting} of {max}, beside {undecided}");
            return self.fail(FITS_THE_SPAN, how);
        }
        self.note(Scene::DeniedInFullSpan);
    }
}
