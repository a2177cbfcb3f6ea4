//! Stage 4: may this caller do this now? The only place that makes an [`Admitted`].

use super::{
    access::{Caller, rejection},
    checks::Checks,
    context::RequestContext,
    edits::Edits,
    error::{self, LocalReply, Rejection},
    exchange::{ClientLeft, Exchange, ExchangeKind, Outgoing, Terms},
    headers,
    record::Recorder,
    route::{Dialect, Target},
    state::SharedState,
    stopped::{self, CutWatch},
};
use crate::{
    budget::UNCOUNTED_BYTES,
    clock,
    metrics::Stage,
    permit::Permit,
    sessions::{Link, Session, Ticket, Way},
    upstream::{Call, Connection, ExpectedReply, bridge::Requester},
    view::{Binding, Grant, View},
};
use bytes::Bytes;
use proto::{
    http1::FieldName,
    limit::Outcome,
    mcp::{
        self, Capabilities, Era,
        bridge::{self, LogLevel},
    },
    policy::Code,
    scan::{Envelope, Sender, splice},
};
use std::sync::Arc;

/// Proof that a message was checked and may be sent to its server. Only this module can make one; only it can be forwarded.
pub struct Admitted(Box<Terms>);

impl Admitted {
    pub fn client_left(&self) -> ClientLeft {
        self.0.left.clone()
    }
    /// From here on the exchange lasts until the server is done.
    pub fn begin(self, recorder: Box<Recorder>) -> Exchange {
        Exchange {
            recorder,
            terms: self.0,
        }
    }
}

/// One message of a body.
pub struct Message<'a> {
    pub envelope: &'a Envelope<'a>,
    /// The very bytes that were scanned.
    pub bytes: &'a Bytes,
    pub dialect: Dialect,
    /// Taken, like the permit, when it is admitted.
    pub target: Option<Target>,
    /// Of the calls that the grant may have in flight.
    pub permit: Option<Permit>,
}

/// Decides about one message. Its charges are reserved in the recorder then.
pub async fn decide(
    shared: &Arc<SharedState>,
    context: &RequestContext,
    message: &mut Message<'_>,
    recorder: &mut Recorder,
) -> Result<Admitted, LocalReply> {
    let decided = check(shared, context, message, recorder).await;
    let took_ns = recorder.decided().saturating_sub(context.read_ns);
    shared.metrics.stage(Stage::Decide, took_ns);
    decided
}

