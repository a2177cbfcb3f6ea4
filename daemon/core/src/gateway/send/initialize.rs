//! Begins a session: at the server if that has sessions for single clients, otherwise in the id alone.

use crate::{
    gateway::{
        exchange::{Decision, ReplyProgress},
        request::{
            error::{self, Failure},
            state::SharedState,
            unconnected,
        },
    },
    servers::{
        sessions::{Access, ConnectionOwner, ServerLink, ServerRoute, Session, Whereabouts},
        upstream::{
            Call, Connection, Error, ErrorKind, Reply, SentFlag,
            client::{is_outage, may_be_sse},
            duplex,
            messages::Messages,
        },
    },
};
use daemon_base::{
    clock,
    view::{PinMode, State},
};
use http::StatusCode;
use proto::{
    mcp::{self, Capabilities},
    scan::{self, Body, Kind, Sender},
};
use tokio::time::timeout_at;

/// Gives the reply the session's id, unless the server refuses.
pub async fn initialize(
    shared: &SharedState,
    access: &Access<'_>,
    decision: &Decision,
    progress: &mut ReplyProgress,
    call: Call,
) -> Result<Reply, Failure> {
    let (id, profile) = (decision.id.clone(), access.profile);
    let id = id.as_deref();
    let mut session = decision
        .session
        .clone()
        .ok_or_else(|| error::INTERNAL.reply(id))?;
    let is_shared =
        access.server.state == State::None || access.holds_sessions() && profile.is_modern();
    if progress
        .policy
        .as_ref()
        .is_some_and(|policy| policy.limits_sessions())
    {
        let counted = shared
            .sessions
            .count_new(access.grant, &access.server.name, access.bounds);
        counted.map_err(|unavailable| Failure::of(unavailable, id))?;
    }
    let reply = if Box::pin(unconnected::is_absent(shared, &decision.caller)).await {
        // This is the gateway's description, which no pin is for.
        progress.rules = None;
        let result = unconnected::description(shared)
            .initialized(session.version)
            .to_string();
        duplex::json(
            StatusCode::OK,
            mcp::result(id.unwrap_or_default(), result).into(),
        )
    } else if is_shared {
        describe(shared, access, &session, id).await?
    } else {
        let (was_sse, deadline) = (profile.is_sse(), progress.deadline.into());
        let greeting = Box::pin(async {
            let tried = greet(shared, access, &mut session, call.clone(), id).await;
            let is_declined = tried.is_ok() && session.location.is_none();
            if is_declined && access.end_watch().await {
                return greet(shared, access, &mut session, call, id).await;
            }
            tried
        });
        let tried = timeout_at(deadline, greeting).await;
        let tried = tried.map_err(|_| error::TIMEOUT.reply(id))?;
        let is_doubtful = match &tried {
            Ok(_) => session.location.is_none(),
            Err(Failure::Server(error)) => {
                was_sse
                    || error.kind.is_of_protocol()
                    || matches!(error.kind, ErrorKind::OtherTransport | ErrorKind::Redirect)
            }
            Err(_) => was_sse,
        };
        // A server of both eras that fails for a moment has not stopped offering sessions.
        let is_outage = match &tried {
            Ok(reply) => is_outage(reply.status),
            Err(Failure::Server(error)) => {
                (error.kind.is_of_protocol() || error.kind == ErrorKind::Redirect) && !was_sse
            }
            Err(_) => false,
        };
        if is_doubtful {
            Box::pin(profile.probe(access.server, &access.context())).await;
        }
        match tried {
            Ok(reply) if session.location.is_some() => reply,
            _ if is_doubtful && profile.is_sse() != was_sse => return Err(Failure::Mismatch),
            _ if is_doubtful && !is_outage && profile.is_modern() => {
                describe(shared, access, &session, id).await?
            }
            refused => return refused,
        }
    };
    let needs_watch = access.server.rules.pin == PinMode::Enforce
        || progress.policy.iter().any(|policy| policy.has_posture());
    if needs_watch && shared.tenancy().watches_servers {
        shared.sessions.expect_watch(&session, access);
    }
    progress.session_id = Some(session.seal(shared.holder(&decision.caller, clock::now())));
    Ok(reply)
}

