//! Makes a connection: TCP to the first address that answers, a proxy's tunnel, TLS.

use super::{HttpError, HttpErrorKind, proxy, watched::WatchedStream};
use crate::{
    bounds::Bounds,
    clock,
    net::{http_io::ByteStream, tls},
    sys::is_out_of_descriptors,
    view::{ClientTls, PoolKey, Zone},
};
use cluster_platform::simulated;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use rustls::{ClientConfig, pki_types::ServerName};
use socket2::{SockRef, TcpKeepalive};
use std::{
    cell::RefCell,
    collections::{HashMap, VecDeque},
    io,
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::{TcpStream, lookup_host},
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_rustls::TlsConnector;

/// Replaced certificate files count after this time.
const FILES_LIFE: Duration = Duration::from_secs(60);
/// After this time without an answer the next address is tried too (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// How long an address gets to accept a connection or to answer a probe, if there is another way.
/// A server's last address gets `bounds.connect_timeout`, because its server may only be busy.
pub const ADDRESS_PATIENCE: Duration = Duration::from_secs(5);
/// How long a name is looked up that a proxy will resolve too.
const PROXIED_LOOKUP: Duration = Duration::from_secs(1);
/// Most addresses of one name that are tried.
const ADDRESSES_MAX: usize = 16;
const NO_ADDRESS: &str = "the name has no address";
/// A peer that acknowledges nothing for this long is given up. Its kernel acknowledges whatever its
/// program does, so this does not limit a slow tool.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// A connection that has been quiet for this long is probed, until its peer is given up.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 5;

type Stream = Box<dyn ByteStream>;

/// The addresses that a connection may lead to.
#[derive(Clone, Copy, Default)]
pub struct Destinations<'a> {
    /// The best comes first. If there is none, the host is looked up.
    pub addresses: &'a [SocketAddr],
    /// How long they get to accept a connection, if that is less than `bounds.connect_timeout`.
    pub patience: Option<Duration>,
}

#[derive(PartialEq, Eq, Hash)]
struct TlsSources {
    files: ClientTls,
    extra_ca_files: Vec<PathBuf>,
}

/// TLS configurations by their files, and when each was read.
#[derive(Default)]
pub(super) struct Connector(RefCell<HashMap<TlsSources, (Instant, Arc<ClientConfig>)>>);

impl Connector {
    /// Also returns the one of the `destinations` that has answered.
    pub(super) async fn connect(
        &self,
        to: &PoolKey,
        destinations: Destinations<'_>,
        deadline: Instant,
        bounds: &Bounds,
    ) -> Result<(Stream, Option<SocketAddr>), HttpError> {
        let patience = (destinations.patience.unwrap_or(Duration::MAX)).min(bounds.connect_timeout);
        let given_up_at = clock::tokio_instant() + patience;
        let mut reached = None;
        let connecting = self.layers(to, destinations, &mut reached, bounds);
        let error = match timeout_at(deadline.min(given_up_at), connecting).await {
            Ok(Ok(stream)) => return Ok((stream, reached)),
            Ok(Err(error)) => error,
            Err(_) if deadline < given_up_at => HttpError::timeout(true),
            Err(_) => late(),
        };
        Err(naming(to, error))
    }

