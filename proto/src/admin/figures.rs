//! What all nodes have done lately, for charts.

use super::Unheard;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GetFigures {
    /// How far back, at most 24 hours. None: as far as there are figures, from a minute to an hour.
    pub seconds: Option<u32>,
    /// Asks no other node.
    pub local: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Figures {
    /// The length of each point.
    pub step_s: u32,
    /// About 60, oldest first, without gaps.
    pub points: Vec<Point>,
    /// All points as one.
    pub total: Point,
    /// The second of the oldest figures that there are, since 1970.
    #[serde(default)]
    pub oldest_s: Option<u64>,
    /// Callers whose last calls of a tool have all failed, the longest run first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing: Vec<CallerCalls>,
    /// Calls that wait for room in a limit now, the longest wait first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delayed: Vec<CallerCalls>,
    pub unheard: Vec<Unheard>,
}

/// Some calls of one tool by one caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallerCalls {
    pub grant: String,
    /// The subject, if the caller is a person.
    pub person: Option<String>,
    pub server: String,
    pub tool: String,
    pub calls: u64,
    /// About when the first of them arrived, milliseconds since 1970.
    pub since_ms: u64,
}

impl CallerCalls {
    pub fn names(&self) -> [&str; 4] {
        let person = self.person.as_deref().unwrap_or_default();
        [&self.grant, person, &self.server, &self.tool]
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetStreaks {
    /// At most 100 hashes of a caller and a tool, with commas between them.
    pub callers: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Streaks {
    /// In the order of the request.
    pub streaks: Vec<Streak>,
}

/// The calls of one tool by one caller that have failed since the last success. Times are those
/// of the calls' ends, in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Streak {
    /// 0 if no success is known.
    pub success_ms: u64,
    /// The oldest first.
    pub failures: Vec<FailedCalls>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedCalls {
    /// The time of the first of them.
    pub unix_ms: u64,
    pub calls: u64,
}

impl Streak {
    /// Only the latest failures keep their own times. Older ones all take the time of the first,
    /// so a success on another node can make a long streak too short, but never too long.
    const TIMES_MAX: usize = 32;

    #[inline]
    pub fn succeed(&mut self, unix_ms: u64) {
        self.success_ms = self.success_ms.max(unix_ms);
        self.failures.clear();
    }

    pub fn fail(&mut self, failed: FailedCalls) {
        let failures = &mut self.failures;
        let place = failures.partition_point(|known| known.unix_ms <= failed.unix_ms);
        failures.insert(place, failed);
        if failures.len() > Self::TIMES_MAX {
            let second = failures.remove(1);
            failures[0].calls = failures[0].calls.saturating_add(second.calls);
        }
    }

    /// Adds the calls of another thread or node. Within one millisecond, those count as later.
    pub fn merge(&mut self, other: &Self) {
        self.failures
            .retain(|failed| failed.unix_ms > other.success_ms);
        for failed in &other.failures {
            if failed.unix_ms >= self.success_ms {
                self.fail(*failed);
            }
        }
        self.success_ms = self.success_ms.max(other.success_ms);
    }

    pub fn calls(&self) -> u64 {
        let counts = self.failures.iter().map(|failed| failed.calls);
        counts.fold(0, u64::saturating_add)
    }

    pub fn since_ms(&self) -> u64 {
        self.failures.first().map_or(0, |first| first.unix_ms)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Point {
    /// Its beginning, seconds since 1970.
    pub unix_s: u64,
    /// Calls of tools, whatever became of them, and other requests that were denied or failed.
    pub calls: u64,
    /// Denials by their code.
    pub denied: BTreeMap<String, u64>,
    /// Requests that a server failed.
    pub errors: u64,
    /// Calls that a server answered with an error.
    #[serde(default)]
    pub tool_errors: u64,
    /// Of calls of tools that were forwarded; none: there was none.
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
    /// With `local`, for adding up nodes: calls in each bucket of `tollgate_request_seconds`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub latency: Vec<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_streaks_of_three_nodes_add_up_to_the_failures_since_the_last_success() {
        for seed in 0..500 {
            let mut random = seed;
            let mut nodes = <[Streak; 3]>::default();
            let mut expected = 0;
            for unix_ms in 1..200 {
                let node = &mut nodes[(proto_ledger::rng::next(&mut random) % 3) as usize];
                if proto_ledger::rng::next(&mut random).is_multiple_of(60) {
                    node.succeed(unix_ms);
                    expected = 0;
                } else {
                    node.fail(FailedCalls { unix_ms, calls: 1 });
                    expected += 1;
                }
            }
            let mut all = Streak::default();
            nodes.iter().for_each(|node| all.merge(node));
            let least = expected.min(Streak::TIMES_MAX as u64 - 1);
            assert!((least..=expected).contains(&all.calls()), "seed {seed}");
            assert!(all.failures.len() <= Streak::TIMES_MAX);
        }
    }
}
