//! Stage 4: may this caller do this now?
//!
//! A message is denied with a [`LocalReply`], or gets a [`Ruling`]: it is [`Admitted`], or
//! something must be known first. This is the only place that makes an `Admitted`. `proto::decide`
//! gives the verdict from this node's `facts`. `checks` and `quota` act on it, and `admitted` makes
//! the parts of the exchange, with `edits` and `outgoing` for what is sent.

mod admitted;
pub mod checks;
mod definition;
pub mod edits;
mod facts;
pub mod marking;
pub mod outgoing;
pub mod prepare;
mod quota;
mod rating;
pub mod reply_rules;
pub mod scanning;
mod settling;
pub mod step_up;

pub use admitted::Admitted;

use super::{
    request::{
        access::{Caller, rejection},
        context::{NeededFact, RequestContext},
        error::{self, LocalReply, Rejection},
        record::Recorder,
        state::{SharedState, Worker},
        stopped,
    },
    route::{ClientProtocol, Target},
};
use crate::servers::upstream::Connection;
use admitted::shares_tasks;
use bytes::Bytes;
use checks::{Checked, Checks, MissingFact};
use daemon_base::{
    clock,
    heap::rarely,
    permit::Permit,
    view::{Binding, Grant, View},
};
use prepare::Prepared;
use proto::{admit::target_of, mcp::Era, policy::Code, scan::Envelope};
use std::{rc::Rc, sync::Arc};

/// What becomes of a message that is not denied.
pub enum Ruling {
    Admit(Admitted),
    /// Nothing is taken or sent. Whoever gets what is needed asks for another decision.
    Wait(MissingFact),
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
    /// What `prepare` has made of the call, if rules have anything to say about it.
    pub prepared: Option<&'a Prepared>,
}

/// Decides about one message. Its charges are reserved in the recorder then, which refunds them
/// unless the message is forwarded.
pub async fn decide(
    worker: &Rc<Worker>,
    context: &RequestContext,
    message: &mut Message<'_>,
    recorder: &mut Recorder,
) -> Result<Ruling, LocalReply> {
    let shared = &worker.shared;
    let envelope = message.envelope;
    let era = message.protocol.era;
    let caller = &context.caller;
    let id = envelope.request_id();
    let later_view;
    let view = if shared.views.is_active(context.view.revision) {
        context.view.arc()
    } else {
        later_view = active_view(shared)?;
        &later_view
    };
    let at_ms = shared.freshness.expiry_ms(context.now);
    let (grant, binding) = authorize(view, caller, at_ms)?;
    if let Some(policy) = &binding.policy {
        recorder.policy(policy);
    }

    if view.revision != context.view.revision
        && target_of(envelope).is_some()
        && !is_prepared_for(context, view, binding)
    {
        return Ok(Ruling::Wait(MissingFact::Fact(NeededFact::NewView.into())));
    }
    stopped::check(shared, view, caller, (envelope, era), recorder.request())?;
    let checks = Checks {
        shared,
        context,
        message: envelope,
        id,
        era,
        view,
        prepared: message.prepared,
        target: &message.target,
        asks_user: shared.tenancy().asks_user_for_postures
            && context.batch_index.is_none()
            && message.protocol.capabilities(Some(envelope)).shows_forms()
            && shared
                .sole_client
                .as_ref()
                .is_none_or(|own| !own.has_other_answerer),
        binding,
        keys: &grant.keys,
        is_resumed: matches!(message.target, Target::Waiting(_)),
        may_be_asked: era == Era::Modern && !message.target.is_legacy_bridge(),
    };
    if shared.freshness.denies(grant, context.now) {
        return Err(checks.reject(error::STALE, Code::Unreachable, recorder));
    }
    let admission = match checks
        .admit(
            message.protocol.session.as_ref(),
            message.permit.take(),
            recorder,
        )
        .await?
    {
        Checked::Admitted(admission) => admission,
        Checked::Waits(need) => return Ok(Ruling::Wait(need)),
    };
    let direct = message.target.direct();
    if envelope.method != "tools/call" && shares_tasks(direct) && shared.tenancy().separates_tasks {
        if envelope.method == "tasks/list" && direct.and_then(Connection::session_id).is_none() {
            // Without a session the server would list the tasks of all grants.
            return Err(LocalReply::unknown_method(id, era, envelope.method));
        }
        rarely(|| checks.own_tasks()).await?;
    }
    let param_plan = outgoing::plan_param_headers(shared, context, message);
    if param_plan.needs_list
        && let Some(connection) = direct
        && let Some(access) = worker.access(caller, &view.bounds)
    {
        rarely(|| param_plan.learn_schema(worker, caller, envelope, connection, &access)).await;
    }
    let mut working = None;
    let mut task_tool = None;
    let is_about_task = envelope.mcp_method().may_return_task_result();
    if view.rules.any && is_about_task {
        let session = message.protocol.session.as_ref();
        rarely(|| checks.follow_task(session, &mut task_tool, &mut working, recorder)).await?;
    } else if view.rules.has_marks && !checks.is_resumed {
        working = rarely(|| checks.mark(admission.inner.as_deref(), recorder)).await?;
    }
    if !shared.views.is_active(view.revision) {
        // It may have waited for quota: a view that revokes or stops the grant may have become active meanwhile.
        let newest = active_view(shared)?;
        authorize(&newest, caller, at_ms)?;
        stopped::check(shared, &newest, caller, (envelope, era), recorder.request())?;
    }
    let mut admitted = Admitted::message(
        worker,
        context,
        message,
        (binding, view),
        admission,
        param_plan.source,
        recorder,
    )?;
    if let Some(working) = working {
        admitted.keep_marks(working);
    }
    if is_about_task {
        rarely(|| admitted.check_task(view, binding, task_tool, recorder.request())).await?;
    }
    Ok(Ruling::Admit(admitted))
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

/// Decides about the opening of a session's stream (GET), or about its end (DELETE).
pub fn decide_stream(
    worker: &Rc<Worker>,
    context: &RequestContext,
    protocol: ClientProtocol,
    target: Target,
    recorder: &mut Recorder,
) -> Result<Admitted, LocalReply> {
    let shared = &worker.shared;
    decide_own(shared, context, recorder, None)?;
    let caller = &context.caller;
    let view = active_view(shared)?;
    let (_, binding) = authorize(&view, caller, shared.freshness.expiry_ms(context.now))?;
    let mut permit = None;
    if !matches!(target, Target::End(_)) {
        stopped::check_stream(shared, caller, recorder.request())?;
        // A client that resumes a stream may be waiting for the result of a call.
        if context
            .headers
            .contains(proto::http1::FieldName::LastEventId)
        {
            marking::note_activity(shared, context);
        }
        let taken = shared.stream_permit(context);
        permit = Some(taken.ok_or_else(|| error::STREAMS_GRANT.reply(None))?);
    }
    let mut admitted =
        Admitted::stream(worker, context, &protocol, target, (binding, &view), permit)?;
    if context.view.rules.has_marks && admitted.decision().resumes_call() {
        admitted.keep_marks(marking::resume_work(shared, context));
    }
    Ok(admitted)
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
    match shared.freshness.denies(grant.map_err(rejection)?, now) {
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
