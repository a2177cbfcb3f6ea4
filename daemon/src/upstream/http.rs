//! Servers over streamable HTTP.

use super::{Body, Call, Error, ErrorKind, Reply};
use crate::{
    bounds::Bounds,
    http_client::{HttpBody, HttpClient},
    http_io::Response,
    view::HttpTarget,
};
use bytes::Bytes;
use http::Method;
use proto::http1::{FieldName, Fields, RequestHead};
use std::sync::{Arc, OnceLock};
use tokio::time::Instant;

const USER_AGENT: &str = concat!("tollgate/", env!("CARGO_PKG_VERSION"));

/// The id by which a server knows its session.
pub type SessionId = OnceLock<Arc<str>>;

pub async fn call(
    client: &HttpClient,
    target: &HttpTarget,
    session: &SessionId,
    call: Call,
    bounds: &Bounds,
    sent: &mut bool,
) -> Result<Reply, Error> {
    let deadline = call.deadline.map(Instant::from_std);
    let opens = call.expects.as_ref().is_some_and(|e| e.is_initialize);
    let mut request = request(Method::POST, call.headers, target, session);
    let reply = send(
        client,
        target,
        &mut request,
        call.body,
        deadline,
        bounds,
        sent,
    )
    .await?;
    if opens && let Some(id) = reply.headers.get(FieldName::McpSessionId) {
        let _ = session.set(id.into());
    }
    Ok(reply)
}

/// Sends a message whose reply comes on another way.
pub async fn post(
    client: &HttpClient,
    target: &HttpTarget,
    body: Bytes,
    bounds: &Bounds,
) -> Result<Reply, Error> {
    let mut request = request(Method::POST, Fields::default(), target, &SessionId::new());
    send(client, target, &mut request, body, None, bounds, &mut false).await
}

pub async fn stream(
    client: &HttpClient,
    target: &HttpTarget,
    session: &SessionId,
    headers: Fields,
    bounds: &Bounds,
) -> Result<Reply, Error> {
    let mut request = request(Method::GET, headers, target, session);
    send(
        client,
        target,
        &mut request,
        Bytes::new(),
        None,
        bounds,
        &mut false,
    )
    .await
}

pub async fn close(
    client: &HttpClient,
    target: &HttpTarget,
    session: &SessionId,
    headers: Fields,
    bounds: &Bounds,
) -> Result<Reply, Error> {
    let mut request = request(Method::DELETE, headers, target, session);
    send(
        client,
        target,
        &mut request,
        Bytes::new(),
        None,
        bounds,
        &mut false,
    )
    .await
}

fn request(
    method: Method,
    mut headers: Fields,
    target: &HttpTarget,
    session: &SessionId,
) -> RequestHead {
    if method == Method::POST {
        headers.insert(FieldName::ContentType, "application/json");
    }
    if let Some(id) = session.get() {
        headers.insert(FieldName::McpSessionId, id);
    }
    headers.insert(FieldName::Host, &target.host);
    headers.insert(FieldName::UserAgent, USER_AGENT);
    for (name, value) in &target.headers {
        headers.insert_named(name.as_str(), &String::from_utf8_lossy(value.as_bytes()));
    }
    RequestHead {
        method,
        headers,
        ..RequestHead::default()
    }
}

async fn send(
    client: &HttpClient,
    target: &HttpTarget,
    request: &mut RequestHead,
    body: Bytes,
    deadline: Option<Instant>,
    bounds: &Bounds,
    sent: &mut bool,
) -> Result<Reply, Error> {
    let deadline = deadline.unwrap_or_else(|| Instant::now() + bounds.upstream_timeout);
    let reply = match target.served_at.0.get() {
        Some(path) => {
            request.uri = path.clone();
            client
                .send(&target.pool, request, body, deadline, bounds, sent)
                .await?
        }
        None => {
            Box::pin(find_path(
                client, target, request, body, deadline, bounds, sent,
            ))
            .await?
        }
    };
    let status = reply.status;
    if status.is_redirection() || status.is_informational() {
        let kind = match status.is_redirection() {
            true => ErrorKind::Redirect,
            false => ErrorKind::Protocol,
        };
        return Err(Error {
            kind,
            unsent: false,
            detail: match location(&reply) {
                Some(to) => format!(
                    "the server answered {status}: if it is at {to:.200}, make that its `url`"
                ),
                None => format!("the server answered {status}"),
            },
        });
    }
    Ok(reply.map(Body::Http))
}

/// Many servers redirect to their path with or without a slash at its end. That redirect alone is followed, and remembered.
async fn find_path(
    client: &HttpClient,
    target: &HttpTarget,
    request: &mut RequestHead,
    body: Bytes,
    deadline: Instant,
    bounds: &Bounds,
    sent: &mut bool,
) -> Result<Response<HttpBody>, Error> {
    request.uri = target.path.clone();
    let mut reply = client
        .send(&target.pool, request, body.clone(), deadline, bounds, sent)
        .await?;
    let path = target.path.path();
    let other = path
        .strip_suffix('/')
        .map_or_else(|| format!("{path}/"), str::to_owned);
    let query = target.path.query().map(|query| format!("?{query}"));
    let to = location(&reply).and_then(|to| to.parse::<http::Uri>().ok());
    if matches!(reply.status.as_u16(), 307 | 308)
        && to.is_some_and(|to| {
            to.path() == other
                && to
                    .authority()
                    .is_none_or(|host| target.host == host.as_str())
        })
        && let Ok(other) = (other + &query.unwrap_or_default()).parse()
    {
        request.uri = other;
        reply = client
            .send(&target.pool, request, body, deadline, bounds, sent)
            .await?;
    }
    if reply.status.is_success() {
        let _ = target.served_at.0.set(request.uri.clone());
    }
    Ok(reply)
}

/// Where a reply redirects to, without the query: that may be a secret.
fn location(reply: &Response<HttpBody>) -> Option<&str> {
    reply.headers.get(FieldName::Location)?.split('?').next()
}
