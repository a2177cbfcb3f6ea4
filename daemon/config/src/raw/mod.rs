//! The configuration as typed. Every key's comment is its documentation: meaning, default, minimum, unit; the JSON
//! Schema and the reference page are made from them. [`keys`](super::keys) explains `x-key`.

mod access;
mod admin_people;
mod approvals;
mod auth;
mod bounds;
mod budgets;
mod cluster;
mod rules;
mod servers;
mod telemetry;

pub use self::cluster::{Backups, Cluster, Join, Role, WhenSilent};
pub use access::Access;
pub use admin_people::{AdminPerson, CertificateRole};
pub use approvals::{Approvals, Webhook};
pub use auth::{Issuer, Lend, LentClient, Who};
pub use bounds::Bounds;
pub use budgets::{Budget, CountedPrice, Money, Price};
pub use rules::{Decider, Scanner, ToolOverride};
pub use servers::{CallerValue, Endpoint, Header, Processes, Roots, Server, User};
pub use telemetry::Telemetry;

use super::units::{ByteSize, HumanDuration, SecretRef};
use crate::keys::KeyProperty::{
    FewerIsStricter, Harmless, HigherIsStricter, InView, LowerIsStricter, NeverBlank, NoEffect,
    OfNode, Shown,
};
use proto::doc::{Entries, OneOrMany, Spanned};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

/// Tollgate's configuration. Relative paths start at the directory of the file that names them.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(title = "Tollgate configuration")]
pub struct Config {
    /// Where clients connect. Default: one plain listener at `127.0.0.1:7420`.
    #[schemars(extend("x-key" = [OfNode]))]
    pub listeners: Option<Spanned<Vec<Listener>>>,
    /// The MCP servers behind the gateway by name (1 to 64 of `A-Z a-z 0-9 _ . -`); each is served at `/mcp/<name>`.
    /// Default: none.
    #[serde(deserialize_with = "or_default")]
    pub servers: Entries<Server>,
    /// Paths for several servers by name, each served at `/mcp/<name>`. `/mcp` always has all servers of a grant. Default: none.
    #[serde(deserialize_with = "or_default")]
    // At an endpoint, a caller gets only the servers of its grant.
    #[schemars(extend("x-key" = [Shown, Harmless]))]
    pub endpoints: Entries<Endpoint>,
    /// Policies by name (1 to 64 of `A-Z a-z 0-9 _ . -`). Default: none.
    #[serde(deserialize_with = "or_default")]
    #[schemars(extend("x-key" = [InView]))]
    pub policies: Entries<Policy>,
    /// Access sets by name (1 to 64 of `A-Z a-z 0-9 _ . -`): servers with their policies, for many grants. Default: none.
    #[serde(deserialize_with = "or_default")]
    pub access: Entries<Access>,
    /// The identity provider whose tokens are accepted for grants with `who`, or a list of at most 16. Default: none.
    #[serde(deserialize_with = "or_default")]
    pub auth: OneOrMany<Issuer>,
    /// Who may use which server under which policy. Default: none.
    #[serde(deserialize_with = "or_default")]
    #[schemars(extend("x-key" = [InView]))]
    pub grants: Vec<Grant>,
    /// Files that hold further grants, each a list as under `grants` of at most 4 MiB (about 25,000 grants). Default:
    /// none.
    #[serde(deserialize_with = "or_default")]
    #[schemars(extend("x-key" = [InView]))]
    pub grants_files: Vec<Spanned<String>>,
    /// The default of `cluster.data_dir`, for a gateway that has no section `cluster`. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [OfNode]))]
    pub data_dir: Option<Spanned<String>>,
    /// Calls that wait for a person's approval.
    #[serde(deserialize_with = "or_default")]
    pub approvals: Approvals,
    /// Rules for every grant on every server, beside the grant's own policy. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<proto::policy::dialect::BaselineDocument>")]
    #[schemars(extend("x-key" = [InView]))]
    pub baseline: Option<serde_json::Value>,
    /// Outside decision servers by name, for `authorize` in policies. Default: none.
    #[serde(deserialize_with = "or_default")]
    pub deciders: Entries<Decider>,
    /// Outside scanners by name, for `scan` in policies. Default: none.
    #[serde(deserialize_with = "or_default")]
    pub scanners: Entries<Scanner>,
    /// Host names, without port, that the gateway answers to beyond loopback names and its listeners' addresses.
    /// Default: none.
    #[serde(deserialize_with = "or_default")]
    #[schemars(extend("x-key" = [Shown, OfNode, FewerIsStricter]))]
    pub hosts: Vec<Spanned<String>>,
    /// Web origins, e.g. `https://app.example.com`, that may call the gateway beyond those of accepted hosts.
    /// Default: none.
    #[serde(deserialize_with = "or_default")]
    #[schemars(extend("x-key" = [Shown, OfNode, FewerIsStricter]))]
    pub origins: Vec<Spanned<String>>,
    /// Every bound of the gateway.
    #[serde(deserialize_with = "or_default")]
    #[schemars(extend("x-key" = [Shown, OfNode, LowerIsStricter]))]
    pub bounds: Bounds,
    /// Where the audit trail is written.
    #[serde(deserialize_with = "or_default")]
    #[schemars(extend("x-key" = [OfNode]))]
    pub audit: Audit,
    /// The admin API.
    #[serde(deserialize_with = "or_default")]
    #[schemars(extend("x-key" = [OfNode]))]
    pub admin: Admin,
    /// The node's cluster. A node alone is a cluster of one.
    #[serde(deserialize_with = "or_default")]
    pub cluster: Cluster,
    /// The gateway's log messages, on standard error.
    #[serde(deserialize_with = "or_default")]
    #[schemars(extend("x-key" = [OfNode, NoEffect]))]
    pub log: Log,
    /// Spans for an OpenTelemetry collector.
    #[serde(deserialize_with = "or_default")]
    #[schemars(extend("x-key" = [OfNode, NoEffect]))]
    pub telemetry: Telemetry,
    /// The secret with which counters' names are hashed, at least 16 bytes; the same on every node of a cluster, which
    /// refuses others. Changing it starts every counter anew. Default: the cluster's own, in `cluster.data_dir`.
    #[schemars(extend("x-key" = [OfNode]))]
    pub identity_secret: Option<Spanned<SecretRef>>,
    /// Threads that serve connections, at most 1,024; 0 = one a core. Default: 0.
    #[schemars(extend("x-key" = [OfNode, NoEffect]))]
    pub runtimes: Option<Spanned<u64>>,
    /// How often files are checked for changes, at least `100ms`; `0s` = never, only on SIGHUP. Default: `1s`.
    #[schemars(extend("x-key" = [OfNode, NoEffect]))]
    pub reload_interval: Option<Spanned<HumanDuration>>,
}

