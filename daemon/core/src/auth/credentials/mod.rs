//! The credentials that servers get and no client sees: OAuth tokens and personal keys (docs/src/credentials.md).
//!
//! ```text
//! upstream ─► present, rejected ─► memory ─► renew ─► store: the cluster's vault, or a user's files
//!                                                       ▲
//! a browser ─► page, or user ─► authorize ──────────────┘       discovery and tokens ─► crate::auth::oauth
//! a caller's token or sign-in ─► exchange ─► memory, or id_jag ─► store
//! ```

mod audience;
mod authorize;
mod challenge;
mod configured;
mod direct;
mod discovery;
mod exchange;
mod id_jag;
mod node;
mod owner;
pub mod page;
mod record;
mod registration;
mod rejected;
mod renew;
mod revoke;
mod shared_sign_in;
pub mod stand_in;
mod store;
mod tokens;
pub mod user;
mod vault;
pub(super) mod visitor;

pub use crate::auth::oauth::renewals::wait_for_renewals;
pub use challenge::Challenge;
pub use node::{CALLBACK, Holder, checked_key, grant_holder, person_holder};
pub use rejected::Rejection;
pub use revoke::Disconnection;
pub use shared_sign_in::SharedSignIn;
pub use store::{SHARED, open_stored};

use crate::{
    auth::own_tokens::OwnTokens,
    state::{peers::Peers, storage::Storage},
};
use daemon_base::{
    clock, lock,
    net::fetch::in_background,
    view::{Account, ActiveView, Hidden, HttpTarget, OAuthMode, ServerAuth},
};
use dashmap::DashMap;
use std::{
    path::PathBuf,
    sync::{Arc, Mutex, OnceLock},
    time::{Duration, Instant},
};
use store::{Place, Store};
use tokens::Tokens;

/// What is stored is read again after this time, so a disconnection holds on every node by then.
const READ_AGAIN: Duration = Duration::from_secs(2);
/// After a failure, and after a server has refused a new token too, the authorization server is left alone for this long.
const PAUSE: Duration = Duration::from_secs(2);
/// The provider is asked for the next exchanged token after this time, so that it can refuse.
const EXCHANGED_LIFE: Duration = Duration::from_secs(300);
/// What a node has in memory for a holder is dropped after this time without a call, or earlier beyond the number.
const ENTRY_IDLE: Duration = Duration::from_secs(600);
const ENTRIES_MAX: usize = 100_000;

pub use proto::admin::sentences::AS_EACH_PERSON;
/// What a command's user does about a server that wants a sign-in.
pub const USE_LOGIN: &str = "sign in for yourself with `tollgate login` and its URL";

/// Why there is no credential. The texts have no secret, and speak of the server as "it".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// Whoever calls must sign in, or enter a key.
    #[error("{0}")]
    NotConnected(String),
    /// An exchange has given this caller no token, and they may read why.
    #[error("{0}")]
    Refused(String),
    /// The same, but a new sign-in of the caller's client would help.
    #[error("{0}")]
    SignInNeeded(String),
    /// The identity provider is failing, so nothing is known about this caller.
    #[error("the identity provider is failing: {}", proto::printable::line(.0))]
    ProviderDown(String),
    #[error("{0}")]
    Failed(String),
    #[error("{}", daemon_base::view::NO_VAULT_KEY)]
    NoVaultKey,
}

impl Problem {
    /// Whether an authorization server has decided against this caller, which ends the token that
    /// they have. After any other problem, that token serves until it expires.
    fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::SignInNeeded(_))
    }
}

impl From<String> for Problem {
    fn from(why: String) -> Self {
        Self::Failed(proto::printable::line(&why).into_owned())
    }
}

/// Whose credentials an entry has, and for what.
#[derive(Debug, PartialEq, Eq, Hash)]
struct EntryKey {
    server: String,
    url: String,
    holder: String,
    token_scopes: String,
}

