//! The gateway as a client in its own name: finds out what a server speaks, begins sessions, and sends requests.
//!
//! With `transport: auto`, the gateway begins with `server/discover`. It tries `initialize` if that
//! is rejected, loses its connection, or has no answer after two seconds. It falls back to HTTP+SSE
//! if `initialize` gets an `endpoint` event, a status other than 200, or a reply that is not a
//! JSON-RPC response.
//!
//! A server may have only one session or stream to give. If it rejects `server/discover` with 400,
//! 404, 405, 406, 422 or a JSON-RPC error, the rest is therefore found out in the session that the
//! client goes on to use.

mod discovery;
mod handshake;

pub use discovery::open_command;

use super::{
    Call, Connection, Context, Error, ErrorKind, Reply,
    duplex::message::cancel,
    messages::{self, Messages},
    pages::{ListEnd, PAGES_MAX, PageFailure, follow},
};
use crate::servers::upstream::SentFlag;
use daemon_base::{clock, net::fetch::retry_after, tasks::spawn_local, view::Server};
use futures_util::future::Either;
use http::StatusCode;
use proto::{
    mcp::{self, Capabilities, Description, Era, LEGACY, MODERN, bridge},
    scan::{self, Body, Envelope, Object, Sender, repair},
};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const LOG: &str = "daemon::upstream::client";

/// Longest time for ending a session, or for a cancellation.
const NOTICE_WAIT: Duration = Duration::from_secs(60);
/// A server that has not answered `server/discover` in this time is sent `initialize` too: some ignore what they do not know.
const DISCOVER_WAIT: Duration = Duration::from_secs(2);
/// A task gets these pauses to stop after its cancellation, before it is reported as running on.
const TASK_END_PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(300)];
/// Longest result that describes a server, bytes.
const DESCRIPTION_BYTES_MAX: usize = 1 << 20;

/// The `clientInfo` of the one client that this process serves, if it is `wrap` or `connect`.
static SOLE_CLIENT_INFO: std::sync::OnceLock<Value> = std::sync::OnceLock::new();

/// Makes this process renew sessions in the name of its only client.
pub fn introduce_as(info: Value) {
    let _ = SOLE_CLIENT_INFO.set(info);
}

/// Whether a task was cancelled, or has ended by itself. `None`: this state names no end.
fn was_cancelled(state: &[u8]) -> Option<bool> {
    match &*Object::read(state)?.text("status")? {
        "cancelled" => Some(true),
        "completed" | "failed" => Some(false),
        _ => None,
    }
}

/// A connection, and the version that is spoken on it.
#[derive(Clone, Debug)]
pub struct Client {
    pub connection: Connection,
    pub version: &'static str,
    /// Its server tells callers apart, and it is one caller's.
    pub is_for_account: bool,
    wait: Duration,
    /// For its credentials, which no error may quote.
    rules: daemon_base::view::ServerRules,
}

/// A server that has said what it is.
pub struct Greeted {
    pub client: Client,
    pub description: Description,
    /// The status with which it rejected a Modern request.
    pub rejects_modern: Option<StatusCode>,
    /// It has declined `initialize`.
    pub rejects_legacy: bool,
    /// It declares an extension, perhaps only one that `description` leaves out.
    has_extensions: bool,
}

/// A request that the server has answered without a result.
pub struct Declined {
    status: StatusCode,
    /// That of a JSON-RPC error.
    code: Option<i64>,
    kind: ErrorKind,
    why: String,
}

impl Declined {
    /// Whether it is what a server answers to a greeting of an era that it does not speak.
    fn is_of_other_era(&self) -> bool {
        let is_error = self.status == StatusCode::OK && self.code.is_some();
        self.kind == ErrorKind::Protocol && (is_error || may_be_mismatch(self.status))
    }
}

impl From<Declined> for Error {
    fn from(declined: Declined) -> Self {
        Self::unsent(declined.kind, declined.why)
    }
}

/// Whether a server may mean by this status that it does not know the session, the era or the transport.
pub fn may_be_mismatch(status: StatusCode) -> bool {
    matches!(status.as_u16(), 400 | 404 | 405 | 406 | 410 | 422)
}

/// Whether this status for the POST of a request is reason to try HTTP+SSE. That transport does not say what a POST to its stream
/// is answered with, so any status is but the one of a response.
pub fn may_be_sse(status: StatusCode) -> bool {
    status != StatusCode::OK
}

