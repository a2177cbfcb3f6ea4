//! As whom the gateway calls a server, beyond the headers that are the same for everybody.

use super::{
    AssertionAudience, HttpTarget, KnownProvider, OAuthEndpoints, OAuthParams, SecretMethod,
    Server, Transport,
};
use http::HeaderName;
use serde::{Deserialize, Serialize};
use std::{
    fmt,
    sync::{Arc, atomic::AtomicBool},
};

pub const NO_VAULT_KEY: &str = "connections and keys are kept sealed, which needs `auth.vault_key`. Make one with \
    `openssl rand -base64 32 > vault.key`, and give every node `auth: { vault_key: { file: vault.key } }`";

/// What a server's configuration says about credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerAuth {
    pub oauth: Option<OAuth>,
    /// Headers with a claim of the caller's token.
    pub claims: Vec<CallerHeader>,
    /// Headers with a key that each caller has entered.
    pub personal: Vec<CallerHeader>,
    /// Headers of the client that pass.
    pub forward: Vec<HeaderName>,
}

impl ServerAuth {
    pub fn mode(&self) -> Option<OAuthMode> {
        self.oauth.as_ref().map(|oauth| oauth.mode)
    }

    /// Whether each caller must connect or enter a key first.
    pub fn is_personal(&self) -> bool {
        self.mode() == Some(OAuthMode::Person) || !self.personal.is_empty()
    }

    /// Whether the user who runs this process signs in to it.
    pub fn is_of_user(&self) -> bool {
        self.mode() == Some(OAuthMode::User)
    }

    /// Whether something is kept in the vault for it.
    pub fn is_stored(&self) -> bool {
        self.is_personal() || self.asserts() || self.mode() == Some(OAuthMode::Shared)
    }

    /// Whether callers' tokens are exchanged.
    pub fn exchanges(&self) -> bool {
        matches!(
            self.mode(),
            Some(OAuthMode::Exchange | OAuthMode::OnBehalfOf | OAuthMode::IdJag)
        )
    }

    /// Whether they are exchanged for an assertion, whose token is stored for each person.
    pub fn asserts(&self) -> bool {
        self.mode() == Some(OAuthMode::IdJag)
    }

    /// Whether the server can tell callers apart.
    pub fn differs_by_caller(&self) -> bool {
        self.is_personal()
            || self.exchanges()
            || !self.claims.is_empty()
            || !self.forward.is_empty()
    }
}

/// A header whose value depends on the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallerHeader {
    pub name: HeaderName,
    /// The name of the claim, or what a person is asked for.
    pub source: String,
    pub prefix: String,
}

/// How the gateway gets OAuth tokens for a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OAuth {
    pub mode: OAuthMode,
    pub client_id: Option<String>,
    pub client_secret: Option<Hidden>,
    /// A private key in PEM, with which the client signs instead of showing a secret.
    pub client_key: Option<Hidden>,
    /// Empty: those that the server asks for.
    pub scopes: Vec<String>,
    /// The authorization server that the operator vouches for, in the place of the one that the server names.
    pub issuer: Option<String>,
    pub audience: Option<String>,
    pub endpoints: OAuthEndpoints,
    pub params: OAuthParams,
    /// `None`: the issuer's host decides.
    pub provider: Option<KnownProvider>,
    /// `None`: the metadata decide.
    pub secret_method: Option<SecretMethod>,
    pub client_key_id: Option<String>,
    /// `None`: the provider's habits decide.
    pub assertion_audience: Option<AssertionAudience>,
    /// The host of a user's redirect URI; `None`: the provider's habits decide.
    pub callback_host: Option<String>,
    /// The name of one of a user's several sign-ins at this URL.
    pub account: Option<String>,
}

impl OAuth {
    /// Whether the operator, and not the server, has said where codes and secrets go.
    pub fn is_vouched(&self) -> bool {
        self.issuer.is_some() || self.endpoints.token.is_some()
    }

    /// The issuer and the endpoints that the operator has named.
    pub fn named_urls(&self) -> impl Iterator<Item = &String> {
        let OAuthEndpoints {
            authorization,
            token,
            registration,
            revocation,
        } = &self.endpoints;
        [&self.issuer, authorization, token, registration, revocation]
            .into_iter()
            .flatten()
    }

