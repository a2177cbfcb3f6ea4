//! Sends a browser to the issuer, and learns who came back: OpenID Connect's code flow with PKCE, state and nonce.
//!
//! All three follow from one random seed, which the browser keeps in a sealed cookie. So any node can finish what another one
//! began, and only in the browser that began it.

use super::{
    Identities,
    provider::Provider,
    vouching::{ClaimSources, Issued, Occasion, VouchError},
};
use crate::auth::oauth::{Habits, Metadata, OFFLINE, Parameters, may_concern_scope};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use daemon_base::{
    clock,
    hash::sha256,
    lock,
    permit::Permits,
    sign_in::{Departure, SignInError},
    view::{Identity, OAuthClient, View},
};
use proto::{identity::quoted, oauth::Form};
use serde_json::Value;
use std::{
    collections::VecDeque,
    net::IpAddr,
    sync::{Arc, Mutex},
};

/// How long a person may take at the provider, seconds.
const LIFE_S: u64 = 600;
const SEED_BYTES: usize = 32;
/// Longest text that is carried through a sign-in, bytes. With it, the head of the reply stays
/// below the 4 KiB that nginx takes by default.
const CARRIED_BYTES_MAX: usize = 2_000;
/// Most sign-ins of which a node remembers that they have ended.
const FINISHED_MAX: usize = 4_096;
/// Most codes that wait for the provider at once.
const OPEN_MAX: usize = 64;
/// Asked for beside `openid` where the provider lists them: they bring a person's names and their
/// groups.
const USUAL_SCOPES: [&str; 3] = ["profile", "email", "groups"];

type Seed = [u8; SEED_BYTES];

/// Sign-ins that return to one URL.
pub struct SignIn<'a> {
    identities: &'a Identities,
    view: &'a View,
    provider: Arc<Provider>,
    client: &'a OAuthClient,
    redirect_uri: &'a str,
}

/// What a client's sign-in asks for beside the person's identity. It needs a refresh token too.
#[derive(Clone, Copy)]
pub(in crate::auth) struct Lasting<'a> {
    /// Further scopes, with spaces between them.
    pub scope: &'a str,
    /// The provider has just refused this sign-in for `offline_access`, which it does not list.
    pub is_offline_refused: bool,
    /// The `claims` with which the provider has refused an exchange of this person.
    pub claims: Option<&'a str>,
}

/// What the provider has issued for a code.
pub(in crate::auth) struct Returned {
    pub issued: Issued,
    nonce: String,
    carried: String,
    set_cookie: String,
}

/// Who came back.
#[derive(Debug)]
pub struct Arrival {
    /// From the ID token and userinfo, with the id of a new sign-in. No revoked grant matches it.
    pub identity: Arc<Identity>,
    pub(in crate::auth) sources: ClaimSources,
    /// Since when the person's record has these claims.
    pub(in crate::auth) recorded_ms: u64,
    /// What else the provider has issued.
    pub(in crate::auth) issued: Issued,
    /// What [`SignIn::begin`] was given.
    pub carried: String,
    /// The value of a `Set-Cookie` header that removes the cookie of [`Departure`].
    pub set_cookie: String,
}

impl From<VouchError> for SignInError {
    fn from(error: VouchError) -> Self {
        match error {
            VouchError::Refused(why) | VouchError::Invalid(why) => Self::Refused(why),
            VouchError::Unavailable(why) => Self::Unavailable(why),
        }
    }
}

/// The seeds whose codes this node has sent. A provider ends the tokens of a code that it sees twice.
#[derive(Default)]
pub(super) struct Finished {
    seeds: Mutex<VecDeque<Seed>>,
    open: Permits,
}

impl Finished {
    fn is_first(&self, seed: &Seed) -> bool {
        let mut seeds = lock(&self.seeds);
        if seeds.contains(seed) {
            return false;
        }
        seeds.truncate(FINISHED_MAX - 1);
        seeds.push_front(*seed);
        true
    }
}

