//! Stage 3: where does a message go? Nothing of it is sent here.
//!
//! The [`ClientProtocol`] of a request says whose connection it takes. A [`Route`] leads to another node, or to a
//! [`Target`] on this one.
//! A session has a connection of its own in its own era wherever the server speaks that. A Modern HTTP server needs no
//! connection, whatever the client's era. Everything else shares one, through the bridge.

mod protocol;

pub use protocol::{ClientProtocol, protocol, session, stream_session};

use super::request::{
    context::RequestContext,
    error::{self, LocalReply},
    state::{SharedState, Worker},
    unconnected,
};
use crate::{
    auth::credentials::stand_in,
    servers::{
        catalog::ListConnection,
        sessions::{
            Access, ConnectionOwner, Location, ServerLink, ServerRoute, Session, Unavailable,
            Whereabouts,
        },
        upstream::{Connection, Error, ErrorKind},
    },
    state::peers::Lister,
};
use daemon_base::clock;
use http::Method;
use proto::{
    generation::Generation,
    mcp::{Capabilities, Era, MODERN, bridge::LogLevel},
    scan::{Envelope, Kind},
};
use proto_ledger::id::NodeId;
use protocol::{is_listing, question_id};
use std::time::Duration;
use tokio::time::timeout;

/// Longest wait for a connection, behind other requests that try to open it, unless the server's
/// `timeout` is longer.
const FIND_WAIT: Duration = Duration::from_secs(90);

pub enum Route {
    Here(Target),
    /// With the capabilities that the connection there was found by; `None`: a call waits there.
    Node(NodeId, Option<Capabilities>),
}

/// What becomes of a message on this node if it is admitted.
pub enum Target {
    Server(ServerRoute),
    /// It begins a session.
    Initialize,
    /// It ends a session, which may be lost already.
    End(Option<ServerRoute>),
    /// It has the answer for the call with this key.
    Waiting(u128),
    /// It concerns a session that has no connection of its own.
    Gateway(OwnMessage),
    /// That is for the client to hear only if the policy has nothing against the message.
    Unavailable(Box<Unavailable>),
}

impl Target {
    pub fn is_legacy_bridge(&self) -> bool {
        matches!(self, Self::Server(ServerRoute { link: ServerLink::Bridge(bridge), .. }) if bridge.client.era() == Era::Legacy)
    }

    pub fn is_bridge(&self) -> bool {
        matches!(
            self,
            Self::Server(ServerRoute {
                link: ServerLink::Bridge(_),
                ..
            })
        )
    }

    /// Whether it is a session at a server, or a command.
    #[inline]
    pub fn has_state(&self) -> bool {
        matches!(self, Self::Server(server_route) if server_route.link.connection().has_state())
    }

    /// Whether a message of this era must be made a Modern one.
    #[inline]
    pub fn translates(&self, era: Era) -> bool {
        era == Era::Legacy
            && matches!(self, Self::Server(server_route) if server_route.version == Some(MODERN[0]))
    }

    /// What marks the ids of the server's questions and events. `None`: this is the session that its client has begun, or
    /// the gateway chooses those ids itself.
    #[inline]
    pub fn generation(&self, session: Option<&Session>) -> Option<Generation> {
        let (Self::Server(server_route), Some(session)) = (self, session) else {
            return None;
        };
        match (self.direct()?.session_id(), &session.location) {
            (None, _) => server_route
                .generation
                .filter(|_| server_route.version != Some(MODERN[0])),
            (Some(id), Some(Location::Server(Some(first)))) if id == first => None,
            (Some(id), _) => Some(Generation::of_session(id)),
        }
    }

    /// The connection whose lists say what the server does with this message.
    #[inline]
    pub fn list_connection(&self, session: Option<&Session>) -> ListConnection {
        if let Self::Server(ServerRoute {
            link: ServerLink::Bridge(bridge),
            ..
        }) = self
        {
            return ListConnection::Bridge(bridge.number);
        }
        let is_stateless = |direct: &Connection| !direct.is_held() && direct.session_id().is_none();
        match session {
            _ if self.direct().is_some_and(is_stateless) => ListConnection::Stateless,
            Some(own) => ListConnection::OfSession {
                key: own.key,
                generation: self.generation(session),
            },
            None => ListConnection::OfGrant,
        }
    }

