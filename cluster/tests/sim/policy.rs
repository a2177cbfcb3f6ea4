//! The policy of a run: its limits and their counters, and the changes that operators make to it.
//!
//! A node keeps state for each limit and for each length of window, so a mistake can hide in any
//! combination of limits. Every property is therefore drawn for each limit on its own, and half of
//! the further limits repeat the length of an earlier one.

use cluster::rng::Rng;
use proto_ledger::limit::{
    CounterKey, Identity, Window,
    amount::MICRO,
    lease::Subject,
    ledger::{Definition, Group},
};

const WEEK_MS: u64 = 7 * 86_400_000;
/// A fixed window of this length stands for a calendar month.
const MONTH_MS: u64 = 31 * 86_400_000;
/// A window that is too long for allowances, and whose end a run often sees.
pub const LONG_MS: u64 = 61_000;
/// Mostly short windows, because mistakes occur at their borders.
pub const ANY_WINDOW_MS: [u64; 16] = [
    1_000, 1_000, 1_000, 2_000, 2_000, 2_000, 2_000, 2_000, 3_000, 3_000, 3_000, 5_000, 10_000,
    LONG_MS, WEEK_MS, MONTH_MS,
];
/// Monday, 1 June 2026, when a week and a month begin.
pub const CALENDAR_BORDER_MS: u64 = 1_780_272_000_000;

/// What a policy does with a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Enforced,
    /// It is enforced, and a condition reads its count.
    Read,
    /// It counts, and denies nothing.
    Shadow,
    /// The policy does not have it. An operator who changes a window removes one limit and adds
    /// another.
    Absent,
}

/// The properties of a limit that can change while it keeps its counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    pub max: u64,
    pub mode: Mode,
}

#[derive(Clone, Copy, Debug)]
pub struct LimitPlan {
    pub identity: Identity,
    pub window_ms: u64,
    pub is_rolling: bool,
    /// The `max` and the mode at the start of the run.
    pub max: u64,
    pub mode: Mode,
    /// Largest amount of a usual call.
    pub amount: u64,
    /// Every amount is a multiple of this. Sums of money are counted in millionths.
    pub step: u64,
    /// The limit has a `key`, of which a window may have this many values.
    pub keys_max: Option<u32>,
    /// Most units that a node refunds in a window.
    pub refund_max: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct KeyPlan {
    pub key: CounterKey,
    /// Index of its limit.
    pub limit: usize,
}

pub fn pick<T: Copy>(rng: &mut Rng, from: &[T]) -> T {
    from[rng.below(from.len() as u64) as usize]
}

/// Draws one to four limits and their counters. Calls at this rate want about twice their quota.
pub fn draw(rng: &mut Rng, windows_ms: &[u64], calls_per_s: u64) -> (Vec<LimitPlan>, Vec<KeyPlan>) {
    let mut limits: Vec<LimitPlan> = Vec::new();
    let mut keys = Vec::new();
    let count = pick(rng, &[1, 2, 2, 2, 3, 3, 4]);
    for limit in 0..count {
        let window_ms = if limit > 0 && rng.below(2) == 0 {
            pick(rng, &limits).window_ms
        } else {
            pick(rng, windows_ms)
        };
        let counters = pick(rng, &[1, 1, 1, 2, 3]);
        keys.extend((0..counters).map(|key| KeyPlan {
            key: CounterKey(u128::from(1_000 * (limit + 1) + key)),
            limit: limit as usize,
        }));
        let (max, step) = draw_max(rng);
        let calls = calls_per_s * window_ms.min(LONG_MS) / 1_000 / counters;
        limits.push(LimitPlan {
            identity: Identity(100 + u128::from(limit)),
            window_ms,
            is_rolling: window_ms != MONTH_MS && rng.below(2) == 0,
            max,
            mode: draw_mode(rng, limit > 0),
            amount: (max / step * 4 / calls.max(1)).max(1) * step,
            step,
            keys_max: (rng.below(6) == 0).then(|| 1 + rng.below(counters) as u32),
            refund_max: pick(rng, &[u64::MAX, u64::MAX, max, max / 4]),
        });
    }
    (limits, keys)
}

/// A `max`, and the step of amounts: calls, whole sums of money, or fractions of those.
fn draw_max(rng: &mut Rng) -> (u64, u64) {
    let count = pick(rng, &[1, 7, 30, 30, 30, 100, 1_000]);
    match rng.below(8) {
        0 => (1 << 42, 1),
        1 => (count * MICRO, MICRO),
        2 => (count * MICRO, MICRO / 100),
        _ => (count, 1),
    }
}

fn draw_mode(rng: &mut Rng, may_be_absent: bool) -> Mode {
    match rng.below(12) {
        0 => Mode::Read,
        1 => Mode::Shadow,
        2 if may_be_absent => Mode::Absent,
        _ => Mode::Enforced,
    }
}

impl LimitPlan {
    /// A fixed limit on calls that has no further property.
    pub fn plain(window_ms: u64, max: u64) -> Self {
        Self {
            identity: Identity(100),
            window_ms,
            is_rolling: false,
            max,
            mode: Mode::Enforced,
            amount: 1,
            step: 1,
            keys_max: None,
            refund_max: u64::MAX,
        }
    }

