//! The immutable view: the grants, policies, servers and bounds that requests are checked by. It is replaced whole.

mod addresses;
mod admin_access;
mod admin_accounts;
mod admin_people;
mod approvals;
mod auth;
mod credentials;
mod ends;
mod exceptions;
mod grants;
mod name;
mod oauth;
mod outage_signs;
mod people;
mod proxy_variables;
mod refusals;
mod remote;
mod restrictions;
mod rules;
mod session_losses;
mod short_lists;
mod shown_url;
mod stops;
mod withdrawn_proofs;
mod zone;

pub use addresses::{Address, AddressFault, AddressTable, Addresses};
pub use admin_access::AdminAccess;
pub use admin_accounts::KnownAccounts;
pub use admin_people::AdminPerson;
pub use approvals::{ApprovalSettings, Webhook, WebhookEvent, WebhookFormat};
pub use auth::{Auth, Issuer, KeySource, OAuthClient};
pub use credentials::{Account, CallerHeader, Hidden, NO_VAULT_KEY, OAuth, OAuthMode, ServerAuth};
pub use ends::{End, Ends, SignInTag};
pub use exceptions::Exception;
pub use grants::{Bindings, GrantChange, Grants};
pub use name::{NAME_MAX, is_name};
pub use oauth::{AssertionAudience, KnownProvider, OAuthEndpoints, OAuthParams, SecretMethod};
pub use outage_signs::{OutageSigns, OutageTest};
pub use people::{Identity, Person, PersonalGrant, Standing, split_grant_id};
pub use proxy_variables::ProxyVariables;
pub use remote::{AddressPin, ClientTls, HttpTarget, HttpTransport, PoolKey, Proxy};
pub use restrictions::RestrictedBindings;
pub use rules::{
    Decider, PinMode, RulesInUse, Scanner, ScannerApi, ServerRules, without_credentials,
};
pub use shown_url::{HIDDEN, without_secrets};
pub use stops::{Stop, StopSubject, StopTarget, Stops};
pub use withdrawn_proofs::{DASHBOARD_SESSION_S, RESTORED};
pub use zone::Zone;

use crate::{bounds::Bounds, broadcast::Broadcast, clock, lock, sys::privileges};
use arc_swap::ArcSwapOption;
use proto::{
    grant::TokenHash,
    identity::Who,
    policy::{Baseline, Keys, Policy},
};
use proto_ledger::id::{GrantId, PolicyName, ServerName};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;
use withdrawn_proofs::{REVOCATION, WithdrawnProofs};

/// Where a resource is defined. A name that is defined in both places is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DefinedIn {
    /// In this node's files.
    File,
    /// In the cluster's log.
    Cluster,
}

impl DefinedIn {
    /// The word in what is shown.
    pub fn as_str(self) -> &'static str {
        match self {
            DefinedIn::File => "file",
            DefinedIn::Cluster => "cluster",
        }
    }
}

