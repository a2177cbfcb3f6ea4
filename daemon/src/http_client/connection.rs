//! One connection to a server. The task that waits for the reply polls the connection itself: there is no second task that
//! would have to be woken.

use super::{HttpError, HttpErrorKind, IdleConnections};
use crate::{timer::DeadlineTimer, view::PoolKey};
use bytes::Bytes;
use http_body::Body as _;
use http_body_util::Full;
use hyper::{
    body::Incoming,
    client::conn::{TrySendError, http1::SendRequest},
};
use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::{Arc, Mutex, Weak},
    task::{Context, Poll, Waker},
};
use tokio::time::Instant;

/// The half that reads and writes.
pub(super) type Driver = Pin<Box<dyn Future<Output = hyper::Result<()>> + Send>>;
type Outgoing = http::Request<Full<Bytes>>;

pub(super) struct PooledConnection {
    sender: SendRequest<Full<Bytes>>,
    /// `None`: it has ended.
    driver: Option<Driver>,
    timer: DeadlineTimer,
}

impl PooledConnection {
    pub(super) fn new(sender: SendRequest<Full<Bytes>>, driver: Driver) -> Self {
        Self {
            sender,
            driver: Some(driver),
            timer: DeadlineTimer::default(),
        }
    }

    /// Reads and writes what can be read and written now. Whatever comes of it (a reply, a piece of a body) is there when
    /// this returns, so whoever takes it needs no waker.
    fn drive(&mut self, cx: &mut Context<'_>) {
        if let Some(driver) = &mut self.driver
            && let Poll::Ready(ended) = driver.as_mut().poll(cx)
        {
            if let Err(error) = ended {
                tracing::debug!(%error, "connection to a server ended");
            }
            self.driver = None;
        }
    }

    /// Whether it can take a request, as far as is known without a round trip.
    pub(super) fn is_ready(&mut self, cx: &mut Context<'_>) -> bool {
        self.drive(cx);
        self.driver.is_some() && !self.sender.is_closed() && self.sender.is_ready()
    }

    /// Sends, and waits for the head of the reply; `None`: the deadline has passed.
    pub(super) async fn send(
        &mut self,
        outgoing: Outgoing,
        deadline: Instant,
    ) -> Option<Result<http::Response<Incoming>, TrySendError<Outgoing>>> {
        let mut reply = pin!(self.sender.try_send_request(outgoing));
        let (driver, timer) = (&mut self.driver, &mut self.timer);
        poll_fn(|cx| {
            if let Some(running) = driver
                && running.as_mut().poll(cx).is_ready()
            {
                *driver = None;
            }
            let mut unwoken = Context::from_waker(Waker::noop());
            if let Poll::Ready(reply) = reply.as_mut().poll(&mut unwoken) {
                return Poll::Ready(Some(reply));
            }
            timer.poll(cx, deadline).map(|()| None)
        })
        .await
    }
}

/// A reply's body and the connection that it comes on. If the body was read to its end, the connection goes back to its pool
/// when the body is dropped, so that whoever refuses the reply can still close it.
pub struct HttpBody {
    incoming: Incoming,
    /// Read to its end.
    over: bool,
    connection: Option<PooledConnection>,
    pool: Pool,
}

/// Where the connection goes when it is idle.
#[derive(Default)]
pub(super) struct Pool {
    pub(super) key: Arc<PoolKey>,
    pub(super) idle: Weak<Mutex<IdleConnections>>,
    pub(super) idle_max: usize,
}

impl HttpBody {
    pub(super) fn new(incoming: Incoming, connection: PooledConnection, pool: Pool) -> Self {
        Self {
            incoming,
            over: false,
            connection: Some(connection),
            pool,
        }
    }

    /// Closes the connection. It may carry the reply to another request.
    pub fn close(&mut self) {
        self.connection = None;
    }

    /// Whether nothing more will come, as far as that is known before asking.
    pub fn is_end(&self) -> bool {
        self.incoming.is_end_stream()
    }

    /// Ready once the deadline has passed; uses the connection's own timer.
    pub fn poll_deadline(&mut self, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        match &mut self.connection {
            Some(connection) => connection.timer.poll(cx, deadline),
            None => Poll::Pending,
        }
    }

    /// The next chunk of data; `None` at the proper end, an error at any other.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, HttpError>>> {
        let mut unwoken = Context::from_waker(Waker::noop());
        let mut driven = false;
        loop {
            match Pin::new(&mut self.incoming).poll_frame(&mut unwoken) {
                Poll::Ready(None) => {
                    self.over = true;
                    return Poll::Ready(None);
                }
                Poll::Ready(Some(Ok(frame))) => {
                    // Trailers are not passed on.
                    let Ok(data) = frame.into_data() else {
                        continue;
                    };
                    return Poll::Ready(Some(Ok(data)));
                }
                Poll::Ready(Some(Err(error))) => {
                    return Poll::Ready(Some(Err(HttpError {
                        kind: HttpErrorKind::Broken,
                        unsent: false,
                        detail: error.to_string(),
                    })));
                }
                Poll::Pending => {}
            }
            match &mut self.connection {
                Some(connection) if !driven => connection.drive(cx),
                _ => return Poll::Pending,
            }
            driven = true;
        }
    }

    /// The reply is over: the connection is free again.
    fn give_back(&mut self) {
        let (Some(mut connection), Some(idle)) = (self.connection.take(), self.pool.idle.upgrade())
        else {
            return;
        };
        // Lets it see that the body is over; nobody is to be woken for it from here on.
        if !connection.is_ready(&mut Context::from_waker(Waker::noop())) {
            return;
        }
        let Ok(mut idle) = idle.lock() else { return };
        if !idle.contains_key(&*self.pool.key) {
            idle.insert(self.pool.key.clone(), Vec::new());
        }
        if let Some(list) = idle.get_mut(&*self.pool.key)
            && list.len() < self.pool.idle_max
        {
            list.push((connection, 0));
        }
    }
}

impl Drop for HttpBody {
    fn drop(&mut self) {
        // With a Content-Length the caller may not poll again after the last byte.
        if self.over || self.incoming.is_end_stream() {
            self.give_back();
        }
    }
}
