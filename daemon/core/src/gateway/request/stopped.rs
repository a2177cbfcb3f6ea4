//! Stops: requests that one covers are denied before any policy is asked, and running ones end if it cuts.
//!
//! Pings, notifications, cancellations, answers to a server's requests and the end of a session
//! pass a stop, so sessions survive it. A result that shares its stream with others, in a batch or
//! over HTTP+SSE, can be ended only together with that stream.

use super::{access::Caller, error::LocalReply, state::SharedState};
use daemon_base::{
    clock,
    view::{Stop, StopSubject, StopTarget, Stops, View},
};
use proto::{
    mcp::Era,
    policy::{Code, Denial},
    scan::Envelope,
};
use proto_ledger::id::RequestId;

/// What a client reads in the place of the reply to a call that was cut.
pub const CUT: &str = "An operator has ended this call while it ran: it may have been executed";

/// Denies a message that a stop covers.
#[inline]
pub fn check(
    shared: &SharedState,
    view: &View,
    caller: &Caller,
    (message, era): (&Envelope<'_>, Era),
    request: RequestId,
) -> Result<(), LocalReply> {
    match &view.stops {
        None => Ok(()),
        Some(stops) => check_message(shared, stops, caller, (message, era), request),
    }
}

#[cold]
fn check_message(
    shared: &SharedState,
    stops: &Stops,
    caller: &Caller,
    (message, era): (&Envelope<'_>, Era),
    request: RequestId,
) -> Result<(), LocalReply> {
    let id = message.request_id();
    let method = message.mcp_method();
    let is_response = message.method.is_empty();
    if is_response || method.passes_stop() || id.is_none() && method.is_notification() {
        return Ok(());
    }
    let calls_tool = message.method == "tools/call";
    let tool = message.name.as_deref().filter(|_| calls_tool);
    let Some(denial) = denial(shared, stops, subject(caller, tool)) else {
        return Ok(());
    };
    let body = match id.filter(|_| calls_tool) {
        Some(id) => denial.to_message(id, era, request, false),
        None => denial.to_error(id, request),
    };
    Err(LocalReply::denied(&denial, id.is_some(), body))
}

/// The denial by a stop that covers this tool.
pub fn of_tool(
    shared: &SharedState,
    view: &View,
    caller: &Caller,
    tool: &str,
) -> Option<Denial<'static>> {
    denial(shared, view.stops.as_ref()?, subject(caller, Some(tool)))
}

/// Denies a request about a task, if a stop has cut the tool whose call began it.
pub fn check_task(
    shared: &SharedState,
    stops: &Stops,
    caller: &Caller,
    tool: &str,
    id: Option<&[u8]>,
    request: RequestId,
) -> Result<(), LocalReply> {
    let denial = denial(shared, stops, subject(caller, Some(tool)));
    match denial.filter(|_| cuts(shared, caller, Some(tool))) {
        Some(denial) => Err(LocalReply::denied(
            &denial,
            true,
            denial.to_error(id, request),
        )),
        None => Ok(()),
    }
}

/// Denies a call that waits for a person, if a stop cuts it. Without a `tool` it reads a resource
/// or a prompt.
pub fn check_held(
    shared: &SharedState,
    caller: &Caller,
    (tool, id, era): (Option<&str>, &[u8], Era),
    request: RequestId,
) -> Result<(), LocalReply> {
    let stops = shared.views.load().and_then(|view| view.stops.clone());
    let denial = stops.and_then(|stops| denial(shared, &stops, subject(caller, tool)));
    let Some(denial) = denial.filter(|_| cuts(shared, caller, tool)) else {
        return Ok(());
    };
    let body = match tool {
        Some(_) => denial.to_message(id, era, request, false),
        None => denial.to_error(Some(id), request),
    };
    Err(LocalReply::denied(&denial, true, body))
}

/// Denies the opening of a stream that a stop covers.
pub fn check_stream(
    shared: &SharedState,
    caller: &Caller,
    request: RequestId,
) -> Result<(), LocalReply> {
    let stops = shared.views.load().and_then(|view| view.stops.clone());
    let Some(denial) = stops.and_then(|stops| denial(shared, &stops, subject(caller, None))) else {
        return Ok(());
    };
    let body = denial.to_error(None, request);
    Err(LocalReply::denied(&denial, false, body))
}

fn subject<'a>(caller: &'a Caller, tool: Option<&'a str>) -> StopSubject<'a> {
    // A person may have another grant at each server of an endpoint, and each is compared when its server is asked.
    let has_one_grant = !caller.is_merged() || caller.person.is_none();
    StopSubject {
        grant: has_one_grant.then_some(&*caller.grant.id),
        extended: caller
            .grant
            .extends()
            .filter(|_| has_one_grant)
            .map(|id| &**id),
        person: caller.person.as_ref().map(|person| &*person.subject),
        issuer: caller.person.as_ref().map(|person| &*person.issuer),
        server: (!caller.is_merged()).then_some(&*caller.server),
        tool,
    }
}

/// By the stop that lasts longest.
fn denial(
    shared: &SharedState,
    stops: &Stops,
    subject: StopSubject<'_>,
) -> Option<Denial<'static>> {
    let at_ms = shared.freshness.stop_ms(clock::now());
    let end = |stop: &&Stop| stop.until_ms.unwrap_or(u64::MAX);
    let stop = stops.covering(subject, at_ms).max_by_key(end)?;
    let what = match stop.target {
        StopTarget::All => "all calls",
        StopTarget::Grant(_) => "this grant",
        StopTarget::Person(_) => "this person's calls",
        StopTarget::Server(_) => "this server",
        StopTarget::Tool(..) => "this tool",
    };
    let rule = format!("(stop {})", stop.target);
    let message = format!("An operator has stopped {what}: {}", stop.reason);
    Some(Denial {
        retry_after_ms: stop.until_ms.map(|until_ms| until_ms.saturating_sub(at_ms)),
        ..Denial::new(Code::Stopped, rule, message)
    })
}

/// Whether a stop ends what this caller has running.
pub fn cuts(shared: &SharedState, caller: &Caller, tool: Option<&str>) -> bool {
    let stops = shared.views.load().and_then(|view| view.stops.clone());
    stops.is_some_and(|stops| {
        let at_ms = shared.freshness.stop_ms(clock::now());
        let mut covering = stops.covering(subject(caller, tool), at_ms);
        covering.any(|stop| stop.cuts)
    })
}

/// Whether a stop covers this caller's requests, whether it cuts or not.
pub fn covers(shared: &SharedState, caller: &Caller) -> bool {
    let stops = shared.views.load().and_then(|view| view.stops.clone());
    stops.is_some_and(|stops| denial(shared, &stops, subject(caller, None)).is_some())
}

/// The reply to a request that was cut before its server replied.
pub fn cut_reply(id: Option<&[u8]>, calls_tool: bool, era: Era, request: RequestId) -> LocalReply {
    let denial = Denial::new(Code::Stopped, "(stop)", CUT);
    let body = match id.filter(|_| calls_tool) {
        Some(id) => denial.to_message(id, era, request, false),
        None => denial.to_error(id, request),
    };
    // It was forwarded, so the audit trail must not call it denied.
    LocalReply {
        decision: "error",
        side: "internal",
        ..LocalReply::denied(&denial, id.is_some(), body)
    }
}
