//! HTTP/1.1 messages over a stream of bytes, for clients and servers alike. `proto::http1` decides what the bytes mean.
//!
//! A connection that waits has no buffer. Each thread reads into one of its own, and a connection keeps only what has come.

use bytes::{Buf, Bytes, BytesMut};
use http::StatusCode;
use proto::http1::{
    BodyDecoder, Decoded, Fields, HeadBounds, HeadFinder, Malformed, write_chunk_size,
};
use std::{
    cell::RefCell,
    io::{self, IoSlice},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// Most bytes of one read.
pub const READ_BYTES_MAX: usize = 128 << 10;
/// Up to this size, what is written together is copied together.
const COPIED_BYTES_MAX: usize = 8 << 10;
/// After so many bytes of one body, the other connections of the thread have their turn.
const WRITE_BYTES_MAX: usize = 256 << 10;
/// Room for the head and the body of most messages.
const USUAL_BYTES: usize = 1 << 10;

thread_local! {
    static READ_BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES_MAX].into());
}

/// A reply, in whatever version of HTTP it travels. Its length is that of its body, and is not among its headers.
#[derive(Debug)]
pub struct Response<B> {
    pub status: StatusCode,
    pub headers: Fields,
    pub body: B,
}

impl<B> Response<B> {
    pub fn new(body: B) -> Self {
        Self {
            status: StatusCode::OK,
            headers: Fields::default(),
            body,
        }
    }

    pub fn map<C>(self, change: impl FnOnce(B) -> C) -> Response<C> {
        Response {
            status: self.status,
            headers: self.headers,
            body: change(self.body),
        }
    }
}

