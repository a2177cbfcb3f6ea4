//! People who come with a token of an identity provider: the gateway as an OAuth resource server, and sign-in with a browser.
//!
//! ```text
//! token ─► tokens (seen before?) ─no─► provider (keys, or introspection) ─► proto::identity ─► Identity
//!              └────────────────────────────────────yes──────────────────────────────────────────┘
//! ```
//!
//! Nothing here is needed to start or to reload: providers are asked in the background, and their keys are kept on disk.

mod access_token;
mod directory;
mod explain;
mod health;
mod introspect;
mod keys;
mod lend;
pub(super) mod page;
mod pauses;
mod people;
mod provider;
mod record;
mod requests;
mod resource;
mod sign_in;
mod stored;
mod strangers;
mod tokens;
mod vouching;

pub use crate::auth::oauth::Metadata;
pub use access_token::AccessToken;
use daemon_base::view::Identity;
pub use directory::Directory;
pub use page::{ConnectionChange, PAGE_BODY_BYTES_MAX, Visit};
pub use people::is_found;
pub use record::{DashboardSession, Listed, Sighting};
pub use resource::{Base, challenge, endpoint_path};
pub use sign_in::{Arrival, SignIn};
pub(super) use {
    lend::has_path as is_authorization_server_path,
    provider::Provider,
    requests::REFRESH_WAIT,
    resource::is_endpoint,
    sign_in::{Lasting, Returned},
    strangers::Strangers,
    vouching::{ClaimSources, Issued, Occasion, VouchError},
};

use bytes::Bytes;
use daemon_base::{
    attempts::Attempts,
    clock,
    hash::{hash_token, sha256},
    lock,
    net::http_io::Response,
    seal::Sealer,
    view::{Auth, Issuer, SignInTag, View},
};
use proto::{
    admin::people::IssuerStatus,
    identity::{Accepted, Claims, Jwt, PersonName, Refusal, quoted},
    oauth::ACCESS_PREFIX,
};
use proto_ledger::{id::GrantId, limit::HashKey};
use std::{
    collections::HashMap,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, atomic::AtomicBool},
};

const LOG: &str = "daemon::identity";

/// Where a client ends its sign-in (RFC 7009).
pub(super) const REVOKE: &str = "/revoke";
/// Most log lines in a minute about tokens that one rule refuses.
const LOGGED_MINUTE_MAX: usize = 10;

/// Why a token gives no identity.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TokenError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// It cannot be checked now, and may be good: a sentence for the operator.
    #[error("{0}")]
    Unavailable(String),
    /// Its source has sent too many wrong tokens, and has to wait for a question to the issuer.
    #[error("its address has sent more than `bounds.failed_tokens_minute` wrong tokens")]
    Throttled,
}

/// What a node knows of issuers, tokens and people. All its futures are `Send`.
pub struct Identities {
    providers: Mutex<HashMap<Arc<str>, Arc<Provider>>>,
    /// Where the issuers' keys are kept.
    key_directory: Option<PathBuf>,
    tokens: tokens::Tokens,
    token_keys: access_token::TokenKeys,
    questions: Arc<introspect::Questions>,
    lending: lend::Lending,
    pub(super) sealer: Sealer,
    finished: sign_in::Finished,
    strangers: strangers::Strangers,
    logged: Attempts<&'static str>,
    pub people: people::People,
    pub directory: Directory,
    /// The ports of the listeners, for explanations.
    pub ports: Vec<u16>,
}

impl std::fmt::Debug for Identities {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Identities")
    }
}

/// For a process that keeps nothing, and shares nothing with other nodes.
impl Default for Identities {
    fn default() -> Self {
        Self::new(None, &HashKey(clock::random()))
    }
}

impl Identities {
    /// `secret` is the same on all nodes, so that a sign-in may end on another one than it began on.
    pub fn new(data_dir: Option<&Path>, secret: &HashKey) -> Self {
        Self {
            providers: Mutex::default(),
            directory: Directory::default(),
            key_directory: data_dir.map(|dir| dir.join(stored::DIRECTORY)),
            tokens: tokens::Tokens::default(),
            token_keys: access_token::TokenKeys::new(data_dir.map(Path::to_owned)),
            questions: Arc::default(),
            lending: lend::Lending::default(),
            sealer: Sealer::new(secret),
            finished: sign_in::Finished::default(),
            strangers: strangers::Strangers::default(),
            logged: Attempts::default(),
            people: people::People::default(),
            ports: Vec::new(),
        }
    }

