//! A message for one of an endpoint's servers gets that server's own name, and takes the ordinary way.

use super::session;
use crate::{
    budget::HeldBytes,
    clock,
    gateway::{
        account,
        body::ResponseBody,
        call::{self, Request, reject},
        context::RequestContext,
        headers, identify,
        record::Recorder,
        route::Dialect,
        state::Worker,
    },
    http_io::Response,
    sessions::Session,
};
use bytes::{Buf, Bytes, BytesMut};
use proto::{id::ServerName, scan::unprefix::Unprefixing};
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
    /// Another body, with this name of a tool or prompt.
    Rewritten(Vec<u8>, Option<String>),
}

/// `held` counts the memory of `body`.
pub async fn send(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    (server, change): (ServerName, Change),
    (body, mut held): (Bytes, HeldBytes),
    dialect: Dialect,
    mut recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    let shared = &worker.shared;
    let opening = (dialect.session.as_ref())
        .filter(|_| shared.peers.are_possible())
        .and_then(|session| Opening::of(worker, context, session, &server));
    if let Err(reply) = identify::choose_and_keep_member(shared, context, &server) {
        return reject(shared, context, recorder, reply);
    }
    recorder.server(&context.caller);
    let response = match change {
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
            let body = held.with(buffer.freeze());
            let message = edit.read(&body);
            headers::rename(&mut context.headers, message.name.as_deref());
            recorder.renamed(&message);
            context.set_now(clock::now());
            let next = call::decide(worker, context, &message, &body, dialect, &mut recorder).await;
            drop(message);
            call::finish(worker, context, Request::Message(body), next, recorder).await
        }
        Change::Rewritten(rewritten, name) => {
            // A large body is not kept twice.
            drop(body);
            held.count(rewritten.len());
            headers::rename(&mut context.headers, name.as_deref());
            let request = Request::Message(held.with(rewritten.into()));
            Box::pin(call::run(worker, context, request, recorder)).await
        }
        Change::None => {
            let request = Request::Message(held.with(body));
            Box::pin(call::run(worker, context, request, recorder)).await
        }
    };
    if let Some(opening) = opening.filter(|opening| opening.has_opened(worker)) {
        session::announce(worker, opening.endpoint, server.to_string());
    }
    response
}

/// A request that may give its session a connection to the server, of which the other nodes are to hear.
struct Opening {
    session: Session,
    /// The server's name, or the scope of the caller's copy of it.
    scope: String,
    endpoint: Box<RequestContext>,
}

impl Opening {
    fn of(
        worker: &Worker,
        context: &RequestContext,
        session: &Session,
        server: &str,
    ) -> Option<Box<Self>> {
        let binding = context.caller.grant.servers.get(server);
        let scope = binding.map_or(server.into(), |binding| {
            account::scope(context, &binding.server)
        });
        (!worker.shared.sessions.has_own(session, &scope)).then(|| {
            Box::new(Self {
                session: session.clone(),
                scope: scope.into_owned(),
                endpoint: context.another(),
            })
        })
    }

    fn has_opened(&self, worker: &Worker) -> bool {
        worker.shared.sessions.has_own(&self.session, &self.scope)
    }
}