/// A section with nothing (or only comments) in it is one of defaults.
fn or_default<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

fn has_none<T>(values: &OneOrMany<T>) -> bool {
    values.0.is_empty()
}

/// A listener.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Listener {
    /// IP address and port, e.g. `127.0.0.1:7420` or `[::1]:7420`; port 0 takes a free one. Required.
    pub address: Spanned<String>,
    /// TLS. Default: none.
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub tls: Option<ListenerTls>,
    /// Allows a listener without TLS off loopback, where tokens can be read on the way. Default: false.
    #[serde(default)]
    pub insecure: bool,
    /// What is served here: `mcp` (`/mcp/<server>`), `health` (`/healthz`, `/readyz`), `metrics` (`/metrics`). Default:
    /// all three on loopback, `mcp` and `health` elsewhere.
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub serve: Option<Spanned<Vec<Surface>>>,
    /// Addresses and networks, e.g. `10.0.0.0/24`, of load balancers that begin each connection with the PROXY protocol,
    /// version 1 or 2. Default: none.
    #[serde(default)]
    pub proxy_protocol: Vec<Spanned<String>>,
    /// Addresses and networks of HTTP proxies, such as an ingress, whose `X-Forwarded-For` names the
    /// client. Default: none, so that header is not read.
    #[serde(default)]
    pub trusted_proxies: Vec<Spanned<String>>,
}

/// What a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Surface {
    /// `/mcp/<server>`
    Mcp,
    /// `/healthz` and `/readyz`
    Health,
    /// `/metrics`
    Metrics,
}

/// A listener's certificate. The files are read again when they change.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListenerTls {
    /// PEM file with the certificate chain, the server's own first. Required.
    pub cert: Spanned<String>,
    /// PEM file with the private key. Required.
    pub key: Spanned<String>,
    /// PEM file with the authorities whose client certificates are accepted. Default: no client certificates are
    /// requested.
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub client_ca: Option<Spanned<String>>,
    /// Whether a client must have a certificate where `client_ca` is set. Default: `required`.
    pub client_auth: Option<Spanned<ClientAuth>>,
}

/// Whether clients need a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClientAuth {
    /// A certificate is checked when there is one.
    Optional,
    /// Connections without a certificate are refused.
    Required,
}

/// A policy: exactly one of the two. The document's keys show its dialect.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    /// A file with the policy's document. Default: none.
    pub file: Option<Spanned<String>>,
    /// The policy's document itself. Default: none.
    #[serde(default)]
    #[schemars(with = "Option<serde_json::Map<String, serde_json::Value>>")]
    pub inline: Option<Spanned<serde_json::Value>>,
}

