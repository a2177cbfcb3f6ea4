//! The configuration outranks what is stored: these functions compare the two.
//!
//! A connection that the configuration rules out is not used, but stays stored. So taking back a mistake restores it, and
//! nodes whose files differ during a rollout do not delete each other's connections.

use super::{
    challenge::union,
    discovery::{self, Provider},
    record::{Record, Terms},
};
use crate::auth::oauth::{OFFLINE, metadata::is_same_issuer};
use daemon_base::{
    hash::fingerprint,
    net::fetch::Fetcher,
    view::{HttpTarget, OAuth, OAuthMode},
};

/// The basis of scopes that the authorization server has refused since. No configuration has it.
const REFUSED: &str = "refused";

/// Stands for the settings that stored scopes have followed from. It is empty if the server has decided them alone.
pub(super) fn scope_basis(oauth: &OAuth) -> String {
    let settings = oauth
        .issuer
        .iter()
        .chain(&oauth.endpoints.token)
        .chain(
            oauth
                .audience
                .iter()
                .filter(|_| oauth.mode == OAuthMode::IdJag),
        )
        .chain(&oauth.scopes);
    let text: String = settings.flat_map(|setting| [setting, " "]).collect();
    if text.is_empty() {
        text
    } else {
        fingerprint(&text)
    }
}

/// A user's command without flags goes on with what `login` was given.
fn still_holds(basis: &str, oauth: &OAuth) -> bool {
    let present = scope_basis(oauth);
    basis == present || oauth.mode == OAuthMode::User && present.is_empty() && basis != REFUSED
}

impl Terms {
    /// Why the configuration rules these terms out.
    pub fn conflict(&self, oauth: &OAuth) -> Option<String> {
        let is_own_client = self.client.is_registered || self.client.id.starts_with("https://");
        let key = if self.is_asserted != (oauth.mode == OAuthMode::IdJag) {
            "oauth"
        } else if oauth
            .issuer
            .as_ref()
            .is_some_and(|issuer| !is_same_issuer(issuer, &self.issuer))
        {
            "issuer"
        } else if oauth
            .endpoints
            .token
            .as_ref()
            .is_some_and(|url| *url != self.token_endpoint)
        {
            "token_endpoint"
        } else if oauth
            .client_id
            .as_ref()
            .map_or(oauth.mode != OAuthMode::User && !is_own_client, |id| {
                *id != self.client.id
            })
        {
            "client_id"
        } else {
            return None;
        };
        Some(format!("its `{key}` has changed since it was connected"))
    }

    pub fn has_old_secret(&self, oauth: &OAuth) -> bool {
        oauth.client_id.is_some()
            && oauth.client_secret.is_some()
            && oauth.client_secret != self.client.secret
    }

    /// Takes the configured secret into terms without a [`Self::conflict`]. `false`: the server names another authorization
    /// server now, for which the new secret is probably meant.
    pub async fn adopt_secret(
        &mut self,
        target: &HttpTarget,
        fetcher: &Fetcher,
        oauth: &OAuth,
    ) -> Result<bool, String> {
        if !self.has_old_secret(oauth) {
            return Ok(true);
        }
        if !oauth.is_vouched()
            && !is_same_issuer(
                &discovery::required(target, fetcher, oauth, None)
                    .await?
                    .issuer,
                &self.issuer,
            )
        {
            return Ok(false);
        }
        self.client.secret.clone_from(&oauth.client_secret);
        Ok(true)
    }
}

impl Record {
    /// Those that the connection was asked for, and those that the server has asked for since.
    pub fn scopes(&self) -> Vec<String> {
        let held = self.connection.iter().flat_map(|known| &known.terms.scopes);
        union(held, &self.wanted)
    }

    /// Those that a sign-in asks for. `offline_access` alone would take the place of the default ones.
    pub fn scopes_at(&self, provider: &Provider, oauth: &OAuth) -> Vec<String> {
        let terms = self.connection.iter().map(|known| &known.terms);
        let terms = terms.filter(|terms| {
            terms.issuer == provider.issuer && still_holds(&terms.scope_basis, oauth)
        });
        let wanted = still_holds(&self.wanted_basis, oauth).then_some(&self.wanted);
        let scopes = union(
            terms
                .flat_map(|terms| &terms.scopes)
                .chain(&provider.scopes),
            wanted.into_iter().flatten(),
        );
        let is_offered = !scopes.is_empty() && provider.metadata.has_scope(OFFLINE);
        union(scopes, is_offered.then(|| OFFLINE.to_owned()))
    }

    /// Notes scopes for the next sign-in, and drops those that were noted under other settings.
    pub fn want(&mut self, scopes: &[String], oauth: &OAuth) {
        if !still_holds(&self.wanted_basis, oauth) {
            self.wanted.clear();
        }
        self.wanted = union(&self.wanted, scopes);
        self.wanted_basis = scope_basis(oauth);
    }

    /// Makes the next sign-in ask only for what the configuration or the server names.
    pub fn forget_scopes(&mut self) {
        self.wanted.clear();
        if let Some(connection) = &mut self.connection {
            connection.terms.scope_basis = REFUSED.into();
        }
    }

    /// Ends the connection. The next one is asked for the same scopes.
    pub fn end(&mut self, why: String, oauth: &OAuth) {
        self.has_dropped_tokens |= self
            .connection
            .iter()
            .any(|ended| !ended.replaced.is_empty());
        if let Some(ended) = self
            .connection
            .take()
            .filter(|ended| still_holds(&ended.terms.scope_basis, oauth))
        {
            self.want(&ended.terms.scopes, oauth);
        }
        self.lost = Some(why);
    }
}
