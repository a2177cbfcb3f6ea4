//! Acts on the verdict about a message: holds it for people, and takes its permits.

use super::{prepare::Prepared, step_up};
use crate::{
    gateway::{
        request::{
            context::{NeededFact, RequestContext},
            error::{self, LocalReply, Rejection},
            hook_receipt::HookReceipt,
            record::Recorder,
            state::SharedState,
        },
        route,
    },
    servers::{
        catalog::Snapshot,
        sessions::{Claims, Session},
    },
};
use daemon_base::{
    heap::rarely,
    permit::Permit,
    view::{Binding, Credential, PinMode, View},
};
use futures_util::future::join_all;
use proto::{
    admit::{Caller, PaidCall, Subject, counts_in_flight, named_tasks},
    audit::bounded_tool,
    decide::{Decision, Facts, Request, decide},
    held::{HeldCall, RecordedArguments, Setting},
    mcp::{self, Era},
    policy::{Code, Denial, Dispatch, Hold, InnerTool, Keys, Policy, Verdict},
    scan::Envelope,
    tool_risk::may_name_tool,
};
use smallvec::SmallVec;
use std::{borrow::Cow, sync::Arc};

/// Most tasks that one request may name. The ledger is asked about each.
const TASKS_MAX: usize = 64;

/// A message and what it is checked by.
#[derive(Clone, Copy)]
pub struct Checks<'a> {
    pub shared: &'a Arc<SharedState>,
    pub context: &'a RequestContext,
    pub message: &'a Envelope<'a>,
    /// Of a request, as JSON text.
    pub id: Option<&'a [u8]>,
    pub era: Era,
    pub view: &'a View,
    pub binding: &'a Binding,
    /// Those of the grant that has this binding.
    pub keys: &'a Keys,
    pub prepared: Option<&'a Prepared>,
    pub target: &'a route::Target,
    /// The client's own user answers for a posture. Otherwise an approver does.
    pub asks_user: bool,
    /// It continues a call that is charged and in flight.
    pub is_resumed: bool,
    /// The server asks its own questions of 2026-07-28. Those of a Legacy server are the bridge's, which keeps the call open.
    pub may_be_asked: bool,
}

/// What the checks of a message have found, unless they deny it.
#[allow(
    clippy::large_enum_variant,
    reason = "nearly every message is admitted, which a box would cost an allocation"
)]
pub enum Checked {
    Admitted(Admission),
    Waits(MissingFact),
}

/// What must be known before a message can be admitted. The stage `call` gets it.
pub enum MissingFact {
    /// People must approve or confirm this call.
    Approval(Box<HeldCall>),
    /// The request has a sealed state of the gateway, which says what people have answered so far.
    SealedState,
    /// Something that can be found out at once.
    Fact(Box<NeededFact>),
}

/// What a message that may be sent holds beside its quota.
pub struct Admission {
    pub permits: SmallVec<Permit, 4>,
    pub paid: Option<PaidCall>,
    /// A limit on calls in flight counts it.
    pub is_counted: bool,
    pub inner: Option<Box<InnerTool>>,
}

/// Whether something may have a rule for a tool that a call reaches through its own.
#[inline]
pub(super) fn follows_inner_calls(binding: &Binding, view: &View) -> bool {
    let rules = &binding.server.rules;
    (binding.policy.as_ref()).is_some_and(|policy| policy.follows_inner_calls())
        || rules.prices.is_some()
        || rules.limits.iter().any(|own| !own.tools.is_empty())
        || rules.pin == PinMode::Enforce
        || view.stops.is_some()
}

