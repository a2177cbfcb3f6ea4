//! The pace of an HTTP/2 connection: its first request must come in time, an idle connection ends, a reply must be read.

use super::{SLOW_HEAD, UNREAD_REPLY, evictable::BusyFlag};
use daemon_base::{clock, timer::DeadlineTimer};
use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    future::Future,
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep},
};

/// The requests that a connection is serving, or since when it serves none.
pub struct ConnectionActivity {
    open: Cell<usize>,
    unsent: Cell<usize>,
    busy: BusyFlag,
    idle_since: Cell<Instant>,
    has_served: Cell<bool>,
    /// HTTP/2 replies that wait for their client to read, by number, and since when.
    unread: RefCell<HashMap<u64, Instant>>,
    replies: Cell<u64>,
    last: Cell<bool>,
}

impl ConnectionActivity {
    pub fn has_served(&self) -> bool {
        self.has_served.get()
    }

    pub fn is_last(&self) -> bool {
        self.last.get()
    }

    pub fn new(busy: BusyFlag) -> Self {
        Self {
            busy,
            open: Cell::new(0),
            unsent: Cell::new(0),
            idle_since: Cell::new(clock::tokio_instant()),
            has_served: Cell::new(false),
            unread: RefCell::default(),
            replies: Cell::new(0),
            last: Cell::new(false),
        }
    }

    fn release_if_idle(&self) {
        if self.open.get() == 0 && self.unsent.get() == 0 {
            self.busy.set(false);
        }
    }
}

/// Held with bytes that are not written yet. It prevents an eviction, and delays no timeout.
pub struct Unsent(Rc<ConnectionActivity>);

impl Unsent {
    fn new(activity: &Rc<ConnectionActivity>) -> Self {
        activity.unsent.set(activity.unsent.get() + 1);
        activity.busy.set(true);
        Self(activity.clone())
    }
}

impl Clone for Unsent {
    fn clone(&self) -> Self {
        Self::new(&self.0)
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.0.unsent.set(self.0.unsent.get() - 1);
        self.0.release_if_idle();
    }
}

/// The reader of one HTTP/2 reply. A client can stop a reply without stopping the connection (a window of zero); a reply
/// that nobody reads ends its connection, as with HTTP/1.
pub struct ReplyReader {
    activity: Rc<ConnectionActivity>,
    number: u64,
}

impl ReplyReader {
    pub fn new(activity: &Rc<ConnectionActivity>) -> Self {
        let number = activity.replies.get();
        activity.replies.set(number + 1);
        let reader = Self {
            activity: activity.clone(),
            number,
        };
        reader.waits();
        reader
    }
    /// The client has to read before more is sent.
    pub fn waits(&self) {
        let mut unread = self.activity.unread.borrow_mut();
        unread.insert(self.number, clock::tokio_instant());
    }
    pub fn reads(&self) {
        self.activity.unread.borrow_mut().remove(&self.number);
    }
}

impl Drop for ReplyReader {
    fn drop(&mut self) {
        self.reads();
    }
}

/// Held while a request is being served: a connection is not idle then, however quiet it is.
pub struct ActiveRequest(Rc<ConnectionActivity>);

impl ActiveRequest {
    /// Counts one more request.
    pub fn new(requests: &Rc<ConnectionActivity>) -> Self {
        requests.open.set(requests.open.get() + 1);
        requests.has_served.set(true);
        Self(requests.clone())
    }

    pub fn unsent(&self) -> Unsent {
        Unsent::new(&self.0)
    }

    pub fn reader(&self) -> ReplyReader {
        ReplyReader::new(&self.0)
    }

    /// The client is to send further requests on another connection.
    pub fn set_last(&self) {
        self.0.last.set(true);
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let open = self.0.open.get().saturating_sub(1);
        self.0.open.set(open);
        if open == 0 {
            self.0.release_if_idle();
            // The alarm of a busy connection goes on: when it goes off, this is what it finds.
            self.0.idle_since.set(clock::tokio_instant());
        }
    }
}

/// A connection that is ended when a head takes too long, when there is no request, or when nobody reads a reply.
pub struct TimeoutIo<T> {
    io: T,
    busy: Rc<ConnectionActivity>,
    head: Duration,
    idle: Duration,
    /// When a busy connection is looked at again.
    look: Option<Instant>,
    reading: DeadlineTimer,
    writing: Option<(Pin<Box<Sleep>>, Unsent)>,
}

impl<T> TimeoutIo<T> {
    /// Watches over a connection.
    pub fn new(io: T, busy: Rc<ConnectionActivity>, head: Duration, idle: Duration) -> Self {
        Self {
            io,
            busy,
            head,
            idle,
            look: None,
            reading: DeadlineTimer::default(),
            writing: None,
        }
    }

