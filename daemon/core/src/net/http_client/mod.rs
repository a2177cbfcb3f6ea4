//! HTTP/1.1 requests over pooled connections, one pool a thread. Redirects are left to the caller.

mod connect;
mod connection;
mod proxy;

pub use connect::first_to_answer;
pub use connection::HttpBody;

use crate::{
    base::{bounds::Bounds, heap::rarely, view::PoolKey},
    lock,
    net::http_io::{ByteStream, Response, end_of_turn},
};
use bytes::Bytes;
use connect::Connector;
use connection::{IdleConnections, PooledConnection};
use foldhash::fast::RandomState;
use proto::http1::RequestHead;
use std::{
    cell::RefCell,
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

tokio::task_local! {
    /// A task that sets this is notified whenever one of its requests has been written whole.
    pub static REQUEST_WRITTEN: Arc<Notify>;
}

pub const USER_AGENT: &str = concat!("tollgate/", env!("CARGO_PKG_VERSION"));

/// How often [`HttpClient::sweep`] is to be called.
pub const SWEEP: Duration = Duration::from_secs(2);

/// An idle connection is dropped by the sweep after this many, after 20 s: many servers close theirs after a little more.
/// Counted instead of timed, so that a request reads no clock for it.
const SWEEPS_MAX: u32 = 10;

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
}

/// The connections of one thread.
#[derive(Default)]
pub struct HttpClient {
    pools: RefCell<HashMap<Arc<PoolKey>, Arc<IdleConnections>, RandomState>>,
    connector: Connector,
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
            None => rarely(|| self.open(to, deadline, bounds)).await?,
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
        let connection = self.open(to, deadline, bounds).await?;
        connection.send(request, body, deadline, bounds).await
    }

    async fn open(
        &self,
        to: &Arc<PoolKey>,
        deadline: Instant,
        bounds: &Bounds,
    ) -> Result<Box<PooledConnection>, HttpError> {
        let connected = timeout_at(deadline, self.connector.connect(to, bounds)).await;
        let stream = connected.map_err(|_| HttpError::timeout(true))??;
        if to.proxy.is_some() && !to.tls {
            return Ok(PooledConnection::to_proxy(stream, to.clone()));
        }
        let pool = Arc::downgrade(self.pools.borrow_mut().entry(to.clone()).or_default());
        Ok(PooledConnection::new(stream, pool))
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
                connection.idle_sweeps < connection.sweeps_max && connection.is_ready()
            });
            Arc::weak_count(pool) > 0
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
