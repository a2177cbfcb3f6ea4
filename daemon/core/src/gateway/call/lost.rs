//! What follows when a server has rejected a tool call because it has lost the session.

use super::Request;
use crate::gateway::{
    request::{context::RequestContext, error::LocalReply, scan, state::Worker},
    route::{self, Route, Target},
};
use http::StatusCode;

/// Opens the next session, and notes there that its agent knows of the loss. If that fails, the
/// agent's next call does the same, and is told once more. Returns the reply to the call, which is
/// `restarted` unless its client has ended the session at another node.
pub(super) async fn renew_session(
    worker: &Worker,
    context: &mut RequestContext,
    call: &Request,
    restarted: LocalReply,
) -> LocalReply {
    let shared = &worker.shared;
    context.take_permit();
    if let Request::Message(body) = call
        && let Ok(message) = scan::read_one(shared, context, body)
        && let Ok(protocol) = route::protocol(shared, context, &message)
    {
        let route = match route::route(worker, context, &message, &protocol).await {
            Err(ended) if ended.status == StatusCode::NOT_FOUND => return ended,
            route => route,
        };
        if let Ok(Route::Here(Target::Server(route))) = route
            && let Some(slot) = route.first_call
        {
            let life = context.view.bounds.session_life;
            shared.sessions.begin_call(&slot, life).await;
        }
        if let Some(session) = &protocol.session {
            shared.sessions.take_loss_of_era(session);
        }
    }
    restarted
}
