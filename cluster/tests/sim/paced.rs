//! Runs with callers who pause between their calls and stay far below their limits, as agents do.
//! None of them may be denied. In one window a single incident happens, and then one caller uses up
//! its limit through one node: the denial at the end must say what has become of every unit.

use super::{
    clock::{MS, SECOND},
    event::Event,
    policy::{Mode, Terms},
    scenes::Scene,
    world::World,
};
use cluster::wire::Operate;
use proto_ledger::limit::lease::{QuotaDenial, WAIT_MAX_NS};

pub const FEW_WAIT: &str = "paced calls do not wait";
pub const ELECTION_DENIES_NOBODY: &str = "an election denies nobody";
pub const TRUE_DENIAL: &str = "a denial tells the truth";
pub const BOUNDED_LOSS: &str = "crashes lose no more than the bound";
pub const LOWERED: &str = "a lowered max takes effect";
pub const NO_VAIN_WAIT: &str = "no call waits for a silent node";

/// The short window of these runs. A long one is run for as long as three of them.
pub const WINDOW_MS: u64 = 15_000;
/// When the incident begins in its window, and when the limit is used up.
const INCIDENT_MS: u64 = 3_000;
const DRAIN_MS: u64 = 9_000;
/// How often a node crashes, and how long each of its lives is.
const CRASHES: u64 = 6;
const LIFE_NS: u64 = 700 * MS;

/// The lowered `max`, which is below what the callers have spent by then.
const LOWERED_MAX: u64 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    None,
    /// A node stops in order, and starts again.
    Restart,
    /// A follower or a lease client crashes again and again, with a call in each life.
    Crashes,
    /// The leader is killed, and stays away.
    LeaderKilled,
    /// One voter gets a smaller `max`.
    Lowered,
    /// An operator resets the counter that is later used up.
    Reset,
}

impl Incident {
    pub const ALL: [Self; 6] = [
        Self::None,
        Self::Restart,
        Self::Crashes,
        Self::LeaderKilled,
        Self::Lowered,
        Self::Reset,
    ];
}

/// How far a paced run has come.
#[derive(Default)]
pub struct Paced {
    /// True time at which the window of the incident begins.
    start_ns: u64,
    /// Calls in that window before the drain, and how many of them have waited.
    calls: u64,
    waits: u64,
    /// The host of the incident.
    victim: usize,
    /// Calls that waited at a node when it crashed. What was granted for them is lost too.
    cut_calls: u64,
    /// The host through which the limit is used up, once that has begun.
    drained: Option<usize>,
    /// What was charged of the first key by then.
    charged_before: u64,
}

impl World {
    pub fn begin_paced(&mut self) {
        // Every node has served the window before, and has been counted in its allowances.
        let left_ms = 3 * WINDOW_MS - self.ledger_ms() % WINDOW_MS;
        self.paced.start_ns = self.true_ns + left_ms * MS;
        for index in 0..self.plan.keys.len() {
            self.paced_call(index);
        }
        self.later((left_ms + INCIDENT_MS) * MS, Event::Incident { step: 0 });
        self.later((left_ms + DRAIN_MS) * MS, Event::Drain);
    }

    fn serving_hosts(&self) -> Vec<usize> {
        let serves = |host: &usize| {
            let gateway = self.hosts[*host]
                .process
                .as_ref()
                .map(|process| &process.gateway);
            gateway.is_some_and(|gateway| gateway.in_force.is_some() && !gateway.stopping)
        };
        (0..self.hosts.len()).filter(serves).collect()
    }

    /// A caller makes about ten calls in a short window.
    pub fn paced_call(&mut self, index: usize) {
        if self.true_ns + WAIT_MAX_NS >= self.paced.start_ns + DRAIN_MS * MS {
            return;
        }
        let pause_ns = SECOND + self.rng.below(SECOND);
        self.later(pause_ns, Event::PacedCall { index });
        let max = self.plan.limits[0].max;
        let hosts = self.serving_hosts();
        let host = hosts[self.rng.below(hosts.len() as u64) as usize];
        let now = self.now(host);
        if let Some(gateway) = self.gateway(host).filter(|_| index == 0) {
            let rested = gateway.rest(now);
            self.scenes.note_many(Scene::HolderRested, rested);
        }
        if self.charged(index) < max / 2 {
            self.call_arrives(host, None, vec![(index, 1)], None);
        }
    }

