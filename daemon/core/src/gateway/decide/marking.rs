//! Gives callers their marks, and keeps those alive while the caller works (docs/src/marks.md).
//!
//! A mark is stored before its call is forwarded, because a server's notifications and questions
//! can reach the agent ahead of the result. A marking call sets its marks again when it ends, and
//! so does each request about its task. A result that arrives after a long pause or a clear
//! therefore marks its caller too. A task's result gives the marks that the policy names when it is
//! fetched.

use super::checks::Checks;
use crate::{
    gateway::request::{
        access::Caller, context::RequestContext, error::LocalReply, record::Recorder,
        state::SharedState,
    },
    servers::sessions::Session,
    state::marks::{MarkOwners, Reporting, Working},
};
use daemon_base::view::View;
use proto::{
    admit::{named_tasks, target_of},
    decide::Marked,
    held::HeldCall,
    mcp::Era,
    policy::{Code, Denial, Hold, InnerTool, Policy, Target, TargetKind},
    printable,
};
use proto_ledger::{
    id::RequestId,
    marks::{MarkingCall, report_interval_ms},
    time::rfc3339,
};

/// How often a `wrap` reports its calls. It cannot know how long the marks of the user's other ones last.
const SOLE_CLIENT_REPORT_MS: u64 = 5_000;
const UNREPORTED: &str =
    "This node cannot reach its cluster, so the caller's marks would end although it is at work";

/// Any call, also one that is denied, lets the caller's marks go on. A node that cannot see to that
/// denies it.
pub fn note_activity(shared: &SharedState, context: &RequestContext) -> Option<Denial<'static>> {
    let view = &context.view;
    let caller = &context.caller;
    if !view.rules.has_marks {
        return None;
    }
    let mut is_covered = true;
    for owner in shared
        .marks
        .owners(view, &caller.grant, caller.mark_owner())
        .iter()
    {
        is_covered &= (shared.marks).note_work(owner, context.now, view.revision, || {
            reporting(view, caller)
        });
    }
    (!is_covered).then(|| unreachable(UNREPORTED.to_owned()))
}

/// A client that resumes the stream of a call waits for its result, as during the call itself.
pub fn resume_work(shared: &SharedState, context: &RequestContext) -> Box<Working> {
    let caller = &context.caller;
    let owners = (shared.marks).owners(&context.view, &caller.grant, caller.mark_owner());
    shared.marks.begin_work_of_all(&owners, None).into()
}

fn reporting(view: &View, caller: &Caller) -> Reporting {
    let person = caller.person.as_ref().map(|person| &*person.identity);
    let of_setters = view.mark_report_interval_ms(&caller.grant, person);
    let readers = policies(view, caller).filter(|policy| !policy.uses.marks_read.is_empty());
    let presumed_ms = readers.map(|policy| policy.uses.marks_last_ms).max();
    let of_sole_client = view
        .rules
        .is_of_sole_client
        .then_some(SOLE_CLIENT_REPORT_MS);
    let intervals = [
        of_setters,
        presumed_ms.map(report_interval_ms),
        of_sole_client,
    ];
    Reporting {
        who: who(caller),
        interval_ms: intervals.into_iter().flatten().min(),
        may_be_marked: of_setters.is_some(),
        presumed_ms,
    }
}

fn policies<'v>(view: &'v View, caller: &'v Caller) -> impl Iterator<Item = &'v Policy> {
    view.policies_of(
        &caller.grant,
        caller.person.as_ref().map(|person| &*person.identity),
    )
}

fn who(caller: &Caller) -> String {
    let subject = caller
        .person
        .as_ref()
        .map(|person| person.subject.to_string());
    subject.unwrap_or_else(|| (caller.grant.client_name().unwrap_or(&caller.grant.id)).to_owned())
}

fn unreachable(message: String) -> Denial<'static> {
    Denial::for_now(Code::Unreachable, "(marks)", message)
}

/// Returns once the caller has these marks on every node, with their life and the call that has
/// given them. An error is the end of a sentence.
pub async fn store(
    shared: &SharedState,
    view: &View,
    caller: &Caller,
    policy: &Policy,
    names: &[&str],
    (target, request): (&str, RequestId),
) -> Result<(u64, MarkingCall), String> {
    let call = MarkingCall {
        who: who(caller),
        server: if shared.tenancy().names_server_by_policy {
            let file = policy.name.rsplit('/').next();
            file.unwrap_or_default().to_owned()
        } else {
            caller.server.to_string()
        },
        target: target.to_owned(),
        request: request.to_string(),
    };
    let readers = policies(view, caller).filter(|other| {
        other.uses.has_marks_last
            && names
                .iter()
                .any(|name| other.uses.marks_read.contains(*name))
    });
    let last_ms = readers.fold(policy.uses.marks_last_ms, |ms, other| {
        ms.max(other.uses.marks_last_ms)
    });
    let owners = shared
        .marks
        .owners(view, &caller.grant, caller.mark_owner());
    shared.marks.set_all(&owners, names, last_ms, &call).await?;
    Ok((last_ms, call))
}

