//! QUIC connections between nodes, authenticated on both sides, with bounded queues.
//!
//! ```text
//!             votes, heartbeats, extras ─┐
//! link to      appends                   ─┼─ one uni stream each ──►  peer (Raft: voters only)
//! each voter   a snapshot                ─┘
//!             requests ──── one bidi stream ────►  peer, which sends responses and pushes back on it
//! ```
//!
//! A node makes one connection to each other voter and opens all streams on it. On connections made by others it only
//! accepts streams, and reports its [sightings]. Sending never waits: what does not fit into a
//! queue is lost, which Raft and the lease protocol tolerate. A second connection is for the
//! [`Relay`].

mod endpoint;
mod event;
mod link;
mod members;
mod queue;
mod relay;
mod serve;
mod shared;
mod sightings;
mod snapshot;
mod streams;
#[cfg(test)]
mod tests;
mod timers;

pub(crate) use endpoint::{Close, client_endpoint, close, join_config, preamble};
pub use event::{Event, SnapshotFile};
pub(crate) use link::resolve;
pub use members::{Members, Peer};
pub use relay::{Relay, RelayStream, Relayed};
pub(crate) use serve::peer_certificates;
pub(crate) use shared::JoinServer;
pub use shared::{Stats, Watcher};
pub(crate) use streams::{Reader, read_class};

use crate::{
    codec::{self, ToRequester},
    lock::{read, write},
    tls::Credentials,
    wire::{Extra, Push, Request, Response},
};
use cluster_platform::clock;
use link::Link;
use proto_ledger::command::{NodeId, Role};
use queue::Queue;
use raft::eraftpb::Message;
use serve::ResponseRoute;
use shared::{Counts, Shared, count};
use std::{
    fmt, io,
    net::{SocketAddr, UdpSocket},
    path::PathBuf,
    sync::{
        Arc, RwLock,
        atomic::{AtomicU16, AtomicU64},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, watch},
    time::sleep,
};

/// Request ids are below this. The upper bits distinguish connections of the same node.
pub const REQUEST_IDS: u64 = 1 << 48;

#[derive(Debug)]
pub struct TransportSettings {
    pub credentials: Credentials,
    /// The socket for incoming connections. `None`: there are none, and outgoing ones use any port.
    pub socket: Option<UdpSocket>,
    /// An existing directory for incoming snapshots, on the same disk as the log.
    pub snapshots: PathBuf,
    pub bounds: TransportBounds,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransportBounds {
    /// Most events of each kind that wait for the receiver. Beyond them QUIC's flow control makes peers wait.
    pub events_max: usize,
    /// Most bytes that wait to be sent to one voter, of entries and of requests each. Beyond them messages are lost or
    /// fail with [`Unsent::Full`].
    pub queue_bytes_max: usize,
    /// Most bytes of responses and pushes that wait for one node. Beyond them its connection is closed, because it does
    /// not read.
    pub response_bytes_max: usize,
    /// Most incoming connections. Each node makes two.
    pub connections_max: usize,
    /// Largest snapshot that is accepted.
    pub snapshot_bytes_max: u64,
}

impl Default for TransportBounds {
    fn default() -> Self {
        Self {
            events_max: 4_096,
            queue_bytes_max: 16 << 20,
            response_bytes_max: 1 << 20,
            connections_max: 4_096,
            snapshot_bytes_max: 16 << 30,
        }
    }
}

/// Why a request was not sent. Certainly no other node has seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsent {
    #[error("not connected")]
    NotConnected,
    #[error("the queue is full")]
    Full,
    #[error("the request is too large")]
    TooLarge,
}

/// Most large requests in memory, from their first bytes until they are handled.
const LARGE_MAX: usize = 16;
/// How long [`Transport::close`] waits for delivery, and then for the connections to end.
const CLOSE: Duration = Duration::from_millis(500);

/// Sends to other nodes. Clones share it. Sending returns at once and works from any thread.
#[derive(Clone)]
pub struct Transport {
    shared: Arc<Shared>,
}

/// Receives a transport's events.
pub struct Incoming {
    peers: mpsc::Receiver<Event>,
    responses: mpsc::Receiver<Event>,
    requests: mpsc::Receiver<(Event, Option<OwnedSemaphorePermit>)>,
    closed: watch::Receiver<bool>,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport")
            .field("who", &self.shared.identity.name())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming").finish_non_exhaustive()
    }
}

