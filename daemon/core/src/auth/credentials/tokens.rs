//! Asks a token endpoint for tokens, and reads what its refusals mean.

use super::record::Terms;
use crate::auth::oauth::{
    ClientCredentials, ClientProof, GRANTED_BYTES_MAX, Habits, Metadata, Parameters, Refresh,
    scope_of_refresh,
};
use bytes::Bytes;
use daemon_base::{
    net::{
        fetch::{self, Fetcher},
        http_io::Response,
    },
    view::{AssertionAudience, Hidden, OAuth, SecretMethod},
};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Longest token, client id or client secret, bytes.
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// A token is renewed this long before it expires, or after half of a shorter life.
const EARLY_MS: u64 = 60_000;
/// The longest challenge of a provider, which must fit into a link and into a header.
const CLAIMS_BYTES_MAX: usize = 1 << 10;
/// Errors that speak of the authorization server's own state, whatever status they come with.
const OUTAGES: [&str; 6] = [
    "temporarily_unavailable",
    "server_error",
    "slow_down",
    "ratelimited",
    "internal_error",
    "service_unavailable",
];

/// Who the gateway is at an authorization server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Client {
    pub id: String,
    pub secret: Option<Hidden>,
    /// The secret goes into the form, and not into `Authorization`.
    pub posts_secret: bool,
    /// The gateway has registered it itself.
    pub is_registered: bool,
}

/// What an authorization server has issued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tokens {
    pub access: Hidden,
    pub refresh: Option<Hidden>,
    /// Milliseconds since 1970, by the store's clock; `None`: when the server refuses it.
    pub renew_ms: Option<u64>,
    pub expires_ms: Option<u64>,
    /// The scopes that the answer with the first refresh token has named as granted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub granted: Option<String>,
}

impl Tokens {
    pub fn is_due(&self, now_ms: u64) -> bool {
        self.renew_ms.is_some_and(|at| at <= now_ms)
    }

    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_some_and(|at| at <= now_ms)
    }
}

/// Why there is no token.
pub(super) struct NoToken {
    /// The authorization server has answered, and not with a sign of an outage.
    pub is_refusal: bool,
    /// It has answered at all, so it has issued no token that was lost on the way.
    pub is_answered: bool,
    /// Its word for a refusal, such as `invalid_grant`.
    error: String,
    /// The parameter `claims` with which a new sign-in would get the token.
    pub claims: Option<String>,
    pub why: String,
}

impl From<String> for NoToken {
    fn from(why: String) -> Self {
        Self {
            is_refusal: false,
            is_answered: false,
            error: String::new(),
            claims: None,
            why: format!("token request: {why}"),
        }
    }
}

impl NoToken {
    /// Whether the refresh token has ended beyond doubt.
    pub fn is_dead_token(&self) -> bool {
        matches!(
            &*self.error,
            "invalid_grant" | "bad_refresh_token" | "invalid_refresh_token"
        )
    }

    /// Whether the request is probably wrong for everybody, as with a mistyped `audience`.
    pub fn may_concern_settings(&self) -> bool {
        matches!(
            &*self.error,
            "unsupported_grant_type" | "invalid_target" | "invalid_scope" | "invalid_request"
        )
    }

    /// Whether the provider must see the person again, as for a second factor.
    pub fn wants_person(&self) -> bool {
        self.claims.is_some()
            || matches!(
                &*self.error,
                "interaction_required" | "login_required" | "insufficient_user_authentication"
            )
    }

    /// Whether a client that the gateway has registered is no longer known.
    pub fn has_forgotten(&self, client: &Client) -> bool {
        client.is_registered && is_about_client(&self.error)
    }
}

pub(super) fn is_about_client(error: &str) -> bool {
    matches!(error, "invalid_client" | "unauthorized_client")
}

/// What to change after an OAuth error, as the end of a sentence.
pub(super) fn advice(error: &str, client: &Client, oauth: &OAuth) -> &'static str {
    match error {
        "invalid_scope" => ": set its `scopes` (--scope)",
        "invalid_target" => {
            ": set `oauth_params: { resource: null }` (--oauth-param resource=), or another `resource` there"
        }
        "consent_required" => {
            ": have an administrator consent, and set `oauth_params: { prompt: null }` (--oauth-param prompt=)"
        }
        _ if !is_about_client(error) => "",
        _ if client.is_registered => ": the next sign-in registers a new client",
        _ if oauth.client_key.is_some() => {
            ": check its `client_id`, `client_key_file`, `client_key_id` and `client_assertion_audience`"
        }
        _ => ": check its `client_id` and `client_secret`, and `client_auth`",
    }
}

impl Client {
    pub fn new(id: &str, secret: Option<Hidden>, metadata: &Metadata) -> Self {
        Self {
            id: id.to_owned(),
            secret,
            posts_secret: metadata.has_auth_method("client_secret_post") && !metadata.takes_basic(),
            is_registered: false,
        }
    }

    pub fn configured(oauth: &OAuth, metadata: &Metadata) -> Option<Self> {
        let client = Self::new(
            oauth.client_id.as_ref()?,
            oauth.client_secret.clone(),
            metadata,
        );
        Some(Self {
            posts_secret: client.posts_secret_under(oauth),
            ..client
        })
    }

    fn posts_secret_under(&self, oauth: &OAuth) -> bool {
        oauth
            .secret_method
            .map_or(self.posts_secret, |method| method == SecretMethod::Post)
    }
}

