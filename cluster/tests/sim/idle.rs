//! Phases without calls: one among the disturbances, and one when the cluster has healed. The leader may depart before the
//! second one ends, so the callers that must succeed then wake a new leader.

use super::{clock::SECOND, event::Event, scenes::Scene, world::World};
use cluster::{clock::MARK_INTERVAL_MS, machine::Machine};
use proto_ledger::{
    approval::{Query, State},
    command::Batch,
};

pub const NO_NEEDLESS_WRITE: &str = "an idle cluster writes only what is due";
pub const NOT_SHOWN: &str = "what has ended is not shown";
const TIME_WRITTEN: &str = "an idle cluster writes down its time";

/// How long after it is due an entry may be missing: the time is requested once a second, and written at most as often.
const LATE_MS: u64 = 3_000;

/// Where a run is, relative to the idle phase of its healed cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sleep {
    Before,
    During,
    After,
}

/// Why this state needs a batch without commands, if it does.
pub fn reason(machine: &Machine, index: u64, batch: &Batch, has_keys: bool) -> Option<Scene> {
    if batch.now_ms >= machine.now_ms() + MARK_INTERVAL_MS {
        return Some(Scene::TimeMarked);
    }
    // Of the windows that count as used up, reads show only the last end.
    let is_used_up = machine.ledger().used_up().is_some();
    // No read shows the count of a rolling limit's keys, which ends before their counters do.
    let keys_end = has_keys
        && machine
            .ledger()
            .next_end_ms()
            .is_some_and(|ms| ms <= batch.now_ms);
    (is_used_up || keys_end || differs_after(machine, index, batch)).then_some(Scene::EndWritten)
}

/// Whether a batch changes what reads show of counters and approvals.
fn differs_after(machine: &Machine, index: u64, batch: &Batch) -> bool {
    let shown = |machine: &Machine| {
        let approvals = machine.approvals();
        let read = |id| approvals.read(Query::One(id), machine.now_ms()).approvals;
        let all = approvals.entries().flat_map(|approval| read(approval.id));
        let states: Vec<State> = all.map(|approval| approval.state).collect();
        (machine.ledger().counters(), states)
    };
    let mut after = machine.clone();
    after.apply(index, batch).is_ok() && shown(&after) != shown(machine)
}

impl World {
    /// Whether no call arrives at present.
    pub fn is_idle(&self) -> bool {
        self.sleep == Sleep::During || self.plan.lull_ns.contains(&self.true_ns)
    }

    pub fn begin_sleep(&mut self) {
        self.sleep = Sleep::During;
        self.later(self.plan.sleep_ns, Event::Slept);
    }

    /// The state must be the one that an entry every second would have led to.
    pub fn slept(&mut self) {
        self.note(Scene::Slept);
        let oracle = self.check.oracle();
        let batch = Batch {
            now_ms: self.ledger_ms() - LATE_MS,
            rules_version: oracle.rules_version(),
            commands: Vec::new(),
        };
        let how = format!("the log has {} at {}", oracle.now_ms(), self.ledger_ms());
        if differs_after(oracle, oracle.index() + 1, &batch) {
            return self.fail(NOT_SHOWN, how);
        }
        if batch.now_ms > oracle.now_ms() + MARK_INTERVAL_MS {
            return self.fail(TIME_WRITTEN, how);
        }
        self.heal_until_ns = self.true_ns + SECOND;
        self.demand_service();
    }
}
