//! When the requests of one thread are due in an open loop: at a rate, or after each grant's pause.

use crate::plan::{Plan, text::Pause};
use loadtest_server::Rng;
use std::{cmp::Reverse, collections::BinaryHeap, time::Duration};

/// An endless sequence of times from the start of a round, in order. Each comes with the grant
/// that calls then, if the schedule chooses it.
#[derive(Debug)]
pub enum Schedule {
    Rate {
        gap_s: f64,
        next_s: f64,
        is_poisson: bool,
    },
    Pauses {
        pause: Pause,
        /// The next call of each of the thread's grants.
        calls: BinaryHeap<Reverse<(Duration, usize)>>,
    },
}

impl Schedule {
    /// The schedule of a thread that sends `rate` requests a second.
    pub fn new(plan: &Plan, thread: usize, rate: f64, rng: &mut Rng) -> Self {
        if let Some(pause) = plan.pause {
            let grants = (thread..plan.grants.len()).step_by(plan.threads);
            return Self::pauses(pause, grants, rng);
        }
        let gap_s = 1.0 / rate;
        Self::Rate {
            gap_s,
            // Threads take turns: the first of each is due a part of the gap after its neighbour's.
            next_s: gap_s * thread as f64 / plan.threads as f64,
            is_poisson: plan.poisson,
        }
    }

    /// Every grant begins in the middle of a pause, so that the rate is steady from the start.
    fn pauses(pause: Pause, grants: impl Iterator<Item = usize>, rng: &mut Rng) -> Self {
        // A random moment falls into a pause with a chance that is proportional to the pause's
        // length. The squares of such lengths are evenly distributed.
        let least = pause.min.as_secs_f64().powi(2);
        let most = pause.max.as_secs_f64().powi(2);
        let first_call = |grant| {
            let length_s = (least + (most - least) * rng.unit()).sqrt();
            Reverse((Duration::from_secs_f64(length_s * rng.unit()), grant))
        };
        Self::Pauses {
            pause,
            calls: grants.map(first_call).collect(),
        }
    }

    /// Returns `None` only for a thread that has no grant.
    pub fn next(&mut self, rng: &mut Rng) -> Option<(Duration, Option<usize>)> {
        match self {
            Self::Rate {
                gap_s,
                next_s,
                is_poisson,
            } => {
                let at = Duration::from_secs_f64(*next_s);
                *next_s += *gap_s * if *is_poisson { rng.exponential() } else { 1.0 };
                Some((at, None))
            }
            Self::Pauses { pause, calls } => {
                let Reverse((at, grant)) = calls.pop()?;
                let length = pause.min + pause.max.saturating_sub(pause.min).mul_f64(rng.unit());
                calls.push(Reverse((at + length, grant)));
                Some((at, Some(grant)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::text;

    #[test]
    fn every_grant_keeps_its_pauses_and_the_rate_is_steady_from_the_first_second() {
        let pause = text::pause("2s..6s").unwrap();
        let mut rng = Rng::new(1);
        let mut schedule = Schedule::pauses(pause, 0..4_000, &mut rng);
        let mut last_calls = vec![None; 4_000];
        let mut pauses = Vec::new();
        let mut seconds = [0; 20];
        while let Some((at, Some(grant))) = schedule.next(&mut rng)
            && let Some(calls) = seconds.get_mut(at.as_secs() as usize)
        {
            *calls += 1;
            pauses.extend(last_calls[grant].replace(at).map(|last| at - last));
        }
        assert!(last_calls.iter().all(Option::is_some));
        assert_eq!(pauses.iter().min().unwrap().as_millis() / 10, 200);
        assert_eq!(pauses.iter().max().unwrap().as_millis() / 10, 599);
        let is_steady = seconds.iter().all(|calls| (900..1_100).contains(calls));
        assert!(is_steady, "{seconds:?}");
    }
}
