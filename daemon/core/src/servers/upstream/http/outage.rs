//! Keeps tool calls from a server that is down behind an ingress.
//!
//! A 502 does not say whether the tool has run, so its call stays charged. During an outage, an
//! agent's retries would therefore use up its limit. So after each sign of an outage, the next call
//! waits for a test: harmless requests in the same session and with the same credentials. If those
//! fail alike, the call is not sent and costs nothing. If one passes, the error was that of one
//! tool or of one moment, and calls go on.

use super::{Sending, SessionId, replicas::is_unavailable, request, session_hash};
use crate::servers::upstream::{
    Call, Connection, Context, Error, ErrorKind, Reply, SentFlag, Upstreams,
    client::{Client, busy_detail},
    messages::{self, Messages},
};
use bytes::Bytes;
use daemon_base::{
    bounds::Bounds,
    budget::UNCOUNTED_BYTES,
    clock,
    net::{fetch::retry_after, http_client::PoolUser},
    view::{HttpTarget, OutageTest, without_credentials},
};
use http::{Method, StatusCode};
use proto::{
    http1::FieldName,
    mcp::{self, Capabilities, MODERN, bridge},
};
use serde_json::json;
use std::time::Duration;
use tokio::time::timeout;

/// The rest of a test's reply is read for so long, so that the call can use its connection.
const BODY_WAIT: Duration = Duration::from_millis(100);

/// The test for a server of HTTP+SSE, where the response to a request would come on the session's
/// stream. A server ignores the cancellation of a request that it does not know.
pub(super) const HARMLESS_NOTICE: Bytes = Bytes::from_static(
    br#"{"jsonrpc":"2.0","method":"notifications/cancelled","params":{"requestId":"tollgate-test"}}"#,
);

pub(super) fn key(session: &SessionId) -> Option<u64> {
    session.get().map(|session| session_hash(session))
}

/// Whether an ingress says that its server is down. One for TCP accepts the connection, and closes
/// it.
#[inline]
pub(super) fn is_sign(outcome: &Result<Reply, Error>) -> bool {
    match outcome {
        Ok(reply) => is_unavailable(reply.status),
        Err(error) => error.kind == ErrorKind::Protocol && !error.unsent,
    }
}

#[inline]
pub(super) fn note(target: &HttpTarget, session: &SessionId, outcome: &Result<Reply, Error>) {
    if is_sign(outcome) {
        target.observed.outage_signs.note(key(session));
    }
}

/// Runs the test that a tool call of the bridge must wait for, if there is one.
pub async fn test_before(call: &Call, client: &Client, context: &Context) -> Result<(), Error> {
    let Connection::Http(target, session) = &client.connection else {
        return Ok(());
    };
    let Some(test) = target.observed.outage_signs.needed_test(|| key(session)) else {
        return Ok(());
    };
    let doubted = DoubtedCall {
        call,
        version: Some(client.version),
        user: context.pool_user(),
        upstreams: &context.upstreams,
        target,
        session,
        bounds: &context.bounds,
    };
    Box::pin(doubted.test(test)).await
}

/// A call that waits for a test of its server.
pub(super) struct DoubtedCall<'a> {
    pub call: &'a Call,
    /// The version of MCP in which the server gets it.
    pub version: Option<&'a str>,
    pub user: PoolUser,
    pub upstreams: &'a Upstreams,
    pub target: &'a HttpTarget,
    pub session: &'a SessionId,
    pub bounds: &'a Bounds,
}

impl DoubtedCall<'_> {
    /// Fails if the call must not be sent. A server that leaves the test unanswered gets the call
    /// with half of its time left.
    pub(super) async fn test(&self, test: OutageTest) -> Result<(), Error> {
        let is_modern = self
            .version
            .is_some_and(|version| MODERN.contains(&version));
        let greeting = if is_modern { "server/discover" } else { "ping" };
        let testing = async {
            // A server may fail at any method that it does not know, but it knows the second.
            if self.ask(greeting, is_modern).await.is_err() {
                self.ask("tools/list", is_modern).await?;
            }
            Ok::<(), Error>(())
        };
        let tested = timeout(self.call.timeout / 2, testing).await;
        tested.unwrap_or(Ok(()))?;
        let signs = &self.target.observed.outage_signs;
        signs.note_passed(test, key(self.session));
        Ok(())
    }

    async fn ask(&self, method: &str, is_modern: bool) -> Result<(), Error> {
        let mut headers = messages::headers(self.version);
        let mut body = mcp::request(&clock::message_id().to_string(), method, &json!({}));
        if is_modern {
            headers.insert(FieldName::McpMethod, method);
            body = bridge::modern_request(&body, Capabilities::default(), None);
        }
        let head = request(Method::POST, headers, self.target);
        let deadline = self.call.deadline;
        let mut sending = Sending::new(self.upstreams, self.target, head, deadline, self.bounds);
        sending.pool_request.user = self.user;
        sending.join(self.session);
        let outcome = sending.send(None, body.into(), &SentFlag::default()).await;
        judge(outcome, self.target).await
    }
}

/// Fails, with the error for the call that is held back, if the outcome of a test shows an outage.
pub(super) async fn judge(outcome: Result<Reply, Error>, target: &HttpTarget) -> Result<(), Error> {
    let is_down = is_sign(&outcome);
    let reply = match outcome {
        Ok(reply) => reply,
        Err(error) if is_down => {
            let kind = ErrorKind::busy(StatusCode::BAD_GATEWAY, None);
            let detail = format!("nothing ({}); this call was not sent", error.detail);
            return Err(Error::unsent(kind, detail));
        }
        Err(error) if error.kind == ErrorKind::Connect => return Err(error),
        // The call will meet the same error, and report it in the usual way.
        Err(_) => return Ok(()),
    };
    let status = reply.status;
    let kind = ErrorKind::busy(status, retry_after(&reply.headers));
    let mut messages = Messages::of(reply, UNCOUNTED_BYTES, None);
    let body = timeout(BODY_WAIT, messages.response()).await;
    if !is_down {
        return Ok(());
    }
    let body = body.ok().and_then(Result::ok).flatten().unwrap_or_default();
    let secrets = target.rules.as_ref().map(|rules| rules.never_logged());
    let quoted =
        |words: &str| without_credentials(words, &secrets.unwrap_or_default(), Some(target));
    let answer = busy_detail(status, &body, quoted);
    Err(Error::unsent(
        kind,
        format!("{answer}; this call was not sent"),
    ))
}
