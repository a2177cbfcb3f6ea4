//! Runs of a healthy fleet of any size, whose agents call every few seconds and stay below their
//! limit. They count how many calls wait for the ledger, and how much work the leader gets for each
//! call. In some of them the voters become slow for a minute.

use super::{
    clock::{MS, SECOND},
    event::Event,
    net::Weather,
    plan::Plan,
    policy::{KeyPlan, LimitPlan},
    scenes::Scene,
    seeds::run_with,
    world::World,
};
use cluster::{codec, replica::Persist};
use proto_ledger::limit::{CounterKey, lease::QuotaDenial};

const NOBODY_IS_DENIED: &str = "a healthy fleet denies no call below its limit";

const MINUTE_NS: u64 = 60 * SECOND;
/// By then every node has met its callers, and has been counted in the allowances.
const WARM_NS: u64 = 3 * MINUTE_NS;
/// How long a fleet may need to recover once its voters are quick again.
const RECOVERY_NS: u64 = 5 * SECOND;

#[derive(Clone, Copy, Debug)]
pub struct FleetPlan {
    nodes: u64,
    agents: u128,
    is_rolling: bool,
    /// Each agent keeps to one node. Otherwise a call is equally likely to reach any.
    has_affinity: bool,
    /// The mean pause between two calls of an agent.
    gap_ns: u64,
    /// For how long calls are counted.
    counted_ns: u64,
    /// While calls are counted, each command takes the voters this long to write.
    command_ns: u64,
}

impl FleetPlan {
    /// Agents that use half of 30 calls a minute.
    fn of(nodes: u64) -> Self {
        Self {
            nodes,
            agents: 25,
            is_rolling: false,
            has_affinity: false,
            gap_ns: 4 * SECOND,
            counted_ns: 4 * MINUTE_NS,
            command_ns: 0,
        }
    }

    fn plan(self) -> Plan {
        let plan = Plan::new(1).healthy(self.nodes);
        let limit = LimitPlan {
            is_rolling: self.is_rolling,
            ..LimitPlan::plain(60_000, 30)
        };
        let key = |key: u128| KeyPlan {
            key: CounterKey(1_000 + key),
            limit: 0,
        };
        Plan {
            limits: vec![limit],
            keys: (0..self.agents).map(key).collect(),
            fleet: Some(self),
            // The figures of the manual depend on these, so they do not follow what a seed draws.
            weather: Weather {
                delay_us: 500,
                ..Weather::default()
            },
            start_ms: 1_785_000_069_975,
            skew_ms: 200,
            freshness_ns: 4 * SECOND,
            stay_ns: None,
            ..plan
        }
    }

    /// The share of calls that have waited, in percent, and the commands for each call.
    fn run(self) -> (f64, f64) {
        let outcome = run_with(self.plan(), false, |_| {});
        assert_eq!(outcome.failure, None, "{self:?}");
        let count = |scene| outcome.figures.counts.of(scene) as f64;
        let calls = count(Scene::Paced);
        assert!(calls > 1_000.0, "{self:?}");
        let waits = 100.0 * count(Scene::PacedWaited) / calls;
        (waits, outcome.figures.commands as f64 / calls)
    }
}

impl World {
    pub fn begin_fleet(&mut self, plan: FleetPlan) {
        self.counted_from_ns = self.true_ns + WARM_NS;
        for index in 0..self.plan.keys.len() {
            let pause_ns = self.rng.below(plan.gap_ns);
            self.later(pause_ns, Event::FleetCall { plan, index });
        }
        let recovered_ns = if plan.command_ns > 0 { MINUTE_NS } else { 0 };
        self.later(WARM_NS + plan.counted_ns + recovered_ns, Event::Done);
    }

    pub fn fleet_call(&mut self, plan: FleetPlan, index: usize) {
        let pause_ns = plan.gap_ns / 2 + self.rng.below(plan.gap_ns);
        self.later(pause_ns, Event::FleetCall { plan, index });
        let host = if plan.has_affinity {
            index % self.hosts.len()
        } else {
            self.rng.below(plan.nodes) as usize
        };
        self.note_if_counted(Scene::Paced);
        self.call_arrives(host, None, vec![(index, 1)], None);
    }

    fn counted_fleet(&self, after_ns: u64) -> Option<FleetPlan> {
        let since_ns = self.true_ns.checked_sub(self.counted_from_ns)?;
        let is_counted = |plan: &FleetPlan| since_ns < plan.counted_ns + after_ns;
        self.plan.fleet.filter(is_counted)
    }

    pub fn note_if_counted(&self, scene: Scene) {
        if self.counted_fleet(0).is_some() {
            self.note(scene);
        }
    }

