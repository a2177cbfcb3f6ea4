//! Calls that wait for a person (docs/src/approvals.md). A held call has no permit and no quota. It is routed and judged anew
//! whenever it wakes, so all that has changed meanwhile applies to it.

mod stream;

use self::stream::FirstStep;
use super::{Attempt, NextStep, Request, begin_request, exchange, lost, pass_on, reject};
use crate::{
    gateway::{
        decide::{self, Admitted, checks::MissingFact, prepare},
        reply::body::{ResponseBody, event_stream},
        request::{
            context::RequestContext,
            error::{self, LocalReply},
            record::Recorder,
            scan,
            state::{SharedState, Worker},
            stopped,
        },
        route::{self, ClientProtocol},
    },
    rules::approvals::{AskedCall, GrantSeal, HELD_MAX, Settled, SpentApprovals, Waiter},
    servers::sessions::Claims,
};
use bytes::Bytes;
use daemon_base::{
    clock,
    drain::{Drain, Phase},
    net::http_io::Response,
    permit::Permit,
};
use proto::{
    held::{Clearance, HeldCall, Inquiry, Notice, Progress, WrongState},
    http1::FieldName,
    mcp::Era,
    policy::{Code, Denial},
    scan::{Body, Sender},
};
use proto_ledger::approval::{ApprovalId, State};
use std::{cell::Cell, rc::Rc, time::Duration};
use tokio::time::{Instant, sleep_until};

/// Most calls of one grant that a node holds, so that one agent cannot keep the others from waiting.
const HELD_GRANT_MAX: usize = 64;
/// How often one request is routed and judged at most: before and after each yes, and for each route.
const JUDGEMENTS_MAX: usize = 16;

/// The rest of the way of a call that a policy holds, or that continues one.
pub async fn run(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    body: Bytes,
    need: MissingFact,
    recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    let mut request = match HeldRequest::read(worker, context, body).await {
        Ok(request) => request,
        Err(reply) => return reject(&worker.shared, context, recorder, reply),
    };
    if let Some(report) = recorder.report() {
        let _ = report.held.set(());
    }
    request.recorder = Some(recorder);
    if let Some(person) = &context.caller.person {
        let accounts = &worker.shared.views.accounts;
        accounts.note(&context.view, &person.claims());
    }
    let held = match need {
        MissingFact::Approval(call) => Some(call),
        MissingFact::SealedState | MissingFact::Fact(_) => None,
    };
    if request.progress_token.is_some() {
        return request.in_stream(context.another(), FirstStep::Wait(held));
    }
    match request.advance(context, held).await {
        Step::Reply(response) => response,
        Step::Confirm(inquiry) => request.in_stream(context.another(), FirstStep::Confirm(inquiry)),
    }
}

enum Step {
    Reply(Response<ResponseBody>),
    /// The user of a session is to be asked.
    Confirm(Box<Inquiry>),
}

struct HeldRequest {
    worker: Rc<Worker>,
    /// As it came, for another node.
    original: Request,
    /// Without the gateway's own state: what is judged, and forwarded.
    inner: Request,
    /// JSON text.
    id: Vec<u8>,
    protocol: ClientProtocol,
    calls_tool: bool,
    can_confirm: bool,
    /// Set if the client has asked for progress, and can get it while the call waits.
    progress_token: Option<serde_json::Value>,
    /// It waits for approvers at the moment.
    is_waiting: Rc<Cell<bool>>,
    progress: Progress,
    /// It has taken the claim of its server's question, or that of its user's confirmation.
    has_claim: bool,
    /// The rule that holds it, and whether the agent may not know that.
    rule: String,
    hides_rule: bool,
    /// Until the request is answered or forwarded.
    recorder: Option<Box<Recorder>>,
}

impl Drop for HeldRequest {
    /// The client has left, or has cancelled the call.
    fn drop(&mut self) {
        if let Some(mut recorder) = self.take_recorder() {
            recorder.answered(&LocalReply::held(&self.rule));
            recorder.client_left();
        }
    }
}

