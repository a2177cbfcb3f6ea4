//! One endpoint for several servers (docs/src/endpoints.md).
//!
//! The endpoint only routes. `choose` finds the one server that a message is for, and from there on (`single`) it is a request to
//! that server like any other. What concerns all servers is answered here: `lists` and `listen` put lists and streams together,
//! and `session` tells a session's servers of its log level and its end. They do that by ordinary requests to the caller's
//! [`Members`], so policies apply to them as at each server's own path.

mod choose;
mod extensions;
mod instructions;
mod listen;
mod lists;
mod members;
mod names;
mod owners;
mod resources;
mod reuse;
mod search;
mod session;
mod single;
mod skills;

use super::{
    call::{self, Request, reject},
    decide::{self, outgoing::LISTEN},
    reply::body::{ResponseBody, respond},
    request::{
        context::RequestContext,
        error::{self, LocalReply},
        record::Recorder,
        scan,
        state::{SharedState, Worker},
        stopped,
    },
    route::{self, ClientProtocol, OwnMessage},
    send::pass,
};
use crate::servers::{catalog::ListKind, sessions::Session};
use bytes::Bytes;
use daemon_base::{
    budget::HeldBytes,
    heap::{apart, rarely},
    net::http_io::Response,
};
use http::Method;
use members::{ClientInfo, Members};
use proto::{
    http1::FieldName,
    mcp::{self, Capabilities, Era},
    scan::{Envelope, Object},
};
use std::{pin::pin, rc::Rc};

/// What the gateway does with a message that is for no single server.
enum OwnAnswer {
    /// It has the result, JSON text.
    Result(Vec<u8>),
    /// It has the result of `initialize`, which begins this session.
    Session(Vec<u8>, Session),
    Listen,
    /// The message came from another node, and is dealt with.
    Heard,
}

/// A request at any endpoint, from its route to its reply.
pub async fn run(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    request: Request,
    recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    let shared = &worker.shared;
    let verb = match request {
        _ if !context.caller.is_merged() => {
            return apart(|| call::run(worker, context, request, recorder)).await;
        }
        Request::Message(body) => {
            let held = context.caller.bytes.hold();
            return apart(|| message(worker, context, (body, held), recorder)).await;
        }
        Request::Stream(verb) => verb,
    };
    let protocol = route::stream_session(shared, context).map(ClientProtocol::of_stream);
    let protocol = match protocol.and_then(|protocol| unless_ended(shared, protocol, None)) {
        Ok(protocol) => protocol,
        Err(reply) => return reject(shared, context, recorder, reply),
    };
    if verb != Method::GET {
        context.take_permit();
        return rarely(|| end(worker, context, protocol, recorder)).await;
    }
    match choose::resumed(context) {
        Some((server, event)) => {
            rarely(|| single::resume(worker, context, &server, &event, recorder)).await
        }
        None => rarely(|| listen::open(worker, context, &protocol, None, recorder)).await,
    }
}

#[inline]
fn unless_ended(
    shared: &SharedState,
    protocol: ClientProtocol,
    id: Option<&[u8]>,
) -> Result<ClientProtocol, LocalReply> {
    match protocol
        .session
        .iter()
        .any(|session| shared.sessions.has_ended(session))
    {
        true => Err(error::SESSION_UNKNOWN.reply(id)),
        false => Ok(protocol),
    }
}

/// DELETE: ends the session, and what it has at the servers.
async fn end(
    worker: &Rc<Worker>,
    context: &RequestContext,
    protocol: ClientProtocol,
    mut recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    recorder.protocol(protocol.era, protocol.session.as_ref());
    let decided = decide::decide_own(&worker.shared, context, &mut recorder, None);
    let has_permit = context
        .permit
        .as_ref()
        .ok_or_else(|| error::CALLS_GRANT.reply(None));
    if let Err(reply) = decided.and(has_permit) {
        return reject(&worker.shared, context, recorder, reply);
    }
    if let Some(session) = &protocol.session {
        worker
            .shared
            .sessions
            .cancellations
            .note(session.key, None, context.began_ns);
    }
    session::end(&Members::new(
        worker,
        context,
        &ClientInfo::of(&protocol, None),
    ))
    .await;
    let reply = LocalReply::session_ended();
    recorder.answered(&reply);
    respond(reply)
}

/// One message at an endpoint for several servers. `held` counts the memory of `body`, unless its owner does.
pub async fn message(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    (body, held): (Bytes, HeldBytes),
    mut recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    let shared = &worker.shared;
    let message = match scan::read_one(shared, context, &body) {
        Ok(message) => message,
        Err(reply) => return reject(shared, context, recorder, reply),
    };
    let protocol = call::protocol(shared, context, &message, &mut recorder);
    let protocol =
        match protocol.and_then(|protocol| unless_ended(shared, protocol, message.request_id())) {
            Ok(protocol) => protocol,
            Err(reply) => return reject(shared, context, recorder, reply),
        };
    let client = ClientInfo::of(&protocol, Some(&message));
    let members = Members::new(worker, context, &client);
    let unrouted = match choose::server(&members, &message, &body, &protocol).await {
        Ok(Some(chosen)) => {
            drop(message);
            let body = (body, held);
            return pin!(single::send(
                worker, context, chosen, body, protocol, recorder
            ))
            .await;
        }
        unrouted => unrouted.map(drop),
    };
    if message.method == LISTEN {
        context.subscription_id = message.request_id().map(Box::from);
    }
    let members = Members::new(worker, context, &client);
    rarely(|| answer(&members, &message, &body, &protocol, unrouted, recorder)).await
}

