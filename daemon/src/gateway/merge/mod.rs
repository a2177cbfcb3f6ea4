//! One endpoint for several servers (docs/src/endpoints.md). A message for one of them is renamed and takes the ordinary way.
//! Lists and streams are put together from ordinary requests to each, so policies apply to them as at the server's own path.

mod listen;
mod lists;
mod members;
mod names;
mod owners;
mod resources;
mod search;
mod session;

use super::{
    account,
    body::{ResponseBody, respond},
    call::{self, Request, reject},
    context::RequestContext,
    decide,
    error::{self, LocalReply},
    headers, identify, pass,
    record::Recorder,
    route::{self, Dialect, OwnMessage},
    scan,
    state::Worker,
    stopped,
};
use crate::{catalog::ListKind, http_io::Response, sessions::Session, view::Binding};
use bytes::Bytes;
use http::Method;
use members::{ClientInfo, Members};
use proto::{
    http1::FieldName,
    mcp::{self, Capabilities, Era, bridge::with_params, merged},
    scan::{Envelope, Object},
};
use std::rc::Rc;

/// What becomes of a message.
enum Plan {
    /// The gateway has the result, JSON text.
    Result(Vec<u8>),
    /// The same, and it begins this session.
    Session(Vec<u8>, Session),
    /// It is for this server, with this body and this name of a tool or prompt.
    Server(String, Bytes, Option<String>),
    Listen,
    /// It came from another node, and is dealt with.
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
    match request {
        _ if !context.caller.is_merged() => {
            Box::pin(call::run(worker, context, request, recorder)).await
        }
        Request::Message(body) => Box::pin(message(worker, context, body, recorder)).await,
        Request::Stream(verb) => match route::stream_session(shared, context) {
            Ok(session) if verb == Method::GET => listen::open(
                worker,
                context,
                &Dialect::of_stream(session),
                None,
                recorder,
            ),
            Ok(session) => {
                Box::pin(end(worker, context, Dialect::of_stream(session), recorder)).await
            }
            Err(reply) => reject(shared, context, recorder, reply),
        },
    }
}

/// DELETE: ends what the session has at the servers.
async fn end(
    worker: &Rc<Worker>,
    context: &RequestContext,
    dialect: Dialect,
    mut recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    recorder.dialect(dialect.era, dialect.session.as_ref());
    let decided = decide::decide_own(&worker.shared, context, &mut recorder, None);
    let has_permit = context
        .permit
        .as_ref()
        .ok_or_else(|| error::CALLS_GRANT.reply(None));
    if let Err(reply) = decided.and(has_permit) {
        return reject(&worker.shared, context, recorder, reply);
    }
    session::end(&Members::new(
        worker,
        context,
        &ClientInfo::of(&dialect, None),
    ))
    .await;
    let reply = LocalReply::session_ended();
    recorder.answered(&reply);
    respond(reply)
}

async fn message(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    body: Bytes,
    mut recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    let shared = &worker.shared;
    let planned = async {
        let message = scan::read_one(shared, context, &body)?;
        recorder.message(&message, context.batch_index);
        identify::refresh(shared, context)?;
        let dialect = route::dialect(shared, context, &message)?;
        recorder.dialect(dialect.era, dialect.session.as_ref());
        decide::decide_own(shared, context, &mut recorder, message.request_id())?;
        let (view, caller) = (&context.view, &context.caller);
        stopped::check(shared, view, caller, (&message, dialect.era), &recorder)?;
        let client = ClientInfo::of(&dialect, Some(&message));
        let plan = plan(
            &Members::new(worker, context, &client),
            &message,
            &body,
            &dialect,
        )
        .await?;
        Ok((plan, message, dialect))
    };
    let (plan, message, dialect) = match planned.await {
        Ok(planned) => planned,
        Err(reply) => return reject(shared, context, recorder, reply),
    };
    let (mut result, session) = match plan {
        Plan::Result(result) => (result, None),
        Plan::Session(result, session) => (result, Some(session)),
        Plan::Listen => return listen::open(worker, context, &dialect, Some(&message), recorder),
        Plan::Heard => {
            recorder.write_nothing();
            (Vec::new(), None)
        }
        Plan::Server(server, renamed, name) => {
            let servers = context.caller.grant.servers.get(&*server);
            let own = servers.filter(|binding| binding.server.auth().is_some());
            let scope = own.map(|binding| account::scope(context, &binding.server).into_owned());
            let has_own = |session: &Session| {
                shared
                    .sessions
                    .has_own(session, scope.as_ref().unwrap_or(&server))
            };
            let may_open = |session: &Session| shared.peers.are_possible() && !has_own(session);
            let opening = dialect
                .session
                .filter(may_open)
                .map(|session| (session, context.another()));
            if let Err(reply) = identify::choose_member(shared, context, &server) {
                return reject(shared, context, recorder, reply);
            }
            recorder.server(&context.caller);
            headers::rename(&mut context.headers, name.as_deref());
            // A large body is not kept twice.
            drop(message);
            drop(body);
            let response = Box::pin(call::run(
                worker,
                context,
                Request::Message(renamed),
                recorder,
            ))
            .await;
            if let Some((_, endpoint)) = opening.filter(|(session, _)| has_own(session)) {
                session::announce(worker, endpoint, server);
            }
            return response;
        }
    };
    if dialect.era == Era::Modern {
        result = Object::edited(&result, |result| result.set_text("resultType", "complete"));
    }
    let mut reply = LocalReply::own(message.request_id(), result);
    reply.body = context.caller.bytes.counted(reply.body);
    recorder.dialect(dialect.era, session.as_ref());
    recorder.answered(&reply);
    let mut response = respond(reply);
    if let Some(session) = session {
        let id = session.seal(shared.holder(&context.caller, context.now));
        response.headers.insert(FieldName::McpSessionId, &id);
    }
    response
}

