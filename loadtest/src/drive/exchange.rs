//! One request and its reply, timed and checked.

use super::session::{Session, Sessions};
use crate::{
    check::{self, CheckedReply, Expected},
    plan::{
        Plan,
        call::{Call, Protocol},
    },
    result::Class,
    target::{Connection, Endpoint, Failure},
};
use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Method, Request, Response,
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST},
};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use loadtest_server::Rng;
use proto::{
    mcp,
    scan::{self, Body, Bounds, Kind, Sender, sse},
};
use std::{
    cell::RefCell,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::Mutex;

/// Largest reply that is read, bytes.
pub const REPLY_BYTES_MAX: usize = 256 << 20;

/// The HTTP client of one worker.
#[derive(Debug)]
pub struct McpClient {
    pub plan: Arc<Plan>,
    pub sessions: Rc<Sessions>,
    pub rng: Rc<RefCell<Rng>>,
    /// HTTP/2 connections, `[target][n]`: many workers share one.
    shared: Rc<Vec<Vec<Mutex<Option<Connection>>>>>,
    own: Vec<Option<Connection>>,
    worker: usize,
}

#[derive(Clone, Copy, Debug)]
pub struct RequestSpec<'a> {
    pub id: u64,
    pub call: &'a Call,
    /// The target's index.
    pub target: usize,
    /// The grant's index; beyond the last one there is no `Authorization`.
    pub grant: usize,
    /// Further members of the arguments.
    pub extra: &'a str,
}

#[derive(Debug)]
pub struct Exchange {
    pub reply: CheckedReply,
    /// When it was sent (before a connection was made for it).
    pub sent: Instant,
    pub done: Instant,
    /// When the first event of a stream came.
    pub first_event: Option<Instant>,
    pub progress: u64,
    /// Bytes of the bodies, out and in.
    pub bytes: (u64, u64),
    pub connects: u64,
    pub openings: Vec<Opening>,
    /// How the end of its session went, and how long that took.
    pub session_end: Option<Box<(CheckedReply, Duration)>>,
    /// The tools in the lists of a visit.
    pub tools_listed: u64,
}

/// An attempt to open a session. If that fails, the exchange has its outcome.
#[derive(Clone, Copy, Debug)]
pub struct Opening {
    pub began: Instant,
    pub opened: Option<Instant>,
}

impl Opening {
    pub fn begin() -> Self {
        Self {
            began: Instant::now(),
            opened: None,
        }
    }
}

impl Exchange {
    /// Notes that its latest opening has succeeded.
    pub fn note_opened(&mut self, at: Instant) {
        if let Some(opening) = self.openings.last_mut() {
            opening.opened = Some(at);
        }
    }

    /// Whether its call was never sent, because it got no session.
    pub fn lacks_session(&self) -> bool {
        self.openings
            .last()
            .is_some_and(|opening| opening.opened.is_none())
    }

    pub fn begin() -> Self {
        let now = Instant::now();
        Self {
            reply: CheckedReply::OK,
            sent: now,
            done: now,
            first_event: None,
            progress: 0,
            bytes: (0, 0),
            connects: 0,
            openings: Vec::new(),
            session_end: None,
            tools_listed: 0,
        }
    }
}

impl McpClient {
    /// A client with its own sessions and at most this many HTTP/2 connections to each target. Connections are opened when
    /// they are needed.
    pub fn new(plan: Arc<Plan>, connections: usize) -> Self {
        let slots = || (0..connections).map(|_| Mutex::default()).collect();
        Self {
            sessions: Rc::new(Sessions::new(&plan)),
            rng: Rc::new(RefCell::new(Rng::new(plan.args.seed))),
            shared: Rc::new(plan.endpoints.iter().map(|_| slots()).collect()),
            own: plan.endpoints.iter().map(|_| None).collect(),
            worker: 0,
            plan,
        }
    }

