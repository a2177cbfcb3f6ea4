//! What a session at an endpoint for several servers tells all servers that it has called: its log level, a change of its roots,
//! a request for its tasks, and its end. Its calls, its stream and its DELETE may each come to another node, so the nodes tell
//! each other with notifications of their own.

use super::{
    lists::{MISSING, Missing},
    members::{ClientInfo, Members},
};
use crate::{
    gateway::{
        call::Request,
        request::{context::RequestContext, state::Worker},
        send::pass,
    },
    servers::{
        catalog::LIST_WAIT,
        sessions::{Session, Slot},
        upstream::{
            messages::Messages,
            pages::{ListEnd, PageFailure, follow, page_in},
        },
    },
};
use bytes::Bytes;
use daemon_base::{tasks::spawn_local, view::Binding};
use futures_util::future::{OptionFuture, join_all};
use proto::{
    mcp::{self, bridge::LogLevel},
    scan::{self, Envelope, Object},
};
use serde_json::json;
use std::{rc::Rc, sync::Arc};
use tokio::time::timeout;

/// The session needs the connection to `params.server` on which it has listed. `params.calls` says
/// whether that is for a call of a tool.
const CLAIMED: &str = "notifications/tollgate/claimed";
/// The session has got a connection to `params.server`.
const CONNECTED: &str = "notifications/tollgate/connected";
/// Its client has ended it. The sender tells the servers in `params.found`. A connection to any
/// other was still being opened, so the node that has it tells that server.
const ENDED: &str = "notifications/tollgate/ended";
/// A server has sent `params.message`, which the session's stream is to carry.
const RELAYED: &str = "notifications/tollgate/relayed";
/// Longest such message, bytes.
const RELAYED_BYTES_MAX: usize = 64 << 10;
const SET_LEVEL: &str = "logging/setLevel";

async fn tell_nodes(members: &Members<'_>, message: &Bytes) {
    let shared = &members.worker.shared;
    if shared.peers.are_possible() {
        pass::to_all_nodes(shared, members.context, message).await;
    }
}

/// Acts on a notification of another node; `false`: the message is none.
pub async fn hear(members: &Members<'_>, message: &Envelope<'_>) -> bool {
    let named = || members.get(&message.param("server")?.as_str()?);
    match message.method {
        CLAIMED => {
            if let Some(session) = &members.client.session
                && let Some(context) =
                    named().and_then(|binding| members.context_at(&binding.server.name))
                && let Some(mut access) =
                    members.worker.access(&context.caller, &context.view.bounds)
            {
                access.calls_tool =
                    message.param("calls").and_then(|calls| calls.as_bool()) == Some(true);
                let sessions = &members.worker.shared.sessions;
                Box::pin(sessions.hand_over_listing(session, members.token(), &access)).await;
            }
        }
        CONNECTED => {
            if let Some(binding) = named() {
                look_for_own(members, binding).await;
                move_to_own(members, binding).await;
            }
        }
        RELAYED => {
            if let Some(relayed) = message.param("message").and_then(|text| text.as_str()) {
                keep_for_stream(members, relayed.as_bytes());
            }
        }
        ENDED => end_here(members, Some(message)).await,
        SET_LEVEL => {
            let level = message
                .param("level")
                .and_then(|level| LogLevel::named(&level.as_str()?));
            level
                .into_iter()
                .for_each(|level| note_log_level(members, level));
        }
        _ => return false,
    }
    true
}

/// If the session has listed on another node's connection, has that node make it the session's own.
/// The request with this `context` and `method` then finds it in the ledger, or else opens one.
pub async fn claim_listing(
    worker: &Worker,
    endpoint: &RequestContext,
    context: &RequestContext,
    session: &Session,
    method: &str,
) {
    let shared = &worker.shared;
    let bounds = &context.view.bounds;
    let token = context.agent();
    if let Some(access) = worker.access(&context.caller, bounds)
        && let Some(node) = shared.sessions.listing_node(session, token, &access).await
    {
        let params = json!({ "server": &*access.server.name, "calls": method == "tools/call" });
        let claimed = mcp::notification(CLAIMED, &params).into();
        Box::pin(pass::tell_node(
            shared,
            endpoint,
            node,
            &claimed,
            bounds.list_wait,
        ))
        .await;
    }
}

/// Makes a new connection of the session ready for its first request: the session's stream hears it, on whichever node that is,
/// and it has the session's log level. `endpoint` is the context before the server was chosen.
pub async fn prepare(
    worker: &Rc<Worker>,
    endpoint: &RequestContext,
    session: &Session,
    server: &str,
) {
    let client = ClientInfo {
        is_modern: false,
        capabilities: session.capabilities.clone(),
        session: Some(session.clone()),
    };
    let members = Members::new(worker, endpoint, &client);
    let Some(binding) = members
        .get(server)
        .filter(|binding| members.own(binding).is_some())
    else {
        return;
    };
    let connected = mcp::notification(CONNECTED, &json!({ "server": server })).into();
    let level = async {
        if let Some(level) = worker.shared.sessions.log_level(session) {
            send_log_level(&members, binding, level).await;
        }
    };
    tokio::join!(
        tell_nodes(&members, &connected),
        move_to_own(&members, binding),
        level
    );
}