/// Everything that requests are checked against.
#[derive(Clone, Debug)]
pub struct View {
    /// Counts up by one with every view that takes effect, from 1.
    pub revision: u64,
    /// Grants by the hash of their token (during a rotation one grant may have two).
    pub grants: Grants,
    /// The keys in `grants` of those with `who`, in the order in which they are tried.
    pub people: Vec<TokenHash>,
    pub restricted: RestrictedBindings,
    /// The issuers whose tokens are accepted.
    pub auth: Arc<Auth>,
    pub servers: BTreeMap<ServerName, Arc<Server>>,
    /// Those for several servers, [`ALL_SERVERS`] among them.
    pub endpoints: Arc<BTreeMap<ServerName, Endpoint>>,
    /// Policies as they are used, each once for every server that it is used on.
    pub policies: BTreeMap<(PolicyName, ServerName), UsedPolicy>,
    /// The documents of the policies in the files, used or not.
    pub policy_texts: Arc<BTreeMap<String, String>>,
    /// The file that each of these is written in.
    pub policy_files: Arc<BTreeMap<String, String>>,
    /// Who may use the admin API with a role.
    pub admin_people: Arc<[AdminPerson]>,
    /// `None`: the configuration has no `admin.tcp`, so nobody is accepted there.
    pub admin_access: Option<Arc<AdminAccess>>,
    /// What is stopped. [`ActiveView`] puts them into every view that takes effect.
    pub stops: Option<Arc<Stops>>,
    /// The sign-ins that have been ended. They come with the stops.
    pub ends: Arc<Ends>,
    /// The version of the cluster's control plane that is in here; 0: nothing of it.
    pub control: u64,
    /// Resources of the cluster that cannot be used on this node.
    pub unresolved: Arc<[Unresolved]>,
    /// What is wrong with servers and policies that are active all the same.
    pub warnings: Vec<String>,
    /// Only to be shown: the grants have their servers already.
    pub access: Arc<[AccessSummary]>,
    pub approvals: Arc<ApprovalSettings>,
    pub deciders: Arc<BTreeMap<String, Decider>>,
    pub scanners: Arc<BTreeMap<String, Scanner>>,
    /// Only to be shown: the policies have it already.
    pub baseline: Arc<Baseline>,
    /// [`ActiveView`] completes this in every view that takes effect.
    pub rules: RulesInUse,
    pub bounds: Arc<Bounds>,
    /// Accepted `Host` values beyond loopback names and the listeners' addresses, lower case, without port.
    pub hosts: Vec<String>,
    /// Accepted `Origin` values beyond those of accepted hosts, e.g. `https://app.example.com`.
    pub origins: Vec<String>,
}

/// The name of the endpoint `/mcp`.
pub const ALL_SERVERS: &str = "*";

/// One path for several servers.
#[derive(Clone, Debug, Default)]
pub struct Endpoint {
    /// `None`: all. A caller gets those that its grant covers.
    pub servers: Option<Vec<ServerName>>,
    /// It lists a tool that finds the others, and one that calls them.
    pub search: bool,
}

impl Endpoint {
    pub fn has(&self, server: &Server) -> bool {
        self.servers
            .as_ref()
            .is_none_or(|all| all.contains(&server.name))
    }
}

/// An access set in words.
#[derive(Clone, Debug)]
pub struct AccessSummary {
    pub name: String,
    pub origin: DefinedIn,
    pub text: String,
    /// The servers that it has now.
    pub servers: Vec<String>,
    /// Its patterns and exceptions that match no server.
    pub unmatched: Vec<String>,
}

/// A policy on a server.
#[derive(Clone, Debug)]
pub struct UsedPolicy {
    /// The policy, compiled for that server.
    pub policy: Arc<Policy>,
    /// Where its document is.
    pub origin: DefinedIn,
}

/// A resource of the cluster that cannot be used on this node. What needs it is refused; everything else works.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unresolved {
    pub kind: proto_ledger::control::Kind,
    pub name: String,
    pub version: u64,
    /// Why, a sentence each, with places in its document.
    pub why: Vec<String>,
}

/// A grant as the gateway sees it.
#[derive(Clone, Debug)]
pub struct Grant {
    pub id: GrantId,
    /// It is higher than that of any deleted grant with this id, if the cluster has given it one.
    pub generation: Option<u64>,
    /// The people whom it is for; `None`: it has tokens.
    pub who: Option<Arc<Who>>,
    /// Of a person's copy: the id of the grant itself, or of the one that an exception extends.
    pub copy_of: Option<GrantId>,
    /// A name for people.
    pub label: Option<Arc<str>>,
    /// The owner of its marks, if it shares them with its client's other grants: [`Grant::client_key`].
    pub client: Option<GrantId>,
    /// Refused from this moment on, milliseconds since 1970.
    pub expires_ms: Option<u64>,
    /// Refused always: kept in the file so that the audit can name it.
    pub revoked: bool,
    /// Where it is defined. One of the cluster is refused while this node's knowledge of the cluster is too old.
    pub origin: DefinedIn,
    /// This entry is for a token that was replaced: `expires_ms` is that token's end.
    pub former: bool,
    /// It cannot be used on this node: everything is refused.
    pub barred: bool,
    /// Servers that it names and that cannot be used on this node.
    pub unresolved: Vec<ServerName>,
    /// The servers it may use. Grants with the same servers and policies share them.
    pub servers: Arc<Bindings>,
    /// The keys of its counters.
    pub keys: Keys,
    pub terms: GrantTerms,
}