impl Terms {
    pub fn resource<'a>(&'a self, oauth: &'a OAuth) -> &'a str {
        oauth.params.get("resource").unwrap_or(&self.resource)
    }

    /// How the client proves who it is at an endpoint. `oauth` must have no conflict with these terms.
    pub fn credentials<'a>(&'a self, oauth: &'a OAuth, endpoint: &'a str) -> ClientCredentials<'a> {
        let client = &self.client;
        let proof = match &oauth.client_key {
            Some(pem) => ClientProof::Assertion {
                pem: &pem.0,
                key_id: oauth.client_key_id.as_deref(),
                audience: match oauth
                    .assertion_audience
                    .unwrap_or(Habits::of(&self.issuer, oauth.provider).assertion_audience)
                {
                    AssertionAudience::Issuer => &self.issuer,
                    AssertionAudience::Endpoint => endpoint,
                },
            },
            None => ClientProof::of_secret(
                client.secret.as_ref().map(|secret| &*secret.0),
                !client.posts_secret_under(oauth),
            ),
        };
        ClientCredentials {
            id: &client.id,
            proof,
        }
    }

    /// Asks for tokens, whose life counts from `began_ms`.
    pub async fn request(
        &self,
        fetcher: &Fetcher,
        oauth: &OAuth,
        form: Parameters,
        began_ms: u64,
    ) -> Result<Tokens, NoToken> {
        let url = &self.token_endpoint;
        let answer = Box::pin(self.credentials(oauth, url).post(fetcher, url, form)).await?;
        self.tokens_in(&answer, oauth, began_ms)
    }

    /// Spends the refresh token among these tokens, and returns the next ones.
    pub async fn refresh(
        &self,
        fetcher: &Fetcher,
        oauth: &OAuth,
        tokens: &Tokens,
        began_ms: u64,
    ) -> Result<Tokens, NoToken> {
        let usual = self.scopes.join(" ");
        let asked = oauth.params.get("scope").unwrap_or(&usual);
        let refresh = Refresh {
            token: tokens.refresh.as_ref().map_or("", |token| &token.0),
            scope: &scope_of_refresh(asked, tokens.granted.as_deref()),
            resource: self.resource(oauth),
        };
        let url = &self.token_endpoint;
        let client = self.credentials(oauth, url);
        let answer = Box::pin(client.refresh(fetcher, url, refresh)).await?;
        let next = self.tokens_in(&answer, oauth, began_ms)?;
        Ok(Tokens {
            granted: tokens.granted.clone().or(next.granted),
            ..next
        })
    }

    /// Reads the answer of the token endpoint.
    pub fn tokens_in(
        &self,
        answer: &Response<Bytes>,
        oauth: &OAuth,
        began_ms: u64,
    ) -> Result<Tokens, NoToken> {
        let status = answer.status;
        let reply = fetch::json(answer);
        let Some(access) = text(&reply, "access_token").filter(|_| status.is_success()) else {
            let error = reply["error"].as_str().unwrap_or_default();
            let is_refusal = match status.as_u16() {
                _ if OUTAGES.contains(&error) => false,
                // A page that is no JSON comes from a portal or a maintenance notice.
                200..300 => reply.is_object(),
                408 | 429 => false,
                _ => status.is_client_error(),
            };
            let error = if is_refusal { error } else { "" };
            let why = format!(
                "{:.200} gave no token ({:.300}){}",
                self.issuer,
                refusal(status, &reply),
                advice(error, &self.client, oauth)
            );
            return Err(NoToken {
                is_refusal,
                is_answered: true,
                error: error.to_owned(),
                claims: text(&reply, "claims")
                    .map(|claims| claims.0)
                    .filter(|claims| claims.len() <= CLAIMS_BYTES_MAX),
                ..why.into()
            });
        };
        let kind = reply["token_type"].as_str().unwrap_or_default();
        if kind.eq_ignore_ascii_case("dpop") {
            let why = "issues only DPoP tokens, which Tollgate cannot use";
            return Err(format!("{:.200} {why}", self.issuer).into());
        }
        let life = &reply["expires_in"];
        let life_s = life.as_f64().or_else(|| life.as_str()?.parse().ok());
        let life_ms = life_s.filter(|s| *s > 0.0).map(|s| (s * 1e3) as u64);
        let after = |ms| began_ms.saturating_add(ms);
        Ok(Tokens {
            access,
            refresh: text(&reply, "refresh_token"),
            renew_ms: life_ms.map(|ms| after(ms - EARLY_MS.min(ms / 2))),
            expires_ms: life_ms.map(after),
            granted: text(&reply, "scope")
                .map(|scope| scope.0)
                .filter(|scope| scope.len() <= GRANTED_BYTES_MAX),
        })
    }
}

/// A value that can stand in a header.
pub(super) fn text(reply: &Value, key: &str) -> Option<Hidden> {
    let text = reply[key].as_str()?;
    let fits = (1..=TOKEN_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    fits.then(|| Hidden(text.to_owned()))
}

pub(super) fn refusal(status: StatusCode, reply: &Value) -> String {
    match (reply["error"].as_str(), reply["error_description"].as_str()) {
        (Some(error), Some(description)) => format!("{error:.64}: {description}"),
        (Some(error), None) => format!("{error:.64}"),
        (None, _) => status.to_string(),
    }
}
