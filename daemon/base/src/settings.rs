//! What a process is set up with, as data: `config` fills it in, the modules are started with their part of it.

use http::{HeaderName, HeaderValue, Uri};
use ipnet::IpNet;
use proto_ledger::{command::Role, limit::HashKey};
use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

/// A reload changes the view; most of this needs a restart ([`needs_restart`]).
#[derive(Clone, Debug)]
pub struct Settings {
    pub listeners: Vec<Listener>,
    /// Threads that serve connections, at least 1.
    pub runtimes: usize,
    pub audit: AuditSettings,
    pub admin: AdminSettings,
    pub cluster: ClusterSettings,
    pub log: LogSettings,
    /// `None`: no spans are exported.
    pub telemetry: Option<TelemetrySettings>,
    /// The secret that identities and keys of limits are hashed with.
    pub secret: Secret,
    /// How often files are checked for changes; `None` = only on SIGHUP.
    pub reload_interval: Option<Duration>,
}

#[derive(Clone)]
pub struct Secret {
    pub key: HashKey,
    /// Whether the configuration names it; else it is random and lives as long as the process.
    pub configured: bool,
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.configured {
            "Secret(configured)"
        } else {
            "Secret(random)"
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Port 0 takes a free one.
    pub address: SocketAddr,
    /// Its certificate; `None` = plain.
    pub tls: Option<TlsFiles>,
    pub serve: Serve,
    /// Load balancers that begin their connections with the PROXY protocol.
    pub proxies: Vec<IpNet>,
    /// Proxies whose `X-Forwarded-For` is believed.
    pub trusted_proxies: Vec<IpNet>,
}

/// What a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Serve {
    /// `/mcp/<server>`
    pub mcp: bool,
    /// `/healthz` and `/readyz`
    pub health: bool,
    /// `/metrics`
    pub metrics: bool,
}

/// The files of one TLS listener, all PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate chain, the server's own first.
    pub cert: PathBuf,
    /// Its private key (PKCS #8, PKCS #1 or SEC 1).
    pub key: PathBuf,
    /// Authorities whose client certificates are accepted.
    pub client_ca: Option<PathBuf>,
    /// Whether a client must present one; otherwise it may.
    pub client_required: bool,
}

/// The audit trail.
#[derive(Clone, Debug, PartialEq)]
pub struct AuditSettings {
    pub sink: AuditSink,
    /// Records that may wait for the sink, at least 1: so many calls may be between admission and the written line.
    pub queue: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub enum AuditSink {
    /// A file, made with mode 0600, appended to and rotated.
    File(AuditFile),
    /// Standard output, one line a record.
    Stdout,
    /// RFC 5424 messages, facility 13 (log audit), severity informational.
    Syslog(SyslogTarget),
}

#[derive(Clone, Debug, PartialEq)]
pub struct AuditFile {
    /// The open file; rotated ones are beside it as `<path>.<time>`. Its directory must exist.
    pub path: PathBuf,
    /// The file is rotated before a line would make it longer than this, bytes.
    pub rotate_bytes: u64,
    /// The file is rotated when it is this old.
    pub rotate_age: Option<Duration>,
    /// Rotated files that are kept; older ones are removed (never under `retain_required`).
    pub keep: usize,
    /// Bytes of the file system that are left free by removing the oldest rotated files; 0: not checked.
    pub min_free: u64,
    /// Nothing is ever removed: below `min_free` calls are refused until there is space again.
    pub retain_required: bool,
}

/// Where syslog listens. Datagrams may be lost beyond this machine and nothing is encrypted, so only loopback
/// addresses are accepted: a local relay forwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyslogTarget {
    /// A datagram socket such as `/dev/log`.
    Unix(PathBuf),
    /// One message a datagram.
    Udp(SocketAddr),
    /// Octet-counted messages (RFC 6587).
    Tcp(SocketAddr),
}

/// Where the admin API listens.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AdminSettings {
    /// A Unix socket, made with mode 0600 (its directory with 0700 if it does not exist).
    pub unix: Option<PathBuf>,
    pub tcp: Option<AdminTcp>,
}

/// A TCP listener of the admin API. The view says who may use it, and has its certificates once it is open.
#[derive(Clone, Debug, PartialEq)]
pub struct AdminTcp {
    pub address: SocketAddr,
    pub tls: Option<TlsFiles>,
}

/// How log messages are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSettings {
    /// One JSON object a line instead of text for people.
    pub json: bool,
    /// `error`, `warn`, `info`, `debug`, `trace`, or directives such as `info,daemon::upstream=debug`.
    pub level: String,
}

impl Default for LogSettings {
    fn default() -> Self {
        Self {
            json: false,
            level: "info".into(),
        }
    }
}

