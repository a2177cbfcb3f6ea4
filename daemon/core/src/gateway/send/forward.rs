//! Stage 5: an [`Admitted`] message goes to its server; nothing else can.

use super::{initialize::initialize, param_headers};
use crate::{
    gateway::{
        decide::{Admitted, reply_rules},
        exchange::{
            CancelWatch, Decision, Exchange, ExchangeKind, Outgoing, affinity, detached::TaskRole,
            unless_abandoned,
        },
        request::{
            error::{self, Failure, LocalReply},
            life::{CallState, Ending},
            record::Recorder,
            unconnected,
        },
        route::OwnMessage,
    },
    servers::{
        sessions::{Access, ConnectionOwner, ServerLink, ServerRoute},
        upstream::{
            Body, Connection, Error, ErrorKind, Reply, SentFlag,
            client::{Client, may_be_mismatch, may_be_sse},
            duplex, messages,
        },
    },
};
use daemon_base::{
    heap::{apart, rarely},
    metrics::Stage,
    tasks::spawn_local,
};
use http::StatusCode;
use proto::{
    http1::FieldName,
    mcp::{self, Era},
    replies::LossFound,
};
use proto_ledger::limit::Outcome;
use std::{future::poll_fn, mem::take, pin::pin, task::Poll};
use tokio::{
    sync::{mpsc, watch},
    time::sleep_until,
};

const LOG: &str = "daemon::gateway::forward";

/// How an exchange goes on.
pub enum Forwarded {
    Reply(Reply),
    Local(LocalReply),
    /// The gateway's 401, since the identity provider wants to see the caller again.
    SignInNeeded(LocalReply),
    /// The call was cut or cancelled, or its client has left, before the reply began.
    Interrupted(Ending),
    /// Nothing was executed, and the message has another route now.
    NotExecuted,
    /// The server has rejected a tool call because it has lost the session. The client gets this
    /// reply, since a tool call that was sent is not sent again.
    SessionLost(LocalReply),
    /// Its client has cancelled it before it was sent.
    Cancelled,
}

/// Sends the message and waits for the beginning of the reply.
pub async fn forward(admitted: Admitted, recorder: Box<Recorder>) -> (Forwarded, Exchange) {
    let mut exchange = admitted.begin(recorder);
    exchange.recorder.forwarding();
    let decision = exchange.decision.clone();
    let after = exchange.after_client();
    let mut cut = take(&mut exchange.progress.cut);
    let mut cancellation = CancelWatch::default();
    let may_have_arrived = SentFlag::default();
    let sent = {
        let mut sending = pin!(async {
            if let Some(permit) = exchange.recorder.permit_to_sync()
                && rarely(|| permit.sync()).await.is_err()
            {
                return Err(error::AUDIT.reply(decision.id.as_deref()).into());
            }
            if decision.path.may_be_asked {
                apart(|| send_while_asked(&decision, &mut exchange, &may_have_arrived)).await
            } else {
                send(&decision, &mut exchange, &may_have_arrived).await
            }
        });
        let sending = poll_fn(|cx| {
            match cut.unless_cut(cx, decision.shared(), &decision.caller, sending.as_mut()) {
                Poll::Ready(sent) => Poll::Ready(sent.map_err(Ending::Cut)),
                Poll::Pending => {
                    let ending = cancellation.poll(cx, &decision);
                    if cancellation.has_come() && !may_have_arrived.is_set() {
                        // Sent after its cancellation, it would run to its end.
                        return Poll::Ready(Ok(Err(Failure::Cancelled)));
                    }
                    ending.map(Err)
                }
            }
        });
        unless_abandoned(&decision.left, after, pin!(sending)).await
    };
    exchange.progress.cut = cut;
    if may_have_arrived.is_set() || matches!(sent, Some(Ok(Ok(_)))) {
        exchange.progress.state = CallState::Sent;
    }
    let began_ns = exchange.recorder.read_ns();
    let took_ns = exchange.recorder.replied().saturating_sub(began_ns);
    decision.shared().metrics.stage(Stage::Forward, took_ns);
    let forwarded = match sent {
        Some(Ok(Ok(reply))) => Forwarded::Reply(reply),
        Some(Ok(Err(failure))) => settle(failure, &mut exchange),
        Some(Err(ending)) => Forwarded::Interrupted(ending),
        None => Forwarded::Interrupted(exchange.leaving()),
    };
    (forwarded, exchange)
}

