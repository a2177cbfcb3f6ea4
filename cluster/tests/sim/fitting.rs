//! Runs of a healthy fleet in which agents drive a whole policy to its limits again and again, with
//! bursts of parallel calls, pauses, and slow calls that are refunded. In some of them nodes restart
//! in order. Every denial is judged by the limit that has caused it: the call must not fit, even if
//! each earlier call counts for as long as the guarantee allows.
//!
//! Beside them, each rolling limit of ten seconds or more has a steady agent, who uses nine tenths
//! of it and is never denied.

use super::{
    accounts::Taken,
    clock::{MS, SECOND},
    event::Event,
    plan::Plan,
    policy::{self, KeyPlan, LimitPlan, Mode, pick},
    scenes::Scene,
    world::World,
};
use cluster::rng::Rng;
use proto_ledger::limit::{CounterKey, lease::QuotaDenial};

pub const FITS_THE_SPAN: &str = "a call that fits into the span is admitted";
pub const NINE_TENTHS: &str = "an agent within nine tenths of a limit is not denied";
pub const NOTHING_IS_LOST: &str = "nothing is called lost unless a node has died";

/// Within this time a message has reached the ledger, and its effect the other nodes.
const NEWS_NS: u64 = 100 * MS;
/// A run lasts this many of its longest windows.
const WINDOWS: u64 = 6;
/// Within this time a node has restarted, and its successor has been elected if it was the leader.
const RESTART_NS: u64 = 5 * SECOND;
/// The keys of steady agents begin here.
const STEADY_KEY: u128 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FittingPlan {
    Undisturbed,
    /// Nodes stop in order and start again, one at a time.
    WithRestarts,
}

/// Units that a call has taken of one counter.
struct Counted {
    /// The host, the run of its process, and the number of the call there.
    call: (usize, u32, u64),
    index: usize,
    amount: u64,
    /// The window in which they were taken, and until when they may count, true time.
    window: u64,
    until_ns: u64,
}

/// The calls of a run that may count.
#[derive(Default)]
pub struct Fitting {
    counted: Vec<Counted>,
    /// The server fails, so calls are slow and are refunded.
    pub is_failing: bool,
    /// Until when a node is restarting, true time.
    restarting_until_ns: u64,
}

impl Plan {
    pub fn fitting(self, rng: &mut Rng) -> Self {
        let (mut limits, mut keys) = policy::draw(rng, &[6_000, 10_000, 12_000], 5);
        for (limit, plan) in limits.iter_mut().enumerate() {
            // A refund beyond the bound would count, although the server has not executed its call.
            plan.refund_max = u64::MAX;
            if rng.below(2) == 0 {
                plan.max = pick(rng, &[6, 12, 30]);
                (plan.amount, plan.step) = (1, 1);
            }
            if has_steady_agent(plan) {
                let key = CounterKey(STEADY_KEY + limit as u128);
                keys.push(KeyPlan { key, limit });
            }
        }
        let (undisturbed, restarts) = (FittingPlan::Undisturbed, FittingPlan::WithRestarts);
        Self {
            limits,
            keys,
            fitting: Some(pick(rng, &[undisturbed, undisturbed, restarts])),
            ..self.healthy(pick(rng, &[3, 3, 3, 3, 3, 4, 4, 5, 5, 8, 8, 24]))
        }
    }
}

fn has_steady_agent(limit: &LimitPlan) -> bool {
    let is_plain = limit.mode != Mode::Absent && limit.keys_max.is_none();
    limit.is_rolling && limit.window_ms >= 10_000 && is_plain && steady_calls(limit).0 > 0
}

/// How many calls a steady agent makes in a span, and the amount of each.
fn steady_calls(limit: &LimitPlan) -> (u64, u64) {
    let amount = (limit.max / limit.step / 30).max(1) * limit.step;
    (limit.max / amount * 9 / 10, amount)
}

impl World {
    fn is_steady(&self, index: usize) -> bool {
        self.plan.keys[index].key.0 >= STEADY_KEY
    }

    fn longest_window_ns(&self) -> u64 {
        let lengths = self.plan.limits.iter().map(|limit| limit.window_ms);
        lengths.max().unwrap_or(0) * MS
    }

    pub fn begin_fitting(&mut self) {
        self.later(0, Event::Burst);
        for index in 0..self.plan.keys.len() {
            if self.is_steady(index) {
                let pause_ns = self.rng.below(self.longest_window_ns());
                self.later(pause_ns, Event::SteadyCall { index });
            }
        }
        self.later(WINDOWS * self.longest_window_ns(), Event::Done);
    }

