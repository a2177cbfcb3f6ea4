//! Servers over streamable HTTP.

mod authorized;
mod cookies;
pub mod credentials;
mod last_try;
pub(super) mod outage;
mod probe;
pub(super) mod redirect;
mod replicas;
mod restart;

pub(super) use replicas::is_unavailable;

pub(super) use cookies::cookies_of;

use super::{Body, Call, Error, ErrorKind, Reply, Upstreams};
use crate::{auth::credentials::Credentials, servers::upstream::SentFlag};
use bytes::Bytes;
use daemon_base::{
    bounds::Bounds,
    budget::UNCOUNTED_BYTES,
    clock,
    heap::{apart, rarely},
    lock,
    net::{
        http_client::{
            HttpBody, HttpClient, HttpError, HttpErrorKind, PoolRequest, PoolUser, USER_AGENT,
        },
        http_io::{Response, end_of_turn},
    },
    view::{AddressPin, HttpTarget},
};
use http::{Method, StatusCode, Uri};
use proto::{
    http1::{FieldName, Fields, RequestHead},
    replies::id_fingerprint,
    scan::Object,
};
use std::{
    hash::BuildHasher as _,
    net::SocketAddr,
    rc::Rc,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
};
use tokio::time::Instant;

/// Most further addresses at which a request that can be repeated is tried after an error.
const FAILOVERS_MAX: usize = 3;

/// The id by which a server knows its session, and the address and the cookies that lead to it.
pub type SessionId = OnceLock<Arc<str>>;

/// Where a session over HTTP+SSE takes its messages.
pub struct Endpoint {
    pub path: Uri,
    pub cookies: String,
}

/// Sends a message of the gateway's own.
pub async fn call(
    upstreams: &Upstreams,
    target: &HttpTarget,
    session: &SessionId,
    call: Call,
    bounds: &Bounds,
    sent: &SentFlag,
) -> Result<Reply, Error> {
    let user = PoolUser::default();
    call_for(user, upstreams, target, session, call, bounds, sent).await
}

pub(super) async fn call_for(
    user: PoolUser,
    upstreams: &Upstreams,
    target: &HttpTarget,
    session: &SessionId,
    call: Call,
    bounds: &Bounds,
    sent: &SentFlag,
) -> Result<Reply, Error> {
    if let Some(test) = target
        .observed
        .outage_signs
        .needed_test(|| outage::key(session))
        && !is_safe_to_repeat(&call.body)
    {
        let doubted = outage::DoubtedCall {
            call: &call,
            version: call.headers.get(FieldName::McpProtocolVersion),
            user,
            upstreams,
            target,
            session,
            bounds,
        };
        rarely(|| doubted.test(test)).await?;
    }
    let opens = call.expects.as_ref().is_some_and(|e| e.is_initialize);
    let request = request(Method::POST, call.headers, target);
    let mut sending = Sending::new(upstreams, target, request, call.deadline, bounds);
    sending.pool_request = PoolRequest {
        user,
        id: call.expects.as_ref().map(|reply| id_fingerprint(&reply.id)),
    };
    sending.join(session);
    let outcome = sending.send(None, call.body, sent).await;
    outage::note(target, session, &outcome);
    let reply = outcome?;
    if opens && let Some(id) = reply.headers.get(FieldName::McpSessionId) {
        let text = cookies::with_id(id, target, sending.reached, &reply.headers);
        lock(&target.observed.session_losses).note_beginning(session_hash(&text));
        let _ = session.set(text);
    }
    Ok(reply)
}

pub(super) fn session_hash(session: &str) -> u64 {
    foldhash::fast::FixedState::default().hash_one(session)
}

/// Sends a message whose reply comes on another way.
pub async fn post(
    upstreams: &Upstreams,
    target: &HttpTarget,
    endpoint: &Endpoint,
    body: Bytes,
    deadline: Option<std::time::Instant>,
    bounds: &Bounds,
) -> Result<Reply, Error> {
    let send = async |body| {
        let request = request(Method::POST, Fields::default(), target);
        let mut sending = Sending::new(upstreams, target, request, deadline, bounds);
        sending.add_cookies(&endpoint.cookies);
        sending
            .send(Some(&endpoint.path), body, &SentFlag::default())
            .await
    };
    let session = Some(session_hash(
        endpoint.path.query().unwrap_or(endpoint.path.path()),
    ));
    let signs = &target.observed.outage_signs;
    if let Some(test) = signs.needed_test(|| session)
        && deadline.is_some()
        && !is_safe_to_repeat(&body)
    {
        outage::judge(send(outage::HARMLESS_NOTICE).await, target).await?;
        signs.note_passed(test, session);
    }
    let outcome = send(body).await;
    if outage::is_sign(&outcome) {
        signs.note(session);
    }
    outcome
}

