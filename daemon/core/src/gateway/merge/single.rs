//! A message for one of an endpoint's servers gets that server's own name, and takes the ordinary way.

use super::{choose::Choice, session};
use crate::{
    gateway::{
        call::{self, NextStep, Request, reject},
        caller::identify,
        decide::outgoing,
        reply::body::ResponseBody,
        request::{
            context::RequestContext,
            error::{self, LocalReply},
            headers,
            record::Recorder,
            scan,
            state::Worker,
            stopped,
        },
        route::ClientProtocol,
    },
    servers::sessions::Session,
};
use bytes::{Buf, Bytes, BytesMut};
use daemon_base::{budget::HeldBytes, clock, heap::rarely, net::http_io::Response};
use http::Method;
use proto::{
    admit::{self, Subject},
    http1::FieldName,
    mcp::Era,
    policy::Verdict,
    scan::{Envelope, unprefix::Unprefixing},
};
use std::rc::Rc;

/// What the server is sent.
#[allow(
    clippy::large_enum_variant,
    reason = "nearly every call is the large one, which a box would cost an allocation"
)]
pub enum Change {
    None,
    /// The client's message without the prefix of its name.
    Unprefix(Unprefixing),
    /// Another body.
    Rewritten(Vec<u8>),
    /// The call that `call_tool` stands for.
    Unwrapped(Vec<u8>),
}

/// `held` counts the memory of `body`.
pub async fn send(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    (server, change): Choice,
    (body, mut held): (Bytes, HeldBytes),
    protocol: ClientProtocol,
    mut recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    let shared = &worker.shared;
    let at_endpoint = context.caller.clone();
    if let Err(reply) = identify::choose_and_keep_member(shared, context, server) {
        return reject(shared, context, recorder, reply);
    }
    recorder.server(&context.caller);
    let is_unwrapped = matches!(change, Change::Unwrapped(_));
    let (body, edit) = match change {
        Change::None => (body, None),
        Change::Unprefix(edit) => {
            // This copies only a body that has other owners, as in a batch.
            let mut buffer = BytesMut::from(body);
            let kept = edit.apply(&mut buffer);
            buffer.truncate(kept.end);
            buffer.advance(kept.start);
            // The count from reading the body stays, because the whole buffer stays in memory.
            if held.is_empty() {
                held.count(buffer.len());
            }
            (buffer.freeze(), Some(edit))
        }
        Change::Rewritten(rewritten) | Change::Unwrapped(rewritten) => {
            // A large body is not kept twice.
            drop(body);
            held.count(rewritten.len());
            (rewritten.into(), None)
        }
    };
    let body = held.with(body);
    let message = match &edit {
        Some(edit) => edit.read(&body),
        None => match scan::read_one(shared, context, &body) {
            Ok(message) => message,
            Err(reply) => return reject(shared, context, recorder, reply),
        },
    };
    let name = if message.mcp_method().names() == proto::mcp::Named::Resource {
        &message.uri
    } else {
        &message.name
    };
    headers::rename(&mut context.headers, name.as_deref());
    if is_unwrapped {
        recorder.message(&message, context.batch_index);
        context.lacks_param_headers = true;
        // Another node that has the server's connection checks them like a client's.
        outgoing::add_param_headers(shared, &context.caller, &message, &mut context.headers);
    }
    recorder.renamed(&message);
    context.set_now(clock::now());
    let connecting = protocol
        .session
        .as_ref()
        .filter(|session| may_connect(worker, context, session));
    let next = match connecting.cloned() {
        None => call::decide(worker, context, &message, &body, protocol, &mut recorder).await,
        Some(session) => {
            let mut endpoint = context.another();
            endpoint.caller = at_endpoint;
            let first = FirstCall { endpoint, session };
            rarely(|| first.decide(worker, context, (&message, &body), protocol, &mut recorder))
                .await
        }
    };
    drop(message);
    call::finish(worker, context, Request::Message(body), next, recorder).await
}

