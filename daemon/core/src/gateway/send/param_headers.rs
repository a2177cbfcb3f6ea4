//! Finds out whether a server has rejected a call because the gateway made its `Mcp-Param-*`
//! headers by an old schema. The client can do nothing about that, so the gateway sends it again.

use crate::{
    gateway::{decide::outgoing, exchange::Exchange},
    servers::upstream::{Connection, Error, Reply, duplex, messages::Messages},
};
use proto::scan::Object;

/// A server answers with this code before it runs the tool.
const HEADER_MISMATCH: &[u8] = b"-32020";

/// Lists the server's tools after a reply with the status 400, and returns whether the call needs
/// other headers and was not executed for that reason.
pub(super) async fn are_outdated(
    exchange: &Exchange,
    connection: &Connection,
    reply: &mut Reply,
) -> Result<bool, Error> {
    let decision = &*exchange.decision;
    let tool = exchange.recorder.record().tool.as_deref();
    let Some((sent_by, tool)) = exchange.resources.param_marks.zip(tool) else {
        return Ok(false);
    };
    let context = decision.context();
    outgoing::learn_tools(&decision.worker, &decision.caller, connection, &context).await;
    let marks = outgoing::digest_of_marks(decision.shared(), &decision.caller, tool);
    if marks.is_none_or(|marks| marks == sent_by) {
        return Ok(false);
    }
    let status = reply.status;
    let unread = std::mem::replace(reply, duplex::json(status, Default::default()));
    let mut messages = Messages::of(unread, context.bounds.reply_bytes, context.budget());
    let response = messages.response().await?.unwrap_or_default();
    let is_rejected = Object::read(&response)
        .is_some_and(|response| response.child("error").get("code") == Some(HEADER_MISMATCH));
    *reply = duplex::json(status, decision.caller.bytes.counted(response.into()));
    Ok(is_rejected)
}
