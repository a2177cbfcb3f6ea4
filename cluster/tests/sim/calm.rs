//! Runs without failures, in which one caller after the other uses up a limit with calls of any amount. Nothing else
//! spends or refunds, so every denial can be judged: the call must not fit, and a retry must be useless until the hinted
//! time. In half of these runs all disks become slow just before the first call.

use super::{
    clock::{MS, SECOND},
    event::Event,
    scenes::Scene,
    world::World,
};
use proto::{command::NodeId, limit::lease::QuotaDenial};

pub const FITTING_IS_ADMITTED: &str = "a call that fits is admitted";
pub const SLOW_LEADER_IS_KEPT: &str = "a slow leader is not taken for lost";

/// A run ends after this many calls, or this many final denials.
const CALLS: u64 = 30;
const DENIALS: u64 = 3;

/// How far a calm run has come.
#[derive(Default)]
pub struct Calm {
    calls: u64,
    denials: u64,
    charged: u64,
    is_slow: bool,
    /// When the disks became slow, if they did.
    slow_since_ns: u64,
    /// The only host that is called, if there is one.
    host: Option<usize>,
}

impl World {
    pub fn begin_calm(&mut self) {
        self.calm.is_slow = self.rng.below(2) == 0;
        self.calm.slow_since_ns = self.true_ns;
        // A node cannot know how long a distant one needs to return its quota.
        if self.plan.far_ns > 0 || self.rng.below(3) == 0 {
            self.calm.host = Some(self.rng.below(self.hosts.len() as u64) as usize);
        }
        for host in self.hosts.iter_mut().filter(|_| self.calm.is_slow) {
            host.slow_until_ns = u64::MAX;
        }
        self.calm_call();
    }

    pub fn calm_call(&mut self) {
        self.calm.calls += 1;
        if self.calm.calls > CALLS || self.calm.denials >= DENIALS {
            self.done = true;
            return;
        }
        let any = self.rng.below(self.hosts.len() as u64) as usize;
        let is_small = self.rng.below(3) == 0;
        let amount = 1 + self.rng.below(if is_small {
            3
        } else {
            self.plan.limits[0].amount
        });
        // A call for all that is left needs every unit that any node holds.
        let left = self.plan.limits[0].max.saturating_sub(self.calm.charged);
        let takes_all = left > 0 && self.rng.below(12) == 0;
        let amount = if takes_all { left } else { amount };
        self.call_arrives(self.calm.host.unwrap_or(any), None, vec![(0, amount)], None);
    }

    /// A node asks this voter for quota. It has no reason to turn away from a leader that commits.
    pub fn calm_asked(&mut self, host: usize, voter: NodeId) {
        let is_same_leader = self.check.elected_ns + SECOND < self.calm.slow_since_ns;
        let leader = self.leading_host().map(|leader| self.hosts[leader].id);
        if self.calm.is_slow && is_same_leader && leader.is_some_and(|leader| leader != voter) {
            self.fail(SLOW_LEADER_IS_KEPT, format!("node {host} asks {}", voter.0));
        }
    }

    pub fn calm_admitted(&mut self, amount: u64) {
        self.calm.charged += amount;
        if self.calm.is_slow {
            self.note(Scene::AdmittedSlowly);
        }
        self.calm_pause();
    }

    pub fn calm_refused(&mut self, amount: u64, denial: Option<QuotaDenial>) {
        let (limit, charged) = (self.plan.limits[0], self.calm.charged);
        let how = format!("{amount} after {charged} of {}: {denial:?}", limit.max);
        let fits = charged + amount <= limit.max;
        match denial {
            Some(QuotaDenial::Limit { .. }) if fits => {
                self.fail(FITTING_IS_ADMITTED, how);
            }
            Some(QuotaDenial::Limit { end_ms, .. }) => {
                if !end_ms.is_multiple_of(limit.window_ms) {
                    self.fail("a hint to retry is true", how);
                } else if charged < limit.max {
                    self.note(Scene::TooLarge);
                }
                self.calm.denials += 1;
            }
            // Slow disks left no time for what other nodes return, and the hint is to try again soon.
            Some(QuotaDenial::Held) if self.calm.is_slow => {}
            _ if self.calm.is_slow => self.fail("slow disks deny nobody", how),
            _ => self.fail("a healthy cluster is reachable", how),
        }
        self.calm_pause();
    }

    /// Mostly shorter than the time between two reports of spent quota.
    fn calm_pause(&mut self) {
        let longest_ms = if self.rng.below(8) == 0 { 1_500 } else { 300 };
        let pause_ns = self.rng.below(longest_ms * MS);
        self.later(pause_ns, Event::CalmCall);
    }
}
