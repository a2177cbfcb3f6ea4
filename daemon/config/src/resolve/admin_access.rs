//! `admin.tcp`: what its token and the certificates of its authority prove.
//!
//! Deleting `admin.people` or the admin token does not raise the role of the certificates of
//! `client_ca`; only `client_ca_role` does. A node remembers the role in its data directory. With a
//! new directory, the key's default applies, and the log warns if that is admin.

use super::Resolver;
use crate::raw;
use daemon_base::{file::PEM_BYTES, hash::hash_token, settings::AdminSettings, view::AdminAccess};
use proto::{admin::people::AdminRole, doc::Node, grant::TokenHash};

impl Resolver<'_> {
    /// `config` is the whole configuration, in which `people:` may stand without a value.
    pub(super) fn admin_access(
        &mut self,
        raw: &raw::Admin,
        settings: &AdminSettings,
        config: &Node,
    ) -> Option<AdminAccess> {
        let tcp = raw.tcp.as_ref()?;
        let has_people = config
            .field("admin")
            .is_some_and(|admin| admin.field("people").is_some());
        let token = tcp.token_sha256.as_ref().and_then(|token| {
            TokenHash::parse(token)
                .map_err(|why| self.error(token.at, why))
                .ok()
        });
        let tls = settings.tcp.as_ref().and_then(|tcp| tcp.tls.clone());
        let authority = tcp.tls.as_ref().and_then(|tls| tls.client_ca.as_ref());
        let named_role = tcp.tls.as_ref().and_then(|tls| tls.client_ca_role.as_ref());
        let certificate_role = match (authority, named_role) {
            (None, Some(role)) => {
                self.error(role.at, "`client_ca_role` needs `client_ca`");
                None
            }
            (Some(_), Some(role)) => role.value.role(),
            (Some(_), None) if !has_people && tcp.token_sha256.is_none() => Some(AdminRole::Admin),
            (Some(authority), None) if tcp.token_sha256.is_none() => {
                let message = "beside `admin.people`, a certificate of `client_ca` gives no role: `client_ca_role` can name one";
                self.warning(authority.at, message);
                None
            }
            (_, None) => None,
        };
        let people = raw.people.as_deref().unwrap_or_default();
        if let Some((named, role)) = named_role.zip(certificate_role)
            && let Some(person) = people.iter().find(|person| person.role < role)
        {
            let (role, name) = (role.as_str(), &person.name.value);
            self.warning(named.at, format!("with a certificate of `client_ca`, `{name}` is {role} too, also once removed from `people`"));
        }
        if authority.is_none() && tcp.token_sha256.is_none() && !has_people {
            // An error would reject the reload that deletes the last person, who would then keep their role.
            self.warning(tcp.at, "nobody can use the admin API over TCP: it needs `admin.people`, `token_sha256`, or `tls` with `client_ca`");
        }
        Some(AdminAccess {
            token,
            authority: authority
                .filter(|_| tls.is_some())
                .and_then(|file| self.file(file, PEM_BYTES))
                .map(|pem| hash_token(&pem)),
            tls,
            certificate_role,
            is_role_named: named_role.is_some(),
            has_people,
        })
    }
}
