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
    /// A policy in shadow mode would replace an enforced one that grants use, so storing it needs
    /// `allow_shadow`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends_enforcement: bool,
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
    /// None: it cannot be read.
    #[serde(default)]
    pub mode: Option<PolicyMode>,
}

impl PolicyVersion {
    pub fn is_shadow(&self) -> bool {
        self.mode == Some(PolicyMode::Shadow)
    }

    /// Whether a rollback that names no version may bring this one back.
    pub fn is_fallback(&self) -> bool {
        !self.is_present && !self.is_shadow()
    }
}

/// Whether a policy denies calls, or only records what it would deny.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PolicyMode {
    Enforce,
    Shadow,
}

impl PolicyMode {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Enforce => "enforce",
            Self::Shadow => "shadow",
        }
    }
}

/// Stores an earlier version of a policy as its newest.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    pub name: String,
    /// None: the latest earlier one that is not in shadow mode.
    pub version: Option<u64>,
    /// Only if this is the present version.
    pub if_version: Option<u64>,
    /// Lets `version` name a version in shadow mode.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_shadow: bool,
}

impl Rollback {
    /// The version that this brings back. `versions` are the policy's, newest first.
    pub fn target(&self, versions: &[PolicyVersion]) -> Result<u64, RollbackRefusal> {
        let name = || self.name.clone();
        let Some(version) = self.version else {
            return match versions.iter().find(|row| row.is_fallback()) {
                Some(row) => Ok(row.version),
                None if versions.iter().all(|row| row.is_present) => {
                    Err(RollbackRefusal::NoEarlier(name()))
                }
                None => Err(RollbackRefusal::OnlyShadows(name())),
            };
        };
        match versions.iter().find(|row| row.version == version) {
            Some(row) if row.is_present => Err(RollbackRefusal::Present(name(), version)),
            Some(row) if row.is_shadow() && !self.allow_shadow => {
                Err(RollbackRefusal::Shadow(version))
            }
            Some(_) | None => Ok(version),
        }
    }
}

/// Why a policy, whose name the variants have, is not rolled back.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RollbackRefusal {
    #[error("the policy `{0}` has no earlier version")]
    NoEarlier(String),
    #[error(
        "the earlier versions of `{0}` are all in shadow mode: see `tollgate policy history {0}`, \
         and name one with --allow-shadow"
    )]
    OnlyShadows(String),
    #[error("{1} is the present version: `tollgate policy history {0}` shows the earlier ones")]
    Present(String, u64),
    #[error(
        "version {0} is in shadow mode, and so denies nothing: if that is meant, add --allow-shadow"
    )]
    Shadow(u64),
}