    /// The connection to the server, unless the message goes through the bridge.
    pub fn direct(&self) -> Option<&Connection> {
        let Self::Server(ServerRoute {
            link: ServerLink::Direct(connection),
            ..
        }) = self
        else {
            return None;
        };
        Some(connection)
    }
}

pub enum OwnMessage {
    /// The id of a request, JSON text.
    Cancel(Vec<u8>),
    SetLevel(LogLevel),
    /// A stream of a caller who has not connected the server yet.
    AwaitConnection,
    /// A stream of a session whose connection has made room for another.
    AwaitRoom,
    /// `ping`, or a message that nobody needs.
    Other,
}

/// The common routes, which need no waiting: a Modern request to an HTTP server, and a session whose location is known.
#[inline]
pub fn direct(
    worker: &Worker,
    context: &RequestContext,
    message: &Envelope<'_>,
    protocol: &ClientProtocol,
) -> Option<Route> {
    let access = worker.access(&context.caller, &context.view.bounds)?;
    match access.server.account() {
        None => known(worker, context, access, message, protocol),
        Some(_) => None,
    }
}

#[inline(always)]
fn known(
    worker: &Worker,
    context: &RequestContext,
    access: Access<'_>,
    message: &Envelope<'_>,
    protocol: &ClientProtocol,
) -> Option<Route> {
    if let Some(client) = &worker.shared.sole_client
        && let Some(connection) = client.connection(&access, message, protocol.session.is_some())
    {
        return Some(Route::Here(Target::Server(ServerRoute::direct(
            connection, None,
        ))));
    }
    if protocol.era == Era::Legacy {
        protocol.session.as_ref()?;
        let Some(owner) = protocol.own_connection(&context.caller, &access) else {
            let is_for_server =
                access.profile.is_modern() && matches!(own_message(message, Era::Legacy), Ok(None));
            return modern(&access).filter(|_| is_for_server);
        };
        if message.method == "resources/subscribe" {
            worker.shared.sessions.note_subscription(owner, &access);
        }
        if message.kind != Kind::Request
            && let Some(retired) = retired(worker, context, (owner, &access), message)
        {
            return Some(Route::Here(Target::Server(retired)));
        }
        return match worker.shared.sessions.known(owner, &access)? {
            Whereabouts::Here(server_route) => Some(Route::Here(Target::Server(server_route))),
            Whereabouts::Node(_) | Whereabouts::Ended => None,
        };
    }
    // A node that has just started may get the answer to another node's question. An endpoint for several servers must learn
    // what each of them speaks.
    let is_ordinary = message.method != "server/discover"
        && message.input_responses.is_none()
        && !context.caller.is_member;
    let is_plain = access.profile.is_modern() || is_ordinary && !access.profile.is_legacy();
    modern(&access).filter(|_| is_plain)
}

/// The route of a cancellation or an answer whose call still runs in a process that was replaced.
#[cold]
fn retired(
    worker: &Worker,
    context: &RequestContext,
    (owner, access): (ConnectionOwner<'_>, &Access<'_>),
    message: &Envelope<'_>,
) -> Option<ServerRoute> {
    let sessions = &worker.shared.sessions;
    if let Some(id) = message.cancelled_request_id() {
        return sessions.retired_with_call(owner, access, id);
    }
    sessions.retired_with_question(owner, access, &question_id(context, message.id?))
}

/// Remembers what an admitted request sets in its session, in case that must be renewed.
#[inline]
pub fn note_admitted(
    worker: &Worker,
    context: &RequestContext,
    message: &Envelope<'_>,
    protocol: &ClientProtocol,
) {
    if message.mcp_method().changes_session()
        && let Some(access) = worker.access(&context.caller, &context.view.bounds)
        && let Some(owner) = protocol.own_connection(&context.caller, &access)
    {
        worker.shared.sessions.note_setting(owner, &access, message);
    }
}

/// The route to a Modern HTTP server.
fn modern(access: &Access<'_>) -> Option<Route> {
    let server_route =
        ServerRoute::direct(Connection::direct(access.server, None)?, Some(MODERN[0]));
    Some(Route::Here(Target::Server(server_route)))
}