impl<'a> SignIn<'a> {
    /// At the first issuer with a `client_id`. `redirect_uri` must be registered for that client.
    pub fn new(
        identities: &'a Identities,
        view: &'a View,
        redirect_uri: &'a str,
    ) -> Result<Self, SignInError> {
        let issuer = view.auth.for_browsers().ok_or(SignInError::NotConfigured)?;
        Ok(Self {
            identities,
            view,
            provider: identities.provider(issuer),
            client: issuer.client.as_ref().ok_or(SignInError::NotConfigured)?,
            redirect_uri,
        })
    }

    /// `carried` comes back in the [`Arrival`], and nobody else can read or change it.
    pub async fn begin(&self, carried: &str) -> Result<Departure, SignInError> {
        self.depart(carried, None).await
    }

    /// Begins the sign-in of a client.
    pub(in crate::auth) async fn begin_lasting(
        &self,
        carried: &str,
        lasting: Lasting<'_>,
    ) -> Result<Departure, SignInError> {
        self.depart(carried, Some(lasting)).await
    }

    /// The `scope` with which [`Self::begin_lasting`] sends a browser to the provider.
    pub(in crate::auth) async fn scope_of(
        &self,
        lasting: Lasting<'_>,
    ) -> Result<String, SignInError> {
        let metadata = self.provider.metadata().await;
        let metadata = metadata.map_err(SignInError::Unavailable)?;
        Ok(self.scopes(&metadata, Some(lasting)).join(" "))
    }

    async fn depart(
        &self,
        carried: &str,
        lasting: Option<Lasting<'_>>,
    ) -> Result<Departure, SignInError> {
        if carried.len() > CARRIED_BYTES_MAX {
            return Err(SignInError::Refused(
                "the address to return to is too long".into(),
            ));
        }
        let metadata = self
            .provider
            .metadata()
            .await
            .map_err(SignInError::Unavailable)?;
        let missing =
            || SignInError::Unavailable("its metadata has no `authorization_endpoint`".into());
        let endpoint = metadata
            .authorization_endpoint
            .as_deref()
            .ok_or_else(missing)?;
        let (seed, now_ms): (Seed, u64) = (clock::random(), clock::now().unix_ms);
        let (state, nonce) = (derived("state", &seed), derived("nonce", &seed));
        let issuer = &self.provider.issuer;
        let scopes = self.scopes(&metadata, lasting);
        let habits = Habits::of(&issuer.name, issuer.provider);
        let mut offline = Vec::new();
        // OpenID Connect issues a refresh token only after it has asked (Core §11).
        if scopes.contains(&OFFLINE) && !habits.refuses_consent_prompt {
            offline.push(("prompt", "consent"));
        }
        if lasting.is_some() {
            offline.extend(habits.offline_parameters);
        }
        let request = Parameters::for_code(
            &self.client.id,
            self.redirect_uri,
            &state,
            &derived("verifier", &seed),
        )
        .with(offline)
        .with(issuer.params.iter())
        .with(lasting.and_then(|lasting| Some(("claims", lasting.claims?))))
        .with([("scope", &*scopes.join(" ")), ("nonce", &nonce)]);
        let until_ms = now_ms + LIFE_S * 1_000;
        let plain = [&seed[..], &until_ms.to_le_bytes(), carried.as_bytes()].concat();
        let sealed = self.identities.sealer.seal(&plain, &self.context(), now_ms);
        Ok(Departure {
            location: request.link(endpoint),
            set_cookie: self.cookie(&state, &sealed, LIFE_S),
        })
    }

