//! Stage 6: the reply goes to the client through the reader of replies, as JSON (`body::json`) or as events (`stream`). This file
//! decides what the head says, and when it is sent.

use super::{
    body::{Passing, Recipient, ResponseBody, event_stream, respond},
    inspect, late,
    stream::{self, Framing},
};
use crate::{
    gateway::{
        exchange::{Exchange, ExchangeKind},
        request::{
            error::{self, LocalReply, Rejection},
            headers,
            life::Ending,
            unconnected,
        },
    },
    servers::upstream::{
        self, Body, ErrorKind,
        client::{is_busy, may_be_mismatch},
        decode::Decoder,
        http::credentials,
        messages::is_media,
    },
};
use bytes::Bytes;
use daemon_base::{heap::rarely, net::http_io::Response};
use http::StatusCode;
use proto::{
    http1::{FieldName, Fields},
    mcp::{self, Era},
    replies::Buffering,
};
use std::{future::poll_fn, task::Poll};

const LOG: &str = "daemon::gateway::relay";

pub async fn relay(reply: upstream::Reply, mut exchange: Exchange) -> Response<ResponseBody> {
    let Response {
        status,
        headers: theirs,
        body,
    } = reply;
    exchange.recorder.status(status.as_u16(), status.as_u16());
    let refuses_credentials = match status {
        StatusCode::UNAUTHORIZED | StatusCode::PROXY_AUTHENTICATION_REQUIRED => true,
        // With a message and without a challenge it is about the call, not about who sends it.
        StatusCode::FORBIDDEN => {
            theirs.contains(FieldName::WwwAuthenticate) || !is_media(&theirs, "application/json")
        }
        _ => false,
    };
    // A body that passes as it comes settles once it has shown that it answers this request.
    if refuses_credentials
        || body.is_assembled()
        || body.is_end()
        || theirs.contains(FieldName::ContentEncoding)
    {
        exchange.settle_by_status();
    }
    if refuses_credentials && exchange.decision.tenancy().hides_credential_errors {
        let server = exchange.decision.caller.upstream.as_ref();
        let row = match server.map(|(server, _)| credentials::kind(server)) {
            Some(ErrorKind::OAuth) => error::OAUTH,
            _ => error::CREDENTIALS,
        };
        return reject(exchange, row);
    }
    if matches!(exchange.decision.kind, ExchangeKind::Other)
        && status.is_success()
        && !body.is_end()
    {
        // Nobody waits for a body here, and it may be a surplus reply to another request.
        // Left unread, it takes its connection with it.
        drop(body);
        exchange.recorder.status(202, status.as_u16());
        exchange.finish();
        return response(
            StatusCode::ACCEPTED,
            Fields::default(),
            ResponseBody::Full(None),
        );
    }
    let events = is_media(&theirs, "text/event-stream");
    let mut buffering = exchange.awaited().buffering();
    let decoder = match Decoder::of(&theirs) {
        Ok(decoder) => decoder,
        Err(_)
            if buffering == Buffering::UntilId
                && !events
                && !(status.is_success() && exchange.recorder.holds()) =>
        {
            None
        }
        Err(encoding) => {
            let detail = format!("reply in an encoding that was not requested: {encoding}");
            return refuse(exchange, &detail);
        }
    };
    let is_stream = events && status.is_success();
    let mut head = headers::down(&theirs, is_stream);
    if let Some(id) = &exchange.progress.session_id {
        head.insert(FieldName::McpSessionId, id);
    }
    if is_stream {
        head.insert(FieldName::XAccelBuffering, "no");
        head.insert(FieldName::CacheControl, "no-cache");
        if body.is_assembled() && late::may_become_json(&exchange) {
            return rarely(|| late::respond(head, body, exchange)).await;
        }
        return response(
            status,
            head,
            self::events(body, Framing::Events(decoder), exchange),
        );
    }
    if status.is_success() && has_guarded_events(&exchange) {
        if decoder.is_some() {
            return refuse(exchange, "events in an encoding that was not requested");
        }
        return event_stream(self::events(body, Framing::Json, exchange));
    }
    if decoder.is_some() {
        // The bound on what is held also bounds what a small body may decode to.
        buffering = Buffering::Whole;
        head.remove(FieldName::ContentEncoding);
    }
    if buffering == Buffering::Whole && is_busy(status) && exchange.decision.id.is_some() {
        head.insert(FieldName::ContentType, "application/json");
    }
    let mut status = status;
    if !status.is_success() {
        status = failure_for_client(status, &mut head, &mut exchange);
    }
    if body.is_end() && !exchange.decision.path.is_translated {
        // HTTP would not read a body that was announced to be empty.
        exchange.finish();
        return response(status, head, ResponseBody::full(Bytes::new()));
    }

    // What came together with the head is checked before anything is sent, so that an error can take its place.
    let is_encoded = decoder.is_some();
    let mut passing = Passing::new(body, decoder, buffering, exchange);
    let mut first = match poll_fn(|cx| Poll::Ready(passing.poll(cx))).await {
        Poll::Ready(first) => first,
        Poll::Pending if buffering == Buffering::UntilId && !may_be_too_long(&passing) => {
            return response(status, head, passing.into_body(None));
        }
        Poll::Pending => match poll_fn(|cx| passing.poll_watched(cx)).await {
            Ok(first) => first,
            Err(ending) => return passing.exchange.interrupted(ending),
        },
    };
    // The response may turn out to be a question, which only an event stream can bring the client.
    while !passing.has_begun
        && matches!(first, Some(Ok(_)))
        && passing.exchange.resources.rounds().is_some()
    {
        if !is_encoded {
            return event_stream(self::events(passing.body, Framing::Json, passing.exchange));
        }
        first = match poll_fn(|cx| passing.poll_watched(cx)).await {
            Ok(next) => next,
            Err(ending) => return passing.exchange.interrupted(ending),
        };
    }
    match first.transpose() {
        Ok(Some(first)) if !passing.body.is_end() => {
            response(status, head, passing.into_body(Some(first)))
        }
        Ok(whole) => {
            let mut exchange = passing.exchange;
            if let Some(round) = inspect::next_round(&mut exchange) {
                return event_stream(self::events(round, Framing::Events(None), exchange));
            }
            let mut body = ResponseBody::Full(whole);
            if !body.is_short() {
                body = Recipient::of(&mut exchange).deliver(body);
            }
            exchange.finish();
            response(status, head, body)
        }
        Err(_)
            if buffering == Buffering::Whole
                && passing.exchange.recorder.upstream_status() >= 400 =>
        {
            // The status is what matters; the body with it may be anything.
            let mut exchange = passing.exchange;
            exchange.recorder.failed(error::REPLY.label, "complete");
            head.insert(FieldName::ContentType, "application/json");
            let error = mcp::error(
                exchange.decision.id.as_deref(),
                -32603,
                error::REPLY.message,
                None,
            );
            exchange.recorder.sent(error.len());
            exchange.finish();
            response(status, head, ResponseBody::full(error))
        }
        Err(detail) => refuse(passing.exchange, &detail),
    }
}

