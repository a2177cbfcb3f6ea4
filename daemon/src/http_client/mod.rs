//! HTTP/1.1 requests over pooled connections, one pool a thread. Redirects are never followed.

mod connection;

pub use connection::HttpBody;

use crate::{bounds::Bounds, view::PoolKey};
use bytes::Bytes;
use connection::{Pool, PooledConnection};
use foldhash::fast::RandomState;
use http::{Request, Response};
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig, RootCertStore, pki_types::ServerName as TlsName, pki_types::pem::PemObject,
};
use std::{
    cell::RefCell,
    collections::HashMap,
    path::PathBuf,
    sync::{Arc, Mutex},
    task::{Context, Waker},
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

/// Idle connections and how many sweeps each has been idle for.
type IdleConnections = HashMap<Arc<PoolKey>, Vec<(PooledConnection, u32)>, RandomState>;

/// A request that got no reply.
#[derive(Debug)]
pub struct HttpError {
    pub kind: HttpErrorKind,
    /// Whether the server certainly received nothing of the request.
    pub unsent: bool,
    /// For log messages.
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpErrorKind {
    Connect,
    Timeout,
    /// The server closed the connection, or what it sent is not HTTP.
    Broken,
}

/// TLS configurations by the file of their CA certificates, and when each was read.
type TlsConfigs = HashMap<Option<PathBuf>, (Instant, Arc<ClientConfig>)>;

/// The connections of one thread.
#[derive(Default)]
pub struct HttpClient {
    /// Only this thread takes the lock. A reply must be `Send` all the same: those of commands cross threads.
    idle: Arc<Mutex<IdleConnections>>,
    tls: RefCell<TlsConfigs>,
}

impl HttpClient {
    /// Sends a request and returns the reply's head; its body streams. `sent` tells a caller that stops waiting whether the
    /// server may have received any of it.
    pub async fn send(
        &self,
        to: &Arc<PoolKey>,
        mut request: Request<Full<Bytes>>,
        deadline: Instant,
        bounds: &Bounds,
        sent: &mut bool,
    ) -> Result<Response<HttpBody>, HttpError> {
        let timeout = || HttpError {
            kind: HttpErrorKind::Timeout,
            unsent: false,
            detail: "no reply in time".into(),
        };
        loop {
            let reused = self.take(to);
            let fresh = reused.is_none();
            let mut connection = match reused {
                Some(connection) => connection,
                None => timeout_at(deadline, Box::pin(self.connect(to, bounds)))
                    .await
                    .map_err(|_| HttpError {
                        unsent: true,
                        ..timeout()
                    })??,
            };
            *sent = true;
            let reply = connection.send(request, deadline).await;
            let mut failed = match reply.ok_or_else(timeout)? {
                Ok(reply) => {
                    let pool = Pool {
                        key: to.clone(),
                        idle: Arc::downgrade(&self.idle),
                        idle_max: bounds.upstream_idle,
                    };
                    return Ok(reply.map(|incoming| HttpBody::new(incoming, connection, pool)));
                }
                Err(failed) => failed,
            };
            match failed.take_message() {
                // The server had closed the idle connection: nothing was sent, another connection may be tried.
                Some(message) if !fresh => {
                    *sent = false;
                    request = message;
                }
                message => {
                    let unsent = message.is_some();
                    return Err(HttpError {
                        kind: match unsent {
                            true => HttpErrorKind::Connect,
                            false => HttpErrorKind::Broken,
                        },
                        unsent,
                        detail: failed.into_error().to_string(),
                    });
                }
            }
        }
    }

    /// An idle connection. One that the server has closed meanwhile fails before anything is sent on it.
    fn take(&self, key: &PoolKey) -> Option<PooledConnection> {
        let mut idle = self.idle.lock().ok()?;
        idle.get_mut(key)?.pop().map(|(connection, _)| connection)
    }

    /// Drops connections that were idle for too long or that the server has closed.
    pub fn sweep(&self) {
        let Ok(mut idle) = self.idle.lock() else {
            return;
        };
        let mut unwoken = Context::from_waker(Waker::noop());
        idle.retain(|_, list| {
            list.retain_mut(|(connection, sweeps)| {
                *sweeps += 1;
                *sweeps < SWEEPS_MAX && connection.is_ready(&mut unwoken)
            });
            !list.is_empty()
        });
    }

    async fn connect(&self, to: &PoolKey, bounds: &Bounds) -> Result<PooledConnection, HttpError> {
        let connecting = async {
            let tcp = TcpStream::connect((to.host.as_str(), to.port))
                .await
                .map_err(|e| e.to_string())?;
            let _ = tcp.set_nodelay(true);
            if !to.tls {
                return handshake(tcp, bounds).await;
            }
            let name = TlsName::try_from(to.host.clone()).map_err(|e| e.to_string())?;
            let config = self.tls_config(to.ca_file.as_ref())?;
            let tls = TlsConnector::from(config)
                .connect(name, tcp)
                .await
                .map_err(|e| e.to_string())?;
            handshake(tls, bounds).await
        };
        let failed = |detail: String| HttpError {
            kind: HttpErrorKind::Connect,
            unsent: true,
            detail: format!("cannot connect to {}:{}: {detail}", to.host, to.port),
        };
        match tokio::time::timeout(bounds.connect_timeout, connecting).await {
            Ok(connected) => connected.map_err(failed),
            Err(_) => Err(failed("timed out (bounds.connect_timeout)".into())),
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
                let certificates = rustls::pki_types::CertificateDer::pem_file_iter(file)
                    .map_err(|e| e.to_string())?;
                for certificate in certificates {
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
pub async fn send_over<T>(
    io: T,
    request: Request<Full<Bytes>>,
    deadline: Instant,
    bounds: &Bounds,
) -> Result<Response<HttpBody>, String>
where
    T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    let mut connection = handshake(io, bounds).await?;
    let reply = connection
        .send(request, deadline)
        .await
        .ok_or("no reply in time")?;
    let reply = reply.map_err(|failed| failed.into_error().to_string())?;
    Ok(reply.map(|incoming| HttpBody::new(incoming, connection, Pool::default())))
}

async fn handshake<T>(io: T, bounds: &Bounds) -> Result<PooledConnection, String>
where
    T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = http1::Builder::new();
    builder
        .max_headers(bounds.headers)
        .max_buf_size(bounds.header_bytes.max(8_192) * 4);
    let (sender, connection) = builder
        .handshake(TokioIo::new(io))
        .await
        .map_err(|e| e.to_string())?;
    Ok(PooledConnection::new(sender, Box::pin(connection)))
}
