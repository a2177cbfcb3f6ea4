//! What a seed determines: the size of the cluster, the limits, and the kinds and rates of disturbances.

use super::{
    clock::{MS, SECOND},
    failing::FailingPlan,
    fitting::FittingPlan,
    fleet::FleetPlan,
    net::Weather,
    paced::{self, Incident},
    policy::{self, KeyPlan, LimitPlan, Mode, Terms, pick},
};
use cluster::{clock::MARK_INTERVAL_MS, rng::Rng};
use proto_ledger::limit::{CounterKey, lease::Subject, ledger::Bounds};
use std::ops::Range;

/// Disturbances and operators' actions. Each seed uses only some of them, because rare faults would otherwise be hidden
/// by frequent ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disturbance {
    /// Both directions between two groups of hosts.
    Partition,
    OneWay,
    /// A link that fails and recovers repeatedly.
    Flap,
    /// The process ends and starts again soon.
    Kill,
    /// The machine restarts too: unsynced writes are lost.
    PowerLoss,
    /// A clean restart: leadership is transferred and all quota returned.
    Restart,
    /// The process is suspended.
    Pause,
    /// A wall clock jumps.
    ClockJump,
    /// A disk is slow.
    SlowDisk,
    /// A limit's `max` or mode changes, or it is added or removed, on all nodes or on one after the other.
    Redefine,
    Operate,
    /// A grant is created or revoked.
    Control,
    /// A voter joins, is removed or replaced.
    Members,
    /// The rules' version is raised.
    Rules,
    /// A gateway returns more quota than it was granted.
    Forge,
    /// A voter restarts at another address, which the others learn late.
    Move,
    /// A lease client ends for good and is removed, and another one joins.
    Scale,
}

const DEEDS: [Disturbance; 17] = [
    Disturbance::Partition,
    Disturbance::OneWay,
    Disturbance::Flap,
    Disturbance::Kill,
    Disturbance::PowerLoss,
    Disturbance::Restart,
    Disturbance::Pause,
    Disturbance::ClockJump,
    Disturbance::SlowDisk,
    Disturbance::Redefine,
    Disturbance::Operate,
    Disturbance::Control,
    Disturbance::Members,
    Disturbance::Rules,
    Disturbance::Forge,
    Disturbance::Move,
    Disturbance::Scale,
];

/// A run that starts this much later sees the end of no hour and of no day.
const WITHIN_HOUR_MS: u64 = 120_000;

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub voters: u64,
    pub clients: u64,
    pub limits: Vec<LimitPlan>,
    pub keys: Vec<KeyPlan>,
    pub disturbances: Vec<Disturbance>,
    /// Mean interval between disturbances.
    pub disturbance_every_ns: u64,
    pub weather: Weather,
    /// How long there are disturbances.
    pub chaos_ns: u64,
    /// Calls per second and node.
    pub calls_per_s: u64,
    /// The callers of each counter keep to one node for this long, and then move to another.
    /// Otherwise they call all nodes.
    pub stay_ns: Option<u64>,
    /// True time 0, milliseconds since 1970.
    pub start_ms: u64,
    /// Greatest error of a wall clock, except for clocks that jump.
    pub skew_ms: i64,
    pub freshness_ns: u64,
    pub snapshot_after_bytes: u64,
    /// Admitted calls that are refunded, parts per thousand.
    pub refunds: u64,
    pub tick_ms: u64,
    /// A message to or from a lease client takes this much longer.
    pub far_ns: u64,
    /// Nothing fails, and calls come one after the other.
    pub is_calm: bool,
    /// Callers pause between their calls, and this is the only thing that fails.
    pub incident: Option<Incident>,
    /// Disks are very slow or hang, and nothing else fails.
    pub failing: Option<FailingPlan>,
    /// Agents stay below their limit on any number of nodes, and their waits are counted.
    pub fleet: Option<FleetPlan>,
    /// Nothing fails, and each denial is judged.
    pub fitting: Option<FittingPlan>,
    /// [`Disturbance::SlowDisk`] makes a sync take seconds.
    pub has_long_syncs: bool,
    /// No call arrives during this part of the disturbances.
    pub lull_ns: Range<u64>,
    /// No call arrives for this long once the cluster has healed.
    pub sleep_ns: u64,
}