/// What a grant says beside whom it is for and what they may call.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GrantTerms {
    /// How long a call waits for an approval in all, before its agent gets a plain result.
    pub hold_max: Option<Duration>,
    /// It gives nothing, and its policies apply beside those of its people's grants.
    pub restricts: bool,
    pub budget: Option<proto::policy::BudgetTerms>,
    pub exception: Option<Arc<Exception>>,
}

impl GrantTerms {
    /// Completes an exception's own terms with those of the grant that it extends.
    pub fn extending(&self, extended: &Self) -> Self {
        Self {
            hold_max: self.hold_max.or(extended.hold_max),
            restricts: false,
            budget: self.budget,
            exception: self.exception.clone(),
        }
    }
}

/// No id of a grant has a space.
const CLIENT_PREFIX: &str = "client ";

impl Grant {
    pub fn client_key(name: &str) -> GrantId {
        GrantId::new(&format!("{CLIENT_PREFIX}{name}"))
    }

    /// The name of the client that holds it.
    #[inline]
    pub fn client_name(&self) -> Option<&str> {
        self.client.as_deref()?.strip_prefix(CLIENT_PREFIX)
    }

    /// The id that operators know it by: without the person, if it is a copy.
    #[inline]
    pub fn name(&self) -> &GrantId {
        self.copy_of.as_ref().unwrap_or(&self.id)
    }

    /// Where it may have been revoked. People can be revoked in the cluster, wherever their grant is.
    #[inline]
    pub fn revocable_in(&self) -> DefinedIn {
        match self.who {
            Some(_) => DefinedIn::Cluster,
            None => self.origin,
        }
    }

    /// Whether the control plane can change what it allows. Commands change imported grants too,
    /// but cannot lift a revocation in a file.
    pub fn depends_on_cluster(&self) -> bool {
        self.revocable_in() == DefinedIn::Cluster
            || !self.revoked && proto::grant::is_imported(self.label.as_deref())
    }

    /// Whether it has not expired at this time, milliseconds since 1970.
    pub fn lives(&self, at_ms: u64) -> bool {
        self.expires_ms.is_none_or(|expires_ms| at_ms < expires_ms)
    }
}

/// What a grant may do on one server.
#[derive(Clone, Debug)]
pub struct Binding {
    pub server: Arc<Server>,
    /// Its policy there; without one every call is denied.
    pub policy: Option<Arc<Policy>>,
    /// The budget of its grant, which all bindings of that grant share.
    pub budget: Option<Arc<proto::policy::Budget>>,
}

/// A server behind the gateway.
#[derive(Clone, Debug, PartialEq)]
pub struct Server {
    /// Its name: the last segment of `/mcp/<name>`.
    pub name: ServerName,
    pub origin: DefinedIn,
    /// How it is reached.
    pub transport: Transport,
    pub state: State,
    /// What the names of its tools begin with at an endpoint for several servers; it may be empty.
    pub prefix: String,
    /// Methods passed although the closed table does not know them.
    pub extra_methods: Vec<String>,
    /// Whether it is told the client's roots.
    pub roots: bool,
    /// Absolute timeout of one call (the bound `upstream_timeout`, or the server's own).
    pub timeout: Duration,
    /// Most calls in flight.
    pub calls: usize,
    pub rules: ServerRules,
}

/// For whom a server remembers something between calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// For nobody: all grants share one connection or process on each node.
    None,
    /// Each session has its own. Clients without a session share one with the others of their grant.
    Grant,
    /// Each session has its own, and clients must have one. An endpoint for several servers leaves it out for the others.
    Session,
    /// As `session`, but an endpoint for several servers rejects the others, so that they begin a session.
    Client,
}

impl State {
    pub fn needs_session(self) -> bool {
        matches!(self, Self::Session | Self::Client)
    }
}

