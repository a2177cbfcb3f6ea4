//! What is kept of one holder at one server, and how it is sealed. Other nodes and later releases read these bytes.
//!
//! ```text
//! in the cluster:   version │ nonce (12) │ AES-256-GCM of the JSON │ tag (16)
//! in a user's file: the JSON, with "version"
//! ```
//!
//! An earlier release ignores the fields that it does not know, and drops them when it writes. So every field with a default
//! must be safe to lose.

use super::tokens::{Client, Tokens};
pub(super) use daemon_base::seal::vault::{VERSION, open, seal};
use daemon_base::view::Hidden;
use proto::identity::Claims;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Most tokens of replaced connections that are kept, and their most bytes.
const REPLACED_MAX: usize = 8;
const REPLACED_BYTES_MAX: usize = 8 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// What operators call its holder.
    pub name: String,
    /// The [`Claims::summary`] of a person's sign-in, by which a revocation finds the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub names: Option<Claims>,
    /// The hashes of its grant's latest tokens, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub grant_tokens: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grant_end: Option<GrantEnd>,
    pub connection: Option<Connection>,
    /// Personal keys, by the names of their headers.
    pub keys: BTreeMap<String, Hidden>,
    /// When the connection was made or a key was entered, milliseconds since 1970.
    pub since_ms: u64,
    /// Scopes that the server has asked for since then.
    pub wanted: Vec<String>,
    /// The settings under which `wanted` was noted.
    pub wanted_basis: String,
    /// If the connection has only widened the scopes of an earlier one, the `since_ms` of that.
    pub first_since_ms: Option<u64>,
    /// Why the last connection has ended.
    pub lost: Option<String>,
    /// Tokens of an earlier connection were dropped without being revoked, which a disconnection must say.
    pub has_dropped_tokens: bool,
    pub pending: Option<Pending>,
    pub registration: Option<Registration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assertion: Option<Assertion>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<Retries>,
    /// Until then only the node that has set it asks for an assertion, milliseconds since 1970.
    #[serde(skip_serializing_if = "is_zero")]
    pub asking_until_ms: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// An ID-JAG of the identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Assertion {
    pub token: Hidden,
    pub expires_ms: u64,
    /// Those under which it was asked for.
    pub terms: Terms,
}

/// The assertions in a row that the provider has issued because an earlier one had been of no use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Retries {
    pub count: u32,
    /// When the last was issued, milliseconds since 1970.
    pub issued_ms: u64,
    /// Those under which they were asked for.
    pub terms: Terms,
    /// What has failed first.
    pub why: String,
}

/// Why a record is kept from a grant that has its holder's id, but none of its `grant_tokens`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum GrantEnd {
    /// A node has lost the grant. On one that has kept it, a new token is still a rotation.
    Left,
    /// A node has since got another grant with the id, so no new token is a rotation.
    Replaced,
}

const UNREADABLE: &str =
    "what is stored was sealed for another `url`, or with a key that is not in `auth.vault_key`";

impl Record {
    /// Stands in for a record that cannot be opened.
    pub fn unreadable() -> Self {
        Self {
            lost: Some(UNREADABLE.into()),
            ..Self::default()
        }
    }

    pub fn is_unreadable(&self) -> bool {
        self.lost.as_deref() == Some(UNREADABLE)
    }

    /// When its holder last chose an account.
    pub fn account_ms(&self) -> u64 {
        self.first_since_ms.unwrap_or(self.since_ms)
    }
}

/// All that a renewal needs, so that it depends on no metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Terms {
    pub issuer: String,
    pub token_endpoint: String,
    pub revocation_endpoint: Option<String>,
    pub client: Client,
    /// Empty: none is sent.
    pub resource: String,
    /// Those that were asked for.
    pub scopes: Vec<String>,
    /// The settings under which they were asked for.
    #[serde(default)]
    pub scope_basis: String,
    /// The token is given for an assertion, and not after its holder's own sign-in.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_asserted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Connection {
    pub terms: Terms,
    pub tokens: Tokens,
    /// Until this time, in milliseconds since 1970, only the process that has set it may spend the refresh token.
    pub claimed_ms: u64,
    /// Why it counts as ended although its tokens are kept.
    #[serde(default)]
    pub refusal: Option<String>,
    /// When the refresh token may be tried again after that refusal, milliseconds since 1970.
    #[serde(default)]
    pub retry_ms: u64,
    /// The last renewal has left the refresh token as it was, so sending it does not spend it.
    #[serde(default)]
    pub keeps_refresh_token: bool,
    /// The refresh tokens of connections that this one has replaced. They are revoked with it and no sooner, since an
    /// authorization server may end all of an account's tokens at once (RFC 7009 §2.1).
    #[serde(default)]
    pub replaced: Vec<Hidden>,
}

impl Connection {
    pub fn new(terms: Terms, tokens: Tokens) -> Self {
        Self {
            terms,
            tokens,
            claimed_ms: 0,
            refusal: None,
            retry_ms: 0,
            keeps_refresh_token: false,
            replaced: Vec::new(),
        }
    }

    /// What a connection under these terms must revoke if it replaces this one: the newest that fit into a record.
    pub fn left_to(&self, terms: &Terms) -> Vec<Hidden> {
        let is_same_client =
            self.terms.issuer == terms.issuer && self.terms.client.id == terms.client.id;
        let tokens = self
            .tokens
            .refresh
            .iter()
            .chain(&self.replaced)
            .filter(|_| is_same_client);
        let fitting = tokens
            .take(REPLACED_MAX)
            .scan(REPLACED_BYTES_MAX, |room, token| {
                *room = room.checked_sub(token.0.len())?;
                Some(token.clone())
            });
        fitting.collect()
    }
}

/// A sign-in whose browser is at the authorization server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pending {
    pub terms: Terms,
    pub state: Hidden,
    pub verifier: Hidden,
    pub redirect_uri: String,
    /// The authorization server names itself in its responses (RFC 9207).
    pub needs_iss: bool,
    /// The issuer's name in its metadata. It is empty if the operator has named only endpoints, so that no name is known.
    #[serde(default)]
    pub issuer_alias: Option<String>,
    /// The value of a cookie that the browser must still have.
    pub browser: Option<Hidden>,
    pub expires_ms: u64,
}

/// A client that the gateway has registered. It is used only at that issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Registration {
    pub issuer: String,
    pub redirect_uri: String,
    pub client: Client,
    pub expires_ms: Option<u64>,
    /// Those that it was registered for.
    #[serde(default)]
    pub scopes: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_of_an_assertion_is_read() {
        let terms = r#"{"issuer":"i","token_endpoint":"t","revocation_endpoint":null,"resource":"r","scopes":[],
            "client":{"id":"c","secret":null,"posts_secret":false,"is_registered":false}}"#;
        let stored = r#"{"asking_until_ms":7,"assertion":{"token":"a","expires_ms":9,"terms":TERMS},
            "retries":{"count":2,"issued_ms":5,"terms":TERMS,"why":"w"}}"#;
        let record: Record = serde_json::from_str(&stored.replace("TERMS", terms)).unwrap();
        let assertion = record.assertion.unwrap();
        assert_eq!((record.asking_until_ms, assertion.expires_ms), (7, 9));
        assert_eq!(
            (&*assertion.token.0, record.retries.unwrap().count),
            ("a", 2)
        );
    }
}
