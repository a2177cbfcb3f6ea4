//! Outbound HTTP proxies: a tunnel for `https`, and requests that name their whole URL for `http`.

use super::{HttpError, HttpErrorKind, connect::failed};
use crate::{bounds::Bounds, net::http_io::ByteStream, view::PoolKey};
use http::StatusCode;
use proto::http1::{HeadFinder, ResponseHead};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Asks the proxy at the other end of the stream for a tunnel to the server (RFC 9110 §9.3.6).
pub(super) async fn tunnel(
    stream: &mut Box<dyn ByteStream>,
    to: &PoolKey,
    bounds: &Bounds,
) -> Result<(), HttpError> {
    let server = to.authority();
    let request = format!(
        "CONNECT {server} HTTP/1.1\r\nhost: {server}\r\n{}\r\n",
        authorization(to)
    );
    stream
        .write_all(request.as_bytes())
        .await
        .map_err(|error| failed(&error))?;
    stream.flush().await.map_err(|error| failed(&error))?;
    let no_proxy = || {
        let why = "it does not answer as an HTTP proxy: check the scheme and the port of `proxy`";
        HttpError::unsent(HttpErrorKind::Connect, why.into())
    };
    // In TLS the client speaks first, so no byte of the server can follow the head.
    let (mut head, mut finder) = (Vec::with_capacity(1024), HeadFinder::default());
    let length = loop {
        if stream
            .read_buf(&mut head)
            .await
            .map_err(|error| failed(&error))?
            == 0
        {
            return Err(no_proxy());
        }
        if let Some(length) = finder.find(&head, bounds.head()).map_err(|_| no_proxy())? {
            break length;
        }
    };
    let reply = ResponseHead::parse(&head[..length], bounds.head()).map_err(|_| no_proxy())?;
    let status = reply.head.status;
    let (kind, why) = match status.as_u16() {
        200..=299 => return Ok(()),
        401 | 407 => return Err(wants_credentials(to, status)),
        400..=499 => (
            HttpErrorKind::Forbidden,
            "ask its operator to allow this host and port",
        ),
        _ => (HttpErrorKind::Connect, "it may not reach the server"),
    };
    Err(HttpError::unsent(
        kind,
        format!("the proxy answered {status}: {why}"),
    ))
}

/// Makes the written head of a request one for the proxy (RFC 9112 §3.2.2).
pub(super) fn address(head: &mut Vec<u8>, to: &PoolKey) {
    let after = |byte| memchr::memchr(byte, head).map_or(0, |at| at + 1);
    let (target, fields) = (after(b' '), after(b'\n'));
    head.splice(fields..fields, authorization(to).into_bytes());
    head.splice(
        target..target,
        format!("http://{}", to.authority()).into_bytes(),
    );
}

pub(super) fn wants_credentials(to: &PoolKey, status: StatusCode) -> HttpError {
    let why = match authorization(to).is_empty() {
        true => "it wants credentials, as in http://user:${PASSWORD}@host:port",
        false => "it refused the user and password of its URL, which are sent by the scheme Basic",
    };
    HttpError::unsent(
        HttpErrorKind::Forbidden,
        format!("the proxy answered {status}: {why}"),
    )
}

/// The line with the credentials, or nothing.
fn authorization(to: &PoolKey) -> String {
    let value = to
        .proxy
        .as_ref()
        .and_then(|proxy| proxy.authorization.as_ref()?.to_str().ok());
    value
        .map(|value| format!("proxy-authorization: {value}\r\n"))
        .unwrap_or_default()
}