impl<'a> Checks<'a> {
    /// The recorder holds the quota of an admitted message from here on.
    pub async fn admit(
        &self,
        session: Option<&Session>,
        of_grant: Option<Permit>,
        recorder: &mut Recorder,
    ) -> Result<Checked, LocalReply> {
        let mut request = self.request(session)?;
        let snapshot = self.snapshot(&request, session);
        let snapshot = snapshot.as_deref();
        let policy = request.policy;
        let limited = session.filter(|_| policy.is_some_and(Policy::limits_sessions));
        let session_name = limited.map(|session| session.name.text());
        request.caller.session = request.caller.session.or(session_name.as_deref());
        self.apply_definition(&mut request, snapshot);
        let report = recorder.report().cloned();
        let receipt = report.as_ref().and_then(|report| report.receipt.get());
        if receipt.is_some_and(|receipt| receipt.has_new_arguments) {
            request.objections.take_if(|objections| {
                matches!(&objections.to_call, Some(denial) if denial.code == Code::Mask)
            });
        }
        let facts = self.node_facts(snapshot);
        let mut decision = match decide(&request, &facts) {
            Ok(decision) => decision,
            Err(fact) => return self.wait_for(fact, of_grant.as_ref(), recorder),
        };
        if let Some(inner) = &decision.inner {
            recorder.notes().inner_tool = Some(bounded_tool(&inner.name));
        }
        if policy.is_some_and(|policy| policy.uses.any || policy.has_posture()) {
            self.note(&request, &decision, snapshot, recorder);
        }
        if report.is_some() {
            self.exchange_receipts(&mut decision.verdict, receipt);
        }
        let (charges, shadow) = match &mut decision.verdict {
            Verdict::Deny(denial) => return Err(self.refuse(denial, &request, &facts, recorder)),
            Verdict::Admit { charges, shadow } => (charges, shadow.as_deref()),
            Verdict::Hold(hold) => {
                match rarely(|| self.unapproved(hold, &request, snapshot)).await {
                    Ok(None) => (&mut hold.charges, hold.shadow.as_deref()),
                    Ok(Some(call)) => return Ok(Checked::Waits(MissingFact::Approval(call))),
                    Err(denial) => return Err(self.denied(&request.subject, &denial, recorder)),
                }
            }
        };
        if self.shared.freshness.denies_call(charges, self.context.now)
            && self.begins_work(&request)
        {
            return Err(self.reject(error::STALE, Code::Unreachable, recorder));
        }
        if let Some(denial) = shadow {
            recorder.shadow(denial);
        }
        if !recorder.has_permit() {
            return Err(self.reject(error::AUDIT, Code::Audit, recorder));
        }
        let mut admission = Admission {
            permits: self.permits(of_grant, recorder)?,
            paid: None,
            inner: decision.inner.take(),
            is_counted: charges
                .iter()
                .any(|charge| counts_in_flight(charge) && !charge.limit.counts_only),
        };
        let paid = &mut admission.paid;
        let missing = self.reserve(&request.subject, charges, decision.cost, paid, recorder);
        Ok(match missing.await? {
            None => Checked::Admitted(admission),
            Some(fact) => Checked::Waits(MissingFact::Fact(fact)),
        })
    }

    /// Under the hook, notes what a verdict asks and charges. Under `wrap`, takes out of it what
    /// the hook has asked and charged.
    #[cold]
    fn exchange_receipts(&self, verdict: &mut Verdict<'_>, receipt: Option<&HookReceipt>) {
        if let Verdict::Hold(hold) = verdict
            && receipt.is_some_and(|receipt| receipt.answers(hold))
        {
            *verdict = Verdict::Admit {
                charges: std::mem::take(&mut hold.charges),
                shadow: hold.shadow.take(),
            };
        }
        let (questions, charges) = match verdict {
            Verdict::Deny(_) => return,
            Verdict::Admit { charges, .. } => (Vec::new(), charges),
            Verdict::Hold(hold) => (HookReceipt::questions_of(hold), &mut hold.charges),
        };
        if let Some(receipt) = receipt {
            charges.retain(|charge| !receipt.has_paid(charge));
        } else if let Some(hook) = self
            .shared
            .sole_client
            .as_ref()
            .filter(|client| client.is_hook)
        {
            let mut issued = daemon_base::lock(&hook.issued);
            issued.limits = charges
                .iter()
                .map(|charge| charge.limit.identity.0)
                .collect();
            issued.questions = questions;
        }
    }