/// The route of a Legacy client's answer to a question that the gateway has asked: a call waits for it.
#[cold]
pub fn of_answer(
    shared: &SharedState,
    context: &RequestContext,
    message: &Envelope<'_>,
    protocol: &ClientProtocol,
) -> Option<Route> {
    let ticket = protocol.ticket(shared, context, message)?;
    (*ticket.server == *context.caller.server).then(|| match ticket.node == shared.peers.own() {
        true => Route::Here(Target::Waiting(ticket.key)),
        false => Route::Node(ticket.node, None),
    })
}

/// All other routes of a message.
pub async fn route(
    worker: &Worker,
    context: &mut RequestContext,
    message: &Envelope<'_>,
    protocol: &ClientProtocol,
) -> Result<Route, LocalReply> {
    let routed = route_message(worker, context, message, protocol).await;
    context.set_now(clock::now());
    routed
}

async fn route_message(
    worker: &Worker,
    context: &RequestContext,
    message: &Envelope<'_>,
    protocol: &ClientProtocol,
) -> Result<Route, LocalReply> {
    let (shared, id) = (&worker.shared, message.request_id());
    let access = access(worker, context)?;
    if access.server.account().is_some()
        && let Some(route) = Box::pin(for_account(worker, context, message, protocol)).await?
    {
        return Ok(route);
    }
    if protocol.own_connection(&context.caller, &access).is_some() {
        let route = find(worker, context, protocol, Some(message)).await?;
        // The server may have turned out to have no sessions.
        if protocol.own_connection(&context.caller, &access).is_some() {
            return Ok(route);
        }
    }
    if message.method == "initialize" {
        return Ok(Route::Here(Target::Initialize));
    }
    if let Some(route) = of_answer(shared, context, message, protocol) {
        return Ok(route);
    }
    if protocol.era == Era::Modern
        && !context.caller.is_member
        && !access.profile.is_legacy()
        && let Some(route) = modern(&access)
    {
        if context.permit.is_some() {
            access.profile.probe(access.server, &access.context()).await;
        }
        if !access.profile.is_legacy() {
            return Ok(route);
        }
    }
    let is_member = context.caller.is_member;
    if access.server.state.needs_session()
        && protocol.session.is_none()
        && !(is_member && is_listing(message))
    {
        if !access.profile.is_known() && protocol.era == Era::Modern && context.permit.is_some() {
            access.profile.probe(access.server, &access.context()).await;
        }
        if !access.profile.is_modern() {
            return Err(error::SESSIONS_ONLY.reply(id));
        }
    }
    // An endpoint for several servers has seen to it that the request names a task of this one.
    let is_task = is_member && message.mcp_method().is_about_tasks();
    if !is_task && let Some(own) = own_message(message, protocol.era)? {
        return Ok(Route::Here(Target::Gateway(own)));
    }
    let route = find(worker, context, protocol, Some(message)).await?;
    // The server was wrongly taken for a Legacy one, so its client gets its own answer.
    if matches!(route, Route::Here(Target::Unavailable(_)))
        && message.method == "server/discover"
        && !is_member
        && !access.profile.is_legacy()
        && let Some(route) = modern(&access)
    {
        return Ok(route);
    }
    if matches!(&route, Route::Here(target) if target.is_legacy_bridge()) {
        if message.mcp_method().is_about_tasks() && protocol.era == Era::Modern {
            return Err(LocalReply::unknown_method(id, protocol.era, message.method));
        }
        if message.request_state && stand_in::answer(message).is_none() {
            // Sent on, it would run the tool a second time.
            return Err(error::REQUEST_STATE.reply(id));
        }
    }
    Ok(route)
}

/// At a server that tells callers apart. `None`: the other routes apply.
async fn for_account(
    worker: &Worker,
    context: &RequestContext,
    message: &Envelope<'_>,
    protocol: &ClientProtocol,
) -> Result<Option<Route>, LocalReply> {
    let (shared, caller, id) = (&worker.shared, &context.caller, message.request_id());
    unconnected::check(shared, context, id)?;
    unconnected::sign_in_user(shared, caller, message).await?;
    let own = match message.method {
        "initialize" => return Ok(None),
        "subscriptions/listen" => Some(OwnMessage::AwaitConnection),
        _ if id.is_none() => Some(OwnMessage::Other),
        _ => {
            let client = protocol.capabilities(Some(message));
            unconnected::answer(shared, caller, message, protocol.era, &client).await?;
            None
        }
    };
    Ok(match own {
        Some(own) if unconnected::is_absent(shared, caller).await => {
            Some(Route::Here(Target::Gateway(own)))
        }
        Some(_) | None => known(worker, context, access(worker, context)?, message, protocol),
    })
}

