//! The `cluster` section as typed.

use crate::{
    keys::KeyProperty::{LowerIsStricter, NeverBlank, OfNode},
    units::{HumanDuration, SecretRef},
};
use proto::doc::Spanned;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The node's cluster, which holds the counters. Without this section a node is a cluster of one: the same code,
/// durable counters, no listener.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Cluster {
    /// Directory of the node's identity, keys and (voters) Raft log, made with mode 0700; one process at a time uses
    /// it. Default: `$STATE_DIRECTORY`; without that `/var/lib/tollgate` for root, else `tollgate` in `$XDG_STATE_HOME`
    /// or `~/.local/state`.
    #[schemars(extend("x-key" = [OfNode]))]
    pub data_dir: Option<Spanned<String>>,
    /// The node's name for people, 1 to 64 of `A-Z a-z 0-9 _ . -`; `${NAME}` is filled in from the environment. Default:
    /// the machine's name. A node keeps the name with which it first started.
    #[schemars(extend("x-key" = [OfNode]))]
    pub name: Option<Spanned<String>>,
    /// IP address and UDP port where other nodes connect; always mutual TLS, so it may be off loopback. Voters of a
    /// cluster of several need it. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub listen: Option<Spanned<String>>,
    /// Host (name or IP address) and port by which other nodes reach `listen`; `${NAME}` is filled in from the
    /// environment. Default: `listen`; required where that is an unspecified address such as `0.0.0.0`.
    #[schemars(extend("x-key" = [OfNode]))]
    pub advertise: Option<Spanned<String>>,
    /// The cluster to join when the data directory has no identity yet; with it a node never begins a cluster of its
    /// own, except by `bootstrap`. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub join: Option<Spanned<Join>>,
    /// Join secrets with which this voter admits any number of nodes. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub admit: Option<Spanned<Admit>>,
    /// While this voter leads, it removes lease clients that were silent for this long; at least `5s`. Default: never.
    #[schemars(extend("x-key" = [OfNode]))]
    pub remove_clients_after: Option<Spanned<HumanDuration>>,
    /// What the node joins as: `voter` (holds the ledger; 1, 3 or 5 of them) or `client` (leases quota; any number).
    /// Default: `voter`.
    #[schemars(extend("x-key" = [OfNode]))]
    pub role: Option<Spanned<Role>>,
    /// Grants that are kept in the cluster are refused as `unreachable` when the node could not confirm for this long
    /// that they are still valid; `1s` to `1h`. Default: `5s`.
    #[schemars(extend("x-key" = [LowerIsStricter, OfNode]))]
    pub freshness_max: Option<Spanned<HumanDuration>>,
    /// What becomes of the grants in this node's files when it has heard nothing for `freshness_max`, and so may have
    /// missed a stop: `allow` or `deny`. Default: `deny`, except on a single node, and for calls
    /// whose limits all have `on_unreachable: allow`.
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub when_silent: Option<WhenSilent>,
    /// Allows servers that are kept in the cluster to be commands, which this node then starts. Everyone who can change
    /// the cluster's resources can then run programs here. Default: false, except on a single node without `admin.tcp`
    /// that runs as the ordinary user who owns the folder of this file.
    #[schemars(extend("x-key" = [NeverBlank, OfNode]))]
    pub commands_from_cluster: Option<bool>,
    /// Backups that a voter makes by itself, as `tollgate cluster snapshot` does. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub backups: Option<Backups>,
}

/// A schedule of backups. Voters can share a directory, because each file has its node's name.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Backups {
    /// Their directory, best on another disk than `data_dir`. Required.
    pub dir: Spanned<String>,
    /// The time between two, at least `1m`. Default: `24h`.
    #[serde(default)]
    pub every: Option<Spanned<HumanDuration>>,
    /// How many of this node's are kept, 1 to 10000. Default: 7.
    #[serde(default)]
    pub keep: Option<Spanned<u64>>,
}

/// How a node finds the cluster that it joins.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// Nodes of the cluster, each `host:port`, at most 16; the first that replies is used. Required.
    pub peers: Spanned<Vec<Spanned<String>>>,
    /// Where the one-time token of `tollgate cluster token` is; read when the node joins, not needed later. Default:
    /// none.
    pub token: Option<Spanned<SecretRef>>,
    /// Where the join secret of this node's role is, instead of a token. With it a voter replaces the lost one of its
    /// name and address, and a node that was removed joins again at its next start. Default: none.
    pub secret: Option<Spanned<SecretRef>>,
    /// `peers` are all voters, this one included, and the first of them begins the cluster once all others have proved
    /// that they are empty too; needs `secret`. Default: false.
    #[serde(default)]
    pub bootstrap: bool,
}

/// Join secrets, each at least 32 random characters. A file is read for each request, so replacing it revokes the secret.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Admit {
    /// Where the secret of voters is. A voter that joins with it receives the key of the cluster's CA. Default: none.
    pub voters: Option<Spanned<SecretRef>>,
    /// Where the secret of lease clients is, which must be another one. Default: none.
    pub clients: Option<Spanned<SecretRef>>,
}

/// What a node that hears no leader does with the grants in its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WhenSilent {
    /// It goes on serving them, under the stops that it knows.
    Allow,
    /// It denies them as `unreachable`, like those of the cluster.
    Deny,
}

/// What a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Holds the ledger and votes.
    Voter,
    /// Leases quota; neither votes nor stores.
    Client,
}
