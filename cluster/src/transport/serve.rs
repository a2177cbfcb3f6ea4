//! Incoming connections: authenticates other nodes and reads their streams.

use super::{
    Close, Event, Queue, REQUEST_IDS, Shared,
    endpoint::{VOTER_WINDOW, close},
    relay::{self, Direction},
    sightings,
    snapshot::ACCEPTED,
    streams::{Reader, read_class, write_bidirectional},
};
use crate::{
    codec::{self, Class, FromPeer},
    tls::{Alpn, PeerIdentity},
};
use proto_ledger::command::{NodeId, Role};
use quinn::{Connection, Incoming, RecvStream, SendStream};
use rustls::pki_types::CertificateDer;
use std::{
    future::pending,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{sleep, timeout},
};

/// Most handshakes at once. Beyond half of them clients must first prove their address (QUIC Retry).
pub(super) const HANDSHAKES_MAX: usize = 64;
/// Most nodes that join at once.
pub(super) const JOINS_MAX: usize = 8;
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Roughly the time from loading a snapshot to Raft installing it. If the leader probed earlier, it would send the
/// snapshot again.
const INSTALL: Duration = Duration::from_millis(250);
/// How long a stream may take to send its first bytes.
const OPENING: Duration = Duration::from_secs(5);

/// Where responses and pushes for a node are sent.
#[derive(Clone)]
pub(super) struct ResponseRoute {
    pub(super) connection: Connection,
    pub(super) responses: Arc<Queue>,
    /// Distinguishes connections of one node. It forms the upper bits of the ids of its requests.
    pub(super) serial: u16,
    pub(super) role: Role,
}

/// State shared by the tasks of one connection.
struct ConnectionState {
    shared: Arc<Shared>,
    requester: ResponseRoute,
    node: NodeId,
}

/// Accepts connections until the endpoint closes.
pub(super) async fn accept(shared: Arc<Shared>) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let connections = Arc::new(Semaphore::new(shared.bounds.connections_max));
    let joins = Arc::new(Semaphore::new(JOINS_MAX));
    while let Some(incoming) = shared.endpoint.accept().await {
        let busy = handshakes.available_permits() <= HANDSHAKES_MAX / 2;
        if busy && !incoming.remote_address_validated() && incoming.may_retry() {
            // Cannot fail, because `may_retry` was checked.
            let _ = incoming.retry();
            continue;
        }
        let permits = handshakes.clone().try_acquire_owned();
        let (Ok(permit), Ok(connection)) = (permits, connections.clone().try_acquire_owned())
        else {
            incoming.refuse();
            continue;
        };
        let (shared, joins) = (shared.clone(), joins.clone());
        let runtime = shared.runtime.clone();
        runtime.spawn(async move {
            let _connection: OwnedSemaphorePermit = connection;
            accept_connection(shared, incoming, permit, joins).await;
        });
    }
}

async fn accept_connection(
    shared: Arc<Shared>,
    incoming: Incoming,
    permit: OwnedSemaphorePermit,
    joins: Arc<Semaphore>,
) {
    let connection = match timeout(HANDSHAKE, incoming).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return tracing::debug!(%error, "a handshake failed"),
        Err(_) => return tracing::debug!("a handshake took too long"),
    };
    drop(permit);
    match Alpn::of(&connection) {
        Some(Alpn::Join) => {
            let Ok(_join) = joins.try_acquire_owned() else {
                return close(&connection, Close::Slow);
            };
            match shared.join_server() {
                Some(serve) => serve(connection).await,
                None => close(&connection, Close::Done),
            }
        }
        Some(alpn @ (Alpn::Cluster | Alpn::Relay)) => match peer_identity(&connection) {
            Some(who) if shared.accepts(who) && alpn == Alpn::Relay => {
                relay::serve(&shared, connection, who, Direction::Incoming).await;
            }
            Some(who) if shared.accepts(who) => serve(shared, connection, who).await,
            who => {
                tracing::info!(?who, from = %connection.remote_address(), "a connection was refused: the node is not a member");
                close(&connection, Close::Forbidden);
            }
        },
        None => close(&connection, Close::ProtocolError),
    }
}

/// The certificates that the other side presented, its own first.
pub(crate) fn peer_certificates(connection: &Connection) -> Vec<CertificateDer<'static>> {
    let chain = connection.peer_identity();
    let chain = chain.and_then(|chain| chain.downcast().ok());
    chain.map_or_else(Vec::new, |chain| *chain)
}

fn peer_identity(connection: &Connection) -> Option<PeerIdentity> {
    PeerIdentity::from_certificate(peer_certificates(connection).first()?).ok()
}

