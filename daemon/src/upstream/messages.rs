//! For commands that are a server's client themselves: a message becomes a [`Call`], and a [`Reply`] becomes messages.

use super::{Call, ExpectedReply, Reply};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, header};
use proto::{
    mcp,
    scan::{Envelope, Kind, sse::EventSplitter},
};
use std::{
    future::poll_fn,
    time::{Duration, Instant},
};

/// The headers of every request in this protocol version.
pub fn headers(version: Option<&str>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let accept = HeaderValue::from_static("application/json, text/event-stream");
    headers.insert(header::ACCEPT, accept);
    if let Some(version) = version {
        add_header(&mut headers, "mcp-protocol-version", version);
    }
    headers
}

/// Adds a header that repeats a part of the body, unless its name cannot be a header's.
pub fn add_header(headers: &mut HeaderMap, name: &str, value: &str) {
    let value = HeaderValue::from_str(&mcp::encode_header(value));
    if let (Ok(name), Ok(value)) = (name.parse::<http::HeaderName>(), value) {
        headers.insert(name, value);
    }
}

/// A message with its headers. `negotiated` is the version of its session, if it has one.
pub fn call(message: &Envelope<'_>, negotiated: Option<&str>, timeout: Duration) -> Call {
    let mut headers = headers(message.meta_version.as_deref().or(negotiated));
    if message.meta_version.is_some() {
        add_header(&mut headers, "mcp-method", message.method);
        if let Some(name) = mcp::mirrored_name(message) {
            add_header(&mut headers, "mcp-name", &name);
        }
    }
    let id = message.id.filter(|_| message.kind == Kind::Request);
    let latest = Instant::now() + timeout;
    Call {
        body: Bytes::copy_from_slice(message.raw),
        expects: id.map(|id| ExpectedReply {
            id: Bytes::copy_from_slice(id),
            progress_token: message.progress_token.map(Bytes::copy_from_slice),
            is_initialize: message.method == "initialize",
            is_list: message.method == "tools/list",
        }),
        headers,
        deadline: Some(latest),
        timeout,
        latest,
    }
}

/// Calls `each` with every message of a reply as it arrives, until `each` returns `true` or the reply ends.
pub async fn read(
    reply: Reply,
    bytes_max: usize,
    mut each: impl FnMut(&[u8]) -> bool,
) -> Result<(), String> {
    let (head, mut body) = reply.into_parts();
    let media = head.headers.get(header::CONTENT_TYPE);
    let has_events = media.is_some_and(|media| media.as_bytes().starts_with(b"text/event-stream"));
    let too_long = || format!("a message is longer than {bytes_max} bytes");
    let (mut events, mut json, mut is_done) = (EventSplitter::new(bytes_max), Vec::new(), false);
    while !is_done && let Some(chunk) = poll_fn(|cx| body.poll_data(cx)).await {
        let chunk = chunk.map_err(|error| error.detail)?;
        if has_events {
            let split = events.push(&chunk, |event| {
                let is_message = event.event.is_none_or(|name| name == "message");
                if let Some(data) = event.data.filter(|data| is_message && !data.is_empty()) {
                    is_done = is_done || each(&data);
                }
            });
            split.map_err(|_| too_long())?;
        } else if json.len() + chunk.len() > bytes_max {
            return Err(too_long());
        } else {
            json.extend_from_slice(&chunk);
        }
    }
    if !json.is_empty() {
        each(&json);
    }
    Ok(())
}
