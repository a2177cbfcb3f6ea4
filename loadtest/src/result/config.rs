//! The settings of a run, as its result repeats them.

use serde::{Deserialize, Serialize};

/// The settings, with defaults filled in.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Config {
    pub mode: Mode,
    /// Most connections in all (of HTTP/2: each carries many requests).
    pub connections: usize,
    pub threads: usize,
    /// `1.1` or `2`.
    pub http: String,
    /// Whether connections are made anew for every request.
    pub churn: bool,
    /// Whether TLS is used, and whether certificates were believed unseen.
    pub tls: Tls,
    /// The protocol version, e.g. `2026-07-28`.
    pub protocol: String,
    /// How requests find a target: `round-robin` or `sticky`.
    pub balance: String,
    /// Grants that take turns; 0 = no `Authorization` was sent.
    pub grants: usize,
    /// What is called, with weights.
    pub mix: Vec<MixEntry>,
    /// The calls of each visit. With it, the counts, rates and latencies of rounds are those of
    /// whole visits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub visit_calls: Option<u32>,
    /// The shortest and the longest pause between two calls of a grant, in seconds. With it, the
    /// rate of the open loop is the mean that follows from the pauses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_s: Option<[f64; 2]>,
    /// Whether threads polled instead of sleeping.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub busy_poll: bool,
    pub listens: usize,
    /// After so many calls a session is ended, and another opened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_calls: Option<u64>,
    /// Seconds before measuring starts.
    pub warmup_s: f64,
    /// Seconds to measure, unless a count ends it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_s: Option<f64>,
    /// Requests to measure, unless the duration ends it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// A reply that takes longer counts as a timeout, ms.
    pub timeout_ms: u64,
    /// From which arguments and order are drawn.
    pub seed: u64,
    /// Whether replies were compared with the expected text.
    pub checked: bool,
}

impl Config {
    /// What the rounds count: `request` or `visit`.
    pub fn unit(&self) -> &'static str {
        self.visit_calls.map_or("request", |_| "visit")
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Mode {
    /// Each worker sends its next request after the reply to its last one. Latency is from the actual send.
    Closed { workers: usize },
    /// Requests leave at a fixed rate, whatever comes back. Latency is from the intended send.
    Open { rate: f64 },
    /// Rates one after the other.
    Steps {
        /// Requests a second and seconds.
        steps: Vec<Step>,
    },
    /// The highest rate that meets an objective is searched.
    Ramp {
        /// As written, e.g. `p99<5ms,errors<0.1%`.
        slo: String,
    },
    /// The exactness test: bursts inside each window.
    Limits,
}

impl Default for Mode {
    fn default() -> Self {
        Self::Closed { workers: 1 }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq)]
pub struct Step {
    pub rate: f64,
    /// For how long, seconds.
    pub seconds: f64,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum Tls {
    #[default]
    None,
    Verified,
    /// `--insecure`: certificates were not verified.
    Insecure,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct MixEntry {
    /// `tools/call`, `tools/list`, …
    pub method: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// Its share among the others' weights.
    pub weight: u32,
    /// Where its arguments come from, as written.
    pub arguments: String,
}

impl MixEntry {
    /// The tool, or else the method.
    pub fn name(&self) -> &str {
        self.tool.as_ref().unwrap_or(&self.method)
    }
}
