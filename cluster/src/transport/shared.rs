//! State shared by the tasks of one transport.

use super::{
    Event, Link, TransportBounds,
    endpoint::{Close, close},
    members,
    relay::{Relay, RelayState},
    serve::ResponseRoute,
    sightings::{Sightings, canonical},
    snapshot,
};
use crate::{
    lock::{read, write},
    tls::PeerIdentity,
};
use proto_ledger::command::{NodeId, Role};
use std::{
    collections::HashMap,
    pin::Pin,
    sync::{
        Arc, RwLock, Weak,
        atomic::{AtomicU16, AtomicU64, Ordering},
    },
};
use tokio::{
    runtime::Handle,
    sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, watch},
};

/// Serves the connection of a joining node. It is passed in, so that the transport need not know how nodes join.
pub(crate) type JoinServer =
    Arc<dyn Fn(quinn::Connection) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

pub(super) struct Shared {
    pub(super) identity: PeerIdentity,
    pub(super) runtime: Handle,
    pub(super) endpoint: quinn::Endpoint,
    pub(super) bounds: TransportBounds,
    pub(super) members: RwLock<members::MemberTable>,
    pub(super) links: RwLock<HashMap<NodeId, Link>>,
    pub(super) requesters: RwLock<HashMap<NodeId, ResponseRoute>>,
    pub(super) sightings: Sightings,
    pub(super) joins: RwLock<Option<JoinServer>>,
    pub(super) relay: RelayState,
    pub(super) inbox: snapshot::Inbox,
    /// Held while a snapshot is received.
    pub(super) snapshots: Mutex<()>,
    pub(super) numbers: AtomicU64,
    pub(super) serials: AtomicU16,
    pub(super) counts: Counts,
    /// Permits for large requests.
    pub(super) large: Arc<Semaphore>,
    pub(super) peer_events: mpsc::Sender<Event>,
    pub(super) response_events: mpsc::Sender<Event>,
    pub(super) request_events: mpsc::Sender<(Event, Option<OwnedSemaphorePermit>)>,
    pub(super) closed: watch::Sender<bool>,
}

/// Statistics of a transport.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Open connections to voters.
    pub voters: usize,
    /// Open incoming connections.
    pub requesters: usize,
    /// Raft messages and extras that were lost since the start, without a connection or with a full queue.
    pub raft_lost: u64,
    pub pushes_lost: u64,
    /// Connections closed since the start because their node did not read its responses.
    pub slow: u64,
}

/// Reads a transport's [`Stats`] without keeping the transport alive.
#[derive(Clone, Default)]
pub struct Watcher(pub(super) Weak<Shared>);

impl Watcher {
    pub fn relay(&self) -> Relay {
        Relay(self.0.clone())
    }

    /// All zero if the transport does not exist.
    pub fn stats(&self) -> Stats {
        let Some(shared) = self.0.upgrade() else {
            return Stats::default();
        };
        let links = read(&shared.links);
        let is_up = |link: &&Link| !link.queues.requests.is_closed();
        Stats {
            voters: links.values().filter(is_up).count(),
            requesters: read(&shared.requesters).len(),
            raft_lost: shared.counts.raft_lost.load(Ordering::Relaxed),
            pushes_lost: shared.counts.pushes_lost.load(Ordering::Relaxed),
            slow: shared.counts.slow.load(Ordering::Relaxed),
        }
    }
}

/// Counters since the start.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) raft_lost: AtomicU64,
    pub(super) pushes_lost: AtomicU64,
    pub(super) slow: AtomicU64,
}

pub(super) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Shared {
    /// Whether the holder of a certificate may connect.
    pub(super) fn accepts(&self, who: PeerIdentity) -> bool {
        who.cluster == self.identity.cluster
            && who.node != self.identity.node
            && self.admits(who.node)
    }
    pub(super) fn admits(&self, node: NodeId) -> bool {
        read(&self.members).admits(node)
    }
    /// A node's name for log messages, or its id if that is not known.
    pub(super) fn name(&self, node: NodeId) -> String {
        read(&self.members).name(node)
    }
    /// Whether a node may send Raft messages.
    pub(super) fn votes(&self, node: NodeId, certified: Role) -> bool {
        read(&self.members).votes(node, certified)
    }
    pub(super) fn register(&self, node: NodeId, requester: ResponseRoute) {
        let connection = requester.connection.clone();
        let mut requesters = write(&self.requesters);
        if let Some(before) = requesters.insert(node, requester) {
            close(&before.connection, Close::Replaced);
        }
        self.note_voters(&requesters);
        drop(requesters);
        // It may have been removed during its handshake.
        if !self.admits(node) {
            close(&connection, Close::Forbidden);
        }
    }
    pub(super) fn unregister(&self, node: NodeId, serial: u16) {
        let mut requesters = write(&self.requesters);
        if requesters
            .get(&node)
            .is_some_and(|requester| requester.serial == serial)
        {
            requesters.remove(&node);
            self.note_voters(&requesters);
        }
    }
    fn note_voters(&self, requesters: &HashMap<NodeId, ResponseRoute>) {
        let voters = requesters
            .iter()
            .filter(|(_, route)| route.role == Role::Voter);
        let addresses =
            voters.map(|(node, route)| (*node, canonical(route.connection.remote_address())));
        self.sightings.set(self.identity.node, addresses.collect());
    }
    pub(super) fn join_server(&self) -> Option<JoinServer> {
        read(&self.joins).clone()
    }
    // Nobody receives after the end, so events can be lost.
    pub(super) async fn emit_peer(&self, event: Event) {
        let _ = self.peer_events.send(event).await;
    }
    pub(super) async fn emit_response(&self, event: Event) {
        let _ = self.response_events.send(event).await;
    }
    pub(super) async fn emit_request(&self, event: Event, permit: Option<OwnedSemaphorePermit>) {
        let _ = self.request_events.send((event, permit)).await;
    }
}
