//! `admin.people` as typed.

use proto::{admin::people::AdminRole, doc::Spanned};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Somebody who may use the admin API and the dashboard. One proof is needed, and each is enough by itself.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AdminPerson {
    /// The name in audit lines and approvals, 1 to 64 of `A-Z a-z 0-9 _ . -`. Required.
    pub name: Spanned<String>,
    /// `viewer`, `approver`, `operator` or `admin`; each includes those before it. Required.
    pub role: AdminRole,
    /// `sha256:` and the 64 hexadecimal digits of the SHA-256 of the person's token, as `tollgate person new` prints it.
    /// Default: none.
    pub token_sha256: Option<Spanned<String>>,
    /// The same of the person's client certificate, whoever issued it. Default: none.
    pub certificate_sha256: Option<Spanned<String>>,
    /// The accounts at `auth.issuer` that sign in to the dashboard under this name, by their claims, as in a grant's `who`. The
    /// first entry that matches holds. Default: none.
    pub who: Option<super::Who>,
}

/// The role of a client certificate that is no person's.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CertificateRole {
    /// It gives no role.
    None,
    /// Sees all but the arguments of calls.
    Viewer,
    /// Answers approvals.
    Approver,
    /// Stops, resumes, credits and reloads.
    Operator,
    /// Changes grants, policies, servers and nodes.
    Admin,
}

impl CertificateRole {
    pub fn role(self) -> Option<AdminRole> {
        match self {
            Self::None => None,
            Self::Viewer => Some(AdminRole::Viewer),
            Self::Approver => Some(AdminRole::Approver),
            Self::Operator => Some(AdminRole::Operator),
            Self::Admin => Some(AdminRole::Admin),
        }
    }
}
