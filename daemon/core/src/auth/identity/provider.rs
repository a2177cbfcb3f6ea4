//! One issuer as this node knows it: its metadata and keys, and when they are fetched again.
//! `requests` has what is sent to its endpoints.

use super::{
    TokenError,
    health::ProviderHealth,
    keys::{KEYS_MAX, KeySet, Signature},
    pauses::{Cause, Fetch, FetchPauses, QUIET},
    stored::Stored,
};
use crate::auth::oauth::{
    Metadata,
    metadata::{FirstDocument, NoDocument},
};
use bytes::Bytes;
use daemon_base::{
    clock, lock,
    net::{fetch::Fetcher, http_io::Response},
    tasks::spawn,
    view::{Issuer, KeySource},
};
use http::StatusCode;
use proto::{
    admin::people::IssuerStatus,
    http1::FieldName,
    identity::{Jwt, LEEWAY_MS, Refusal, quoted},
};
use serde_json::Value;
use std::{
    path::PathBuf,
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::{Duration, Instant},
};
use tokio::{sync::watch, time::timeout};

const LOG: &str = "daemon::identity::provider";

/// How long a request waits for a fetch.
const FETCH_WAIT: Duration = Duration::from_secs(2);
/// How far a new token's `iat` may lie in the past. Microsoft Entra ID dates tokens back by five
/// minutes.
const BACKDATING_MS: u64 = 300_000 + LEEWAY_MS;
/// How long keys are used before they are fetched again: at least, without `Cache-Control`, and at most.
pub(super) const RENEWAL: [Duration; 3] = [
    Duration::from_secs(300),
    Duration::from_secs(3_600),
    Duration::from_secs(86_400),
];

/// The last good answers.
struct Published {
    metadata: Arc<Metadata>,
    keys: KeySet,
    /// Milliseconds since 1970; `None`: the keys are those of a file.
    fetched_ms: Option<u64>,
}

#[derive(Default)]
struct State {
    published: Option<Arc<Published>>,
    is_fetching: bool,
    /// `None`: at once.
    due: Option<Instant>,
    pauses: FetchPauses,
    /// Why the last regular fetch failed, unless a fetch has succeeded since.
    problem: Option<String>,
    /// Fetches that have failed in a row.
    failures: u32,
    /// The ids of the keys that the issuer has published and no longer does, the latest first.
    withdrawn: Vec<String>,
}

pub(in crate::auth) struct Provider {
    pub(super) issuer: Arc<Issuer>,
    pub(super) health: Mutex<ProviderHealth>,
    /// The metadata of an issuer whose keys do not come by them, and when they were fetched.
    pub(super) discovered: Mutex<Option<(Arc<Metadata>, Instant)>>,
    file: Option<PathBuf>,
    state: watch::Sender<State>,
}

impl Provider {
    /// `before` is the same issuer as it was configured until now.
    pub(super) fn new(issuer: Arc<Issuer>, file: Option<PathBuf>, before: Option<&Self>) -> Self {
        let earlier = before.and_then(Self::published);
        let earlier_keys = earlier.as_ref().map(|earlier| &earlier.keys);
        let published = match &issuer.keys {
            keys if before.is_some_and(|before| before.issuer.keys == *keys) => earlier.clone(),
            KeySource::Json(set) => Some(Arc::new(Published {
                metadata: Arc::default(),
                keys: KeySet::read(set, earlier_keys),
                fetched_ms: None,
            })),
            KeySource::Metadata | KeySource::Url(_) => {
                let stored = file.as_ref().and_then(|file| Stored::read(file, &issuer));
                stored.map(|stored| {
                    Arc::new(Published {
                        keys: KeySet::read(&stored.key_set, earlier_keys),
                        metadata: stored.metadata.into(),
                        fetched_ms: Some(stored.fetched_ms),
                    })
                })
            }
        };
        if let Some(keys) = earlier_keys {
            keys.withdraw_for(published.as_ref().map(|published| &published.keys));
        }
        let state = State {
            published,
            ..State::default()
        };
        Self {
            issuer,
            health: Mutex::default(),
            discovered: Mutex::default(),
            file,
            state: watch::Sender::new(state),
        }
    }

    /// The issuer is no longer configured.
    pub(super) fn withdraw(&self) {
        if let Some(published) = self.published() {
            published.keys.withdraw_for(None);
        }
    }

    fn published(&self) -> Option<Arc<Published>> {
        self.state.borrow().published.clone()
    }

    fn has_file(&self) -> bool {
        matches!(self.issuer.keys, KeySource::Json(_))
    }