    async fn layers(
        &self,
        to: &PoolKey,
        destinations: Destinations<'_>,
        reached: &mut Option<SocketAddr>,
        bounds: &Bounds,
    ) -> Result<Stream, HttpError> {
        let silence_max = to.silence_max.unwrap_or(SILENCE_MAX);
        let sources = |files| TlsSources {
            files,
            extra_ca_files: to.extra_ca_files.clone(),
        };
        let mut stream = match &to.proxy {
            None if destinations.addresses.is_empty() => {
                tcp(&to.host, to.port, to.zone, silence_max).await?
            }
            None => {
                let (stream, address) = one_of(destinations.addresses.into(), silence_max).await?;
                *reached = Some(address);
                stream
            }
            Some(proxy) => {
                // A name that only the proxy can resolve is left to the proxy's rules.
                if to.zone.is_some()
                    && let Ok(Ok(found)) =
                        timeout(PROXIED_LOOKUP, lookup_host((&*to.host, to.port))).await
                {
                    admitted(found.collect(), to.zone)?;
                }
                let reaching = async {
                    let stream = tcp(&proxy.host, proxy.port, None, silence_max).await?;
                    if !proxy.tls {
                        return Ok(stream);
                    }
                    self.tls(stream, &proxy.host, sources(ClientTls::default()))
                        .await
                };
                reaching.await.map_err(|error| {
                    let hint = match error.kind {
                        HttpErrorKind::Forbidden => {
                            "; for a proxy, SSL_CERT_FILE takes the place of `ca_file`"
                        }
                        _ => "",
                    };
                    let detail = format!("the proxy cannot be reached: {}{hint}", error.detail);
                    HttpError::unsent(error.kind, detail)
                })?
            }
        };
        if !to.tls {
            return Ok(stream);
        }
        if to.proxy.is_some() {
            proxy::tunnel(&mut stream, to, bounds).await?;
        }
        self.tls(stream, &to.host, sources(to.files.clone())).await
    }

    async fn tls(
        &self,
        stream: Stream,
        host: &str,
        sources: TlsSources,
    ) -> Result<Stream, HttpError> {
        let forbidden = |why: String| HttpError::unsent(HttpErrorKind::Forbidden, why);
        let name =
            ServerName::try_from(host.to_owned()).map_err(|why| forbidden(why.to_string()))?;
        let config = self
            .tls_config(sources)
            .map_err(|why| forbidden(format!("{why:#}")))?;
        match TlsConnector::from(config).connect(name, stream).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(
                match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                    Some(rustls::Error::InvalidMessage(_)) => {
                        forbidden("it does not speak TLS: try http:// in its URL".into())
                    }
                    _ => failed(&error),
                },
            ),
        }
    }

    fn tls_config(&self, sources: TlsSources) -> anyhow::Result<Arc<ClientConfig>> {
        let mut configs = self.0.borrow_mut();
        configs.retain(|_, (read, _)| clock::since(*read) < FILES_LIFE);
        if let Some((_, config)) = configs.get(&sources) {
            return Ok(config.clone());
        }
        let config = tls::client::config_trusting(&sources.files, &sources.extra_ca_files)?;
        configs.insert(sources, (clock::tokio_instant(), config.clone()));
        Ok(config)
    }
}

fn late() -> HttpError {
    HttpError::unsent(
        HttpErrorKind::Silent,
        "timed out (bounds.connect_timeout)".into(),
    )
}

/// The error with the server and the proxy that it is about.
fn naming(to: &PoolKey, error: HttpError) -> HttpError {
    let (server, why) = (to.authority(), error.detail);
    let is_unreached = matches!(
        error.kind,
        HttpErrorKind::Connect | HttpErrorKind::Silent | HttpErrorKind::Timeout
    );
    let detail = match (&to.proxy, to.unused_proxy) {
        (Some(proxy), _) => format!("cannot connect to {server} through the proxy {proxy}: {why}"),
        (None, Some(variable)) if is_unreached => format!(
            "cannot connect to {server}: {why}. {variable} is set, and is followed only with `proxy: env` (--proxy env)"
        ),
        (None, _) => format!("cannot connect to {server}: {why}"),
    };
    HttpError::unsent(error.kind, detail)
}

/// The addresses of a server's name, in the resolver's order.
pub async fn look_up(to: &PoolKey, patience: Duration) -> Result<Vec<SocketAddr>, HttpError> {
    let found = timeout(patience, resolve(&to.host, to.port, to.zone)).await;
    (found.unwrap_or_else(|_| Err(late()))).map_err(|error| naming(to, error))
}

