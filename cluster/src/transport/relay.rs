//! Byte streams between any two nodes, on connections of their own so that they never hold up Raft.
//!
//! Every node keeps one to each voter, and both sides open streams on it. A stream begins with the ids of its destination
//! and its origin. Lease clients have no connection with each other: a voter joins their streams.

use super::{
    Close, Shared,
    endpoint::{RELAY_STREAMS_MAX, RELAY_WINDOW, close},
    link::OwnedConnection,
};
use crate::{
    lock::{read, write},
    tls::PeerIdentity,
};
use proto_ledger::command::{NodeId, Role};
use quinn::{ClientConfig, Connection, RecvStream, SendStream};
use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    sync::{Arc, RwLock, Weak, atomic::Ordering},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, Join, copy_bidirectional, join},
    sync::{Mutex, mpsc},
    time::{sleep, timeout},
};

/// Pause before a connection is made again. Voters of earlier versions refuse it.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a stream may take to name its ends.
const OPENING: Duration = Duration::from_secs(5);

pub type RelayStream = Join<RecvStream, SendStream>;

/// A stream that another node has opened.
pub struct Relayed {
    pub origin: NodeId,
    pub stream: RelayStream,
}

impl Relayed {
    /// Resolves when the stream has ended and the other node has all of it, or wants no more.
    pub fn delivered(&self) -> impl Future<Output = ()> + use<> {
        let stopped = self.stream.writer().stopped();
        async { drop(stopped.await) }
    }
}

/// Who made a connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Direction {
    Outgoing,
    Incoming,
}

pub(super) struct RelayState {
    config: ClientConfig,
    connections: RwLock<HashMap<(NodeId, Direction), Connection>>,
    arrived: mpsc::Sender<Relayed>,
    waiting: Arc<Mutex<mpsc::Receiver<Relayed>>>,
}

impl RelayState {
    pub(super) fn new(config: ClientConfig) -> Self {
        let (arrived, waiting) = mpsc::channel(RELAY_STREAMS_MAX as usize);
        Self {
            config,
            connections: RwLock::default(),
            arrived,
            waiting: Arc::new(Mutex::new(waiting)),
        }
    }
}

/// Opens and accepts streams without keeping the transport alive. The default is that of a node without peers.
#[derive(Clone, Default)]
pub struct Relay(pub(super) Weak<Shared>);

impl Relay {
    /// Fails at once without a connection. Only a reply shows that the other node is there.
    pub async fn open(&self, to: NodeId) -> io::Result<RelayStream> {
        let shared = self.0.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        open(&shared, to, shared.identity.node).await
    }

    /// The next stream for this node; `None`: there will be none. Several tasks may wait, and take turns.
    pub async fn accept(&self) -> Option<Relayed> {
        let waiting = self.0.upgrade()?.relay.waiting.clone();
        waiting.lock().await.recv().await
    }
}

async fn open(shared: &Shared, to: NodeId, origin: NodeId) -> io::Result<RelayStream> {
    let connection = way_to(shared, to).ok_or(io::ErrorKind::NotConnected)?;
    let (mut send, receive) = connection.open_bi().await?;
    send.write_u64(to.0).await?;
    send.write_u64(origin.0).await?;
    Ok(join(receive, send))
}

fn way_to(shared: &Shared, to: NodeId) -> Option<Connection> {
    let mut connections = write(&shared.relay.connections);
    connections.retain(|_, connection| connection.close_reason().is_none());
    let direct = |direction| connections.get(&(to, direction));
    let direct = direct(Direction::Outgoing).or_else(|| direct(Direction::Incoming));
    if direct.is_some() || shared.identity.role == Role::Voter {
        return direct.cloned();
    }
    // The voters in turn: one of them may have lost the other node.
    let turn = shared.numbers.fetch_add(1, Ordering::Relaxed) as usize;
    connections
        .values()
        .nth(turn.checked_rem(connections.len())?)
        .cloned()
}

/// Stays connected to a voter until it is dropped.
pub(super) async fn keep_connected(shared: &Arc<Shared>, node: NodeId, address: SocketAddr) {
    let voter = PeerIdentity {
        cluster: shared.identity.cluster,
        node,
        role: Role::Voter,
    };
    loop {
        let config = shared.relay.config.clone();
        if let Ok(connecting) = shared.endpoint.connect_with(config, address, &voter.name())
            && let Ok(connection) = connecting.await
        {
            serve(shared, connection, voter, Direction::Outgoing).await;
        }
        sleep(PAUSE).await;
    }
}

/// Accepts the streams of a connection until it ends.
pub(super) async fn serve(
    shared: &Arc<Shared>,
    connection: Connection,
    peer: PeerIdentity,
    direction: Direction,
) {
    let _owned = OwnedConnection(connection.clone());
    connection.set_max_concurrent_bi_streams(RELAY_STREAMS_MAX.into());
    connection.set_receive_window(RELAY_WINDOW.into());
    let key = (peer.node, direction);
    if let Some(before) = write(&shared.relay.connections).insert(key, connection.clone()) {
        close(&before, Close::Replaced);
    }
    // It may have been removed during its handshake.
    close_removed(shared);
    while let Ok((send, receive)) = connection.accept_bi().await {
        let stream = join(receive, send);
        shared.runtime.spawn(deliver(shared.clone(), peer, stream));
    }
}

async fn deliver(
    shared: Arc<Shared>,
    peer: PeerIdentity,
    mut stream: RelayStream,
) -> io::Result<()> {
    let to = NodeId(timeout(OPENING, stream.read_u64()).await??);
    let claimed = NodeId(timeout(OPENING, stream.read_u64()).await??);
    let origin = match peer.role {
        Role::Voter => claimed,
        Role::Client => peer.node,
    };
    if to == shared.identity.node {
        // With a full queue the stream ends, and its origin tries again.
        let _ = shared.relay.arrived.try_send(Relayed { origin, stream });
    } else if peer.role == Role::Client {
        let mut onward = timeout(OPENING, open(&shared, to, origin)).await??;
        copy_bidirectional(&mut stream, &mut onward).await?;
    }
    Ok(())
}

pub(super) fn close_removed(shared: &Shared) {
    for ((node, _), connection) in &*read(&shared.relay.connections) {
        if !shared.admits(*node) {
            close(connection, Close::Forbidden);
        }
    }
}
