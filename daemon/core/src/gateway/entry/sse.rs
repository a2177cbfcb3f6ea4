//! Clients over HTTP+SSE (2024-11-05). Each has one event stream, on which all replies arrive. The node that has the stream
//! keeps the session id for it, and treats its messages like those of any session.

use super::one_stream::{self, SessionWatch};
use crate::{
    gateway::{
        SSE,
        call::{Request, own_stream, reject},
        merge,
        reply::body::{ResponseBody, respond, send_event},
        request::{
            context::RequestContext,
            error::{self, LocalReply},
            record::Recorder,
            scan,
            state::{EventSender, SharedState, SseClient, Worker},
        },
        send::pass::{self, PassError, Passed},
    },
    servers::sessions::Ticket,
};
use bytes::Bytes;
use daemon_base::{
    clock,
    net::http_io::Response,
    tasks::spawn_local,
    view::{ALL_SERVERS, View},
};
use http::Method;
use proto::http1::FieldName;
use std::{rc::Rc, sync::Arc};
use tokio::sync::watch;

/// A client's entry in the table. Dropping it ends the session.
struct Connected {
    worker: Rc<Worker>,
    context: Box<RequestContext>,
    key: u128,
    session: SessionWatch,
}

impl Connected {
    /// Passes on what the server sends outside of requests.
    async fn listen(self, out: EventSender) {
        let send = async |message| {
            send_event(message, None, &self.context, &out).await;
        };
        one_stream::listen(&self.worker, &self.context, self.session.clone(), send).await;
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        let shared = &self.worker.shared;
        shared.sse_clients.remove(&self.key);
        // In a shutdown its calls may still finish.
        if shared.drain.phase() < daemon_base::drain::Phase::Stopping
            && let Some(session) = &*self.session.borrow()
        {
            let worker = self.worker.clone();
            let mut context = one_stream::in_session(&self.context, Some(session));
            spawn_local(async move {
                one_stream::without_body(&worker, &mut context, Method::DELETE).await
            });
        }
    }
}

fn parameter<'q>(query: Option<&'q str>, name: &str) -> Option<&'q str> {
    let mut pairs = query?.split('&');
    pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// The endpoint of a path that ends in `/sse`, and whether the request is one of HTTP+SSE. `/mcp/sse` is the stream of `/mcp`
/// unless something has that name. The URL for messages names its endpoint in the query: some clients resolve it against the
/// root, not against the URL of the stream.
#[cold]
pub fn endpoint<'a>(
    shared: &SharedState,
    name: &'a str,
    is_sse: bool,
    query: Option<&'a str>,
) -> (&'a str, bool) {
    let is_taken =
        |view: Arc<View>| view.servers.contains_key(name) || view.endpoints.contains_key(name);
    match parameter(query, "endpoint") {
        _ if !is_sse && shared.views.load().is_some_and(is_taken) => (name, false),
        Some(named) => (named, true),
        None if is_sse => (name, true),
        None => (ALL_SERVERS, true),
    }
}

/// GET: opens the stream, whose first event names the URL for messages.
#[cold]
pub fn open(
    worker: &Rc<Worker>,
    context: &RequestContext,
    path: &str,
    recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    let shared = &worker.shared;
    own_stream::open(shared, context, recorder, |out| {
        let (key, (sender, session)) = (clock::request_id().0, watch::channel(None));
        let ticket = Ticket {
            node: shared.peers.own(),
            key,
            server: String::new(),
        };
        let sealed = ticket.seal(shared.holder(&context.caller, context.now), SSE.as_bytes());
        // The URL is relative, since a proxy may serve the gateway below a path of its own.
        let mut url = format!(
            "{}?session={sealed}",
            path.rsplit('/').next().unwrap_or_default()
        );
        if *context.caller.endpoint != *ALL_SERVERS {
            url += &format!("&endpoint={}", context.caller.endpoint);
        }
        let _ = out.try_send(Ok(format!("event: endpoint\ndata: {url}\n\n").into()));
        shared.sse_clients.insert(
            key,
            SseClient {
                out: out.clone(),
                session: sender,
            },
        );
        let context = context.another();
        Connected {
            worker: worker.clone(),
            context,
            key,
            session,
        }
        .listen(out)
    })
}

fn path(context: &RequestContext, sealed: &str) -> String {
    format!("{}{SSE}?session={sealed}", context.caller.path())
}

/// POST: accepts a message, whose reply goes to the stream.
pub async fn post(
    worker: &Rc<Worker>,
    mut context: Box<RequestContext>,
    query: Option<&str>,
    body: Bytes,
    recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    let shared = &worker.shared;
    let Some(sealed) = parameter(query, "session") else {
        return reject(shared, &context, recorder, error::SSE_ONLY.reply(None));
    };
    let ticket = Ticket::open(
        sealed,
        shared.holder(&context.caller, context.now),
        SSE.as_bytes(),
    );
    if let Some(ticket) = ticket
        .as_ref()
        .filter(|ticket| ticket.node != shared.peers.own())
    {
        let path = path(&context, sealed);
        let passed = Passed {
            verb: &Method::POST,
            path,
            body,
            id: None,
            is_endless: false,
            continues_call: true,
        };
        let permit = context.permit.take();
        let passing = pass::to_node(worker, &context, permit, ticket.node, passed, async {
            false
        });
        let (row, recorder) = match recorder.passing(passing).await {
            Ok(response) => return response,
            Err((PassError::Gone, recorder)) => (error::SESSION_UNKNOWN, recorder),
            Err((PassError::Failed(row), recorder)) => (row, recorder),
        };
        return reject(shared, &context, recorder, row.reply(None));
    }
    let Some(client) = ticket.and_then(|ticket| Some(shared.sse_clients.get(&ticket.key)?.clone()))
    else {
        return reject(
            shared,
            &context,
            recorder,
            error::SESSION_UNKNOWN.reply(None),
        );
    };
    let id = match scan::read_one(shared, &mut context, &body) {
        Ok(message) => message.request_id().map(<[u8]>::to_vec),
        Err(reply) => return reject(shared, &context, recorder, reply),
    };
    if context.permit.is_none() {
        return reject(
            shared,
            &context,
            recorder,
            error::CALLS_GRANT.reply(id.as_deref()),
        );
    }
    context.headers.remove(FieldName::McpSessionId);
    if let Some(session) = &*client.session.borrow() {
        context.headers.insert(FieldName::McpSessionId, session);
    }
    let (worker, request) = (worker.clone(), Request::Message(body));
    let Some(id) = id else {
        return merge::run(&worker, &mut context, request, recorder).await;
    };
    spawn_local(async move {
        // A call that is held ends with its client. One that was forwarded goes on without it.
        let caller = context.another();
        let reply = tokio::select! {
            biased;
            reply = merge::run(&worker, &mut context, request, recorder) => reply,
            () = client.out.closed() => return,
        };
        // A reply that waits for a client that does not read counts as a call.
        let permit = context.caller.calls.grant.try_take(usize::MAX);
        if let Some(id) = reply.headers.get(FieldName::McpSessionId) {
            client.session.send_replace(Some(id.into()));
        }
        one_stream::send_reply(&worker, &caller, &id, reply, &client.out).await;
        drop(permit);
    });
    respond(LocalReply::own(None, ""))
}