    /// The client of another worker, which shares sessions and HTTP/2 connections with this one.
    pub fn for_worker(&self, worker: usize) -> Self {
        Self {
            plan: self.plan.clone(),
            sessions: self.sessions.clone(),
            rng: self.rng.clone(),
            shared: self.shared.clone(),
            own: self.own.iter().map(|_| None).collect(),
            worker,
        }
    }

    /// Sends a request, waits for the reply until the plan's timeout, and checks it.
    pub async fn exchange(&mut self, spec: &RequestSpec<'_>) -> Exchange {
        let mut out = Exchange::begin();
        let timeout = self.plan.args.timeout;
        let mut session = None;
        let ended = tokio::time::timeout(timeout, self.attempt(spec, &mut session, &mut out)).await;
        out.reply = self
            .settle(spec.target, ended.ok())
            .unwrap_or_else(|failed| {
                out.done = Instant::now();
                failed
            });
        if let Some(session) = session {
            out.session_end = self.release(session).await.map(Box::new);
        }
        out
    }

    /// Classifies a request that failed or timed out (`None`), and closes a connection that must
    /// not be used again.
    pub(super) fn settle<T>(
        &mut self,
        target: usize,
        ended: Option<Result<T, Failure>>,
    ) -> Result<T, CheckedReply> {
        // A half-read HTTP/1.1 connection is of no use; of HTTP/2 only the stream is gone.
        if !matches!(ended, Some(Ok(_))) || self.plan.args.churn {
            self.drop_connection(target);
        }
        let Some(ended) = ended else {
            let text = format!("no complete reply within {:?}", self.plan.args.timeout);
            return Err(CheckedReply {
                code: None,
                ..CheckedReply::new(Class::Timeout, "", &text)
            });
        };
        ended.map_err(|failure| CheckedReply::new(Class::Transport, failure.code, &failure.text))
    }

    fn drop_connection(&mut self, target: usize) {
        if let Some(own) = self.own.get_mut(target) {
            *own = None;
        }
    }

    async fn attempt(
        &mut self,
        spec: &RequestSpec<'_>,
        session: &mut Option<Rc<Session>>,
        out: &mut Exchange,
    ) -> Result<CheckedReply, Failure> {
        if self.plan.protocol != Protocol::Modern {
            let sessions = self.sessions.clone();
            match sessions.for_call(self, spec, out).await? {
                Ok(opened) => *session = Some(opened),
                Err(refusal) => {
                    out.done = Instant::now();
                    return Ok(refusal);
                }
            }
        }
        let id = session.as_ref().and_then(|session| session.id.as_ref());
        self.call(spec, id, out).await
    }

    /// Sends a request in this session, and checks its reply.
    pub(super) async fn call(
        &mut self,
        spec: &RequestSpec<'_>,
        session: Option<&HeaderValue>,
        out: &mut Exchange,
    ) -> Result<CheckedReply, Failure> {
        let plan = self.plan.clone();
        let made = {
            let mut rng = self.rng.borrow_mut();
            let call = spec.call;
            call.make(&plan.protocol, spec.id, spec.extra, plan.progress, &mut rng)
        };
        let body = Bytes::from(made.body);
        out.bytes.0 += body.len() as u64;
        let expected = match plan.check {
            true => spec
                .call
                .expected(body.get(made.arguments).unwrap_or_default()),
            false => None,
        };
        let expected_reply = Expected {
            id: spec.id,
            method: &spec.call.method,
            text: expected.as_deref(),
        };
        let headers = self.headers(spec.grant, Some(spec.call), session);
        let request = self.request(Method::POST, spec.target, headers, body.clone());
        let response = self.send(spec.target, request, out).await?;
        let status = response.status().as_u16();
        if status == 404 && session.is_some() {
            self.sessions.gone(spec, session).await;
        }
        if is_stream(&response) {
            return stream(response, &expected_reply, out).await;
        }
        let bytes = collect(response.into_body()).await?;
        out.done = Instant::now();
        out.bytes.1 += bytes.len() as u64;
        Ok(check::reply(status, &bytes, &expected_reply))
    }

