//! Servers over HTTP+SSE (2024-11-05). A session is one event stream, which carries all messages of the server. Its first
//! event names the URL that messages are sent to.

use super::{
    Context, Error, ErrorKind, Reply,
    client::{busy_detail, is_busy},
    duplex::{
        CANCEL_GRACE, Channel, Outgoing, Router,
        message::{self, RequestKey},
    },
    http::{self, Endpoint, SessionId, credentials, redirect},
    messages::{self, Messages},
};
use ::http::StatusCode;
use bytes::Bytes;
use daemon_base::{
    clock,
    net::{fetch::retry_after, http_client::ADDRESS_PATIENCE},
    tasks::spawn_local,
    turns::ReadPace,
    view::{HttpTarget, Server, without_credentials},
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use proto::scan::Object;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    task::AbortHandle,
    time::{sleep, sleep_until, timeout},
};

const LOG: &str = "daemon::upstream::sse";

/// Most notifications and answers whose POST is under way. Requests have room of their own, so that an answer never waits
/// behind the request that waits for it.
const NOTICES_MAX: usize = 16;
/// For how long messages wait behind `notifications/initialized`, before which servers take no request. Some servers ask
/// their client something before they acknowledge it.
const HANDSHAKE_WAIT: Duration = Duration::from_secs(1);
/// How long the POSTs under way may still take once the server has said that it does not know their session.
const LOST_WAIT: Duration = Duration::from_secs(1);

/// Dropping it closes the stream, which ends the session.
pub struct SseSession {
    pub channel: Channel,
    task: AbortHandle,
}

impl std::fmt::Debug for SseSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SseSession")
    }
}

impl SseSession {
    /// The server's timeout holds only for one that is known to speak HTTP+SSE. Any other may keep
    /// a stream open that never has an event.
    pub async fn open(
        target: &Arc<HttpTarget>,
        server: &Server,
        context: &Context,
    ) -> Result<Self, Error> {
        let patience = match target.is_sse() {
            true => server.timeout,
            false => ADDRESS_PATIENCE.min(context.bounds.connect_timeout),
        };
        let secrets = server.rules.never_logged();
        let opened = timeout(patience, begin(target, &secrets, context)).await;
        let opened = opened.unwrap_or_else(|_| Err(Error::broken(NO_ENDPOINT)));
        let (endpoint, events) = opened.map_err(|error| Error::unsent(error.kind, error.detail))?;
        let target = target.clone();
        let (channel, lines) = Channel::new(Arc::default(), &context.bounds);
        let (router, timer, context) =
            (channel.router.clone(), channel.keep_time(), context.clone());
        let task = spawn_local(async move {
            let writer = Writer {
                target: &target,
                secrets: &secrets,
                endpoint,
                router: &router,
                context: &context,
            };
            let ended = tokio::select! {
                ended = read(events, &router, &context) => ended,
                ended = writer.write(lines) => ended,
                () = timer => Ok(()),
            };
            router.close(&ended.map_or_else(|error| error.detail, |()| "its stream ended".into()));
        });
        let task = task.abort_handle();
        Ok(Self { channel, task })
    }

    pub fn end(&self) {
        self.task.abort();
        self.channel
            .router
            .close_as(ErrorKind::SessionEnded, "the session was ended");
    }
}

impl Drop for SseSession {
    fn drop(&mut self) {
        self.end();
    }
}

const UNKNOWN_SESSION: &str = "it does not know its session";
const NO_ENDPOINT: &str = "it sent no `endpoint` event of HTTP+SSE";

/// Opens the stream, and reads it up to the event that says where messages go.
async fn begin(
    target: &HttpTarget,
    secrets: &[Box<str>],
    context: &Context,
) -> Result<(Endpoint, Messages), Error> {
    let (client, headers) = (&context.upstreams, messages::headers(None));
    let reply = http::stream(client, target, &SessionId::new(), headers, &context.bounds).await?;
    match reply.status {
        status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
            return Err(credentials::rejection(target, status));
        }
        status if is_busy(status) => return Err(busy(reply, target, secrets, context).await),
        status if !status.is_success() => {
            let why = format!("{NO_ENDPOINT} ({status}): check its `url` and its `transport`");
            return Err(Error::unsent(ErrorKind::StreamRejected, why));
        }
        _ => {}
    }
    let cookies = http::cookies_of(target, reply.body.address(), &reply.headers);
    let mut events = Messages::of(reply, context.bounds.reply_bytes, context.budget());
    let reference = events
        .next_named("endpoint")
        .await?
        .ok_or_else(|| Error::broken(NO_ENDPOINT))?;
    let path = redirect::resolve(target, &String::from_utf8_lossy(&reference)).ok_or_else(|| {
        Error::broken("its `endpoint` event names another origin: its `url` must have the same scheme, host and port")
    })?;
    Ok((Endpoint { path, cookies }, events))
}

async fn busy(reply: Reply, target: &HttpTarget, secrets: &[Box<str>], context: &Context) -> Error {
    let (status, pause) = (reply.status, retry_after(&reply.headers));
    let mut messages = Messages::of(reply, context.bounds.reply_bytes, context.budget());
    let body = timeout(ADDRESS_PATIENCE, messages.response()).await;
    let body = body.ok().and_then(Result::ok).flatten().unwrap_or_default();
    let quoted = |reason: &str| without_credentials(reason, secrets, Some(target));
    Error {
        kind: ErrorKind::busy(status, pause),
        // Only a 429 says for certain that nothing has run.
        unsent: status == StatusCode::TOO_MANY_REQUESTS,
        detail: busy_detail(status, &body, quoted),
    }
}