/// Whether the status of a reply without a result tells of the server's own trouble.
pub fn is_outage(status: StatusCode) -> bool {
    status != StatusCode::OK && !rejects_post(status)
}

/// Whether the server says by this status that it has no capacity now. Its sessions outlast that.
pub fn is_busy(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
    )
}

/// What a reply of 429 or 503 without a response says, as the end of the error that takes its place.
pub fn throttling_advice(status: StatusCode, retry_after: Option<&str>, body: &[u8]) -> String {
    let pause = retry_after.filter(|_| is_busy(status));
    let pause = pause.map(|pause| format!(" (Retry-After: {pause:.40})"));
    pause.unwrap_or_default() + &proto::replies::busy_reason(status.as_u16(), body)
}

/// The status and the reason of a busy server. `quoted` takes the credentials out of its words.
pub(super) fn busy_detail(
    status: StatusCode,
    body: &[u8],
    quoted: impl FnOnce(&str) -> String,
) -> String {
    let said = Object::read(body).and_then(|response| response.child("error").text("message"));
    let reason = throttling_advice(status, None, said.as_ref().map_or(body, String::as_bytes));
    proto::printable::line(&format!("{status}{}", quoted(&reason))).into_owned()
}

/// Whether the status says that a POST is out of place at this URL. Any other more likely tells of the server's own trouble.
fn rejects_post(status: StatusCode) -> bool {
    matches!(status.as_u16(), 400 | 403..=406 | 415 | 422 | 501)
}

impl Client {
    pub fn new(connection: Connection, version: &'static str, server: &Server) -> Self {
        Self {
            rules: server.rules.clone(),
            connection,
            version,
            is_for_account: server.account().is_some(),
            wait: server.timeout,
        }
    }

    pub fn era(&self) -> Era {
        match MODERN.contains(&self.version) {
            true => Era::Modern,
            false => Era::Legacy,
        }
    }

    /// Whether the server can remember something of this client.
    pub fn has_state(&self) -> bool {
        self.connection.has_state()
    }

    /// Connects in whichever era the server speaks. A URL is asked `server/discover`, then `initialize`, then for the stream
    /// of HTTP+SSE. A command gets `initialize` first, since some end at anything else, and so does a server with which a
    /// session of `version` is wanted.
    pub async fn open(
        server: &Server,
        version: Option<&'static str>,
        capabilities: Capabilities,
        context: &Context,
    ) -> Result<Greeted, Error> {
        Self::open_unless(server, version, capabilities, context, |_| false).await
    }

    /// Works like [`Self::open`], but fails before `initialize` if an HTTP server rejects
    /// `server/discover` as Legacy servers do, and `is_enough` says so of that status.
    pub(super) async fn open_unless(
        server: &Server,
        version: Option<&'static str>,
        capabilities: Capabilities,
        context: &Context,
        is_enough: impl Fn(StatusCode) -> bool,
    ) -> Result<Greeted, Error> {
        let connection = Connection::open(server, context).await?;
        let legacy = version.unwrap_or(LEGACY[0]);
        let greet =
            |version| Self::new(connection.clone(), version, server).greet(&capabilities, context);
        let (mut modern, mut initializing) = (Box::pin(greet(MODERN[0])), Box::pin(greet(legacy)));
        let (discovered, initialized) = if connection.is_held() || version.is_some() {
            match initializing.await? {
                Ok(greeted) => return Ok(greeted),
                Err(declined) => (modern.await, Err(declined)),
            }
        } else {
            let late = async {
                sleep(DISCOVER_WAIT.min(server.timeout / 2)).await;
                (&mut initializing).await
            };
            let first = tokio::select! {
                biased;
                discovered = &mut modern => Either::Left(discovered),
                initialized = late => Either::Right(initialized),
            };
            match first {
                Either::Left(Ok(Ok(greeted))) | Either::Right(Ok(Ok(greeted))) => {
                    return Ok(greeted);
                }
                // Some servers hang up on what they do not know.
                Either::Left(Err(error))
                    if !error.kind.is_of_protocol() && error.kind != ErrorKind::Timeout =>
                {
                    return Err(error);
                }
                Either::Left(Ok(Err(declined)))
                    if declined.is_of_other_era() && is_enough(declined.status) =>
                {
                    return Err(declined.into());
                }
                Either::Left(discovered) => (discovered, initializing.await?),
                Either::Right(initialized) => match modern.await {
                    Ok(Ok(greeted)) => return Ok(greeted),
                    discovered => (discovered, initialized?),
                },
            }
        };
        let rejects_modern = match discovered {
            Ok(Ok(greeted)) => {
                return match initialized {
                    // A server of both eras that fails for a moment has not stopped offering sessions.
                    Err(failure)
                        if version.is_some()
                            && !connection.is_held()
                            && is_outage(failure.status) =>
                    {
                        Err(failure.into())
                    }
                    Ok(_) | Err(_) => Ok(Greeted {
                        rejects_legacy: true,
                        ..greeted
                    }),
                };
            }
            Ok(Err(declined)) => Some(declined.status),
            Err(_) => None,
        };
        let greeted = match initialized {
            Ok(greeted) => greeted,
            // A web framework may also answer with 200 and a page, which has no code of JSON-RPC.
            Err(failure)
                if connection.finds_transport()
                    && (may_be_sse(failure.status) || failure.code.is_none()) =>
            {
                let both = |error: Error| match (failure.kind, error.kind) {
                    (ErrorKind::Credentials | ErrorKind::OAuth, _) => failure.into(),
                    (_, kind) if kind.is_of_credentials() => error,
                    _ if !rejects_post(failure.status) => failure.into(),
                    _ => Error::unsent(error.kind, format!("{}; {}", failure.why, error.detail)),
                };
                let connection = Connection::open_sse(server, context).await.map_err(both)?;
                Self::new(connection, legacy, server)
                    .greet(&capabilities, context)
                    .await??
            }
            Err(failure) => return Err(failure.into()),
        };
        Ok(Greeted {
            rejects_modern,
            ..greeted
        })
    }