impl Exchange {
    /// Ends with the gateway's own reply. A session outlasts a restart of its server, but clients give up its stream after two
    /// errors. So while the server cannot be reached, that stream is opened and ended at once, and they keep coming back.
    #[cold]
    pub fn respond_locally(self, reply: LocalReply) -> Response<ResponseBody> {
        let is_retried = self.decision.is_own_stream()
            && !self.decision.caller.is_member
            && reply.label == "upstream_connect";
        let reply = self.reject(reply);
        match is_retried {
            true => event_stream(ResponseBody::full(Bytes::from_static(b"retry: 1000\n\n"))),
            false => respond(reply),
        }
    }

    /// Ends a call before the head of its reply has gone to the client, which gets an error.
    #[cold]
    pub fn interrupted(mut self, ending: Ending) -> Response<ResponseBody> {
        self.end(ending);
        if let Ending::Cut(cause) = ending {
            let reply = self.cut_reply(cause);
            respond(self.reject(reply))
        } else if ending == Ending::Deadline {
            reject(self, error::TIMEOUT)
        } else if self.decision.left.get() {
            respond(error::CLIENT_LEFT.reply(None))
        } else {
            // A stream without a response is the reply to a request that was cancelled.
            let upstream = self.recorder.upstream_status();
            self.recorder.status(StatusCode::OK.as_u16(), upstream);
            event_stream(ResponseBody::Full(None))
        }
    }
}

