//! Stage 4: may this caller do this now?
//!
//! A message is denied with a [`LocalReply`], or gets a [`Decision`]: it is [`Admitted`], or something must be known first. This is
//! the only place that makes an `Admitted`. `checks` acts on the policy's verdict, and `edits` and `outgoing` prepare what is sent.

pub mod checks;
pub mod edits;
pub mod outgoing;
pub mod prepare;
pub mod reply_rules;
pub mod rules;
pub mod step_up;

use super::{
    exchange::{
        ClientLeft, Continuation, Exchange, ExchangeKind, Terms,
        detached::{self, TaskRole},
    },
    request::{
        access::{Caller, rejection},
        context::{NeededFact, RequestContext},
        cut::CutWatch,
        error::{self, LocalReply, Rejection},
        headers,
        record::Recorder,
        state::{SharedState, Worker},
        stopped,
    },
    route::{ClientProtocol, Target},
};
use crate::{
    base::{
        budget::UNCOUNTED_BYTES,
        clock,
        heap::rarely,
        metrics::Stage,
        permit::Permit,
        view::{Binding, Grant, View},
    },
    servers::{
        sessions::Session,
        upstream::{Call, Connection, ExpectedReply},
    },
};
use bytes::Bytes;
use checks::{Admission, Checked, Checks, MissingFact};
use edits::Edits;
use proto::{
    admit::target_of,
    held::ForwardedCall,
    http1::FieldName,
    mcp::{self, Capabilities, Era, bridge, merged::Naming},
    policy::Code,
    replies::ResponseKind,
    scan::{Envelope, Sender, splice},
};
use std::sync::Arc;

/// What becomes of a message that is not denied.
pub enum Decision {
    Admit(Admitted),
    /// Nothing is taken or sent. Whoever gets what is needed asks for another decision.
    Wait(MissingFact),
}

/// Proof that a message was checked and may be sent to its server. Only this module can make one; only it can be forwarded.
pub struct Admitted(Box<Terms>);

