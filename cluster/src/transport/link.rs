//! The outgoing connection to one voter, which is reopened whenever it is lost.

use super::{
    Close, Event, Queue, Shared, Unsent,
    endpoint::{close, preamble},
    relay, sightings, snapshot,
    streams::{Reader, write, write_bidirectional},
};
use crate::{
    codec::{self, Class, FromVoter},
    lock::lock,
    rng::Rng,
    tls::PeerIdentity,
};
use cluster_platform::clock;
use proto_ledger::command::{NodeId, Role};
use quinn::{Connection, ConnectionError};
use raft::eraftpb::Message;
use std::{
    io,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::Notify,
    task::{JoinHandle, JoinSet},
    time::{error::Elapsed, sleep, timeout},
};

/// First and longest pause between attempts, milliseconds.
const PAUSES_MS: (u64, u64) = (50, 500);
/// Timeout of one attempt. QUIC repeats its packets ever more rarely, so after a partition a new attempt succeeds
/// sooner.
const ATTEMPT: Duration = Duration::from_millis(1_500);
/// The same for an address at which the voter was seen. Behind address translation nobody answers
/// there, and the advertised address must get its turn soon.
const SIGHTED_ATTEMPT: Duration = Duration::from_millis(500);
/// After a connection that lasted this long, the pauses start again from the shortest.
const STABLE: Duration = Duration::from_secs(3);
/// Pause after a voter refused this node as no member.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
/// Most bytes of queued heartbeats, because old ones are useless.
const HEARTBEAT_BYTES_MAX: usize = 1 << 20;
/// Heartbeats are sent before everything else, snapshots after it.
const HEARTBEAT_PRIORITY: i32 = 1;
const SNAPSHOT_PRIORITY: i32 = -1;

pub(super) type SnapshotJob = (Message, PathBuf);

/// The sending side of the connection to one voter.
pub(super) struct Link {
    pub(super) address: String,
    pub(super) queues: Arc<Queues>,
    task: Option<JoinHandle<()>>,
}

/// What waits to be sent to a voter.
pub(super) struct Queues {
    pub(super) heartbeats: Arc<Queue>,
    pub(super) appends: Arc<Queue>,
    pub(super) requests: Arc<Queue>,
    snapshot: Mutex<Option<SnapshotJob>>,
    snapshot_ready: Notify,
    stop: Notify,
}

impl Queues {
    fn each(&self) -> [&Arc<Queue>; 3] {
        [&self.heartbeats, &self.appends, &self.requests]
    }
    pub(super) fn drain(&self) {
        self.each().iter().for_each(|queue| queue.drain());
    }
    pub(super) fn is_delivered(&self) -> bool {
        self.each().iter().all(|queue| queue.is_delivered())
    }
    /// Queues a snapshot. Returns the one that it replaces.
    pub(super) fn put_snapshot(&self, job: SnapshotJob) -> Option<SnapshotJob> {
        let before = lock(&self.snapshot).replace(job);
        self.snapshot_ready.notify_one();
        before
    }
    async fn next_snapshot(&self) -> SnapshotJob {
        loop {
            let ready = self.snapshot_ready.notified();
            if let Some(job) = lock(&self.snapshot).take() {
                return job;
            }
            ready.await;
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.queues.stop.notify_one();
    }
}

impl Link {
    /// Starts connecting, and stays connected until the link is dropped. The link that it replaces closes first.
    pub(super) fn start(
        shared: &Arc<Shared>,
        node: NodeId,
        address: String,
        before: Option<Self>,
    ) -> Self {
        let bytes_max = shared.bounds.queue_bytes_max;
        let queues = Arc::new(Queues {
            heartbeats: Arc::new(Queue::new(HEARTBEAT_BYTES_MAX.min(bytes_max))),
            appends: Arc::new(Queue::new(bytes_max)),
            requests: Arc::new(Queue::new(bytes_max)),
            snapshot: Mutex::new(None),
            snapshot_ready: Notify::new(),
            stop: Notify::new(),
        });
        let task = Task {
            shared: shared.clone(),
            queues: queues.clone(),
            is_up: AtomicBool::new(false),
            node,
            address: address.clone(),
        };
        let before = before.and_then(|mut link| link.task.take());
        let task = shared.runtime.spawn(async move {
            if let Some(before) = before {
                let _ = before.await;
            }
            task.run().await;
        });
        Self {
            address,
            queues,
            task: Some(task),
        }
    }