impl Transport {
    /// Starts on the current tokio runtime, without peers.
    pub fn start(settings: TransportSettings) -> io::Result<(Self, Incoming)> {
        let TransportSettings {
            credentials,
            socket,
            snapshots,
            bounds,
        } = settings;
        let inbox = snapshot::Inbox {
            dir: snapshots,
            bytes_max: bounds.snapshot_bytes_max,
        };
        let listens = socket.is_some();
        if listens {
            inbox.remove_leftovers()?;
        }
        let (peers, peers_out) = mpsc::channel(bounds.events_max);
        let (responses, responses_out) = mpsc::channel(bounds.events_max);
        let (requests, requests_out) = mpsc::channel(bounds.events_max);
        let (closed, closed_out) = watch::channel(false);
        let shared = Arc::new(Shared {
            identity: credentials.identity,
            runtime: Handle::current(),
            endpoint: endpoint::open(&credentials, socket)?,
            bounds,
            members: RwLock::default(),
            links: RwLock::default(),
            requesters: RwLock::default(),
            sightings: Default::default(),
            joins: RwLock::default(),
            relay: relay::RelayState::new(endpoint::relay_config(&credentials)?),
            inbox,
            snapshots: Mutex::new(()),
            numbers: AtomicU64::new(0),
            serials: AtomicU16::new(0),
            counts: Counts::default(),
            large: Arc::new(Semaphore::new(LARGE_MAX)),
            peer_events: peers,
            response_events: responses,
            request_events: requests,
            closed,
        });
        if listens {
            shared.runtime.spawn(serve::accept(shared.clone()));
        }
        let incoming = Incoming {
            peers: peers_out,
            responses: responses_out,
            requests: requests_out,
            closed: closed_out,
        };
        Ok((Self { shared }, incoming))
    }