impl Checks<'_> {
    /// Gives the caller the marks of an admitted call. The call must not be forwarded if that fails.
    pub async fn mark(
        &self,
        inner: Option<&InnerTool>,
        recorder: &mut Recorder,
    ) -> Result<Option<Box<Working>>, LocalReply> {
        let Some((target, policy)) = target_of(self.message).zip(self.binding.policy.as_deref())
        else {
            return Ok(None);
        };
        // Events mark their caller when they arrive. In a session they might arrive on a resumed
        // stream, which does not know their name.
        if target.kind == TargetKind::Event && self.era == Era::Modern {
            return Ok(None);
        }
        let names = policy.marks_of_call(target, inner);
        let given = self.give(policy, &names, None, recorder).await?;
        let caller = &self.context.caller;
        if !names.is_empty() {
            names
                .iter()
                .for_each(|_| caller.metrics.rule_applied("mark"));
            let marks = &mut recorder.notes().marks;
            marks.extend(names.into_iter().map(str::to_owned));
            marks.sort_unstable();
            marks.dedup();
        }
        Ok(Some(
            self.shared
                .marks
                .begin_work_of_all(&self.mark_owners(), given)
                .into(),
        ))
    }

    /// Finds the tool whose call began the task that the request names. The request may deliver its
    /// result, so it gives that tool's marks, or those of all if the tool is unknown.
    pub async fn follow_task(
        &self,
        session: Option<&Session>,
        tool: &mut Option<Box<str>>,
        working: &mut Option<Box<Working>>,
        recorder: &mut Recorder,
    ) -> Result<(), LocalReply> {
        let Some(policy) = &self.binding.policy else {
            return Ok(());
        };
        if (policy.uses.screens_results() || !policy.uses.marks_set.is_empty())
            && let [Some(task)] = &named_tasks(self.message)[..]
        {
            *tool = self
                .claims()
                .task_tool(session.map(|session| session.key), task)
                .await
                .map(Box::from);
        }
        if !self.view.rules.has_marks {
            return Ok(());
        }
        note_activity(self.shared, self.context);
        let names = match tool {
            Some(name) => policy.marks_of(Target {
                kind: TargetKind::Tool,
                name,
            }),
            None => policy
                .uses
                .marks_of_calls
                .iter()
                .map(String::as_str)
                .collect(),
        };
        let target = tool.as_deref().unwrap_or(self.message.method);
        let given = self.give(policy, &names, Some(target), recorder).await?;
        *working = Some(
            self.shared
                .marks
                .begin_work_of_all(&self.mark_owners(), given)
                .into(),
        );
        Ok(())
    }

    fn mark_owners(&self) -> MarkOwners<'_> {
        let caller = &self.context.caller;
        self.shared
            .marks
            .owners(self.view, &caller.grant, caller.mark_owner())
    }

    /// `target` is recorded in the place of the request's own.
    async fn give(
        &self,
        policy: &Policy,
        names: &[&str],
        target: Option<&str>,
        recorder: &mut Recorder,
    ) -> Result<Option<(Vec<String>, u64, MarkingCall)>, LocalReply> {
        if names.is_empty() {
            return Ok(None);
        }
        let request = recorder.request();
        let call = (target.unwrap_or(recorder.target_name()), request);
        let caller = &self.context.caller;
        let stored = store(self.shared, self.view, caller, policy, names, call).await;
        let (last_ms, call) = stored.map_err(|why| {
            let denial = unreachable(format!(
                "This call gives its caller a mark, which cannot be stored now: {why}"
            ));
            let body = match self.id.filter(|_| self.message.method == "tools/call") {
                Some(id) => denial.to_message(id, self.era, request, false),
                None => denial.to_error(self.id, request),
            };
            LocalReply::denied(&denial, true, body)
        })?;
        Ok(Some((
            names.iter().map(|name| (*name).to_owned()).collect(),
            last_ms,
            call,
        )))
    }

    /// Tells the approvers which call has given the caller the marks that make this one wait.
    pub fn explain_marks(&self, hold: &Hold<'_>, call: &mut HeldCall) {
        let Some(marks) = self
            .context
            .facts
            .as_ref()
            .and_then(|facts| facts.marks.as_ref())
            .filter(|_| !hold.after.is_empty())
        else {
            return;
        };
        let Ok(page) = marks else {
            return call
                .tell_approvers("The caller's marks could not be read, so it counts as marked");
        };
        let relevant = page
            .marks()
            .filter(|mark| hold.after.contains(&&*mark.name));
        let sentences: Vec<String> = relevant
            .map(|mark| {
                let MarkingCall {
                    server,
                    target,
                    request,
                    ..
                } = &mark.call;
                format!(
                    "The caller is marked {} by its call of {server}/{} at {} (request {request})",
                    mark.name,
                    printable::line(target),
                    rfc3339(mark.since_ms)
                )
            })
            .collect();
        if sentences.is_empty() {
            call.tell_approvers(Marked::PRESUMED);
        } else {
            call.tell_approvers(&sentences.join(". "));
        }
    }
}