async fn serve(shared: Arc<Shared>, connection: Connection, who: PeerIdentity) {
    let requester = ResponseRoute {
        connection: connection.clone(),
        responses: Arc::new(Queue::new(shared.bounds.response_bytes_max)),
        serial: shared.serials.fetch_add(1, Ordering::Relaxed),
        role: who.role,
    };
    shared.register(who.node, requester.clone());
    let state = Arc::new(ConnectionState {
        shared,
        requester,
        node: who.node,
    });
    let mut streams = JoinSet::new();
    let mut reporting = pin!(sightings::report(&state.shared, &connection));
    loop {
        let why = tokio::select! {
            _ = connection.closed() => break,
            () = &mut reporting => Close::Done,
            ended = streams.join_next(), if !streams.is_empty() => match ended {
                Some(Ok(Err(why))) => why,
                _ => continue,
            },
            stream = connection.accept_uni() => match stream {
                Ok(stream) => {
                    streams.spawn(serve_peer_stream(state.clone(), stream));
                    continue;
                }
                Err(_) => break,
            },
            stream = connection.accept_bi() => match stream {
                Ok((send, receive)) if state.requester.responses.is_closed() => {
                    state.requester.responses.open();
                    streams.spawn(serve_requests(state.clone(), send, receive));
                    continue;
                }
                Ok(_) => Close::ProtocolError,
                Err(_) => break,
            },
        };
        if why != Close::Done {
            tracing::warn!(
                node = state.shared.name(state.node),
                ?why,
                "a connection was closed because of its peer"
            );
        }
        close(&connection, why);
        break;
    }
    state.requester.responses.close();
    state.shared.unregister(state.node, state.requester.serial);
}

/// Reads a Raft stream of a voter.
async fn serve_peer_stream(
    state: Arc<ConnectionState>,
    mut stream: RecvStream,
) -> Result<(), Close> {
    let known = [Class::Heartbeat, Class::Append, Class::Snapshot];
    let opened = read_class(&mut stream, &known);
    let class = timeout(OPENING, opened).await.map_err(|_| Close::Slow)??;
    let shared = &state.shared;
    if !shared.votes(state.node, state.requester.role) {
        return Err(Close::Forbidden);
    }
    state
        .requester
        .connection
        .set_receive_window(VOTER_WINDOW.into());
    let mut reader = Reader::new(stream, class, None);
    if class == Class::Snapshot {
        receive_snapshot(&state, &mut reader).await;
        return Ok(());
    }
    while let Some((frame, _)) = reader.next().await? {
        match codec::take_peer(&frame).map_err(unreadable)? {
            FromPeer::Raft(message) => {
                if codec::class_of(&message) != class || !state.is_from_peer(&message) {
                    return Err(Close::ProtocolError);
                }
                shared.emit_peer(Event::Raft(*message)).await;
            }
            FromPeer::Extra(extra) => shared.emit_peer(Event::Extra(state.node, extra)).await,
        }
    }
    Ok(())
}

impl ConnectionState {
    /// Whether a message's sender and receiver match this connection.
    fn is_from_peer(&self, message: &raft::eraftpb::Message) -> bool {
        message.from == self.node.0 && message.to == self.shared.identity.node.0
    }
}

async fn receive_snapshot(state: &ConnectionState, reader: &mut Reader) {
    let shared = &state.shared;
    let received = {
        // One at a time, because there is one leader. Flow control holds others back.
        let _turn = shared.snapshots.lock().await;
        let number = shared.numbers.fetch_add(1, Ordering::Relaxed);
        shared.inbox.receive(reader, number).await
    };
    match received {
        Ok((message, file, done)) if state.is_from_peer(&message) => {
            shared.emit_peer(Event::Snapshot(message, file)).await;
            // The sender is dropped in any case, so there is no error to handle.
            let _ = done.await;
            sleep(INSTALL).await;
            reader.stop(ACCEPTED);
        }
        Ok(_) => {
            tracing::warn!(
                node = state.shared.name(state.node),
                "a snapshot was addressed to another node"
            )
        }
        Err(error) => {
            tracing::warn!(node = state.shared.name(state.node), %error, "a snapshot could not be received");
        }
    }
}

/// Reads requests, and writes responses in the other direction.
async fn serve_requests(
    state: Arc<ConnectionState>,
    send: SendStream,
    mut receive: RecvStream,
) -> Result<(), Close> {
    let opened = read_class(&mut receive, &[Class::Request]);
    timeout(OPENING, opened).await.map_err(|_| Close::Slow)??;
    let shared = &state.shared;
    let mut reader = Reader::new(receive, Class::Request, Some(shared.large.clone()));
    let requests = async {
        while let Some((frame, permit)) = reader.next().await? {
            let (id, request) = codec::take_request(&frame).map_err(unreadable)?;
            if id >= REQUEST_IDS {
                return Err(Close::ProtocolError);
            }
            let id = u64::from(state.requester.serial) << REQUEST_IDS.trailing_zeros() | id;
            let from = state.node;
            shared
                .emit_request(Event::Request { from, id, request }, permit)
                .await;
        }
        Ok(())
    };
    let responses = &state.requester.responses;
    tokio::select! {
        ended = async {
            requests.await?;
            // The requester stops. Ending the stream confirms that all its requests were read.
            responses.drain();
            pending().await
        } => ended,
        () = write_bidirectional(send, responses.clone()) => Err(Close::Done),
    }
}

/// The reason is logged, because the code that closes the connection does not tell a newer release from a broken peer.
fn unreadable(error: codec::CodecError) -> Close {
    tracing::warn!(%error, "a frame of a peer cannot be read");
    Close::ProtocolError
}