#[inline]
fn may_connect(worker: &Worker, context: &RequestContext, session: &Session) -> bool {
    let access = worker.access(&context.caller, &context.view.bounds);
    access.is_some_and(|access| worker.shared.sessions.may_connect(session, &access))
}

/// A request that may give its session a connection of its own to the server.
struct FirstCall {
    /// The request's context before its server was chosen.
    endpoint: Box<RequestContext>,
    session: Session,
}

impl FirstCall {
    async fn decide(
        self,
        worker: &Rc<Worker>,
        context: &mut RequestContext,
        (message, body): (&Envelope<'_>, &Bytes),
        protocol: ClientProtocol,
        recorder: &mut Recorder,
    ) -> Result<NextStep, LocalReply> {
        let caller = &self.endpoint.caller;
        let sessions = &worker.shared.sessions;
        if sessions
            .has_ended_anywhere(&self.session, caller.owner(), &caller.endpoint)
            .await
        {
            return Err(error::SESSION_UNKNOWN.reply(message.request_id()));
        }
        let asked = (message, protocol.era);
        let is_stopped = stopped::check(
            &worker.shared,
            &context.view,
            &context.caller,
            asked,
            recorder.request(),
        )
        .is_err();
        if !is_stopped && message.request_id().is_some() && context.permit.is_some() {
            self.request_leases(worker, context, message);
            session::claim_listing(
                worker,
                &self.endpoint,
                context,
                &self.session,
                message.method,
            )
            .await;
            context.set_now(clock::now());
        }
        let next = call::decide(worker, context, message, body, protocol, recorder).await;
        if let Some(access) = worker.access(&context.caller, &context.view.bounds) {
            // The session may have been deleted while its process started.
            if sessions.has_ended(&self.session) {
                sessions.end_own(&self.session, &access, true).await;
                return next;
            }
            if !matches!(next, Ok(NextStep::Forward(_))) {
                sessions.note_unsent_call(&self.session, &access);
            }
        }
        // Whatever is decided about this request, the next one finds the connection as the session needs it.
        session::prepare(
            worker,
            &self.endpoint,
            &self.session,
            &context.caller.server,
        )
        .await;
        next
    }

    /// Lets the ledger commit the call's leases while it records the connection. The verdict here
    /// only predicts the charges: the decision that follows takes them.
    fn request_leases(&self, worker: &Worker, context: &RequestContext, message: &Envelope<'_>) {
        let caller = &context.caller;
        let limiter = &worker.shared.limiter;
        // Another node may hold the process, and would then need that quota.
        let is_decided_here = !worker.shared.peers.are_possible()
            || (worker.access(caller, &context.view.bounds))
                .is_some_and(|own| !own.holds_sessions());
        let binding = caller.grant.servers.get(&caller.server);
        let Some(binding) = binding.filter(|_| is_decided_here) else {
            return;
        };
        let session_name = self.session.name.text();
        let payer = admit::Caller {
            grant: caller.owner(),
            keys: None,
            session: Some(&session_name),
            types: None,
            unix_ms: context.now.unix_ms,
        };
        if let Ok(subject) = Subject::of(message, Era::Legacy, None, &[])
            && let Verdict::Admit { charges, .. } =
                admit::admit(&subject, binding.policy.as_deref(), &payer, limiter.usage())
        {
            limiter.request_ahead(&charges, context.now);
        }
    }
}

/// A GET that resumes the stream of one server after its event with this id.
pub async fn resume(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    server: &str,
    event: &str,
    mut recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    if let Err(reply) = identify::choose_member(&worker.shared, context, server) {
        return reject(&worker.shared, context, recorder, reply);
    }
    recorder.server(&context.caller);
    context.headers.insert(FieldName::LastEventId, event);
    call::run(worker, context, Request::Stream(Method::GET), recorder).await
}
