//! The immutable view: the grants, policies, servers and bounds that requests are checked by. It is replaced whole.

mod active;
mod addresses;
mod admin_access;
mod admin_accounts;
mod admin_people;
mod approvals;
mod auth;
mod credentials;
mod ends;
mod exceptions;
mod grant;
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
mod server;
mod session_losses;
mod short_lists;
mod shown_url;
mod stops;
mod withdrawn_proofs;
mod zone;

pub use active::ActiveView;
pub use addresses::{Address, AddressFault, AddressTable, Addresses};
pub use admin_access::AdminAccess;
pub use admin_accounts::KnownAccounts;
pub use admin_people::AdminPerson;
pub use approvals::{ApprovalSettings, Webhook, WebhookEvent, WebhookFormat};
pub use auth::{Auth, Issuer, KeySource, OAuthClient};
pub use credentials::{Account, CallerHeader, Hidden, NO_VAULT_KEY, OAuth, OAuthMode, ServerAuth};
pub use ends::{End, Ends, SignInTag};
pub use exceptions::Exception;
pub use grant::{Binding, Grant, GrantTerms};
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
pub use server::{Rlimits, RunAs, Server, State, StdioTarget, Transport};
pub use shown_url::{HIDDEN, without_secrets};
pub use stops::{Stop, StopSubject, StopTarget, Stops};
pub use withdrawn_proofs::{DASHBOARD_SESSION_S, RESTORED};
pub use zone::Zone;

use crate::bounds::Bounds;
use proto::{
    grant::TokenHash,
    policy::{Baseline, Policy},
};
use proto_ledger::id::{PolicyName, ServerName};
use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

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

/// The name of a `wrap`'s one grant and of its one server. It is part of the keys of stored
/// counters and approvals.
pub const WRAP_NAME: &str = "wrap";