/// How a server is reached.
#[derive(Clone, Debug, PartialEq)]
pub enum Transport {
    Http(Arc<HttpTarget>),
    /// A child process that speaks JSON-RPC lines.
    Stdio(StdioTarget),
}

impl Transport {
    /// The URL or the command. Either may contain a secret, so this text is for comparing and not for showing.
    pub fn address(&self) -> String {
        match self {
            Self::Http(target) => target.url.to_string(),
            Self::Stdio(target) => format!("{:?}", target.command),
        }
    }

    /// Whether a session that began with `self` still speaks to the same peer after a reload: the same URL, the same
    /// command. Another timeout or another upstream token ends no session.
    pub fn same_peer(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Http(ours), Self::Http(theirs)) => {
                ours.url == theirs.url && ours.is_sse() == theirs.is_sse()
            }
            (Self::Stdio(ours), Self::Stdio(theirs)) => ours == theirs,
            (Self::Http(_), Self::Stdio(_)) | (Self::Stdio(_), Self::Http(_)) => false,
        }
    }
}

/// A command to start.
#[derive(Clone, Debug, PartialEq)]
pub struct StdioTarget {
    pub command: Vec<String>,
    /// Its environment beyond PATH, HOME, LANG, TMPDIR; resolved values, never logged.
    pub env: Vec<(String, String)>,
    pub dir: Option<PathBuf>,
    /// Most processes at once.
    pub processes_max: usize,
    pub run_as: RunAs,
    /// Resource limits of the child.
    pub rlimits: Rlimits,
}

/// The user of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunAs {
    /// One that no other server has.
    Own,
    /// This one.
    User { uid: u32, gid: u32 },
    /// The gateway's, with everything that the gateway can read.
    Gateway,
}

impl Server {
    /// Whether it is a command that needs another user, and this node may not change users.
    pub fn cannot_start(&self) -> bool {
        matches!(&self.transport, Transport::Stdio(target) if target.run_as != RunAs::Gateway)
            && !privileges::may_change_users()
    }
}

/// Resource limits; `None` = inherited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rlimits {
    /// RLIMIT_DATA on Linux and RLIMIT_AS elsewhere, bytes.
    pub memory_bytes: Option<u64>,
    /// RLIMIT_CPU, seconds.
    pub cpu_seconds: Option<u64>,
    pub files: Option<u64>,
}

/// How a caller shows which grant is its own.
#[derive(Clone, Debug)]
pub enum Credential {
    Token(TokenHash),
    Person(Arc<PersonalGrant>),
}

/// Why a credential opens nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessDenied {
    /// No grant has it.
    Unknown,
    Revoked,
    Expired,
    /// The grant, or the server for it, cannot be used on this node.
    Unresolved,
    /// No server has this name.
    NoServer,
    /// The grant does not cover the server.
    OtherServer,
    /// A revoked grant matches the person.
    PersonRevoked,
    /// The sign-in that the person's token comes from has been ended.
    SignedOut,
    /// A token with more scopes would have a grant.
    Scope,
    /// No grant that is for the person covers the server.
    NoGrant,
    /// A grant or a revocation depends on a claim that the person's token says it has left out.
    ClaimWithheld,
}

impl View {
    /// A reload makes its servers anew, and must not forget where their sessions and replicas are.
    fn inherit_addresses(&self, earlier: &Self) {
        for (name, server) in &self.servers {
            let before = earlier.servers.get(name).and_then(|server| server.http());
            if let Some((now, before)) = server.http().zip(before)
                && !Arc::ptr_eq(&now.observed, &before.observed)
                && (&now.pool.host, now.pool.port) == (&before.pool.host, before.pool.port)
            {
                now.observed.addresses.inherit(&before.observed.addresses);
            }
        }
    }