    /// The message with its rules, but without its session's name and its tool's types.
    #[inline]
    fn request(&self, session: Option<&Session>) -> Result<Request<'a>, LocalReply> {
        let version = match self.era {
            Era::Modern => (self.message.meta_version.as_deref()).unwrap_or(mcp::MODERN[0]),
            Era::Legacy => session.map_or(mcp::LEGACY[0], |session| session.version),
        };
        let sole_client = self.shared.sole_client.as_ref();
        let server = &self.binding.server;
        let subject = match sole_client {
            None => Subject::of(self.message, self.era, Some(version), &server.extra_methods),
            Some(client) => client.subject(self.message, self.era, &server.extra_methods),
        };
        let subject = subject.map_err(|violation| LocalReply::violation(&violation, self.id))?;
        Ok(Request {
            message: self.message,
            subject,
            caller: Caller {
                grant: self.context.caller.owner(),
                keys: Some(self.keys),
                session: sole_client.map(|client| &*client.session),
                types: None,
                unix_ms: self.context.now.unix_ms,
            },
            policy: self.binding.policy.as_deref(),
            objections: self.prepared.map(|prepared| &prepared.objections),
            prices: server.rules.prices.as_deref(),
            budget: self.binding.budget.as_deref(),
            server_limits: &server.rules.limits,
            enforces_pins: self.enforces_pins(),
            may_name_tool: subject.tool().is_some() && follows_inner_calls(self.binding, self.view),
            is_resumed: self.is_resumed,
        })
    }

    /// Adds what the tool's definition says, if this node has one.
    #[inline]
    fn apply_definition<'s>(&self, request: &mut Request<'s>, snapshot: Option<&'s Snapshot>) {
        let Some((snapshot, tool)) = snapshot.zip(request.subject.tool()) else {
            return;
        };
        let definition = self.best_definition(snapshot, tool);
        request.caller.types = definition
            .filter(|_| request.policy.is_some_and(Policy::reads_arguments))
            .and_then(|definition| definition.types());
        if request.may_name_tool {
            request.may_name_tool =
                match definition.and_then(|definition| definition.guess().calls.as_ref()) {
                    Some(dispatch) => *dispatch != Dispatch::None,
                    None => may_name_tool(tool, self.message.arguments),
                };
        }
    }

    /// Notes in the record what postures, deciders and `audit_args` have to say.
    #[inline(never)]
    fn note(
        &self,
        request: &Request<'_>,
        decision: &Decision<'_>,
        snapshot: Option<&Snapshot>,
        recorder: &mut Recorder,
    ) {
        let Some((policy, target)) = request.policy.zip(request.subject.target()) else {
            return;
        };
        if let Some(reason) = decision.posture_reason() {
            recorder.notes().reason = Some(reason.to_owned());
        }
        if matches!(decision.verdict, Verdict::Deny(_))
            && decision.verdict.posture_reason().is_some()
        {
            self.tell_how_to_settle(request, snapshot);
        }
        if !decision.deciders.is_empty() {
            recorder.notes().deciders = decision.deciders.iter().map(ToString::to_string).collect();
        }
        let credentials = &self.binding.server.rules.credentials;
        if let Some(arguments) = (self.message.arguments).filter(|_| policy.uses.audits_arguments)
            && let Some(recorded) = (self.prepared.filter(|_| decision.inner.is_none()))
                .and_then(|prepared| prepared.recorded.clone())
                .or_else(|| {
                    RecordedArguments::of(
                        policy,
                        target,
                        decision.inner.as_deref(),
                        arguments,
                        credentials,
                    )
                })
        {
            recorder.notes().arguments = Some(recorded.json);
            if recorded.has_secret_name {
                recorder.forget_argument_keys();
            }
        }
    }

    /// The reply to a denied call, which may ask the client for a further scope instead.
    #[cold]
    fn refuse(
        &self,
        denial: &Denial<'_>,
        request: &Request<'_>,
        facts: &impl Facts,
        recorder: &mut Recorder,
    ) -> LocalReply {
        use Code::{Approval, Default, Hidden, Limit, NoPolicy, Rule};
        recorder.rule_message(denial);
        let call = (&request.subject, self.id);
        let may_be_other_grants = matches!(
            denial.code,
            Hidden | Default | Rule | Limit | NoPolicy | Approval
        ) && denial.rule != "(renamed)";
        may_be_other_grants
            .then(|| {
                step_up::instead_of_denial(self.view, self.context, call, &request.caller, facts)
            })
            .flatten()
            .unwrap_or_else(|| self.denied(&request.subject, denial, recorder))
    }

    #[cold]
    pub(super) fn denied(
        &self,
        subject: &Subject<'_>,
        denial: &Denial<'_>,
        recorder: &Recorder,
    ) -> LocalReply {
        let policy = self.binding.policy.as_deref();
        let body = subject.denied(denial, policy, self.id, self.era, recorder.request());
        LocalReply::denied(denial, self.id.is_some(), body)
    }

    /// A message may wait for a fact only if it has a place among its grant's calls.
    #[cold]
    fn wait_for(
        &self,
        fact: NeededFact,
        of_grant: Option<&Permit>,
        recorder: &mut Recorder,
    ) -> Result<Checked, LocalReply> {
        match of_grant {
            Some(_) => Ok(Checked::Waits(MissingFact::Fact(fact.into()))),
            None => Err(self.reject(error::CALLS_GRANT, Code::Overloaded, recorder)),
        }
    }

    /// A call that the policy holds, unless it has every approval that it needs.
    async fn unapproved<'h>(
        &'h self,
        hold: &Hold<'h>,
        request: &Request<'_>,
        snapshot: Option<&Snapshot>,
    ) -> Result<Option<Box<HeldCall>>, Box<Denial<'h>>> {
        let Some(policy) = &self.binding.policy else {
            return Err(Denial::no_policy().into());
        };
        // The call that it continues is running, so it was approved.
        if self.is_resumed {
            return Ok(None);
        }
        let (caller, sealer) = (&self.context.caller, &self.shared.sealer);
        let setting = Setting {
            node: self.shared.approvals.node(),
            grant_key: match &caller.credential {
                Credential::Token(hash) => hash.0,
                Credential::Person(_) => [0; 32],
            },
            target: crate::rules::approvals::target(&caller.grant, self.binding, sealer),
        };
        let mut call = HeldCall::new(
            hold,
            self.message,
            policy,
            &caller.origin(),
            setting,
            sealer,
        )?;
        if self
            .context
            .clearance
            .as_ref()
            .is_some_and(|clearance| clearance.covers(&call))
        {
            return Ok(None);
        }
        // An answer may be paid for already.
        if !request.subject.is_answer()
            && let Some(denial) = self.used_up(hold, policy).await
        {
            return Err(denial.into());
        }
        self.explain_marks(hold, &mut call);
        if hold.posture_reason.is_some() {
            self.offer_to_settle(request, snapshot, &mut call);
        }
        self.name_remedies(&mut call);
        Ok(Some(call.into()))
    }

    pub(super) fn claims(&self) -> Claims {
        let caller = &self.context.caller;
        self.shared
            .sessions
            .claims(&caller.grant.id, &caller.server)
    }

    /// Rejects a request that names a task of another grant. The server cannot tell grants apart: all come with the gateway's
    /// credentials.
    pub async fn own_tasks(&self) -> Result<(), LocalReply> {
        let (tasks, claims) = (named_tasks(self.message), self.claims());
        let is_own = async |task: &Option<Cow<'_, str>>| match task {
            Some(task) => claims.has_task(task).await,
            None => false,
        };
        match tasks.len() <= TASKS_MAX && !join_all(tasks.iter().map(is_own)).await.contains(&false)
        {
            true => Ok(()),
            false => Err(error::UNKNOWN_TASK.reply(self.id)),
        }
    }

    /// The permits of a message: of the grant, of the server, of the process. That of the grant was taken before the body
    /// was read.
    fn permits(
        &self,
        of_grant: Option<Permit>,
        recorder: &Recorder,
    ) -> Result<SmallVec<Permit, 4>, LocalReply> {
        let (in_flight, bounds) = (&self.shared.in_flight, &self.view.bounds);
        let caller = &self.context.caller;
        if self.message.mcp_method().is_endless() {
            let permit = self.shared.stream_permit(self.context);
            let permit = permit.ok_or_else(|| error::STREAMS_GRANT.reply(self.id))?;
            return Ok(SmallVec::from_iter([permit]));
        }
        if self.is_resumed {
            return Ok(SmallVec::new());
        }
        let reject = |row| self.reject(row, Code::Overloaded, recorder);
        let mut permits = SmallVec::from_iter([
            of_grant.ok_or_else(|| reject(error::CALLS_GRANT))?,
            (in_flight.calls.try_take(bounds.calls)).ok_or_else(|| reject(error::CALLS))?,
        ]);
        // Cancellations and replies to a server's own requests end calls: they must not wait for one to end.
        if self.id.is_some() {
            let to_server = caller.calls.server.try_take(self.binding.server.calls);
            permits.push(to_server.ok_or_else(|| {
                match self.binding.server.calls == bounds.calls_server {
                    true => reject(error::CALLS_SERVER),
                    false => reject(error::SERVER_CALLS),
                }
            })?);
        }
        Ok(permits)
    }

    /// Whether a request may have the server act. Nothing is known of a method that MCP lacks.
    #[cold]
    fn begins_work(&self, request: &Request<'_>) -> bool {
        let is_unknown = matches!(request.subject, Subject::Request(_))
            && matches!(request.message.mcp_method(), mcp::Method::Unknown(_));
        !self.is_resumed && (is_unknown || request.subject.target().is_some())
    }

    /// Rejects for a reason that is the gateway's: a `tools/call` with a tool result, anything else with an error.
    #[cold]
    pub fn reject(&self, row: Rejection, code: Code, recorder: &Recorder) -> LocalReply {
        match (self.message.method, self.id) {
            ("tools/call", Some(id)) => row.tool_result(code, id, self.era, recorder.request()),
            _ => row.reply(self.id),
        }
    }
}