    /// Parallel calls arrive, mostly at one of two nodes. All of them charge the same counters.
    pub fn burst(&mut self) {
        let pause_ns = SECOND + self.rng.below(self.longest_window_ns() / 2);
        self.later(pause_ns, Event::Burst);
        let may_restart = self.plan.fitting == Some(FittingPlan::WithRestarts)
            && self.true_ns > self.fitting.restarting_until_ns;
        if may_restart && self.rng.below(3) == 0 {
            self.fitting.restarting_until_ns = self.true_ns + RESTART_NS;
            let host = self.rng.below(3) as usize;
            self.note(Scene::RestartedInUse);
            return self.begin_stop(host);
        }
        self.fitting.is_failing = self.rng.below(3) == 0;
        let hosts = pick(&mut self.rng, &[2, 2, self.hosts.len() as u64]);
        let bursting: Vec<usize> = (0..self.plan.keys.len())
            .filter(|index| !self.is_steady(*index))
            .collect();
        let counters = self.draw_counters(bursting);
        let first = self.plan.limit_of(counters[0]);
        for _ in 0..1 + self.rng.below((first.max / first.amount).clamp(1, 30)) {
            let host = self.rng.below(hosts) as usize;
            let charges = counters.iter().map(|index| {
                let limit = self.plan.limit_of(*index);
                let steps = self.rng.below(limit.amount / limit.step);
                (*index, (1 + steps) * limit.step)
            });
            let charges = charges.collect();
            self.call_arrives(host, None, charges, None);
        }
    }

    pub fn steady_call(&mut self, index: usize) {
        let limit = self.plan.limit_of(index);
        let (calls, amount) = steady_calls(&limit);
        self.later(limit.window_ms * MS / calls, Event::SteadyCall { index });
        let host = self.rng.below(self.hosts.len() as u64) as usize;
        self.note(Scene::SteadyCall);
        self.call_arrives(host, None, vec![(index, amount)], None);
    }

    pub fn fitting_took(&mut self, (host, id): (usize, u64), taken: &Taken) {
        let span_ns = self.plan.limit_of(taken.index).window_ms * MS;
        self.fitting.counted.push(Counted {
            call: (host, self.hosts[host].run, id),
            index: taken.index,
            amount: taken.amount,
            window: taken.window,
            until_ns: self.true_ns + span_ns + span_ns / 20 + NEWS_NS,
        });
    }

    /// How long the server takes for a call.
    pub fn fitting_work_ns(&mut self) -> u64 {
        if self.fitting.is_failing {
            self.rng.below(SECOND)
        } else {
            MS
        }
    }

    /// No server has executed this call. It does not matter whether the node has refunded it.
    pub fn fitting_undone(&mut self, host: usize, id: u64) {
        let call = (host, self.hosts[host].run, id);
        for counted in &mut self.fitting.counted {
            if counted.call == call {
                counted.until_ns = counted.until_ns.min(self.true_ns + NEWS_NS);
            }
        }
    }

    /// A limit has no room for a charge of a call that arrived at this time.
    pub fn fitting_denied(&mut self, charge: (usize, u64), denial: QuotaDenial, arrived_ns: u64) {
        let (index, amount) = charge;
        let limit = self.plan.limit_of(index);
        let counting = self.counting(index, arrived_ns);
        // A call that is being decided may have its units already.
        let undecided: u64 = (self.hosts.iter().flat_map(|host| &host.process))
            .map(|process| process.gateway.calls.waiting_units(index))
            .sum();
        let how = format!(
            "key {index}: {denial:?} for {amount} after {counting} of {}, beside {undecided}",
            limit.max
        );
        match denial {
            QuotaDenial::Limit { lost: 1.., .. } => self.fail(NOTHING_IS_LOST, how),
            QuotaDenial::Keys { .. } if limit.keys_max.is_some() => {}
            // The call was told to try again in a second, while the leader changes.
            QuotaDenial::Held | QuotaDenial::Unreachable
                if arrived_ns < self.fitting.restarting_until_ns => {}
            _ if self.is_steady(index) => self.fail(NINE_TENTHS, how),
            _ if counting + undecided + amount <= limit.max => self.fail(FITS_THE_SPAN, how),
            _ => self.note(Scene::DeniedInFullSpan),
        }
    }

    /// The units of a counter that may have counted since this time.
    fn counting(&self, index: usize, since_ns: u64) -> u64 {
        let limit = self.plan.limit_of(index);
        let waited_ms = (self.true_ns - since_ns + NEWS_NS) / MS;
        let first_window = limit.window().id(self.ledger_ms() - waited_ms);
        let counted = self.fitting.counted.iter();
        counted
            .filter(|counted| counted.index == index && counted.until_ns > since_ns)
            .filter(|counted| limit.is_rolling || counted.window >= first_window)
            .map(|counted| counted.amount)
            .sum()
    }
}