impl HeldRequest {
    async fn read(
        worker: &Rc<Worker>,
        context: &mut RequestContext,
        body: Bytes,
    ) -> Result<Self, LocalReply> {
        let shared = &worker.shared;
        let message = scan::read_one(shared, context, &body)?;
        let protocol = route::protocol(shared, context, &message)?;
        let (caller, id) = (&context.caller, message.request_id().unwrap_or_default());
        let seal = seal(shared, context);
        // The state is bound to the call that people were shown.
        let mut prepared = None;
        if Progress::is_in(&message) {
            prepared = prepare::message(shared, context, &message, &body)
                .await
                .body;
        }
        let digest = || {
            let bounds = context.view.bounds.scan();
            match prepared
                .as_ref()
                .map(|body| proto::scan::read(body, &bounds, Sender::Client))
            {
                Some(Ok(Body::One(prepared))) => caller.origin().digest(&prepared, seal.sealer),
                Some(_) | None => caller.origin().digest(&message, seal.sealer),
            }
        };
        let (progress, inner) = match Progress::resume(&message, &seal, digest, context.now.unix_ms)
        {
            None => (Progress::default(), body.clone()),
            Some(Ok((progress, inner))) => (progress, caller.bytes.counted(inner.into())),
            Some(Err(WrongState)) => return Err(wrong_state(id)),
        };
        let takes_events = context
            .headers
            .get(FieldName::Accept)
            .is_none_or(|accepted| {
                accepted.contains("text/event-stream") || accepted.contains("*/*")
            });
        let can_wait = context.batch_index.is_none() && !hold(context).is_zero();
        let token = message.progress_token.filter(|_| takes_events && can_wait);
        Ok(Self {
            worker: worker.clone(),
            original: Request::Message(body.clone()),
            inner: Request::Message(inner),
            id: id.to_vec(),
            progress_token: token.and_then(|token| serde_json::from_slice(token).ok()),
            is_waiting: Rc::default(),
            calls_tool: message.method == "tools/call",
            can_confirm: context.batch_index.is_none()
                && protocol.capabilities(Some(&message)).shows_forms(),
            protocol,
            progress,
            has_claim: false,
            rule: String::new(),
            hides_rule: false,
            recorder: None,
        })
    }

    fn take_recorder(&mut self) -> Option<Box<Recorder>> {
        let mut recorder = self.recorder.take()?;
        if let Some(id) = self.progress.last_approval() {
            recorder.approval(id);
        }
        Some(recorder)
    }

    fn note_consent(&mut self, consent: Option<&'static str>) {
        if let Some(recorder) = &mut self.recorder {
            recorder.notes().consent = consent;
        }
    }