    /// The grant of a credential, at this time in milliseconds since 1970. The only look-up of grants: for the early refusal,
    /// for the decision, and for open streams after a change.
    #[inline]
    pub fn grant<'a>(
        &'a self,
        credential: &'a Credential,
        at_ms: u64,
    ) -> Result<&'a Arc<Grant>, AccessDenied> {
        let found = match credential {
            Credential::Token(hash) => self.grants.get(hash),
            Credential::Person(own) => {
                let copy = own.current(self, at_ms);
                return copy.map_or_else(|| self.grant_of(&own.person, None, at_ms), Ok);
            }
        };
        let grant = found.ok_or(AccessDenied::Unknown)?;
        if grant.revoked {
            return Err(AccessDenied::Revoked);
        }
        if !grant.lives(at_ms) {
            return Err(AccessDenied::Expired);
        }
        if grant.barred {
            return Err(AccessDenied::Unresolved);
        }
        Ok(grant)
    }

    /// What a credential may do at a server.
    pub fn authorize<'a>(
        &'a self,
        credential: &'a Credential,
        server: &str,
        at_ms: u64,
    ) -> Result<(&'a Arc<Grant>, &'a Binding), AccessDenied> {
        if let Credential::Person(own) = credential {
            let copy = own.current(self, at_ms);
            let found = copy.and_then(|copy| Some((copy, copy.servers.get(server)?)));
            return found.map_or_else(|| self.binding_of(&own.person, server, at_ms), Ok);
        }
        let grant = self.grant(credential, at_ms)?;
        if let Some(binding) = grant.servers.get(server) {
            return Ok((grant, binding));
        }
        Err(
            match grant.unresolved.iter().any(|name| **name == *server) {
                true => AccessDenied::Unresolved,
                false if self.servers.contains_key(server) => AccessDenied::OtherServer,
                false => AccessDenied::NoServer,
            },
        )
    }

    /// The policies as they are used by the grants of the view: compiled ones that nobody uses are not among them.
    pub fn used_policies<'g>(
        grants: impl IntoIterator<Item = &'g Arc<Grant>>,
        origin: impl Fn(&str) -> DefinedIn,
    ) -> BTreeMap<(PolicyName, ServerName), UsedPolicy> {
        let mut seen = HashSet::new();
        let mut used = BTreeMap::new();
        for (server, binding) in grants.into_iter().flat_map(|grant| &*grant.servers) {
            let Some(policy) = &binding.policy else {
                continue;
            };
            // Thousands of grants share a policy: only the first costs more than this.
            if seen.insert(Arc::as_ptr(policy)) {
                let origin = origin(&policy.name);
                let key = (PolicyName::new(&policy.name), server.clone());
                let policy = policy.clone();
                used.insert(key, UsedPolicy { policy, origin });
            }
        }
        used
    }
}

/// The active view. Open streams are notified of a new one.
#[derive(Debug)]
pub struct ActiveView {
    current: ArcSwapOption<View>,
    revision: AtomicU64,
    changed: Broadcast<u64>,
    /// Locked while the view is replaced.
    stops: Mutex<(Option<Arc<Stops>>, Arc<Ends>)>,
    /// The version of the control plane whose stops are in force.
    stops_version: watch::Sender<u64>,
    /// The version whose stops are on the disk too, or why the newest cannot be written.
    pub stored_stops: watch::Sender<Result<u64, String>>,
    withdrawn: Mutex<WithdrawnProofs>,
    pub accounts: KnownAccounts,
}

impl Default for ActiveView {
    fn default() -> Self {
        Self {
            current: ArcSwapOption::empty(),
            revision: AtomicU64::new(0),
            changed: Broadcast::new(0),
            stops: Mutex::default(),
            stops_version: watch::channel(0).0,
            stored_stops: watch::channel(Ok(0)).0,
            withdrawn: Mutex::default(),
            accounts: KnownAccounts::default(),
        }
    }
}

