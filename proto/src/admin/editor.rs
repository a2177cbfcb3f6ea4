//! Calls for whoever writes a policy: its text and its users, a first draft, and a call to try.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Most grants that are named for one policy.
pub const GRANTS_NAMED_MAX: usize = 5;

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetPolicies {}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Policies {
    /// By name. Where both the files and the cluster have a name, the files' policy is listed.
    pub policies: Vec<PolicyUse>,
}

/// A policy, and who uses it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyUse {
    pub name: String,
    /// `file` or `cluster`.
    pub origin: String,
    /// Of a policy in the files: its own file, or the configuration in which it is inline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// Of a policy of the cluster: its version, when that was stored (RFC 3339), and by whom.
    pub version: Option<u64>,
    pub changed: Option<String>,
    pub by: Option<String>,
    /// Why it is not active on this node.
    pub why: Vec<String>,
    /// The servers on which grants have it.
    pub servers: Vec<String>,
    /// The first grants that have it and are not revoked.
    pub grants: Vec<String>,
    pub grants_total: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetPolicy {
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyText {
    pub policy: PolicyUse,
    /// As it was written; one that is inline in a configuration as YAML of its own.
    pub document: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DraftPolicy {
    pub server: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Drafted {
    /// In the native format.
    pub document: String,
}

/// Decides a call by the policy in the request's body, while all counters are zero.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TryCall {
    pub tool: String,
    /// A JSON object; none: an empty one.
    pub arguments: Option<String>,
    /// The server whose definition of the tool a posture decides by; none: that is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tried {
    /// Whether the call would be forwarded at once.
    pub admitted: bool,
    /// `admit`, `approval`, `undetermined` if a posture lacks the definition, or the code of the denial.
    pub code: String,
    /// The rule that decided, and its line if it is in the document.
    pub rule: Option<String>,
    pub line: Option<u32>,
    /// What the agent would read.
    pub message: Option<String>,
    /// Whom the call would wait for, what it would be charged, and the arguments that the server
    /// would get in place of its own.
    pub details: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CallAsGrant {
    /// A grant with a token.
    pub grant: String,
    pub server: String,
    /// The name that agents see.
    pub tool: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Called {
    /// The JSON-RPC response that an agent would get.
    pub response: String,
    /// The id of its request in the audit trail.
    #[serde(default)]
    pub request: String,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SealSecret {}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SealedSecret {
    pub sealed: String,
}