    /// Checks the signature. Returns the flag that is set when its key is withdrawn.
    pub(super) async fn verify(
        self: &Arc<Self>,
        jwt: &Jwt<'_>,
    ) -> Result<Arc<AtomicBool>, TokenError> {
        let check = || {
            self.published()
                .map_or(Signature::UnknownKey, |known| known.keys.check(jwt))
        };
        let (mut signature, mut is_current) = (check(), self.has_file());
        if !is_current && !matches!(signature, Signature::Good(_)) {
            // An issuer may bring a key back or reuse its id, so every such token can cause a fetch.
            let is_old = self.was_withdrawn(jwt) || self.predates_keys(jwt);
            let cause = match signature {
                Signature::UnknownKey if is_old => Cause::OldKey,
                Signature::UnknownKey => Cause::NewKey,
                _ => Cause::BadSignature,
            };
            is_current = self.fetch_now(cause).await;
            if is_current {
                signature = check();
            }
            // The last fetch would have shown an old token's key.
            is_current |= is_old;
            // A token without `kid` announces no new key, so keys that are in order suffice to refuse it.
            let state = self.state.borrow();
            is_current |= jwt.key_id.is_none()
                && state.published.is_some()
                && state.problem.is_none()
                && !state.is_fetching;
        }
        let key = || quoted(jwt.key_id.as_deref().unwrap_or("without a kid"));
        let issuer = &self.issuer.name;
        match signature {
            Signature::Good(is_withdrawn) => Ok(is_withdrawn),
            Signature::Bad => {
                let why = format!(
                    "the token's signature ({}) was not made with the key {} of {issuer}: the token was cut or changed, or \
                     is meant for another service of the provider",
                    jwt.algorithm,
                    key()
                );
                Err(Refusal::new("signature", why).into())
            }
            Signature::UnknownKey if is_current => {
                let why = format!(
                    "the token's key, {}, is not in the key set of {issuer}",
                    key()
                );
                Err(Refusal::new("signature", why).into())
            }
            Signature::UnknownKey => Err(TokenError::Unavailable(format!(
                "the token's key, {}, is not known, and {}",
                key(),
                self.why_not_fetched()
            ))),
        }
    }

    fn was_withdrawn(&self, jwt: &Jwt<'_>) -> bool {
        let state = self.state.borrow();
        jwt.key_id.iter().any(|id| state.withdrawn.contains(id))
    }

    /// Whether the token was surely issued before the keys were last fetched.
    fn predates_keys(&self, jwt: &Jwt<'_>) -> bool {
        let fetched_ms = self.published().and_then(|own| own.fetched_ms);
        let times = jwt.claims.issued_ms().zip(fetched_ms);
        times.is_some_and(|(issued_ms, fetched_ms)| issued_ms + BACKDATING_MS <= fetched_ms)
    }

    pub(super) async fn metadata(self: &Arc<Self>) -> Result<Arc<Metadata>, String> {
        if self.published().is_none() {
            self.fetch_now(Cause::NewKey).await;
        }
        let metadata = self.published().map(|published| published.metadata.clone());
        metadata.ok_or_else(|| self.why_not_fetched())
    }

    fn why_not_fetched(&self) -> String {
        let (state, issuer) = (self.state.borrow(), &self.issuer.name);
        match &state.problem {
            Some(problem) => format!("the keys of {issuer} cannot be fetched: {problem}"),
            None if state.is_fetching => format!("{issuer} has not answered yet"),
            None => format!(
                "the keys of {issuer} are fetched at most once in {} s for a token like this",
                QUIET.as_secs()
            ),
        }
    }

    pub(super) fn status(&self) -> IssuerStatus {
        let (state, now_ms) = (self.state.borrow(), clock::now().unix_ms);
        let published = state.published.as_deref();
        let fetched_ms = published.and_then(|published| published.fetched_ms);
        let unusable = published.and_then(|published| match &self.issuer.keys {
            KeySource::Json(_) if published.keys.count() == 0 => Some(NO_KEY.to_owned()),
            _ => super::lend::obstacle(&self.issuer, &published.metadata).map(str::to_owned),
        });
        let failing = lock(&self.health).problem(clock::instant());
        IssuerStatus {
            issuer: self.issuer.name.to_string(),
            keys: published.map_or(0, |published| published.keys.count()),
            age_s: fetched_ms.map(|fetched_ms| now_ms.saturating_sub(fetched_ms) / 1_000),
            problem: state.problem.clone().or(unusable).or(failing),
        }
    }