    /// Counts the commands that a leader writes. Returns how much longer they make the write.
    pub fn fleet_writes(&mut self, host: usize, persist: &Persist) -> u64 {
        let Some(plan) = self.counted_fleet(0) else {
            return 0;
        };
        let entries = persist.entries.iter();
        let batches = entries.filter_map(|entry| codec::decode_batch(&entry.data).ok());
        let commands: u64 = batches.map(|batch| batch.commands.len() as u64).sum();
        if self.leading_host() == Some(host) {
            self.counted_commands += commands;
        }
        // What is still to be written when the voters recover takes no longer than usual.
        let begins_ns = self.true_ns.max(self.hosts[host].disk.busy_until_ns);
        let slow_ns = (self.counted_from_ns + plan.counted_ns).saturating_sub(begins_ns);
        slow_ns.min(plan.command_ns * commands)
    }

    pub fn fleet_refused(&mut self, index: usize, denial: Option<QuotaDenial>) {
        if self.plan.fleet.is_some_and(|plan| plan.gap_ns < SECOND) {
            // These agents are far above their limit.
            return;
        }
        let is_slow = self
            .counted_fleet(RECOVERY_NS)
            .is_some_and(|plan| plan.command_ns > 0);
        let blames_limit = matches!(denial, Some(QuotaDenial::Limit { .. }));
        if !is_slow || blames_limit {
            self.fail(NOBODY_IS_DENIED, format!("key {index}: {denial:?}"));
        }
    }
}

#[test]
fn few_calls_wait_in_a_fleet_of_any_size() {
    const HALF: u64 = 4_000 * MS;
    const FOUR_FIFTHS: u64 = 2_500 * MS;
    // Nodes, whether the limit rolls, affinity, the pause, and the most calls that wait, in percent.
    let rows = [
        (3, false, false, HALF, 1.0),
        (3, false, false, FOUR_FIFTHS, 3.4),
        (3, true, false, HALF, 1.0),
        (3, true, false, FOUR_FIFTHS, 8.8),
        (5, false, false, HALF, 1.0),
        (8, false, false, HALF, 2.0),
        (12, false, false, HALF, 5.0),
        (8, true, false, HALF, 2.0),
        (8, false, true, HALF, 4.0),
        (8, true, true, HALF, 4.0),
        (24, false, true, HALF, 4.0),
        (24, true, true, HALF, 4.0),
        (24, false, false, HALF, 90.0),
        (24, true, false, HALF, 75.0),
    ];
    let mut missed = Vec::new();
    for (nodes, is_rolling, has_affinity, gap_ns, waits_max) in rows {
        let plan = FleetPlan {
            is_rolling,
            has_affinity,
            gap_ns,
            ..FleetPlan::of(nodes)
        };
        let (waits, commands) = plan.run();
        let row = format!("{waits:5.1} % wait, {commands:.2} commands for each call: {plan:?}");
        println!("{row}");
        // Thirty units cannot lie ready on 24 nodes, so this shows that waits are counted.
        assert!(nodes < 24 || has_affinity || waits > 0.0, "{row}");
        if waits > waits_max || commands > 2.2 {
            missed.push(row);
        }
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

#[test]
fn a_caller_that_never_stops_gets_nearly_all_of_a_rolling_limit_through_one_node() {
    for nodes in [3, 8] {
        let plan = FleetPlan {
            agents: nodes.into(),
            is_rolling: true,
            has_affinity: true,
            gap_ns: 300 * MS,
            counted_ns: 7 * MINUTE_NS,
            ..FleetPlan::of(nodes)
        };
        let outcome = run_with(plan.plan(), false, |_| {});
        assert_eq!(outcome.failure, None, "{plan:?}");
        let allowed = nodes * 30 * (WARM_NS + plan.counted_ns) / MINUTE_NS;
        let admitted = outcome.figures.counts.of(Scene::Admitted);
        println!("{admitted} of {allowed} on {nodes} nodes");
        assert!(admitted * 100 >= allowed * 93, "{admitted} of {allowed}");
    }
}

#[test]
fn a_slow_leader_gets_no_more_work_for_each_call_and_the_fleet_recovers_with_it() {
    let mut flooded = Vec::new();
    for is_rolling in [false, true] {
        let healthy = FleetPlan {
            agents: 100,
            is_rolling,
            counted_ns: MINUTE_NS,
            ..FleetPlan::of(24)
        };
        let (_, usual) = healthy.run();
        for command_ns in [20 * MS, 50 * MS, 200 * MS] {
            let (_, commands) = FleetPlan {
                command_ns,
                ..healthy
            }
            .run();
            let row = format!("{commands:.2} commands for each call, not {usual:.2}: {command_ns}");
            println!("{row}");
            // The two runs have different calls, which alone changes the figure by a few percent.
            if commands > 1.05 * usual {
                flooded.push(row);
            }
        }
    }
    assert!(flooded.is_empty(), "{}", flooded.join("\n"));
}
