//! What a provider says about a person. [`Identities::vouch`] reads that for every kind of sign-in
//! and for every refresh, so that clients, `/connect` and the dashboard all see the same claims.
//!
//! ```text
//! the ID token ─┬─► claims ─► revoked? ─► the person's record ─► Vouched
//! userinfo ─────┘
//! ```
//!
//! A source that cannot be read is never taken for one without claims, since that would lift
//! restrictions and revocations.
//!
//! An empty 400 from the provider ends a sign-in. So does an OAuth error other than
//! `invalid_client`, `unauthorized_client`, `temporarily_unavailable` and `server_error`. Any other
//! reply, and every 429 or 5xx, counts as an outage.

use super::{
    Identities, Sighting, TokenError,
    provider::Provider,
    requests::{complaint, is_refusal},
};
use crate::auth::oauth::Habits;
use bytes::Bytes;
use daemon_base::{
    clock,
    net::{fetch, http_io::Response},
    view::{Hidden, Identity, Issuer, OAuthClient, SignInTag, View},
};
use proto::identity::{Accepted, Claims, Jwt, Refusal};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;

const WITHOUT_USERINFO: &str = ". If each sign-in and refresh brings an ID token with all claims, the gateway's operator can set `auth.userinfo: false`";

/// A successful answer of the provider's token endpoint.
#[derive(Debug)]
pub(in crate::auth) struct Issued {
    pub id_token: Option<Hidden>,
    pub access: Option<Hidden>,
    pub refresh: Option<Hidden>,
    /// `None`: the scopes that were asked for (RFC 6749 §5.1).
    pub scope: Option<String>,
    pub life_s: Option<u64>,
    /// When the provider was asked. Its claims are at least as new.
    pub asked_ms: u64,
}

impl Issued {
    pub(super) fn read(body: &Value, asked_ms: u64) -> Self {
        let text = |key: &str| Some(body[key].as_str().filter(|own| !own.is_empty())?.to_owned());
        let life = &body["expires_in"];
        Self {
            id_token: text("id_token").map(Hidden),
            access: text("access_token").map(Hidden),
            refresh: text("refresh_token").map(Hidden),
            scope: text("scope"),
            life_s: life.as_u64().or_else(|| life.as_str()?.parse().ok()),
            asked_ms,
        }
    }
}

/// Where a person's claims came from when they signed in. A refresh that lacks one of these sources
/// must not pass for one that shows fewer groups, since that would lift restrictions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::auth) struct ClaimSources {
    /// The provider's own `sub`, whichever claim is `auth.subject`.
    sub: String,
    has_userinfo: bool,
    only_in_id_token: Vec<String>,
}

/// Why the provider is asked.
#[derive(Clone, Copy)]
pub(in crate::auth) enum Occasion<'a> {
    SignIn {
        nonce: &'a str,
    },
    Refresh {
        subject: &'a str,
        sources: &'a ClaimSources,
    },
}

/// A person for whom the provider vouches, and whom no revocation covers.
pub(in crate::auth) struct Vouched {
    pub identity: Arc<Identity>,
    pub sources: ClaimSources,
    /// Since when their record has these claims, if it could be written.
    pub recorded_ms: u64,
}

/// Why there are no claims. Each has the end of a sentence.
#[derive(Debug)]
pub(in crate::auth) enum VouchError {
    /// Asking again is useless, so a sign-in ends.
    Refused(String),
    /// The provider's answer is wrong, which the operator may mend for everybody.
    Invalid(String),
    /// The next attempt may succeed.
    Unavailable(String),
}

impl VouchError {
    fn followed_by(self, advice: &str) -> Self {
        match self {
            Self::Refused(why) => Self::Refused(why + advice),
            Self::Invalid(why) => Self::Invalid(why + advice),
            Self::Unavailable(why) => Self::Unavailable(why + advice),
        }
    }
}

