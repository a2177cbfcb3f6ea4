//! Who has signed in at the pages for people. One sign-in serves all of their servers, and its
//! browser keeps it in a sealed cookie. What they may use follows from their record.

use super::{Credentials, Problem, authorize::LINK_LIFE};
use crate::auth::{
    identity::{Identities, Visit},
    oauth::random_text,
};
use daemon_base::{
    clock,
    hash::fingerprint,
    view::{AccessDenied, Identity, SignInTag, View},
};
use proto::identity::Claims;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The name of the server that the sign-in was for follows this.
const COOKIE: &str = "tollgate-connect-";

/// The content of the cookie.
#[derive(Serialize, Deserialize)]
pub struct Visitor {
    /// The server that the person has signed in for; empty if that was the page for people.
    pub server: String,
    #[serde(default)]
    sign_in: SignInTag,
    pub key: String,
    pub subject: String,
    /// What the person calls themselves.
    pub shown: String,
    /// Forms repeat it, and a sign-in at the server ends only in the browser that has it.
    pub nonce: String,
    until_ms: u64,
    /// No form extends it beyond this time.
    latest_ms: u64,
    /// [`Visitors::revocations`] when the person signed in.
    revocations: String,
    #[serde(default)]
    pub names: Option<Claims>,
}

/// The visitors of one request.
#[derive(Clone, Copy)]
pub struct Visitors<'a> {
    pub credentials: &'a Arc<Credentials>,
    pub identities: &'a Identities,
    pub view: &'a View,
    pub visit: &'a Visit,
}

impl Visitors<'_> {
    /// Whether a sign-in shows access to a server. An ID token has none of the scopes that a grant
    /// may ask for.
    pub fn has_access(self, identity: &Identity, server: &str) -> bool {
        let grant = self
            .view
            .grant_of(identity, Some(server), clock::now().unix_ms);
        matches!(grant, Ok(_) | Err(AccessDenied::Scope))
    }

    /// The visitor with the claims in their record. `None`: no grant has ever been for them.
    pub async fn identity(self, visitor: &Visitor) -> Result<Option<Identity>, String> {
        let listed = self
            .identities
            .directory
            .get(&self.view.auth, &visitor.key)
            .await;
        let listed = listed.map_err(|error| {
            format!("Your access cannot be looked up now, so try again in a minute: {error}")
        })?;
        Ok(listed.and_then(|listed| listed.signed_in(&self.view.auth)))
    }

    /// The latest visitor whom `is_meant` accepts, and who may store an account for this server.
    pub async fn at_server(
        self,
        server: &str,
        is_meant: impl Fn(&Visitor) -> bool,
    ) -> Result<Option<Visitor>, String> {
        for visitor in self
            .current()
            .filter(|visitor| !server.is_empty() && is_meant(visitor))
        {
            let has_access = |identity: Identity| self.has_access(&identity, server);
            if visitor.server == server || self.identity(&visitor).await?.is_some_and(has_access) {
                return Ok(Some(visitor));
            }
        }
        Ok(None)
    }

    /// The visitor that a sign-in for this server makes.
    pub fn admit(self, identity: &Identity, server: &str) -> Visitor {
        let claims = identity.claims();
        let mut shown = ["email", "preferred_username", "name"].into_iter();
        let shown = shown.find_map(|name| claims.text(name));
        let names = claims.summary();
        let now_ms = clock::now().unix_ms;
        Visitor {
            server: server.to_owned(),
            sign_in: identity.sign_in.clone(),
            key: identity.key.to_string(),
            subject: format!("{:.256}", identity.subject),
            shown: format!("{:.100}", shown.unwrap_or(&identity.subject)),
            nonce: random_text(),
            until_ms: 0,
            latest_ms: now_ms + 2 * LINK_LIFE.as_millis() as u64,
            revocations: self.revocations(names.as_ref()),
            names,
        }
    }

    /// Stands for the revocations that may cover a person, who signs in again when they change.
    fn revocations(self, names: Option<&Claims>) -> String {
        fingerprint(&self.view.revocations_text_for(names))
    }

    pub fn is_current(self, visitor: &Visitor) -> bool {
        visitor.until_ms.min(visitor.latest_ms) > clock::now().unix_ms
            && visitor.sign_in.began_ms > 0
            && !self.view.ends.cover(&visitor.key, &visitor.sign_in)
            && visitor.revocations == self.revocations(visitor.names.as_ref())
    }

    /// Those whose sign-in holds, the latest first.
    pub fn current(self) -> impl Iterator<Item = Visitor> {
        self.all().filter(move |visitor| self.is_current(visitor))
    }

    /// Those of all cookies, also the ones whose sign-in has ended.
    pub fn all(self) -> impl Iterator<Item = Visitor> {
        let cookies = self.visit.cookies_named(COOKIE).into_iter();
        let opened =
            cookies.filter_map(|sealed| serde_json::from_str(&self.unseal(COOKIE, &sealed)?).ok());
        let mut all: Vec<Visitor> = opened.collect();
        all.sort_by_key(|visitor| std::cmp::Reverse(visitor.latest_ms));
        all.into_iter()
    }

    /// The values of `Set-Cookie` that end all visits of this browser.
    pub fn removals(self) -> Vec<String> {
        let names = self
            .all()
            .map(|visitor| format!("{COOKIE}{}", visitor.server));
        names
            .map(|name| self.visit.set_cookie(&name, "", 0))
            .collect()
    }

    /// Gives the visitor ten minutes from now.
    pub fn cookie(self, visitor: &mut Visitor) -> Result<String, Problem> {
        visitor.until_ms = clock::now().unix_ms + LINK_LIFE.as_millis() as u64;
        let sealed = self.seal(COOKIE, &serde_json::json!(visitor).to_string())?;
        let name = format!("{COOKIE}{}", visitor.server);
        Ok(self.visit.set_cookie(&name, &sealed, LINK_LIFE.as_secs()))
    }

    /// Without a vault key nobody can store an account, and the cluster's secret seals the cookies.
    pub fn seal(self, purpose: &str, text: &str) -> Result<String, Problem> {
        if !self.view.auth.vault_keys.is_empty() {
            return self.credentials.seal(purpose, text);
        }
        let sealer = &self.identities.sealer;
        Ok(sealer.seal(text.as_bytes(), &[purpose.as_bytes()], clock::now().unix_ms))
    }

    pub fn unseal(self, purpose: &str, sealed: &str) -> Option<String> {
        if !self.view.auth.vault_keys.is_empty() {
            return self.credentials.unseal(purpose, sealed);
        }
        let sealer = &self.identities.sealer;
        let text = sealer.open_any_length(
            sealed.as_bytes(),
            &[purpose.as_bytes()],
            clock::now().unix_ms,
        );
        String::from_utf8(text?).ok()
    }
}