impl ActiveView {
    /// `None` until the first view is activated.
    pub fn load(&self) -> Option<Arc<View>> {
        self.current.load_full()
    }
    /// Whether the view of this revision is still the active one; one atomic load.
    pub fn is_active(&self, revision: u64) -> bool {
        self.revision() == revision
    }
    /// That of the active view.
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }
    /// Replaces the active view and notifies the streams. Returns its revision, which is higher than any before.
    pub fn activate(&self, view: Arc<View>) -> u64 {
        let stops = self.stops.lock().unwrap_or_else(PoisonError::into_inner);
        lock(&self.withdrawn).follow_view(&view, clock::now().unix_ms);
        self.replace(view, stops.clone())
    }
    /// Notes that a leader has confirmed the active view. Revocations of people that are only
    /// remembered from before the start end with that.
    pub fn confirm_revocations(&self) {
        let stops = lock(&self.stops);
        let Some(view) = self.load() else {
            return;
        };
        let has_lifted = lock(&self.withdrawn).confirm(&view, clock::now().unix_ms);
        if has_lifted {
            self.replace(view, stops.clone());
        }
    }
    /// Whether a view since this time has lacked this proof of an operator, or the grant with this id, after an earlier one had it.
    pub fn was_withdrawn(&self, proof: &str, since_ms: u64) -> bool {
        lock(&self.withdrawn).has_since(proof, since_ms)
    }
    /// Whether this node's files have had a grant with this id ever since this time.
    pub fn has_kept_grant(&self, id: &str, since_ms: u64) -> bool {
        let proofs = lock(&self.withdrawn);
        let first_ms = proofs.in_files_ms.get(id);
        first_ms.is_some_and(|first_ms| *first_ms <= since_ms) && !proofs.has_since(id, since_ms)
    }
    /// Whether this node knows of an earlier grant with this id.
    pub fn had_grant(&self, id: &str) -> bool {
        lock(&self.withdrawn).withdrawn_ms.contains_key(id)
    }
    /// Whether an account reaches this entry of `admin.people` only because an earlier one with a lower role was removed.
    pub fn would_raise_role(&self, entry: &AdminPerson, claims: &proto::identity::Claims) -> bool {
        lock(&self.withdrawn).would_raise(entry, claims)
    }

    /// Whether any people were revoked since this time.
    pub fn has_revoked_people(&self, since_ms: u64) -> bool {
        self.was_withdrawn(REVOCATION, since_ms)
    }
    /// When each proof and grant was last withdrawn, milliseconds since 1970, and those that the next start is compared with.
    pub fn withdrawals(&self) -> (HashMap<String, u64>, HashSet<String>) {
        let proofs = lock(&self.withdrawn);
        (proofs.withdrawn_ms.clone(), proofs.present.clone())
    }

    /// Takes the [withdrawals](Self::withdrawals) from before a restart, ahead of the first view.
    pub fn add_withdrawals(&self, earlier: HashMap<String, u64>, present: HashSet<String>) {
        let mut proofs = lock(&self.withdrawn);
        proofs.withdrawn_ms.extend(earlier);
        proofs.present.extend(present);
    }

    /// Puts these stops and ends into the active view and all later ones.
    pub fn set_stops(&self, new: Option<Stops>, ends: Ends) {
        let mut stops = self.stops.lock().unwrap_or_else(PoisonError::into_inner);
        *stops = (new.map(Arc::new), Arc::new(ends));
        if let Some(view) = self.load() {
            self.replace(view, stops.clone());
        }
    }
    /// The stops that are set are those of this version of the control plane.
    pub fn confirm_stops(&self, version: u64) {
        self.stops_version.send_replace(version);
    }
    /// Follows [`Self::confirm_stops`].
    pub fn stops_version(&self) -> watch::Receiver<u64> {
        self.stops_version.subscribe()
    }
    fn replace(&self, mut view: Arc<View>, (stops, ends): (Option<Arc<Stops>>, Arc<Ends>)) -> u64 {
        let revision = view.revision.max(self.revision() + 1);
        let own = Arc::make_mut(&mut view);
        (own.revision, own.stops, own.ends) = (revision, stops, ends);
        own.restricted = RestrictedBindings::default();
        own.rules = RulesInUse::of(own, self.current.load().as_deref());
        if let Some(earlier) = &*self.current.load() {
            view.inherit_addresses(earlier);
        }
        self.current.store(Some(view));
        self.revision.store(revision, Ordering::Release);
        self.changed.raise(revision);
        revision
    }
    /// Wakes when a view takes effect; the value is its revision.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}

/// The name of a `wrap`'s one grant and of its one server. It is part of the keys of stored
/// counters and approvals.
pub const WRAP_NAME: &str = "wrap";
