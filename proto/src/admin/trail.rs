//! Questions to the audit trail of all nodes.

use super::Unheard;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Finds audit lines. Every field that is given must match.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GetAudit {
    pub grant: Option<String>,
    pub person: Option<String>,
    pub server: Option<String>,
    /// A name, or a pattern with `*`.
    pub tool: Option<String>,
    /// Only calls that were denied or rejected.
    pub denied: bool,
    /// `request`, `admin`, or another event; none: all.
    pub event: Option<String>,
    /// A span such as `1h`, a date, or RFC 3339.
    pub since: Option<String>,
    pub until: Option<String>,
    /// A request's id.
    pub request: Option<String>,
    pub limit: Option<u32>,
    /// The `older` of a reply: continues with the lines before it.
    pub before: Option<String>,
    /// Asks no other node.
    pub local: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AuditPage {
    /// Newest first.
    pub lines: Vec<AuditLine>,
    /// What `before` takes for the next page; none: there is none.
    pub older: Option<String>,
    pub unheard: Vec<Unheard>,
    /// What else may be missing, and why.
    pub remarks: Vec<String>,
}

/// One line of the audit trail, with the node that wrote it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuditLine {
    pub event: String,
    /// RFC 3339.
    pub time: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// A JSON Pointer into the policy, or a word in brackets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<AuditPolicy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency_us: Option<u64>,
    /// The other fields, such as `by`, `action` and `target` of an operator's change.
    #[serde(flatten)]
    pub rest: serde_json::Map<String, serde_json::Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditPolicy {
    pub name: String,
    pub revision: String,
}

/// Counts the calls that match.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GetUsage {
    /// Some of `grant`, `person`, `server` and `tool`, with commas between them.
    pub by: String,
    pub grant: Option<String>,
    pub person: Option<String>,
    pub server: Option<String>,
    pub tool: Option<String>,
    pub denied: bool,
    pub since: Option<String>,
    pub until: Option<String>,
    pub limit: Option<u32>,
    /// Asks no other node.
    pub local: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Usage {
    /// Most calls first.
    pub rows: Vec<UsageRow>,
    pub unheard: Vec<Unheard>,
    pub remarks: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UsageRow {
    /// One value for each word of `by`.
    pub key: Vec<String>,
    pub calls: u64,
    pub denied: u64,
}