/// Lets the other connections that are ready do their work first. Writes then follow each other closely, and a peer on the same
/// machine is woken once for many of them.
pub fn end_of_turn() -> impl Future<Output = ()> {
    let mut has_waited = false;
    // `yield_now` would make the runtime ask the kernel for events first.
    std::future::poll_fn(move |cx| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

/// TCP, TLS, or a stream between nodes.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for T {}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the connection was closed before the message was complete")]
    Closed,
}

pub struct HttpIo {
    stream: Box<dyn ByteStream>,
    /// Most bytes of a read that may go beyond the present message.
    read_ahead: usize,
    received: BytesMut,
    /// The last read has filled its buffer.
    may_have_more: bool,
    finder: HeadFinder,
    /// What is to be written, in this order: `copied` from `copied_sent` on, `large`, `suffix`.
    copied: Vec<u8>,
    copied_sent: usize,
    large: Bytes,
    suffix: &'static [u8],
    /// Bytes that were written so far, and how many of them are flushed.
    written: u64,
    flushed: u64,
}

/// Reading.
impl HttpIo {
    pub fn new(stream: Box<dyn ByteStream>, read_ahead: usize) -> Self {
        Self {
            stream,
            read_ahead,
            received: BytesMut::new(),
            may_have_more: false,
            finder: HeadFinder::default(),
            copied: Vec::new(),
            copied_sent: 0,
            large: Bytes::new(),
            suffix: b"",
            written: 0,
            flushed: 0,
        }
    }

    /// Bytes that were read and not taken yet.
    pub fn received(&self) -> usize {
        self.received.len()
    }

    /// Drops them, and returns how many they were.
    pub fn discard(&mut self) -> usize {
        std::mem::take(&mut self.received).len()
    }

    /// Whether a part of the next head has come.
    pub fn has_head_begun(&self) -> bool {
        self.finder.has_begun()
    }

    /// Reads at least one byte.
    pub fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ReadError>> {
        self.poll_read(cx, self.read_ahead)
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, bytes_max: usize) -> Poll<Result<(), ReadError>> {
        READ_BUFFER.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(&mut buffer[..bytes_max.min(READ_BYTES_MAX)]);
            ready!(Pin::new(&mut *self.stream).poll_read(cx, &mut buffer))?;
            self.may_have_more = buffer.remaining() == 0;
            match buffer.filled() {
                [] => return Poll::Ready(Err(ReadError::Closed)),
                bytes if self.received.is_empty() => self.received = bytes.into(),
                bytes => self.received.extend_from_slice(bytes),
            }
            Poll::Ready(Ok(()))
        })
    }

    /// Reads more of a long body behind what has come, which saves copying it. It waits or fails only if nothing has come.
    #[inline(never)]
    fn poll_read_in_place(
        &mut self,
        cx: &mut Context<'_>,
        body_bytes: u64,
    ) -> Poll<io::Result<()>> {
        let room = body_bytes.saturating_add(1).min(READ_BYTES_MAX as u64) as usize;
        if self.received.len() > room / 2 {
            return Poll::Ready(Ok(()));
        }
        let mut buffer = BytesMut::with_capacity(room);
        buffer.extend_from_slice(&self.received);
        let read = pin!(self.stream.read_buf(&mut buffer)).poll(cx);
        self.may_have_more = buffer.len() == room;
        // Memory is counted by the length of the data, so a little of it must not keep a much larger buffer.
        self.received = if buffer.len() > room / 2 {
            buffer
        } else {
            buffer[..].into()
        };
        match self.received.is_empty() {
            true => read.map_ok(drop),
            false => Poll::Ready(Ok(())),
        }
    }

    pub fn poll_head<H>(
        &mut self,
        cx: &mut Context<'_>,
        bounds: HeadBounds,
        parse: impl FnOnce(&[u8], HeadBounds) -> Result<H, Malformed>,
    ) -> Poll<Result<H, ReadError>> {
        loop {
            if !self.received.is_empty()
                && let Some(length) = self.finder.find(&self.received, bounds)?
            {
                let head = parse(&self.received[..length], bounds)?;
                self.received.advance(length);
                if self.received.is_empty() {
                    self.discard();
                }
                return Poll::Ready(Ok(head));
            }
            ready!(self.poll_receive(cx))?;
        }
    }

    /// All data of the body that has come, in however many chunks; `None` at its proper end.
    pub fn poll_data(
        &mut self,
        cx: &mut Context<'_>,
        body: &mut BodyDecoder,
    ) -> Poll<Option<Result<Bytes, ReadError>>> {
        loop {
            if let Some(rest) = body
                .remaining()
                .filter(|rest| *rest > (self.received.len() + COPIED_BYTES_MAX) as u64)
                && self.may_have_more
            {
                ready!(self.poll_read_in_place(cx, rest))?;
            }
            let data = self.take_data(body)?;
            if data.is_some() || body.is_end() {
                return Poll::Ready(data.map(Ok));
            }
            // With a byte to spare, a short read shows that nothing more has come, which saves the next one.
            let announced = body.remaining().unwrap_or(0).min(READ_BYTES_MAX as u64) as usize + 1;
            match ready!(self.poll_read(cx, announced.max(self.read_ahead))) {
                Err(ReadError::Closed) if body.close() => {}
                read => read?,
            }
        }
    }

    /// The same without reading.
    pub fn take_data(&mut self, body: &mut BodyDecoder) -> Result<Option<Bytes>, Malformed> {
        let Decoded { consumed, data } = body.decode(&mut self.received)?;
        // Memory is counted by the length of the data, so a little of it must not keep a much larger buffer.
        if consumed < self.received.len() || data < consumed / 2 {
            let copy = Bytes::copy_from_slice(&self.received[..data]);
            self.received.advance(consumed);
            if self.received.is_empty() {
                self.discard();
            }
            return Ok((data > 0).then_some(copy));
        }
        let mut taken = std::mem::take(&mut self.received);
        taken.truncate(data);
        Ok((data > 0).then(|| taken.freeze()))
    }
}

/// Writing. What is queued leaves in one system call, if the peer has room for it.
impl HttpIo {
    /// Whether more may be queued before a flush.
    pub fn has_room(&self) -> bool {
        self.large.is_empty() && self.suffix.is_empty() && self.copied.len() < COPIED_BYTES_MAX
    }

    /// Where a head is written to.
    pub fn head_buffer(&mut self) -> &mut Vec<u8> {
        debug_assert!(self.large.is_empty() && self.suffix.is_empty());
        if self.copied.capacity() == 0 {
            self.copied = Vec::with_capacity(USUAL_BYTES);
        }
        &mut self.copied
    }

    pub fn queue(&mut self, data: Bytes) {
        self.queue_with(data, b"");
    }

    /// `data` must not be empty.
    pub fn queue_chunk(&mut self, data: Bytes) {
        write_chunk_size(data.len(), self.head_buffer());
        self.queue_with(data, b"\r\n");
    }

    fn queue_with(&mut self, data: Bytes, suffix: &'static [u8]) {
        let copied = self.head_buffer();
        if data.len() > COPIED_BYTES_MAX {
            (self.large, self.suffix) = (data, suffix);
        } else {
            copied.extend_from_slice(&data);
            copied.extend_from_slice(suffix);
        }
    }

    /// Bytes that the stream has accepted since it was opened.
    pub fn written(&self) -> u64 {
        self.written
    }

