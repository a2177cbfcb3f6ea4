//! Clients: sockets, TLS and timeouts. What they send goes to the gateway; `http1` and `http2` speak HTTP with them.

mod browser;
mod evictable;
mod forwarded_for;
mod http;
mod http1;
mod http2;
mod pages;
mod peer;
mod proxied;
mod timeout_io;

pub use peer::accept_peers;

use crate::gateway::{CallerCache, ConnectionInfo, KEEP_ALIVE, SharedState, Worker};
use cluster_platform::simulated;
use daemon_base::{
    attempts::source,
    bounds::Bound,
    clock,
    drain::{Drain, Phase},
    net::{http_io::ByteStream, tls::ListenerTls},
    permit::{Permit, Permits, PermitsBy},
    settings::Serve,
    sys::{self, sockets},
    tasks::spawn_local,
};
use evictable::{Arrival, BusyFlag, Evictable};
use http::ClientConnection;
use ipnet::IpNet;
use std::{
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::Arc,
    time::Duration,
};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

const LOG: &str = "daemon::downstream";

/// A client may acknowledge nothing for at least this long.
const CLIENT_SILENCE: Duration = Duration::from_mins(1);
/// Pause after an accept that failed: the process has no descriptors left, most likely.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// How long a handshake that has begun may take to finish when a socket stops accepting: several round trips within a region.
const HANDSHAKE: Duration = Duration::from_millis(50);

/// How long a socket that stops accepting waits for further handshakes at all, where the system keeps letting them begin.
const LAST_HANDSHAKES: Duration = Duration::from_secs(1);

/// Open files that are kept for everything but clients. A client's connection may need a second one, to its server.
const OTHER_FILES: usize = 128;

/// What a listener serves, and its TLS where that is on.
#[derive(Clone)]
pub struct Listening {
    pub serve: Serve,
    pub tls: Option<ListenerTls>,
    /// Load balancers that begin their connections with the PROXY protocol.
    pub proxies: Arc<[IpNet]>,
    /// Proxies whose `X-Forwarded-For` is believed.
    pub trusted_proxies: Arc<[IpNet]>,
}

impl Listening {
    fn trusts(&self, peer: SocketAddr) -> bool {
        (self.trusted_proxies.iter()).any(|network| network.contains(&peer.ip()))
    }
}

/// Open connections, in all and by source.
#[derive(Debug)]
pub struct Connections {
    /// Most that the limit of open files leaves room for.
    max: usize,
    all: Permits,
    sources: PermitsBy<IpAddr>,
    evictable: Evictable,
    /// Sockets that accept connections.
    accepting: Permits,
}

impl Connections {
    /// Raises this process's limit of open files as far as the system allows it. `wanted` is how many connections the
    /// configuration allows.
    pub fn new(wanted: usize) -> Self {
        let files = sys::raise_file_limit().map_or(usize::MAX, |files| files as usize);
        let max = files.saturating_sub(OTHER_FILES) / 2;
        if max < wanted {
            tracing::warn!(
                target: LOG,
                "only {max} connections are accepted at a time, not {wanted} (bounds.connections): the limit of open \
                 files is {files}. Raise it with `ulimit -n`, or LimitNOFILE in a systemd unit"
            );
        }
        Self {
            max,
            all: Permits::default(),
            sources: PermitsBy::default(),
            evictable: Evictable::default(),
            accepting: Permits::default(),
        }
    }
    /// Connections that are open, and sockets that accept further ones.
    pub fn open(&self) -> usize {
        self.all.in_use() + self.accepting.in_use()
    }
    /// Forgets sources without connections.
    pub fn sweep(&self) {
        self.sources.sweep();
    }
}

/// Held while a connection is open.
struct Connected {
    _permit: Permit,
    number: u64,
    connections: Arc<Connections>,
    shared: Arc<SharedState>,
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.connections.evictable.remove(self.number);
        self.shared.metrics.connection_closed();
    }
}

/// Starts the tasks that serve clients and other nodes on this thread.
///
/// The body of an `async fn` is compiled in the crate that polls it, and the crate above this one is optimised for size.
pub fn start(
    worker: &Rc<Worker>,
    connections: &Arc<Connections>,
    sockets: Vec<(std::net::TcpListener, Listening)>,
) {
    spawn_local(crate::gateway::wake_requests(worker.shared.clone()));
    spawn_local(accept_peers(worker.clone(), connections.clone()));
    for (socket, listening) in sockets {
        if simulated::IS_POSSIBLE
            && let Ok(address) = socket.local_addr()
        {
            accept_in_memory(
                worker.clone(),
                address,
                listening.clone(),
                connections.clone(),
            );
        }
        match TcpListener::from_std(socket) {
            Ok(listener) => {
                spawn_local(accept(
                    worker.clone(),
                    listener,
                    listening,
                    connections.clone(),
                ));
            }
            Err(error) => tracing::error!(target: LOG, %error, "cannot use a socket"),
        }
    }
}