/// What one request carries.
#[derive(Debug, Default)]
pub struct Presented {
    /// Personal keys, by the names of their headers.
    pub keys: Vec<(String, Hidden)>,
    tokens: Option<Tokens>,
    /// Those that were asked for.
    scopes: Vec<String>,
    /// When its holder connected, milliseconds since 1970.
    pub since_ms: u64,
    /// When its holder last chose an account by a sign-in or a key; 0: nothing is stored for this server.
    pub account_ms: u64,
    /// Its connection is shown as ended, because the server has refused this token once.
    pub was_refused: bool,
    /// Why its token, which is still good, could not be renewed early.
    setback: Option<Problem>,
}

impl Presented {
    pub fn token(&self) -> Option<&Hidden> {
        self.tokens.as_ref().map(|tokens| &tokens.access)
    }
}

/// What a process knows of one holder at one server.
#[derive(Default)]
struct Entry {
    auth: Option<Arc<ServerAuth>>,
    state: Mutex<State>,
    /// Locked while a credential is fetched, so that calls at the same time cause one request.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// And when it was fetched.
    current: Option<(Arc<Presented>, Instant)>,
    failure: Option<(Problem, Instant)>,
    /// When the server last refused a token that was new.
    futile: Option<Instant>,
    challenge: Option<Challenge>,
    /// Further scopes for a token that is kept only here.
    wanted: Vec<String>,
    /// The holder's latest call, for an exchange: a connection outlives the token that it was opened with.
    caller: Option<Arc<Account>>,
    used: Option<Instant>,
}

impl State {
    /// Whether it has a token that could not be had again while its provider is down.
    fn has_valid_token(&self, now_ms: u64) -> bool {
        let tokens = self
            .current
            .as_ref()
            .and_then(|(known, _)| known.tokens.as_ref());
        tokens.is_some_and(|tokens| tokens.expires_ms.is_some_and(|at_ms| now_ms < at_ms))
    }
}

fn is_recent(at: Option<Instant>, span: Duration) -> bool {
    at.is_some_and(|at| clock::since(at) < span)
}

pub struct Credentials {
    store: Store,
    entries: DashMap<EntryKey, Arc<Entry>>,
    swept: Mutex<Instant>,
    /// The URL of the gateway's first listener, for links where nothing names another.
    pub listener: OnceLock<String>,
    /// Has the provider's tokens of the callers who come with the gateway's.
    pub own_tokens: OnceLock<Arc<OwnTokens>>,
}

impl Credentials {
    /// Those of a gateway.
    pub fn of_node(peers: Arc<Peers>, views: Arc<ActiveView>) -> Arc<Self> {
        Self::new(Store {
            storage: Some(Storage::Cluster(peers.handle().clone())),
            views: Some(views),
        })
    }

    /// Those of the user who runs a command.
    pub fn of_user() -> Arc<Self> {
        let named = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
        let base = named.filter(|base| base.is_absolute());
        let base = base.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
        Self::new(Store {
            storage: base.map(|base| Storage::Directory(base.join("tollgate/credentials"))),
            views: None,
        })
    }

    fn new(store: Store) -> Arc<Self> {
        Arc::new(Self {
            store,
            entries: DashMap::new(),
            swept: clock::instant().into(),
            listener: OnceLock::new(),
            own_tokens: OnceLock::new(),
        })
    }

