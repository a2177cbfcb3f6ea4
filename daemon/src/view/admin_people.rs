//! The people who may use the admin API.

use proto::{admin::people::AdminRole, grant::TokenHash, identity::Who};
use std::sync::Arc;

/// An entry of `admin.people`. Each of its proofs is enough by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminPerson {
    pub name: Arc<str>,
    pub role: AdminRole,
    pub token: Option<TokenHash>,
    /// The hash of a client certificate's DER.
    pub certificate: Option<TokenHash>,
    /// The accounts that sign in to the dashboard as this person.
    pub who: Option<Who>,
}
