//! Makes a connection: TCP to the first address that answers, a proxy's tunnel, TLS.

use super::{HttpError, HttpErrorKind, proxy};
use crate::{
    base::{
        bounds::Bounds,
        clock,
        view::{ClientTls, PoolKey, Zone},
    },
    net::{http_io::ByteStream, tls},
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use platform::simulated;
use rustix::io::Errno;
use rustls::{ClientConfig, pki_types::ServerName};
use std::{
    cell::RefCell,
    collections::{HashMap, VecDeque},
    io,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::{TcpStream, lookup_host},
    time::{Instant, sleep, timeout},
};
use tokio_rustls::TlsConnector;

/// Replaced certificate files count after this time.
const FILES_LIFE: Duration = Duration::from_secs(60);
/// After this time without an answer the next address is tried too (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// How long a name is looked up that a proxy will resolve too.
const PROXIED_LOOKUP: Duration = Duration::from_secs(1);
/// Most addresses of one name that are tried.
const ADDRESSES_MAX: usize = 16;

type Stream = Box<dyn ByteStream>;

/// TLS configurations by their files, and when each was read.
#[derive(Default)]
pub(super) struct Connector(RefCell<HashMap<ClientTls, (Instant, Arc<ClientConfig>)>>);

impl Connector {
    pub(super) async fn connect(&self, to: &PoolKey, bounds: &Bounds) -> Result<Stream, HttpError> {
        let late = |_| {
            Err(failed(&io::Error::other(
                "timed out (bounds.connect_timeout)",
            )))
        };
        let connected = timeout(bounds.connect_timeout, self.layers(to, bounds)).await;
        connected.unwrap_or_else(late).map_err(|error| {
            let (server, why) = (to.authority(), error.detail);
            let detail = match (&to.proxy, to.unused_proxy) {
                (Some(proxy), _) => format!("cannot connect to {server} through the proxy {proxy}: {why}"),
                (None, Some(variable)) if error.kind == HttpErrorKind::Connect => format!(
                    "cannot connect to {server}: {why}. {variable} is set, and is followed only with `proxy: env` (--proxy env)"
                ),
                (None, _) => format!("cannot connect to {server}: {why}"),
            };
            HttpError::unsent(error.kind, detail)
        })
    }

    async fn layers(&self, to: &PoolKey, bounds: &Bounds) -> Result<Stream, HttpError> {
        let mut stream = match &to.proxy {
            None => tcp(&to.host, to.port, to.zone).await?,
            Some(proxy) => {
                // A name that only the proxy can resolve is left to the proxy's rules.
                if to.zone.is_some()
                    && let Ok(Ok(found)) =
                        timeout(PROXIED_LOOKUP, lookup_host((&*to.host, to.port))).await
                {
                    admitted(found.collect(), to.zone)?;
                }
                let reaching = async {
                    let stream = tcp(&proxy.host, proxy.port, None).await?;
                    match proxy.tls {
                        true => self.tls(stream, &proxy.host, &ClientTls::default()).await,
                        false => Ok(stream),
                    }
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
        self.tls(stream, &to.host, &to.files).await
    }

    async fn tls(
        &self,
        stream: Stream,
        host: &str,
        files: &ClientTls,
    ) -> Result<Stream, HttpError> {
        let forbidden = |why: String| HttpError::unsent(HttpErrorKind::Forbidden, why);
        let name =
            ServerName::try_from(host.to_owned()).map_err(|why| forbidden(why.to_string()))?;
        let config = self
            .tls_config(files)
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

    fn tls_config(&self, files: &ClientTls) -> anyhow::Result<Arc<ClientConfig>> {
        let mut configs = self.0.borrow_mut();
        configs.retain(|_, (read, _)| clock::since(*read) < FILES_LIFE);
        if let Some((_, config)) = configs.get(files) {
            return Ok(config.clone());
        }
        let config = tls::client::config(files)?;
        configs.insert(files.clone(), (clock::tokio_instant(), config.clone()));
        Ok(config)
    }
}

pub(super) fn failed(error: &io::Error) -> HttpError {
    if let Some(advice) = tls::client::advice(error) {
        return HttpError::unsent(HttpErrorKind::Forbidden, advice);
    }
    let kind = match Errno::from_io_error(error) {
        Some(Errno::MFILE | Errno::NFILE) => HttpErrorKind::Descriptors,
        _ => HttpErrorKind::Connect,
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
async fn tcp(host: &str, port: u16, zone: Option<Zone>) -> Result<Stream, HttpError> {
    let found = lookup_host((host, port))
        .await
        .map_err(|error| failed(&error))?;
    let addresses = admitted(found.collect(), zone)?;
    if let Some(stream) = addresses.iter().find_map(simulated::connect) {
        return Ok(Box::new(stream));
    }
    let tcp = first_to_answer(addresses)
        .await
        .map_err(|error| failed(&error))?;
    let _ = tcp.set_nodelay(true);
    Ok(Box::new(tcp))
}

/// Connects to one of several addresses. The attempts overlap and take turns between IPv6 and IPv4, so that a silent address
/// or family costs a quarter of a second.
pub async fn first_to_answer(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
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
    let mut failure = io::Error::other("the name has no address");
    loop {
        attempts.extend(untried.next().map(TcpStream::connect));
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
