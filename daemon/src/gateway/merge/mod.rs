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
mod single;

use super::{
    body::{ResponseBody, respond},
    call::{self, Request, reject},
    context::RequestContext,
    decide,
    error::{self, LocalReply},
    identify, pass,
    record::Recorder,
    route::{self, Dialect, OwnMessage},
    scan,
    state::Worker,
    stopped,
};
use crate::{budget::HeldBytes, catalog::ListKind, http_io::Response, sessions::Session};
use bytes::Bytes;
use http::Method;
use members::{ClientInfo, Members};
use proto::{
    http1::FieldName,
    id::ServerName,
    mcp::{self, Capabilities, Era, bridge::with_params, merged},
    scan::{Envelope, Object, unprefix::Unprefixing},
};
use single::Change;
use std::rc::Rc;

/// What becomes of a message.
enum Plan {
    /// The gateway has the result, JSON text.
    Result(Vec<u8>),
    /// The same, and it begins this session.
    Session(Vec<u8>, Session),
    Server(ServerName, Change),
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
        Request::Message(body) => {
            let held = context.caller.bytes.hold();
            Box::pin(message(worker, context, (body, held), recorder)).await
        }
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
    let planned = async {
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
        Ok((plan, dialect))
    };
    let (plan, dialect) = match planned.await {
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
        Plan::Server(server, change) => {
            drop(message);
            let (to, body) = ((server, change), (body, held));
            return single::send(worker, context, to, body, dialect, recorder).await;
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
            let change = Change::Rewritten(body, Some(own));
            Ok(Plan::Server(binding.server.name.clone(), change))
        }
        (method @ ("tools/call" | "prompts/get"), _) => {
            let kind = match method {
                "tools/call" => ListKind::Tools,
                _ => ListKind::Prompts,
            };
            let shown = message.name.as_deref().unwrap_or_default();
            let found = names::resolve(members, kind, shown).await;
            let (binding, own) = found.map_err(|row| row.reply(id))?;
            let change = match Unprefixing::of(body, message, &own) {
                Some(edit) => Change::Unprefix(edit),
                None => Change::Rewritten(
                    merged::renamed(message, &own).ok_or_else(|| error::UNKNOWN_NAME.reply(id))?,
                    Some(own.into()),
                ),
            };
            Ok(Plan::Server(binding.server.name.clone(), change))
        }
        ("tasks/get" | "tasks/result" | "tasks/update" | "tasks/cancel", _) => {
            let task = message.param("taskId").and_then(|task| task.as_str());
            let binding = task.and_then(|task| members.get(merged::task_server(&task)?));
            let server = &binding.ok_or_else(|| error::UNKNOWN_TASK.reply(id))?.server;
            Ok(Plan::Server(server.name.clone(), Change::None))
        }
        ("resources/read", _) => of_resource(members, message.uri.as_deref(), id).await,
        ("completion/complete", _) => {
            let reference = |key| message.param("ref")?.get(key)?.as_str();
            if reference("type").as_deref() != Some("ref/prompt") {
                return of_resource(members, reference("uri").as_deref(), id).await;
            }
            let shown = reference("name").unwrap_or_default();
            let found = Box::pin(names::resolve(members, ListKind::Prompts, &shown)).await;
            let (binding, own) = found.map_err(|row| row.reply(id))?;
            let body = with_params(body, |params| {
                params.edit("ref", |prompt| prompt.set_text("name", &own))
            });
            let change = Change::Rewritten(body, None);
            Ok(Plan::Server(binding.server.name.clone(), change))
        }
        (method, era) => {
            if let Some(kind) = ListKind::of(method) {
                return Box::pin(lists::page(members, kind, message, era))
                    .await
                    .map(Plan::Result);
            }
            if let Some(ticket) = dialect.ticket(shared, context, message) {
                return Ok(Plan::Server(ServerName::new(&ticket.server), Change::None));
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

async fn of_resource(
    members: &Members<'_>,
    uri: Option<&str>,
    id: Option<&[u8]>,
) -> Result<Plan, LocalReply> {
    let server = Box::pin(resources::owner(members, uri.unwrap_or_default())).await;
    let server = server.ok_or_else(|| error::UNKNOWN_RESOURCE.reply(id))?;
    Ok(Plan::Server(ServerName::new(&server), Change::None))
}