    pub(super) fn renew_if_due(self: &Arc<Self>) {
        let now = clock::instant();
        self.begin_fetch(|state| {
            state
                .due
                .is_none_or(|due| due <= now)
                .then_some(Fetch::Regular)
        });
    }

    /// Joins the fetch that runs, or begins one unless it is too soon. Returns whether one succeeded in time.
    async fn fetch_now(self: &Arc<Self>, cause: Cause) -> bool {
        let (now, mut states) = (clock::instant(), self.state.subscribe());
        let is_fetching = self.begin_fetch(|state| state.pauses.admit(cause, now));
        let ended = async {
            let state = states.wait_for(|state| !state.is_fetching).await;
            state.is_ok_and(|state| state.failures == 0)
        };
        is_fetching && timeout(FETCH_WAIT, ended).await.unwrap_or(false)
    }

    /// Returns whether a fetch runs now. It is a task of its own, which goes on if those who wait for it leave.
    fn begin_fetch(self: &Arc<Self>, may: impl FnOnce(&mut State) -> Option<Fetch>) -> bool {
        let mut was_fetching = false;
        let mut begun = None;
        self.state.send_if_modified(|state| {
            was_fetching = state.is_fetching;
            if !was_fetching && !self.has_file() {
                begun = may(state);
            }
            state.is_fetching |= begun.is_some();
            begun.is_some()
        });
        if let Some(fetch) = begun {
            spawn(self.clone().renew(fetch));
        }
        begun.is_some() || was_fetching
    }

    async fn renew(self: Arc<Self>, fetch: Fetch) {
        let (before, issuer) = (self.published(), &self.issuer.name);
        let (published, lasts) = match self.fetch(before.as_deref()).await {
            Ok(fetched) => fetched,
            Err(problem) => return self.failed(fetch, problem),
        };
        if let Some(before) = &before {
            before.keys.withdraw_for(Some(&published.keys));
        }
        if let Some(obstacle) = super::lend::obstacle(&self.issuer, &published.metadata) {
            tracing::error!(target: LOG, %issuer, "{obstacle}");
        }
        let (metadata, keys) = (
            Metadata::clone(&published.metadata),
            published.keys.to_value(),
        );
        let stored = Stored::new(&self.issuer, clock::now().unix_ms, metadata, keys);
        self.state.send_modify(|state| {
            if state.problem.take().is_some() || state.published.is_none() {
                tracing::info!(target: LOG, %issuer, keys = published.keys.count(), "the issuer's keys were fetched");
            }
            let former = before.iter().flat_map(|own| own.keys.ids());
            let gone = former.chain(&state.withdrawn).filter(|id| published.keys.ids().all(|own| own != *id));
            state.withdrawn = gone.take(KEYS_MAX).cloned().collect();
            state.published = Some(Arc::new(published));
            (state.is_fetching, state.failures) = (false, 0);
            let due = clock::instant() + lasts;
            let kept = state.due.filter(|_| fetch == Fetch::Extra);
            state.due = Some(kept.map_or(due, |kept| kept.min(due)));
        });
        if let Some(path) = self.file.clone() {
            tokio::task::spawn_blocking(move || {
                if let Err(error) = stored.write(&path) {
                    let path = path.display();
                    tracing::warn!(target: LOG, %path, %error, "an issuer's keys cannot be stored: a restart will need the provider");
                }
            });
        }
    }

    fn failed(&self, fetch: Fetch, problem: String) {
        self.state.send_modify(|state| {
            if state.problem.as_ref() != Some(&problem) {
                let issuer = &self.issuer.name;
                tracing::warn!(target: LOG, %issuer, "the issuer's keys cannot be fetched, and those that are known stay: {problem}");
            }
            if fetch == Fetch::Regular {
                // Without any key nobody can call, so the first attempts follow each other sooner.
                let pause = match state.published {
                    Some(_) => QUIET,
                    None => QUIET.min(Duration::from_secs(1 << state.failures.min(5))),
                };
                let now = clock::instant();
                (state.due, state.problem) = (Some(now + pause), Some(problem));
                state.pauses.restart(now);
            }
            state.is_fetching = false;
            state.failures = state.failures.saturating_add(1);
        });
    }

