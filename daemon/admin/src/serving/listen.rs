//! The admin API's sockets.

use super::{
    dashboard,
    places::{Places, Proven},
    sys::AdminSocket,
    tls::Certificates,
};
use crate::{
    AdminState,
    callers::people::{self, Peer},
};
use anyhow::Context as _;
use daemon_api::{browser::Browser, caller::Caller};
use daemon_base::{
    settings::{AdminSettings, AdminTcp},
    tasks::spawn_local,
};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{
    convert::Infallible,
    io,
    net::{SocketAddr, TcpListener as StdTcpListener},
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

/// Largest request head, bytes, and most fields in it. An audit query has a cursor for each node, and a browser behind a proxy
/// sends many fields.
const HEAD_BYTES: usize = 64 << 10;
const HEADERS: usize = 64;
/// How long the TLS handshake and a request's head may take.
const HEAD_WAIT: Duration = Duration::from_secs(5);
/// How long a connection may last: each carries one request.
const CONNECTION_LIFE: Duration = Duration::from_secs(60);
/// How long a reply may take to reach the node that asked.
const DELIVERY_WAIT: Duration = Duration::from_secs(5);
/// Pause after an accept that failed (no file descriptors).
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// The open sockets. Dropping them removes the Unix socket's file.
pub struct Listeners {
    unix: Option<AdminSocket>,
    tcp: Option<(StdTcpListener, AdminTcp)>,
}

impl Listeners {
    /// Opens the sockets. Errors: an address or path is taken or may not be used, certificates cannot be read, a TCP
    /// listener without TLS that is not on loopback.
    pub fn open(settings: &AdminSettings) -> anyhow::Result<Self> {
        let unix = settings.unix.as_deref().map(|path| {
            AdminSocket::open(path).with_context(|| format!("admin: the socket {}", path.display()))
        });
        let tcp = settings.tcp.as_ref().map(|tcp| {
            open_tcp(tcp).with_context(|| format!("admin: the listener {}", tcp.address))
        });
        Ok(Self {
            unix: unix.transpose()?,
            tcp: tcp.transpose()?,
        })
    }

    /// The TCP listener's address, its port known.
    pub fn address(&self) -> Option<SocketAddr> {
        self.tcp.as_ref()?.0.local_addr().ok()
    }

    /// Serves until `shutdown` turns true, on a thread of its own: a long reply must not hold up leases or views.
    pub async fn serve(
        self,
        state: Arc<AdminState>,
        shutdown: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let (mut ended, end) = oneshot::channel();
        cluster_platform::thread::spawn("admin", async move || {
            dashboard::start(&state);
            spawn_local(serve_voters(state.clone()));
            let served = tokio::select! {
                served = self.accept(state, shutdown) => served,
                () = ended.closed() => Ok(()),
            };
            let _ = ended.send(served);
        })?;
        end.await.context("admin: its thread failed")?
    }

    async fn accept(
        self,
        state: Arc<AdminState>,
        shutdown: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let unix = async {
            let Some(socket) = self.unix else {
                return Ok(());
            };
            let listener = socket.listen()?;
            let mut places = Places::new();
            loop {
                let Some((stream, user)) = accepted(listener.accept().await).await else {
                    continue;
                };
                let state = state.clone();
                let caller = Caller::local(user);
                places
                    .serve(|proven| converse(stream, state, Peer::Known(caller), None, proven))
                    .await;
            }
        };
        let tcp = async {
            let Some((listener, settings)) = self.tcp else {
                return Ok(());
            };
            let listener = TcpListener::from_std(listener)?;
            let read = |files| Certificates::read(files, state.views.clone());
            let certificates = settings.tls.map(read).transpose();
            let mut certificates = certificates.map_err(io::Error::other)?;
            let mut places = Places::new();
            loop {
                let Some((stream, peer)) = accepted(listener.accept().await).await else {
                    continue;
                };
                let acceptor = certificates.as_mut().map(Certificates::acceptor);
                let browser = Browser::new(peer, acceptor.is_some());
                let state = state.clone();
                let connection = async move |proven| {
                    let remote = Some(browser);
                    match acceptor {
                        None => converse(stream, state, Peer::Remote(None), remote, proven).await,
                        Some(acceptor) => {
                            if let Ok(Ok((stream, certificate))) =
                                timeout(HEAD_WAIT, acceptor.accept(stream)).await
                            {
                                converse(stream, state, Peer::Remote(certificate), remote, proven)
                                    .await;
                            }
                        }
                    }
                };
                places.serve(connection).await;
            }
        };
        let both = async { tokio::try_join!(unix, tcp).map(|((), ())| ()) };
        tokio::select! {
            served = both => {
                served.map_err(|error: io::Error| error).context("admin: a listener failed")?;
                stopped(shutdown).await;
            }
            () = stopped(shutdown.clone()) => {}
        }
        Ok(())
    }
}

/// Answers the calls of voters, for as long as the admin plane runs.
async fn serve_voters(state: Arc<AdminState>) {
    while let Some(mut relayed) = state.peers.accept_admin().await {
        if !state.cluster.voters().contains_key(&relayed.origin) {
            continue;
        }
        let state = state.clone();
        spawn_local(async move {
            let (delivered, caller) = (relayed.delivered(), Caller::node(relayed.origin));
            converse(
                &mut relayed.stream,
                state,
                Peer::Known(caller),
                None,
                Proven::default(),
            )
            .await;
            drop(relayed);
            let _ = timeout(DELIVERY_WAIT, delivered).await;
        });
    }
}

async fn stopped(mut shutdown: watch::Receiver<bool>) {
    // A dropped sender means the same.
    let _ = shutdown.wait_for(|stop| *stop).await;
}

async fn accepted<T>(accepted: io::Result<T>) -> Option<T> {
    match accepted {
        Ok(connection) => Some(connection),
        Err(error) => {
            tracing::warn!(%error, "admin: a connection could not be accepted");
            sleep(ACCEPT_PAUSE).await;
            None
        }
    }
}

/// One connection, one request.
pub(crate) async fn converse<S>(
    stream: S,
    state: Arc<AdminState>,
    peer: Peer,
    browser: Option<Browser>,
    proven: Proven,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let service = service_fn(|request: http::Request<Incoming>| {
        let (state, peer) = (state.clone(), peer.clone());
        proven.set(people::admit(&state, &peer, request.headers()).is_ok());
        async move {
            let path = request.uri().path().to_owned();
            let reply = dashboard::reply(request, &state, &peer, browser).await;
            if let Some(browser) =
                browser.filter(|_| reply.status() == http::StatusCode::UNAUTHORIZED)
            {
                state
                    .audit
                    .rejected("admin_credentials", browser.address, &path, 401);
            }
            Ok::<_, Infallible>(reply)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_WAIT)
        .max_buf_size(HEAD_BYTES)
        .max_headers(HEADERS)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = timeout(CONNECTION_LIFE, connection).await {
        tracing::debug!(%error, "admin: a connection ended in an error");
    }
}

fn open_tcp(tcp: &AdminTcp) -> anyhow::Result<(StdTcpListener, AdminTcp)> {
    let private = tcp.tls.is_some() || tcp.address.ip().to_canonical().is_loopback();
    anyhow::ensure!(
        private,
        "needs TLS: a token would be readable on the network"
    );
    if let Some(files) = &tcp.tls {
        daemon_base::net::tls::server_config(files, &[])?;
    }
    let listener = StdTcpListener::bind(tcp.address)?;
    listener.set_nonblocking(true)?;
    Ok((listener, tcp.clone()))
}
