//! `admin.people`: names and proofs that belong to one person each.

use super::{Resolver, who_problem};
use crate::raw;
use daemon_base::view::{AdminPerson, Auth};
use proto::{doc::Spanned, grant::TokenHash, identity::Who};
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
            if let Some(hash) = &raw.certificate_sha256
                && tcp.is_some_and(|tcp| tcp.tls.is_none())
            {
                self.warning(
                    hash.at,
                    "without `admin.tcp.tls` nobody can show a certificate",
                );
            }
            let is_lower =
                |earlier: &&AdminPerson| earlier.who.is_some() && earlier.role < raw.role;
            if let Some(lower) = people.iter().find(is_lower).filter(|_| raw.who.is_some()) {
                let message = format!(
                    "an account that matches both gets the higher role of `{}` when the issuer takes it out of `{}`: list higher roles first",
                    name.value, lower.name
                );
                self.warning(name.at, message);
            }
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
        let (who, at) = (self.who(written, false)?, written.0.at);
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
}