#[cold]
fn settle(failure: Failure, exchange: &mut Exchange) -> Forwarded {
    let id = exchange.decision.id.clone();
    let mut is_late = false;
    let (outcome, forwarded) = match failure {
        Failure::Cancelled => (Outcome::Unsent, Forwarded::Cancelled),
        Failure::Mismatch => (Outcome::OtherEra, Forwarded::NotExecuted),
        Failure::Local(reply) => (Outcome::Unsent, Forwarded::Local(*reply)),
        Failure::Server(error) if error.kind == ErrorKind::SessionGone => {
            let decision = &exchange.decision;
            if decision.calls_tool && !error.unsent {
                let reply =
                    LocalReply::restarted(id.as_deref(), decision.era, LossFound::ByRejection);
                (error.outcome(), Forwarded::SessionLost(reply))
            } else {
                (error.outcome(), Forwarded::NotExecuted)
            }
        }
        Failure::Server(error)
            if error.kind == ErrorKind::NotConnected
                && unconnected::must_connect(&exchange.decision.caller) =>
        {
            (error.outcome(), Forwarded::NotExecuted)
        }
        Failure::Server(error)
            if error.kind == ErrorKind::SignInNeeded && is_callers_choice(&exchange.decision) =>
        {
            let reply = error::SIGN_IN_NEEDED.not_in_your_name(&error, id.as_deref());
            exchange.recorder.explain(reply.label, &error.detail);
            (error.outcome(), Forwarded::SignInNeeded(reply))
        }
        Failure::Server(error) if !error.unsent && exchange.is_cancelled() => {
            (error.outcome(), Forwarded::Interrupted(Ending::Cancelled))
        }
        Failure::Server(mut error) => {
            name_running_process(&mut error, &exchange.decision);
            is_late = error.kind == ErrorKind::Timeout && !error.unsent;
            let (request, server) = (
                exchange.recorder.request(),
                &exchange.decision.caller.server,
            );
            let is_quotation = matches!(error.kind, ErrorKind::Busy { .. });
            // No mask has searched a busy server's own words, which follow its status.
            let status = error.kind.busy_status().map(|status| status.to_string());
            let detail = status.as_ref().unwrap_or(&error.detail);
            tracing::info!(target: LOG, %request, %server, kind = error.kind.label(), %detail, "upstream failed");
            exchange.recorder.explain(error.kind.label(), &error.detail);
            let mut reply = LocalReply::upstream(&error, id.as_deref());
            if is_quotation {
                reply_rules::screen_quotation(&mut reply, exchange);
            }
            let reply = unconnected::blame(&exchange.decision.caller, reply);
            (error.outcome(), Forwarded::Local(reply))
        }
    };
    // The failure knows better than the connection whether anything has arrived.
    exchange.progress.state = if outcome == Outcome::Unsent {
        CallState::Admitted
    } else {
        CallState::Sent
    };
    if is_late {
        exchange.end(Ending::Deadline);
    }
    exchange.recorder.settle(outcome);
    forwarded
}

/// Whether the caller has turned to this very server. A list at an endpoint for several servers
/// asks them all, and one server's wish for a new sign-in must not keep a person from the others.
fn is_callers_choice(decision: &Decision) -> bool {
    !decision.caller.is_member || decision.calls_tool
}

/// A command that does not start may be one that can run only once, such as `docker run --name`.
fn name_running_process(error: &mut Error, decision: &Decision) {
    let upstream = decision.caller.upstream.as_ref();
    let was_starting =
        matches!(decision.kind, ExchangeKind::Initialize) || !decision.path.reaches_server;
    if was_starting
        && upstream.is_some_and(|(server, _)| server.http().is_none())
        && let Some(running) = (decision.shared().sessions).running_process(&decision.caller.server)
    {
        error.detail += &format!(
            ". If the command can run only once, its process {} is in the way: \
             `tollgate sessions end {}` stops it",
            running.pid, running.session
        );
    }
}

