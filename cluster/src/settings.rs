//! What a node is opened with.

use proto_ledger::{
    command::Role,
    limit::{HashKey, ledger::Bounds},
    time::Now,
};
use std::{fmt, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

pub type Clock = Arc<dyn Fn() -> Now + Send + Sync>;

/// Called with the duration of each synced write.
pub type SyncObserver = Arc<dyn Fn(Duration) + Send + Sync>;

/// Reads the join secret that admits nodes in a role; `None`: there is none. It is called for each request to join, so
/// that a secret is revoked as soon as it is replaced, and it may block.
pub type JoinSecrets = Arc<dyn Fn(Role) -> Option<String> + Send + Sync>;

#[derive(Clone)]
pub struct Settings {
    /// Holds the identity and, for a voter, the log. Created if missing; used by one process at a time.
    pub data_dir: PathBuf,
    /// Its name for people, used when an identity is made; at most 64 bytes.
    pub name: String,
    /// Where a voter listens for other nodes; `None` for a single node.
    pub listen: Option<SocketAddr>,
    /// The `host:port` where others reach `listen`; `None`: taken from the identity.
    pub advertise: Option<String>,
    /// Whether an empty directory becomes a new cluster. Must be `false` if the configuration names a cluster to join.
    pub bootstrap: bool,
    /// Overrides the cluster's secret that hashes identities of limits. A new cluster starts with it; an existing one
    /// refuses nodes with another secret.
    pub identity_secret: Option<HashKey>,
    pub join_secrets: JoinSecrets,
    /// While this node leads, it removes lease clients that were silent for this long.
    pub remove_clients_after: Option<Duration>,
    /// Interval at which the copy of the control plane is refreshed; well below `freshness_max`.
    pub fresh_every: Duration,
    /// Bounds of the ledger. They must be equal on every voter, because they decide what is refused.
    pub ledger: Bounds,
    pub timing: Timing,
    /// Size of the log at which a snapshot is written and the log shortened, at the latest.
    pub snapshot_after_bytes: u64,
    pub synced: SyncObserver,
    pub clock: Clock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Length of one Raft tick.
    pub tick_ms: u64,
    pub heartbeat_ticks: usize,
    /// Ticks without a leader until an election; a random factor makes it up to twice as many.
    pub election_ticks: usize,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            tick_ms: 50,
            heartbeat_ticks: 4,
            election_ticks: 12,
        }
    }
}

impl Settings {
    /// A single node with default bounds.
    pub fn single_node(data_dir: PathBuf, clock: Clock) -> Self {
        Self {
            data_dir,
            name: "node".into(),
            listen: None,
            advertise: None,
            bootstrap: true,
            identity_secret: None,
            join_secrets: Arc::new(|_| None),
            remove_clients_after: None,
            fresh_every: Duration::from_secs(1),
            ledger: Bounds::default(),
            timing: Timing::default(),
            snapshot_after_bytes: 64 << 20,
            synced: Arc::new(|_| ()),
            clock,
        }
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("data_dir", &self.data_dir)
            .field("name", &self.name)
            .field("listen", &self.listen)
            .field("advertise", &self.advertise)
            .field("bootstrap", &self.bootstrap)
            .field("ledger", &self.ledger)
            .field("timing", &self.timing)
            .field("snapshot_after_bytes", &self.snapshot_after_bytes)
            .finish_non_exhaustive()
    }
}
