//! A server at a URL, and the way to it.

use super::{
    Account, Addresses, Hidden, ProxyVariables, ServerAuth, ServerRules, Transport, Zone,
    session_losses::SessionLosses,
};
pub use crate::settings::Proxy;
use crate::{clock, hash::fingerprint, lock};
use http::{HeaderName, HeaderValue, Uri};
use proto::mask::Credential;
use proto_ledger::id::ServerName;
use serde::{Deserialize, Serialize};
use std::{
    collections::HashMap,
    fmt,
    hash::{Hash, Hasher},
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::{Arc, Mutex, OnceLock, atomic::AtomicBool},
    time::{Duration, Instant},
};

/// Most secrets that are remembered of one account, and the number of accounts from which those that rest are forgotten.
const PRESENTED_MAX: usize = 8;
const ACCOUNTS_MANY: usize = 4_096;
const PRESENTED_LIFE: Duration = Duration::from_secs(3_600);

/// An HTTP endpoint. What all requests to it have in common is worked out when the configuration is loaded.
#[derive(Clone, Debug)]
pub struct HttpTarget {
    /// For log messages.
    pub server: ServerName,
    /// `http` or `https`, host, optional port, path and query.
    pub url: Uri,
    pub transport: HttpTransport,
    /// Headers added to every request, values marked sensitive.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    pub auth: Option<Arc<ServerAuth>>,
    /// Set in the copy that one caller uses.
    pub account: Option<Arc<Account>>,
    pub pool: Arc<PoolKey>,
    /// Path and query.
    pub path: Uri,
    pub observed: Arc<Observed>,
    /// How long a message waits while no connection can be opened, for a server that restarts.
    pub restart_wait: Duration,
    /// Whether it also waits for a server that has never answered.
    pub waits_for_start: bool,
    /// The host and port of the URL, which are the `Host` header unless `headers` has one.
    pub host: String,
    /// Set in a copy whose requests belong to one address.
    pub pin: Option<AddressPin>,
    /// Stands for the URL's host beside the address of a session. `None`: the host is an address.
    pub name_tag: Option<Box<str>>,
    /// Those of its server, which name the secrets in the server's words.
    pub rules: Option<Arc<ServerRules>>,
}

impl Transport {
    pub fn with_rules(mut self, rules: &ServerRules) -> Self {
        if let Self::Http(target) = &mut self {
            Arc::make_mut(target).rules = Some(rules.clone().into());
        }
        self
    }
}

#[derive(Clone, Copy, Debug)]
pub struct AddressPin {
    pub address: SocketAddr,
    /// A request fails rather than go to another address.
    pub is_strict: bool,
}

/// What a URL speaks.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum HttpTransport {
    /// Streamable HTTP is tried first, then HTTP+SSE.
    #[default]
    Auto,
    /// Streamable HTTP.
    Http,
    /// HTTP+SSE, of 2024-11-05.
    Sse,
}

/// What a server's replies have shown. It is no part of the configuration.
#[derive(Debug, Default)]
pub struct Observed {
    pub has_answered: AtomicBool,
    /// Where it has replied, after redirects that hold for everybody.
    pub path: OnceLock<Uri>,
    /// It has redirected from there too, so each request begins at the configured URL.
    pub has_moved: AtomicBool,
    /// Its last rejection of credentials asked for OAuth.
    pub wants_oauth: AtomicBool,
    /// When such a rejection was last logged.
    pub warned: Mutex<Option<Instant>>,
    pub refusals: super::refusals::Refusals,
    pub outage_signs: super::OutageSigns,
    pub addresses: Addresses,
    pub session_losses: Mutex<SessionLosses>,
    /// The tokens and keys that it was sent lately, by account.
    presented: Mutex<HashMap<String, PresentedSecrets>>,
}

#[derive(Debug)]
struct PresentedSecrets {
    used: Instant,
    /// The latest comes first.
    secrets: Vec<Hidden>,
    /// The same, as the reader of replies searches for them.
    credentials: Arc<[Credential]>,
}

/// Only the configuration counts, so a caller's copy equals the original.
impl PartialEq for HttpTarget {
    fn eq(&self, other: &Self) -> bool {
        (&self.server, &self.url, self.transport) == (&other.server, &other.url, other.transport)
            && (&self.headers, &self.auth, &self.pool) == (&other.headers, &other.auth, &other.pool)
    }
}

/// Targets with the same key share connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolKey {
    pub tls: bool,
    /// A name or an address without brackets.
    pub host: String,
    pub port: u16,
    pub files: ClientTls,
    /// PEM files with certificates that are trusted beside those of `files`, also at a proxy.
    pub extra_ca_files: Vec<PathBuf>,
    /// How long the peer may acknowledge nothing, if that is longer than usual.
    pub silence_max: Option<Duration>,
    pub proxy: Option<Arc<Proxy>>,
    /// With `proxy: env`, these decide the way to the other hosts that its metadata name.
    pub proxy_variables: Option<Arc<ProxyVariables>>,
    /// The variable that names a proxy which the configuration does not follow, for the message if connecting fails.
    pub unused_proxy: Option<&'static str>,
    /// Where a server has named the host: the zone of that server, which no address may be closer than.
    pub zone: Option<Zone>,
}

