//! How servers are doing, and which tools they have.

pub use crate::policy::Risk;

use super::Unheard;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GetHealth {
    /// None: all.
    pub server: Option<String>,
    /// Asks no other node.
    pub local: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HealthList {
    /// By name.
    pub servers: Vec<Health>,
    pub unheard: Vec<Unheard>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    pub server: String,
    pub state: HealthState,
    /// Its own limits, as this node has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<ServerLimit>,
    /// RFC 3339.
    pub last_success: Option<String>,
    /// RFC 3339.
    pub last_failure: Option<String>,
    /// That failure in words.
    pub last_error: Option<String>,
    /// Calls that were not denied, and failures, in the last five minutes.
    pub calls: u64,
    pub errors: u64,
    /// Calls that it has answered with an error. They do not affect `state`.
    #[serde(default)]
    pub tool_errors: u64,
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
    /// With `local`, for adding up nodes: calls in each bucket of `tollgate_request_seconds`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub latency: Vec<u64>,
    /// How many tools it listed last.
    pub tools: Option<usize>,
    /// How many of its definitions are new or have changed, and wait to be accepted.
    #[serde(default)]
    pub changed_definitions: usize,
    /// The word for the last failure, such as `upstream_throttled` or `upstream_silent`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error_code: Option<String>,
    /// The addresses of its name that nodes have used, each as the node sees it that fares worst.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<AddressHealth>,
    /// It keeps losing new sessions, as replicas behind one address do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub loses_sessions: bool,
}

impl Health {
    /// Its state in a word, which tells a server that is throttled or silent from one that fails.
    pub fn word(&self) -> &'static str {
        match (self.state, self.last_error_code.as_deref()) {
            (HealthState::Unused, _) => "unused",
            (HealthState::Healthy, _) => "healthy",
            (_, Some("upstream_throttled")) => "throttled",
            (HealthState::Failing, Some("upstream_silent")) => "silent",
            (HealthState::Failing, _) => "failing",
            (HealthState::Degraded, _) => "degraded",
        }
    }

    /// Whether it fails or throttles, so that its agents' failing calls are not their own fault.
    pub fn fails_calls(&self) -> bool {
        self.state == HealthState::Failing || self.word() == "throttled"
    }

    /// What to do if it [`Self::loses_sessions`].
    pub const HIDDEN_REPLICAS: &str = "keeps losing new sessions. If several replicas share its address, \
        give its `url` a name with one address for each (a headless Service in Kubernetes), or let their load \
        balancer keep a session at its replica with a cookie. Otherwise the server itself keeps restarting";
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddressHealth {
    pub address: String,
    pub state: AddressState,
    /// What is wrong with it.
    pub why: Option<String>,
    /// The name no longer has it, so it only serves the sessions that began there.
    pub has_left: bool,
}

/// From the best to the worst.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum AddressState {
    Unused,
    Healthy,
    Throttled,
    Failing,
    Silent,
}

impl AddressHealth {
    /// For example `10.0.0.2:80 is failing: it answers 503`.
    pub fn sentence(&self) -> String {
        let state = format!("{:?}", self.state).to_lowercase();
        let why = self.why.as_ref().map(|why| format!(": {why}"));
        let left = if self.has_left {
            " has left the name, and"
        } else {
            ""
        };
        format!(
            "{}{left} is {state}{}",
            self.address,
            why.unwrap_or_default()
        )
    }

    /// Whether it should get calls, and cannot serve them.
    pub fn is_ill(&self) -> bool {
        !self.has_left && self.state > AddressState::Healthy
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HealthState {
    /// Nobody has used it yet.
    #[default]
    Unused,
    Healthy,
    /// Some requests fail.
    Degraded,
    /// The last request failed.
    Failing,
}

/// A limit that all callers of a server share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServerLimit {
    /// The limit's hash, as in counters and audit lines.
    pub identity: String,
    /// Such as `600 per rolling minute`, or `1 in flight, for export_*`.
    pub terms: String,
}

/// Connects to a server and lists its tools. A body is a server's document, which is tried instead of the one of this name.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TestServer {
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tested {
    /// Why it cannot be used, and what to do; none: it answered.
    pub error: Option<String>,
    pub tools: usize,
    pub took_ms: u64,
    /// The result at each address, if calls go to several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<AddressHealth>,
    /// Its overrides, prices and `times` that fit none of its tools.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetTools {
    pub server: String,
    /// Only tools whose name contains this.
    pub search: Option<String>,
    #[serde(default)]
    pub skip: usize,
    /// None: all.
    pub limit: Option<usize>,
    /// Asks the server even if its list is known.
    #[serde(default)]
    pub refresh: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Tools {
    pub tools: Vec<Tool>,
    /// How many match in all.
    pub total: usize,
    /// What agents see instead, by the own names of these tools: `name`, `title`, `description` or an annotation, each as text.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub overrides: BTreeMap<String, BTreeMap<String, String>>,
    /// If the server has `prices`: those of these tools, such as `0.04 × args.count`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prices: Option<BTreeMap<String, String>>,
    /// The server's overrides, prices and `times` that fit none of its tools.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The name that `unmask` takes for each declared secret that is replaced in the server's
    /// replies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub declared_secrets: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Tool {
    pub name: String,
    pub description: String,
    /// What it probably does, as `tollgate tools` says.
    pub class: String,
    pub risk: Risk,
    /// Why it has this risk.
    pub reason: String,
    /// The JSON Schema of its arguments.
    pub input_schema: serde_json::Value,
    /// The server's own hints.
    #[serde(default)]
    pub annotations: serde_json::Value,
    /// The URI of the page that shows its results, if it belongs to an MCP App.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
    /// Only a doubt of the guess makes it wait under the posture `ask`.
    #[serde(default)]
    pub not_sure: bool,
    /// A person has settled the doubt about it.
    #[serde(default)]
    pub settled: bool,
    /// The digest of the definition that is or was in doubt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// How postures rate its calls. Gateways of earlier releases leave this out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ratings: Option<ToolRatings>,
}

/// A call gets the worst of the ratings that apply to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ToolRatings {
    /// This applies to every call.
    pub least: CallRating,
    pub choices: Vec<RatedArgument>,
    /// This applies to every call until a person settles it.
    pub doubt: Option<CallRating>,
    /// The argument that names another tool, whose risk counts too.
    pub dispatch: Option<String>,
    /// `pin: enforce` denies every call until the definition is accepted.
    #[serde(default)]
    pub withheld: bool,
}

/// An argument that selects what a tool does. A missing or unknown value counts as the worst.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RatedArgument {
    pub argument: String,
    pub values: Vec<RatedValue>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RatedValue {
    pub value: serde_json::Value,
    pub rating: CallRating,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallRating {
    pub risk: Risk,
    pub only_reads: bool,
    pub reason: String,
}
