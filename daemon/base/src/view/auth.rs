//! The identity providers whose tokens are accepted.

use super::{ClientTls, Hidden, KnownProvider, OAuthParams, Proxy, ProxyVariables};
use proto::oauth::ClientList;
use std::{fmt, sync::Arc, time::Duration};
use zeroize::Zeroizing;

/// `auth`. Without an issuer only the tokens of grants are accepted.
#[derive(Clone, Debug, Default)]
pub struct Auth {
    pub issuers: Vec<Arc<Issuer>>,
    /// The gateway's URL as clients know it, without a slash at its end; `None`: it follows from `Host`.
    pub url: Option<Arc<str>>,
    /// They seal the credentials for servers: the first seals, and all open.
    pub vault_keys: Arc<[Hidden]>,
}

/// An identity provider.
#[derive(Debug, PartialEq)]
pub struct Issuer {
    /// What its tokens have in `iss`.
    pub name: Arc<str>,
    /// Accepted in `aud` beside the gateway's URL.
    pub audiences: Vec<String>,
    /// Every token must have all of them.
    pub scopes: Vec<String>,
    /// The claim that tells people apart.
    pub subject: String,
    pub keys: KeySource,
    /// The gateway's own client there.
    pub client: Option<OAuthClient>,
    /// The client that every MCP client is given in place of a registration.
    pub lent: Option<OAuthClient>,
    /// The clients to which the gateway issues tokens of its own, for this provider's people.
    pub own_tokens: Option<ClientList>,
    /// Whether the gateway passes the client credentials of programs on to it. `None`: only if it
    /// has `own_tokens`, and no other issuer takes them.
    pub takes_programs: Option<bool>,
    /// It is asked about tokens that are no JWT.
    pub introspects: bool,
    pub tls: ClientTls,
    pub proxy: Option<Arc<Proxy>>,
    /// With `proxy: env`, these decide the way to the other hosts that its metadata name.
    pub proxy_variables: Option<Arc<ProxyVariables>>,
    /// `None`: the issuer's host decides.
    pub provider: Option<KnownProvider>,
    pub params: OAuthParams,
    /// Tokens pass although they have the claims of an ID token.
    pub accepts_id_tokens: bool,
    /// Records and pages have the names and addresses of its people.
    pub shows_names: bool,
    /// Whether a sign-in asks its userinfo endpoint. `None`: the provider's habits decide.
    pub asks_userinfo: Option<bool>,
    /// How long a sign-in lasts from its person's visit to the provider.
    pub sign_in_max: Duration,
}

/// Where an issuer's public keys are.
#[derive(Debug, PartialEq)]
pub enum KeySource {
    /// Its metadata says so.
    Metadata,
    Url(String),
    /// The content of a file.
    Json(serde_json::Value),
}

/// A client that is registered at an issuer.
#[derive(PartialEq)]
pub struct OAuthClient {
    pub id: String,
    pub secret: Option<Zeroizing<String>>,
}

impl fmt::Debug for OAuthClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OAuthClient({})", self.id)
    }
}

impl Issuer {
    /// Whether MCP clients take the gateway for its authorization server.
    pub fn is_behind_gateway(&self) -> bool {
        self.lent.is_some() || self.own_tokens.is_some()
    }
}

impl Auth {
    pub fn is_configured(&self) -> bool {
        !self.issuers.is_empty()
    }

    pub fn issuer(&self, name: &str) -> Option<&Arc<Issuer>> {
        self.issuers.iter().find(|issuer| *issuer.name == *name)
    }

    /// The issuer to which MCP clients are sent: one for which the gateway answers them, or else
    /// the first OAuth server.
    pub fn for_clients(&self) -> Option<&Arc<Issuer>> {
        let all = || self.issuers.iter();
        (all().find(|issuer| issuer.is_behind_gateway()))
            .or_else(|| all().find(|issuer| issuer.keys == KeySource::Metadata))
            .or_else(|| all().next())
    }

    /// The issuer at which browsers sign in: that with `own_tokens`, or the first with a `client_id`.
    pub fn for_browsers(&self) -> Option<&Arc<Issuer>> {
        let with_client = || self.issuers.iter().find(|issuer| issuer.client.is_some());
        self.with_own_tokens().or_else(with_client)
    }

    pub fn with_own_tokens(&self) -> Option<&Arc<Issuer>> {
        self.issuers
            .iter()
            .find(|issuer| issuer.own_tokens.is_some())
    }
}