    /// What is wrong with these settings, whether they are keys or flags.
    pub fn problem(&self) -> Option<&'static str> {
        if !self.is_vouched() && self.named_urls().next().is_some() {
            return Some(
                "with an endpoint of your own, also name `issuer` (--issuer) or `token_endpoint` (--token-endpoint): \
                otherwise the server would choose who gets the code",
            );
        }
        self.params
            .get("scope")
            .is_some_and(|scope| !scope.is_empty())
            .then_some("write the scopes as `scopes` (--scope), and not as a parameter")
    }
}

/// Whose OAuth token a server gets.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum OAuthMode {
    /// The gateway's own, for its client credentials.
    Client,
    /// That of one connection, which the operator makes with `tollgate server connect`.
    Shared,
    /// That of each person's own connection.
    Person,
    /// The caller's, exchanged at its issuer for one for this server (RFC 8693).
    Exchange,
    /// The same in the form of Microsoft Entra.
    OnBehalfOf,
    /// Each person's, which the server's `issuer` gives for an assertion of their identity provider (ID-JAG).
    IdJag,
    /// That of the user of a command, once the server asks for one.
    #[default]
    #[serde(skip)]
    User,
}

impl OAuthMode {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Shared => "shared",
            Self::Person => "person",
            Self::Exchange => "exchange",
            Self::OnBehalfOf => "on_behalf_of",
            Self::IdJag => "id_jag",
            Self::User => "user",
        }
    }
}

/// A secret, which `Debug` does not show.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(transparent)]
pub struct Hidden(pub String);

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// For whom a server that tells callers apart is called.
#[derive(Debug, Default)]
pub struct Account {
    /// The server's name with a hash of the rest. Only what has the same shares a connection, a session or a list.
    pub scope: String,
    /// Whose connection, keys or exchanged token it uses.
    pub holder: Option<Arc<str>>,
    /// What the caller's token says, if the holder is a person.
    pub identity: Option<Arc<super::Identity>>,
    /// Those with claims, and those of the client that pass.
    pub headers: Vec<(HeaderName, String)>,
    /// The caller's token, if it is to be exchanged. For a token of
    /// the gateway, the sign-in that `identity` names has the provider's.
    pub subject: Option<Hidden>,
    /// The scopes of that token, sorted, and its sign-in. A narrow token must not get what was
    /// exchanged for a broad one.
    pub token_scopes: String,
    /// Why this caller cannot use the server.
    pub fault: Option<String>,
    /// The server has refused this request until the caller connects again.
    pub must_connect: AtomicBool,
}

impl HttpTarget {
    pub fn oauth(&self) -> Option<&OAuth> {
        self.auth.as_ref()?.oauth.as_ref()
    }
}

impl Server {
    #[inline]
    pub fn http(&self) -> Option<&HttpTarget> {
        match &self.transport {
            Transport::Http(target) => Some(target),
            Transport::Stdio(_) => None,
        }
    }

    #[inline]
    pub fn auth(&self) -> Option<&ServerAuth> {
        self.http()?.auth.as_deref()
    }

    /// Whether its replies may get placeholders in the place of its credentials.
    #[inline]
    pub fn hides_credentials(&self) -> bool {
        !self.rules.hidden_credentials.is_empty() || self.auth().is_some()
    }

    #[inline]
    pub fn account(&self) -> Option<&Account> {
        self.http()?.account.as_deref()
    }

    /// A copy whose parts have counts of references of their own. What the server's replies have
    /// shown stays shared with the original.
    pub fn unshared(&self) -> Self {
        let mut copy = self.clone();
        copy.rules.credentials = self.rules.credentials.iter().cloned().collect();
        if let Transport::Http(target) = &mut copy.transport {
            let mut own = HttpTarget::clone(target);
            own.path = own.path.to_string().parse().unwrap_or(own.path);
            *target = Arc::new(own);
        }
        copy
    }

    /// The same server, reached through another target.
    pub fn with_target(&self, target: HttpTarget) -> Arc<Self> {
        Arc::new(Self {
            transport: Transport::Http(target.into()),
            ..self.clone()
        })
    }

    /// Whether only a running gateway has its token.
    pub fn has_shared_connection(&self) -> bool {
        self.auth().and_then(ServerAuth::mode) == Some(OAuthMode::Shared)
    }

    /// What connections, sessions and lists are kept by: its name, and in a caller's copy the account too.
    #[inline]
    pub fn scope(&self) -> &str {
        self.account().map_or(&self.name, |account| &account.scope)
    }
}