    /// Ready when the peer has kept us waiting for too long: with an error for a slow head, in order for no head at all.
    fn poll_patience(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.busy.open.get() > 0 {
            // Bodies have their own clock. Nothing signals that the last reply is gone, so the timer stays set, through the
            // requests that follow as well.
            let idle = self.idle;
            loop {
                let look = *self
                    .look
                    .get_or_insert_with(|| clock::tokio_instant() + idle);
                ready!(self.reading.poll(cx, look));
                self.look = None;
                let unread = self.busy.unread.borrow();
                if unread.values().any(|since| clock::since(*since) >= idle) {
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, UNREAD_REPLY)));
                }
            }
        }
        let since = self.busy.idle_since.get();
        if self.busy.has_served.get() {
            return self.reading.poll(cx, since + self.idle).map(Ok);
        }
        ready!(self.reading.poll(cx, since + self.head));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, SLOW_HEAD)))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for TimeoutIo<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.io).poll_read(cx, buf) {
            Poll::Pending => self.poll_patience(cx),
            read => read,
        }
    }
}

impl<T: AsyncWrite + Unpin> TimeoutIo<T> {
    fn written<R>(
        &mut self,
        cx: &mut Context<'_>,
        done: Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        if done.is_ready() {
            self.writing = None;
            return done;
        }
        let (timer, _) = self
            .writing
            .get_or_insert_with(|| (Box::pin(sleep(self.idle)), Unsent::new(&self.busy)));
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, UNREAD_REPLY)))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TimeoutIo<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let done = Pin::new(&mut self.io).poll_write(cx, buf);
        self.written(cx, done)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = Pin::new(&mut self.io).poll_flush(cx);
        self.written(cx, done)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = Pin::new(&mut self.io).poll_shutdown(cx);
        self.written(cx, done)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let done = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.written(cx, done)
    }
    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
        time::timeout,
    };

    const SOON: Duration = Duration::from_millis(30);
    const NEVER: Duration = Duration::from_secs(600);

    fn connection(head: Duration, idle: Duration) -> (DuplexStream, TimeoutIo<DuplexStream>) {
        let (client, ours) = duplex(1024);
        (
            client,
            TimeoutIo::new(
                ours,
                Rc::new(ConnectionActivity::new(BusyFlag::default())),
                head,
                idle,
            ),
        )
    }

    /// What reading more gives, `None` where it waits for the client.
    async fn more(paced: &mut TimeoutIo<DuplexStream>) -> Option<io::Result<usize>> {
        timeout(10 * SOON, paced.read(&mut [0; 64])).await.ok()
    }

    /// A whole request, served before anything more is read.
    async fn serve(client: &mut DuplexStream, paced: &mut TimeoutIo<DuplexStream>) {
        client.write_all(b"head").await.unwrap();
        assert_eq!(more(paced).await.unwrap().unwrap(), 4);
        drop(ActiveRequest::new(&paced.busy));
    }

    #[tokio::test]
    async fn the_first_request_must_come_in_time() {
        let (_client, mut paced) = connection(SOON, NEVER);
        assert_eq!(
            more(&mut paced).await.unwrap().unwrap_err().kind(),
            io::ErrorKind::TimedOut
        );
    }

    #[tokio::test]
    async fn a_connection_that_asks_nothing_more_is_idle_and_not_slow() {
        let (mut client, mut paced) = connection(SOON, NEVER);
        serve(&mut client, &mut paced).await;
        assert!(more(&mut paced).await.is_none());
        let (mut client, mut paced) = connection(NEVER, SOON);
        serve(&mut client, &mut paced).await;
        assert_eq!(more(&mut paced).await.unwrap().unwrap(), 0);
    }

    #[tokio::test]
    async fn a_busy_connection_may_be_quiet_and_is_idle_from_its_reply_on() {
        let (mut client, mut paced) = connection(SOON, SOON);
        client.write_all(b"head").await.unwrap();
        assert_eq!(more(&mut paced).await.unwrap().unwrap(), 4);
        let busy = ActiveRequest::new(&paced.busy);
        assert!(more(&mut paced).await.is_none());
        drop(busy);
        assert_eq!(more(&mut paced).await.unwrap().unwrap(), 0);
    }

    #[tokio::test]
    async fn frames_between_requests_of_http_2_are_no_slow_head() {
        let (mut client, mut paced) = connection(SOON, 20 * SOON);
        serve(&mut client, &mut paced).await;
        client.write_all(b"ping").await.unwrap();
        assert_eq!(more(&mut paced).await.unwrap().unwrap(), 4);
        assert!(more(&mut paced).await.is_none());
        let idle = timeout(100 * SOON, paced.read(&mut [0; 64])).await;
        assert_eq!(idle.unwrap().unwrap(), 0);
    }
}