    fn charged(&self, index: usize) -> u64 {
        let window = self.plan.limits[0].window().id(self.ledger_ms());
        let (charged, allowed, _) = self.check.accounts.standing(index, window);
        let forgiven = allowed.saturating_sub(self.plan.limits[0].max.into());
        charged.saturating_sub(forgiven) as u64
    }

    pub fn incident(&mut self, step: u64) {
        let Some(leader) = self.leading_host() else {
            return self.fail("the cluster heals", "there is no leader".into());
        };
        let hosts = self.hosts.len() as u64;
        let other = (leader + 1 + self.rng.below(hosts - 1) as usize) % hosts as usize;
        match (self.plan.incident, step) {
            (Some(Incident::Restart), _) => {
                let any = self.rng.below(hosts) as usize;
                self.begin_stop(any);
            }
            (Some(Incident::LeaderKilled), _) => {
                self.crash(leader);
                // No node holds this much, so the call must wait through the election.
                let limit = self.plan.limits[0];
                let amount = limit.window().ahead_max(limit.max) + 1;
                self.call_arrives(other, None, vec![(1, amount)], None);
            }
            (Some(Incident::Lowered), _) => {
                self.paced.victim = leader;
                let configure = Event::Configure {
                    host: leader,
                    run: self.hosts[leader].run,
                    limit: 0,
                    terms: Terms {
                        max: LOWERED_MAX,
                        mode: Mode::Enforced,
                    },
                };
                self.later(0, configure);
            }
            (Some(Incident::Reset), _) => {
                let key = self.plan.keys[0].key;
                self.operate_on(leader, Operate::Reset { key });
            }
            (Some(Incident::Crashes), step) if step < 2 * CRASHES => {
                let victim = if step == 0 { other } else { self.paced.victim };
                if step.is_multiple_of(2) {
                    self.crash(victim);
                    self.start(victim);
                } else if self.serving_hosts().contains(&victim) {
                    self.call_arrives(victim, None, vec![(0, 1)], None);
                }
                self.later(LIFE_NS / 2, Event::Incident { step: step + 1 });
            }
            _ => {}
        }
    }

    fn crash(&mut self, host: usize) {
        self.paced.victim = host;
        self.paced.cut_calls += self
            .gateway(host)
            .map_or(0, |gateway| gateway.calls.waiting());
        self.note(Scene::Killed);
        self.end(host, false);
    }

    pub fn drain(&mut self) {
        let host = self.paced.drained.unwrap_or_else(|| self.begin_drain());
        let left = self.plan.limits[0].max.saturating_sub(self.charged(0));
        // Large calls first, so that a large limit is used up within its window.
        let amount = match self.plan.incident {
            Some(Incident::Lowered) => 1,
            _ => (left.saturating_sub(self.paced_bound()) / 2).max(1),
        };
        self.call_arrives(host, None, vec![(0, amount)], None);
    }

    /// The most that the incident may cost of a counter.
    fn paced_bound(&self) -> u64 {
        let limit = self.plan.limits[0];
        limit.window().ahead_max(limit.max) + self.paced.cut_calls
    }

    fn begin_drain(&mut self) -> usize {
        let limit = self.plan.limits[0];
        let Paced { calls, waits, .. } = self.paced;
        // A share of a few units runs out between two refills now and then.
        let holds_ahead = limit.window().is_short() || limit.max >= 1_000;
        if self.plan.incident == Some(Incident::None) && holds_ahead {
            self.scenes.note_many(Scene::Paced, calls);
            self.scenes.note_many(Scene::PacedWaited, waits);
            if waits > 2 + calls / 8 {
                self.fail(FEW_WAIT, format!("{waits} of {calls}"));
            }
        }
        let hosts = self.serving_hosts();
        let host = hosts[self.rng.below(hosts.len() as u64) as usize];
        self.paced.drained = Some(host);
        self.paced.charged_before = self.charged(0);
        host
    }

