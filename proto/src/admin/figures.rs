//! What all nodes have done lately, for charts.

use super::Unheard;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GetFigures {
    /// How far back, at most an hour. None: as far as there are figures, and at least a minute.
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
    pub unheard: Vec<Unheard>,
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
    /// Of calls of tools that were forwarded; none: there was none.
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
    /// With `local`, for adding up nodes: calls in each bucket of `tollgate_request_seconds`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub latency: Vec<u64>,
}