    fn place<'a>(&'a self, target: &'a HttpTarget, holder: &'a str) -> Place<'a> {
        Place {
            store: &self.store,
            target,
            holder,
        }
    }

    fn key(target: &HttpTarget, holder: &str) -> EntryKey {
        EntryKey {
            server: target.server.to_string(),
            url: target.url.to_string(),
            holder: holder.to_owned(),
            token_scopes: String::new(),
        }
    }

    fn entry(&self, target: &HttpTarget) -> Arc<Entry> {
        let mut key = Self::key(target, holder(target).unwrap_or(SHARED));
        key.token_scopes.extend(
            target
                .account
                .as_ref()
                .map(|account| &*account.token_scopes),
        );
        let known = self.entries.get(&key).map(|entry| entry.clone());
        known
            .filter(|entry| entry.auth == target.auth)
            .unwrap_or_else(|| {
                self.sweep();
                let new = || {
                    Arc::new(Entry {
                        auth: target.auth.clone(),
                        ..Entry::default()
                    })
                };
                let mut entry = self.entries.entry(key).or_insert_with(new);
                if entry.auth != target.auth {
                    *entry = new();
                }
                entry.clone()
            })
    }

    fn sweep(&self) {
        let (mut swept, is_full) = (lock(&self.swept), self.entries.len() >= ENTRIES_MAX);
        if is_full || clock::since(*swept) > ENTRY_IDLE {
            *swept = clock::instant();
            let now_ms = self.store.now_ms();
            self.entries.retain(|_, entry| {
                let state = lock(&entry.state);
                let is_needed = is_recent(state.used, ENTRY_IDLE)
                    || state.caller.is_some() && state.has_valid_token(now_ms);
                Arc::strong_count(entry) > 1 || is_needed && !is_full
            });
        }
    }

    /// Makes this process read a holder's record again.
    fn changed(&self, target: &HttpTarget, holder: &str) {
        self.entries.remove(&Self::key(target, holder));
    }

    /// Makes the next request of this caller read what is stored.
    pub fn read_again(&self, target: &HttpTarget) {
        lock(&self.entry(target).state).current = None;
    }

    /// Runs work that speaks to the store and to authorization servers.
    async fn run<T: Send + 'static, F: Future<Output = Result<T, Problem>> + 'static>(
        self: &Arc<Self>,
        target: &HttpTarget,
        work: impl FnOnce(Arc<Self>, HttpTarget) -> F + Send + 'static,
    ) -> Result<T, Problem> {
        let (this, target) = (self.clone(), target.clone());
        let done = in_background(move || work(this, target)).await;
        done.unwrap_or_else(|| Err("the thread for OAuth does not run".to_owned().into()))
    }

    /// Notes the token that a caller has now, if it is to be exchanged.
    pub fn note_caller(&self, target: &HttpTarget) {
        if target.auth.iter().any(|auth| auth.exchanges()) {
            let entry = self.entry(target);
            let mut state = lock(&entry.state);
            // A new sign-in is not answered with the challenge that has caused it.
            let identity_in = |account: &Option<Arc<Account>>| {
                Some(Arc::as_ptr(account.as_ref()?.identity.as_ref()?))
            };
            if identity_in(&state.caller) != identity_in(&target.account) {
                let failure = &mut state.failure;
                failure.take_if(|(problem, _)| matches!(problem, Problem::SignInNeeded(_)));
            }
            state.caller.clone_from(&target.account);
            state.used = Some(clock::instant());
        }
    }

    /// What a request to this server carries now.
    pub async fn present(self: &Arc<Self>, target: &HttpTarget) -> Result<Arc<Presented>, Problem> {
        let Some(auth) = &target.auth else {
            return Ok(Arc::default());
        };
        let needs_caller = auth.exchanges() || !auth.claims.is_empty() || !auth.personal.is_empty();
        let is_node = self.store.is_of_node();
        match &target.account {
            None if needs_caller || is_node && auth.is_personal() => {
                return Err(Problem::NotConnected(AS_EACH_PERSON.into()));
            }
            Some(account) if account.fault.is_some() => {
                return Err(account.fault.clone().unwrap_or_default().into());
            }
            _ if auth.oauth.is_none() && auth.personal.is_empty() => return Ok(Arc::default()),
            _ => {}
        }
        let entry = self.entry(target);
        if let Some(known) = entry.known(entry.turn.try_lock().is_err(), self.store.now_ms()) {
            return known;
        }
        self.run(target, async move |this, target| {
            let _turn = entry.turn.lock().await;
            match entry.known(false, this.store.now_ms()) {
                Some(known) => known,
                None => this.fetch(&target, &entry, None).await,
            }
        })
        .await
    }

    /// Whether what the vault has for this caller was deleted, or replaced after this time. It asks
    /// no authorization server, and a vault that cannot be read has not changed.
    pub(crate) async fn has_changed(self: &Arc<Self>, target: &HttpTarget, after_ms: u64) -> bool {
        let compared = self.run(target, async move |this, target| {
            let auth = target.auth.clone().unwrap_or_default();
            let mut has_changed = false;
            if let Some(holder) = holder(&target).filter(|_| !auth.personal.is_empty()) {
                let (record, _) = this.place(&target, holder).read().await?;
                has_changed |= record.keys.is_empty() || record.account_ms() > after_ms;
            }
            if let Some(OAuthMode::Shared | OAuthMode::Person) = auth.mode() {
                let place = this.place(&target, connection_holder(&target));
                let (record, _) = place.read().await?;
                has_changed |= record.connection.is_none() || record.account_ms() > after_ms;
            }
            Ok(has_changed)
        });
        compared.await.unwrap_or(false)
    }

    /// Says who must connect, and how.
    fn unconnected(&self, target: &HttpTarget, why: Option<&str>) -> Problem {
        let why = proto::printable::line(why.unwrap_or("it wants an OAuth sign-in"));
        match (self.store.handle(), connection_holder(target)) {
            (None, _) => {
                let account = target.oauth().and_then(|oauth| oauth.account.as_ref());
                let flag = account.map(|name| format!(", with --account {name}"));
                Problem::NotConnected(format!("{why}: {USE_LOGIN}{}", flag.unwrap_or_default()))
            }
            (Some(_), SHARED) => Problem::Failed(format!(
                "{why}: run `tollgate server connect {}`",
                target.server
            )),
            (Some(_), _) => Problem::NotConnected(why.into_owned()),
        }
    }

    /// Fetches a credential and remembers it. The caller has the entry's turn.
    async fn fetch(
        &self,
        target: &HttpTarget,
        entry: &Entry,
        refused: Option<&Hidden>,
    ) -> Result<Arc<Presented>, Problem> {
        let fetched = self.obtain(target, entry, refused).await.map(Arc::new);
        let (mut state, now) = (lock(&entry.state), clock::instant());
        state.used = Some(now);
        match &fetched {
            Ok(presented) => {
                state.current = Some((presented.clone(), now));
                state.failure = presented.setback.clone().map(|problem| (problem, now));
            }
            Err(Problem::NotConnected(_)) => (state.current, state.failure) = (None, None),
            Err(problem) => {
                state.failure = Some((problem.clone(), now));
                // What the server has asked for may be what the authorization server refuses.
                if self.store.is_of_node() {
                    (state.challenge, state.wanted) = (None, Vec::new());
                }
                state.current.take_if(|(known, _)| {
                    let has_expired = known
                        .tokens
                        .as_ref()
                        .is_some_and(|tokens| tokens.has_expired(self.store.now_ms()));
                    let is_empty = known.tokens.is_none() && known.keys.is_empty();
                    is_empty
                        || problem.is_refusal()
                        || has_expired
                        || refused.is_some() && known.token() == refused
                });
                // An outage of the cluster or of the authorization server ends no token.
                if let Some((known, _)) = &state.current {
                    return Ok(known.clone());
                }
            }
        }
        fetched
    }

    async fn obtain(
        &self,
        target: &HttpTarget,
        entry: &Entry,
        refused: Option<&Hidden>,
    ) -> Result<Presented, Problem> {
        let (auth, mut presented) = (
            target.auth.clone().unwrap_or_default(),
            Presented::default(),
        );
        if let Some(holder) = holder(target).filter(|_| !auth.personal.is_empty()) {
            let (record, _) = self.place(target, holder).read().await?;
            for header in &auth.personal {
                let key = record.keys.get(header.name.as_str());
                let key =
                    key.ok_or_else(|| Problem::NotConnected("it needs a personal key".into()))?;
                let value = Hidden(format!("{}{}", header.prefix, key.0));
                presented.keys.push((header.name.to_string(), value));
            }
            presented.since_ms = record.since_ms;
            presented.account_ms = record.account_ms();
        }
        let Some(oauth) = &auth.oauth else {
            return Ok(presented);
        };
        let (challenge, wanted, caller, current) = {
            let state = lock(&entry.state);
            let current = state.current.clone();
            (
                state.challenge.clone(),
                state.wanted.clone(),
                state.caller.clone().or(target.account.clone()),
                current,
            )
        };
        let is_unasked =
            challenge.is_none() && current.iter().all(|(known, _)| known.tokens.is_none());
        let now_ms = self.store.now_ms();
        // Only the keys were due.
        let kept = current.filter(|(known, _)| {
            !auth.exchanges()
                && known.token() != refused
                && !known.tokens.iter().any(|tokens| tokens.is_due(now_ms))
        });
        let kept = kept.and_then(|(known, _)| Some((known.tokens.clone()?, known.scopes.clone())));
        let (tokens, scopes) = match (oauth.mode, kept) {
            (OAuthMode::Client, Some(kept)) => kept,
            (OAuthMode::Client, None) => {
                direct::own_token(target, oauth, challenge, &wanted, now_ms).await?
            }
            (OAuthMode::Exchange | OAuthMode::OnBehalfOf, _) => {
                let caller = caller.unwrap_or_default();
                Box::pin(self.exchanged(target, oauth, &caller, &wanted)).await?
            }
            (OAuthMode::IdJag, _) => {
                let redemption = id_jag::Redemption {
                    credentials: self,
                    target,
                    oauth,
                    caller: &caller.unwrap_or_default(),
                    challenge,
                    wanted: &wanted,
                    refused,
                };
                let (connection, setback) = Box::pin(redemption.token()).await?;
                presented.setback = setback;
                (connection.tokens, connection.terms.scopes)
            }
            (OAuthMode::Shared | OAuthMode::Person | OAuthMode::User, _) => {
                let place = self.place(target, connection_holder(target));
                let (record, setback) = match renew::current(&place, oauth, refused).await {
                    // A server that has not asked for OAuth works without a state directory.
                    Err(_) if oauth.mode == OAuthMode::User && is_unasked => return Ok(presented),
                    record => record?,
                };
                (presented.since_ms, presented.setback) = (record.since_ms, setback);
                presented.account_ms = presented.account_ms.max(record.account_ms());
                presented.was_refused = record
                    .connection
                    .iter()
                    .any(|connection| connection.refusal.is_some());
                match record.connection {
                    Some(connection) => (connection.tokens, connection.terms.scopes),
                    None if oauth.mode == OAuthMode::User => return Ok(presented),
                    None => {
                        lock(&entry.state).current = None;
                        return Err(self.unconnected(target, record.lost.as_deref()));
                    }
                }
            }
        };
        (presented.tokens, presented.scopes) = (Some(tokens), scopes);
        Ok(presented)
    }
}

