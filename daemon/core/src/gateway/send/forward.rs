//! Stage 5: an [`Admitted`] message goes to its server; nothing else can.

use super::initialize::initialize;
use crate::{
    base::{
        bounds::Bounds,
        heap::{apart, rarely},
        metrics::Stage,
        tasks::spawn_local,
    },
    gateway::{
        decide::{Admitted, outgoing},
        exchange::{Exchange, Outgoing, Terms, detached::TaskRole, unless_abandoned},
        request::{
            error::{self, Failure, LocalReply},
            record::Recorder,
            state::Worker,
            unconnected,
        },
        route::OwnMessage,
    },
    servers::{
        sessions::{Access, ConnectionOwner, ServerLink, ServerRoute},
        upstream::{
            Body, Connection, Error, ErrorKind, Reply,
            client::{may_be_mismatch, may_be_sse},
            duplex, messages,
        },
    },
};
use futures_util::future::OptionFuture;
use http::StatusCode;
use proto::{
    http1::FieldName,
    limit::Outcome,
    mcp::{self, Era},
};
use std::{future::poll_fn, mem::take, pin::pin, sync::Arc};
use tokio::{
    sync::{mpsc, watch},
    time::sleep_until,
};

const LOG: &str = "daemon::gateway::forward";

/// How an exchange goes on.
pub enum Forwarded {
    Reply(Reply),
    Local(LocalReply),
    /// Nothing was executed, and the message has another route now.
    NotExecuted,
    /// Its client has cancelled it before it was sent.
    Cancelled,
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
        let mut sending = pin!(async {
            if let Some(permit) = exchange.recorder.permit_to_sync()
                && rarely(|| permit.sync()).await.is_err()
            {
                return Err(error::AUDIT.reply(exchange.terms.id.as_deref()).into());
            }
            match exchange.terms.may_be_asked || exchange.terms.is_translated {
                true => apart(|| send_watched(worker, &mut exchange, &bounds)).await,
                false => send(worker, &mut exchange, &bounds).await,
            }
        });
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

#[cold]
fn settle(failure: Failure, exchange: &mut Exchange) -> Forwarded {
    let id = exchange.terms.id.clone();
    let (outcome, forwarded) = match failure {
        Failure::Cancelled => (Outcome::Unsent, Forwarded::Cancelled),
        Failure::Mismatch => (Outcome::Rejected, Forwarded::NotExecuted),
        Failure::Local(reply) => (Outcome::Unsent, Forwarded::Local(*reply)),
        Failure::Server(error) if error.unsent && error.kind == ErrorKind::SessionGone => {
            (Outcome::Unsent, Forwarded::NotExecuted)
        }
        Failure::Server(error)
            if error.kind == ErrorKind::NotConnected
                && unconnected::must_connect(&exchange.terms.caller) =>
        {
            (error.outcome(), Forwarded::NotExecuted)
        }
        Failure::Server(error) => {
            if error.kind == ErrorKind::Timeout && !error.unsent {
                exchange.time_out();
            }
            let (request, server) = (exchange.recorder.request(), &exchange.terms.caller.server);
            tracing::info!(target: LOG, %request, %server, kind = error.kind.label(), detail = %error.detail, "upstream failed");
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

/// Sends a request that its client can cancel here, or whose deadline moves while its user is asked something.
async fn send_watched(
    worker: &Worker,
    exchange: &mut Exchange,
    bounds: &Arc<Bounds>,
) -> Result<Reply, Failure> {
    let terms = &*exchange.terms;
    let caller = terms.caller.clone();
    let clock = terms.question_clock();
    let mut deadline = terms.deadline;
    let cancellation = OptionFuture::from(terms.cancellation());
    let expiry = terms.may_be_asked.then_some(async {
        loop {
            sleep_until(deadline.into()).await;
            deadline = Box::pin(clock?.extended(&worker.shared, &caller)).await?;
        }
    });
    let sent = tokio::select! {
    biased;
    sent = send(worker, exchange, bounds) => Some(sent),
    Some(()) = cancellation => Some(Ok(cancelled())),
    Some(None::<()>) = OptionFuture::from(expiry) => None,
    };
    exchange.terms.deadline = deadline;
    let late = Error {
        kind: ErrorKind::Timeout,
        unsent: !exchange.terms.sent,
        detail: String::new(),
    };
    sent.unwrap_or_else(|| {
        Err(Error {
            detail: "no reply before the deadline".into(),
            ..late
        }
        .into())
    })
}

/// A stream without a response is the reply to a request that was cancelled.
fn cancelled() -> Reply {
    let mut reply = Reply::new(Body::Channel(mpsc::channel(1).1));
    reply
        .headers
        .insert(FieldName::ContentType, "text/event-stream");
    reply
}

async fn send(
    worker: &Worker,
    exchange: &mut Exchange,
    bounds: &Arc<Bounds>,
) -> Result<Reply, Failure> {
    let terms = &mut *exchange.terms;
    if let Some(slot) = terms.first_call.take()
        && !rarely(|| {
            worker
                .shared
                .sessions
                .begin_call(&slot, bounds.session_life)
        })
        .await
    {
        return Err(LocalReply::restarted(terms.id.as_deref(), terms.era).into());
    }
    if let (Some(session), Some(id)) = (&terms.session, &terms.id)
        && worker
            .shared
            .sessions
            .cancellations
            .has(session.key, id, terms.began_ns)
    {
        return Err(Failure::Cancelled);
    }
    let upstreams = &worker.upstreams;
    let may_begin_task = matches!(terms.task, TaskRole::MayBegin);
    if terms.session.is_some() || terms.is_translated || may_begin_task {
        terms.http = Some(upstreams.http.clone());
    }
    let (connection, reply) = match terms.outgoing.take() {
        Some(Outgoing::Call(connection, call)) => {
            let reply = connection
                .call(upstreams, call, bounds, &mut terms.sent)
                .await?;
            (connection, reply)
        }
        Some(Outgoing::Stream(connection, headers)) => {
            let reply = rarely(|| connection.stream(upstreams, headers, bounds)).await?;
            (connection, reply)
        }
        other => return rarely(|| send_otherwise(worker, exchange, other, bounds)).await,
    };
    let status = reply.status;
    if (may_be_mismatch(status)
        || terms.session.is_none() && terms.id.is_some() && may_be_sse(status))
        && rarely(|| is_mismatch(worker, terms, &connection, status, bounds)).await
    {
        return Err(Failure::Mismatch);
    }
    if may_begin_task {
        terms.link = Some(ServerLink::Direct(connection));
    }
    Ok(reply)
}

/// How long a server's error status is held back to find out whether the server speaks HTTP+SSE.
const PROBE_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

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
    if worker.shared.sole_client.is_some() && terms.session.is_none() {
        // The client hears the rejection, and tries another era itself.
        return false;
    }
    let (Some(session), Some(client)) = (&terms.session, &terms.client) else {
        if !may_be_mismatch(status) {
            // This status may come from a tool that has run, unless the URL is that of a stream of HTTP+SSE.
            let has_answered = terms.caller.metrics.health.read().0.is_some();
            let is_unknown = !has_answered && access.profile.learned().is_none();
            if is_unknown && connection.finds_transport() && status != StatusCode::PAYLOAD_TOO_LARGE
            {
                let context = access.context();
                let probe = access.profile.probe(access.server, &context);
                let _ = tokio::time::timeout(PROBE_WAIT, probe).await;
            }
            return access.profile.is_sse();
        }
        access.profile.probe(access.server, &access.context()).await;
        let learned = access.profile.learned();
        let is_mismatch = learned.is_some_and(|learned| learned.rejects_modern == Some(status));
        if !is_mismatch
            && terms.is_translated
            && terms.calls_tool
            && status == StatusCode::BAD_REQUEST
        {
            // The tool may need other `Mcp-Param-*` headers now.
            outgoing::learn_tools(worker, &terms.caller, connection, &access.context()).await;
        }
        return is_mismatch;
    };
    let is_lost =
        status != StatusCode::METHOD_NOT_ALLOWED && client.is_lost(status, &access.context()).await;
    if is_lost {
        let owner = match session.location {
            Some(_) => ConnectionOwner::Session(session),
            None => ConnectionOwner::Member(session, &[]),
        };
        worker.shared.sessions.lose(owner, &access, connection);
    }
    is_lost
}

/// For everything that does not go to a server over a connection of its own.
async fn send_otherwise(
    worker: &Worker,
    exchange: &mut Exchange,
    outgoing: Option<Outgoing>,
    bounds: &Arc<Bounds>,
) -> Result<Reply, Failure> {
    let shared = &worker.shared;
    let terms = &mut *exchange.terms;
    let caller = terms.caller.clone();
    let id = terms.id.clone();
    let internal = || Failure::from(error::INTERNAL.reply(id.as_deref()));
    let access = worker.access(&caller, bounds).ok_or_else(internal)?;
    match outgoing.ok_or_else(internal)? {
        Outgoing::Bridged(bridged) => {
            let (bridge, call, mut requester) = *bridged;
            if !terms.is_translated && !terms.kind.is_endless() {
                // The server may work for longer than this exchange lasts, which ends when a Modern client is asked something.
                requester.permits =
                    Box::new((take(&mut terms.permits), exchange.recorder.take_permits()));
            }
            if matches!(terms.task, TaskRole::MayBegin) {
                terms.link = Some(ServerLink::Bridge(bridge.clone()));
            }
            terms.sent = true;
            Ok(bridge.call(call, requester, access.context()).await?)
        }
        Outgoing::Answer(key, call) if terms.era == Era::Modern => {
            let resumed = shared.waiting.resume(key, call, &access.context()).await;
            Ok(resumed.ok_or_else(|| error::REQUEST_STATE.reply(id.as_deref()))??)
        }
        Outgoing::Answer(key, call) => {
            shared.waiting.answer(key, call.body);
            Ok(acknowledge(None))
        }
        Outgoing::Own(OwnMessage::AwaitConnection, request) => {
            unconnected::changes(shared, &caller, request.as_deref()).ok_or_else(internal)
        }
        Outgoing::Own(OwnMessage::AwaitRoom, _) => {
            let session = terms.session.as_ref().ok_or_else(internal)?;
            let connections = shared.sessions.connections(session);
            let still_waits = shared
                .sessions
                .has_made_room(ConnectionOwner::Session(session), &access);
            Ok(empty_stream(still_waits.then_some(connections)))
        }
        Outgoing::Own(message, _) => {
            match (message, &terms.session) {
                (OwnMessage::Cancel(id), Some(session)) => shared.waiting.cancel(session.key, &id),
                (OwnMessage::SetLevel(level), Some(session)) => {
                    shared
                        .sessions
                        .set_log_level(session, caller.owner(), &caller.endpoint, level);
                }
                (OwnMessage::Other | OwnMessage::AwaitConnection | OwnMessage::AwaitRoom, _)
                | (_, None) => {}
            }
            Ok(acknowledge(id.as_deref()))
        }
        Outgoing::Initialize(call) => {
            let began_ns = Some(exchange.recorder.arrived_ns());
            let access = Access { began_ns, ..access };
            rarely(|| initialize(shared, &access, terms, call)).await
        }
        Outgoing::End(server_route) => {
            let upstream = rarely(|| end(&access, terms, server_route)).await;
            exchange
                .recorder
                .status(0, upstream.map_or(0, |status| status.as_u16()));
            Err(LocalReply::session_ended().into())
        }
        Outgoing::Unavailable(unavailable) => Err(Failure::of(*unavailable, id.as_deref())),
        Outgoing::Call(..) | Outgoing::Stream(..) => Err(internal()),
    }
}

/// Clients give up a stream that is refused a few times. This one ends when its session has a connection again, or after a
/// minute, so that the client asks for the server's own.
fn empty_stream(connections: Option<watch::Receiver<()>>) -> Reply {
    let (out, events) = mpsc::channel(1);
    // Load balancers send the head on only with the first bytes of the body.
    let _ = out.try_send(Ok(": keep-alive\n\n".into()));
    if let Some(mut connections) = connections {
        spawn_local(async move {
            tokio::select! {
                _ = tokio::time::timeout(std::time::Duration::from_secs(60), connections.changed()) => {}
                () = out.closed() => {}
            }
        });
    }
    let mut reply = Reply::new(Body::Channel(events));
    reply
        .headers
        .insert(FieldName::ContentType, "text/event-stream");
    reply
}

/// The session ends here, whatever its server replies.
async fn end(
    access: &Access<'_>,
    terms: &Terms,
    server_route: Option<ServerRoute>,
) -> Option<StatusCode> {
    let session = terms.session.as_ref()?;
    terms
        .shared
        .sessions
        .end(ConnectionOwner::Session(session), access)
        .await;
    let ServerLink::Direct(connection) = server_route?.link else {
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