impl From<TokenError> for VouchError {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::Refused(refusal) => Self::Invalid(refusal.why),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

/// The error for a reply that has not brought what was asked for.
fn failure(endpoint: &str, reply: &Response<Bytes>) -> VouchError {
    let why = complaint(endpoint, reply);
    if is_refusal(reply) {
        VouchError::Refused(why)
    } else {
        VouchError::Unavailable(why)
    }
}

/// Whether the claims of an ID token or an assertion have `auth.subject`, which is added if this
/// provider has its value in `sub` there.
fn find_subject(issuer: &Issuer, claims: &mut Claims) -> bool {
    let is_in_sub =
        Habits::of(&issuer.name, issuer.provider).subject_of_id_tokens == Some(&issuer.subject);
    if is_in_sub
        && claims.get(&issuer.subject).is_none()
        && let Some(subject) = claims.text("sub").map(str::to_owned)
    {
        claims.set(&issuer.subject, &subject);
    }
    claims.get(&issuer.subject).is_some()
}

/// The claims of an ID token, and the subject that they name.
async fn id_token(
    provider: &Arc<Provider>,
    client: &OAuthClient,
    token: &str,
    nonce: Option<&str>,
) -> Result<(Claims, Accepted), VouchError> {
    let mut jwt = Jwt::of_provider(token).map_err(TokenError::from)?;
    let issuer = &provider.issuer;
    if jwt.claims.text("iss") != Some(&*issuer.name) {
        let why = format!("the ID token does not come from {}", issuer.name);
        return Err(VouchError::Invalid(why));
    }
    provider.verify(&jwt).await?;
    if !find_subject(issuer, &mut jwt.claims) {
        return Err(VouchError::Invalid(format!(
            "the ID token has no `{}`, which is `auth.subject`: the gateway's operator must have the provider add that \
             claim to ID tokens, or for Okta's `uid` set `auth.provider: okta`",
            issuer.subject
        )));
    }
    let now_ms = clock::now().unix_ms;
    let accepted = jwt
        .claims
        .accept_id_token(&issuer.subject, &client.id, nonce, now_ms);
    Ok((jwt.claims, accepted.map_err(TokenError::from)?))
}

/// The claims that the provider's userinfo endpoint has for `sub`. `None`: it is not asked.
async fn userinfo(
    provider: &Arc<Provider>,
    client: &OAuthClient,
    issued: &Issued,
    sources: &ClaimSources,
) -> Result<Option<Claims>, VouchError> {
    let issuer = &provider.issuer;
    let is_needed = !Habits::of(&issuer.name, issuer.provider).has_needless_userinfo;
    if !issuer.asks_userinfo.unwrap_or(is_needed) {
        return Ok(None);
    }
    let unavailable = |why: &str| VouchError::Unavailable(why.to_owned());
    let metadata = provider.metadata().await.map_err(VouchError::Unavailable)?;
    let url = match &metadata.userinfo_endpoint {
        Some(url) => url,
        None if metadata.is_oauth_document => {
            return Err(unavailable(
                "its OpenID document, which names its userinfo endpoint, was not found",
            ));
        }
        None if sources.has_userinfo => {
            return Err(unavailable("it no longer has a userinfo endpoint"));
        }
        None => return Ok(None),
    };
    // A token with all groups is longer than one that a client may send.
    let token = issued
        .access
        .as_ref()
        .filter(|token| token.0.bytes().all(|byte| byte.is_ascii_graphic()));
    let token =
        token.ok_or_else(|| unavailable("it has issued no token for its userinfo endpoint"))?;
    let reply = provider.userinfo(url, &token.0).await;
    let reply = reply.map_err(VouchError::Unavailable)?;
    if !reply.status.is_success() {
        return Err(failure("userinfo", &reply));
    }
    // OpenID Connect Core §5.3.2
    let claims = match Claims::read(&reply.body) {
        Ok(claims) => claims,
        Err(why) => {
            let text = String::from_utf8_lossy(&reply.body);
            let jwt = Jwt::of_provider(text.trim());
            let jwt =
                jwt.map_err(|_| unavailable(&format!("its userinfo {why}, and is not signed")))?;
            provider.verify(&jwt).await?;
            let is_ours = jwt.claims.get("aud").is_none()
                || jwt.claims.audiences().any(|aud| aud == client.id);
            if !is_ours
                || jwt
                    .claims
                    .text("iss")
                    .is_some_and(|iss| iss != &*issuer.name)
            {
                return Err(VouchError::Invalid(
                    "its userinfo is signed for another client or issuer".into(),
                ));
            }
            jwt.claims
        }
    };
    match claims.text("sub") {
        Some(sub) if sub == sources.sub => Ok(Some(claims.of_person())),
        Some(_) => Err(VouchError::Refused(
            "its userinfo names another person".into(),
        )),
        None => Err(unavailable("its userinfo names no person")),
    }
}

/// The ID token's claims completed by userinfo, and where they have come from.
async fn merged_claims(
    provider: &Arc<Provider>,
    issued: &Issued,
    occasion: Occasion<'_>,
) -> Result<(Claims, String, ClaimSources), VouchError> {
    let refused = |why: &str| VouchError::Refused(why.to_owned());
    let client = provider.issuer.client.as_ref();
    let client = client.ok_or_else(|| refused("`auth.client_id` is gone"))?;
    let token = issued.id_token.as_ref().map(|token| token.0.as_str());
    match occasion {
        Occasion::SignIn { nonce } => {
            let (mut claims, accepted) =
                id_token(provider, client, token.unwrap_or_default(), Some(nonce)).await?;
            let mut sources = ClaimSources {
                sub: claims.text("sub").unwrap_or_default().to_owned(),
                ..ClaimSources::default()
            };
            let more = userinfo(provider, client, issued, &sources).await;
            let more = more.map_err(|error| error.followed_by(WITHOUT_USERINFO))?;
            sources.has_userinfo = more.is_some();
            sources.only_in_id_token = claims
                .clone()
                .of_person()
                .complete(more.clone().unwrap_or_default());
            claims.complete(more.unwrap_or_default());
            Ok((claims, accepted.subject, sources))
        }
        Occasion::Refresh { subject, sources } => {
            let mut claims = Claims::default();
            if let Some(token) = token {
                let (signed, accepted) = id_token(provider, client, token, None).await?;
                if accepted.subject != subject {
                    return Err(refused("its ID token names another person"));
                }
                claims = signed;
            }
            let more = userinfo(provider, client, issued, sources).await?;
            if more.is_none() && token.is_none() {
                return Err(refused("a refresh brings neither an ID token nor userinfo"));
            }
            claims.complete(more.unwrap_or_default());
            claims.set("iss", &provider.issuer.name);
            for name in sources.only_in_id_token.iter().filter(|_| token.is_none()) {
                if claims.get(name).is_none() {
                    claims.withhold(name);
                }
            }
            Ok((claims, subject.to_owned(), sources.clone()))
        }
    }
}

impl Identities {
    /// Reads who the provider says a person is, judges the revocations, and writes their record.
    pub(in crate::auth) async fn vouch(
        &self,
        view: &View,
        issuer: &Arc<Issuer>,
        issued: &Issued,
        occasion: Occasion<'_>,
    ) -> Result<Vouched, VouchError> {
        let (claims, subject, sources) =
            merged_claims(&self.provider(issuer), issued, occasion).await?;
        let accepted = Accepted {
            subject,
            expires_ms: u64::MAX,
        };
        let mut identity = super::identity(issuer, claims, &accepted, Arc::default());
        identity.sign_in = SignInTag {
            id: Some(format!("{:016x}", u64::from_be_bytes(clock::random()))),
            began_ms: view.ends.beginning(&identity.key, issued.asked_ms),
        };
        let identity = Arc::new(identity);
        let sighting = Sighting::of_sign_in(view, &identity, issued.asked_ms);
        if view.is_revoked(&identity) {
            self.directory.note(sighting);
            return Err(VouchError::Refused(
                "your access to this gateway is revoked".into(),
            ));
        }
        if view.undecided(&identity, None, 0).is_some() {
            let why =
                "your token leaves out a claim on which a revocation depends, such as your groups";
            return Err(VouchError::Refused(why.into()));
        }
        let recorded_ms = self.directory.write(sighting).await;
        Ok(Vouched {
            identity,
            sources,
            recorded_ms: recorded_ms.unwrap_or(issued.asked_ms),
        })
    }