    /// Sends a request and reads its reply; of a stream, only the response is returned.
    pub async fn fetch(
        &mut self,
        method: Method,
        target: usize,
        headers: HeaderMap,
        body: Bytes,
        out: &mut Exchange,
    ) -> Result<Response<Bytes>, Failure> {
        let request = self.request(method, target, headers, body);
        let response = self.send(target, request, out).await?;
        let streamed = is_stream(&response);
        let (head, body) = response.into_parts();
        let mut first = None;
        let body = if streamed {
            let keep = |event: Vec<u8>| {
                // Notifications and requests of the server may come before the response.
                if first.is_none() && scan::Value::new(&event).get("method").is_none() {
                    first = Some(event);
                }
            };
            each_event(body, &mut 0, keep).await?;
            first.unwrap_or_default().into()
        } else {
            collect(body).await?
        };
        Ok(Response::from_parts(head, body))
    }

    /// A request for a target, in the form that the connection's HTTP version wants.
    pub fn request(
        &self,
        method: Method,
        target: usize,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Request<Full<Bytes>> {
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        if let Some(endpoint) = self.plan.endpoints.get(target) {
            if self.plan.connector.http2 {
                *request.uri_mut() = endpoint.uri.clone();
                *request.version_mut() = http::Version::HTTP_2;
            } else {
                *request.uri_mut() = endpoint.path.clone();
                headers.insert(HOST, endpoint.host.clone());
            }
        }
        *request.headers_mut() = headers;
        request
    }

    pub fn headers(
        &self,
        grant: usize,
        call: Option<&Call>,
        session: Option<&HeaderValue>,
    ) -> HeaderMap {
        let mut headers = HeaderMap::with_capacity(10);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let accept = "application/json, text/event-stream";
        headers.insert(ACCEPT, HeaderValue::from_static(accept));
        for (name, value) in &self.plan.headers {
            headers.insert(name, value.clone());
        }
        if let Some(grant) = self.plan.grants.get(grant) {
            headers.insert(AUTHORIZATION, grant.authorization.clone());
        }
        let protocol = &self.plan.protocol;
        if let (Some(call), Protocol::Modern) = (call, protocol) {
            if let Ok(method) = HeaderValue::from_str(&call.method) {
                headers.insert("mcp-method", method);
            }
            if let Some(name) = call.tool.as_deref().map(mcp::encode_header)
                && let Ok(name) = HeaderValue::from_str(&name)
            {
                headers.insert("mcp-name", name);
            }
        }
        // `initialize` negotiates the version in its body.
        if (session.is_some() || call.is_some())
            && let Ok(version) = HeaderValue::from_str(protocol.version())
        {
            headers.insert("mcp-protocol-version", version);
        }
        if let Some(session) = session {
            headers.insert("mcp-session-id", session.clone());
        }
        headers
    }

    /// Sends on a kept connection, or on a new one; a kept one that the target closed in the meantime is replaced.
    pub async fn send(
        &mut self,
        target: usize,
        request: Request<Full<Bytes>>,
        out: &mut Exchange,
    ) -> Result<Response<Incoming>, Failure> {
        let plan = self.plan.clone();
        let endpoint = plan.endpoints.get(target).ok_or_else(no_target)?;
        if plan.connector.http2 && !plan.args.churn {
            let mut connection = self.shared_connection(endpoint, target, out).await?;
            return connection.send(request).await;
        }
        let own = self.own.get_mut(target).ok_or_else(no_target)?;
        if own.as_ref().is_none_or(Connection::is_closed) {
            *own = None;
            out.connects += 1;
            *own = Some(plan.connector.connect(endpoint).await?);
        }
        let connection = own.as_mut().ok_or_else(no_target)?;
        connection.send(request).await
    }

    async fn shared_connection(
        &self,
        endpoint: &Endpoint,
        target: usize,
        out: &mut Exchange,
    ) -> Result<Connection, Failure> {
        let slots = self.shared.get(target).ok_or_else(no_target)?;
        let slot = slots.get(self.worker % slots.len().max(1));
        let mut slot = slot.ok_or_else(no_target)?.lock().await;
        if slot.as_ref().is_none_or(Connection::is_closed) {
            out.connects += 1;
            *slot = Some(self.plan.connector.connect(endpoint).await?);
        }
        match slot.as_ref() {
            Some(Connection::Http2(sender)) => Ok(Connection::Http2(sender.clone())),
            _ => Err(no_target()),
        }
    }
}

/// Cannot be: targets are counted before anything is sent.
fn no_target() -> Failure {
    Failure {
        code: "client",
        text: "there is no such target".into(),
    }
}

/// Whether a reply is a stream of events.
pub fn is_stream(response: &Response<Incoming>) -> bool {
    let kind = response.headers().get(CONTENT_TYPE);
    response.status().as_u16() == 200
        && kind.is_some_and(|k| k.as_bytes().starts_with(b"text/event-stream"))
}

/// A whole body.
///
/// # Errors
/// The connection failed, or the reply is larger than [`REPLY_BYTES_MAX`].
pub async fn collect(body: Incoming) -> Result<Bytes, Failure> {
    match Limited::new(body, REPLY_BYTES_MAX).collect().await {
        Ok(whole) => Ok(whole.to_bytes()),
        Err(error) => match error.downcast::<hyper::Error>() {
            Ok(error) => Err((*error).into()),
            Err(_) => Err(too_long()),
        },
    }
}

/// Passes the data of every event on until the stream ends, and counts the bytes that were received.
///
/// # Errors
/// The connection failed, or an event is larger than [`REPLY_BYTES_MAX`].
pub async fn each_event(
    mut body: Incoming,
    received: &mut u64,
    mut each: impl FnMut(Vec<u8>),
) -> Result<(), Failure> {
    let mut splitter = sse::EventSplitter::new(REPLY_BYTES_MAX);
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame?.into_data() {
            *received += data.len() as u64;
            let data_of = |event: sse::Event| event.data.filter(|data| !data.is_empty());
            let pushed = splitter.push(&data, |event| {
                data_of(event).into_iter().for_each(&mut each)
            });
            pushed.map_err(|_| too_long())?;
        }
    }
    Ok(())
}