/// What a client may not tell a server on a connection that others use too.
pub fn own_message(message: &Envelope<'_>, era: Era) -> Result<Option<OwnMessage>, LocalReply> {
    let id = message.request_id();
    if let Some(cancelled) = message.cancelled_request_id() {
        return Ok(Some(OwnMessage::Cancel(cancelled.into())));
    }
    match message.method {
        _ if id.is_none() => Ok(Some(OwnMessage::Other)),
        _ if era == Era::Modern => Ok(None),
        "ping" => Ok(Some(OwnMessage::Other)),
        "logging/setLevel" => {
            let level = message
                .param("level")
                .and_then(|level| LogLevel::named(&level.as_str()?));
            Ok(Some(OwnMessage::SetLevel(
                level.ok_or_else(|| error::LOG_LEVEL.reply(id))?,
            )))
        }
        method
            if message.mcp_method().is_about_tasks() || message.mcp_method().changes_session() =>
        {
            Err(LocalReply::unknown_method(id, era, method))
        }
        _ => Ok(None),
    }
}

/// The route of a GET or DELETE.
pub async fn route_stream(
    worker: &Worker,
    context: &RequestContext,
    verb: &Method,
    protocol: &ClientProtocol,
) -> Result<Route, LocalReply> {
    if context.permit.is_none() {
        return Err(error::CALLS_GRANT.reply(None));
    }
    unconnected::check(&worker.shared, context, None)?;
    if verb == Method::GET {
        if let Some(command) =
            (worker.shared.sole_client.as_ref()).and_then(|client| client.command.clone())
        {
            return Ok(Route::Here(Target::Server(ServerRoute::direct(
                command, None,
            ))));
        }
        if unconnected::is_absent(&worker.shared, &context.caller).await {
            return Ok(Route::Here(Target::Gateway(OwnMessage::AwaitConnection)));
        }
        return find(worker, context, protocol, None).await;
    }
    let session = protocol.session.as_ref();
    if let Some(session) = session {
        worker.shared.cancel_all(session.key, context.began_ns);
        worker.shared.sessions.announce_end(session.key);
    }
    let session = session.filter(|session| session.can_end());
    let session = session.ok_or_else(|| error::NOTHING_TO_END.reply(None))?;
    match worker
        .shared
        .sessions
        .current(ConnectionOwner::Session(session), &access(worker, context)?)
        .await
    {
        Some(Whereabouts::Here(server_route)) => Ok(Route::Here(Target::End(Some(server_route)))),
        Some(Whereabouts::Node(node)) => Ok(Route::Node(node, Some(session.capabilities.clone()))),
        Some(Whereabouts::Ended) => Err(error::SESSION_UNKNOWN.reply(None)),
        None => Ok(Route::Here(Target::End(None))),
    }
}

