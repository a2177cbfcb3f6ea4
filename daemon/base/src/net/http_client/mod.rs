//! HTTP/1.1 requests over pooled connections, one pool a thread. Redirects are left to the caller.

mod connect;
mod connection;
mod idle_life;
mod pool;
mod proxy;
mod watched;

pub use connect::{ADDRESS_PATIENCE, Destinations, first_to_answer, look_up};
pub use connection::{HttpBody, PooledConnection};
pub use pool::{PoolRequest, PoolUser};

use crate::{
    bounds::Bounds,
    clock,
    heap::rarely,
    lock,
    net::http_io::{ByteStream, Response, end_of_turn},
    view::PoolKey,
};
use bytes::Bytes;
use connect::Connector;
use foldhash::fast::RandomState;
use pool::IdleConnections;
use proto::http1::RequestHead;
use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{sync::Notify, time::Instant};

tokio::task_local! {
    /// A task that sets this is notified whenever one of its requests has been written whole.
    pub static REQUEST_WRITTEN: Arc<Notify>;
}

pub const USER_AGENT: &str = concat!("tollgate/", env!("CARGO_PKG_VERSION"));

/// How often [`HttpClient::sweep`] is to be called.
pub const SWEEP: Duration = Duration::from_secs(2);

/// An idle connection is dropped after this time. See `idle_life` for how long it takes requests.
const IDLE_MAX: Duration = Duration::from_secs(20);

/// A connection is retired between two requests after 5 minutes, so that a load balancer behind
/// its address can choose anew.
const LIFE_SWEEPS: u32 = 150;
/// Where nobody watches the name, only a new connection finds its new address: after 24 s.
const UNWATCHED_LIFE_SWEEPS: u32 = 12;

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
    fn unsent(kind: HttpErrorKind, detail: String) -> Self {
        Self {
            kind,
            unsent: true,
            detail,
        }
    }

    pub fn timeout(unsent: bool) -> Self {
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
    /// A certificate or a proxy forbids the connection, and will do so again.
    Forbidden,
    /// This process, or the system, can open no more files.
    Descriptors,
    Timeout,
    /// The server closed the connection, or what it sent is not HTTP.
    Broken,
    /// A connection that had been idle ended without a byte of the reply. Mostly the server had closed it before the request
    /// arrived, but that is not certain.
    Stale,
    /// The peer acknowledges nothing: it has not accepted a connection in time, or is lost.
    Silent,
}

/// The connections of one thread.
#[derive(Default)]
pub struct HttpClient {
    pools: RefCell<HashMap<Arc<PoolKey>, Arc<IdleConnections>, RandomState>>,
    connector: Connector,
    /// The state of a random sequence, if this client spreads requests over replicas.
    turns: Option<Cell<u64>>,
}

impl HttpClient {
    /// A client for the calls of many agents. Any other keeps to one address for as long as that works.
    pub fn balancing() -> Self {
        Self {
            turns: Some(Cell::new(u64::from_le_bytes(clock::random()))),
            ..Self::default()
        }
    }

    /// Chooses among replicas. A plain counter would send two servers that are called in turns to
    /// one replica each.
    #[inline]
    pub fn next_turn(&self) -> Option<usize> {
        let turns = self.turns.as_ref()?;
        // This is Knuth's linear congruential generator, whose high bits are the good ones.
        let next = (turns.get().wrapping_mul(6_364_136_223_846_793_005)).wrapping_add(1);
        turns.set(next);
        Some((next >> 33) as usize)
    }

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
        let pooled = (request.method != http::Method::GET).then(|| self.take(to, None));
        let connection = match pooled.flatten() {
            Some(connection) => connection,
            None => rarely(|| self.open(to, Destinations::default(), deadline, bounds)).await?,
        };
        *sent = true;
        connection.send(request, body, deadline, bounds).await
    }

    /// Sends a request on a new connection, after [`HttpErrorKind::Stale`].
    pub async fn send_again(
        &self,
        to: &Arc<PoolKey>,
        request: &mut RequestHead,
        body: Bytes,
        deadline: Instant,
        bounds: &Bounds,
    ) -> Result<Response<HttpBody>, HttpError> {
        let connection = self
            .open(to, Destinations::default(), deadline, bounds)
            .await?;
        connection.send(request, body, deadline, bounds).await
    }

    pub async fn open(
        &self,
        to: &Arc<PoolKey>,
        destinations: Destinations<'_>,
        deadline: Instant,
        bounds: &Bounds,
    ) -> Result<Box<PooledConnection>, HttpError> {
        let connecting = self.connector.connect(to, destinations, deadline, bounds);
        let (stream, address) = connecting.await?;
        if to.proxy.is_some() && !to.tls {
            return Ok(PooledConnection::to_proxy(stream, to.clone()));
        }
        let mut pools = self.pools.borrow_mut();
        let pool = pools.entry(to.clone()).or_default();
        let life = if address.is_some() || to.host.parse::<IpAddr>().is_ok() {
            LIFE_SWEEPS
        } else {
            UNWATCHED_LIFE_SWEEPS
        };
        let mut connection = PooledConnection::new(stream, Arc::downgrade(pool));
        connection.address = address;
        connection.retires_at = lock(pool).sweeps + life;
        Ok(connection)
    }

    /// An idle connection to this address for a request of the gateway's own.
    #[inline]
    pub fn take(
        &self,
        key: &Arc<PoolKey>,
        address: Option<SocketAddr>,
    ) -> Option<Box<PooledConnection>> {
        self.take_for(PoolRequest::default(), key, address)
    }

    /// An idle connection to this address that this request may have.
    #[inline]
    pub fn take_for(
        &self,
        request: PoolRequest,
        key: &Arc<PoolKey>,
        address: Option<SocketAddr>,
    ) -> Option<Box<PooledConnection>> {
        lock(self.pools.borrow().get(key)?).take(request, address)
    }

    /// Drops connections that were idle for too long, that are too old or that the server has
    /// closed, and pools with neither a connection nor a surplus to remember.
    pub fn sweep(&self) {
        self.pools.borrow_mut().retain(|_, shared| {
            let mut pool = lock(shared);
            pool.sweep();
            Arc::weak_count(shared) > 0 || pool.trust.is_lost()
        });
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
