//! Runs in which the disks of some voters take seconds for a sync, or hang. Later the leader
//! restarts, so that the voters must elect one with these disks. At the end the disks recover.

use super::{
    clock::{MS, SECOND},
    disk::Failure,
    event::Event,
    scenes::Scene,
    world::World,
};
use cluster::{replica::Figures, rng::Rng};
use proto_ledger::{command::NodeId, limit::lease::QuotaDenial};

pub const MAJORITY_SERVES: &str = "a healthy majority serves";
pub const DOES_NOT_LEAD: &str = "a failing disk does not lead";
pub const NO_CIRCLES: &str = "the lead does not go round in circles";
pub const NAMED: &str = "every voter names the failing disks";

const STEP_MS: u64 = 500;
/// Times since the disks began to fail. A call waits for two seconds at most, so one that arrives
/// at `SERVED_MS` has its answer before `JUDGED_MS`.
const HANDED_OVER_MS: u64 = 5_000;
const SERVED_MS: u64 = 7_000;
const JUDGED_MS: u64 = 10_000;
const RESTART_MS: u64 = 13_000;
const REPAIR_MS: u64 = 18_000;
/// Without a healthy majority an election takes several terms, each with two syncs in a row.
const ELECTED_MS: u64 = 90_000;
/// Time since the repair.
const RECOVERED_MS: u64 = 22_000;

/// Whose disks fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victims {
    /// The leader and, of five voters, one more.
    Leader,
    Followers,
    /// The leader, and just so many others that no healthy majority is left.
    Majority,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    Slow {
        sync_ns: u64,
    },
    Hangs,
    /// The disks hang for a moment, as on an overloaded machine.
    Stalls,
}

#[derive(Clone, Copy, Debug)]
pub struct FailingPlan {
    victims: Victims,
    symptom: Symptom,
    /// Only one call arrives before the cluster must serve again.
    is_quiet: bool,
}

impl FailingPlan {
    pub fn new(rng: &mut Rng) -> Self {
        let victims = match rng.below(6) {
            0 => Victims::Followers,
            1 => Victims::Majority,
            2 => Victims::All,
            _ => Victims::Leader,
        };
        let symptom = match rng.below(6) {
            0 => Symptom::Stalls,
            1 | 2 => Symptom::Hangs,
            _ => Symptom::Slow {
                sync_ns: (700 + rng.below(2_500)) * MS,
            },
        };
        Self {
            victims,
            symptom,
            is_quiet: rng.below(3) == 0,
        }
    }

    fn has_healthy_majority(&self) -> bool {
        matches!(self.victims, Victims::Leader | Victims::Followers)
            || self.symptom == Symptom::Stalls
    }
}

/// How far such a run has come.
#[derive(Default)]
pub struct Failing {
    start_ns: u64,
    /// The hosts whose disks fail for more than a moment, and how often each had stood for election.
    hosts: Vec<(usize, u64)>,
    /// The highest term that the failure justifies.
    term_max: u64,
    /// The leader at the time by which a failing one must have handed over.
    successor: Option<usize>,
    repaired_ms: Option<u64>,
    /// When a voter last synced only to test its disk.
    pub probed_ns: u64,
}

impl World {
    pub fn begin_failing(&mut self, plan: FailingPlan) {
        let Some(leader) = self.leading_host() else {
            return self.fail("the cluster heals", "there is no leader".into());
        };
        let voters = self.plan.voters as usize;
        let places = match plan.victims {
            Victims::Leader => 0..voters / 2,
            Victims::Followers => 1..voters / 2 + 1,
            Victims::Majority => 0..voters / 2 + 1,
            Victims::All => 0..voters,
        };
        let (sync_ns, length_ms) = match plan.symptom {
            Symptom::Slow { sync_ns } => (sync_ns, ELECTED_MS),
            Symptom::Hangs => (u64::MAX, REPAIR_MS),
            // About as long as it takes to count as failing, so only some of them may.
            Symptom::Stalls if plan.victims == Victims::All => (u64::MAX, 2_900),
            Symptom::Stalls => (u64::MAX, 2_000),
        };
        let until_ns = self.true_ns + length_ms * MS;
        for host in places.map(|place| (leader + place) % voters) {
            self.hosts[host].disk.failure = Failure { sync_ns, until_ns };
            if plan.symptom != Symptom::Stalls {
                let elections = self.voter_figures(host).elections;
                self.failing.hosts.push((host, elections));
            }
        }
        let must_hand_over = plan.has_healthy_majority() && self.is_failing(leader);
        self.scenes
            .note_many(Scene::FailingLeader, must_hand_over.into());
        self.failing.term_max = self.voter_figures(leader).term + u64::from(must_hand_over);
        self.failing.start_ns = self.true_ns;
        self.failing_step(plan, 0);
    }

