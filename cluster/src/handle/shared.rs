//! State shared by the driver and all handles.

use super::{ControlFreshness, Failure, KnownMember, LedgerClock, LocalStatus, PUSHES_MAX};
use crate::{
    lock::lock,
    settings::Clock,
    transport::Watcher,
    wire::{LogPosition, Push, Request, Response},
};
use proto_ledger::{
    command::{NodeId, Role},
    control::Control,
    limit::{
        HashKey,
        ledger::{Counters, NodeSession, Row},
    },
    time::Now,
};
use rustls::pki_types::CertificateDer;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, atomic::AtomicU32},
};
use tokio::sync::{broadcast, oneshot, watch};

/// A message from a handle to the driver.
pub(crate) enum DriverRequest {
    Send {
        request: Request,
        deadline_ns: u64,
        reply: oneshot::Sender<Option<Response>>,
    },
    /// Ask the leader now whether this node's copy of the control plane is the newest.
    Confirm,
    /// Read the hashes of unused join tokens; `None` if this node has not applied this index yet.
    Tokens {
        applied: u64,
        reply: oneshot::Sender<Option<Vec<[u8; 32]>>>,
    },
    /// Read the members as this node knows them.
    Members {
        reply: oneshot::Sender<Vec<KnownMember>>,
    },
    /// Read counters as far as this voter has applied the log.
    Counters {
        counters: Counters,
        reply: oneshot::Sender<Option<(Vec<Row>, u64)>>,
    },
    /// Read a limit's `max` in the same way.
    Max {
        identity: proto_ledger::limit::Identity,
        reply: oneshot::Sender<Option<u64>>,
    },
    /// Write the machine's state to a file.
    Snapshot {
        path: PathBuf,
        attachments: crate::snapshot_file::Attachments,
        reply: oneshot::Sender<Result<u64, String>>,
    },
    /// Close connections, sync the log and stop.
    Shutdown { reply: oneshot::Sender<()> },
}

/// How far a voter has applied its log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AppliedLog {
    pub(crate) index: u64,
    /// The ledger's time at that index, milliseconds since 1970.
    pub(crate) state_ms: u64,
    /// It has applied all that its disk had as committed at the start.
    pub(crate) is_recovered: bool,
}

/// See the module's documentation.
pub(crate) struct Shared {
    pub(crate) info: NodeInfo,
    pub(crate) clock: Clock,
    pub(crate) time: Mutex<LedgerClock>,
    pub(crate) session: watch::Sender<Option<NodeSession>>,
    pub(crate) control: watch::Sender<Arc<Control>>,
    pub(crate) freshness: watch::Sender<ControlFreshness>,
    pub(crate) applied: Mutex<AppliedLog>,
    pub(crate) pushes: broadcast::Sender<Push>,
    pub(crate) local: watch::Sender<LocalStatus>,
    pub(crate) failed: watch::Sender<Option<Failure>>,
    pub(crate) voters: watch::Sender<BTreeMap<NodeId, String>>,
    /// The newest rules that the cluster is known to apply. They never go back.
    pub(crate) rules_version: AtomicU32,
}

impl Shared {
    pub(crate) fn new(info: NodeInfo, clock: Clock, now: Now) -> Self {
        Self {
            info,
            clock,
            time: Mutex::new(LedgerClock::new(now)),
            session: watch::Sender::new(None),
            control: watch::Sender::new(Arc::default()),
            freshness: watch::Sender::default(),
            applied: Mutex::default(),
            pushes: broadcast::Sender::new(PUSHES_MAX),
            local: watch::Sender::new(LocalStatus::default()),
            failed: watch::Sender::new(None),
            voters: watch::Sender::default(),
            rules_version: AtomicU32::new(0),
        }
    }

    /// A response contained a position in replicated history.
    pub(crate) fn update_time(&self, at: LogPosition, now: Now) {
        lock(&self.time).update(at, now);
    }
}

/// Who this node is.
pub(crate) struct NodeInfo {
    pub(crate) node: NodeId,
    pub(crate) cluster: u128,
    pub(crate) role: Role,
    pub(crate) name: String,
    pub(crate) secret: HashKey,
    pub(crate) local_addr: Option<SocketAddr>,
    /// The certificate of the cluster's CA, if there is one.
    pub(crate) authority: Option<CertificateDer<'static>>,
    pub(crate) connections: Watcher,
}