    /// Queues a Raft message for the stream of its class.
    pub(super) fn put_raft(&self, message: &Message) -> Result<(), Unsent> {
        let queue = match codec::class_of(message) {
            Class::Append => &self.queues.appends,
            _ => &self.queues.heartbeats,
        };
        queue.put(|buffer| codec::put_raft(buffer, message))
    }
}

struct Task {
    shared: Arc<Shared>,
    queues: Arc<Queues>,
    /// `Connected` was emitted and `Lost` was not.
    is_up: AtomicBool,
    node: NodeId,
    address: String,
}

impl Task {
    async fn run(self) {
        tokio::select! {
            () = self.reconnect() => {}
            () = self.queues.stop.notified() => {}
        }
        // Dropping the future ended the connection's streams, but `Lost` must still be emitted.
        self.disconnected().await;
        self.drop_snapshot().await;
    }

    async fn reconnect(&self) {
        let mut rng = Rng::new(u64::from_le_bytes(crate::identity::random()));
        let mut attempts = 0_u32;
        loop {
            let began = clock::tokio_instant();
            let mut is_refused = false;
            let Some(connected) = self.connect(attempts).await else {
                continue;
            };
            match connected {
                Ok(Ok(connection)) => {
                    tracing::debug!(node = self.name(), "connected");
                    let held = OwnedConnection(connection);
                    self.serve(&held.0).await;
                    is_refused = is_closed_as(&held.0, Close::Forbidden);
                    if is_closed_as(&held.0, Close::Replaced) {
                        self.shared.emit_response(Event::Replaced).await;
                    }
                }
                Ok(Err(error)) => {
                    tracing::debug!(node = self.name(), address = self.address, %error, "cannot connect");
                }
                Err(_) => {
                    tracing::debug!(
                        node = self.name(),
                        address = self.address,
                        "cannot connect: timeout"
                    );
                }
            }
            self.drop_snapshot().await;
            attempts = match clock::since(began) > STABLE {
                true => 1,
                false => attempts.saturating_add(1),
            };
            if is_refused {
                tracing::warn!(
                    node = self.name(),
                    "this voter refuses the connection because this node was removed from the cluster"
                );
                self.shared.emit_response(Event::Refused(self.node)).await;
                sleep(REFUSED_PAUSE).await;
            } else {
                sleep(Duration::from_millis(rng.backoff(attempts, PAUSES_MS))).await;
            }
        }
    }

    /// The voter's name, for log messages.
    fn name(&self) -> String {
        self.shared.name(self.node)
    }

    /// Tries one address at a time. If two led to the voter, it would take the second connection
    /// for that of a copy of this node. `None`: it was seen at a further address meanwhile.
    async fn connect(&self, attempt: u32) -> Option<Result<io::Result<Connection>, Elapsed>> {
        let sightings = &self.shared.sightings;
        let mut tried = sightings.of(self.node);
        for address in &tried {
            if let Ok(Ok(connection)) = timeout(SIGHTED_ATTEMPT, self.connect_to(*address)).await {
                return Some(Ok(Ok(connection)));
            }
        }
        let advertised = async {
            let resolving =
                async { resolve(&self.address, self.shared.endpoint.local_addr()?).await };
            let address = match sightings
                .unless_elsewhere(self.node, &tried, resolving)
                .await?
            {
                Ok(addresses) => addresses[attempt as usize % addresses.len()],
                Err(error) => return Some(Err(error)),
            };
            tried.push(sightings::canonical(address));
            sightings
                .unless_elsewhere(self.node, &tried, self.connect_to(address))
                .await
        };
        timeout(ATTEMPT, advertised).await.transpose()
    }

    async fn connect_to(&self, address: SocketAddr) -> io::Result<Connection> {
        let peer = PeerIdentity {
            cluster: self.shared.identity.cluster,
            node: self.node,
            role: Role::Voter,
        };
        let connecting = self.shared.endpoint.connect(address, &peer.name());
        let connecting = connecting.map_err(io::Error::other)?;
        Ok(connecting.await?)
    }

    async fn serve(&self, connection: &Connection) {
        let mut streams = JoinSet::new();
        if let Err(error) = self.open(connection, &mut streams).await {
            tracing::info!(node = self.name(), %error, "the streams of a connection could not be opened");
            return self.disconnected().await;
        }
        self.is_up.store(true, Ordering::Relaxed);
        self.shared.emit_response(Event::Connected(self.node)).await;
        tokio::select! {
            _ = connection.closed() => {}
            _ = streams.join_next() => {}
            () = relay::keep_connected(&self.shared, self.node, connection.remote_address()) => {}
        }
        // A stream may notice the end of the connection first. The connection's own reason is kept then.
        match connection.close_reason() {
            Some(why) => tracing::info!(node = self.name(), %why, "connection lost"),
            None => {
                tracing::info!(node = self.name(), "connection lost: a stream ended");
                close(connection, Close::Done);
            }
        }
        // No event of this connection may follow `Lost`.
        streams.shutdown().await;
        self.disconnected().await;
    }