    pub fn failing_step(&mut self, plan: FailingPlan, ms: u64) {
        self.later(
            STEP_MS * MS,
            Event::Failing {
                plan,
                ms: ms + STEP_MS,
            },
        );
        if ms == 0 || (SERVED_MS..JUDGED_MS).contains(&ms) || (ms < SERVED_MS && !plan.is_quiet) {
            let index = (ms / STEP_MS) as usize % self.plan.keys.len();
            for host in 0..self.hosts.len() {
                self.call_arrives(host, None, vec![(index, 1)], None);
            }
        }
        match (ms, self.failing.repaired_ms) {
            (HANDED_OVER_MS, _) => self.failing.successor = self.leading_host(),
            (JUDGED_MS, _) => self.judge_failure(plan),
            (RESTART_MS, _) => self.restart_leader(),
            (REPAIR_MS.., None) => self.repair_once_elected(plan, ms),
            (_, Some(repaired_ms)) if ms == repaired_ms + RECOVERED_MS => self.judge_recovery(),
            _ => {}
        }
    }

    pub fn failing_refused(
        &mut self,
        plan: FailingPlan,
        denial: Option<QuotaDenial>,
        arrived_ns: u64,
    ) {
        let ms = (arrived_ns - self.failing.start_ns) / MS;
        if plan.has_healthy_majority() && ms >= SERVED_MS {
            self.fail(
                MAJORITY_SERVES,
                format!("{plan:?}: {denial:?} after {ms} ms"),
            );
        }
    }

    /// Whether the driver could queue no more writes, as happens to a follower whose disk hangs.
    pub fn is_queue_full(&self, host: usize) -> bool {
        let hangs =
            |plan: FailingPlan| plan.symptom == Symptom::Hangs && plan.has_healthy_majority();
        self.plan.failing.is_some_and(hangs)
            && self.is_failing(host)
            && (SERVED_MS..REPAIR_MS).contains(&((self.true_ns - self.failing.start_ns) / MS))
    }

    fn judge_failure(&mut self, plan: FailingPlan) {
        self.check_names();
        if plan.has_healthy_majority() {
            self.check_freshness();
            if self
                .failing
                .successor
                .is_none_or(|host| self.is_failing(host))
            {
                self.fail_with_voters(DOES_NOT_LEAD);
            }
        }
    }

    fn restart_leader(&mut self) {
        let mut voters = 0..self.plan.voters as usize;
        let is_calm = voters.all(|host| self.voter_figures(host).term <= self.failing.term_max);
        let Some(leader) = self.leading_host().filter(|_| is_calm) else {
            return self.fail_with_voters(NO_CIRCLES);
        };
        self.end(leader, false);
        self.start(leader);
    }

    fn repair_once_elected(&mut self, plan: FailingPlan, ms: u64) {
        let has_stood =
            |&(host, before): &(usize, u64)| self.voter_figures(host).elections > before;
        if plan.has_healthy_majority() && self.failing.hosts.iter().any(has_stood) {
            return self.fail_with_voters(DOES_NOT_LEAD);
        }
        if self.leading_host().is_none() {
            if plan.has_healthy_majority() || ms >= ELECTED_MS {
                self.fail_with_voters("slow disks elect a leader");
            }
            return;
        }
        if !plan.has_healthy_majority() && plan.symptom != Symptom::Hangs {
            self.note(Scene::ElectedSlowly);
        }
        for (host, _) in std::mem::take(&mut self.failing.hosts) {
            self.hosts[host].disk.failure = Failure::default();
            self.note(Scene::DiskRepaired);
        }
        self.failing.repaired_ms = Some(ms);
    }

    fn judge_recovery(&mut self) {
        self.check_names();
        self.check_freshness();
        if self.failing.probed_ns + 3 * SECOND > self.true_ns {
            self.fail_with_voters("a healthy disk is left alone");
        }
        self.done = true;
    }

    fn check_names(&mut self) {
        let mut voters = 0..self.plan.voters as usize;
        let failing = voters.clone().filter(|host| self.is_failing(*host));
        let failing: Vec<NodeId> = failing.map(|host| self.hosts[host].id).collect();
        let may_linger = self.failing.repaired_ms.is_none() && failing.is_empty();
        if !may_linger && voters.any(|host| self.voter_figures(host).failing_disks != failing) {
            self.fail_with_voters(NAMED);
        }
    }

    /// Without a recent confirmation a node would soon deny every stored grant.
    fn check_freshness(&mut self) {
        for host in 0..self.hosts.len() {
            let fresh_ns = self.gateway(host).and_then(|gateway| gateway.fresh_ns);
            if fresh_ns.is_none_or(|ns| ns + 2 * SECOND < self.now(host).boot_ns) {
                self.fail_with_voters(MAJORITY_SERVES);
            }
        }
    }

    fn is_failing(&self, host: usize) -> bool {
        self.failing
            .hosts
            .iter()
            .any(|(failing, _)| *failing == host)
    }

    fn voter_figures(&self, host: usize) -> Figures {
        let voter = self.hosts[host]
            .process
            .as_ref()
            .and_then(|process| process.voter.as_ref());
        voter
            .expect("all voters run")
            .replica
            .figures(self.now(host))
    }

    fn fail_with_voters(&mut self, invariant: &'static str) {
        let ms = (self.true_ns - self.failing.start_ns) / MS;
        let how = format!("{:?} after {ms} ms", self.plan.failing);
        self.fail(invariant, how + &self.voters_in_words());
    }
}