/// A grant: a token or people, and what they may do.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// Its name in audit lines and limits, 1 to 64 of `A-Z a-z 0-9 _ . -`; it stays when the token is changed.
    /// Required.
    pub id: Spanned<String>,
    /// A name for people, at most 128 bytes. Default: none.
    #[schemars(extend("x-key" = [NoEffect]))]
    pub label: Option<Spanned<String>>,
    /// The client that holds it, at most 64 bytes. Grants with the same one share their marks, and the audit trail names
    /// it. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [Shown]))]
    pub client: Option<Spanned<String>>,
    /// Only in a stored grant: the hash of a token of the imported grant in a file whose place it takes. Commands write
    /// it. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<Spanned<String>>,
    /// Only in a stored grant with `replaces`: it holds without its entry in the file. Commands
    /// write it. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moved: bool,
    /// `sha256:` and the 64 hexadecimal digits of the token's SHA-256, as `tollgate grant new` prints it; during a
    /// rotation a list of at most 8. A grant has this or `who`. Default: none.
    #[serde(default, skip_serializing_if = "has_none")]
    pub token_sha256: OneOrMany<Spanned<String>>,
    /// The people whom it is for, by the claims of their tokens from `auth`: `everyone`, or claims that must all hold, each
    /// with a value or a list of which one suffices. Each person has limits of their own. Default: none.
    #[schemars(extend("x-key" = [Shown]))]
    pub who: Option<Who>,
    /// Makes it a restriction, which needs `who` and gives nothing. At each of its servers, its
    /// policy applies beside that of the grant which serves the person. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restricts: bool,
    /// Makes it an exception to the grant with this id, which needs `who` with one `sub`, and
    /// `expires`. While the person matches that grant, it adds to its servers and stays within its
    /// budget's `max`. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [NeverBlank, Shown]))]
    pub extends: Option<Spanned<String>>,
    /// Only in an exception: the restrictions that do not apply at its servers, one or a list of at
    /// most 16. One that is in a file is lifted only by a file. Default: none.
    #[serde(default, skip_serializing_if = "has_none")]
    #[schemars(extend("x-key" = [Shown]))]
    pub lifts: OneOrMany<Spanned<String>>,
    /// Only in a stored grant with `who`, from 1 to 1000000: of those that match a person, the one with the lowest rank
    /// wins. Default: it comes after all that have a rank, in the order of the ids.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [Shown]))]
    pub rank: Option<Spanned<u32>>,
    /// Tokens that were replaced, each with the moment from which it is refused; at most 8. Default: none.
    #[serde(default)]
    pub former_tokens: Vec<FormerToken>,
    /// Date and time (RFC 3339) from which the grant is refused. Default: never.
    #[schemars(extend("x-key" = [NeverBlank, Shown]))]
    pub expires: Option<Spanned<String>>,
    /// Refuses the grant, and keeps its name for the audit trail. With `who` it refuses those people under every grant.
    /// Default: false.
    #[serde(default)]
    #[schemars(extend("x-key" = [Shown]))]
    pub revoked: bool,
    /// The access sets whose servers it may use, one or a list of at most 16. For a server that several have, `servers` wins,
    /// then the set that is named first. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [Shown]))]
    pub access: Option<OneOrMany<Spanned<String>>>,
    /// The servers it may use, each with the name of its policy there; without a policy (`null`) every call is denied.
    /// A restriction takes patterns too, as an access set does. Default: none.
    #[serde(default)]
    #[schemars(extend("x-key" = [Shown]))]
    pub servers: Entries<Option<Spanned<String>>>,
    /// How long a call waits for an approval in all, at most `10m`. Its agent then gets a plain result, which every
    /// framework can read. Default: `approvals.hold`, after which clients of 2026-07-28 repeat the call by themselves.
    // However long a call waits, it runs only with an approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [NeverBlank, Shown, Harmless]))]
    pub hold_max: Option<Spanned<HumanDuration>>,
    /// What it may spend on tools with `prices`, at all of its servers together. Default: no bound.
    #[serde(
        default,
        deserialize_with = "budgets::written",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "Option<Budget>", !default)]
    #[schemars(extend("x-key" = [Shown]))]
    pub budget: Option<Spanned<Budget>>,
}

/// A token that was replaced.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FormerToken {
    /// `sha256:` and the 64 hexadecimal digits of the token's SHA-256. Required.
    pub token_sha256: Spanned<String>,
    /// Date and time (RFC 3339) from which this token is refused. Required.
    pub until: Spanned<String>,
}