    /// Gets what the call needs and judges it again, until it has a reply. `held` is the verdict so far, if there is one.
    async fn advance(
        &mut self,
        context: &mut RequestContext,
        mut held: Option<Box<HeldCall>>,
    ) -> Step {
        let worker = self.worker.clone();
        if let Some(doubt) = self.progress.take_remembered()
            && let Some(client) = &worker.shared.sole_client
        {
            Box::pin(client.remember(&worker.shared.pins, &context.caller.server, doubt)).await;
        }
        let until = clock::tokio_instant() + hold(context);
        let mut cleared: Option<(Box<HeldCall>, Option<SpentApprovals>)> = None;
        for _ in 0..JUDGEMENTS_MAX {
            if let Some(mut call) = held.take() {
                call.escalate_if_unseen(&self.progress);
                match Box::pin(self.wait(context, &call, until)).await {
                    Ok(Waited::Cleared(yes)) => cleared = Some((call, yes)),
                    Ok(Waited::Restricted) => {}
                    Err(step) => return step,
                }
            }
            let Some(recorder) = &mut self.recorder else {
                break;
            };
            // Marks, pins and the answers of deciders may have changed during the wait.
            context.facts = None;
            let clearance = cleared.as_ref().map(|(call, _)| Clearance::of(call));
            context.clearance = Some(clearance.unwrap_or_default().into());
            let next = Box::pin(begin_request(&worker, context, &self.inner, recorder)).await;
            context.clearance = None;
            let (call, mut yes) = cleared.take().unzip();
            if let Some(Some(yes)) = yes.take_if(|_| !matches!(next, Ok(NextStep::Forward(_)))) {
                yes.release().await;
            }
            let attempt = match next {
                Ok(NextStep::Wait(MissingFact::Approval(call))) => {
                    held = Some(call);
                    continue;
                }
                Ok(NextStep::Wait(MissingFact::SealedState | MissingFact::Fact(_))) => break,
                Err(reply) => return Step::Reply(self.reply(context, None, reply)),
                Ok(NextStep::Pass(to)) => match self.take_recorder() {
                    Some(recorder) => {
                        Box::pin(pass_on(&worker, context, &self.original, *to, recorder)).await
                    }
                    None => break,
                },
                Ok(NextStep::Forward(mut admitted)) => {
                    self.note_consent(call.is_some().then_some("approved"));
                    if let Some(call) = call.filter(|_| self.protocol.era == Era::Modern) {
                        admitted.approved(call.forwarded(&self.progress));
                    }
                    match self.take_recorder() {
                        Some(recorder) => Box::pin(send(admitted, recorder, yes.flatten())).await,
                        None => break,
                    }
                }
            };
            match attempt {
                Ok(response) => return Step::Reply(response),
                Err(again) => {
                    self.recorder = Some(again.recorder);
                    if let Some(reply) = again.final_reply {
                        let renewal = lost::renew_session(&worker, context, &self.inner, *reply);
                        let reply = Box::pin(renewal).await;
                        return Step::Reply(self.reply(context, None, reply));
                    }
                }
            }
        }
        if let Some((_, Some(yes))) = cleared {
            yes.release().await;
        }
        let gone = error::SESSION_GONE.reply(Some(&self.id));
        Step::Reply(self.reply(context, None, gone))
    }

    /// Waits for the call's people. `Ok`: it is to be judged again.
    async fn wait(
        &mut self,
        context: &mut RequestContext,
        call: &HeldCall,
        until: Instant,
    ) -> Result<Waited, Step> {
        let shared = self.worker.shared.clone();
        let may_wait = context.batch_index.is_none() && !hold(context).is_zero();
        let place = may_wait.then(|| place(&shared, context)).flatten();
        call.rule().clone_into(&mut self.rule);
        self.hides_rule = call.hides_rule;
        context.permit = None;
        if place.is_none() {
            // It only asks, and that is bounded as any call is.
            context.take_permit();
            if context.permit.is_none() {
                return Err(Step::Reply(
                    self.overloaded(context, error::CALLS_GRANT.message),
                ));
            }
        }
        let mut phases = shared.drain.subscribe();
        let patience = async {
            if place.is_some() {
                tokio::select! {
                    () = sleep_until(until) => {}
                    () = Drain::reached(&mut phases, Phase::Draining) => {}
                }
            }
        };
        let asked = AskedCall {
            request: Some(call.request.clone()),
            person: (context.caller.person.as_ref()).map(|person| person.identity.clone()),
            revision: context.view.revision,
        };
        let revision = shared.views.revision();
        let waiter = Waiter {
            store: &shared.approvals,
            views: &shared.views,
            request: (self.recorder.as_ref()).map_or_else(clock::request_id, |own| own.request()),
            can_confirm: self.can_confirm,
            names_approvals: shared.tenancy().names_approvals,
            announce: &|approval| {
                shared.approvals.note_call(approval.id, asked.clone());
                (shared.sole_client.iter()).for_each(|client| client.announce(approval))
            },
        };
        let session = self.protocol.session.as_ref().map(|session| session.key);
        self.is_waiting.set(true);
        let cut_short = self.cut_short(context);
        let settled = tokio::select! { biased;
            () = shared.waiting.cancellation(session, &self.id) => return Err(Step::Reply(cancelled())),
            reply = cut_short => return Err(Step::Reply(self.reply(context, None, reply))),
            () = restricted(&shared, &context.caller) => return Ok(Waited::Restricted),
            settled = waiter.settle(call, &mut self.progress, patience) => settled,
        };
        self.is_waiting.set(false);
        let is_modern = self.protocol.era == Era::Modern;
        let repeats = is_modern && context.caller.grant.terms.hold_max.is_none();
        let claims = shared
            .sessions
            .claims(&context.caller.grant.id, &context.caller.server);
        let (approval, inquiry, notice) = match settled {
            Settled::Cleared(yes) if self.use_confirmation(&claims).await => {
                return Ok(Waited::Cleared(Some(yes)));
            }
            Settled::Claim(claim)
                if self.has_claim || claims.take_question(claim).await.is_some() =>
            {
                self.has_claim = true;
                return Ok(Waited::Cleared(None));
            }
            Settled::Cleared(_) | Settled::Claim(_) | Settled::WrongState => {
                let reply = wrong_state(&self.id);
                return Err(Step::Reply(self.reply(context, None, reply)));
            }
            Settled::Confirm(inquiry) if !is_modern => {
                return Err(Step::Confirm(inquiry.clone().into()));
            }
            Settled::Confirm(inquiry) => {
                let claim = u128::from_le_bytes(clock::random());
                claims.note_confirmation(claim);
                self.progress.note_confirmation_claim(claim);
                (None, Some(inquiry), inquiry.unanswered())
            }
            Settled::Open(id, notice) if repeats && place.is_some() => (Some(id), None, notice),
            Settled::Open(id, notice) => {
                return Err(Step::Reply(self.tell(
                    context,
                    Some(id),
                    &notice,
                    call.hides_rule,
                )));
            }
            // New rules may have closed the approval, and the agent should read their denial.
            Settled::Over(_, notice)
                if notice.state == Some(State::Expired.as_str())
                    && !shared.views.is_active(revision) =>
            {
                return Ok(Waited::Restricted);
            }
            Settled::Over(id, notice) => {
                return Err(Step::Reply(self.tell(
                    context,
                    id,
                    &notice,
                    call.hides_rule,
                )));
            }
        };
        let again = seal(&shared, context).again(call, &mut self.progress, &self.id, inquiry);
        Err(Step::Reply(match again {
            Some(body) => {
                if let Some(report) = self.recorder.as_ref().and_then(|own| own.report()) {
                    report.note_round();
                }
                let reply = LocalReply {
                    body: body.into(),
                    ..LocalReply::held(&notice.rule)
                };
                self.reply(context, approval, reply)
            }
            None => self.tell(context, approval, &notice, call.hides_rule),
        }))
    }