fn too_long() -> Failure {
    Failure {
        code: "too-long",
        text: format!("the reply is longer than {REPLY_BYTES_MAX} bytes"),
    }
}

/// Reads a stream to its end; the response is timed when it comes, not when the stream ends.
async fn stream(
    response: Response<Incoming>,
    expected_reply: &Expected<'_>,
    out: &mut Exchange,
) -> Result<CheckedReply, Failure> {
    let mut checked = None;
    let wrong = |code, data: &[u8]| {
        CheckedReply::new(Class::WrongBody, code, &String::from_utf8_lossy(data))
    };
    let ended = each_event(response.into_body(), &mut out.bytes.1, |data| {
        let now = Instant::now();
        out.first_event.get_or_insert(now);
        let Ok(Body::One(message)) = scan::read(&data, &Bounds::default(), Sender::Server) else {
            checked = Some(wrong("unreadable event", &data));
            out.done = now;
            return;
        };
        match message.kind {
            Kind::Notification | Kind::Request => {
                out.progress += u64::from(message.method == "notifications/progress");
            }
            Kind::Result | Kind::Error(_) if checked.is_none() => {
                checked = Some(check::message(&message, expected_reply));
                out.done = now;
            }
            _ => checked = Some(wrong("two responses", &data)),
        }
    });
    let ended = ended.await;
    if let Some(checked) = checked {
        // The response came whole: how the stream ended is no longer this request's matter.
        return Ok(checked);
    }
    ended?;
    out.done = Instant::now();
    Ok(wrong("stream without a response", b""))
}