impl Plan {
    /// Derives the plan from its seed.
    pub fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let voters = pick(&mut rng, &[1, 3, 3, 3, 3, 3, 5]);
        let clients = match voters {
            1 => 1 + rng.below(3),
            _ => rng.below(3),
        };
        let calls_per_s = 4 + rng.below(10);
        let all_calls_per_s = (voters + clients) * calls_per_s;
        let (limits, keys) = policy::draw(&mut rng, &policy::ANY_WINDOW_MS, all_calls_per_s);
        // Two or three kinds of disturbances are more common than all of them.
        let density = pick(&mut rng, &[150, 150, 300, 500]);
        let mut disturbances: Vec<Disturbance> = DEEDS
            .into_iter()
            .filter(|_| rng.below(1_000) < density)
            .collect();
        if rng.below(20) == 0 {
            disturbances.clear();
        }
        let weather = match rng.below(3) {
            0 => Weather {
                delay_us: 500,
                ..Weather::default()
            },
            1 => Weather {
                loss: rng.below(20),
                repeat: rng.below(20),
                slow: 20,
                delay_us: 5_000,
                slow_ms: 100,
            },
            _ => Weather {
                loss: rng.below(100),
                repeat: rng.below(100),
                slow: rng.below(200),
                delay_us: 20_000,
                slow_ms: 50 + rng.below(1_500),
            },
        };
        let long = if disturbances.contains(&Disturbance::Pause) {
            15
        } else {
            0
        };
        let plan = Self {
            seed,
            voters,
            clients,
            limits,
            keys,
            disturbances,
            disturbance_every_ns: (100 + rng.below(2_000)) * MS,
            weather,
            chaos_ns: (6 + rng.below(8 + long)) * SECOND,
            calls_per_s,
            stay_ns: (rng.below(3) == 0).then(|| (500 + rng.below(3_000)) * MS),
            start_ms: policy::CALENDAR_BORDER_MS
                - pick(&mut rng, &[0, 0, 30_000])
                - rng.below(15_000),
            skew_ms: pick(&mut rng, &[0, 20, 200]),
            freshness_ns: (1 + rng.below(5)) * SECOND,
            snapshot_after_bytes: pick(&mut rng, &[1 << 10, 8 << 10, 64 << 10]),
            refunds: pick(&mut rng, &[0, 50, 300]),
            tick_ms: pick(&mut rng, &[100, 150, 250]),
            far_ns: pick(&mut rng, &[0, 0, 10, 100]) * MS,
            is_calm: false,
            incident: None,
            failing: None,
            fleet: None,
            fitting: None,
            has_long_syncs: seed.is_multiple_of(20),

            lull_ns: 0..0,
            sleep_ns: 0,
        };
        match seed % 10 {
            7 if seed % 50 == 47 => plan.failing(&mut rng),
            9 if seed % 50 == 49 => plan.fitting(&mut rng),
            1 if seed % 50 == 21 => plan.fitting(&mut rng),
            9 => plan.calm(&mut rng),
            7 => plan.paced(&mut rng),
            3 | 6 => plan.idle(&mut rng),
            2 | 8 => plan.changing(&mut rng),
            _ => plan,
        }
    }

    /// Three voters and as many lease clients as make this many nodes. Nothing disturbs them.
    pub fn healthy(self, nodes: u64) -> Self {
        Self {
            voters: 3,
            clients: nodes - 3,
            disturbances: Vec::new(),
            chaos_ns: 0,
            refunds: 0,
            tick_ms: 100,
            far_ns: 0,
            snapshot_after_bytes: 1 << 20,
            ..self
        }
    }

    /// The same cluster, whose policy changes while it runs. In half of these runs nothing else
    /// happens, and callers move between nodes that they have not used yet.
    fn changing(mut self, rng: &mut Rng) -> Self {
        if rng.below(2) == 0 {
            self.disturbances.clear();
            self.stay_ns = Some((500 + rng.below(2_000)) * MS);
        }
        self.need(&[Disturbance::Redefine]);
        self
    }

    /// The same cluster with two phases without calls. A few sleep until the leader must write the time.
    fn idle(self, rng: &mut Rng) -> Self {
        let from_ns = rng.below(self.chaos_ns - 2 * SECOND);
        let length_ns = (4 + rng.below(16)) * SECOND;
        let long_ns = match rng.below(40) {
            0 => MARK_INTERVAL_MS * MS,
            _ => 0,
        };
        Self {
            chaos_ns: self.chaos_ns + length_ns,
            lull_ns: from_ns..from_ns + length_ns,
            sleep_ns: long_ns + (8 + rng.below(16)) * SECOND,
            ..self
        }
    }

    /// The same cluster without failures, and with one limit whose window outlasts the run.
    fn calm(mut self, rng: &mut Rng) -> Self {
        self.keys.truncate(1);
        // Of a larger limit, nodes keep a part after the smallest calls.
        let scale = 1 + 99 * rng.below(2);
        let limit = LimitPlan {
            amount: scale * (2 + rng.below(8)),
            mode: if rng.below(6) == 0 {
                Mode::Read
            } else {
                Mode::Enforced
            },
            ..LimitPlan::plain(3_600_000, scale * (10 + rng.below(50)))
        };
        Self {
            limits: vec![limit],
            disturbances: Vec::new(),
            chaos_ns: 0,
            is_calm: true,
            start_ms: self.start_ms + WITHIN_HOUR_MS,
            ..self
        }
    }

    /// A cluster that can lose its leader, with the product's time for an election, and one limit
    /// of which each caller uses a part.
    fn paced(self, rng: &mut Rng) -> Self {
        let (window_ms, maxima) = match rng.below(3) {
            0 => (86_400_000, [40, 1_000, 20_000]),
            _ => (paced::WINDOW_MS, [30, 30, 200]),
        };
        let limit = LimitPlan::plain(window_ms, pick(rng, &maxima));
        let key = |key: u128| KeyPlan {
            key: CounterKey(1_000 + key),
            limit: 0,
        };
        Self {
            voters: self.voters.max(3),
            clients: self.clients.min(1),
            limits: vec![limit],
            keys: (0..8).map(key).collect(),
            disturbances: Vec::new(),
            chaos_ns: 0,
            refunds: 0,
            tick_ms: 100,
            far_ns: 0,
            start_ms: self.start_ms + WITHIN_HOUR_MS,
            incident: Some(Incident::ALL[rng.below(Incident::ALL.len() as u64) as usize]),
            ..self
        }
    }

    /// The cluster of a paced run, with a limit that no caller reaches.
    fn failing(self, rng: &mut Rng) -> Self {
        let failing = FailingPlan::new(rng);
        let paced = self.paced(rng);
        Self {
            limits: vec![LimitPlan::plain(86_400_000, 20_000)],
            incident: None,
            failing: Some(failing),
            ..paced
        }
    }

    /// Whether callers give up, and many things fail at once.
    pub fn is_stormy(&self) -> bool {
        let is_healthy = self.is_calm || self.fitting.is_some() || self.fleet.is_some();
        !is_healthy && self.incident.is_none() && self.failing.is_none()
    }

    /// The limit of the key with this index.
    pub fn limit_of(&self, index: usize) -> LimitPlan {
        self.limits[self.keys[index].limit]
    }

    /// What the holder of a key leases from, on a node that has these terms.
    pub fn subject(&self, index: usize, terms: &[Terms]) -> Subject {
        let KeyPlan { key, limit } = self.keys[index];
        self.limits[limit].subject(key, terms[limit])
    }

    /// Ensures that these disturbances occur.
    pub fn need(&mut self, disturbances: &[Disturbance]) {
        for disturbance in disturbances {
            if !self.disturbances.contains(disturbance) {
                self.disturbances.push(*disturbance);
            }
        }
    }
}

/// Bounds of the ledger. Leases are short, so that they expire during a run.
pub fn bounds() -> Bounds {
    Bounds {
        hold_ms: 2_000,
        ..Bounds::default()
    }
}