    /// `oauth_params.scope` takes the place of the usual scopes, unless it is for the lent client.
    fn scopes<'s>(&'s self, metadata: &Metadata, lasting: Option<Lasting<'s>>) -> Vec<&'s str> {
        let issuer = &self.provider.issuer;
        let written = issuer.params.get("scope").filter(|_| issuer.lent.is_none());
        let mut usual = match (written, &metadata.scopes_supported) {
            (Some(written), _) => written.split_ascii_whitespace().collect(),
            (None, None) => vec!["profile", "email"],
            (None, Some(_)) => USUAL_SCOPES
                .into_iter()
                .filter(|scope| metadata.has_scope(scope))
                .collect(),
        };
        // A provider need not list all its scopes. Without this one, the refreshes of some repeat
        // the browser's session, and so never show that an account has been disabled.
        let is_refused = Habits::of(&issuer.name, issuer.provider).refuses_offline_scope
            || lasting.is_some_and(|lasting| lasting.is_offline_refused);
        if written.is_none() && (metadata.has_scope(OFFLINE) || !is_refused) {
            usual.push(OFFLINE);
        }
        let further = lasting.map_or("", |lasting| lasting.scope);
        let mut scopes = vec!["openid"];
        for scope in usual.into_iter().chain(further.split_ascii_whitespace()) {
            // A page keeps no refresh token, and at Dex a new one would replace that of the
            // clients.
            if !scopes.contains(&scope) && (scope != OFFLINE || lasting.is_some()) {
                scopes.push(scope);
            }
        }
        scopes
    }

    /// For the request at the redirect URI, with its query and its `Cookie` header. The code leaves only after `state` and `iss`
    /// have been checked, and only once.
    pub async fn finish(
        &self,
        query: &str,
        cookies: &str,
        source: IpAddr,
    ) -> Result<Arrival, SignInError> {
        let returned = self.take_answer(query, cookies, source).await?;
        self.admit(returned).await
    }

    /// The first half of [`Self::finish`], which redeems the code.
    pub(in crate::auth) async fn take_answer(
        &self,
        query: &str,
        cookies: &str,
        source: IpAddr,
    ) -> Result<Returned, SignInError> {
        let (answer, issuer) = (Form::read(query.as_bytes()), &self.provider.issuer);
        let state = answer.get("state").ok_or(SignInError::Stale)?;
        let (seed, carried) = self.open(state, cookies).ok_or(SignInError::Stale)?;
        let metadata = self
            .provider
            .metadata()
            .await
            .map_err(SignInError::Unavailable)?;
        let must_be_named = metadata.authorization_response_iss_parameter_supported;
        if answer
            .get("iss")
            .map_or(must_be_named, |named| *named != *issuer.name)
        {
            return Err(SignInError::Refused(format!(
                "the answer does not come from {}",
                issuer.name
            )));
        }
        let Some(code) = answer.get("code") else {
            let [error, description] =
                ["error", "error_description"].map(|name| answer.get(name).unwrap_or_default());
            return Err(declined(error, description, carried));
        };
        let finished = &self.identities.finished;
        let busy = || SignInError::Unavailable("too many sign-ins wait for it".into());
        let _permit = finished.open.try_take(OPEN_MAX).ok_or_else(busy)?;
        let strangers = &self.identities.strangers;
        if !strangers.may_ask(source) {
            let why = "it has refused too many codes, so try again in a minute";
            return Err(SignInError::Unavailable(why.into()));
        }
        if !finished.is_first(&seed) {
            return Err(SignInError::Stale);
        }
        let issued = self.redeem(code, &seed, &carried).await;
        Ok(Returned {
            issued: issued.inspect_err(|_| strangers.count(source))?,
            nonce: derived("nonce", &seed),
            carried,
            set_cookie: self.cookie(state, "", 0),
        })
    }

    /// The second half of [`Self::finish`], which learns who has come.
    pub(in crate::auth) async fn admit(&self, returned: Returned) -> Result<Arrival, SignInError> {
        let Returned {
            issued,
            nonce,
            carried,
            set_cookie,
        } = returned;
        let occasion = Occasion::SignIn { nonce: &nonce };
        let vouched = self
            .identities
            .vouch(self.view, &self.provider.issuer, &issued, occasion)
            .await?;
        Ok(Arrival {
            identity: vouched.identity,
            sources: vouched.sources,
            recorded_ms: vouched.recorded_ms,
            issued,
            carried,
            set_cookie,
        })
    }