/// Answers a message that goes to no single server. `unrouted` is the reason, if it should have gone to one.
async fn answer(
    members: &Members<'_>,
    message: &Envelope<'_>,
    body: &Bytes,
    protocol: &ClientProtocol,
    unrouted: Result<(), LocalReply>,
    mut recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    let Members {
        worker, context, ..
    } = *members;
    let shared = &worker.shared;
    let answering = async {
        decide::decide_own(shared, context, &mut recorder, message.request_id())?;
        // A stop or a revocation may be why no server was found, so these are told first.
        stopped::check(
            shared,
            &context.view,
            &context.caller,
            (message, protocol.era),
            recorder.request(),
        )?;
        unrouted?;
        own_answer(members, message, body, protocol).await
    };
    let (mut result, session) = match answering.await {
        Err(reply) => return reject(shared, context, recorder, reply),
        Ok(OwnAnswer::Listen) => {
            return listen::open(worker, context, protocol, Some(message), recorder).await;
        }
        Ok(OwnAnswer::Result(result)) => (result, None),
        Ok(OwnAnswer::Session(result, session)) => (result, Some(session)),
        Ok(OwnAnswer::Heard) => {
            recorder.write_nothing();
            (b"{}".into(), None)
        }
    };
    if protocol.era == Era::Modern {
        result = Object::edited_valid(&result, |result| result.set_text("resultType", "complete"));
    }
    let mut reply = LocalReply::own(message.request_id(), result);
    reply.body = context.caller.bytes.counted(reply.body);
    recorder.protocol(protocol.era, session.as_ref());
    recorder.answered(&reply);
    let mut response = respond(reply);
    if let Some(session) = session {
        shared.sessions.note_beginning(&session);
        let id = session.seal(shared.holder(&context.caller, context.now));
        response.headers.insert(FieldName::McpSessionId, &id);
    }
    response
}

async fn own_answer(
    members: &Members<'_>,
    message: &Envelope<'_>,
    body: &Bytes,
    protocol: &ClientProtocol,
) -> Result<OwnAnswer, LocalReply> {
    let shared = &members.worker.shared;
    let context = members.context;
    let id = message.request_id();
    let text = |value: serde_json::Value| value.to_string().into_bytes();
    if context.connection.via.is_some() && session::hear(members, message).await {
        return Ok(OwnAnswer::Heard);
    }
    let result = match (message.method, protocol.era) {
        ("initialize", Era::Legacy) => {
            members
                .count_session()
                .map_err(|unavailable| LocalReply::unavailable(&unavailable, id))?;
            let version = mcp::session_version(message.initialize_version().as_deref());
            let mut result = members
                .description(version, message)
                .await
                .initialized(version);
            result["capabilities"]["resources"]["subscribe"] = true.into();
            return Ok(OwnAnswer::Session(
                text(result),
                Session::new(version, Capabilities::of(message)),
            ));
        }
        ("subscriptions/listen", Era::Modern) => return Ok(OwnAnswer::Listen),
        ("server/discover", Era::Modern) => text(
            members
                .description(mcp::MODERN[0], message)
                .await
                .discovered(),
        ),
        ("tools/list", era) if members.searches() => search::tools(era),
        ("tools/call", _) => search::find(members, message).await,
        ("tasks/list", Era::Legacy) if protocol.session.is_some() => {
            lists::record_denials(members, message, Era::Legacy).await?;
            session::tasks(members).await
        }
        (method, era) => match ListKind::of(method) {
            Some(kind) => rarely(|| lists::page(members, kind, message, era)).await?,
            None => {
                match (route::own_message(message, era)?, &protocol.session) {
                    (Some(OwnMessage::Cancel(id)), Some(session)) => {
                        shared.waiting.cancel(session.key, &id);
                        pass::to_all_nodes(shared, context, body).await;
                    }
                    (Some(OwnMessage::SetLevel(level)), _) => {
                        session::set_log_level(members, level, body).await
                    }
                    _ if method == "notifications/roots/list_changed" => {
                        session::tell_servers(members, body).await
                    }
                    (Some(OwnMessage::Cancel(_) | OwnMessage::Other), _) => {}
                    (Some(OwnMessage::AwaitConnection | OwnMessage::AwaitRoom) | None, _) => {
                        return Err(LocalReply::unknown_method(id, era, method));
                    }
                }
                b"{}".into()
            }
        },
    };
    Ok(OwnAnswer::Result(result))
}