async fn plan(
    members: &Members<'_>,
    message: &Envelope<'_>,
    body: &Bytes,
    dialect: &Dialect,
) -> Result<Plan, LocalReply> {
    let (shared, context, id) = (
        &members.worker.shared,
        members.context,
        message.request_id(),
    );
    let text = |value: serde_json::Value| value.to_string().into_bytes();
    if context.permit.is_none() {
        return Err(error::CALLS_GRANT.reply(id));
    }
    if context.connection.via.is_some() && Box::pin(session::hear(members, message)).await {
        return Ok(Plan::Heard);
    }
    let has_no_session =
        dialect.session.is_none() && id.is_some() && message.method != "initialize";
    if has_no_session && members.demand_session().await {
        return Err(error::SESSIONS_ONLY.reply(id));
    }
    let named = async |kind, name: Option<&str>| {
        let found = names::resolve(members, kind, name.unwrap_or_default()).await;
        found.map_err(|row| row.reply(id))
    };
    match (message.method, dialect.era) {
        ("initialize", Era::Legacy) => {
            members
                .count_session()
                .map_err(|unavailable| LocalReply::unavailable(&unavailable, id))?;
            let version = mcp::session_version(message.initialize_version().as_deref());
            let result = text(members.description(version).initialized(version));
            Ok(Plan::Session(
                result,
                Session::new(version, Capabilities::of(message)),
            ))
        }
        ("server/discover", Era::Modern) => Ok(Plan::Result(text(
            members.description(mcp::MODERN[0]).discovered(),
        ))),
        ("subscriptions/listen", Era::Modern) => Ok(Plan::Listen),
        ("tools/list", era) if members.searches() => Ok(Plan::Result(search::tools(era))),
        ("tools/call", _)
            if members.searches() && message.name.as_deref() == Some(search::FIND) =>
        {
            Ok(Plan::Result(Box::pin(search::find(members, message)).await))
        }
        ("tools/call", era)
            if members.searches() && message.name.as_deref() == Some(search::CALL) =>
        {
            let (binding, own, unwrapped) = Box::pin(search::call(members, message, era)).await?;
            let body = with_params(&unwrapped, |params| params.set_text("name", &own));
            Ok(renamed(context, binding, own, body))
        }
        (method @ ("tools/call" | "prompts/get"), _) => {
            let kind = match method {
                "tools/call" => ListKind::Tools,
                _ => ListKind::Prompts,
            };
            let (binding, own) = named(kind, message.name.as_deref()).await?;
            let body =
                merged::renamed(message, &own).ok_or_else(|| error::UNKNOWN_NAME.reply(id))?;
            Ok(renamed(context, binding, own, body))
        }
        ("tasks/get" | "tasks/result" | "tasks/update" | "tasks/cancel", _) => {
            let task = message.param("taskId").and_then(|task| task.as_str());
            let binding = task.and_then(|task| members.get(merged::task_server(&task)?));
            let server = &binding.ok_or_else(|| error::UNKNOWN_TASK.reply(id))?.server;
            Ok(Plan::Server(server.name.to_string(), body.clone(), None))
        }
        ("resources/read", _) => of_resource(members, message.uri.as_deref(), body, id).await,
        ("completion/complete", _) => {
            let reference = |key| message.param("ref")?.get(key)?.as_str();
            if reference("type").as_deref() != Some("ref/prompt") {
                return of_resource(members, reference("uri").as_deref(), body, id).await;
            }
            let (binding, own) = named(ListKind::Prompts, reference("name").as_deref()).await?;
            let body = with_params(body, |params| {
                params.edit("ref", |prompt| prompt.set_text("name", &own))
            });
            Ok(Plan::Server(
                binding.server.name.to_string(),
                context.caller.bytes.counted(body.into()),
                None,
            ))
        }
        (method, era) => {
            if let Some(kind) = ListKind::of(method) {
                return Box::pin(lists::page(members, kind, message, era))
                    .await
                    .map(Plan::Result);
            }
            if let Some(ticket) = dialect.ticket(shared, context, message) {
                return Ok(Plan::Server(ticket.server, body.clone(), None));
            }
            match (route::own_message(message, era)?, &dialect.session) {
                (Some(OwnMessage::Cancel(id)), Some(session)) => {
                    shared.waiting.cancel(session.key, &id);
                    Box::pin(pass::to_all_nodes(shared, context, body)).await;
                }
                (Some(OwnMessage::Cancel(_) | OwnMessage::Other), _) => {}
                (Some(OwnMessage::SetLevel(_) | OwnMessage::AwaitConnection) | None, _) => {
                    return Err(LocalReply::unknown_method(id, era, method));
                }
            }
            Ok(Plan::Result(b"{}".into()))
        }
    }
}

fn renamed(context: &RequestContext, binding: &Binding, own: String, body: Vec<u8>) -> Plan {
    let body = context.caller.bytes.counted(body.into());
    Plan::Server(binding.server.name.to_string(), body, Some(own))
}

async fn of_resource(
    members: &Members<'_>,
    uri: Option<&str>,
    body: &Bytes,
    id: Option<&[u8]>,
) -> Result<Plan, LocalReply> {
    let server = Box::pin(resources::owner(members, uri.unwrap_or_default())).await;
    Ok(Plan::Server(
        server.ok_or_else(|| error::UNKNOWN_RESOURCE.reply(id))?,
        body.clone(),
        None,
    ))
}
