//! Runs nodes in temporary directories.

use cluster::{
    handle::{Handle, LeaseReply, OpenError, Settings},
    join::JoinRequest,
    setup,
    wire::Status,
};
use cluster_platform::clock;
use proto_ledger::{
    command::{NodeId, Role},
    limit::{
        CounterKey, Identity, Window,
        lease::{LeaseRequest, LeaseReturn},
        ledger::{Definition, LeaseStatus, NodeSession, Refusal},
    },
    time::Now,
};
use std::{
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};
use tempfile::TempDir;

/// Timeout for everything in a test.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// A limit of 10 a day.
pub const LIMIT: Definition = Definition {
    identity: Identity(1),
    window: Window::Duration(86_400_000),
    max: 10,
};

pub fn now() -> Now {
    let time = daemon_tests_support::system_time()
        .duration_since(UNIX_EPOCH)
        .unwrap();
    Now {
        unix_ms: time.as_millis() as u64,
        boot_ns: time.as_nanos() as u64,
    }
}

pub fn settings(dir: &Path) -> Settings {
    Settings::single_node(dir.to_owned(), Arc::new(now))
}

pub fn open(dir: &Path) -> Result<Handle, OpenError> {
    cluster::node::open(settings(dir))
}

/// A session with [`LIMIT`] defined.
pub async fn begin(handle: &Handle) -> NodeSession {
    handle.define(1, &[LIMIT]).await.unwrap()
}

/// Requests exactly this many units, as a node without any quota of the counter.
pub async fn lease(handle: &Handle, session: NodeSession, key: u128, units: u64) -> LeaseReply {
    handle
        .lease(session, lease_request(key, units))
        .await
        .unwrap()
}

pub fn lease_request(key: u128, units: u64) -> LeaseRequest {
    LeaseRequest {
        identity: LIMIT.identity,
        key: CounterKey(key),
        window_hint: u64::MAX,
        want: units,
        min: units,
        seen_granted: 0,
        returned_total: 0,
        group: None,
        waiting: true,
    }
}

pub fn back(key: u128, window: u64, returned_total: u128) -> LeaseReturn {
    LeaseReturn {
        key: CounterKey(key),
        window,
        returned_total,
    }
}

/// Runs a test and its nodes on a simulated machine.
pub fn run<T>(test: impl Future<Output = T>) -> T {
    daemon_tests_support::simulation::block_on(async {
        tokio::time::timeout(Duration::from_secs(120), test)
            .await
            .expect("the test takes too long")
    })
}

/// A node of a larger cluster, in a directory of its own.
pub struct Node {
    pub dir: TempDir,
    /// Its address; `None` for a lease client.
    pub listen: Option<SocketAddr>,
    handle: Option<Handle>,
}

impl Node {
    /// The first node of a cluster that others can join.
    pub fn first() -> Self {
        let mut node = Self::new(Some(free_address()));
        let address = node.listen.unwrap().to_string();
        setup::init(node.dir.path(), "n1", &address, now()).unwrap();
        node.start();
        node
    }

    /// Joins the cluster of another node, and starts.
    pub async fn join(name: &str, role: Role, other: &Self) -> Self {
        let listen = (role == Role::Voter).then(free_address);
        let mut node = Self::new(listen);
        let hour = Duration::from_secs(3_600);
        // A node that has just started may have no connection to the leader yet.
        let token = eventually(async || other.handle().token(role, hour).await.ok()?).await;
        let wanted = JoinRequest {
            name: name.to_owned(),
            address: listen.map(|at| at.to_string()).unwrap_or_default(),
            role,
        };
        let peers = [other.listen.unwrap().to_string()];
        setup::join(node.dir.path(), &peers, &token, &wanted)
            .await
            .unwrap();
        node.start();
        node
    }

    fn new(listen: Option<SocketAddr>) -> Self {
        // Several nodes on one disk would delay each other.
        let in_memory = tempfile::Builder::new()
            .prefix("tollgate-it-")
            .tempdir_in("/dev/shm");
        Self {
            dir: in_memory.unwrap_or_else(|_| tempfile::tempdir().unwrap()),
            listen,
            handle: None,
        }
    }

    pub fn start(&mut self) {
        let opened = cluster::node::open(Settings {
            listen: self.listen,
            bootstrap: false,
            snapshot_after_bytes: 1 << 20,
            ..settings(self.dir.path())
        });
        self.handle = Some(opened.unwrap());
    }

    pub async fn stop(&mut self) {
        if let Some(handle) = self.handle.take() {
            handle.shutdown().await;
        }
    }

    pub fn handle(&self) -> &Handle {
        self.handle.as_ref().expect("the node is stopped")
    }

    pub fn id(&self) -> NodeId {
        self.handle().node()
    }
}

/// An unused address on loopback.
fn free_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], daemon_tests_support::free_port()))
}

/// Three nodes, after all of them have become voters.
pub async fn three_voters() -> [Node; 3] {
    let first = Node::first();
    let second = Node::join("n2", Role::Voter, &first).await;
    // Through a voter that has to redirect to the one with the CA's key.
    let third = Node::join("n3", Role::Voter, &second).await;
    until(first.handle(), "three voters", |status| voters(status) == 3).await;
    [first, second, third]
}

/// Repeats an attempt until it succeeds.
pub async fn eventually<T>(attempt: impl AsyncFn() -> Option<T>) -> T {
    let began = clock::instant();
    loop {
        if let Some(found) = attempt().await {
            return found;
        }
        assert!(clock::since(began) < PATIENCE, "it does not happen");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until the leader's status satisfies the condition, and returns it.
pub async fn until(handle: &Handle, what: &str, is_so: impl Fn(&Status) -> bool) -> Status {
    let began = clock::instant();
    loop {
        let status = handle.status().await;
        if let Ok(status) = &status
            && is_so(status)
        {
            return status.clone();
        }
        assert!(
            clock::since(began) < PATIENCE,
            "it never came to this: {what}; at last {status:#?}, here {:#?}",
            handle.local()
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub fn voters(status: &Status) -> usize {
    let members = status.members.iter();
    members
        .filter(|m| m.role == Role::Voter && !m.learner && !m.leaving)
        .count()
}

/// Repeats a lease request until there is a response, and returns the ledger's verdict.
pub async fn lease_eventually(
    handle: &Handle,
    key: u128,
    units: u64,
) -> Result<LeaseStatus, Refusal> {
    eventually(async || {
        let session = handle.define(1, &[LIMIT]).await.ok()?;
        let reply = handle
            .lease(session, lease_request(key, units))
            .await
            .ok()?;
        Some(reply.verdict)
    })
    .await
}
