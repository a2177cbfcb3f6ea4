//! One endpoint for several servers (docs/src/servers.md). A message for one of them is renamed and takes the ordinary way.
//! Lists and streams are put together from ordinary requests to each, so policies apply to them as at the server's own path.

mod listen;
mod lists;
mod members;
mod search;

use super::{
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
};
use crate::{catalog::ListKind, http_io::Response, sessions::Session};
use bytes::Bytes;
use http::Method;
use members::Members;
use proto::{
    http1::FieldName,
    mcp::{self, Capabilities, Era, bridge::with_params},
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
            Ok(session) if verb == Method::GET => {
                let dialect = Dialect {
                    era: Era::Legacy,
                    session: Some(session),
                };
                listen::open(worker, context, &dialect, None, recorder)
            }
            Ok(_) => reject(shared, context, recorder, error::NOTHING_TO_END.reply(None)),
            Err(reply) => reject(shared, context, recorder, reply),
        },
    }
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
        let members = Members::new(worker, context, dialect.capabilities(Some(&message)));
        Ok((
            plan(&members, &message, &body, &dialect).await?,
            message,
            dialect,
        ))
    };
    let (plan, message, dialect) = match planned.await {
        Ok(planned) => planned,
        Err(reply) => return reject(shared, context, recorder, reply),
    };
    let (mut result, session) = match plan {
        Plan::Result(result) => (result, None),
        Plan::Session(result, session) => (result, Some(session)),
        Plan::Listen => return listen::open(worker, context, &dialect, Some(&message), recorder),
        Plan::Server(server, renamed, name) => {
            if let Err(reply) = identify::choose_member(shared, context, &server) {
                return reject(shared, context, recorder, reply);
            }
            recorder.server(&context.caller);
            headers::rename(&mut context.headers, name.as_deref());
            // A large body is not kept twice.
            drop(message);
            drop(body);
            return Box::pin(call::run(
                worker,
                context,
                Request::Message(renamed),
                recorder,
            ))
            .await;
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
    match (message.method, dialect.era) {
        ("initialize", Era::Legacy) => {
            members
                .count_session()
                .map_err(|unavailable| LocalReply::unavailable(&unavailable, id))?;
            let version = mcp::session_version(message.initialize_version().as_deref());
            let result = text(members.description().initialized(version));
            Ok(Plan::Session(
                result,
                Session::new(version, Capabilities::of(message)),
            ))
        }
        ("server/discover", Era::Modern) => {
            Ok(Plan::Result(text(members.description().discovered())))
        }
        ("subscriptions/listen", Era::Modern) => Ok(Plan::Listen),
        ("tools/list", era) if members.searches() => Ok(Plan::Result(search::tools(era))),
        ("tools/call", _)
            if members.searches() && message.name.as_deref() == Some(search::FIND) =>
        {
            Ok(Plan::Result(Box::pin(search::find(members, message)).await))
        }
        ("tools/call", _)
            if members.searches() && message.name.as_deref() == Some(search::CALL) =>
        {
            let (name, unwrapped) =
                search::unwrap(message).ok_or_else(|| error::CALL_TOOL.reply(id))?;
            renamed(members, ListKind::Tools, Some(&name), &unwrapped, id).await
        }
        ("tools/call", _) => {
            renamed(members, ListKind::Tools, message.name.as_deref(), body, id).await
        }
        ("prompts/get", _) => {
            renamed(
                members,
                ListKind::Prompts,
                message.name.as_deref(),
                body,
                id,
            )
            .await
        }
        ("resources/read", _) => of_resource(members, message.uri.as_deref(), body, id).await,
        ("completion/complete", _) => {
            let reference = |key| message.param("ref")?.get(key)?.as_str();
            if reference("type").as_deref() != Some("ref/prompt") {
                return of_resource(members, reference("uri").as_deref(), body, id).await;
            }
            let found = members
                .named(ListKind::Prompts, &reference("name").unwrap_or_default())
                .await;
            let (server, own) = found.ok_or_else(|| error::UNKNOWN_NAME.reply(id))?;
            let body = with_params(body, |params| {
                params.edit("ref", |prompt| prompt.set_text("name", &own))
            });
            Ok(Plan::Server(
                server,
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
                (Some(OwnMessage::SetLevel(_)) | None, _) => {
                    return Err(LocalReply::unknown_method(id, era, method));
                }
            }
            Ok(Plan::Result(b"{}".into()))
        }
    }
}

async fn renamed(
    members: &Members<'_>,
    kind: ListKind,
    name: Option<&str>,
    body: &[u8],
    id: Option<&[u8]>,
) -> Result<Plan, LocalReply> {
    let found = members.named(kind, name.unwrap_or_default()).await;
    let (server, own) = found.ok_or_else(|| error::UNKNOWN_NAME.reply(id))?;
    let body = with_params(body, |params| params.set_text("name", &own));
    Ok(Plan::Server(
        server,
        members.context.caller.bytes.counted(body.into()),
        Some(own),
    ))
}

async fn of_resource(
    members: &Members<'_>,
    uri: Option<&str>,
    body: &Bytes,
    id: Option<&[u8]>,
) -> Result<Plan, LocalReply> {
    let server = Box::pin(lists::owner(members, uri.unwrap_or_default())).await;
    Ok(Plan::Server(
        server.ok_or_else(|| error::UNKNOWN_RESOURCE.reply(id))?,
        body.clone(),
        None,
    ))
}
