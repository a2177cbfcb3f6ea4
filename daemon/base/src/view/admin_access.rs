//! The proofs that `admin.tcp` accepts beside those of people. They are part of the view, so that a reload replaces them.

use super::{ActiveView, View};
use crate::{lock, settings::TlsFiles};
use proto::{admin::people::AdminRole, grant::TokenHash};
use std::{collections::HashSet, sync::Arc};

const LOG: &str = "daemon::view";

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

    /// Whether the files make certificates admin only because they name no role and no other proof.
    fn is_admin_by_default(&self) -> bool {
        self.needs_certificate() && !self.is_role_named && !self.has_people && self.token.is_none()
    }

    /// Says so if certificates have a lower role than the files alone would give them.
    pub fn warning(&self) -> Option<String> {
        let is_lower = self.is_admin_by_default() && self.certificate_role < Some(AdminRole::Admin);
        is_lower.then(|| {
            format!(
                "certificates of `client_ca` keep the role `{}` instead of becoming admin: \
                 set `admin.tcp.tls.client_ca_role`",
                role_word(self.certificate_role)
            )
        })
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

impl ActiveView {
    /// What the next view accepts, if its files have `configured`. Where certificates were less
    /// than admin, only `client_ca_role` raises their role, also at a start.
    pub fn admin_access_for(&self, configured: Arc<AdminAccess>) -> Arc<AdminAccess> {
        let earlier = match self.load() {
            Some(active) => active.admin_access.clone(),
            None => {
                let certificate_role = highest_role(&lock(&self.withdrawn).present);
                // A node with a new data directory cannot know whether that is intended.
                if configured.is_admin_by_default() && certificate_role == Some(AdminRole::Admin) {
                    tracing::warn!(target: LOG, "every certificate of `client_ca` is admin: set `admin.tcp.tls.client_ca_role` to confirm or change that");
                }
                Some(Arc::new(AdminAccess {
                    certificate_role,
                    ..AdminAccess::default()
                }))
            }
        };
        let narrower = configured.without_widening(earlier.as_deref());
        narrower.map_or(configured, Arc::new)
    }

    /// Whether certificates stay below admin at the next start, unless `client_ca_role` raises them.
    pub fn limits_certificates(&self) -> bool {
        highest_role(&lock(&self.withdrawn).present) < Some(AdminRole::Admin)
    }
}

impl View {
    /// The entry among the stored proofs that tells the next start which role certificates had.
    /// An authority that a reload has just added as the only proof has had none to keep.
    pub(super) fn certificate_limit(&self, earlier: &HashSet<String>) -> Option<String> {
        let access = self.admin_access.as_ref()?;
        let role = if access.is_admin_by_default() {
            highest_role(earlier)
        } else {
            access.certificate_role
        };
        (access.needs_certificate() && role < Some(AdminRole::Admin)).then(|| limit_entry(role))
    }
}

/// The highest role that certificates can get by default after a view with these proofs.
fn highest_role(proofs: &HashSet<String>) -> Option<AdminRole> {
    use AdminRole::{Admin, Approver, Operator, Viewer};
    [None, Some(Viewer), Some(Approver), Some(Operator)]
        .into_iter()
        .find(|role| proofs.contains(&limit_entry(*role)))
        .unwrap_or(Some(Admin))
}

fn limit_entry(role: Option<AdminRole>) -> String {
    format!("certificate role {}", role_word(role))
}

fn role_word(role: Option<AdminRole>) -> &'static str {
    role.map_or("none", AdminRole::as_str)
}