    /// The local address of its socket.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.shared.endpoint.local_addr()
    }

    /// Replaces the members. Connects to voters that are new or have moved, and closes all connections with removed
    /// nodes.
    pub fn set_members(&self, members: Members) {
        let shared = &self.shared;
        let mut voters = members.nodes.clone();
        voters.retain(|node, peer| {
            peer.role == Role::Voter && !peer.address.is_empty() && *node != shared.identity.node
        });
        write(&shared.members).set(members);
        let mut links = write(&shared.links);
        links.retain(|node, _| voters.contains_key(node));
        for (node, peer) in voters {
            let before = links.remove(&node);
            let link = match before {
                Some(link) if link.address == peer.address => link,
                before => Link::start(shared, node, peer.address, before),
            };
            links.insert(node, link);
        }
        drop(links);
        relay::close_removed(shared);
        for (node, requester) in &*read(&shared.requesters) {
            if !shared.admits(*node) {
                close(&requester.connection, Close::Forbidden);
            }
        }
    }

    pub(crate) fn node(&self) -> NodeId {
        self.shared.identity.node
    }

    /// Whether this node is connected to a voter, or a lease client to this voter.
    pub fn is_connected(&self, node: NodeId) -> bool {
        let links = read(&self.shared.links);
        let is_up = |link: &Link| !link.queues.requests.is_closed();
        links.get(&node).is_some_and(is_up) || read(&self.shared.requesters).contains_key(&node)
    }

    /// Whether this voter and another have each connected to the other, as Raft needs it.
    pub(crate) fn is_connected_both_ways(&self, node: NodeId) -> bool {
        let is_up = |link: &Link| !link.queues.requests.is_closed();
        let has_link = read(&self.shared.links).get(&node).is_some_and(is_up);
        has_link && read(&self.shared.requesters).contains_key(&node)
    }

    /// Sets the function that serves connections of joining nodes. Without one they are closed.
    pub(crate) fn set_join_server(&self, server: JoinServer) {
        *write(&self.shared.joins) = Some(server);
    }

    /// Sends a message to `message.to`; it may be lost.
    pub fn send_raft(&self, message: &Message) {
        let links = read(&self.shared.links);
        let link = links.get(&NodeId(message.to));
        match link.map_or(Err(Unsent::NotConnected), |link| link.put_raft(message)) {
            Ok(()) => {}
            Err(Unsent::TooLarge) => {
                // No proposed entry is that large. The error is logged because a silent loss would be hard to find.
                tracing::error!(
                    to = self.shared.name(NodeId(message.to)),
                    "a Raft message cannot be encoded"
                );
            }
            Err(_) => count(&self.shared.counts.raft_lost),
        }
    }

    /// Sends to a voter; may be lost.
    pub fn send_extra(&self, to: NodeId, extra: &Extra) {
        let links = read(&self.shared.links);
        let beats = links.get(&to).map(|link| &link.queues.heartbeats);
        let put = |queue: &Arc<Queue>| queue.put(|buffer| codec::put_extra(buffer, extra)).is_ok();
        if !beats.is_some_and(put) {
            count(&self.shared.counts.raft_lost);
        }
    }

    /// Sends a snapshot's message and the file with its data. The file must exist until the [`Event::SnapshotSent`]
    /// that follows each call. One snapshot per peer is sent at a time; a newer one replaces one that still waits.
    pub fn send_snapshot(&self, message: Message, file: PathBuf) {
        let to = NodeId(message.to);
        let unsent = match read(&self.shared.links).get(&to) {
            Some(link) if !link.queues.heartbeats.is_closed() => {
                link.queues.put_snapshot((message, file)).is_some()
            }
            _ => true,
        };
        if unsent {
            let shared = self.shared.clone();
            let report = async move {
                shared
                    .emit_peer(Event::SnapshotSent { to, ok: false })
                    .await
            };
            self.shared.runtime.spawn(report);
        }
    }

    /// Sends to a voter. `id` must be below [`REQUEST_IDS`].
    pub fn send_request(&self, to: NodeId, id: u64, request: &Request) -> Result<(), Unsent> {
        let links = read(&self.shared.links);
        let link = links.get(&to).ok_or(Unsent::NotConnected)?;
        let requests = &link.queues.requests;
        requests.put(|buffer| codec::put_request(buffer, id, request))
    }

    /// Sends a response on the connection that the request came from, if it is still open.
    pub fn send_response(&self, to: NodeId, id: u64, response: &Response) {
        let requesters = read(&self.shared.requesters);
        let Some(requester) = requesters.get(&to) else {
            return;
        };
        if u64::from(requester.serial) != id / REQUEST_IDS {
            return;
        }
        let response = ToRequester::Response(id % REQUEST_IDS, response);
        match requester
            .responses
            .put(|buffer| codec::put_response(buffer, &response))
        {
            Ok(()) | Err(Unsent::NotConnected) => {}
            Err(Unsent::Full) => {
                count(&self.shared.counts.slow);
                close(&requester.connection, Close::Slow);
            }
            Err(Unsent::TooLarge) => {
                tracing::error!(
                    to = self.shared.name(to),
                    "a response is too large to be sent"
                );
                let unknown = ToRequester::Response(id % REQUEST_IDS, &Response::Unknown);
                let _ = requester
                    .responses
                    .put(|buffer| codec::put_response(buffer, &unknown));
            }
        }
    }

    /// Sends to a connected node; may be lost.
    pub fn send_push(&self, to: NodeId, push: &Push) {
        let requesters = read(&self.shared.requesters);
        let push = ToRequester::Push(push);
        let put = |requester: &ResponseRoute| {
            let responses = &requester.responses;
            responses.put_if_half_empty(|buffer| codec::put_response(buffer, &push))
        };
        if requesters
            .get(&to)
            .is_none_or(|requester| put(requester).is_err())
        {
            count(&self.shared.counts.pushes_lost);
        }
    }

    pub fn watcher(&self) -> Watcher {
        Watcher(Arc::downgrade(&self.shared))
    }

    /// Sends what is queued, for at most a second, and closes all connections. [`Incoming::next`] then returns `None`.
    pub async fn close(&self) {
        let shared = &self.shared;
        let links = read(&shared.links)
            .values()
            .map(|l| l.queues.clone())
            .collect::<Vec<_>>();
        let responses = read(&shared.requesters)
            .values()
            .map(|a| a.responses.clone())
            .collect::<Vec<_>>();
        links.iter().for_each(|queues| queues.drain());
        responses.iter().for_each(|queue| queue.drain());
        let end = clock::tokio_instant() + CLOSE;
        let sent =
            || links.iter().all(|q| q.is_delivered()) && responses.iter().all(|q| q.is_delivered());
        while !sent() && clock::tokio_instant() < end {
            sleep(Duration::from_millis(2)).await;
        }
        write(&shared.links).clear();
        shared.closed.send_replace(true);
        (shared.endpoint).close(Close::Stopped.code(), Close::Stopped.why());
        let _ = tokio::time::timeout(CLOSE, shared.endpoint.wait_idle()).await;
    }
}

impl Incoming {
    /// The next event: from peers first, then responses, then requests. `None` after [`Transport::close`].
    pub async fn next(&mut self) -> Option<Event> {
        if let Some(event) = self.try_next() {
            return Some(event);
        }
        tokio::select! {
            biased;
            event = self.peers.recv() => event,
            event = self.responses.recv() => event,
            event = self.requests.recv() => event.map(|(event, _)| event),
            _ = self.closed.wait_for(|closed| *closed) => None,
        }
    }

    /// The next event, if one is queued.
    pub fn try_next(&mut self) -> Option<Event> {
        (self.peers.try_recv().ok())
            .or_else(|| self.responses.try_recv().ok())
            .or_else(|| self.requests.try_recv().ok().map(|(event, _)| event))
    }
}
