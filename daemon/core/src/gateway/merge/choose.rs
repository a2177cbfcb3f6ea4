//! Finds the one server that a message is for: by the name or URI that it has, or by an id that begins with the server's name.

use super::{members::Members, names, resources, search, single::Change};
use crate::{
    gateway::{
        request::{
            context::RequestContext,
            error::{self, LocalReply},
        },
        route::ClientProtocol,
    },
    servers::catalog::ListKind,
};
use bytes::Bytes;
use daemon_base::{heap::rarely, view::Binding};
use proto::{
    http1::FieldName,
    mcp::{Named, apps, bridge::with_params, merged},
    scan::{Envelope, unprefix::Unprefixing},
};
use proto_ledger::id::ServerName;

/// A server, and how the message must change for it.
pub type Choice = (ServerName, Change);

/// `None`: the message is for the gateway, or for all servers.
pub async fn server(
    members: &Members<'_>,
    message: &Envelope<'_>,
    body: &Bytes,
    protocol: &ClientProtocol,
) -> Result<Option<Choice>, LocalReply> {
    let id = message.request_id();
    if members.context.permit.is_none() {
        return Err(error::CALLS_GRANT.reply(id));
    }
    let has_no_session =
        protocol.session.is_none() && id.is_some() && message.method != "initialize";
    if has_no_session && members.demand_session().await {
        return Err(error::SESSIONS_ONLY.reply(id));
    }
    let name = message.name.as_deref().unwrap_or_default();
    let kind = match message.method {
        "tools/call" if name == search::FIND && members.searches() => return Ok(None),
        "tools/call" if name == search::CALL && members.searches() => {
            let (binding, own, unwrapped) =
                rarely(|| search::call(members, message, protocol.era)).await?;
            let body = with_params(&unwrapped, |params| params.set_text("name", &own));
            return Ok(Some((binding.server.name.clone(), Change::Unwrapped(body))));
        }
        "tools/call" => ListKind::Tools,
        "prompts/get" => ListKind::Prompts,
        _ if message.mcp_method().names() == Named::Event => ListKind::Events,
        _ => return rarely(|| without_name(members, message, body, protocol)).await,
    };
    let found = names::resolve(members, kind, name).await;
    let (binding, own) = found.map_err(|row| row.reply(id))?;
    let change = match Unprefixing::of(body, message, &own) {
        Some(edit) => Change::Unprefix(edit),
        None => Change::Rewritten(
            merged::renamed(message, &own).ok_or_else(|| error::UNKNOWN_NAME.reply(id))?,
        ),
    };
    Ok(Some((binding.server.name.clone(), change)))
}

/// The server of a message that names no tool, prompt or event.
async fn without_name(
    members: &Members<'_>,
    message: &Envelope<'_>,
    body: &Bytes,
    protocol: &ClientProtocol,
) -> Result<Option<Choice>, LocalReply> {
    let id = message.request_id();
    let of_task = || {
        let task = message.param("taskId")?.as_str()?;
        members.get(merged::split_id(&task)?.0)
    };
    let of_resource = async |uri: Option<&str>| {
        let server = resources::owner(members, uri.unwrap_or_default()).await;
        let binding = server.and_then(|server| members.get(&server));
        binding.ok_or_else(|| error::UNKNOWN_RESOURCE.reply(id))
    };
    let reference = |key| message.param("ref")?.get(key)?.as_str();
    let binding = match message.mcp_method().names() {
        Named::Task => Some(of_task().ok_or_else(|| error::UNKNOWN_TASK.reply(id))?),
        Named::Resource => {
            if let Some((page, server)) = message.uri.as_deref().and_then(apps::split_page) {
                let binding = members
                    .get(server)
                    .ok_or_else(|| error::UNKNOWN_RESOURCE.reply(id))?;
                let body = with_params(body, |params| params.set_text("uri", page));
                return Ok(Some((binding.server.name.clone(), Change::Rewritten(body))));
            }
            Some(of_resource(message.uri.as_deref()).await?)
        }
        Named::Skill | Named::Directory => Some(of_resource(message.uri.as_deref()).await?),
        Named::Reference if reference("type").as_deref() == Some("ref/prompt") => {
            let shown = reference("name").unwrap_or_default();
            let found = names::resolve(members, ListKind::Prompts, &shown).await;
            let (binding, own) = found.map_err(|row| row.reply(id))?;
            let body = with_params(body, |params| {
                params.edit("ref", |prompt| prompt.set_text("name", &own))
            });
            return Ok(Some((binding.server.name.clone(), Change::Rewritten(body))));
        }
        Named::Reference => Some(of_resource(reference("uri").as_deref()).await?),
        Named::Nothing | Named::Subscriptions | Named::Tool | Named::Prompt | Named::Event => {
            without_target(members, message, protocol)
        }
    };
    Ok(binding.map(|binding| (binding.server.name.clone(), Change::None)))
}

/// The server of a message whose parameters name nothing of a single server.
fn without_target<'a>(
    members: &Members<'a>,
    message: &Envelope<'_>,
    protocol: &ClientProtocol,
) -> Option<&'a Binding> {
    let shared = &members.worker.shared;
    match message.method {
        // If every policy denies it, the first server's says so.
        method @ "logging/setLevel" => {
            let is_allowed = members
                .bindings()
                .any(|binding| Members::may(binding, method));
            members.all().first().copied().filter(|_| !is_allowed)
        }
        "notifications/cancelled" => {
            let request = protocol
                .session
                .as_ref()
                .zip(message.cancelled_request_id());
            let server =
                request.and_then(|(session, id)| shared.sessions.requests.server_of(session, id));
            server.and_then(|server| members.get(&server))
        }
        "" | "notifications/progress" => {
            let asker = protocol
                .ticket(shared, members.context, message)
                .map(|ticket| ticket.server);
            let asker = asker.or_else(|| merged::server_of_answer(message));
            asker.and_then(|server| members.get(&server))
        }
        method => of_extra_method(members, method),
    }
}

/// The only server that has a vendor's method among its `extra_methods`.
fn of_extra_method<'a>(members: &Members<'a>, method: &str) -> Option<&'a Binding> {
    let has_it = |binding: &&Binding| {
        binding
            .server
            .extra_methods
            .iter()
            .any(|extra| extra == method)
    };
    let mut having = members.bindings().filter(has_it);
    having
        .next()
        .filter(|_| having.next().is_none() && proto::mcp::known_method(method).is_none())
}

/// The server whose stream a GET resumes, and that server's id of the last event.
pub fn resumed(context: &RequestContext) -> Option<(String, String)> {
    let (server, event) = merged::split_id(context.headers.get(FieldName::LastEventId)?)?;
    let is_known = context.caller.grant.servers.contains_key(server);
    is_known.then(|| (server.to_owned(), event.to_owned()))
}