    /// Returns false if the call rests on a confirmation that another request may have used.
    async fn use_confirmation(&mut self, claims: &Claims) -> bool {
        let Some(claim) = self.progress.confirmation_claim() else {
            return true;
        };
        self.has_claim = self.has_claim || claims.take_confirmation(claim).await;
        self.has_claim
    }

    /// The tool by its server's own name.
    fn tool(&self) -> Option<&str> {
        self.recorder.as_ref()?.record().tool.as_deref()
    }

    /// Resolves with the reply once a view has taken the caller's access away, or a stop cuts the
    /// call.
    fn cut_short(&self, context: &RequestContext) -> impl Future<Output = LocalReply> + use<> {
        let worker = self.worker.clone();
        let caller = context.caller.clone();
        let tool = self.tool().map(str::to_owned);
        let id = self.id.clone();
        let era = self.protocol.era;
        let request = (self.recorder.as_ref()).map_or_else(clock::request_id, |own| own.request());
        let mut views = worker.shared.views.subscribe();
        async move {
            let shared = &worker.shared;
            while views.changed().await.is_ok() {
                if let Err(rejection) = decide::check_access(shared, &caller) {
                    return rejection.reply(Some(&id));
                }
                let call = (tool.as_deref(), &id[..], era);
                if let Err(denial) = stopped::check_held(shared, &caller, call, request) {
                    return denial;
                }
            }
            std::future::pending().await
        }
    }

    fn overloaded(&mut self, context: &RequestContext, why: &str) -> Response<ResponseBody> {
        let denial = Denial {
            retry_after_ms: Some(1_000),
            ..Denial::new(Code::Overloaded, "(gateway)", why)
        };
        self.tell(context, None, &denial.into(), false)
    }