async fn check(
    shared: &Arc<SharedState>,
    context: &RequestContext,
    message: &mut Message<'_>,
    recorder: &mut Recorder,
) -> Result<Admitted, LocalReply> {
    let (envelope, bytes, era) = (message.envelope, message.bytes, message.dialect.era);
    let session = message.dialect.session.as_ref();
    let version = session.map(|session| session.version);
    let (caller, now) = (&context.caller, context.now);
    let id = envelope.request_id();
    let view = active_view(shared)?;
    let at_ms = shared.freshness.expiry_ms(now);
    let (grant, binding) = authorize(&view, caller, at_ms)?;
    if let Some(policy) = &binding.policy {
        recorder.policy(policy);
    }

    // May the caller do it?
    stopped::check(shared, &view, caller, (envelope, era), recorder)?;
    let checks = Checks {
        shared,
        context,
        message: envelope,
        id,
        era,
        view: &view,
        binding,
        is_resumed: matches!(message.target, Some(Target::Waiting(_))),
        may_be_asked: era == Era::Modern
            && !message
                .target
                .as_ref()
                .is_some_and(Target::is_legacy_bridge),
    };
    if shared.freshness.is_stale_for(grant.revocable_in(), now) {
        return Err(checks.reject(error::STALE, Code::Unreachable, recorder));
    }
    let admission = checks
        .admit(session, message.permit.take(), recorder)
        .await?;
    let calls_tool = envelope.method == "tools/call";
    let direct = message.target.as_ref().and_then(Target::direct);
    let has_server_session = direct.is_some_and(|connection| connection.session_id().is_some());
    // Nobody else reaches the tasks of a session's own process.
    let shares_tasks = !direct.is_some_and(Connection::is_held);
    if !calls_tool && shares_tasks {
        if envelope.method == "tasks/list" && !has_server_session {
            // Without a session the server would list the tasks of all grants.
            return Err(LocalReply::unknown_method(id, era, envelope.method));
        }
        Box::pin(checks.own_tasks()).await?;
    }
    if !shared.views.is_active(view.revision) {
        // It may have waited for quota: a view that revokes or stops the grant may have become active meanwhile.
        let newest = active_view(shared)?;
        authorize(&newest, caller, at_ms)
            .and_then(|_| stopped::check(shared, &newest, caller, (envelope, era), recorder))
            .inspect_err(|_| recorder.settle(Outcome::Unsent))?;
    }

    // What is sent to the server.
    // A slice would keep a large body until the reply has ended.
    let part = |part: &[u8]| match bytes.len() > UNCOUNTED_BYTES {
        true => Bytes::copy_from_slice(part),
        false => bytes.slice_ref(part),
    };
    let id = id.map(part);
    let kind = ExchangeKind::of(envelope, era);
    let mut terms = Terms::new(shared, caller, kind, id.clone(), era, binding, &view);
    let opens = matches!(terms.kind, ExchangeKind::Initialize);
    let mut edits = Edits::of(envelope, terms.scan);
    if opens {
        // A server that echoed a version without sessions would begin one that no version knows.
        let named = envelope.initialize_version();
        let version = mcp::session_version(named.as_deref());
        message.dialect.session = Some(Session::new(version, Capabilities::of(envelope)));
        recorder.dialect(era, message.dialect.session.as_ref());
        if named.is_some_and(|named| named != version) {
            edits.apply(|message, bounds| {
                Some(splice::with_initialize_version(
                    message,
                    version,
                    bounds,
                    Sender::Client,
                ))
            });
        }
    }
    edits.narrow(&terms, binding, admission.is_counted);
    if let Some(session) = message
        .dialect
        .session
        .as_ref()
        .filter(|_| has_server_session)
    {
        edits.keep_ids_apart(&mut terms, session);
    }
    if recorder.trace().is_some() {
        edits.carry_trace(recorder, message.target.as_ref());
    }
    let body = edits.finish(bytes)?;
    (terms.permits, terms.paid, terms.calls_tool) = (admission.permits, admission.paid, calls_tool);
    terms.shares_tasks = shares_tasks && calls_tool && (era == Era::Modern || envelope.task);
    terms.target = message.target.take();
    if id.is_some() {
        terms.cut = CutWatch::new(&view, envelope.name.as_deref().filter(|_| calls_tool));
    }
    let endless = terms.kind.is_endless();
    let mut call = Call {
        body,
        expects: id.map(|id| ExpectedReply {
            id,
            progress_token: envelope.progress_token.map(part),
            is_initialize: opens,
            is_list: matches!(terms.kind, ExchangeKind::List),
        }),
        headers: headers::up(&context.headers, era, version, envelope.arguments),
        deadline: (!endless).then_some(terms.deadline),
        timeout: binding.server.timeout,
        latest: terms.latest,
    };
    if let Some(trace) = recorder.trace() {
        trace.carry_on(&mut call.headers);
    }
    terms.outgoing = Some(match requester(&terms, &message.dialect, Some(envelope)) {
        Some(requester) => Outgoing::Bridged(Box::new((call, requester))),
        None => Outgoing::Call(call),
    });
    terms.session = message.dialect.session.take();
    Ok(Admitted(terms))
}

/// The request that stands for a session's own stream.
const LISTEN: &str = "subscriptions/listen";

/// What the bridge must know of a client, if the message goes there. Without a message, the client opens its session's stream.
fn requester(
    terms: &Terms,
    dialect: &Dialect,
    message: Option<&Envelope<'_>>,
) -> Option<Requester> {
    let Some(Target::Server(Way {
        link: Link::Bridge(bridge),
        ..
    })) = &terms.target
    else {
        return None;
    };
    let (shared, caller) = (terms.shared.clone(), terms.caller.clone());
    let capabilities = dialect.capabilities(message);
    let is_asked =
        |message: &&Envelope<'_>| capabilities.bits != 0 && bridge::may_ask(message.method);
    let purpose = message
        .filter(is_asked)
        .map(|message| dialect.purpose(message))
        .unwrap_or_default();
    let log_level = match &dialect.session {
        _ if caller.is_member => None,
        Some(session) => shared
            .sessions
            .log_level(session)
            .or((bridge.client.era() == Era::Modern).then_some(LogLevel::INFO)),
        None => message.and_then(LogLevel::of),
    };
    Some(Requester {
        method: message.map_or(LISTEN, |message| message.method).into(),
        era: dialect.era,
        capabilities,
        log_level,
        may_subscribe: terms
            .policy
            .as_ref()
            .is_some_and(|policy| policy.check_method("resources/subscribe").is_ok()),
        session: dialect.session.as_ref().map(|session| session.key),
        asker: caller.is_member.then(|| caller.server.clone()),
        waiting: shared.waiting.clone(),
        permits: Box::new(()),
        ticket: Box::new(move |key| {
            let ticket = Ticket {
                node: shared.peers.own(),
                key,
                server: caller.server.to_string(),
            };
            ticket.seal(shared.holder(&caller, clock::now()), &purpose)
        }),
    })
}