    /// The tokens for a code, with an ID token among them.
    async fn redeem(&self, code: &str, seed: &Seed, carried: &str) -> Result<Issued, SignInError> {
        let verifier = derived("verifier", seed);
        let resource = self
            .provider
            .issuer
            .params
            .get("resource")
            .unwrap_or_default();
        let form = Parameters::with_code(code, self.redirect_uri, &verifier)
            .with([("resource", resource)]);
        let asked_ms = self.identities.directory.now_ms();
        let reply = self.provider.redeem(self.client, form).await;
        let reply = reply.map_err(SignInError::Unavailable)?;
        let body: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        match (body["id_token"].as_str(), body["error"].as_str()) {
            (Some(_), _) if reply.status.is_success() => Ok(Issued::read(&body, asked_ms)),
            (_, Some("invalid_grant")) => Err(SignInError::Stale),
            (_, Some(error @ "invalid_scope")) => Err(declined(error, "", carried.to_owned())),
            (_, Some(error)) => Err(SignInError::Refused(format!(
                "the provider says {}: the gateway's operator must check `auth.client_id` and `auth.client_secret`",
                quoted(error)
            ))),
            _ => Err(SignInError::Unavailable(format!(
                "it answered {} without an ID token",
                reply.status
            ))),
        }
    }

    fn open(&self, state: &str, cookies: &str) -> Option<(Seed, String)> {
        let (name, now_ms) = (self.cookie_name(state), clock::now().unix_ms);
        let mut pairs = cookies
            .split(';')
            .filter_map(|pair| pair.trim().split_once('='));
        let (_, sealed) = pairs.find(|(own, _)| *own == name)?;
        let plain =
            self.identities
                .sealer
                .open_any_length(sealed.as_bytes(), &self.context(), now_ms)?;
        let (seed, rest) = plain.split_first_chunk::<SEED_BYTES>()?;
        let (until_ms, carried) = rest.split_first_chunk()?;
        let holds = now_ms < u64::from_le_bytes(*until_ms) && derived("state", seed) == state;
        holds.then(|| (*seed, String::from_utf8_lossy(carried).into_owned()))
    }

    fn context(&self) -> [&[u8]; 3] {
        let issuer = self.provider.issuer.name.as_bytes();
        [b"sign-in", issuer, self.redirect_uri.as_bytes()]
    }

    fn is_secure(&self) -> bool {
        self.redirect_uri.starts_with("https://")
    }

    /// One of 16 names: several tabs seldom end each other's sign-in, and abandoned ones do not fill the request's head.
    fn cookie_name(&self, state: &str) -> String {
        let prefix = if self.is_secure() { "__Host-" } else { "" };
        format!(
            "{prefix}tollgate-sign-in-{:x}",
            sha256(state.as_bytes())[0] % 16
        )
    }

    /// `Lax`, since the browser comes back from another site.
    fn cookie(&self, state: &str, value: &str, seconds: u64) -> String {
        let secure = if self.is_secure() { "; Secure" } else { "" };
        let name = self.cookie_name(state);
        format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}")
    }
}

fn derived(purpose: &str, seed: &Seed) -> String {
    URL_SAFE_NO_PAD.encode(sha256(&[purpose.as_bytes(), seed].concat()))
}

fn declined(error: &str, description: &str, carried: String) -> SignInError {
    let mut texts = [description, error].into_iter();
    SignInError::Declined {
        said: quoted(texts.find(|text| !text.is_empty()).unwrap_or("nothing")),
        may_concern_scope: may_concern_scope(error, description)
            || error == "invalid_request" && description.is_empty(),
        carried,
    }
}