impl Admitted {
    pub fn client_left(&self) -> ClientLeft {
        self.0.left.clone()
    }
    /// Lets the client answer a question of the server without a second approval.
    pub fn approved(&mut self, call: ForwardedCall) {
        self.0.continuation = Some(Continuation::Approved(call).into());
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
    pub protocol: ClientProtocol,
    pub target: Target,
    /// Of the calls that the grant may have in flight.
    pub permit: Option<Permit>,
}

/// Decides about one message. Its charges are reserved in the recorder then, which refunds them
/// unless the message is forwarded.
pub async fn decide(
    worker: &Worker,
    context: &RequestContext,
    message: &mut Message<'_>,
    recorder: &mut Recorder,
) -> Result<Decision, LocalReply> {
    let decided = check(worker, context, message, recorder).await;
    let took_ns = recorder.decided().saturating_sub(context.read_ns);
    worker.shared.metrics.stage(Stage::Decide, took_ns);
    decided
}

async fn check(
    worker: &Worker,
    context: &RequestContext,
    message: &mut Message<'_>,
    recorder: &mut Recorder,
) -> Result<Decision, LocalReply> {
    let shared = &worker.shared;
    let envelope = message.envelope;
    let era = message.protocol.era;
    let caller = &context.caller;
    let id = envelope.request_id();
    let view = active_view(shared)?;
    let at_ms = shared.freshness.expiry_ms(context.now);
    let (grant, binding) = authorize(&view, caller, at_ms)?;
    if let Some(policy) = &binding.policy {
        recorder.policy(policy);
    }

    if view.revision != context.view.revision
        && target_of(envelope).is_some()
        && !is_prepared_for(context, &view, binding)
    {
        return Ok(Decision::Wait(MissingFact::Fact(
            NeededFact::NewView.into(),
        )));
    }
    stopped::check(shared, &view, caller, (envelope, era), recorder.request())?;
    let checks = Checks {
        shared,
        context,
        message: envelope,
        id,
        era,
        view: &view,
        binding,
        is_resumed: matches!(message.target, Target::Waiting(_)),
        may_be_asked: era == Era::Modern && !message.target.is_legacy_bridge(),
    };
    if shared
        .freshness
        .is_stale_for(grant.revocable_in(), context.now)
    {
        return Err(checks.reject(error::STALE, Code::Unreachable, recorder));
    }
    let session = message.protocol.session.as_ref();
    let admission = match checks
        .admit(session, message.permit.take(), recorder)
        .await?
    {
        Checked::Admitted(admission) => admission,
        Checked::Waits(need) => return Ok(Decision::Wait(need)),
    };
    let direct = message.target.direct();
    if envelope.method != "tools/call" && shares_tasks(direct) && shared.sole_client.is_none() {
        if envelope.method == "tasks/list" && direct.and_then(Connection::session_id).is_none() {
            // Without a session the server would list the tasks of all grants.
            return Err(LocalReply::unknown_method(id, era, envelope.method));
        }
        rarely(|| checks.own_tasks()).await?;
    }
    let has_param_headers = match (message.target.translates(era)
        || context.has_new_arguments && era == Era::Modern)
        && envelope.method == "tools/call"
    {
        true => outgoing::has_param_headers(shared, caller, envelope),
        false => Some(false),
    };
    if has_param_headers.is_none()
        && let Some(connection) = direct
        && let Some(access) = worker.access(caller, &view.bounds)
    {
        rarely(|| async {
            outgoing::learn_tools(worker, caller, connection, &access.context()).await
        })
        .await;
    }
    if view.rules.sets_marks
        && !checks.is_resumed
        && let Some(policy) = &binding.policy
    {
        rarely(|| checks.mark(policy, recorder)).await?;
    }
    if !shared.views.is_active(view.revision) {
        // It may have waited for quota: a view that revokes or stops the grant may have become active meanwhile.
        let newest = active_view(shared)?;
        authorize(&newest, caller, at_ms)?;
        stopped::check(shared, &newest, caller, (envelope, era), recorder.request())?;
    }
    let mut terms = terms(
        shared,
        context,
        message,
        (binding, &view),
        admission,
        has_param_headers != Some(false),
        recorder,
    )?;
    if matches!(envelope.method, "tasks/get" | "tasks/result") {
        if let Some(stops) = &view.stops {
            rarely(|| detached::check_stops(&terms, stops, recorder.request())).await?;
        }
        if view.rules.any {
            rarely(|| reply_rules::narrow_to_task(&mut terms, &binding.server, envelope)).await;
        }
    }
    Ok(Decision::Admit(Admitted(terms)))
}

/// Whether `prepare` has made of a call what it would under a later view.
#[cold]
fn is_prepared_for(context: &RequestContext, view: &View, binding: &Binding) -> bool {
    let revision = |binding: &Binding| {
        binding
            .policy
            .as_ref()
            .map(|policy| policy.revision.clone())
    };
    let earlier = context.caller.grant.servers.get(&context.caller.server);
    let is_same = earlier.is_some_and(|earlier| {
        revision(earlier) == revision(binding) && earlier.server.rules == binding.server.rules
    });
    !view.rules.any && !context.view.rules.any
        || is_same && view.rules.leaves_placeholders == context.view.rules.leaves_placeholders
}

/// Whether other grants can name the tasks of a connection. Nobody else reaches those of a session's own process.
fn shares_tasks(direct: Option<&Connection>) -> bool {
    !direct.is_some_and(Connection::is_held)
}

/// The terms of a message that has passed every check.
#[inline]
fn terms(
    shared: &Arc<SharedState>,
    context: &RequestContext,
    message: &mut Message<'_>,
    (binding, view): (&Binding, &View),
    admission: Admission,
    adds_param_headers: bool,
    recorder: &mut Recorder,
) -> Result<Box<Terms>, LocalReply> {
    let Message {
        envelope, bytes, ..
    } = *message;
    let caller = &context.caller;
    let era = message.protocol.era;
    // A slice would keep a large body until the reply has ended.
    let part = |part: &[u8]| match bytes.len() > UNCOUNTED_BYTES {
        true => Bytes::copy_from_slice(part),
        false => bytes.slice_ref(part),
    };
    let id = envelope.request_id().map(part);
    let kind = ExchangeKind::of(envelope, era);
    let mut terms = Terms::new(shared, caller, kind, id.clone(), era, binding, view);
    let calls_tool = envelope.method == "tools/call";
    let direct = message.target.direct();
    terms.session.clone_from(&message.protocol.session);
    terms.began_ns = context.began_ns;
    terms.permits = admission.permits;
    terms.paid = admission.paid;
    terms.calls_tool = calls_tool;
    terms.shares_tasks =
        calls_tool && (era == Era::Modern || envelope.task) && shares_tasks(direct);
    terms.task = TaskRole::of(envelope);
    terms.is_translated = message.target.translates(era);
    terms.notes_tools = outgoing::notes_tools(&terms, &message.target);
    if view.rules.any || !calls_tool {
        terms.rules = reply_rules::of(
            &terms,
            &binding.server,
            ResponseKind::of(envelope.method, target_of(envelope)),
        );
        terms.note_pins(&binding.server);
    }
    terms.may_be_asked = may_be_asked(message);
    // A Modern client that declares nothing gets neither questions nor tasks.
    terms.names_in_result = caller.is_member
        && (envelope.task
            || envelope.method.starts_with("tasks/")
            || envelope
                .capabilities
                .is_some_and(|declared| declared != b"{}"));
    if id.is_some() {
        terms.cut = CutWatch::new(
            view.revision,
            envelope.name.as_deref().filter(|_| calls_tool),
        );
    } else if let Some(session) = terms.session.as_ref().filter(|_| answers_user(envelope)) {
        terms.claims().note_open_questions(session.key, -1);
    }

    let body = edited(&mut terms, message, binding, admission.is_counted, recorder)?;
    let version = terms.session.as_ref().map(|session| session.version);
    let opens = matches!(terms.kind, ExchangeKind::Initialize);
    let mut call = Call {
        body,
        expects: id.map(|id| ExpectedReply {
            id,
            progress_token: envelope.progress_token.map(part),
            is_initialize: opens,
            is_list: matches!(terms.kind, ExchangeKind::List),
        }),
        headers: headers::up(
            &context.headers,
            era,
            version.filter(|_| !opens),
            envelope.arguments,
        ),
        deadline: (!terms.kind.is_endless()).then_some(if terms.may_be_asked {
            terms.latest
        } else {
            terms.deadline
        }),
        timeout: binding.server.timeout,
        latest: terms.latest,
    };
    if adds_param_headers {
        outgoing::add_param_headers(shared, caller, envelope, &mut call.headers);
    } else if calls_tool && era == Era::Modern && message.target.is_bridge() {
        outgoing::check_param_headers(&terms, envelope, &call.headers)?;
    } else if caller.is_member && envelope.method.starts_with("tasks/") {
        let own = mcp::mirrored_name(envelope);
        headers::rename(
            &mut call.headers,
            own.as_deref().and_then(|id| naming(caller).own_id(id)),
        );
    }
    if let Some(trace) = recorder.trace() {
        trace.carry_on(&mut call.headers);
    }
    let target = std::mem::replace(&mut message.target, Target::Initialize);
    terms.outgoing = Some(outgoing::of(
        &mut terms,
        target,
        call,
        &message.protocol,
        Some(envelope),
    ));
    Ok(terms)
}

/// The bytes that the server is sent.
#[inline]
fn edited(
    terms: &mut Terms,
    message: &Message<'_>,
    binding: &Binding,
    counts_calls: bool,
    recorder: &mut Recorder,
) -> Result<Bytes, LocalReply> {
    let envelope = message.envelope;
    let mut edits = Edits::of(envelope, terms.scan);
    if matches!(terms.kind, ExchangeKind::Initialize) && message.target.direct().is_none() {
        // A server that echoed a version without sessions would begin one that no version knows.
        let named = envelope.initialize_version();
        let version = mcp::session_version(named.as_deref());
        terms.session = Some(Session::new(version, Capabilities::of(envelope)));
        recorder.protocol(terms.era, terms.session.as_ref());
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
    edits.narrow(terms, binding, counts_calls);
    if terms.caller.is_member && !terms.calls_tool {
        edits.unname(naming(&terms.caller));
    }
    if let Some(connection) = message.target.direct().filter(|_| !terms.is_translated) {
        edits.keep_ids_apart(terms, connection.session_id().is_some());
        terms.generation = message.target.generation(message.protocol.session.as_ref());
        if terms.generation.is_some() && envelope.method.is_empty() {
            edits.unmark();
        }
    }
    if recorder.trace().is_some() {
        edits.carry_trace(recorder, &message.target);
    }
    if !terms.is_translated {
        return edits.finish(message.bytes);
    }
    edits.translate(terms);
    // This copy is kept for further rounds.
    Ok(terms.caller.bytes.counted(edits.finish(message.bytes)?))
}

fn naming(caller: &Caller) -> Naming<'_> {
    Naming {
        server: &caller.server,
        in_requests: true,
        in_result: true,
    }
}

/// Whether the server may ask the client's user something while this request stays open.
#[inline]
fn may_be_asked(message: &Message<'_>) -> bool {
    let is_asked = match &message.protocol.session {
        Some(session) => session.capabilities.may_be_asked(),
        None => {
            let stays_open =
                message.target.is_legacy_bridge() || matches!(message.target, Target::Waiting(_));
            stays_open
                && message
                    .protocol
                    .capabilities(Some(message.envelope))
                    .may_be_asked()
        }
    };
    is_asked && bridge::may_ask(message.envelope.method)
}

/// Whether a message may be the answer to an elicitation or to sampling. Those to `ping` and `roots/list` are not.
fn answers_user(message: &Envelope<'_>) -> bool {
    message.method.is_empty()
        && message.result != Some(b"{}")
        && message.result_member("roots").is_none()
}

/// Decides about the opening of a session's stream (GET), or about its end (DELETE).
pub fn decide_stream(
    shared: &Arc<SharedState>,
    context: &RequestContext,
    protocol: ClientProtocol,
    target: Target,
    recorder: &mut Recorder,
) -> Result<Admitted, LocalReply> {
    decide_own(shared, context, recorder, None)?;
    let caller = &context.caller;
    let view = active_view(shared)?;
    let (_, binding) = authorize(&view, caller, shared.freshness.expiry_ms(context.now))?;
    let kind = match target {
        Target::End(_) => ExchangeKind::Close,
        Target::Server(_)
        | Target::Initialize
        | Target::Waiting(_)
        | Target::Gateway(_)
        | Target::Unavailable(_) => ExchangeKind::Stream,
    };
    let mut terms = Terms::new(shared, caller, kind, None, Era::Legacy, binding, &view);
    terms.session.clone_from(&protocol.session);
    // The reply to a resumed call may be a task.
    terms.shares_tasks = target
        .direct()
        .is_some_and(|connection| !connection.is_held());
    terms.names_in_result = true;
    terms.rules = reply_rules::of(&terms, &binding.server, ResponseKind::Unknown);
    if terms.kind.is_endless() {
        stopped::check_stream(shared, caller, recorder.request())?;
        terms.cut = CutWatch::new(view.revision, None);
        terms.note_pins(&binding.server);
        let permit = shared.stream_permit(context);
        terms
            .permits
            .push(permit.ok_or_else(|| error::STREAMS_GRANT.reply(None))?);
    }
    let version = protocol.session.as_ref().map(|session| session.version);
    let mut call = Call {
        body: Bytes::new(),
        expects: None,
        headers: headers::up(&context.headers, Era::Legacy, version, None),
        deadline: None,
        timeout: binding.server.timeout,
        latest: terms.latest,
    };
    terms.generation = target.generation(protocol.session.as_ref());
    if terms.kind.is_endless() {
        outgoing::resume(
            &mut terms,
            context.headers.get(FieldName::LastEventId),
            &mut call.headers,
        )?;
    }
    terms.outgoing = Some(outgoing::of(&mut terms, target, call, &protocol, None));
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
    shared.check_token_again(&view, caller.person.as_ref(), at_ms);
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
