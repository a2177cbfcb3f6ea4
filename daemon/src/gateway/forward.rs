//! Stage 5: an [`Admitted`] message goes to its server; nothing else can.

use super::{
    decide::Admitted,
    error::{self, Failure, LocalReply},
    exchange::{Exchange, Outgoing, Terms, unless_abandoned},
    initialize::initialize,
    record::Recorder,
    route::{OwnMessage, Target},
    state::Worker,
    unconnected,
};
use crate::{
    bounds::Bounds,
    metrics::Stage,
    sessions::{Access, Link, Owner, Way},
    upstream::{
        Body, Connection, ErrorKind, Reply,
        client::{Client, may_be_mismatch, may_be_sse},
        duplex, messages,
    },
};
use http::StatusCode;
use proto::{
    limit::Outcome,
    mcp::{self, Era},
    replies::outcome_of_status,
};
use std::{future::poll_fn, mem::take, pin::pin, sync::Arc};

/// How an exchange goes on.
pub enum Forwarded {
    Reply(Reply),
    Local(LocalReply),
    /// Nothing was executed, and the message has another route now.
    Again,
}

/// Sends the message and waits for the beginning of the reply.
pub async fn forward(
    worker: &Worker,
    admitted: Admitted,
    recorder: Box<Recorder>,
) -> (Forwarded, Exchange) {
    let mut exchange = admitted.begin(recorder);
    let began_ns = exchange.recorder.read_ns();
    exchange.recorder.forwarding();
    let bounds = worker.shared.bounds();
    let (left, after) = (exchange.terms.left.clone(), exchange.terms.after_client());
    let (mut cut, caller) = (take(&mut exchange.terms.cut), exchange.terms.caller.clone());
    let sent = {
        let mut sending = pin!(send(worker, &mut exchange, &bounds));
        let sending = poll_fn(|cx| cut.unless_cut(cx, &worker.shared, &caller, sending.as_mut()));
        unless_abandoned(&left, after, pin!(sending)).await
    };
    exchange.terms.cut = cut;
    let took_ns = exchange.recorder.replied().saturating_sub(began_ns);
    worker.shared.metrics.stage(Stage::Forward, took_ns);
    let forwarded = match sent {
        Some(Some(Ok(reply))) => Forwarded::Reply(reply),
        Some(Some(Err(failure))) => settle(failure, &mut exchange),
        Some(None) => Forwarded::Local(exchange.cut()),
        None => Forwarded::Local(error::CLIENT_LEFT.reply(None)),
    };
    (forwarded, exchange)
}

fn settle(failure: Failure, exchange: &mut Exchange) -> Forwarded {
    let id = exchange.terms.id.clone();
    let (outcome, forwarded) = match failure {
        Failure::Mismatch => (Outcome::Rejected, Forwarded::Again),
        Failure::Local(reply) => (Outcome::Unsent, Forwarded::Local(*reply)),
        Failure::Server(error) if error.unsent && error.kind == ErrorKind::SessionGone => {
            (Outcome::Unsent, Forwarded::Again)
        }
        Failure::Server(error)
            if error.kind == ErrorKind::NotConnected
                && unconnected::must_connect(&exchange.terms.caller) =>
        {
            (error.outcome(), Forwarded::Again)
        }
        Failure::Server(error) => {
            if error.kind == ErrorKind::Timeout && !error.unsent {
                exchange.time_out();
            }
            let (request, server) = (exchange.recorder.request(), &exchange.terms.caller.server);
            tracing::info!(%request, %server, kind = error.kind.label(), detail = %error.detail, "upstream failed");
            exchange.recorder.explain(error.kind.label(), &error.detail);
            (
                error.outcome(),
                Forwarded::Local(unconnected::blame(
                    &exchange.terms.caller,
                    LocalReply::upstream(&error, id.as_deref()),
                )),
            )
        }
    };
    exchange.terms.sent = outcome != Outcome::Unsent;
    exchange.recorder.settle(outcome);
    forwarded
}

async fn send(
    worker: &Worker,
    exchange: &mut Exchange,
    bounds: &Arc<Bounds>,
) -> Result<Reply, Failure> {
    let terms = &mut *exchange.terms;
    if let Some(Target::Server(way)) = &terms.target
        && let Some(slot) = way.first_call.as_ref().filter(|_| terms.calls_tool)
        && !Box::pin(worker.shared.sessions.begin_call(slot, bounds.session_life)).await
    {
        return Err(LocalReply::restarted(terms.id.as_deref(), terms.era).into());
    }
    let Some(Target::Server(Way {
        link: Link::Direct(connection),
        ..
    })) = &terms.target
    else {
        return Box::pin(send_otherwise(worker, exchange, bounds)).await;
    };
    let upstreams = &worker.upstreams;
    if terms.in_session.is_some() {
        terms.http = Some(upstreams.http.clone());
    }
    let reply = match terms.outgoing.take() {
        Some(Outgoing::Call(call)) => {
            connection
                .call(upstreams, call, bounds, &mut terms.sent)
                .await?
        }
        Some(Outgoing::Stream(headers)) => {
            Box::pin(connection.stream(upstreams, headers, bounds)).await?
        }
        Some(Outgoing::Bridged(_)) | None => return Err(error::INTERNAL.reply(None).into()),
    };
    let status = reply.status;
    if (may_be_mismatch(status)
        || terms.session.is_none() && terms.id.is_some() && may_be_sse(status))
        && Box::pin(is_mismatch(worker, terms, connection, status, bounds)).await
    {
        return Err(Failure::Mismatch);
    }
    Ok(reply)
}

