//! HTTP/1.1 requests over pooled connections, one pool a thread. Redirects are never followed.

mod connection;

pub use connection::HttpBody;

use crate::{
    bounds::Bounds,
    http_io::{ByteStream, Response, end_of_turn},
    lock,
    view::PoolKey,
};
use bytes::Bytes;
use connection::{IdleConnections, PooledConnection};
use foldhash::fast::RandomState;
use proto::http1::RequestHead;
use rustix::io::Errno;
use rustls::{
    ClientConfig, RootCertStore, pki_types::ServerName as TlsName, pki_types::pem::PemObject,
};
use std::{
    cell::RefCell,
    collections::HashMap,
    io,
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    net::TcpStream,
    time::{Instant, timeout_at},
};
use tokio_rustls::TlsConnector;

/// How often [`HttpClient::sweep`] is to be called.
pub const SWEEP: Duration = Duration::from_secs(2);

/// An idle connection is dropped by the sweep after this many, after 20 s: many servers close theirs after a little more.
/// Counted instead of timed, so that a request reads no clock for it.
const SWEEPS_MAX: u32 = 10;

/// A replaced CA file counts after this time.
const TRUST_LIFE: Duration = Duration::from_secs(60);

/// A request that got no reply.
#[derive(Debug)]
pub struct HttpError {
    pub kind: HttpErrorKind,
    /// Whether the server certainly received nothing of the request.
    pub unsent: bool,
    /// For log messages.
    pub detail: String,
}

impl HttpError {
    fn timeout(unsent: bool) -> Self {
        Self {
            kind: HttpErrorKind::Timeout,
            unsent,
            detail: "no reply in time".into(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpErrorKind {
    Connect,
    /// This process, or the system, can open no more files.
    Descriptors,
    Timeout,
    /// The server closed the connection, or what it sent is not HTTP.
    Broken,
}

/// TLS configurations by the file of their CA certificates, and when each was read.
type TlsConfigs = HashMap<Option<PathBuf>, (Instant, Arc<ClientConfig>)>;

/// The connections of one thread.
#[derive(Default)]
pub struct HttpClient {
    pools: RefCell<HashMap<Arc<PoolKey>, Arc<IdleConnections>, RandomState>>,
    tls: RefCell<TlsConfigs>,
}

impl HttpClient {
    /// Sends a request and returns the reply's head; its body streams. `sent` tells a caller that stops waiting whether the
    /// server may have received any of it.
    pub async fn send(
        &self,
        to: &Arc<PoolKey>,
        request: &mut RequestHead,
        body: Bytes,
        deadline: Instant,
        bounds: &Bounds,
        sent: &mut bool,
    ) -> Result<Response<HttpBody>, HttpError> {
        end_of_turn().await;
        // A stream has no id by which it could be told from a surplus reply to the connection's last request.
        let pooled = (request.method != http::Method::GET).then(|| self.take(to));
        let connection = match pooled.flatten() {
            Some(connection) => connection,
            None => {
                let connected = Box::pin(timeout_at(deadline, self.connect(to, bounds))).await;
                let stream = connected.map_err(|_| HttpError::timeout(true))??;
                PooledConnection::new(
                    stream,
                    Arc::downgrade(self.pools.borrow_mut().entry(to.clone()).or_default()),
                )
            }
        };
        *sent = true;
        connection.send(request, body, deadline, bounds).await
    }

    /// The idle connection that was used last.
    fn take(&self, key: &Arc<PoolKey>) -> Option<Box<PooledConnection>> {
        let pools = self.pools.borrow();
        let mut idle = lock(pools.get(key)?);
        std::iter::from_fn(|| idle.pop())
            .find_map(|mut connection| connection.is_ready().then_some(connection))
    }

    /// Drops connections that were idle for too long or that the server has closed, and pools without any connection.
    pub fn sweep(&self) {
        self.pools.borrow_mut().retain(|_, pool| {
            lock(pool).retain_mut(|connection| {
                connection.idle_sweeps += 1;
                connection.idle_sweeps < SWEEPS_MAX && connection.is_ready()
            });
            Arc::weak_count(pool) > 0
        });
    }

    async fn connect(
        &self,
        to: &PoolKey,
        bounds: &Bounds,
    ) -> Result<Box<dyn ByteStream>, HttpError> {
        let connecting = async {
            let tcp = TcpStream::connect((to.host.as_str(), to.port)).await?;
            let _ = tcp.set_nodelay(true);
            if !to.tls {
                return Ok(Box::new(tcp) as Box<dyn ByteStream>);
            }
            let name = TlsName::try_from(to.host.clone()).map_err(io::Error::other)?;
            let config = self
                .tls_config(to.ca_file.as_ref())
                .map_err(io::Error::other)?;
            let tls = TlsConnector::from(config).connect(name, tcp).await?;
            Ok(Box::new(tls))
        };
        let failed = |error: io::Error| HttpError {
            kind: match Errno::from_io_error(&error) {
                Some(Errno::MFILE | Errno::NFILE) => HttpErrorKind::Descriptors,
                _ => HttpErrorKind::Connect,
            },
            unsent: true,
            detail: format!("cannot connect to {}:{}: {error}", to.host, to.port),
        };
        match tokio::time::timeout(bounds.connect_timeout, connecting).await {
            Ok(connected) => connected.map_err(failed),
            Err(_) => Err(failed(io::Error::other(
                "timed out (bounds.connect_timeout)",
            ))),
        }
    }

    fn tls_config(&self, ca_file: Option<&PathBuf>) -> Result<Arc<ClientConfig>, String> {
        let mut cache = self.tls.borrow_mut();
        if let Some((made, config)) = cache.get(&ca_file.cloned())
            && made.elapsed() < TRUST_LIFE
        {
            return Ok(config.clone());
        }
        let mut roots = RootCertStore::empty();
        match ca_file {
            Some(file) => {
                let pem = crate::file::regular(file, crate::file::PEM_BYTES)
                    .map_err(|e| e.to_string())?;
                for certificate in rustls::pki_types::CertificateDer::pem_slice_iter(&pem) {
                    roots
                        .add(certificate.map_err(|e| e.to_string())?)
                        .map_err(|e| e.to_string())?;
                }
            }
            None => {
                roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            }
        }
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let mut config = builder
            .map_err(|e| e.to_string())?
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let config = Arc::new(config);
        cache.insert(ca_file.cloned(), (Instant::now(), config.clone()));
        Ok(config)
    }
}

/// Sends one request over a stream of its own, which ends with the reply.
pub async fn send_over(
    stream: impl ByteStream + 'static,
    (mut request, body): (RequestHead, Bytes),
    deadline: Instant,
    bounds: &Bounds,
) -> Result<Response<HttpBody>, HttpError> {
    PooledConnection::new(Box::new(stream), Weak::new())
        .send(&mut request, body, deadline, bounds)
        .await
}
