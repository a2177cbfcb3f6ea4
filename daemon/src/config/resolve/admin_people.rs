//! `admin.people`: names and proofs that belong to one person each.

use super::{Resolver, who_problem};
use crate::{
    config::raw,
    view::{AdminPerson, Auth},
};
use proto::{admin::people::AdminRole, doc::Spanned, grant::TokenHash, identity::Who};
use std::collections::{HashMap, HashSet};

const PEOPLE_MAX: usize = 1_000;
/// Audit lines have these for callers that are no person.
const RESERVED: [&str; 2] = ["token", "local"];

impl Resolver<'_> {
    /// `is_of_grant`: whether an agent has the token with this hash.
    pub(super) fn admin_people(
        &mut self,
        admin: &raw::Admin,
        auth: &Auth,
        is_of_grant: impl Fn(&TokenHash) -> bool,
    ) -> Vec<AdminPerson> {
        let written = admin.people.as_deref().unwrap_or_default();
        if let Some(beyond) = written.get(PEOPLE_MAX) {
            self.error(beyond.name.at, format!("at most {PEOPLE_MAX} people"));
        }
        if let (Some(first), None) = (written.first(), &admin.tcp) {
            let message = "people use `admin.tcp`, which is not configured";
            self.warning(first.name.at, message);
        }
        let tcp = admin.tcp.as_ref();
        let admin_token = tcp.and_then(|tcp| TokenHash::parse(tcp.token_sha256.as_ref()?).ok());
        let mut owners: HashMap<TokenHash, String> = HashMap::new();
        owners.extend(admin_token.map(|hash| (hash, "`admin.tcp`".to_owned())));
        let (mut people, mut names) = (Vec::new(), HashSet::new());
        for raw in written {
            let name = &raw.name;
            self.name(name, "person");
            if RESERVED.contains(&name.as_str()) || !names.insert(name.to_lowercase()) {
                let message = format!("the name `{}` is taken: choose another", name.value);
                self.error(name.at, message);
            }
            if raw.token_sha256.is_none() && raw.certificate_sha256.is_none() && raw.who.is_none() {
                let message = "a person needs `token_sha256` or `certificate_sha256`, or `who`: `tollgate person new` prints an entry";
                self.error(name.at, message);
            }
            let token = self.proof(raw.token_sha256.as_ref(), name, &mut owners);
            if let (Some(hash), Some(written)) = (&token, &raw.token_sha256)
                && is_of_grant(hash)
            {
                let message = "a grant has this token, so its agent could act as this person: `tollgate person new` makes another";
                self.error(written.at, message);
            }
            self.warn_of_certificate(raw, tcp.map(|tcp| &tcp.value));
            people.push(AdminPerson {
                name: name.as_str().into(),
                role: raw.role,
                token,
                who: raw.who.as_ref().and_then(|who| self.accounts(who, auth)),
                certificate: self.proof(raw.certificate_sha256.as_ref(), name, &mut owners),
            });
        }
        people
    }

    fn accounts(&mut self, written: &raw::Who, auth: &Auth) -> Option<Who> {
        let (who, at) = (self.who(written)?, written.0.at);
        if let Some(why) = who_problem(&who, false, auth) {
            self.error(at, why);
        } else if auth.for_browsers().is_none() {
            self.error(at, "signing in to the dashboard needs `auth.client_id`");
        } else if who.is_everyone() {
            self.warning(
                at,
                "everyone with an account at the issuer gets this role: name a group or a `sub`",
            );
        } else {
            self.doubt_who(&who, at);
        }
        Some(who)
    }

    fn proof(
        &mut self,
        written: Option<&Spanned<String>>,
        name: &str,
        owners: &mut HashMap<TokenHash, String>,
    ) -> Option<TokenHash> {
        let written = written?;
        let Ok(hash) = TokenHash::parse(written) else {
            let message =
                "expected `sha256:` and 64 hexadecimal digits; `tollgate person new` prints one";
            self.error(written.at, message);
            return None;
        };
        if let Some(owner) = owners.insert(hash, format!("`{name}`")) {
            let message = format!("{owner} has this hash too: each person needs one of their own");
            self.error(written.at, message);
        }
        Some(hash)
    }

    fn warn_of_certificate(&mut self, person: &raw::AdminPerson, tcp: Option<&raw::AdminTcp>) {
        let (Some(hash), Some(tcp)) = (&person.certificate_sha256, tcp) else {
            return;
        };
        let message = match &tcp.tls {
            None => "without `admin.tcp.tls` nobody can show a certificate",
            Some(tls)
                if tls.client_ca.is_some()
                    && tcp.token_sha256.is_none()
                    && person.role < AdminRole::Admin =>
            {
                "every certificate of `client_ca` that is not listed here is admin: if it issued this one, removing the \
                 entry raises its role. List all people and remove `client_ca`"
            }
            Some(_) => return,
        };
        self.warning(hash.at, message);
    }
}
