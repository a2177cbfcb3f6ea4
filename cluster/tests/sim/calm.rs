//! Runs without failures, in which one caller after the other uses up a limit with calls of any
//! amount. Nothing else spends, so every denial can be judged: the call must not fit, and a retry
//! must be useless until the hinted time. In half of these runs all disks become slow just before
//! the first call. Some runs refund calls, and in some an operator resets the exhausted counter.

use super::{
    clock::{MS, SECOND},
    event::Event,
    scenes::Scene,
    world::World,
};
use cluster::wire::Operate;
use proto_ledger::{command::NodeId, limit::lease::QuotaDenial};

pub const FITTING_IS_ADMITTED: &str = "a call that fits is admitted";
pub const SLOW_LEADER_IS_KEPT: &str = "a slow leader is not taken for lost";
pub const COUNTS_FROM_RESET: &str = "a node counts from a reset";

/// Within this time, the ledger and the nodes learn of a refund, a report or a reset.
const SETTLE_NS: u64 = 5 * SECOND;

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
    /// The last call was refunded while its node was asking for more quota.
    has_crossed_refill: bool,
    reset: Reset,
}

#[derive(Default, PartialEq)]
enum Reset {
    #[default]
    NotYet,
    /// It takes the place of the next call.
    Due,
    Done,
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
        if self.calm.reset == Reset::Due {
            return self.calm_reset();
        }
        if self.calm.reset == Reset::Done {
            self.check_count();
        }
        self.calm.calls += 1;
        if self.calm.calls > CALLS || self.calm.denials >= DENIALS {
            self.done = true;
            return;
        }
        let any = self.rng.below(self.hosts.len() as u64) as usize;
        let (host, amount) = self.next_calm_call(any);
        let host = self.calm.host.unwrap_or(host);
        self.call_arrives(host, None, vec![(0, amount)], None);
    }

    /// The host and the amount of the next call.
    fn next_calm_call(&mut self, any: usize) -> (usize, u64) {
        let limit = self.plan.limits[0];
        let left = limit.max.saturating_sub(self.calm.charged);
        // A refund shows in a denial only if it crosses a refill that is smaller than itself. That
        // takes small calls in a row at one node, near the end of the limit.
        let is_in_row = self.plan.refunds > 0 && self.calm.calls < CALLS - 5;
        let has_crossed_refill = std::mem::take(&mut self.calm.has_crossed_refill);
        if left > 0 && (has_crossed_refill || !is_in_row && self.rng.below(12) == 0) {
            // A call for all that is left needs every unit that any node holds.
            (any, left)
        } else if is_in_row && self.calm.calls == 3 && left > 30 {
            (any, left - 10 - self.rng.below(20))
        } else if is_in_row {
            (0, 1 + self.rng.below(3))
        } else if self.rng.below(3) == 0 {
            (any, 1 + self.rng.below(3))
        } else {
            (any, 1 + self.rng.below(limit.amount))
        }
    }

    fn calm_reset(&mut self) {
        let key = self.plan.keys[0].key;
        // The first host is a voter, and only voters take commands.
        self.operate_on(0, Operate::Reset { key });
        self.calm = Calm {
            host: self.calm.host,
            reset: Reset::Done,
            ..Calm::default()
        };
        self.later(SETTLE_NS, Event::CalmCall);
    }

    /// Conditions and denials read the node's own count, which is exact if no other node is called.
    fn check_count(&mut self) {
        let Some(gateway) = self.calm.host.and_then(|host| self.gateway(host)) else {
            return;
        };
        let counter = &gateway.counters[0];
        let counted = counter.holder.view(&counter.bucket).charged;
        if counted != self.calm.charged {
            let how = format!("it counts {counted} of {}", self.calm.charged);
            self.fail(COUNTS_FROM_RESET, how);
        }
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
        if self.plan.refunds == 0 {
            self.calm_pause();
        }
    }

    /// Whether to refund a call now because its node is asking for more quota, which is rare by chance.
    pub fn calm_crosses_refill(&mut self, host: usize) -> bool {
        let may_refund = self.plan.is_calm && self.plan.refunds > 0;
        self.calm.has_crossed_refill =
            may_refund && self.gateway(host).is_some_and(|own| own.is_asking());
        self.calm.has_crossed_refill
    }

    /// In a run with refunds, the next call waits until it is known what this one has cost.
    pub fn calm_settled(&mut self, refunded: u64) {
        self.calm.charged -= refunded;
        if refunded > 0 {
            self.later(SETTLE_NS, Event::CalmCall);
        } else if self.plan.refunds > 0 {
            self.calm_pause();
        }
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
                let is_last = self.calm.denials == DENIALS && self.calm.reset == Reset::NotYet;
                if is_last && !self.calm.is_slow {
                    self.calm.reset = Reset::Due;
                    return self.later(SETTLE_NS, Event::CalmCall);
                }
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