    fn tell(
        &mut self,
        context: &RequestContext,
        approval: Option<ApprovalId>,
        notice: &Notice,
        hides_rule: bool,
    ) -> Response<ResponseBody> {
        let request = (self.recorder.as_ref()).map_or_else(clock::request_id, |own| own.request());
        if let Some(report) = self.recorder.as_ref().and_then(|own| own.report()) {
            report.note_notice(notice);
        }
        self.note_consent(notice.state);
        let body = notice.to_response(
            &self.id,
            self.calls_tool,
            self.protocol.era,
            request,
            hides_rule,
        );
        let denial = Denial {
            retry_after_ms: notice.retry_after_ms,
            ..Denial::new(notice.code, notice.rule.as_str(), "")
        };
        self.reply(context, approval, LocalReply::denied(&denial, true, body))
    }

    fn reply(
        &mut self,
        context: &RequestContext,
        approval: Option<ApprovalId>,
        reply: LocalReply,
    ) -> Response<ResponseBody> {
        let Some(mut recorder) = self.take_recorder() else {
            return cancelled();
        };
        if let Some(id) = approval {
            recorder.approval(id);
        }
        reject(&self.worker.shared, context, recorder, reply)
    }
}

/// Forwards a call, and gives its approval back if the server has certainly not executed it.
async fn send(
    admitted: Admitted,
    recorder: Box<Recorder>,
    mut yes: Option<SpentApprovals>,
) -> Attempt {
    // The exchange may outlast this future. Whichever ends last drops an approval that was not used.
    let unused = Rc::new(Cell::new(None));
    let slot = unused.clone();
    yes.iter_mut().for_each(|yes| yes.may_be_sent = true);
    let on_unsent = move || {
        yes.iter_mut().for_each(|yes| yes.may_be_sent = false);
        slot.set(yes);
    };
    let attempt = exchange(admitted, recorder, on_unsent).await;
    if let Some(yes) = unused.take() {
        yes.release().await;
    }
    attempt
}

/// How long one request of this caller is held.
fn hold(context: &RequestContext) -> Duration {
    let of_grant = context.caller.grant.terms.hold_max;
    of_grant.unwrap_or(context.view.approvals.hold)
}

/// A place among the calls that this node holds.
fn place(shared: &SharedState, context: &RequestContext) -> Option<[Permit; 2]> {
    let in_flight = &shared.in_flight;
    let of_grant = in_flight.held_of_grants.of(&context.caller.grant.id);
    Some([
        of_grant.try_take(HELD_GRANT_MAX)?,
        in_flight.held.try_take(HELD_MAX)?,
    ])
}

fn seal<'a>(shared: &'a SharedState, context: &'a RequestContext) -> GrantSeal<'a> {
    GrantSeal {
        sealer: &shared.sealer,
        grant: &context.caller.grant.id,
    }
}

fn wrong_state(id: &[u8]) -> LocalReply {
    error::REQUEST_STATE.explain(Some(id), WrongState::MESSAGE)
}

/// A stream without a response is the reply to a request that was cancelled.
#[cold]
pub fn cancelled() -> Response<ResponseBody> {
    event_stream(ResponseBody::events().1)
}

/// How a wait for people has ended, unless that was with a reply.
enum Waited {
    /// The call may go on, with this yes.
    Cleared(Option<SpentApprovals>),
    /// Nobody has answered, and the call has other rules now.
    Restricted,
}

/// Resolves once a view has restrictions that change the rules of this person at their server.
async fn restricted(shared: &SharedState, caller: &crate::gateway::request::access::Caller) {
    let revision =
        |binding: &daemon_base::view::Binding| Some(binding.policy.as_ref()?.revision.clone());
    let judged_by = caller.grant.servers.get(&caller.server).and_then(revision);
    let mut views = shared.views.subscribe();
    while let Some(person) = &caller.person
        && views.changed().await.is_ok()
    {
        if let Some(view) = shared.views.load()
            && !view
                .restrictions_of(person, Some(&caller.server))
                .is_empty()
            && let Ok((_, binding)) = view.binding_of(person, &caller.server, clock::now().unix_ms)
            && revision(binding) != judged_by
        {
            return;
        }
    }
    std::future::pending().await
}