    /// The claims of an ID-JAG that this client has shown to the gateway at `base`.
    pub(in crate::auth) async fn verify_assertion(
        &self,
        issuer: &Arc<Issuer>,
        assertion: &str,
        base: &str,
        client_id: &str,
    ) -> Result<Claims, TokenError> {
        let mut jwt = Jwt::of_provider(assertion)?;
        if !jwt.is_assertion() || jwt.claims.text("iss") != Some(&*issuer.name) {
            let why = format!("the assertion is no ID-JAG of {}", issuer.name);
            return Err(Refusal::new("kind", why).into());
        }
        self.provider(issuer).verify(&jwt).await?;
        find_subject(issuer, &mut jwt.claims);
        let now_ms = self.directory.now_ms();
        let accepted = jwt
            .claims
            .accept_assertion(&issuer.subject, base, client_id, now_ms)?;
        jwt.claims.set("sub", &accepted.subject);
        Ok(jwt.claims)
    }

    /// The key of the person whom these tokens are for, if the ID token among them is good.
    pub(in crate::auth) async fn person_in(
        &self,
        issuer: &Arc<Issuer>,
        issued: &Issued,
    ) -> Option<String> {
        let token = &issued.id_token.as_ref()?.0;
        let read = id_token(&self.provider(issuer), issuer.client.as_ref()?, token, None).await;
        Some(super::person_key(&issuer.name, &read.ok()?.1.subject))
    }

    /// Spends a refresh token of the provider, which was granted with this `scope`.
    pub(in crate::auth) async fn refresh(
        &self,
        issuer: &Arc<Issuer>,
        token: &Hidden,
        scope: &str,
    ) -> Result<Issued, VouchError> {
        let client = issuer.client.as_ref();
        let client =
            client.ok_or_else(|| VouchError::Refused("`auth.client_id` is gone".into()))?;
        let provider = self.provider(issuer);
        let asked_ms = self.directory.now_ms();
        let reply = provider.refresh(client, &token.0, scope);
        let reply = reply.await.map_err(VouchError::Unavailable)?;
        let body = fetch::json(&reply);
        let has_token = body["access_token"].is_string() || body["id_token"].is_string();
        if reply.status.is_success() && has_token {
            Ok(Issued::read(&body, asked_ms))
        } else {
            Err(failure("token", &reply))
        }
    }

    /// Asks the provider to end a refresh token (RFC 7009). Returns whether it has confirmed that.
    pub(in crate::auth) async fn revoke(&self, issuer: &Arc<Issuer>, token: &Hidden) -> bool {
        let Some(client) = &issuer.client else {
            return false;
        };
        let reply = self.provider(issuer).revoke(client, &token.0).await;
        reply.is_ok_and(|reply| reply.status.is_success() && fetch::json(&reply)["error"].is_null())
    }
}
