//! Servers over streamable HTTP.

use super::{Body, Call, Error, ErrorKind, Reply};
use crate::{
    bounds::Bounds,
    http_client::{HttpBody, HttpClient},
    view::HttpTarget,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use http_body_util::Full;
use std::sync::OnceLock;
use tokio::time::Instant;

static MCP_SESSION_ID: HeaderName = HeaderName::from_static("mcp-session-id");
static JSON: HeaderValue = HeaderValue::from_static("application/json");
static USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("tollgate/", env!("CARGO_PKG_VERSION")));

/// The id by which a server knows its session.
pub type SessionId = OnceLock<HeaderValue>;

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
    let mut headers = call.headers;
    headers.insert(header::CONTENT_TYPE, JSON.clone());
    let request = request(Method::POST, headers, session, call.body);
    let reply = send(client, target, request, deadline, bounds, sent).await?;
    if opens && let Some(id) = reply.headers().get(&MCP_SESSION_ID) {
        let _ = session.set(id.clone());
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
    let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, JSON.clone())]);
    let request = request(Method::POST, headers, &SessionId::new(), body);
    send(client, target, request, None, bounds, &mut false).await
}

pub async fn stream(
    client: &HttpClient,
    target: &HttpTarget,
    session: &SessionId,
    headers: HeaderMap,
    bounds: &Bounds,
) -> Result<Reply, Error> {
    let request = request(Method::GET, headers, session, Bytes::new());
    send(client, target, request, None, bounds, &mut false).await
}

pub async fn close(
    client: &HttpClient,
    target: &HttpTarget,
    session: &SessionId,
    headers: HeaderMap,
    bounds: &Bounds,
) -> Result<Reply, Error> {
    let request = request(Method::DELETE, headers, session, Bytes::new());
    send(client, target, request, None, bounds, &mut false).await
}

fn request(
    method: Method,
    headers: HeaderMap,
    session: &SessionId,
    body: Bytes,
) -> http::Request<Full<Bytes>> {
    let mut request = http::Request::new(Full::new(body));
    *request.method_mut() = method;
    *request.headers_mut() = headers;
    if let Some(id) = session.get() {
        request.headers_mut().insert(&MCP_SESSION_ID, id.clone());
    }
    request
}

async fn send(
    client: &HttpClient,
    target: &HttpTarget,
    mut request: http::Request<Full<Bytes>>,
    deadline: Option<Instant>,
    bounds: &Bounds,
    sent: &mut bool,
) -> Result<Reply, Error> {
    let headers = request.headers_mut();
    headers.insert(header::HOST, target.host.clone());
    headers.insert(header::USER_AGENT, USER_AGENT.clone());
    for (name, value) in &target.headers {
        headers.insert(name.clone(), value.clone());
    }
    let deadline = deadline.unwrap_or_else(|| Instant::now() + bounds.upstream_timeout);
    let reply = match target.served_at.0.get() {
        Some(path) => {
            *request.uri_mut() = path.clone();
            client
                .send(&target.pool, request, deadline, bounds, sent)
                .await?
        }
        None => Box::pin(find_path(client, target, request, deadline, bounds, sent)).await?,
    };
    let status = reply.status();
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
    Ok(reply.map(|body| Body::Http(Box::new(body))))
}

/// Many servers redirect to their path with or without a slash at its end. That redirect alone is followed, and remembered.
async fn find_path(
    client: &HttpClient,
    target: &HttpTarget,
    mut request: http::Request<Full<Bytes>>,
    deadline: Instant,
    bounds: &Bounds,
    sent: &mut bool,
) -> Result<http::Response<HttpBody>, Error> {
    *request.uri_mut() = target.path.clone();
    let mut reply = client
        .send(&target.pool, request.clone(), deadline, bounds, sent)
        .await?;
    let path = target.path.path();
    let other = path
        .strip_suffix('/')
        .map_or_else(|| format!("{path}/"), str::to_owned);
    let query = target.path.query().map(|query| format!("?{query}"));
    let to = location(&reply).and_then(|to| to.parse::<http::Uri>().ok());
    if matches!(reply.status().as_u16(), 307 | 308)
        && to.is_some_and(|to| {
            to.path() == other
                && to
                    .authority()
                    .is_none_or(|host| target.host == host.as_str())
        })
        && let Ok(other) = (other + &query.unwrap_or_default()).parse()
    {
        *request.uri_mut() = other;
        reply = client
            .send(&target.pool, request.clone(), deadline, bounds, sent)
            .await?;
    }
    if reply.status().is_success() {
        let _ = target.served_at.0.set(request.uri().clone());
    }
    Ok(reply)
}

/// Where a reply redirects to, without the query: that may be a secret.
fn location(reply: &http::Response<HttpBody>) -> Option<&str> {
    reply
        .headers()
        .get(header::LOCATION)?
        .to_str()
        .ok()?
        .split('?')
        .next()
}
