//! Finds out that a server's machine is lost while it has yet to acknowledge a request.
//!
//! Keepalive probes are sent only on a connection without unacknowledged data, and the kernel
//! repeats such data for a quarter of an hour. Its own limit for that, `TCP_USER_TIMEOUT`, also
//! ends a connection to a living server that is too busy to read a large request. So a
//! [`WatchedStream`] asks the kernel now and then whether the peer still answers.

use crate::{
    clock,
    sys::{Acknowledgement, sockets},
    timer::DeadlineTimer,
};
use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::Instant,
};

const LOOK_PAUSE: Duration = Duration::from_secs(2);

pub(super) struct WatchedStream {
    tcp: TcpStream,
    silence_max: Duration,
    /// Something was written that may not be acknowledged yet.
    has_written: bool,
    look_at: Instant,
    timer: DeadlineTimer,
    silent_since: Option<Instant>,
}

impl WatchedStream {
    pub fn new(tcp: TcpStream, silence_max: Duration) -> Self {
        Self {
            tcp,
            silence_max,
            has_written: false,
            look_at: clock::tokio_instant() + LOOK_PAUSE,
            timer: DeadlineTimer::default(),
            silent_since: None,
        }
    }

    /// Fails if the peer has been silent for too long.
    #[cold]
    fn look(&mut self) -> io::Result<()> {
        let now = clock::tokio_instant();
        self.look_at = now + LOOK_PAUSE;
        // Where a sandbox forbids the question, the server's `timeout` ends the wait.
        let acknowledgement =
            sockets::acknowledgement((&self.tcp).into()).unwrap_or(Acknowledgement::Complete);
        self.has_written = acknowledgement != Acknowledgement::Complete;
        if acknowledgement != Acknowledgement::Overdue {
            self.silent_since = None;
        } else if now + LOOK_PAUSE >= *self.silent_since.get_or_insert(now) + self.silence_max {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(())
    }
}

impl AsyncRead for WatchedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.tcp).poll_read(cx, buffer);
        while polled.is_pending() && self.has_written {
            let look_at = self.look_at;
            ready!(self.timer.poll(cx, look_at));
            self.look()?;
        }
        polled
    }
}

/// A connection is read for as long as it is written, so the reading side does all the watching.
impl AsyncWrite for WatchedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.has_written = true;
        Pin::new(&mut self.tcp).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.has_written = true;
        Pin::new(&mut self.tcp).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.tcp.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}