/// Sends a request whose deadline moves while its user is asked something.
async fn send_while_asked(
    decision: &Decision,
    exchange: &mut Exchange,
    may_have_arrived: &SentFlag,
) -> Result<Reply, Failure> {
    let mut deadline = exchange.progress.deadline;
    let expiry = async {
        loop {
            sleep_until(deadline.into()).await;
            deadline = Box::pin(decision.extended_deadline()).await?;
        }
    };
    let sent = tokio::select! {
        biased;
        sent = send(decision, exchange, may_have_arrived) => Some(sent),
        None::<()> = expiry => None,
    };
    exchange.progress.deadline = deadline;
    let late = Error {
        kind: ErrorKind::Timeout,
        unsent: !may_have_arrived.is_set(),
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

#[cold]
fn restarted(decision: &Decision) -> Failure {
    let id = decision.id.as_deref();
    LocalReply::restarted(id, decision.era, LossFound::BeforeSending).into()
}

async fn send(
    decision: &Decision,
    exchange: &mut Exchange,
    may_have_arrived: &SentFlag,
) -> Result<Reply, Failure> {
    let worker = &decision.worker;
    let bounds = decision.bounds.arc();
    let first_call = &mut exchange.resources.first_call;
    let first_in = first_call.take_if(|slot| slot.begin_presumed_call());
    if let Some(slot) = first_call.take()
        && !rarely(|| {
            worker
                .shared
                .sessions
                .begin_call(&slot, bounds.session_life)
        })
        .await
    {
        return Err(restarted(decision));
    }
    if decision.path.is_translated
        && decision.calls_tool
        && !decision.caller.is_member
        && (decision.session.iter()).any(|session| worker.shared.sessions.take_loss_of_era(session))
    {
        return Err(restarted(decision));
    }
    if decision.cancelled_ns().is_some() {
        return Err(Failure::Cancelled);
    }
    let upstreams = &worker.upstreams;
    let user = (&decision.caller.bytes).into();
    let (connection, mut reply) = match exchange.resources.outgoing.take() {
        Some(Outgoing::Call(connection, call)) => {
            let reply = connection
                .call_for(user, upstreams, call, bounds, may_have_arrived)
                .await?;
            (connection, reply)
        }
        Some(Outgoing::Continued(connection, call)) => {
            rarely(|| async {
                let connection = affinity::restore(decision, connection, &call).await;
                let reply = connection
                    .call_for(user, upstreams, call, bounds, may_have_arrived)
                    .await?;
                Ok::<_, Error>((connection, reply))
            })
            .await?
        }
        Some(Outgoing::Stream(connection, headers)) => {
            let reply = rarely(|| connection.stream(upstreams, headers, bounds)).await?;
            (connection, reply)
        }
        other => {
            return rarely(|| send_otherwise(decision, exchange, other, may_have_arrived)).await;
        }
    };
    let status = reply.status;
    if (may_be_mismatch(status)
        || decision.session.is_none() && decision.id.is_some() && may_be_sse(status))
        && rarely(|| needs_other_route(exchange, &connection, &mut reply)).await?
    {
        if let Some(slot) = first_in {
            slot.undo_presumed_call();
        }
        if decision.path.client.is_none() {
            return Err(Failure::Mismatch);
        }
        return Err(Failure::Server(Error {
            unsent: !may_have_arrived.is_set(),
            ..Error::session_rejected(format!("the server answered {status}"))
        }));
    }
    if connection.without_affinity().is_some() {
        exchange.resources.address = reply.body.address();
    }
    if !matches!(decision.task, TaskRole::None) {
        exchange.resources.link = Some(ServerLink::Direct(connection));
    }
    Ok(reply)
}

/// Whether the server has rejected a request for its session, its era or its headers.
async fn needs_other_route(
    exchange: &Exchange,
    connection: &Connection,
    reply: &mut Reply,
) -> Result<bool, Error> {
    Ok(is_mismatch(&exchange.decision, connection, reply).await
        || reply.status == StatusCode::BAD_REQUEST
            && param_headers::are_outdated(exchange, connection, reply).await?)
}

/// How long a server's error status is held back to find out whether the server speaks HTTP+SSE.
const PROBE_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

/// Whether the server has rejected the request because of its session or its era. That is remembered for the next route.
async fn is_mismatch(decision: &Decision, connection: &Connection, reply: &Reply) -> bool {
    let status = reply.status;
    let worker = &decision.worker;
    let Some(access) = worker.access(&decision.caller, decision.bounds.arc()) else {
        return false;
    };
    if !decision.tenancy().changes_era && decision.session.is_none() {
        return false;
    }
    let (Some(session), Some(client)) = (&decision.session, &decision.path.client) else {
        if !may_be_mismatch(status) {
            // This status may come from a tool that has run, unless the URL is that of a stream of HTTP+SSE.
            let has_answered = decision.caller.metrics.health.read().0.is_some();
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
        return match access.profile.learned().and_then(|own| own.rejects_modern) {
            Some(of_discovery) if of_discovery == status => true,
            Some(_) if decision.era == Era::Modern => {
                Client::rejects_modern_era(access.server, connection, &access.context()).await
            }
            Some(_) | None => false,
        };
    };
    let is_lost =
        status != StatusCode::METHOD_NOT_ALLOWED && client.is_lost(reply, &access.context()).await;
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
    decision: &Decision,
    exchange: &mut Exchange,
    outgoing: Option<Outgoing>,
    may_have_arrived: &SentFlag,
) -> Result<Reply, Failure> {
    let Decision {
        worker,
        caller,
        id,
        bounds,
        ..
    } = decision;
    let shared = &worker.shared;
    let internal = || Failure::from(error::INTERNAL.reply(id.as_deref()));
    let access = worker.access(caller, bounds.arc()).ok_or_else(internal)?;
    match outgoing.ok_or_else(internal)? {
        Outgoing::Bridged(bridged) => {
            let (bridge, call, mut requester) = *bridged;
            if !decision.path.is_translated && !decision.kind.is_endless() {
                // The server may work for longer than this exchange lasts, which ends when a Modern client is asked something.
                requester.permits = Box::new((
                    take(&mut exchange.resources.permits),
                    exchange.recorder.take_permits(),
                ));
            }
            if !matches!(decision.task, TaskRole::None) {
                exchange.resources.link = Some(ServerLink::Bridge(bridge.clone()));
            }
            let context = access.context();
            if decision.calls_tool {
                bridge.prepare_tool_call(&call, &context).await?;
                if decision.cancelled_ns().is_some() {
                    return Err(Failure::Cancelled);
                }
            }
            may_have_arrived.set();
            Ok(bridge.call(call, requester, context).await?)
        }
        Outgoing::Answer(key, call) if decision.era == Era::Modern => {
            let resumed = shared.waiting.resume(key, call, &access.context()).await;
            Ok(resumed.ok_or_else(|| error::REQUEST_STATE.reply(id.as_deref()))??)
        }
        Outgoing::Answer(key, call) => {
            shared.waiting.answer(key, call.body);
            Ok(acknowledge(None))
        }
        Outgoing::Own(OwnMessage::AwaitConnection, request) => {
            unconnected::changes(shared, caller, request.as_deref()).ok_or_else(internal)
        }
        Outgoing::Own(OwnMessage::AwaitRoom, _) => {
            let session = decision.session.as_ref().ok_or_else(internal)?;
            let connections = shared.sessions.connections(session);
            let still_waits = shared
                .sessions
                .has_made_room(ConnectionOwner::Session(session), &access);
            Ok(empty_stream(still_waits.then_some(connections)))
        }
        Outgoing::Own(message, _) => {
            match (message, &decision.session) {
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
            let progress = &mut exchange.progress;
            let reply = rarely(|| initialize(shared, &access, decision, progress, call)).await?;
            reply_rules::limit_to_session(decision, progress);
            Ok(reply)
        }
        Outgoing::End(server_route) => {
            let upstream = rarely(|| end(&access, decision, server_route)).await;
            exchange
                .recorder
                .status(0, upstream.map_or(0, |status| status.as_u16()));
            Err(LocalReply::session_ended().into())
        }
        Outgoing::Unavailable(unavailable) => Err(Failure::of(*unavailable, id.as_deref())),
        Outgoing::Call(..) | Outgoing::Continued(..) | Outgoing::Stream(..) => Err(internal()),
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
    decision: &Decision,
    server_route: Option<ServerRoute>,
) -> Option<StatusCode> {
    let session = decision.session.as_ref()?;
    decision
        .shared()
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
