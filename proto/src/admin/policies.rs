//! Calls that show what a policy would do before it is stored, and that bring an earlier version back.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Compares the policy in the request's body with the present one of this name, and changes nothing.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ComparePolicy {
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Compared {
    /// The present version in the cluster; none: there is none.
    pub version: Option<u64>,
    pub old_revision: Option<String>,
    pub new_revision: String,
    /// What would be decided otherwise, as `tollgate check --against` says it.
    pub differences: Vec<String>,
    /// Those of the differences that may allow more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allowing_more: Vec<String>,
    /// The parts of each difference, in the same order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<crate::policy::report::PolicyChange>,
    /// The first grants that have the policy.
    pub grants: Vec<String>,
    pub grants_total: usize,
    /// Warnings and notes about the document.
    pub remarks: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetHistory {
    pub name: String,
    /// The version whose text is wanted.
    pub version: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct History {
    /// Newest first.
    pub versions: Vec<PolicyVersion>,
    /// The text of the version that was asked for.
    pub document: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyVersion {
    pub version: u64,
    pub is_present: bool,
    /// RFC 3339.
    pub changed: String,
    pub by: String,
    /// None: it cannot be read.
    pub revision: Option<String>,
}

/// Stores an earlier version of a policy as its newest.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    pub name: String,
    /// None: the one before the present one.
    pub version: Option<u64>,
    /// Only if this is the present version.
    pub if_version: Option<u64>,
}