impl Entry {
    /// What holds without asking anybody. During an outage, calls do not wait behind another that `is_asking`.
    fn known(&self, is_asking: bool, now_ms: u64) -> Option<Result<Arc<Presented>, Problem>> {
        let (mut state, auth) = (lock(&self.state), self.auth.as_ref()?);
        state.used = Some(clock::instant());
        let failure = state
            .failure
            .as_ref()
            .filter(|(_, at)| clock::since(*at) < PAUSE);
        let Some((known, fetched)) = &state.current else {
            return failure.map(|(problem, _)| Err(problem.clone()));
        };
        let life = match auth.mode() {
            _ if !auth.personal.is_empty() => READ_AGAIN,
            Some(OAuthMode::Client) => Duration::MAX,
            Some(OAuthMode::Exchange | OAuthMode::OnBehalfOf) => EXCHANGED_LIFE,
            Some(OAuthMode::Shared | OAuthMode::Person | OAuthMode::IdJag | OAuthMode::User)
            | None => READ_AGAIN,
        };
        let tokens = known.tokens.as_ref();
        let is_fresh =
            clock::since(*fetched) < life && !tokens.is_some_and(|tokens| tokens.is_due(now_ms));
        let is_out = failure.is_some() || is_asking && state.failure.is_some();
        let may_serve = is_out && !tokens.is_some_and(|tokens| tokens.has_expired(now_ms));
        (is_fresh || may_serve).then(|| Ok(known.clone()))
    }
}

fn holder(target: &HttpTarget) -> Option<&str> {
    target.account.as_ref()?.holder.as_deref()
}

fn connection_holder(target: &HttpTarget) -> &str {
    let is_own = target.auth.as_ref().and_then(|auth| auth.mode()) == Some(OAuthMode::Person);
    holder(target).filter(|_| is_own).unwrap_or(SHARED)
}
