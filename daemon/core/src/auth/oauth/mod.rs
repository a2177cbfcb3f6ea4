//! The OAuth client that sign-in and the credentials for servers share (docs/src/oauth.md).
//!
//! [`Metadata`] say where an authorization server's endpoints are, and its [`Habits`] where it departs from the specifications.
//! A request is a list of [`Parameters`], which becomes a link for a browser or is posted with [`ClientCredentials`].

mod client;
mod habits;
pub mod metadata;
mod refresh;
pub(super) mod renewals;

pub use client::{ClientCredentials, ClientProof};
pub use habits::Habits;
pub use metadata::Metadata;
pub use refresh::{GRANTED_BYTES_MAX, Refresh, may_concern_scope, scope_of_refresh};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use daemon_base::{clock, hash::sha256};
use url::form_urlencoded::Serializer;

/// The scope for a refresh token.
pub const OFFLINE: &str = "offline_access";

/// The grant types of an exchange (RFC 8693), and of a request with an assertion (RFC 7523).
pub const TOKEN_EXCHANGE: &str = "urn:ietf:params:oauth:grant-type:token-exchange";
pub const JWT_BEARER: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";

/// The kinds of token that an exchange takes (RFC 8693 §3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    Access,
    Id,
    Refresh,
}

impl TokenKind {
    pub fn urn(self) -> &'static str {
        match self {
            Self::Access => "urn:ietf:params:oauth:token-type:access_token",
            Self::Id => "urn:ietf:params:oauth:token-type:id_token",
            Self::Refresh => "urn:ietf:params:oauth:token-type:refresh_token",
        }
    }
}

/// The parameters of a request, each once. One without a value is not sent (RFC 6749 §3.1).
#[derive(Clone, Default)]
pub struct Parameters(Vec<(String, String)>);

impl Parameters {
    pub fn of<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        Self::default().with(pairs)
    }

    /// Those of an authorization request for a code, with PKCE.
    pub fn for_code(client_id: &str, redirect_uri: &str, state: &str, verifier: &str) -> Self {
        let challenge = URL_SAFE_NO_PAD.encode(sha256(verifier.as_bytes()));
        Self::of([
            ("response_type", "code"),
            ("client_id", client_id),
            ("redirect_uri", redirect_uri),
            ("state", state),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ])
    }

    /// Those of the request that redeems the code.
    pub fn with_code(code: &str, redirect_uri: &str, verifier: &str) -> Self {
        Self::of([
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", verifier),
        ])
    }

    /// Adds, replaces or removes parameters.
    pub fn with<'a>(mut self, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        for (name, value) in pairs {
            self.0.retain(|(own, _)| own != name);
            if !value.is_empty() {
                self.0.push((name.to_owned(), value.to_owned()));
            }
        }
        self
    }

    /// An endpoint's URL with these parameters in its query.
    pub fn link(&self, endpoint: &str) -> String {
        let (endpoint, fragment) = endpoint.split_at(endpoint.find('#').unwrap_or(endpoint.len()));
        let joint = if endpoint.contains('?') { '&' } else { '?' };
        format!("{endpoint}{joint}{}{fragment}", self.encoded())
    }

    fn encoded(&self) -> String {
        Serializer::new(String::new())
            .extend_pairs(&self.0)
            .finish()
    }
}

/// 256 random bits.
pub fn random_text() -> String {
    URL_SAFE_NO_PAD.encode(clock::random::<32>())
}

/// Compares secrets in constant time.
pub fn is_same(ours: &str, theirs: &str) -> bool {
    aws_lc_rs::constant_time::verify_slices_are_equal(ours.as_bytes(), theirs.as_bytes()).is_ok()
}