/// Gives the session a connection of its own before any call does. The list that follows reports a failure.
pub async fn connect(members: &Members<'_>, binding: &Binding) {
    if let Some(session) = &members.client.session
        && let Some(context) = members.context_at(&binding.server.name)
    {
        claim_listing(members.worker, members.context, &context, session, "ping").await;
        let _ = members.response(binding, true, "ping", &json!({})).await;
        prepare(
            members.worker,
            members.context,
            session,
            &binding.server.name,
        )
        .await;
    }
}

/// The response to a request of the gateway on the session's own connection. No client reads that reply, so the server's
/// requests and notifications in it go to the session's stream.
pub async fn response(
    members: &Members<'_>,
    mut reply: Messages,
) -> Result<Option<Vec<u8>>, String> {
    while let Some(message) = reply.next().await.map_err(|error| error.detail)? {
        if reply.is_response(&message) {
            return Ok(Some(scan::repair::text(&message).unwrap_or(message)));
        }
        // A server may announce a change with each list, and the client would never stop listing.
        let method = Object::read(&message).and_then(|message| message.text("method"));
        if method.is_some_and(|method| !method.ends_with("/list_changed"))
            && message.len() <= RELAYED_BYTES_MAX
            && !keep_for_stream(members, &message)
        {
            let params = json!({ "message": String::from_utf8_lossy(&message) });
            tell_nodes(members, &mcp::notification(RELAYED, &params).into()).await;
        }
    }
    Ok(None)
}

/// Returns whether the session's stream is on this node.
fn keep_for_stream(members: &Members<'_>, message: &[u8]) -> bool {
    let (caller, sessions) = (&members.context.caller, &members.worker.shared.sessions);
    let keep =
        |session| sessions.keep_for_stream(session, caller.owner(), &caller.endpoint, message);
    members.client.session.as_ref().is_some_and(keep)
}

/// Leaves the shared connection, and waits until the session's stream hears its own.
async fn move_to_own(members: &Members<'_>, binding: &Binding) {
    if let Some(session) = members.own(binding)
        && let Some(context) = members.context_at(&binding.server.name)
        && let Some(access) = members.worker.access(&context.caller, &context.view.bounds)
    {
        let sessions = &members.worker.shared.sessions;
        if let Some(ending) = sessions.leave_listing(session, members.token(), &access) {
            spawn_local(ending);
        }
        sessions.until_followed(session, &access).await;
    }
}

/// Finds out whether the session has a connection to this server that this node does not know.
pub async fn look_for_own(members: &Members<'_>, binding: &Binding) -> Option<Arc<Slot>> {
    let session = members.client.session.as_ref()?;
    let context = members.context_at(&binding.server.name)?;
    let access = members
        .worker
        .access(&context.caller, &context.view.bounds)?;
    members
        .worker
        .shared
        .sessions
        .own_slot(session, &access)
        .await
}

/// The servers to which the session has connections of its own.
async fn called<'a>(members: &Members<'a>) -> Vec<&'a Binding> {
    let mut all = members.all();
    join_all(all.iter().map(|binding| look_for_own(members, binding))).await;
    all.retain(|binding| members.own(binding).is_some());
    all
}

/// Sends a notification of the client to each of them.
pub async fn tell_servers(members: &Members<'_>, notification: &Bytes) {
    let told = called(members).await.into_iter().map(async |binding| {
        let context = members.context_at(&binding.server.name)?;
        Some(
            members
                .send(context, Request::Message(notification.clone()))
                .await,
        )
    });
    let _ = timeout(LIST_WAIT, join_all(told)).await;
}

/// Sets the level at the servers that the session has called. The nodes keep it for the others. `request` is the client's.
pub async fn set_log_level(members: &Members<'_>, level: LogLevel, request: &Bytes) {
    note_log_level(members, level);
    let at_servers = async {
        let called = called(members).await.into_iter();
        join_all(called.map(|binding| send_log_level(members, binding, level))).await;
    };
    tokio::join!(tell_nodes(members, request), at_servers);
}

fn note_log_level(members: &Members<'_>, level: LogLevel) {
    let caller = &members.context.caller;
    if let Some(session) = &members.client.session {
        members.worker.shared.sessions.set_log_level(
            session,
            caller.owner(),
            &caller.endpoint,
            level,
        );
    }
}

/// A server without log messages answers with an error, which the client need not see.
async fn send_log_level(members: &Members<'_>, binding: &Binding, level: LogLevel) {
    let params = json!({ "level": level.name() });
    let setting = async {
        let reply = members
            .request(&binding.server.name, true, SET_LEVEL, &params)
            .await?;
        response(members, reply).await.ok()
    };
    if Members::may(binding, SET_LEVEL) {
        let _ = timeout(LIST_WAIT, setting).await;
    }
}