async fn find(
    worker: &Worker,
    context: &RequestContext,
    protocol: &ClientProtocol,
    message: Option<&Envelope<'_>>,
) -> Result<Route, LocalReply> {
    let (sessions, mut access) = (&worker.shared.sessions, access(worker, context)?);
    access.is_listing = context.caller.is_member && message.is_some_and(is_listing);
    access.is_listening =
        access.is_listing && message.is_some_and(|message| message.mcp_method().is_endless());
    access.is_for_modern_client = protocol.era == Era::Modern && context.lister == Lister::Modern;
    access.began_ns = Some(context.began_ns);
    let mut capabilities = protocol.capabilities(message);
    if access.is_for_modern_client {
        capabilities = capabilities.without_tasks();
    }
    let owner = protocol.owner(context, &capabilities);
    // At a server's own path, nothing would tell a session's slot that its call was not sent.
    access.calls_tool = message.is_some_and(|message| message.method == "tools/call")
        && (context.caller.is_member || owner.is_shared(&access) || access.holds_sessions());
    access.is_listening |= message.is_none() && sessions.has_made_room(owner, &access);
    if access.is_listing && owner.is_shared(&access) {
        sessions.note_lister(owner, context.lister, &access);
    }
    let looking = async {
        // A response or a notification is about the session that was lost, and would mean something else in a new one.
        let renews = message.is_none_or(|message| message.kind == Kind::Request);
        let found = match sessions.known(owner, &access) {
            Some(Whereabouts::Here(server_route)) => Some(Whereabouts::Here(server_route)),
            // Whatever waits holds a place in the audit queue, so it needs a permit.
            _ if context.permit.is_none() => {
                return Err(Error::unsent(ErrorKind::Overloaded, "bounds.calls_grant").into());
            }
            // The id may be out of date, and of two nodes that disagree either may be.
            Some(Whereabouts::Node(_))
                if context.connection.via.is_some() || !sessions.remembers(owner, &access) =>
            {
                sessions.current(owner, &access).await
            }
            None if !renews => sessions.current(owner, &access).await,
            known => known,
        };
        match found {
            None if renews => Box::pin(sessions.renew(owner, &access)).await.map(Some),
            found => Ok(found),
        }
    };
    let late = |_| Err(Error::unsent(ErrorKind::Timeout, "no connection in time").into());
    let Some(found) = timeout(FIND_WAIT.max(access.server.timeout), looking)
        .await
        .unwrap_or_else(late)
        .transpose()
    else {
        return Ok(Route::Here(Target::Gateway(OwnMessage::Other)));
    };
    let is_translated_now = || {
        let session = protocol.session.as_ref();
        session.is_some_and(|own| protocol::is_translated_now(&worker.shared, &context.caller, own))
    };
    match found {
        Ok(Whereabouts::Here(mut server_route)) => {
            let method = message.map(|message| message.method);
            if access.is_for_modern_client && owner.is_shared(&access) {
                let is_discovery = method == Some("server/discover");
                if is_discovery || method == Some("subscriptions/listen") {
                    sessions.note_announcement(owner, &access);
                }
                if is_discovery
                    || method == Some("tools/list") && sessions.guesses_newcomers(owner, &access)
                {
                    let life = access.bounds.session_life;
                    sessions.begin_anew(&server_route, life).await;
                }
            }
            match method {
                None | Some("subscriptions/listen") => {
                    sessions.note_stream(owner, &access, &mut server_route)
                }
                Some("resources/subscribe") => sessions.note_subscription(owner, &access),
                Some("tools/call") => {
                    if let Some(slot) = &server_route.first_call {
                        sessions.note_calling_token(slot, owner, &access);
                    }
                }
                Some(_) => {}
            }
            // A request to a Modern HTTP server needs nothing of the connection that has found out its era.
            let is_modern = message.is_some() && server_route.version == Some(MODERN[0]);
            Ok(modern(&access)
                .filter(|_| is_modern)
                .unwrap_or(Route::Here(Target::Server(server_route))))
        }
        Ok(Whereabouts::Node(node)) => Ok(Route::Node(node, Some(capabilities))),
        Ok(Whereabouts::Ended) if is_translated_now() => {
            // A lost session sends the request back for another route.
            let lost = Error::unsent(ErrorKind::SessionGone, "the server has no sessions now");
            Ok(Route::Here(Target::Unavailable(Box::new(lost.into()))))
        }
        Ok(Whereabouts::Ended) => {
            Err(error::SESSION_UNKNOWN.reply(message.and_then(Envelope::request_id)))
        }
        Err(Unavailable::NoSpareRoom) if message.is_none() && !context.caller.is_member => {
            Ok(Route::Here(Target::Gateway(OwnMessage::AwaitRoom)))
        }
        Err(unavailable) => Ok(Route::Here(Target::Unavailable(unavailable.into()))),
    }
}

fn access<'a>(worker: &'a Worker, context: &'a RequestContext) -> Result<Access<'a>, LocalReply> {
    let access = worker.access(&context.caller, &context.view.bounds);
    access.ok_or_else(|| error::NO_SERVER.reply(None))
}