    pub fn window(&self) -> Window {
        match (self.is_rolling, self.window_ms) {
            (true, ms) => Window::Rolling(ms),
            (false, WEEK_MS) => Window::Week,
            (false, MONTH_MS) => Window::Month,
            (false, ms) => Window::Duration(ms),
        }
    }

    pub fn first_terms(&self) -> Terms {
        Terms {
            max: self.max,
            mode: self.mode,
        }
    }

    /// The terms after an operator's change. Small changes of `max` are the most telling, because
    /// the larger value bounds the window of the change.
    pub fn changed_terms(&self, rng: &mut Rng) -> Terms {
        let max = match rng.below(8) {
            0 => self.max,
            1 => self.max * 2,
            2 => self.max.div_ceil(2),
            3 => 1 + rng.below(self.max),
            4 | 5 => self.max.saturating_sub(self.step).max(1),
            _ => self.max + self.step,
        };
        let mode = draw_mode(rng, true);
        Terms { max, mode }
    }

    /// The amount of a call: mostly a usual one, and sometimes a large part of `max`.
    pub fn draw_amount(&self, rng: &mut Rng) -> u64 {
        let steps = match rng.below(20) {
            0 => rng.below(self.max / self.step),
            1..6 => 0,
            _ => rng.below(2 * self.amount / self.step - 1),
        };
        (1 + steps) * self.step
    }

    pub fn takes_allowances(&self, terms: Terms) -> bool {
        self.window().is_short() && self.keys_max.is_none() && terms.mode == Mode::Enforced
    }

    /// What a node tells the ledger. Only the ledger knows what has left a rolling span, so that
    /// keeps its `max` in shadow mode.
    pub fn definition(&self, terms: Terms) -> Option<Definition> {
        let max = match terms.mode {
            Mode::Absent => return None,
            Mode::Shadow if !self.is_rolling => u64::MAX,
            Mode::Enforced | Mode::Read | Mode::Shadow => terms.max,
        };
        Some(Definition {
            identity: self.identity,
            window: self.window(),
            max,
        })
    }

    /// What the holder of a counter leases from, on a node that has these terms.
    pub fn subject(&self, key: CounterKey, terms: Terms) -> Subject {
        Subject {
            identity: self.identity,
            key,
            window: self.window(),
            group: self.keys_max.map(|keys_max| Group {
                key: CounterKey(self.identity.0),
                keys_max,
            }),
            max: terms.max,
            is_read: matches!(terms.mode, Mode::Read | Mode::Shadow),
        }
    }
}