    pub fn is_flushed(&self) -> bool {
        self.copied.is_empty() && self.has_room() && self.flushed == self.written
    }

    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_flushed() {
            return Poll::Ready(Ok(()));
        }
        let left_for_later = self.large.len().saturating_sub(WRITE_BYTES_MAX);
        loop {
            let stream = Pin::new(&mut *self.stream);
            let parts = [
                &self.copied[self.copied_sent..],
                &self.large[..self.large.len() - left_for_later],
                if left_for_later == 0 {
                    self.suffix
                } else {
                    b""
                },
            ];
            let written = match parts {
                [[], [], []] if left_for_later == 0 => break,
                [[], [], []] => {
                    let _ = pin!(tokio::task::yield_now()).poll(cx);
                    return Poll::Pending;
                }
                [copied, [], []] => ready!(stream.poll_write(cx, copied))?,
                _ => ready!(stream.poll_write_vectored(cx, &parts.map(IoSlice::new)))?,
            };
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            let of_copied = written.min(parts[0].len());
            let of_large = (written - of_copied).min(self.large.len());
            self.copied_sent += of_copied;
            self.large.advance(of_large);
            self.suffix.advance(written - of_copied - of_large);
            self.written += written as u64;
        }
        self.clear_queue();
        ready!(Pin::new(&mut *self.stream).poll_flush(cx))?;
        self.flushed = self.written;
        Poll::Ready(Ok(()))
    }

    pub fn clear_queue(&mut self) {
        (self.copied, self.copied_sent, self.large, self.suffix) =
            (Vec::new(), 0, Bytes::new(), b"");
    }

    /// Tells the peer that nothing more will be written.
    pub fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_flush(cx))?;
        Pin::new(&mut *self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::http1::{Framing, LAST_CHUNK};
    use std::future::poll_fn;

    #[tokio::test]
    async fn chunks_pass_a_narrow_stream_unchanged_and_leave_no_buffer_behind() {
        let data: Bytes = (0..3 * COPIED_BYTES_MAX)
            .map(|at| (at % 251) as u8)
            .collect();
        let pieces = [1, COPIED_BYTES_MAX + 1, 7, COPIED_BYTES_MAX, data.len()]
            .map(|length| data.slice(..length));
        for width in [1, 3, 1_000, READ_BYTES_MAX] {
            let ends: [_; 2] = tokio::io::duplex(width).into();
            let [mut from, mut to] = ends.map(|end| HttpIo::new(Box::new(end), 512));
            let writing = async {
                for piece in &pieces {
                    from.queue_chunk(piece.clone());
                    if !from.has_room() {
                        poll_fn(|cx| from.poll_flush(cx)).await.unwrap();
                    }
                }
                from.queue(LAST_CHUNK.into());
                poll_fn(|cx| from.poll_flush(cx)).await.unwrap();
            };
            let reading = async {
                let (mut body, mut read) = (BodyDecoder::new(Framing::Chunked), Vec::new());
                while let Some(data) = poll_fn(|cx| to.poll_data(cx, &mut body)).await {
                    read.extend(data.unwrap());
                }
                read
            };
            assert!(
                tokio::join!(writing, reading).1 == pieces.concat(),
                "{width}"
            );
            assert_eq!((from.copied.capacity(), to.received.capacity()), (0, 0));
        }
    }

    #[tokio::test]
    async fn a_long_body_is_written_in_turns_and_read_up_to_its_end() {
        let data: Bytes = (0..3 * WRITE_BYTES_MAX)
            .map(|at| (at % 251) as u8)
            .collect();
        for (length, turns) in [
            (64 << 10, 1),
            (READ_BYTES_MAX, 1),
            (WRITE_BYTES_MAX + 1, 2),
            (data.len(), 3),
        ] {
            let ends: [_; 2] = tokio::io::duplex(2 * data.len()).into();
            let [mut from, mut to] = ends.map(|end| HttpIo::new(Box::new(end), 512));
            from.queue_with(data.slice(..length), b"next");
            let mut polls = 0;
            let flushed = poll_fn(|cx| {
                polls += 1;
                from.poll_flush(cx)
            });
            flushed.await.unwrap();
            assert_eq!(polls, turns);
            drop(from);

            poll_fn(|cx| to.poll_receive(cx)).await.unwrap();
            let (mut body, mut pieces) =
                (BodyDecoder::new(Framing::Length(length as u64)), Vec::new());
            while let Some(piece) = poll_fn(|cx| to.poll_data(cx, &mut body)).await {
                pieces.push(piece.unwrap());
            }
            assert!(pieces.concat() == data[..length]);
            assert_eq!(pieces.len(), length.div_ceil(READ_BYTES_MAX));
            while poll_fn(|cx| to.poll_receive(cx)).await.is_ok() {}
            assert_eq!(to.received, b"next"[..]);
        }
    }
}