    /// Also returns for how long the keys may be used.
    async fn fetch(&self, before: Option<&Published>) -> Result<(Published, Duration), String> {
        let fetcher = Fetcher::of_issuer(&self.issuer)?;
        let (metadata, url) = match &self.issuer.keys {
            KeySource::Url(url) => (Metadata::default(), Some(url.clone())),
            KeySource::Metadata | KeySource::Json(_) => {
                let metadata = self.fetch_metadata(&fetcher, before).await?;
                let url = metadata.jwks_uri.clone();
                (metadata, url)
            }
        };
        let (mut keys, mut lasts) = (KeySet::default(), RENEWAL[1]);
        if let Some(url) = &url {
            let reply = fetcher.get(url).await?;
            keys = KeySet::read(&json(url, &reply)?, before.map(|before| &before.keys));
            lasts = max_age(&reply).map_or(lasts, |age| age.clamp(RENEWAL[0], RENEWAL[2]));
        }
        if metadata.is_oauth_document && self.issuer.client.is_some() {
            // Its OpenID document, which sign-ins need, may only be away.
            lasts = RENEWAL[0];
        }
        if keys.count() == 0 && !self.issuer.introspects {
            return Err(match url {
                Some(url) => format!("{}: {NO_KEY}", quoted(&url)),
                None => {
                    "its metadata has no `jwks_uri`: set `auth.jwks`, or `auth.introspect`".into()
                }
            });
        }
        let published = Published {
            metadata: metadata.into(),
            keys,
            fetched_ms: Some(clock::now().unix_ms),
        };
        Ok((published, lasts))
    }

    async fn fetch_metadata(
        &self,
        fetcher: &Fetcher,
        before: Option<&Published>,
    ) -> Result<Metadata, String> {
        let name = &self.issuer.name;
        let mut metadata = discover(fetcher, name, FirstDocument::OpenId).await?;
        if metadata.is_oauth_document && metadata.userinfo_endpoint.is_none() {
            metadata.userinfo_endpoint =
                before.and_then(|known| known.metadata.userinfo_endpoint.clone());
        }
        // OpenID Connect does not define this endpoint, so only the OAuth document may name it.
        if self.issuer.introspects && metadata.introspection_endpoint.is_none() {
            let of_oauth = discover(fetcher, name, FirstDocument::OAuth).await?;
            metadata.introspection_endpoint = of_oauth.introspection_endpoint;
        }
        Ok(metadata)
    }
}

const NO_KEY: &str = "the key set has no RSA, P-256, P-384 or Ed25519 key for signatures: give the provider a signing key";

/// Every URL that sign-in uses of these metadata may be followed, and may stand in a header as it is.
async fn discover(
    fetcher: &Fetcher,
    issuer: &str,
    first: FirstDocument,
) -> Result<Metadata, String> {
    let metadata = Metadata::discover(fetcher, issuer, first, |named| named == issuer)
        .await
        .map_err(|missing| match missing {
            NoDocument::Absent(why) | NoDocument::Redirected(why) => {
                format!("no metadata was found ({why}): check `auth.issuer`, or set `auth.jwks`")
            }
            NoDocument::Failed(why) => why,
        })?;
    if metadata.issuer != issuer {
        return Err(format!(
            "its metadata calls it {}: `auth.issuer` must be equal to that, character by character",
            quoted(&metadata.issuer)
        ));
    }
    let is_plain = |url: &str| {
        url.bytes()
            .all(|byte| byte.is_ascii_graphic() && !b"\\#".contains(&byte))
    };
    let urls = [
        &metadata.jwks_uri,
        &metadata.authorization_endpoint,
        &metadata.token_endpoint,
        &metadata.introspection_endpoint,
    ];
    if let Some(url) = urls
        .into_iter()
        .flatten()
        .find(|url| !is_plain(url) || fetcher.check(url).is_err())
    {
        return Err(format!(
            "its metadata leads to {}, which is no https URL: tell the provider its public address",
            quoted(url)
        ));
    }
    Ok(metadata)
}

fn json(url: &str, reply: &Response<Bytes>) -> Result<Value, String> {
    let failed = |why: &str| format!("{}: {why}", quoted(url));
    match reply.status {
        StatusCode::OK => {
            serde_json::from_slice(&reply.body).map_err(|_| failed("the reply is not JSON"))
        }
        status if status.is_redirection() => Err(failed(
            "the reply is a redirect to another origin or without an end, which is not followed",
        )),
        status => Err(failed(&format!("the reply is {status}"))),
    }
}

fn max_age(reply: &Response<Bytes>) -> Option<Duration> {
    let directives = reply.headers.get(FieldName::CacheControl)?.split(',');
    directives
        .map(str::trim)
        .find_map(|directive| match directive {
            "no-cache" | "no-store" => Some(Duration::ZERO),
            _ => directive
                .strip_prefix("max-age=")?
                .parse()
                .ok()
                .map(Duration::from_secs),
        })
}