/// Decides about the opening of a session's stream (GET), or about its end (DELETE).
pub fn decide_stream(
    shared: &Arc<SharedState>,
    context: &RequestContext,
    dialect: Dialect,
    target: Target,
    recorder: &mut Recorder,
) -> Result<Admitted, LocalReply> {
    decide_own(shared, context, recorder, None)?;
    let (caller, view) = (&context.caller, active_view(shared)?);
    let (_, binding) = authorize(&view, caller, shared.freshness.expiry_ms(context.now))?;
    let kind = if matches!(target, Target::End(_)) {
        ExchangeKind::Close
    } else {
        ExchangeKind::Stream
    };
    let mut terms = Terms::new(shared, caller, kind, None, Era::Legacy, binding, &view);
    // The reply to a resumed call may be a task.
    terms.shares_tasks = target
        .direct()
        .is_some_and(|connection| !connection.is_held());
    if terms.kind.is_endless() {
        stopped::check_stream(shared, caller, recorder)?;
        terms.cut = CutWatch::new(&view, None);
        terms.permits.push(
            shared
                .stream_permit(context)
                .ok_or_else(|| error::STREAMS_GRANT.reply(None))?,
        );
    }
    let version = dialect.session.as_ref().map(|session| session.version);
    let mut headers = headers::up(&context.headers, Era::Legacy, version, None);
    if matches!(&target, Target::Server(way) if way.is_restarted) {
        // That event was one of the lost session.
        headers.remove(FieldName::LastEventId);
    }
    terms.target = Some(target);
    terms.outgoing = Some(match requester(&terms, &dialect, None) {
        None => Outgoing::Stream(headers),
        Some(requester) => {
            let call = Call {
                body: mcp::request("0", LISTEN, &bridge::all_list_changes()).into(),
                expects: None,
                headers,
                deadline: None,
                timeout: binding.server.timeout,
                latest: terms.latest,
            };
            Outgoing::Bridged(Box::new((call, requester)))
        }
    });
    terms.session = dialect.session;
    Ok(Admitted(terms))
}

/// Decides about a request to which no policy applies.
pub fn decide_own(
    shared: &SharedState,
    context: &RequestContext,
    recorder: &mut Recorder,
    id: Option<&[u8]>,
) -> Result<(), LocalReply> {
    recorder.decided();
    check_access(shared, &context.caller).map_err(|row| row.reply(id))?;
    recorder
        .has_permit()
        .then_some(())
        .ok_or_else(|| error::AUDIT.reply(id))
}

/// Whether the caller may still use its endpoint.
pub fn check_access(shared: &SharedState, caller: &Caller) -> Result<(), Rejection> {
    let (view, now) = (shared.views.load().ok_or(error::NO_VIEW)?, clock::now());
    let at_ms = shared.freshness.expiry_ms(now);
    let grant = match caller.is_merged() && view.endpoints.contains_key(&caller.endpoint) {
        true => view.grant(&caller.credential, at_ms),
        false => view
            .authorize(&caller.credential, &caller.server, at_ms)
            .map(|(grant, _)| grant),
    };
    let origin = grant.map_err(rejection)?.revocable_in();
    match shared.freshness.is_stale_for(origin, now) {
        true => Err(error::STALE),
        false => Ok(()),
    }
}

fn active_view(shared: &SharedState) -> Result<Arc<View>, LocalReply> {
    let view = shared.views.load();
    view.ok_or_else(|| error::NO_VIEW.reply(None))
}

fn authorize<'v>(
    view: &'v View,
    caller: &'v Caller,
    at_ms: u64,
) -> Result<(&'v Arc<Grant>, &'v Binding), LocalReply> {
    view.authorize(&caller.credential, &caller.server, at_ms)
        .map_err(|denied| rejection(denied).reply(None))
}
