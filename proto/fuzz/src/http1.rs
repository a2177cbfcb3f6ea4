//! HTTP/1.1: what is accepted means the same to httparse and to hyper, and does not depend on the pieces that it comes in.

use http_body_util::BodyExt;
use hyper::{
    HeaderMap, Request, Response,
    body::Incoming,
    client,
    rt::{Read, ReadBufCursor, Write},
    server,
    service::service_fn,
};
use proto::http1::{
    BodyDecoder, Fields, HeadBounds, HeadFinder, Malformed, Parsed, RequestHead, ResponseHead,
};
use std::{
    cell::RefCell,
    io,
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
};

const BOUNDS: HeadBounds = HeadBounds {
    bytes_max: 1_024,
    fields_max: 16,
};
/// Longer inputs reach other bounds in hyper than here.
const INPUT_BYTES_MAX: usize = 2_048;

/// The first line, the fields by name, and the body.
type Message = (String, Vec<(String, String)>, Vec<u8>);
type Parse = fn(&[u8]) -> Result<Parsed<Message>, Malformed>;

/// Reads the bytes as the requests of a connection, and as a reply.
pub fn http1(bytes: &[u8]) {
    let bytes = &bytes[..bytes.len().min(INPUT_BYTES_MAX)];
    let (requests, replies) = (
        read(bytes, INPUT_BYTES_MAX, request),
        read(bytes, INPUT_BYTES_MAX, reply),
    );
    let piece = bytes.len() % 7 + 1;
    assert_eq!(requests, read(bytes, piece, request));
    assert_eq!(replies, read(bytes, piece, reply));
    if !requests.is_empty() {
        assert_eq!(
            Some(&requests[..]),
            hyper_requests(bytes).get(..requests.len())
        );
    }
    // hyper does not show interim replies.
    if let Some(reply) = replies.first().filter(|reply| !reply.0.starts_with('1')) {
        assert_eq!(Some(reply), hyper_reply(bytes).as_ref());
    }
}

/// The complete messages before the first that is refused.
fn read(bytes: &[u8], piece: usize, parse: Parse) -> Vec<Message> {
    let (mut pieces, mut received, mut goes_on) = (bytes.chunks(piece), Vec::new(), true);
    let next = || {
        let mut finder = goes_on.then(HeadFinder::default)?;
        let length = loop {
            match finder.find(&received, BOUNDS).ok()? {
                Some(length) => break length,
                None => received.extend(pieces.next()?),
            }
        };
        let parsed = parse(received.drain(..length).as_slice()).ok()?;
        let (mut message, mut body) = (parsed.head, BodyDecoder::new(parsed.framing));
        goes_on = parsed.keep_alive;
        loop {
            let decoded = body.decode(&mut received).ok()?;
            message
                .2
                .extend(received.drain(..decoded.consumed).take(decoded.data));
            match (!body.is_end()).then(|| pieces.next()).flatten() {
                Some(piece) => received.extend(piece),
                None => return body.close().then_some(message),
            }
        }
    };
    std::iter::from_fn(next).collect()
}

fn request(bytes: &[u8]) -> Result<Parsed<Message>, Malformed> {
    let Parsed {
        head,
        framing,
        keep_alive,
    } = RequestHead::parse(bytes, BOUNDS)?;
    let mut fields = [httparse::EMPTY_HEADER; BOUNDS.fields_max];
    let mut theirs = httparse::Request::new(&mut fields);
    assert_eq!(
        theirs.parse(bytes),
        Ok(httparse::Status::Complete(bytes.len()))
    );
    let line = format!("{} {} {:?}", head.method, head.uri, head.version);
    Ok(Parsed {
        head: (line, compared(&head.headers, theirs.headers), Vec::new()),
        framing,
        keep_alive,
    })
}

fn reply(bytes: &[u8]) -> Result<Parsed<Message>, Malformed> {
    let Parsed {
        head,
        framing,
        keep_alive,
    } = ResponseHead::parse(bytes, BOUNDS)?;
    let mut fields = [httparse::EMPTY_HEADER; BOUNDS.fields_max];
    let mut theirs = httparse::Response::new(&mut fields);
    assert_eq!(
        theirs.parse(bytes),
        Ok(httparse::Status::Complete(bytes.len()))
    );
    Ok(Parsed {
        head: (
            head.status.to_string(),
            compared(&head.headers, theirs.headers),
            Vec::new(),
        ),
        framing,
        keep_alive,
    })
}

fn compared(ours: &Fields, theirs: &[httparse::Header<'_>]) -> Vec<(String, String)> {
    let ours = sorted(
        ours.iter()
            .map(|field| (field.name(), field.value().as_bytes())),
    );
    assert_eq!(
        ours,
        sorted(theirs.iter().map(|field| (field.name, field.value)))
    );
    ours
}

fn sorted<'a>(fields: impl Iterator<Item = (&'a str, &'a [u8])>) -> Vec<(String, String)> {
    let mut fields: Vec<(String, String)> = fields
        .map(|(name, value)| (name.to_lowercase(), String::from_utf8_lossy(value).into()))
        .collect();
    fields.sort();
    // hyper keeps one of two equal lengths.
    fields.dedup();
    fields
}

async fn message(line: String, headers: HeaderMap, body: Incoming) -> hyper::Result<Message> {
    let fields = sorted(
        headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_bytes())),
    );
    Ok((line, fields, body.collect().await?.to_bytes().into()))
}

fn hyper_requests(bytes: &[u8]) -> Vec<Message> {
    let requests = RefCell::new(Vec::new());
    let service = service_fn(|request: Request<Incoming>| async {
        let (head, body) = request.into_parts();
        let read = message(
            format!("{} {} {:?}", head.method, head.uri, head.version),
            head.headers,
            body,
        )
        .await?;
        requests.borrow_mut().push(read);
        // A success would turn CONNECT into a tunnel.
        let mut reply = Response::new(String::new());
        *reply.status_mut() = hyper::StatusCode::NOT_FOUND;
        hyper::Result::Ok(reply)
    });
    let peer = Peer {
        bytes,
        is_asked: true,
    };
    run(server::conn::http1::Builder::new()
        .half_close(true)
        .serve_connection(peer, service));
    requests.take()
}

fn hyper_reply(bytes: &[u8]) -> Option<Message> {
    let (mut sender, connection) = run(client::conn::http1::handshake(Peer {
        bytes,
        is_asked: false,
    }))?
    .ok()?;
    let (reply, mut connection) = (
        sender.send_request(Request::new(String::new())),
        Some(connection),
    );
    let mut reading = pin!(async {
        let (head, body) = reply.await?.into_parts();
        message(head.status.to_string(), head.headers, body).await
    });
    run(std::future::poll_fn(|cx| {
        connection.take_if(|connection| Pin::new(connection).poll(cx).is_ready());
        reading.as_mut().poll(cx)
    }))?
    .ok()
}

/// All bytes are there, so nothing has to be waited for.
fn run<F: Future>(future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    (0..INPUT_BYTES_MAX).find_map(|_| {
        match future
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    })
}

/// Sends its bytes once it is asked, and then closes.
struct Peer<'a> {
    bytes: &'a [u8],
    is_asked: bool,
}

impl Read for Peer<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        mut buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.is_asked {
            return Poll::Pending;
        }
        let (now, later) = self
            .bytes
            .split_at(self.bytes.len().min(buffer.remaining()));
        buffer.put_slice(now);
        self.bytes = later;
        Poll::Ready(Ok(()))
    }
}

impl Write for Peer<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.is_asked = true;
        Poll::Ready(Ok(bytes.len()))
    }
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