/// Sends `initialize` by the transport that the server is known to speak, and to an unknown server
/// then by HTTP+SSE. No probe tries that first: a desktop's server may accept only one stream, and
/// end with it.
async fn greet(
    shared: &SharedState,
    access: &Access<'_>,
    session: &mut Session,
    call: Call,
    id: Option<&[u8]>,
) -> Result<Reply, Failure> {
    let finds_transport = Connection::direct(access.server, None)
        .is_some_and(|connection| connection.finds_transport());
    let profile = access.profile;
    let may_try_sse = finds_transport && !profile.is_known();
    let again = may_try_sse.then(|| call.clone());
    let tried = at_server(shared, access, session, (call, profile.is_sse()), id).await;
    let is_misplaced = match &tried {
        Ok(reply) => may_be_sse(reply.status),
        Err(Failure::Server(error)) => {
            error.kind.is_of_protocol()
                || matches!(error.kind, ErrorKind::OtherTransport | ErrorKind::Redirect)
        }
        Err(_) => false,
    };
    if let Some(call) = again.filter(|_| is_misplaced) {
        if shared.tenancy().probes_transport {
            Box::pin(profile.probe(access.server, &access.context())).await;
            if profile.is_known() || !profile.is_legacy() {
                return tried;
            }
        }
        let over_sse = at_server(shared, access, session, (call, true), id).await;
        if over_sse.is_ok() {
            profile.learn_sse();
            return over_sse;
        }
    }
    tried
}

/// Sends the client's own `initialize`. The session gets a location if the server accepts.
async fn at_server(
    shared: &SharedState,
    access: &Access<'_>,
    session: &mut Session,
    (call, is_sse): (Call, bool),
    id: Option<&[u8]>,
) -> Result<Reply, Failure> {
    let opening = shared
        .sessions
        .begin(access, is_sse)
        .await
        .map_err(|unavailable| Failure::of(unavailable, id))?;
    let reply = opening
        .connection
        .call_for(
            access.share.into(),
            access.upstreams,
            call,
            access.bounds,
            &SentFlag::default(),
        )
        .await?;
    if reply.status != StatusCode::OK {
        return Ok(reply);
    }
    // The id contains the version, so the head of the reply must wait for the result.
    let mut messages = Messages::of(reply, access.bounds.reply_bytes, access.context().budget());
    let response = messages
        .response_to(id.unwrap_or_default())
        .await?
        .unwrap_or_default();
    let Ok(Body::One(read)) = scan::read(&response, &access.bounds.scan(), Sender::Server) else {
        return Err(Error::broken("its response to initialize cannot be read").into());
    };
    if read.kind == Kind::Result {
        access.profile.watches.note_initialized(&response);
        session.version = mcp::session_version(read.result_version().as_deref());
        shared.sessions.keep(opening, session, access).await;
    }
    Ok(duplex::json(
        StatusCode::OK,
        access.share.counted(response.into()),
    ))
}

/// Responds with what the server has said on the connection that all clients of this node share.
async fn describe(
    shared: &SharedState,
    access: &Access<'_>,
    session: &Session,
    id: Option<&[u8]>,
) -> Result<Reply, Failure> {
    // Such a connection belongs to no token.
    let capabilities = Capabilities::default();
    let found = Box::pin(
        shared
            .sessions
            .renew(ConnectionOwner::Grant(&[], &capabilities), access),
    )
    .await;
    let found = found.map_err(|unavailable| Failure::of(unavailable, id))?;
    let Whereabouts::Here(ServerRoute {
        link: ServerLink::Bridge(bridge),
        ..
    }) = found
    else {
        return Err(Failure::Mismatch);
    };
    let result = bridge.description.initialized(session.version).to_string();
    Ok(duplex::json(
        StatusCode::OK,
        mcp::result(id.unwrap_or_default(), result).into(),
    ))
}