/// The audit trail.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Audit {
    /// Where lines go: `stdout`, `{file: …}` or `{syslog: …}`. Default: `stdout`.
    pub sink: Option<Sink>,
    /// Lines that may wait for the sink, 1 to 1,048,576; beyond, calls wait (`bounds.audit_wait`) and are then refused.
    /// Default: 16384.
    #[schemars(extend("x-key" = [Harmless]))]
    pub queue: Option<Spanned<u64>>,
}

/// Where audit lines go.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Sink {
    /// Standard output, one line a record.
    Stdout,
    /// A file that is rotated.
    File(AuditFile),
    /// Messages to a syslog on this machine: exactly one of the three.
    Syslog(Spanned<Syslog>),
}

/// The file sink.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AuditFile {
    /// The open file, made with mode 0600; its directory must exist. Required.
    pub path: Spanned<String>,
    /// The file is closed and a new one begun at this size, at least `64KiB`. Default: `128MiB`.
    #[schemars(extend("x-key" = [HigherIsStricter]))]
    pub rotate_bytes: Option<Spanned<ByteSize>>,
    /// The file is closed and a new one begun at this age, at least `1m`. Default: age does not matter.
    pub rotate_age: Option<Spanned<HumanDuration>>,
    /// Closed files that are kept, at most 10,000. Default: 16.
    #[schemars(extend("x-key" = [HigherIsStricter]))]
    pub keep: Option<Spanned<u64>>,
    /// With less free space than this, `tollgate status` fails and an alert fires; `0B` = not
    /// checked. Default: `256MiB`.
    pub min_free: Option<Spanned<ByteSize>>,
    /// `best_effort` removes the oldest closed files beyond `keep`. `required` removes nothing, and
    /// denies calls below `min_free`. Default: `best_effort`.
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub retain: Option<Spanned<Retain>>,
}

/// What happens to old audit files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Retain {
    /// The oldest are removed.
    BestEffort,
    /// Nothing is removed.
    Required,
}

/// Where syslog listens; only on this machine: a local relay forwards.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Syslog {
    /// A datagram socket such as `/dev/log`. Default: none.
    pub socket: Option<Spanned<String>>,
    /// A loopback address for one message a datagram. Default: none.
    pub udp: Option<Spanned<String>>,
    /// A loopback address for octet-counted messages (RFC 6587). Default: none.
    pub tcp: Option<Spanned<String>>,
}

/// The admin API.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Admin {
    /// Path of its Unix socket (mode 0600), at most 100 bytes, or `none`. Default: `tollgate/admin.sock` in
    /// `$XDG_RUNTIME_DIR`; without that in `/run` for root, else `tollgate-<uid>/admin.sock` in the temporary
    /// directory.
    pub socket: Option<Spanned<String>>,
    /// A TCP listener beside it. Default: none.
    pub tcp: Option<Spanned<AdminTcp>>,
    /// Who may use `tcp`, each with a role; at most 1,000. A reload changes them. Default: none.
    #[schemars(extend("x-key" = [InView]))]
    pub people: Option<Vec<AdminPerson>>,
}

/// The admin API over TCP: it needs `admin.people`, a token or `tls.client_ca`, on loopback too.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AdminTcp {
    /// IP address and port. Without `tls` it must be a loopback address. Required.
    pub address: Spanned<String>,
    /// TLS. Default: none.
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub tls: Option<AdminTls>,
    /// `sha256:` and the 64 hexadecimal digits of the SHA-256 of the token that makes its bearer admin. Default: none.
    pub token_sha256: Option<Spanned<String>>,
}

/// TLS of the admin API.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AdminTls {
    /// PEM file with the certificate chain. Required.
    pub cert: Spanned<String>,
    /// PEM file with the private key. Required.
    pub key: Spanned<String>,
    /// PEM file with the authorities whose client certificates are accepted. Default: none.
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub client_ca: Option<Spanned<String>>,
    /// The role that a certificate of `client_ca` gives by itself, or `none`. Default: `admin` without `admin.people` and
    /// `token_sha256`, and otherwise `none`.
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub client_ca_role: Option<Spanned<CertificateRole>>,
}

/// The gateway's log messages.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    /// `human` or `json` (one object a line). Default: `human`.
    pub format: Option<LogFormat>,
    /// `error`, `warn`, `info`, `debug`, `trace`, or directives such as `info,daemon::upstream=debug`; the environment
    /// variable `TOLLGATE_LOG` overrules it. Default: `info`.
    pub level: Option<Spanned<String>>,
}

/// How log messages are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    /// Text for people.
    Human,
    /// One JSON object a line.
    Json,
}