    /// Connects in this era alone. `None`: the server does not speak it. An error leaves that open.
    pub(super) async fn open_in(
        era: Era,
        server: &Server,
        context: &Context,
    ) -> Result<Option<Greeted>, Error> {
        let version = match era {
            Era::Legacy => LEGACY[0],
            Era::Modern => MODERN[0],
        };
        let client = Self::new(Connection::open(server, context).await?, version, server);
        match client.greet(&Capabilities::default(), context).await {
            Ok(Ok(greeted)) => Ok(Some(greeted)),
            Ok(Err(declined))
                if declined.kind.is_of_credentials()
                    || matches!(declined.status.as_u16(), 429 | 502..=504) =>
            {
                Err(declined.into())
            }
            // Some servers hang up on what they do not know.
            Err(error) if !error.kind.is_of_protocol() => Err(error),
            Ok(Err(_)) | Err(_) => Ok(None),
        }
    }

    async fn shake_hands(
        &mut self,
        capabilities: &Capabilities,
        context: &Context,
    ) -> Result<Result<Greeted, Declined>, Error> {
        let (method, params) = match self.era() {
            Era::Modern => ("server/discover", json!({})),
            Era::Legacy => (
                "initialize",
                json!({
                    "protocolVersion": self.version, "capabilities": capabilities.to_json(), "clientInfo": SOLE_CLIENT_INFO.get().cloned().unwrap_or_else(mcp::own_info),
                }),
            ),
        };
        let reply = match self.request(method, &params, context).await {
            // A server of HTTP+SSE may send a POST at its stream to a page for people.
            Err(error)
                if error.kind == ErrorKind::Redirect && self.connection.finds_transport() =>
            {
                Err(Declined {
                    code: None,
                    kind: error.kind,
                    status: StatusCode::FOUND,
                    why: error.detail,
                })
            }
            reply => reply?,
        };
        let result: Value = match reply {
            Ok(result) if result.len() > DESCRIPTION_BYTES_MAX => Value::Null,
            Ok(result) => serde_json::from_slice(&result).unwrap_or_default(),
            Err(declined) => return Ok(Err(declined)),
        };
        let supported = result["supportedVersions"].as_array();
        match (self.era(), result["protocolVersion"].as_str()) {
            (Era::Modern, _)
                if supported.is_some_and(|all| all.iter().any(|one| one == self.version)) => {}
            (Era::Legacy, Some(version)) => {
                self.version = mcp::session_version(Some(version));
                self.tell(
                    &mcp::notification("notifications/initialized", &json!({})),
                    context,
                )
                .await?;
            }
            (Era::Modern | Era::Legacy, _) => {
                let why = format!("{method}: the result names no version that is supported");
                return Ok(Err(Declined {
                    code: None,
                    kind: ErrorKind::Protocol,
                    status: StatusCode::OK,
                    why,
                }));
            }
        }
        Ok(Ok(Greeted {
            client: self.clone(),
            description: Description::of(&result),
            rejects_modern: None,
            rejects_legacy: false,
            has_extensions: result["capabilities"]["extensions"]
                .as_object()
                .is_some_and(|all| !all.is_empty())
                || mcp::events::are_declared(&result["capabilities"]),
        }))
    }