    /// Called when a connection shows a token, not for each request. `grant` has served it.
    pub fn note_caller(
        &self,
        view: &View,
        identity: &Arc<Identity>,
        grant: Option<&GrantId>,
        at_ms: u64,
    ) {
        if self.people.note(identity, grant, at_ms) {
            self.directory
                .note(Sighting::of_token(view, identity, at_ms));
        }
    }

    /// The identity of a token that was verified on this node and still holds.
    pub fn known(&self, token: &str, at_ms: u64) -> Option<Arc<Identity>> {
        self.tokens.get(&hash_token(token.as_bytes()), at_ms)
    }

    /// Checks an access token, all but its audience. Waits only for an unknown key, or for an introspection.
    pub async fn verify(
        &self,
        auth: &Auth,
        token: &str,
        at_ms: u64,
    ) -> Result<Arc<Identity>, TokenError> {
        self.verify_from(auth, token, at_ms, false).await
    }

    /// Whether checking this token costs a question to an issuer that has never called it active.
    pub fn is_strange(&self, auth: &Auth, token: &str) -> bool {
        let is_asked = !Jwt::is_shaped(token)
            && !token.starts_with(ACCESS_PREFIX)
            && auth.issuers.iter().any(|issuer| issuer.introspects);
        is_asked && !self.questions.was_active(&hash_token(token.as_bytes()))
    }

    /// `is_suspect`: the token is strange, and its source has sent too many wrong ones.
    pub async fn verify_from(
        &self,
        auth: &Auth,
        token: &str,
        at_ms: u64,
        is_suspect: bool,
    ) -> Result<Arc<Identity>, TokenError> {
        let hash = hash_token(token.as_bytes());
        if let Some(identity) = self.tokens.get(&hash, at_ms) {
            return Ok(identity);
        }
        let (issuer, identity) = if let Some(sealed) = token.strip_prefix(ACCESS_PREFIX) {
            self.open_own(auth, sealed, at_ms).await?
        } else if Jwt::is_shaped(token) {
            let mut jwt = Jwt::read(token)?;
            let issuer = issuer_of(auth, &jwt)?;
            jwt.claims.check_end(at_ms)?;
            let is_withdrawn = self.provider(issuer).verify(&jwt).await?;
            jwt.check_kind()?;
            if issuer.accepts_id_tokens {
                jwt.claims.remove_id_token_hashes();
            }
            let accepted = jwt.claims.accept(&issuer.subject, at_ms)?;
            (
                issuer,
                identity(issuer, jwt.claims, &accepted, is_withdrawn),
            )
        } else {
            let issuer = auth.issuers.iter().find(|issuer| issuer.introspects);
            let why = "the token is neither a grant's nor a JWT: have the provider issue JWTs for this audience, or set \
                       `auth.introspect`";
            let issuer = issuer.ok_or_else(|| Refusal::new("form", why))?;
            let claims = self
                .questions
                .ask(self.provider(issuer), token, is_suspect)
                .await?;
            (issuer, introspect::identity(issuer, claims, at_ms)?)
        };
        let identity = Arc::new(identity);
        // A reload meanwhile may have changed what the token means.
        if self.provider(issuer).issuer == *issuer && self.tokens.insert(hash, identity.clone()) {
            self.people.sweep(at_ms);
        }
        Ok(identity)
    }

    /// An issuer's endpoints. Errors: a sentence for the operator.
    pub async fn metadata(&self, issuer: &Arc<Issuer>) -> Result<Arc<Metadata>, String> {
        self.provider(issuer).metadata().await
    }

    /// The reply for a path of the resource server or of the lent client; `None`: this configuration has no such path.
    pub async fn page(&self, auth: &Auth, visit: &Visit) -> Option<Response<Bytes>> {
        if let Some(reply) = resource::metadata(auth, visit) {
            return Some(reply);
        }
        let issuer = auth.issuers.iter().find(|issuer| issuer.lent.is_some())?;
        self.lending.serve(&self.provider(issuer), visit).await
    }

    /// Whether [`Identities::page`] may have a reply for this path. Scripts of any origin may read those.
    pub fn has_page(path: &str) -> bool {
        path.starts_with(resource::METADATA) || lend::has_path(path) || path == REVOKE
    }