/// Whether the server has rejected the request because of its session or its era. That is remembered for the next route.
async fn is_mismatch(
    worker: &Worker,
    terms: &Terms,
    connection: &Connection,
    status: StatusCode,
    bounds: &Arc<Bounds>,
) -> bool {
    let Some(access) = worker.access(&terms.caller, bounds) else {
        return false;
    };
    let Some(session) = &terms.session else {
        if !may_be_mismatch(status) {
            // This status may come from a tool that has run, unless the URL is that of a stream of HTTP+SSE.
            if access.profile.learned().is_none() && connection.finds_transport() {
                access.profile.probe(access.server, &access.context()).await;
            }
            return access.profile.is_sse();
        }
        access.profile.probe(access.server, &access.context()).await;
        return access
            .profile
            .learned()
            .is_some_and(|learned| learned.rejects_modern == Some(status));
    };
    let client = Client::new(connection.clone(), session.version, access.server);
    let is_lost =
        status != StatusCode::METHOD_NOT_ALLOWED && client.is_lost(status, &access.context()).await;
    if is_lost {
        worker
            .shared
            .sessions
            .lose(Owner::Session(session), &access, connection);
    }
    is_lost
}

/// For every target but a server that gets the message as it is.
async fn send_otherwise(
    worker: &Worker,
    exchange: &mut Exchange,
    bounds: &Arc<Bounds>,
) -> Result<Reply, Failure> {
    let (shared, terms) = (&worker.shared, &mut *exchange.terms);
    let (caller, id) = (terms.caller.clone(), terms.id.clone());
    let internal = || Failure::from(error::INTERNAL.reply(id.as_deref()));
    let access = worker.access(&caller, bounds).ok_or_else(internal)?;
    match (
        terms.target.take().ok_or_else(internal)?,
        terms.outgoing.take(),
    ) {
        (
            Target::Server(Way {
                link: Link::Bridge(bridge),
                permit,
                ..
            }),
            Some(Outgoing::Bridged(bridged)),
        ) => {
            let (call, mut requester) = *bridged;
            terms.permits.extend(permit);
            // The server may work for longer than this exchange lasts, which ends when a Modern client is asked something.
            requester.permits = Box::new((
                std::mem::take(&mut terms.permits),
                exchange.recorder.take_permits(),
            ));
            terms.sent = true;
            let mut reply = bridge.call(call, requester, access.context()).await?;
            if terms.era == Era::Legacy && id.is_some() && may_be_mismatch(reply.status) {
                // The client would take this status for the end of its session. For the charges it counts all the same.
                let outcome = outcome_of_status(reply.status.as_u16());
                exchange.recorder.settle(outcome.unwrap_or(Outcome::Acted));
                reply.status = StatusCode::OK;
            }
            Ok(reply)
        }
        (Target::Waiting(key), Some(Outgoing::Call(call))) if terms.era == Era::Modern => {
            let resumed = shared.waiting.resume(key, call, &access.context()).await;
            Ok(resumed.ok_or_else(|| error::REQUEST_STATE.reply(id.as_deref()))??)
        }
        (Target::Waiting(key), Some(Outgoing::Call(call))) => {
            shared.waiting.answer(key, call.body);
            Ok(acknowledge(None))
        }
        (Target::Gateway(OwnMessage::AwaitConnection), outgoing) => {
            let request = match &outgoing {
                Some(Outgoing::Call(call)) => Some(&call.body[..]),
                Some(Outgoing::Stream(_) | Outgoing::Bridged(_)) | None => None,
            };
            unconnected::changes(shared, &caller, request).ok_or_else(internal)
        }
        (Target::Gateway(message), _) => {
            match (message, &terms.session) {
                (OwnMessage::Cancel(id), Some(session)) => shared.waiting.cancel(session.key, &id),
                (OwnMessage::SetLevel(level), Some(session)) => {
                    shared.sessions.set_log_level(session, &access, level)
                }
                (OwnMessage::Other | OwnMessage::AwaitConnection, _) | (_, None) => {}
            }
            Ok(acknowledge(id.as_deref()))
        }
        (Target::Initialize, Some(Outgoing::Call(call))) => {
            let began_ns = Some(exchange.recorder.arrived_ns());
            let access = Access { began_ns, ..access };
            Box::pin(initialize(shared, &access, terms, call)).await
        }
        (Target::End(way), _) => {
            let upstream = Box::pin(end(&access, terms, way)).await;
            exchange
                .recorder
                .status(0, upstream.map_or(0, |status| status.as_u16()));
            Err(LocalReply::session_ended().into())
        }
        (Target::Unavailable(unavailable), _) => Err(Failure::of(*unavailable, id.as_deref())),
        (Target::Server(_) | Target::Waiting(_) | Target::Initialize, _) => Err(internal()),
    }
}

/// The session ends here, whatever its server replies.
async fn end(access: &Access<'_>, terms: &Terms, way: Option<Way>) -> Option<StatusCode> {
    let session = terms.session.as_ref()?;
    terms
        .shared
        .sessions
        .end(Owner::Session(session), access)
        .await;
    let Link::Direct(connection) = way?.link else {
        return None;
    };
    connection.session_id()?;
    let closed = connection
        .close(
            access.upstreams,
            messages::headers(Some(session.version)),
            access.bounds,
        )
        .await;
    Some(closed.ok()?.status)
}

fn acknowledge(id: Option<&[u8]>) -> Reply {
    let Some(id) = id else {
        let mut accepted = Reply::new(Body::Full(None));
        accepted.status = StatusCode::ACCEPTED;
        return accepted;
    };
    duplex::json(StatusCode::OK, mcp::result(id, "{}").into())
}