    /// Scans a message that the gateway has built or edited, and adds its headers.
    pub fn call(&self, message: &[u8], context: &Context) -> Result<Call, Error> {
        Ok(self.call_of(&Self::scan(message, context)?))
    }

    pub fn call_of(&self, message: &Envelope<'_>) -> Call {
        // A server may reject a header with a version that it does not know, before it has negotiated another.
        let negotiated = (message.method != "initialize").then_some(self.version);
        messages::call(message, negotiated, self.wait)
    }

    pub fn scan<'m>(message: &'m [u8], context: &Context) -> Result<Envelope<'m>, Error> {
        match scan::read(message, &context.bounds.scan(), Sender::Client) {
            Ok(Body::One(message)) => Ok(message),
            _ => Err(Error::unsent(
                ErrorKind::Protocol,
                "the message cannot be translated",
            )),
        }
    }

    pub async fn send(&self, call: Call, context: &Context) -> Result<Reply, Error> {
        self.connection
            .call_for(
                context.pool_user(),
                &context.upstreams,
                call,
                &context.bounds,
                &SentFlag::default(),
            )
            .await
    }

    /// Sends a notification or a response.
    pub async fn tell(&self, message: &[u8], context: &Context) -> Result<(), Error> {
        self.send(self.call(message, context)?, context)
            .await
            .map(drop)
    }

    /// Sends a request and returns its result as JSON text. No tool runs, so every error counts as `unsent`.
    pub async fn request(
        &self,
        method: &str,
        params: &Value,
        context: &Context,
    ) -> Result<Result<Vec<u8>, Declined>, Error> {
        self.request_json(method, &params.to_string(), context)
            .await
    }

    /// As [`Self::request`], with the parameters as JSON text.
    pub async fn request_json(
        &self,
        method: &str,
        params: &str,
        context: &Context,
    ) -> Result<Result<Vec<u8>, Declined>, Error> {
        // An integer, because some servers answer no other id.
        let id = clock::message_id();
        let mut request = format!(
            r#"{{"jsonrpc":"2.0","id":{id},"method":{},"params":{params}}}"#,
            json!(method)
        )
        .into_bytes();
        if self.era() == Era::Modern {
            request = bridge::modern_request(&request, Capabilities::default(), None);
        }
        let requested = timeout(self.wait, self.result(method, &request, context)).await;
        match requested.unwrap_or_else(|_| Err(Error::unsent(ErrorKind::Timeout, ""))) {
            Err(error) if error.kind == ErrorKind::Timeout => {
                // MCP: `initialize` must not be cancelled.
                if method != "initialize" {
                    self.cancel(id.to_string().as_bytes(), context);
                }
                let why = format!(
                    "{method}: no response in time (its `timeout` is {:?})",
                    self.wait
                );
                Err(Error::unsent(ErrorKind::Timeout, why))
            }
            Err(error) if error.kind == ErrorKind::OtherTransport => Ok(Err(Declined {
                status: StatusCode::METHOD_NOT_ALLOWED,
                code: None,
                kind: error.kind,
                why: error.detail,
            })),
            requested => requested.map_err(|error| Error::unsent(error.kind, error.detail)),
        }
    }

    /// Asks the server to cancel a task, and returns `false` if that had ended already. An error
    /// says why the task may still run.
    pub(crate) async fn cancel_task(&self, task: &str, context: &Context) -> Result<bool, Error> {
        let mut params = json!({ "taskId": task });
        if self.era() == Era::Modern {
            params["_meta"][mcp::META_VERSION] = self.version.into();
            params["_meta"][mcp::META_CAPABILITIES]["extensions"][mcp::TASKS_EXTENSION] = json!({});
        }
        let ask = async |method| {
            let request = mcp::request(&clock::message_id().to_string(), method, &params);
            self.result(method, &request, context).await
        };
        let answer = ask("tasks/cancel").await?;
        if let Some(was_running) = answer.as_deref().ok().and_then(was_cancelled) {
            return Ok(was_running);
        }
        // An acknowledgement promises nothing, and a server also declines to cancel a task that
        // has ended. Only the state tells.
        let mut pauses = TASK_END_PAUSES.into_iter();
        loop {
            if let Some(was_running) = was_cancelled(&ask("tasks/get").await?.unwrap_or_default()) {
                return Ok(was_running);
            }
            if let Err(declined) = answer {
                return Err(declined.into());
            }
            let unended = || Error::broken("its state does not say that it has ended");
            sleep(pauses.next().ok_or_else(unended)?).await;
        }
    }

    async fn result(
        &self,
        method: &str,
        request: &[u8],
        context: &Context,
    ) -> Result<Result<Vec<u8>, Declined>, Error> {
        let call = self.call(request, context)?;
        let id = call
            .expects
            .as_ref()
            .map(|expects| expects.id.clone())
            .unwrap_or_default();
        let reply = self.send(call, context).await?;
        let status = reply.status;
        let pause = retry_after(&reply.headers);
        let mut messages = Messages::of(reply, context.bounds.reply_bytes, context.budget());
        if is_busy(status) {
            let body = messages.response().await.ok().flatten().unwrap_or_default();
            return Ok(Err(self.busy(status, pause, &body)));
        }
        let mut response = messages.response_to(&id).await?.unwrap_or_default();
        if method == "tools/list"
            && let Some(repaired) = repair::message(&response, &context.bounds.scan())
        {
            tracing::warn!(
                target: LOG,
                tools = repaired.left_out,
                "tools are left out of a list: they cannot be read strictly"
            );
            response = repaired.bytes;
        }
        let response = Object::read(&response).unwrap_or_default();
        if let Some(result) = response.get("result").filter(|_| status.is_success()) {
            return Ok(Ok(result.to_vec()));
        }
        let error = response.child("error");
        let said = error.text("message").map(|said| self.quoted(&said));
        let (kind, why) = match (self.connection.rejection(status), said) {
            (Some(rejection), None) => (rejection.kind, rejection.detail),
            (Some(rejection), Some(said)) => {
                (rejection.kind, format!("{said:.200}; {}", rejection.detail))
            }
            (None, said) => {
                let said = said.as_deref().unwrap_or("no response");
                let kind = match status {
                    StatusCode::MISDIRECTED_REQUEST => ErrorKind::Misdirected,
                    _ => ErrorKind::Protocol,
                };
                (kind, format!("{said:.200} ({status})"))
            }
        };
        Ok(Err(Declined {
            status,
            code: error
                .get("code")
                .and_then(|code| serde_json::from_slice(code).ok()),
            kind,
            why: proto::printable::line(&format!("{method}: {why}")).into_owned(),
        }))
    }

    fn busy(&self, status: StatusCode, pause: Option<Duration>, body: &[u8]) -> Declined {
        Declined {
            status,
            code: None,
            kind: ErrorKind::busy(status, pause),
            why: busy_detail(status, body, |reason| self.quoted(reason)),
        }
    }

    /// A text of the server without the credentials that it was sent.
    fn quoted(&self, said: &str) -> String {
        let target = match &self.connection {
            Connection::Http(target, _) => Some(&**target),
            Connection::Sse(_) | Connection::Stdio(_) => None,
        };
        daemon_base::view::without_credentials(said, &self.rules.never_logged(), target)
    }

    /// Tells a server with a session over streamable HTTP that the request with this id has missed its deadline. Elsewhere the
    /// closed connection or the channel says that, and without a session the id could be another client's.
    pub fn cancel(&self, id: &[u8], context: &Context) {
        self.cancel_for("timeout", id, context);
    }

    /// The same for any reason.
    pub(crate) fn cancel_for(&self, reason: &'static str, id: &[u8], context: &Context) {
        if self.connection.session_id().is_none() {
            return;
        }
        let (client, context, notice) = (self.clone(), context.clone(), cancel(id, reason));
        spawn_local(async move {
            let _ = timeout(NOTICE_WAIT, client.tell(&notice, &context)).await;
        });
    }

    /// Calls `each` with every page of the server's tools.
    pub async fn list_tools(
        &self,
        context: &Context,
        mut each: impl FnMut(Vec<u8>),
    ) -> Result<(), Error> {
        let too_long = || {
            let why = format!("its list of tools has over {PAGES_MAX} pages or bounds.reply_bytes");
            Error::unsent(ErrorKind::Protocol, why)
        };
        let mut bytes = 0;
        let end = follow(async |params| {
            if bytes > context.bounds.reply_bytes {
                return Err(PageFailure::Failed(too_long()));
            }
            let page = self.request("tools/list", &params, context).await?;
            let page = page.map_err(|declined| PageFailure::Declined(Error::from(declined)))?;
            let cursor = Object::read(&page).and_then(|page| page.text("nextCursor"));
            bytes += page.len();
            each(page);
            Ok(cursor)
        });
        (end.await? == ListEnd::Whole)
            .then_some(())
            .ok_or_else(too_long)
    }

    /// After a request was rejected: whether the server rejects harmless ones alike, because it has lost the session or speaks
    /// another era now. The status alone does not say that: it may come from a tool that has run. Nor does `ping` alone, which
    /// a server may lack.
    pub async fn is_lost(&self, rejection: &Reply, context: &Context) -> bool {
        // The replica that has rejected it is asked, since the session's own may return meanwhile.
        let asking = Self {
            connection: self.connection.diverted_to(rejection.body.address()),
            ..self.clone()
        };
        let status = rejection.status;
        let is_lost = asking.rejects_all_with(status, context).await;
        self.connection.note_rejection(status, is_lost);
        is_lost
    }

    async fn rejects_all_with(&self, status: StatusCode, context: &Context) -> bool {
        let methods: &[&str] = match self.era() {
            Era::Legacy => &["ping", "tools/list"],
            Era::Modern => &["server/discover"],
        };
        for method in methods {
            let declined = match self.request(method, &json!({}), context).await {
                Ok(Err(declined)) if declined.status == status => declined,
                _ => return false,
            };
            match (self.era(), declined.code) {
                (Era::Modern, _) | (Era::Legacy, Some(-32022)) => return true,
                // The server has looked for the method, so it knows the session.
                (Era::Legacy, Some(-32601)) => return false,
                (Era::Legacy, _) if self.connection.session_id().is_none() => return false,
                (Era::Legacy, _) => {}
            }
        }
        true
    }

    /// Whether a server runs no Modern request at all. It may reject each method in its own way, so
    /// a list is asked for, which has no effect.
    pub async fn rejects_modern_era(
        server: &Server,
        connection: &Connection,
        context: &Context,
    ) -> bool {
        let client = Self::new(connection.clone(), MODERN[0], server);
        let listed = client.request("tools/list", &json!({}), context).await;
        matches!(listed, Ok(Err(declined)) if declined.is_of_other_era())
    }

    /// Whether a Legacy server declines harmless requests, in whatever way. A server that is slow or busy does not.
    pub async fn is_broken(&self, context: &Context) -> bool {
        for method in ["ping", "tools/list"] {
            match self.request(method, &json!({}), context).await {
                Ok(Err(declined)) if !is_busy(declined.status) && declined.code != Some(-32601) => {
                }
                _ => return false,
            }
        }
        true
    }

    /// Whether the server leaves a harmless request unanswered for so long. An error is an answer.
    pub async fn stays_silent(&self, wait: Duration, context: &Context) -> bool {
        let method = match self.era() {
            Era::Legacy => "ping",
            Era::Modern => "server/discover",
        };
        let patient = Self {
            wait,
            ..self.clone()
        };
        let asked = patient.request(method, &json!({}), context).await;
        asked.is_err_and(|error| error.kind == ErrorKind::Timeout)
    }

    /// Ends the session, at the server too.
    pub async fn close(&self, context: &Context) {
        self.try_close(context).await;
    }

    /// Returns `false` if the server was down or busy, and so may still have the session.
    pub async fn try_close(&self, context: &Context) -> bool {
        let headers = messages::headers(Some(self.version));
        let closing = self
            .connection
            .close(&context.upstreams, headers, &context.bounds);
        match timeout(self.wait.min(NOTICE_WAIT), closing).await {
            Ok(Ok(reply)) => !is_busy(reply.status) && !super::http::is_unavailable(reply.status),
            Ok(Err(error)) => error.kind.is_of_credentials(),
            Err(_) => false,
        }
    }
}
