//! The proofs that `admin.tcp` accepts beside those of people. They are part of the view, so that a reload replaces them.

use crate::base::settings::TlsFiles;
use proto::{admin::people::AdminRole, grant::TokenHash};

/// The admin token, and the authority whose client certificates count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdminAccess {
    /// The hash of the token that makes its bearer admin. With an authority, a certificate of that is needed too.
    pub token: Option<TokenHash>,
    pub tls: Option<TlsFiles>,
    /// The hash of the file `client_ca`.
    pub authority: Option<TokenHash>,
    /// The role that a certificate of the authority has by itself.
    pub certificate_role: Option<AdminRole>,
    /// `client_ca_role` names that role. Otherwise it follows from the other keys.
    pub is_role_named: bool,
    /// `admin.people` stands in the configuration, even if it is empty.
    pub has_people: bool,
}

impl AdminAccess {
    /// Whether the admin token counts only together with a certificate of the authority.
    pub fn needs_certificate(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some())
    }

    /// These proofs after a reload, if that would give certificates a higher role than the `active` one without naming it.
    /// Deleting the last person or the token must not make every certificate of the authority admin.
    pub fn without_widening(&self, active: Option<&Self>) -> Option<Self> {
        let certificate_role = active.and_then(|active| active.certificate_role);
        (!self.is_role_named && self.certificate_role > certificate_role).then(|| Self {
            certificate_role,
            ..self.clone()
        })
    }
}