/// The result of `tasks/list`: all tasks that the session has at its servers, and the servers that have not listed theirs.
pub async fn tasks(members: &Members<'_>) -> Vec<u8> {
    let called = called(members).await;
    let wait = members.context.view.bounds.list_wait;
    let bytes_max = members.context.view.bounds.reply_bytes / called.len().max(1);
    let listed = called.iter().map(async |binding| {
        let mut tasks = Vec::new();
        let listed = timeout(wait, tasks_at(members, binding, &mut tasks, bytes_max)).await;
        let listed =
            listed.unwrap_or_else(|_| Err("it has not answered yet (bounds.list_wait)".into()));
        let server = binding.server.name.to_string();
        (tasks, listed.err().map(|reason| Missing { server, reason }))
    });
    let (tasks, missing): (Vec<_>, Vec<_>) = join_all(listed).await.into_iter().unzip();
    let missing: Vec<_> = missing.into_iter().flatten().collect();
    let mut result = Object::default();
    result.set(
        "tasks",
        [b"[", &tasks.concat().join(&b',')[..], b"]"].concat(),
    );
    if !missing.is_empty() {
        result.set("_meta", json!({ MISSING: missing }).to_string());
    }
    result.to_json()
}

/// Adds the tasks on all pages of one server. An error says why the rest is missing.
async fn tasks_at(
    members: &Members<'_>,
    binding: &Binding,
    tasks: &mut Vec<Vec<u8>>,
    mut room: usize,
) -> Result<(), String> {
    if let Some(denial) = Members::denial(binding, "tasks/list") {
        return Err(format!("its list is denied: {}", denial.message));
    }
    let too_long = || "its list is cut at bounds.reply_bytes".to_owned();
    let end = follow::<String>(async |asked| {
        let reply = members
            .request(&binding.server.name, true, "tasks/list", &asked)
            .await;
        let reply = reply.ok_or_else(|| "the grant no longer has it".to_owned())?;
        let response = response(members, reply).await;
        let response = response?.unwrap_or_default();
        let response = Object::read(&response).unwrap_or_default();
        let Some(page) = page_in(&response, &binding.server)? else {
            return Ok(None);
        };
        let unreadable = || PageFailure::Declined("its reply cannot be read".to_owned());
        let listed = page.get("tasks").ok_or_else(unreadable)?;
        room = room.checked_sub(listed.len()).ok_or_else(too_long)?;
        tasks.extend(
            scan::Value::new(listed)
                .elements()
                .map(|task| task.raw().to_vec()),
        );
        Ok(page.text("nextCursor"))
    });
    (end.await? == ListEnd::Whole)
        .then_some(())
        .ok_or_else(too_long)
}

/// Ends the session and its connections, on all nodes.
pub async fn end(members: &Members<'_>) {
    // Noting the end takes a slot, for which a full table would forget these.
    let _slots = join_all(members.bindings().map(|own| look_for_own(members, own))).await;
    let found = members
        .bindings()
        .filter(|binding| members.own(binding).is_some());
    let found = Vec::from_iter(found.map(|binding| &*binding.server.name));
    let ended = mcp::notification(ENDED, &json!({ "found": found })).into();
    tokio::join!(end_here(members, None), tell_nodes(members, &ended));
}

/// Without another node's `notice`, the client has told this node, which tells the ledger.
async fn end_here(members: &Members<'_>, notice: Option<&Envelope<'_>>) {
    let is_first = notice.is_none();
    let found = notice.and_then(|notice| notice.param("found"));
    let Some(session) = &members.client.session else {
        return;
    };
    if !is_first {
        // A call that still waits on this node must not be sent either.
        let shared = &members.worker.shared;
        shared.cancel_all(session.key, members.context.began_ns);
    }
    let ending = members.bindings().filter_map(|binding| {
        let session = session.clone();
        let worker = members.worker.clone();
        let context = members.context_at(&binding.server.name)?;
        let tells_server = found.as_ref().map_or(is_first, |found| {
            let mut names = found.elements().filter_map(|name| name.as_str());
            names.all(|name| *name != *binding.server.name)
        });
        // In a task of its own it goes on if the client, or the node that has told this one, stops waiting.
        Some(spawn_local(async move {
            if let Some(access) = worker.access(&context.caller, &context.view.bounds) {
                let sessions = &worker.shared.sessions;
                let token = context.agent();
                let leaving = OptionFuture::from(sessions.leave_listing(&session, token, &access));
                tokio::join!(leaving, sessions.end_own(&session, &access, tells_server));
            }
        }))
    });
    let RequestContext { caller, view, .. } = members.context;
    let life = is_first.then_some(view.bounds.session_life);
    let noting =
        members
            .worker
            .shared
            .sessions
            .note_end(session, caller.owner(), &caller.endpoint, life);
    let _ = tokio::join!(noting, timeout(LIST_WAIT, join_all(ending)));
}