async fn read(mut events: Messages, router: &Router, context: &Context) -> Result<(), Error> {
    let mut pace = ReadPace::default();
    while let Some(message) = events.next().await? {
        pace.count(message.len()).await;
        if let Err(reason) = message::receive(router, message.into(), &context.bounds.scan()).await
        {
            tracing::debug!(target: LOG, reason, "skipped an event that is no message");
        }
        router.memory.room().await;
    }
    Ok(())
}

/// Sends messages side by side: some servers acknowledge a request only when they have answered it.
struct Writer<'a> {
    target: &'a HttpTarget,
    secrets: &'a [Box<str>],
    endpoint: Endpoint,
    router: &'a Router,
    context: &'a Context,
}

impl Writer<'_> {
    /// An error ends the session.
    async fn write(&self, mut lines: mpsc::Receiver<Arc<Outgoing>>) -> Result<(), Error> {
        let (mut requests, mut notices) = (FuturesUnordered::new(), FuturesUnordered::new());
        // The router admits half as many; the rest is for requests that have just ended.
        let requests_max = 2 * self.context.bounds.calls_server;
        let mut handshake: Option<tokio::time::Instant> = None;
        let failure = loop {
            let has_room =
                handshake.is_none() && requests.len() < requests_max && notices.len() < NOTICES_MAX;
            tokio::select! {
                Some(posted) = requests.next() => if let Err(failure) = posted {
                    break failure;
                },
                Some(posted) = notices.next() => {
                    if let Err(failure) = posted {
                        break failure;
                    }
                    handshake.take_if(|_| notices.is_empty());
                }
                () = sleep_until(handshake.unwrap_or_else(clock::tokio_instant)), if handshake.is_some() => handshake = None,
                line = lines.recv(), if has_room => {
                    let Some(line) = line else {
                        return Ok(());
                    };
                    let Some(body) = line.begin() else {
                        continue;
                    };
                    let (id, method) = heading(&body);
                    if method.as_deref() == Some("notifications/initialized") {
                        handshake = Some((clock::instant() + HANDSHAKE_WAIT).into());
                    }
                    match id.filter(|_| method.is_some()) {
                        Some(id) => requests.push(self.request(line, body, id)),
                        None => notices.push(self.post(line, body, None)),
                    }
                }
            }
        };
        if failure.kind == ErrorKind::SessionGone {
            // Only its own 404 shows that a request was rejected, so the others get time for
            // theirs.
            let _ = timeout(LOST_WAIT, requests.count()).await;
            lines.close();
            while let Some(body) = lines.try_recv().ok().map(|line| line.begin()) {
                if let Some((Some(id), Some(_))) = body.as_deref().map(heading) {
                    self.router
                        .fail(&id, Error::unsent(failure.kind, UNKNOWN_SESSION));
                }
            }
        }
        Err(failure)
    }

    /// The POST is given up some time after its request has ended.
    async fn request(&self, line: Arc<Outgoing>, body: Bytes, id: RequestKey) -> Result<(), Error> {
        let has_ended = async {
            sleep(CANCEL_GRACE).await;
            while self.router.waits_for(&id) {
                sleep(CANCEL_GRACE).await;
            }
        };
        tokio::select! {
            posted = self.post(line, body, Some(&id)) => posted,
            () = has_ended => Ok(()),
        }
    }

    async fn post(
        &self,
        line: Arc<Outgoing>,
        body: Bytes,
        request: Option<&RequestKey>,
    ) -> Result<(), Error> {
        let (client, bounds) = (&self.context.upstreams, &self.context.bounds);
        let deadline = request.map(|_| clock::instant() + bounds.call_life);
        let why =
            match http::post(client, self.target, &self.endpoint, body, deadline, bounds).await {
                Ok(reply) if reply.status.is_success() => return Ok(()),
                Ok(reply) if matches!(reply.status, StatusCode::NOT_FOUND | StatusCode::GONE) => {
                    // The session ends first, so that the next request is routed to a new one.
                    self.router.shut(UNKNOWN_SESSION);
                    let lost = || Error::session_rejected(UNKNOWN_SESSION);
                    if let Some(id) = request {
                        self.router.fail(id, lost());
                    }
                    return Err(lost());
                }
                Ok(reply) if reply.status == StatusCode::UNAUTHORIZED => {
                    credentials::rejection(self.target, reply.status)
                }
                Ok(reply) if is_busy(reply.status) => {
                    busy(reply, self.target, self.secrets, self.context).await
                }
                Ok(reply) => Error::broken(format!("it answered the POST with {}", reply.status)),
                Err(error)
                    if error.unsent
                        && !matches!(error.kind, ErrorKind::Redirect | ErrorKind::Busy { .. })
                        && !error.kind.is_of_credentials() =>
                {
                    line.not_written();
                    return Err(error);
                }
                Err(error) => error,
            };
        match request {
            Some(id) => self.router.fail(id, why),
            None => {
                tracing::info!(target: LOG, server = %self.target.server, detail = why.detail, "a message was not taken")
            }
        }
        Ok(())
    }
}

/// The id and the method of a message.
fn heading(message: &[u8]) -> (Option<RequestKey>, Option<String>) {
    let message = Object::read(message).unwrap_or_default();
    (
        message.get("id").and_then(RequestKey::read),
        message.text("method"),
    )
}
