//! Who operates the gateway, and what each role may do.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Each role includes those before it.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum AdminRole {
    /// Sees all but the arguments of calls.
    Viewer,
    /// Answers approvals.
    Approver,
    /// Stops, resumes, credits and reloads.
    Operator,
    /// Changes grants, policies, servers and nodes.
    Admin,
}

impl AdminRole {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Approver => "approver",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetMe {}

/// The caller, as audit lines name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Me {
    pub name: String,
    pub role: AdminRole,
}