/// Every request hashes its key, and keys seldom differ in the rest alone.
impl Hash for PoolKey {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write(self.host.as_bytes());
        hasher.write_u16(self.port);
    }
}

impl PoolKey {
    /// Host and port, as CONNECT and messages name them.
    pub fn authority(&self) -> String {
        authority(&self.host, self.port)
    }
}

/// The PEM files of connections to a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ClientTls {
    /// The certificates to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// The client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&authority(&self.host, self.port))
    }
}

fn authority(host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

impl HttpTarget {
    /// A target that is reached directly. Errors: the URL is neither `http` nor `https`, or names no host.
    pub fn new(
        url: Uri,
        headers: Vec<(HeaderName, HeaderValue)>,
        ca_file: Option<PathBuf>,
    ) -> Result<Self, String> {
        let tls = match url.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err("the URL is neither http nor https".into()),
        };
        let authority = url.authority().ok_or("the URL names no host")?;
        let pool = PoolKey {
            tls,
            host: authority.host().trim_matches(['[', ']']).to_owned(),
            port: authority.port_u16().unwrap_or(if tls { 443 } else { 80 }),
            files: ClientTls {
                ca_file,
                identity: None,
            },
            ..PoolKey::default()
        };
        let path = format!(
            "{}{}",
            url.path(),
            url.query()
                .map(|query| format!("?{query}"))
                .unwrap_or_default()
        );
        let is_named = pool.host.parse::<IpAddr>().is_err();
        Ok(Self {
            pin: None,
            rules: None,
            name_tag: is_named.then(|| fingerprint(&pool.authority())[..6].into()),
            server: ServerName::new(&pool.host),
            transport: HttpTransport::Auto,
            headers,
            auth: None,
            account: None,
            pool: Arc::new(pool),
            path: path.parse().unwrap_or_else(|_| Uri::from_static("/")),
            observed: Arc::default(),
            restart_wait: Duration::ZERO,
            waits_for_start: true,
            host: authority.to_string(),
            url,
        })
    }

    /// What stands for its name, if the gateway chooses among the addresses. A proxy does that itself.
    #[inline]
    pub fn name_tag(&self) -> Option<&str> {
        (self.name_tag.as_deref()).filter(|_| self.pool.proxy.is_none())
    }

    /// The `Host` that `headers` sets.
    pub fn own_host(&self) -> Option<&str> {
        let (_, value) = self
            .headers
            .iter()
            .find(|(name, _)| name == http::header::HOST)?;
        value.to_str().ok()
    }

    /// Stands for the account of a caller's copy. It is empty for the server's own credentials.
    #[inline]
    pub fn account_scope(&self) -> &str {
        self.account.as_ref().map_or("", |account| &account.scope)
    }

    /// Notes a token or a key that the server is sent for this target's account.
    pub fn note_presented(&self, secret: &str) {
        let secret = secret.rsplit(' ').next().unwrap_or(secret);
        let scope = self.account_scope();
        let mut accounts = lock(&self.observed.presented);
        if !accounts.contains_key(scope) {
            if accounts.len() >= ACCOUNTS_MANY && accounts.len().is_multiple_of(ACCOUNTS_MANY / 16)
            {
                accounts.retain(|_, account| clock::since(account.used) < PRESENTED_LIFE);
            }
            let account = PresentedSecrets {
                used: clock::instant(),
                secrets: Vec::new(),
                credentials: Arc::default(),
            };
            accounts.insert(scope.to_owned(), account);
        }
        if let Some(account) = accounts.get_mut(scope) {
            account.used = clock::instant();
            let secrets = &mut account.secrets;
            if !secret.is_empty() && !secrets.iter().any(|known| known.0 == secret) {
                secrets.truncate(PRESENTED_MAX - 1);
                secrets.insert(0, Hidden(secret.to_owned()));
                let searched = secrets.iter().filter_map(|known| Credential::new(&known.0));
                account.credentials = searched.collect();
            }
        }
    }

    /// The secrets that [`Self::note_presented`] has noted for this target's account.
    pub fn presented(&self) -> Vec<Box<str>> {
        let accounts = lock(&self.observed.presented);
        let secrets = accounts.get(self.account_scope());
        secrets
            .iter()
            .flat_map(|account| &account.secrets)
            .map(|secret| secret.0.as_str().into())
            .collect()
    }

    /// Those of them that no reply may repeat, even without a mask.
    pub fn presented_credentials(&self) -> Option<Arc<[Credential]>> {
        let accounts = lock(&self.observed.presented);
        Some(accounts.get(self.account_scope())?.credentials.clone())
    }

    /// Whether the configuration says that it speaks HTTP+SSE.
    pub fn is_sse(&self) -> bool {
        self.transport == HttpTransport::Sse
    }
}
