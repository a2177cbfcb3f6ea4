//! The reply to an approved call of 2026-07-28. If it is a question of the server, the client gets the server's state inside one
//! of the gateway, with which it can answer once, on any node, without a second yes.

use crate::{
    approvals::GrantSeal,
    clock,
    gateway::{
        body::{ResponseBody, messages, pipe_edited, respond},
        context::RequestContext,
        error,
        state::SharedState,
    },
    http_io::Response,
    sessions::Claims,
    upstream::messages::is_media,
};
use http::StatusCode;
use proto::{admit::PaidCall, held::ForwardedCall, http1::FieldName};
use std::sync::Arc;

/// A longer reply passes as it comes, bytes. Should it be a question, its answer is refused.
const QUESTION_BYTES_MAX: u64 = 4 << 20;

pub async fn relay(
    shared: &Arc<SharedState>,
    context: &RequestContext,
    reply: Response<ResponseBody>,
    call: ForwardedCall,
    id: &[u8],
) -> Response<ResponseBody> {
    let is_long = (reply.body.length()).is_some_and(|length| length > QUESTION_BYTES_MAX);
    if reply.status != StatusCode::OK || is_long {
        return reply;
    }
    let (status, mut headers) = (reply.status, reply.headers.clone());
    headers.remove(FieldName::ContentEncoding);
    let (own, grant) = (shared.clone(), context.caller.grant.id.clone());
    let claims = claims(shared, context);
    let edit = move |message: Vec<u8>| {
        let (claim, unix_ms) = (u128::from_le_bytes(clock::random()), clock::now().unix_ms);
        let seal = GrantSeal {
            sealer: &own.sealer,
            grant: &grant,
        };
        let Some(question) = call.with_sequel(&message, claim, &seal, unix_ms) else {
            return message;
        };
        claims.note_question(PaidCall {
            price: claim,
            unix_ms,
            rounds: 0,
        });
        question
    };
    let body = if is_media(&headers, "text/event-stream") {
        let (context, id) = (context.another(), id.to_vec());
        ResponseBody::relayed(shared.drain.subscribe(), None, |out| async move {
            tokio::select! {
                () = pipe_edited(reply, Some(&id), &context, &out, edit) => {}
                () = out.closed() => {}
            }
        })
    } else {
        match messages(reply, context).next().await {
            Ok(Some(message)) => {
                ResponseBody::full(context.caller.bytes.counted(edit(message).into()))
            }
            Ok(None) | Err(_) => return respond(error::REPLY.reply(Some(id))),
        }
    };
    Response {
        status,
        headers,
        body,
    }
}

/// Takes the claim of a question. Of all nodes that try, one gets it.
pub async fn take(shared: &SharedState, context: &RequestContext, claim: u128) -> bool {
    claims(shared, context).take_question(claim).await.is_some()
}

fn claims(shared: &SharedState, context: &RequestContext) -> Claims {
    let caller = &context.caller;
    shared.sessions.claims(&caller.grant.id, &caller.server)
}