    pub fn paced_admitted(&mut self, has_waited: bool) {
        if self.paced.drained.is_some() {
            return self.later(MS, Event::Drain);
        }
        if self.true_ns > self.paced.start_ns {
            self.paced.calls += 1;
            self.paced.waits += u64::from(has_waited);
        }
        if has_waited && self.since_incident_ns().is_some_and(|ns| ns > 600 * MS) {
            let is_election = self.plan.incident == Some(Incident::LeaderKilled);
            self.scenes
                .note_many(Scene::AdmittedAfterElection, is_election.into());
        }
    }

    /// Every other node misses the first announcement of a lowered `max` or a reset.
    pub fn misses_pushes(&self, host: usize) -> bool {
        matches!(
            self.plan.incident,
            Some(Incident::Lowered | Incident::Reset)
        ) && self.paced.start_ns > 0
            && host.is_multiple_of(2)
            && self.since_incident_ns().is_some_and(|ns| ns < SECOND)
    }

    fn since_incident_ns(&self) -> Option<u64> {
        self.true_ns
            .checked_sub(self.paced.start_ns + INCIDENT_MS * MS)
    }

    pub fn paced_refused(
        &mut self,
        (index, amount): (usize, u64),
        denial: Option<QuotaDenial>,
        arrived_ns: u64,
    ) {
        let how = format!(
            "key {index}: {amount} after {}: {denial:?}",
            self.charged(index)
        );
        let incident = self
            .plan
            .incident
            .filter(|_| self.since_incident_ns().is_some());
        if self.paced.drained.is_some() && arrived_ns >= self.paced.start_ns + DRAIN_MS * MS {
            let is_silence_known = self.check.elected_ns + 4 * SECOND < arrived_ns;
            if is_silence_known && self.true_ns - arrived_ns > WAIT_MAX_NS / 2 {
                return self.fail(NO_VAIN_WAIT, how);
            }
            return self.drain_refused(amount, denial, how);
        }
        // Votes can be split, and the election then takes longer than a call may wait.
        let has_waited_in_vain = self.true_ns - arrived_ns >= WAIT_MAX_NS - 5 * MS;
        let is_election_long = (self.since_incident_ns()).is_some_and(|ns| ns >= WAIT_MAX_NS);
        let is_excused = match incident {
            Some(Incident::Lowered) => true,
            Some(Incident::LeaderKilled) => {
                let is_over = self.check.elected_ns + 700 * MS < self.true_ns;
                let is_over = is_over && self.check.elected_ns > self.paced.start_ns;
                (has_waited_in_vain || is_election_long) && !is_over
            }
            _ => false,
        };
        if !is_excused {
            self.fail(ELECTION_DENIES_NOBODY, how);
        }
    }

    fn drain_refused(&mut self, amount: u64, denial: Option<QuotaDenial>, how: String) {
        let limit = self.plan.limits[0];
        let charged = self.charged(0);
        let missing = limit.max.saturating_sub(charged);
        let bound = self.paced_bound();
        let is_true = match (self.plan.incident, denial) {
            (Some(Incident::Lowered), Some(QuotaDenial::Limit { max, .. })) => {
                if charged > self.paced.charged_before.max(LOWERED_MAX) {
                    return self.fail(LOWERED, how);
                }
                max == Some(LOWERED_MAX) || self.paced.drained == Some(self.paced.victim)
            }
            (_, Some(QuotaDenial::Limit { lost, .. })) => {
                let may_lose = self.plan.incident == Some(Incident::Crashes);
                (may_lose || lost == 0) && missing < amount + lost + self.paced.cut_calls
            }
            (Some(Incident::LeaderKilled), Some(QuotaDenial::Held)) => true,
            _ => false,
        };
        if !is_true {
            return self.fail(TRUE_DENIAL, how);
        }
        if missing > bound && self.plan.incident != Some(Incident::Lowered) {
            return self.fail(BOUNDED_LOSS, how);
        }
        self.note(Scene::Drained);
        self.done = true;
    }
}