    async fn open(&self, connection: &Connection, streams: &mut JoinSet<()>) -> io::Result<()> {
        let (mut send, receive) = connection.open_bi().await?;
        send.write_all(&preamble(Class::Request)).await?;
        for queue in self.queues.each() {
            queue.open();
        }
        streams.spawn(write_bidirectional(send, self.queues.requests.clone()));
        let reader = Reader::new(receive, Class::Response, None);
        let queues = self.queues.clone();
        streams.spawn(receive_responses(
            self.shared.clone(),
            queues,
            self.node,
            reader,
        ));
        streams.spawn(sightings::receive(
            self.shared.clone(),
            connection.clone(),
            self.node,
        ));
        if self.shared.identity.role == Role::Voter {
            for (class, priority, queue) in [
                (
                    Class::Heartbeat,
                    HEARTBEAT_PRIORITY,
                    &self.queues.heartbeats,
                ),
                (Class::Append, 0, &self.queues.appends),
            ] {
                let stream = connection.open_uni().await?;
                stream.set_priority(priority)?;
                streams.spawn(write(stream, class, queue.clone()));
            }
            // Spawned separately, because the set of streams is aborted when the connection ends and this task must
            // still report its result.
            self.shared.runtime.spawn(send_snapshots(
                self.shared.clone(),
                self.queues.clone(),
                connection.clone(),
                self.node,
            ));
        }
        Ok(())
    }

    async fn disconnected(&self) {
        self.shared.sightings.set(self.node, Default::default());
        for queue in self.queues.each() {
            queue.close();
        }
        if self.is_up.swap(false, Ordering::Relaxed) {
            self.shared.emit_response(Event::Lost(self.node)).await;
        }
    }

    /// Reports a queued snapshot as not sent.
    async fn drop_snapshot(&self) {
        let job = lock(&self.queues.snapshot).take();
        if job.is_some() {
            let (to, ok) = (self.node, false);
            self.shared.emit_peer(Event::SnapshotSent { to, ok }).await;
        }
    }
}

/// Whether the other side closed the connection for this reason.
fn is_closed_as(connection: &Connection, reason: Close) -> bool {
    match connection.close_reason() {
        Some(ConnectionError::ApplicationClosed(why)) => why.error_code == reason.code(),
        _ => false,
    }
}

/// A connection that is closed on drop.
pub(super) struct OwnedConnection(pub(super) Connection);

impl Drop for OwnedConnection {
    fn drop(&mut self) {
        close(&self.0, Close::Done);
    }
}

/// The addresses of a `host:port` that the socket can reach.
pub(crate) async fn resolve(address: &str, local: SocketAddr) -> io::Result<Vec<SocketAddr>> {
    let found = tokio::net::lookup_host(address).await?;
    let found: Vec<_> = found.filter(|to| to.is_ipv4() || local.is_ipv6()).collect();
    if found.is_empty() {
        return Err(io::Error::new(
            io::ErrorKind::AddrNotAvailable,
            "no address that this node's socket can reach",
        ));
    }
    Ok(found)
}

/// Reads responses and pushes until the stream ends.
async fn receive_responses(
    shared: Arc<Shared>,
    queues: Arc<Queues>,
    from: NodeId,
    mut reader: Reader,
) {
    while let Ok(Some((frame, _))) = reader.next().await {
        let event = match codec::take_response(&frame) {
            Ok(FromVoter::Response(id, response)) => Event::Response { from, id, response },
            Ok(FromVoter::Push(push)) => Event::Push(from, push),
            Err(error) => {
                tracing::warn!(node = shared.name(from), %error, "an invalid response");
                return;
            }
        };
        shared.emit_response(event).await;
    }
    // The voter ends the stream when it has read the last request, or when it stops.
    queues.requests.set_delivered();
}

/// Sends one snapshot after the other until the connection ends, and reports the result of each.
async fn send_snapshots(
    shared: Arc<Shared>,
    queues: Arc<Queues>,
    connection: Connection,
    to: NodeId,
) {
    loop {
        let job = tokio::select! {
            job = queues.next_snapshot() => job,
            _ = connection.closed() => return,
        };
        let (message, file) = job;
        let sent = async {
            let stream = connection.open_uni().await?;
            stream.set_priority(SNAPSHOT_PRIORITY)?;
            snapshot::send(stream, &message, &file).await
        };
        let sent = sent.await;
        if let Err(error) = &sent {
            tracing::warn!(node = shared.name(to), %error, "a snapshot could not be sent");
        }
        let ok = sent.is_ok();
        shared.emit_peer(Event::SnapshotSent { to, ok }).await;
    }
}