/// Where spans are exported to, and which.
#[derive(Clone, Debug, PartialEq)]
pub struct TelemetrySettings {
    /// With the path for traces.
    pub url: Uri,
    /// Their values are marked sensitive.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    pub ca_file: Option<PathBuf>,
    /// The client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The share of requests that is sampled, 0 to 1.
    pub sample: f64,
    /// Whether the flag of a request's parent overrules `sample`.
    pub follows_parent: bool,
    pub service: Option<String>,
    /// Further attributes of the resource.
    pub attributes: Vec<(String, String)>,
    /// For one request to the collector.
    pub timeout: Duration,
    /// Requests whose spans may wait, at least 1.
    pub queue: usize,
    pub proxy: Option<Arc<Proxy>>,
}

/// An outbound HTTP proxy.
#[derive(Debug, PartialEq, Eq)]
pub struct Proxy {
    pub tls: bool,
    /// A name or an address without brackets.
    pub host: String,
    pub port: u16,
    /// The value of `Proxy-Authorization`, marked sensitive.
    pub authorization: Option<HeaderValue>,
}

/// A node's place in its cluster. Once the node has started or joined a cluster, its data directory overrules `role`
/// and `join`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// Identity, keys and Raft log; absolute.
    pub data_dir: PathBuf,
    pub name: String,
    /// Whether `name` was written, and is not merely the machine's.
    pub is_named: bool,
    /// Where other nodes connect; `None`: nobody can.
    pub listen: Option<SocketAddr>,
    /// `host:port` by which they reach it; set where `listen` is (and its port known).
    pub advertise: Option<String>,
    /// The cluster to join.
    pub join: Option<Join>,
    /// The join secrets with which this voter admits nodes, by their role.
    pub admit: BTreeMap<Role, JoinToken>,
    /// How long a lease client may be silent until the leader removes it; `None`: for ever.
    pub remove_clients_after: Option<Duration>,
    pub role: Role,
    /// How old a node's knowledge of the cluster's grants may be.
    pub freshness_max: Duration,
    /// `None`: it depends on whether the node is alone.
    pub when_silent: Option<super::freshness::WhenSilent>,
    /// Whether servers of the cluster may be commands.
    pub commands_from_cluster: bool,
    pub backups: Option<BackupSchedule>,
}

/// The backups that a voter makes by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSchedule {
    pub dir: PathBuf,
    pub every: Duration,
    pub keep: usize,
}

impl ClusterSettings {
    /// Whether this is a single gateway, which neither joins other nodes nor can be joined.
    pub fn is_alone(&self) -> bool {
        self.listen.is_none() && self.join.is_none()
    }

    /// A warning if the data directory has another name than the configuration asks for.
    pub fn ignored_name(&self, stored: &str) -> Option<String> {
        (self.is_named && self.name != stored).then(|| {
            format!(
                "`cluster.name` is `{}`, but this node stays `{stored}`, because a node keeps the name with which it first started. Write `name: {stored}`, or remove the key",
                self.name
            )
        })
    }
}

/// The cluster to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// Each `host:port`, at least one.
    pub peers: Vec<String>,
    /// Where the one-time token is; read when it is needed.
    pub token: Option<JoinToken>,
    /// Where the join secret is, instead.
    pub secret: Option<JoinToken>,
    /// Whether the first of `peers` begins the cluster when all of them are empty.
    pub bootstrap: bool,
}

/// Where a join token or a join secret is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinToken {
    /// In a file; absolute.
    File(PathBuf),
    /// In an environment variable.
    Env(String),
}

/// The settings that differ and only take effect on restart, by the names of their keys.
pub fn needs_restart(old: &Settings, new: &Settings) -> Vec<String> {
    let sockets = |settings: &Settings| {
        let tcp = settings.admin.tcp.as_ref();
        (
            settings.admin.unix.clone(),
            tcp.map(|tcp| (tcp.address, tcp.tls.is_some())),
        )
    };
    [
        ("listeners", old.listeners != new.listeners),
        ("runtimes", old.runtimes != new.runtimes),
        ("audit", old.audit != new.audit),
        ("admin", sockets(old) != sockets(new)),
        ("cluster", old.cluster != new.cluster),
        ("log", old.log != new.log),
        ("telemetry", old.telemetry != new.telemetry),
        (
            "identity_secret",
            old.secret.configured != new.secret.configured
                || (new.secret.configured && old.secret.key.0 != new.secret.key.0),
        ),
        (
            "reload_interval",
            old.reload_interval != new.reload_interval,
        ),
    ]
    .into_iter()
    .filter(|(_, differs)| *differs)
    .map(|(name, _)| name.to_owned())
    .collect()
}