    /// Says why a token is not accepted, a few times a minute for each rule.
    pub fn log_refusal(&self, rule: &'static str, why: &str, source: IpAddr) {
        match self.logged.count(&rule, clock::now()) {
            ..LOGGED_MINUTE_MAX => {
                tracing::warn!(target: LOG, %source, rule, "a token is not accepted: {why}")
            }
            LOGGED_MINUTE_MAX => tracing::warn!(
                target: LOG,
                %source,
                rule,
                "a token is not accepted: {why}; more of this rule are not logged in this minute"
            ),
            _ => {}
        }
    }

    /// Follows the view's issuers, renews keys that are due, and forgets what has expired. Called every few seconds, and for
    /// every new view.
    pub fn sweep(&self, view: &View, at_ms: u64) {
        self.token_keys.follow(&view.auth);
        let mut providers = lock(&self.providers);
        let mut before = std::mem::take(&mut *providers);
        for issuer in &view.auth.issuers {
            let provider = match before.remove(&issuer.name) {
                Some(provider) if provider.issuer == *issuer => provider,
                other => {
                    self.tokens.forget(&issuer.name);
                    self.new_provider(issuer, other.as_deref())
                }
            };
            provider.renew_if_due();
            providers.insert(issuer.name.clone(), provider);
        }
        drop(providers);
        for gone in before.values() {
            gone.withdraw();
            self.tokens.forget(&gone.issuer.name);
        }
        if self.tokens.sweep(at_ms) {
            self.people.sweep(at_ms);
        }
    }

    pub fn status(&self, auth: &Auth) -> Vec<IssuerStatus> {
        let providers = auth.issuers.iter().map(|issuer| self.provider(issuer));
        providers.map(|provider| provider.status()).collect()
    }

    pub(super) fn provider(&self, issuer: &Arc<Issuer>) -> Arc<Provider> {
        let mut providers = lock(&self.providers);
        let entry = providers.entry(issuer.name.clone());
        entry
            .or_insert_with(|| self.new_provider(issuer, None))
            .clone()
    }

    fn new_provider(&self, issuer: &Arc<Issuer>, before: Option<&Provider>) -> Arc<Provider> {
        let file = self.key_directory.as_deref();
        let file = file.map(|directory| stored::path(directory, issuer));
        Arc::new(Provider::new(issuer.clone(), file, before))
    }
}

/// Only this issuer's keys are tried (RFC 8725 §3.8).
fn issuer_of<'a>(auth: &'a Auth, jwt: &Jwt<'_>) -> Result<&'a Arc<Issuer>, Refusal> {
    let named = jwt.claims.text("iss").unwrap_or_default();
    auth.issuer(named).ok_or_else(|| {
        let known: Vec<_> = auth
            .issuers
            .iter()
            .map(|known| quoted(&known.name))
            .collect();
        let hint = match named.starts_with("https://sts.windows.net/") {
            true => "set `requestedAccessTokenVersion` to 2 in the manifest of the API at Entra",
            false => "`auth.issuer` must be equal to it, character by character",
        };
        let (named, known) = (quoted(named), known.join(" or "));
        Refusal::new(
            "issuer",
            format!("the token's issuer is {named}, not {known}: {hint}"),
        )
    })
}

fn identity(
    issuer: &Issuer,
    mut claims: Claims,
    accepted: &Accepted,
    is_withdrawn: Arc<AtomicBool>,
) -> Identity {
    // `who: { sub: … }` then means the person whom the audit trail names.
    claims.set("sub", &accepted.subject);
    Identity {
        issuer: issuer.name.clone(),
        subject: accepted.subject.as_str().into(),
        key: person_key(&issuer.name, &accepted.subject).into(),
        names: Arc::new(if issuer.shows_names {
            PersonName::of(&claims)
        } else {
            PersonName::default()
        }),
        expires_ms: accepted.expires_ms,
        checked_until_ms: accepted.expires_ms,
        audiences: claims.audiences().map(Into::into).collect(),
        claims_json: claims.to_json().as_str().into(),
        is_withdrawn,
        sign_in: SignInTag::of_provider(claims.issued_ms(), accepted.expires_ms),
        standing: Mutex::default(),
        challenge: Mutex::default(),
    }
}

/// The [`person_key`] of the account with these claims.
pub fn key_of(claims: &Claims) -> Option<String> {
    Some(person_key(claims.text("iss")?, claims.text("sub")?))
}

/// [`Identity::key`]. Counters and credentials are stored under it, so it never changes.
pub fn person_key(issuer: &str, subject: &str) -> String {
    let hash = sha256(format!("{}:{issuer}{subject}", issuer.len()).as_bytes());
    hex::encode(&hash[..16])
}
