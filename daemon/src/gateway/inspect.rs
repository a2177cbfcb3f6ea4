//! Reading replies: what they mean for charges and lists.

use super::exchange::{Exchange, ExchangeKind};
use bytes::Bytes;
use proto::{
    limit::Outcome,
    mcp::Era,
    replies::{is_same_id, outcome_of},
    scan::{self, Body, Kind, Sender, Value, loose, reply::Reply, tools},
};

/// Why a reply is refused whose server has answered once too often: it may be for another grant.
const ANOTHER: &str = "it answers another request";

/// Whether this is the reply to the request with the id `ours`. An error may name no request.
fn answers(kind: Kind, theirs: Option<&[u8]>, ours: Option<&[u8]>) -> Result<bool, &'static str> {
    match (kind, theirs, ours) {
        (Kind::Request | Kind::Notification, _, _)
        | (_, None | Some(b"null"), _)
        | (_, _, None) => Ok(false),
        (Kind::Result | Kind::Error(_), Some(theirs), Some(ours)) => match is_same_id(theirs, ours)
        {
            true => Ok(true),
            false => Err(ANOTHER),
        },
    }
}

/// The outcome that a whole JSON reply means; `None` when these bytes are no reply (yet). An error: it must not pass.
pub fn outcome(bytes: &[u8], exchange: &Exchange) -> Result<Option<Outcome>, &'static str> {
    let Ok(Body::One(message)) = scan::read(bytes, &exchange.terms.scan, Sender::Server) else {
        return Ok(None);
    };
    let ours = answers(message.kind, message.id, exchange.terms.id.as_deref())?;
    Ok(ours.then(|| outcome_of(message.kind, message.is_tool_error)))
}

/// The same of a reply that came in pieces and is complete.
pub fn outcome_in_pieces(
    reply: Reply,
    exchange: &Exchange,
) -> Result<Option<Outcome>, &'static str> {
    let Ok(passed) = reply.finish() else {
        return Ok(None);
    };
    let ours = answers(
        passed.kind,
        passed.id.as_deref(),
        exchange.terms.id.as_deref(),
    )?;
    Ok(ours.then(|| outcome_of(passed.kind, passed.is_tool_error)))
}

/// Settles if this is the reply that the exchange waits for, and returns whether it is.
fn note_reply(
    exchange: &mut Exchange,
    kind: Kind,
    id: Option<&[u8]>,
    is_tool_error: bool,
) -> Result<bool, &'static str> {
    let is_final = match answers(kind, id, exchange.terms.id.as_deref()) {
        // Some servers give the errors of their transport an id of their own.
        Err(_) if exchange.recorder.upstream_status() >= 400 => false,
        answered => answered?,
    };
    if is_final {
        exchange.terms.answered = true;
        exchange.recorder.settle(outcome_of(kind, is_tool_error));
    }
    Ok(is_final)
}

/// Reads one message of a reply: settles, and filters the list. `Some` = forward these bytes instead.
pub fn message(bytes: &[u8], exchange: &mut Exchange) -> Result<Option<Bytes>, String> {
    if !exchange.terms.reads_lists() && loose::begins_as_progress(bytes) {
        exchange.terms.renew_deadline();
        return Ok(None);
    }
    let read = scan::read(bytes, &exchange.terms.scan, Sender::Server);
    let message = match read {
        Ok(Body::One(message)) => message,
        // Strictness is for what a decision depends on. What a tool's result holds is for its caller to read.
        _ if !exchange.terms.reads_lists() => {
            if let Some(reply) = loose::read(bytes) {
                note_reply(exchange, reply.kind, Some(reply.id), reply.is_tool_error)?;
            }
            return Ok(None);
        }
        Ok(Body::Batch(_)) => return Err("a batch".into()),
        Err(refusal) => {
            return Err(format!("{} at byte {}", refusal.reason.label(), refusal.at));
        }
    };
    if message.method == "notifications/progress" {
        exchange.terms.renew_deadline();
    }
    note_reply(exchange, message.kind, message.id, message.is_tool_error)?;
    if let (Some(server), Some(result)) = (&exchange.terms.declares, message.result) {
        exchange
            .terms
            .shared
            .catalog
            .note(server, Value::new(result));
    }
    let Some(shown) = exchange.terms.filter() else {
        return Ok(None);
    };
    // A resumed list arrives on a GET stream, where its request is not known: its shape decides there.
    let list = match exchange.terms.kind {
        ExchangeKind::List => message.kind == Kind::Result,
        ExchangeKind::Stream => message
            .result
            .map(Value::new)
            .is_some_and(|r| r.get("tools").is_some()),
        ExchangeKind::Initialize
        | ExchangeKind::Listen { .. }
        | ExchangeKind::Close
        | ExchangeKind::Request
        | ExchangeKind::Other => false,
    };
    if !list {
        return Ok(None);
    }
    let modern = exchange.terms.era == Era::Modern;
    match tools::filter(bytes, &exchange.terms.scan, modern, |tool| {
        shown.shows(tool)
    }) {
        Ok(tools::Filtered::Unchanged) => Ok(None),
        Ok(tools::Filtered::Spliced { bytes, .. }) => Ok(Some(bytes.into())),
        Err(refusal) => Err(format!("{} at byte {}", refusal.reason.label(), refusal.at)),
    }
}