async fn resolve(host: &str, port: u16, zone: Option<Zone>) -> Result<Vec<SocketAddr>, HttpError> {
    let found = match simulated::resolve(host, port) {
        Some(found) => found,
        None => lookup_host((host, port))
            .await
            .map_err(|error| failed(&error))?
            .collect(),
    };
    if found.is_empty() {
        return Err(failed(&io::Error::other(NO_ADDRESS)));
    }
    admitted(found, zone)
}

pub(super) fn failed(error: &io::Error) -> HttpError {
    if let Some(advice) = tls::client::advice(error) {
        return HttpError::unsent(HttpErrorKind::Forbidden, advice);
    }
    let kind = if is_out_of_descriptors(error) {
        HttpErrorKind::Descriptors
    } else {
        HttpErrorKind::Connect
    };
    HttpError::unsent(kind, error.to_string())
}

/// The addresses, unless one of them is closer to this machine than the zone allows.
fn admitted(addresses: Vec<SocketAddr>, zone: Option<Zone>) -> Result<Vec<SocketAddr>, HttpError> {
    let is_refused = |address: &&SocketAddr| zone.is_some_and(|zone| !zone.admits(address.ip()));
    match addresses.iter().find(is_refused) {
        Some(address) => Err(HttpError::unsent(
            HttpErrorKind::Forbidden,
            format!(
                "{} is a private or local address, to which this server may not send Tollgate. If its authorization \
                 server is there, name that as its `issuer` (--issuer)",
                address.ip()
            ),
        )),
        None => Ok(addresses),
    }
}

/// The addresses that were judged are those that are connected to.
async fn tcp(
    host: &str,
    port: u16,
    zone: Option<Zone>,
    silence_max: Duration,
) -> Result<Stream, HttpError> {
    let (stream, _) = one_of(resolve(host, port, zone).await?, silence_max).await?;
    Ok(stream)
}

async fn one_of(
    addresses: Vec<SocketAddr>,
    silence_max: Duration,
) -> Result<(Stream, SocketAddr), HttpError> {
    let connect = |address| async move {
        if let Some(stream) = simulated::dial(address).await {
            return Ok((Box::new(stream?) as Stream, address));
        }
        let tcp = TcpStream::connect(address).await?;
        let _ = tcp.set_nodelay(true);
        let keepalive = TcpKeepalive::new()
            .with_time(KEEPALIVE_IDLE)
            .with_interval(silence_max.saturating_sub(KEEPALIVE_IDLE) / KEEPALIVE_PROBES)
            .with_retries(KEEPALIVE_PROBES);
        let _ = SockRef::from(&tcp).set_tcp_keepalive(&keepalive);
        Ok((
            Box::new(WatchedStream::new(tcp, silence_max)) as Stream,
            address,
        ))
    };
    race(addresses, connect)
        .await
        .map_err(|error| failed(&error))
}

/// Connects to one of several addresses. The attempts overlap and take turns between IPv6 and IPv4, so that a silent address
/// or family costs a quarter of a second.
pub async fn first_to_answer(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    race(addresses, TcpStream::connect).await
}

async fn race<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let prefers_v6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (mut next, mut other): (VecDeque<_>, VecDeque<_>) = addresses
        .into_iter()
        .partition(|address: &SocketAddr| address.is_ipv6() == prefers_v6);
    let in_turns = std::iter::from_fn(|| {
        let address = next.pop_front().or_else(|| other.pop_front());
        std::mem::swap(&mut next, &mut other);
        address
    });
    let (mut untried, mut attempts) = (
        in_turns.take(ADDRESSES_MAX).peekable(),
        FuturesUnordered::new(),
    );
    let mut failure = io::Error::other(NO_ADDRESS);
    loop {
        attempts.extend(untried.next().map(&connect));
        tokio::select! {
            attempt = attempts.next() => match attempt {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            },
            () = sleep(ATTEMPT_DELAY), if untried.peek().is_some() => {}
        }
    }
}