/// Accepts on one socket until the shutdown stops it, then closes the socket.
pub async fn accept(
    worker: Rc<Worker>,
    listener: TcpListener,
    listening: Listening,
    connections: Arc<Connections>,
) {
    let _accepting = connections.accepting.try_take(usize::MAX);
    let mut phase = worker.shared.drain.subscribe();
    loop {
        let accepted = tokio::select! {
            () = Drain::reached(&mut phase, Phase::Stopping) => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(accepted) => serve(
                &worker,
                with_ends(&worker, accepted),
                &listening,
                &connections,
            ),
            Err(error) => {
                tracing::warn!(target: LOG, %error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    // The kernel resets connections that wait in the queue of a socket that closes. Their clients have sent requests already,
    // and may not repeat them.
    if let Err(error) = sockets::ignore_new_clients((&listener).into()) {
        tracing::warn!(target: LOG, %error, "connections that arrive at this moment may be reset");
    }
    let began = clock::instant();
    let patience = || HANDSHAKE.min(LAST_HANDSHAKES.saturating_sub(clock::since(began)));
    while let Ok(Ok(accepted)) = tokio::time::timeout(patience(), listener.accept()).await {
        // It fails only where there is nothing to undo, or no client any more.
        let _ = sockets::hear_client((&accepted.0).into());
        serve(
            &worker,
            with_ends(&worker, accepted),
            &listening,
            &connections,
        );
    }
}

/// Serves the clients that a test connects through memory, if this thread's machine is simulated.
fn accept_in_memory(
    worker: Rc<Worker>,
    address: SocketAddr,
    listening: Listening,
    connections: Arc<Connections>,
) {
    let Some(mut clients) = simulated::listen(address) else {
        return;
    };
    let mut phase = worker.shared.drain.subscribe();
    spawn_local(async move {
        while let Some(stream) = tokio::select! {
            biased;
            stream = clients.recv() => stream,
            () = Drain::reached(&mut phase, Phase::Stopping) => None,
        } {
            serve(
                &worker,
                (stream, address, address),
                &listening,
                &connections,
            );
        }
    });
}

/// Prepares an accepted socket, and returns it with its remote and its local address.
fn with_ends(
    worker: &Worker,
    (tcp, peer): (TcpStream, SocketAddr),
) -> (TcpStream, SocketAddr, SocketAddr) {
    let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
    let local = tcp.local_addr().unwrap_or(peer);
    let _ = tcp.set_nodelay(true);
    let _ = sockets::limit_unsent((&tcp).into());
    // A stream's comments go unanswered if its client has vanished. A client that only does not
    // read loses its connection after `idle_timeout`, which must come first.
    let silence_max = worker.shared.bounds().idle_timeout.max(CLIENT_SILENCE) + KEEP_ALIVE;
    let _ = sockets::limit_unacknowledged((&tcp).into(), silence_max);
    (tcp, peer, local)
}

/// Serves a connection in a task of its own, if there is room for it.
fn serve(
    worker: &Rc<Worker>,
    (mut tcp, peer, local): (impl ByteStream + 'static, SocketAddr, SocketAddr),
    listening: &Listening,
    connections: &Arc<Connections>,
) {
    let shared = &worker.shared;
    let max = shared.bounds().connections.min(connections.max);
    let permit = connections.all.try_take(max).or_else(|| {
        reject(
            shared,
            connections.evictable.evict(max)?,
            Bound::Connections,
        );
        // The evicted connection keeps its permit until its worker's next turn.
        connections.all.try_take(usize::MAX)
    });
    let Some(permit) = permit else {
        return reject(shared, peer, Bound::Connections);
    };
    shared.metrics.connection_opened();
    let number = connections.evictable.next_number();
    let connected = Connected {
        _permit: permit,
        number,
        connections: connections.clone(),
        shared: shared.clone(),
    };
    let info = ConnectionInfo {
        peer,
        local,
        is_tls: listening.tls.is_some(),
        via: None,
    };
    let (worker, listening) = (worker.clone(), listening.clone());
    let caller = CallerCache::default();
    let is_identified = caller.is_identified.clone();
    let busy = BusyFlag::default();
    let own_busy = busy.clone();
    let task = spawn_local(async move {
        let shared = worker.shared.clone();
        match identify(&shared, &mut tcp, info, &listening).await {
            Ok(info) => {
                let of_source = connected.connections.sources.of(&source(info.peer.ip()));
                // A proxy's connections carry the requests of many clients.
                let most = if listening.trusts(info.peer) {
                    usize::MAX
                } else {
                    shared.bounds().connections_source
                };
                match of_source.try_take(most) {
                    Some(_permit) => {
                        connection(worker, tcp, info, listening, caller, own_busy).await
                    }
                    None => reject(&shared, info.peer, Bound::ConnectionsSource),
                }
            }
            Err(failure) => report(&shared, info.peer, failure),
        }
        drop(connected);
    });
    let arrival = Arrival {
        peer,
        is_identified,
        busy,
        task: task.abort_handle(),
    };
    connections.evictable.insert(number, arrival);
}

/// Notes a connection that is closed because of a bound.
#[cold]
fn reject(shared: &SharedState, peer: SocketAddr, bound: Bound) {
    note_refusal(shared, bound);
    if shared.audit.rejected("connections", peer.ip(), "", 0) {
        tracing::warn!(target: LOG, source = %peer.ip(), "a connection was closed: {} is reached", bound.key());
    }
}

/// Tells the operator of a bound that has refused somebody who is not identified.
fn note_refusal(shared: &SharedState, bound: Bound) {
    shared
        .metrics
        .bounds
        .note(bound, None, None, clock::now().unix_ms);
}

/// Why a connection ended early: a word for the audit trail, and detail for the log.
type Failure = (&'static str, String);

const SLOW_HEAD: &str = "the head came too slowly";
const UNREAD_REPLY: &str = "nobody reads the reply";

/// The connection's ends. Behind a load balancer with the PROXY protocol, the peer is the client that it names.
async fn identify(
    shared: &SharedState,
    tcp: &mut impl ByteStream,
    mut info: ConnectionInfo,
    listening: &Listening,
) -> Result<ConnectionInfo, Failure> {
    let address = info.peer.ip();
    if listening.proxies.iter().any(|net| net.contains(&address)) {
        let header = proxied::client_address(tcp);
        match tokio::time::timeout(shared.bounds().header_timeout, header).await {
            Ok(Ok(client)) => info.peer = client.unwrap_or(info.peer),
            Ok(Err(error)) => return Err(("proxy_protocol", error.to_string())),
            Err(_) => return Err(("proxy_protocol", "the header was too slow".into())),
        }
    }
    Ok(info)
}

async fn connection(
    worker: Rc<Worker>,
    tcp: impl ByteStream + 'static,
    info: ConnectionInfo,
    listening: Listening,
    caller: CallerCache,
    busy: BusyFlag,
) {
    let shared = worker.shared.clone();
    let mut connection = ClientConnection::new(worker, info, listening.serve, caller);
    connection.busy = busy;
    connection.trusted_proxies =
        (listening.trusts(info.peer)).then(|| listening.trusted_proxies.clone());
    // What few connections need, or only for a moment, is boxed: an idle connection costs as much as this future is large.
    let opened = match &listening.tls {
        None => Ok((Box::new(tcp) as Box<dyn ByteStream>, false)),
        Some(tls) => Box::pin(handshake(tls, tcp, shared.bounds().header_timeout)).await,
    };
    let served = match opened {
        Ok((stream, false)) => http1::serve(&connection, stream).await,
        Ok((stream, true)) => Box::pin(http2::serve(connection, stream)).await,
        Err(failure) => Err(failure),
    };
    if let Err(failure) = served {
        report(&shared, info.peer, failure);
    }
}

/// The stream within TLS, and whether the client has chosen HTTP/2.
async fn handshake(
    tls: &ListenerTls,
    tcp: impl ByteStream + 'static,
    patience: Duration,
) -> Result<(Box<dyn ByteStream>, bool), Failure> {
    // Cloned, because a reload waits for the lock and a handshake may be slow.
    let config = tls
        .read()
        .map_err(|_| ("tls", "no certificate is active".into()))?
        .clone();
    match tokio::time::timeout(patience, TlsAcceptor::from(config).accept(tcp)).await {
        Ok(Ok(stream)) => {
            let is_h2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            Ok((Box::new(stream), is_h2))
        }
        Ok(Err(error)) => Err(("tls", error.to_string())),
        Err(_) => Err(("tls_timeout", "the handshake was too slow".into())),
    }
}

#[cold]
fn report(shared: &SharedState, peer: SocketAddr, (reason, detail): Failure) {
    shared.metrics.http_protocol_error();
    if reason == "tls_timeout" {
        note_refusal(shared, Bound::HeaderTimeout);
    }
    // Anybody can cause these: the log has as many as the audit trail.
    if shared.audit.rejected(reason, peer.ip(), "", 0) {
        tracing::info!(target: LOG, %peer, reason, detail, "connection ended in a protocol error");
    }
}