/// Whether rules may have to wait for something before polled events pass. Only a stream can do
/// that, so such events take the same way as pushed ones.
#[inline]
fn has_guarded_events(exchange: &Exchange) -> bool {
    let progress = &exchange.progress;
    (progress.rules.as_ref()).is_some_and(|rules| rules.response.delivers_events())
        && (progress.policy.as_ref()).is_some_and(|policy| policy.uses.any)
}

/// Whether the reply is refused should its id come last. Its head then waits for the id, so that an error can take its place.
fn may_be_too_long(passing: &Passing) -> bool {
    let bytes_max = passing.exchange.decision.bounds.reply_bytes as u64;
    passing
        .body
        .remaining()
        .is_some_and(|rest| rest > bytes_max)
}

fn events(body: Body, framing: Framing, mut exchange: Exchange) -> ResponseBody {
    exchange.begin_reply();
    let worker = exchange.decision.worker.clone();
    Recipient::of(&mut exchange).deliver(ResponseBody::relayed(worker, None, |out| {
        stream::run(body, framing, exchange, out)
    }))
}

/// The status that the client gets for a failure. On a connection that is not its own, a Legacy client would take some
/// statuses for the end of its session. For the charges they count all the same.
#[cold]
fn failure_for_client(
    status: StatusCode,
    head: &mut Fields,
    exchange: &mut Exchange,
) -> StatusCode {
    let decision = &exchange.decision;
    if decision.path.is_translated {
        head.insert(FieldName::ContentType, "application/json");
    }
    let is_foreign = decision.era == Era::Legacy
        && decision.path.client.is_none()
        && decision.path.reaches_server;
    let is_request = matches!(
        decision.kind,
        ExchangeKind::Request | ExchangeKind::List { .. }
    );
    if !(is_foreign && is_request && may_be_mismatch(status)) {
        return status;
    }
    exchange
        .recorder
        .status(StatusCode::OK.as_u16(), status.as_u16());
    StatusCode::OK
}

#[cold]
fn reject(exchange: Exchange, row: Rejection) -> Response<ResponseBody> {
    let reply = row.reply(exchange.decision.id.as_deref());
    let reply = unconnected::blame(&exchange.decision.caller, reply);
    respond(exchange.reject(reply))
}

/// The server's reply cannot be checked: it is not passed on.
#[cold]
fn refuse(mut exchange: Exchange, detail: &str) -> Response<ResponseBody> {
    let (request, server) = (
        exchange.recorder.request(),
        &exchange.decision.caller.server,
    );
    tracing::warn!(target: LOG, %request, %server, detail, "a server's reply was refused");
    exchange.recorder.explain(error::REPLY.label, detail);
    let Some(withheld) = exchange.withheld(detail) else {
        return reject(exchange, error::REPLY);
    };
    let reply = LocalReply {
        status: StatusCode::OK,
        body: withheld.into(),
        ..error::REPLY.reply(None)
    };
    respond(exchange.reject(reply))
}

fn response(status: StatusCode, headers: Fields, body: ResponseBody) -> Response<ResponseBody> {
    Response {
        status,
        headers,
        body,
    }
}
