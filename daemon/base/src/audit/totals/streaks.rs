//! Finds the callers whose calls of a tool keep failing on this node. It also keeps the time of
//! each caller's last success, which ends that caller's streaks on the other nodes.

use crate::hash;
use foldhash::HashMap;
use proto::admin::figures::{CallerCalls, Streak};

/// A streak is forgotten when it has not grown for this long.
const IDLE_MS: u64 = 600_000;
const STREAKS_MAX: usize = 10_000;
/// A success is kept for longer while there is room, since the streak that it has ended on another
/// node may still grow there.
const SUCCESS_KEPT_MS: u64 = 86_400_000;
const SUCCESSES_MAX: usize = 100_000;

/// Stands for a grant, a person, a server and a tool, alike on all nodes.
pub fn streak_id(names: [&str; 4]) -> u64 {
    let digest = hash::sha256(names.join("\0").as_bytes());
    u64::from_le_bytes(digest.first_chunk().copied().unwrap_or_default())
}

/// By [`streak_id`].
#[derive(Default)]
pub(super) struct Streaks {
    failing: HashMap<u64, ([String; 4], Streak)>,
    successes_ms: HashMap<u64, u64>,
}

impl Streaks {
    /// Takes one thread's calls since the last look.
    pub fn note(&mut self, names: [&str; 4], calls: &Streak) {
        let id = streak_id(names);
        let mut streak = self.of(id);
        streak.merge(calls);
        self.successes_ms.remove(&id);
        if streak.success_ms > 0 && self.successes_ms.len() < SUCCESSES_MAX {
            self.successes_ms.insert(id, streak.success_ms);
        }
        self.failing.remove(&id);
        if streak.calls() > 0 && self.failing.len() < STREAKS_MAX {
            self.failing.insert(id, (names.map(str::to_owned), streak));
        }
    }

    pub fn of(&self, id: u64) -> Streak {
        match self.failing.get(&id) {
            Some((_, streak)) => streak.clone(),
            None => Streak {
                success_ms: self.successes_ms.get(&id).copied().unwrap_or(0),
                failures: Vec::new(),
            },
        }
    }

    pub fn forget_old(&mut self, now_ms: u64) {
        self.failing.retain(|_, (_, streak)| {
            let last = streak.failures.last();
            last.is_some_and(|last| now_ms < last.unix_ms + IDLE_MS)
        });
        let is_full = self.successes_ms.len() >= SUCCESSES_MAX;
        let kept_ms = if is_full { IDLE_MS } else { SUCCESS_KEPT_MS };
        self.successes_ms
            .retain(|_, at_ms| now_ms < *at_ms + kept_ms);
    }

    pub fn all(&self) -> Vec<CallerCalls> {
        let calls = |(names, streak): &([String; 4], Streak)| {
            let [grant, person, server, tool] = names.clone();
            CallerCalls {
                grant,
                person: Some(person).filter(|own| !own.is_empty()),
                server,
                tool,
                calls: streak.calls(),
                since_ms: streak.since_ms(),
            }
        };
        self.failing.values().map(calls).collect()
    }
}