pub async fn stream(
    upstreams: &Upstreams,
    target: &HttpTarget,
    session: &SessionId,
    headers: Fields,
    bounds: &Bounds,
) -> Result<Reply, Error> {
    let request = request(Method::GET, headers, target);
    let mut sending = Sending::new(upstreams, target, request, None, bounds);
    sending.join(session);
    let outcome = sending.send(None, Bytes::new(), &SentFlag::default()).await;
    outage::note(target, session, &outcome);
    outcome
}

pub async fn close(
    upstreams: &Upstreams,
    target: &HttpTarget,
    session: &SessionId,
    headers: Fields,
    bounds: &Bounds,
) -> Result<Reply, Error> {
    let request = request(Method::DELETE, headers, target);
    let mut sending = Sending::new(upstreams, target, request, None, bounds);
    sending.join(session);
    sending.send(None, Bytes::new(), &SentFlag::default()).await
}

fn request(method: Method, mut headers: Fields, target: &HttpTarget) -> RequestHead {
    if method == Method::POST {
        headers.insert(FieldName::ContentType, "application/json");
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

/// One request, which may have to be sent more than once.
struct Sending<'a> {
    client: &'a Rc<HttpClient>,
    pool_request: PoolRequest,
    /// Until the request has the credential that its server needs.
    credentials: Option<&'a Arc<Credentials>>,
    target: &'a HttpTarget,
    request: RequestHead,
    deadline: Instant,
    bounds: &'a Bounds,
    /// The address that it belongs to, and the one that its last attempt has gone to.
    pin: Option<AddressPin>,
    reached: Option<SocketAddr>,
    /// See [`HttpClient::next_turn`].
    turn: Option<usize>,
    /// When its last attempt began, if the server has a name; milliseconds of the boot clock.
    began_ms: u64,
}

type Attempt = Result<Response<HttpBody>, HttpError>;

impl<'a> Sending<'a> {
    #[inline]
    fn new(
        upstreams: &'a Upstreams,
        target: &'a HttpTarget,
        request: RequestHead,
        deadline: Option<std::time::Instant>,
        bounds: &'a Bounds,
    ) -> Self {
        Self {
            client: &upstreams.http,
            pool_request: PoolRequest::default(),
            credentials: target.auth.is_some().then_some(&upstreams.credentials),
            target,
            request,
            deadline: deadline.map_or_else(
                || clock::tokio_instant() + bounds.upstream_timeout,
                Instant::from_std,
            ),
            bounds,
            pin: target.pin,
            reached: None,
            turn: None,
            began_ms: 0,
        }
    }

    #[inline]
    fn join(&mut self, session: &SessionId) {
        if let Some(session) = session.get() {
            let (id, cookies) = cookies::split(session);
            self.request.headers.insert(FieldName::McpSessionId, id);
            self.add_cookies(cookies);
        }
    }

    #[inline]
    fn add_cookies(&mut self, cookies: &str) {
        let address = cookies::add(&mut self.request.headers, cookies, self.target);
        if let Some(address) = address.filter(|_| self.pin.is_none()) {
            self.pin = Some(AddressPin {
                address,
                is_strict: false,
            });
        }
    }

    /// Sends the request once. `sent` tells a caller that stops waiting whether the server may have
    /// received any of it.
    async fn attempt(&mut self, body: Bytes, must_be_new: bool, sent: &SentFlag) -> Attempt {
        end_of_turn().await;
        // A stream has no id by which it could be told from a surplus reply to the connection's last request.
        let must_be_new = must_be_new || self.request.method == Method::GET;
        self.reached = None;
        let idle = if must_be_new {
            None
        } else {
            self.idle_connection()
        };
        let mut connection = match idle {
            Some(connection) => connection,
            None => rarely(|| self.connect(&body, must_be_new)).await?,
        };
        sent.set();
        connection.note_request(self.pool_request);
        self.reached = connection.address;
        let attempt = (connection.send(&mut self.request, body, self.deadline, self.bounds)).await;
        if let Some(address) = self.reached {
            replicas::note(
                &self.target.observed.addresses,
                address,
                self.began_ms,
                &attempt,
            );
            if !replicas::is_answered(&attempt) {
                self.note_failed_try(address);
            }
        }
        attempt
    }

    /// `path` takes the place of the server's own.
    async fn send(
        &mut self,
        path: Option<&Uri>,
        body: Bytes,
        sent: &SentFlag,
    ) -> Result<Reply, Error> {
        if let Some(credentials) = self.credentials.take() {
            return apart(|| authorized::send(self, credentials, path, body, sent)).await;
        }
        let (target, observed) = (self.target, &self.target.observed);
        let known = observed
            .path
            .get()
            .filter(|_| path.is_none() && !observed.has_moved.load(Relaxed));
        // The target's path is this thread's own, while all threads share the count of the observed
        // one.
        let moved = known.filter(|known| known.path_and_query() != target.path.path_and_query());
        self.request.uri = path.or(moved).unwrap_or(&target.path).clone();
        // A server may work for long, and a large body is not held meanwhile for a redirect that nothing announces.
        let is_kept =
            known.is_none() || body.len() <= UNCOUNTED_BYTES || !target.restart_wait.is_zero();
        let kept = is_kept.then(|| body.clone());
        let attempt = self.attempt(body, false, sent).await;
        match attempt {
            Ok(reply) if known.is_some() && reply.status.is_success() => {
                observed.refusals.note_success(target.account_scope());
                Ok(reply.map(Body::Http))
            }
            attempt => {
                let (is_known, finds_path) = (known.is_some(), path.or(known).is_none());
                rarely(|| async {
                    let attempt = restart::outlast(self, attempt, kept.as_ref(), sent).await;
                    self.go_on(attempt, kept, is_known, finds_path).await
                })
                .await
            }
        }
    }

    /// Repeats the request where that is safe, and follows redirects.
    async fn go_on(
        &mut self,
        mut attempt: Attempt,
        body: Option<Bytes>,
        is_known: bool,
        mut finds_path: bool,
    ) -> Result<Reply, Error> {
        let target = self.target;
        let failed = |kind, detail| Error {
            kind,
            unsent: false,
            detail,
        };
        let mut hops = 0;
        let mut failovers = 0;
        loop {
            let repeatable = || body.clone().filter(|body| is_safe_to_repeat(body));
            if matches!(&attempt, Err(error) if error.kind == HttpErrorKind::Stale)
                && let Some(body) = repeatable()
            {
                attempt = self.attempt(body, true, &SentFlag::default()).await;
            }
            if failovers < FAILOVERS_MAX
                && !attempt
                    .as_ref()
                    .is_ok_and(|reply| reply.status.is_success())
                && self.may_go_elsewhere()
                && let Some(body) = repeatable()
            {
                failovers += 1;
                attempt = self.attempt(body, false, &SentFlag::default()).await;
                continue;
            }
            let refusals = &target.observed.refusals;
            let reply = attempt.inspect_err(|_| refusals.note_failure())?;
            let request = &mut self.request;
            let status = reply.status;
            if status.is_informational() {
                return Err(Error::broken(format!("the server answered {status}")));
            }
            if !status.is_redirection() {
                if status.is_success() && finds_path {
                    let _ = target.observed.path.set(request.uri.clone());
                }
                if status.is_success() {
                    refusals.note_success(target.account_scope());
                } else if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
                    refusals.note_refusal(target.account_scope());
                    credentials::note(target, &request.headers, status, &reply.headers);
                } else if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
                    refusals.note_failure();
                }
                return Ok(reply.map(Body::Http));
            }
            let hop = redirect::hop(target, request, status, &reply.headers);
            let hop = hop.map_err(|why| failed(ErrorKind::Redirect, why))?;
            hops += 1;
            if hops > redirect::HOPS_MAX {
                let why = format!(
                    "the server redirects more than {} times: correct its `url`",
                    redirect::HOPS_MAX
                );
                return Err(failed(ErrorKind::Redirect, why));
            }
            target.observed.has_moved.fetch_or(is_known, Relaxed);
            let Some(body) = body.clone() else {
                let why = format!(
                    "the server has begun to answer {status}, which is followed from now on"
                );
                return Err(Error::unsent(ErrorKind::Redirect, why));
            };
            (request.uri, finds_path) = (hop.path, finds_path && hop.holds_for_all);
            attempt = self.attempt(body, false, &SentFlag::default()).await;
        }
    }
}

/// Whether it does no harm if a server receives this body twice. A tool's call may do anything, and so may an unknown method.
fn is_safe_to_repeat(body: &[u8]) -> bool {
    // Without a body it is the end of a session, and without a method an answer that the server takes once.
    let Some(message) = Object::read(body) else {
        return body.is_empty();
    };
    message.get("method").is_none()
        || message
            .text("method")
            .is_some_and(|method| proto::mcp::Method::of(&method).is_safe_to_repeat())
}
