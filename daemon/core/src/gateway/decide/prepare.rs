//! Before a call is routed it gets its tool's own name, and the arguments that masks, `set` and
//! scanners leave. Every later stage sees only the result, so conditions, limits, approvers and the
//! server all read the same call.
//!
//! Nothing is denied here, since a hidden tool must be denied as that and no other way. What this
//! stage objects to is part of the [`Prepared`] that it returns, for `proto::decide` to act on.

use super::marking::note_activity;
use crate::gateway::request::{
    access::Caller,
    context::RequestContext,
    record::Recorder,
    scan_report::{ScanReport, ScanTask},
    state::SharedState,
};
use bytes::Bytes;
use daemon_base::{turns, view::Person};
use proto::{
    admit::{edited_target, target_of},
    audit::ScanVerdict,
    decide::Objections,
    held::RecordedArguments,
    http1::{FieldName, Fields},
    mask::{MaskSide, is_written_back},
    mcp::{self, bridge::with_params},
    policy::{Code, Denial, InnerTool, Policy, PreparedArguments, RPC_DENIED, Target, TargetKind},
    scan::Envelope,
};
use std::sync::Arc;
use tokio::sync::oneshot;

const WRITTEN_BACK: &str = "The arguments contain a placeholder of a masked value, or the sentence of a result that was cut. The gateway put \
    that text there, and writing it back would destroy the real content. Change only the parts that you have read in full";
const ANSWER_WRITTEN_BACK: &str = "The answer to the server's question contains a placeholder of a masked value, which \
    the gateway put into the question. Answer with the real value, or decline";
const NEEDS_WRAP: &str = "The policy would change the arguments of this call, and a hook cannot do that. \
    Your user can start this server through `tollgate wrap`, or change the rule";
const NEEDS_QUIET_SHELL: &str = "The policy would change the arguments of this call, but your user's shell prints \
    a text when it starts, which hides that change from the client. Your user must silence the shell";
const UNCHECKED: &str = "The arguments could not be checked because of an internal error";

/// What rules have made of a call.
#[derive(Default)]
pub struct Prepared {
    /// `None`: the message stays as it is.
    pub body: Option<Bytes>,
    pub has_new_arguments: bool,
    pub objections: Objections,
    /// What the masks and `set` have done, for the record.
    arguments: PreparedArguments,
    /// What `audit_args` keeps of large arguments. `checks` masks small ones itself.
    pub recorded: Option<RecordedArguments>,
    /// `None`: no scanner reads the arguments.
    pub scan: Option<Box<ArgumentScan>>,
}

/// The decision asks for a scan that is due, and the call is then prepared again.
pub enum ArgumentScan {
    Due(ScanTask),
    Done(ScanReport),
}

/// Notes that the caller is at work, and returns whether [`message`] has anything to do.
#[inline(never)]
pub fn is_needed(shared: &SharedState, context: &RequestContext, message: &Envelope<'_>) -> bool {
    if has_answer_written_back(shared, context, message) {
        return true;
    }
    edited_target(message).is_some()
        && (note_activity(shared, context).is_some()
            || context.view.rules.edits_calls
            || message.raw.len() > turns::ASIDE_BYTES
            || written_back(shared, context, message).is_some())
}

/// Prepares the message that was scanned from `body`.
pub async fn message(
    shared: &SharedState,
    context: &RequestContext,
    message: &Envelope<'_>,
    body: &Bytes,
) -> Prepared {
    let mut prepared = edited(shared, context, message, body).await;
    prepared.objections.to_call = (prepared.objections.to_call)
        .or_else(|| written_back(shared, context, message))
        .or_else(|| target_of(message).and_then(|_| note_activity(shared, context)));
    if !has_answer_written_back(shared, context, message) {
        return prepared;
    }
    if message.method.is_empty() {
        // The server waits for a response, so it gets an error in the place of this one.
        prepared.body = Some(mcp::error(message.id, RPC_DENIED, ANSWER_WRITTEN_BACK, None).into());
    } else {
        prepared.objections.to_answers = Some(Denial::new(
            Code::Mask,
            "(placeholder)",
            ANSWER_WRITTEN_BACK,
        ));
    }
    prepared
}

async fn edited(
    shared: &SharedState,
    context: &RequestContext,
    message: &Envelope<'_>,
    body: &Bytes,
) -> Prepared {
    let caller = &context.caller;
    let refused = |code, rule, why: String| Prepared {
        objections: Objections {
            to_call: Some(Denial::new(code, rule, why)),
            ..Objections::default()
        },
        ..Prepared::default()
    };
    let (Some(called), Some(binding)) = (
        edited_target(message),
        caller.grant.servers.get(&caller.server),
    ) else {
        return Prepared::default();
    };
    let overrides = binding.server.rules.overrides.as_ref();
    let overrides = overrides.filter(|_| called.kind == TargetKind::Tool);
    let own_name = overrides.map_or(Ok(called.name), |all| all.own_name(called.name));
    let target = match own_name {
        Ok(name) => Target { name, ..called },
        Err(shown) => {
            let why = format!("This tool is called \"{shown}\" here");
            return Prepared {
                recorded: recorded_aside(shared, caller, called, message.arguments).await,
                ..refused(Code::Hidden, "(renamed)", why)
            };
        }
    };
    let mut arguments = PreparedArguments::default();
    let mut scan = None;
    if let Some(policy) = (binding.policy.as_ref()).filter(|policy| policy.uses.edits_arguments) {
        let sent = message.arguments.unwrap_or_default();
        let has_turns = shared.tenancy().takes_turns;
        let inner = context
            .facts
            .as_ref()
            .and_then(|facts| facts.inner.as_ref());
        arguments = if has_turns && sent.len() > turns::ASIDE_BYTES {
            match aside(policy, caller, (target, inner), body.slice_ref(sent)).await {
                Ok(arguments) => arguments,
                Err(_) => return refused(Code::Mask, "(gateway)", UNCHECKED.to_owned()),
            }
        } else {
            if has_turns && turns::is_much(sent.len()) {
                let _ = turns::take(&caller.grant.id, sent.len()).await;
            }
            with_rules(
                policy,
                caller.person.as_deref(),
                (target, inner),
                message.arguments,
            )
        };
        let sent = message.arguments.map(|sent| body.slice_ref(sent));
        scan = scanned(context, policy, (target, inner), sent, &mut arguments).map(Box::new);
    }
    let new_arguments = arguments.arguments.take();
    let forwarded = new_arguments.as_deref().or(message.arguments);
    let recorded = recorded_aside(shared, caller, target, forwarded).await;
    let has_new_arguments =
        (new_arguments.as_deref()).is_some_and(|new| Some(new) != message.arguments);
    let body = (target.name != called.name || new_arguments.is_some()).then(|| {
        let edited = with_params(message.raw, |params| {
            params.set_text("name", target.name);
            if let Some(arguments) = new_arguments {
                params.set("arguments", arguments);
            }
        });
        caller.bytes.counted(edited.into())
    });
    let hook = shared.sole_client.as_ref().filter(|client| client.is_hook);
    let obstacle = hook.filter(|_| has_new_arguments).and_then(|hook| {
        if hook.precedes_wrap {
            hook.is_answer_garbled.then_some(NEEDS_QUIET_SHELL)
        } else {
            Some(NEEDS_WRAP)
        }
    });
    Prepared {
        body,
        has_new_arguments,
        objections: Objections {
            to_answers: None,
            to_call: obstacle.map(|why| Denial::new(Code::Rule, "(hook)", why)),
            of_masks: arguments.denial.take(),
        },
        recorded,
        arguments,
        scan,
    }
}

/// Applies to `prepared` what scanners have made of its arguments, once they have read those.
fn scanned(
    context: &RequestContext,
    policy: &Arc<Policy>,
    (target, inner): (Target<'_>, Option<&InnerTool>),
    sent: Option<Bytes>,
    prepared: &mut PreparedArguments,
) -> Option<ArgumentScan> {
    let scans = policy.scans(target, inner, MaskSide::Args);
    // A scanner must not get what a mask forbids, and a hidden tool is denied only as hidden.
    let is_forbidden = prepared.denial.is_some() && !policy.shadows_guards();
    if scans.is_empty()
        || is_forbidden
        || target.kind == TargetKind::Tool && !policy.lists(target.name)
    {
        return None;
    }
    let edited = prepared.arguments.clone();
    let edited = edited.map(|json| context.caller.bytes.counted(json.into()));
    let task = ScanTask {
        policy: policy.clone(),
        target: target.name.into(),
        scans,
        arguments: edited.or(sent)?,
    };
    let earlier = context.facts.iter().flat_map(|facts| &facts.scanned).next();
    let Some((_, report)) = earlier.filter(|(done, _)| done.is_like(&task)) else {
        return Some(ArgumentScan::Due(task));
    };
    if let Some(rewritten) = &report.rewritten {
        // The rewrite may have changed a value that `set` fixes.
        let person = context.caller.person.as_deref();
        let again = with_rules(policy, person, (target, inner), Some(rewritten));
        prepared.arguments = Some(again.arguments.unwrap_or_else(|| rewritten.to_vec()));
        prepared.denial = again.denial;
    }
    Some(ArgumentScan::Done(report.clone()))
}

/// The arguments after the masks and `set`.
fn with_rules(
    policy: &Policy,
    person: Option<&Person>,
    (target, inner): (Target<'_>, Option<&InnerTool>),
    arguments: Option<&[u8]>,
) -> PreparedArguments {
    let person = person.filter(|_| policy.uses.reads_claims);
    policy.prepare(
        target,
        arguments,
        person.map(|person| person.claims()).as_ref(),
        inner,
    )
}

/// Runs [`with_rules`] on another thread, so that the calls of other grants go on meanwhile.
#[cold]
fn aside(
    policy: &Arc<Policy>,
    caller: &Caller,
    (target, inner): (Target<'_>, Option<&InnerTool>),
    arguments: Bytes,
) -> oneshot::Receiver<PreparedArguments> {
    let policy = policy.clone();
    let person = caller.person.clone();
    let inner = inner.cloned();
    let kind = target.kind;
    let name = target.name.to_owned();
    turns::aside(&caller.grant.id, move || {
        let target = Target { kind, name: &name };
        with_rules(
            &policy,
            person.as_deref(),
            (target, inner.as_ref()),
            Some(&arguments),
        )
    })
}

/// Masks large arguments for the audit trail on another thread, for the same reason.
async fn recorded_aside(
    shared: &SharedState,
    caller: &Caller,
    target: Target<'_>,
    arguments: Option<&[u8]>,
) -> Option<RecordedArguments> {
    let arguments =
        arguments.filter(|json| json.len() > turns::ASIDE_BYTES && shared.tenancy().takes_turns)?;
    let binding = caller.grant.servers.get(&caller.server)?;
    let policy = (binding.policy.clone()).filter(|policy| policy.uses.audits_arguments)?;
    let credentials = binding.server.rules.credentials.clone();
    let arguments = caller.bytes.counted(arguments.to_vec().into());
    let kind = target.kind;
    let name = target.name.to_owned();
    let masking = turns::aside(&caller.grant.id, move || {
        RecordedArguments::of(
            &policy,
            Target { kind, name: &name },
            None,
            &arguments,
            &credentials,
        )
    });
    masking.await.ok()?
}

impl Prepared {
    pub fn note_in(&mut self, recorder: &mut Recorder) {
        let arguments = std::mem::take(&mut self.arguments);
        if let Some(ArgumentScan::Done(report)) = self.scan.as_deref() {
            recorder.scanned(report);
            // What a scanner has found may be the name of an argument.
            if report
                .notes
                .iter()
                .any(|note| note.verdict != ScanVerdict::Pass)
            {
                recorder.forget_argument_keys();
            }
        }
        if arguments.has_find_in_names {
            recorder.forget_argument_keys();
        }
        if !arguments.found.is_empty() || !arguments.fixed.is_empty() {
            let notes = recorder.notes();
            notes.found_in_args = arguments.found;
            notes.set = arguments.fixed;
        }
    }

    /// Makes the header that repeats a call's name agree with its new body.
    #[cold]
    pub fn replace_headers(&self, call: &Envelope<'_>, headers: &mut Fields) {
        if self.body.is_some()
            && headers.contains(FieldName::McpName)
            && let Some(name) = &call.name
        {
            headers.insert(FieldName::McpName, &mcp::encode_header(name));
        }
    }
}

/// An agent that reads a file and saves it would replace the secrets in it by their placeholders.
fn written_back(
    shared: &SharedState,
    context: &RequestContext,
    message: &Envelope<'_>,
) -> Option<Denial<'static>> {
    let arguments = message.arguments.filter(|_| message.method == "tools/call");
    has_own_text(shared, context, arguments)
        .then(|| Denial::new(Code::Mask, "(placeholder)", WRITTEN_BACK))
}

/// A form comes back with its defaults, and a model repeats what a server has asked it about.
fn has_answer_written_back(
    shared: &SharedState,
    context: &RequestContext,
    message: &Envelope<'_>,
) -> bool {
    has_own_text(shared, context, message.result.or(message.input_responses))
}

/// Up to this size, searching JSON is cheaper than looking through a caller's policies.
const SHORT_BYTES_MAX: usize = 4 << 10;

/// Whether JSON has a text that the gateway may have put into something that the caller has read.
fn has_own_text(shared: &SharedState, context: &RequestContext, json: Option<&[u8]>) -> bool {
    let (view, caller) = (&context.view, &context.caller);
    if shared.sole_client.is_none() && caller.hides_credentials() {
        return json.is_some_and(is_written_back);
    }
    if !(view.rules.leaves_placeholders || view.rules.is_of_sole_client) {
        return false;
    }
    let person = caller.person.as_ref().map(|person| &*person.identity);
    let has_text = || json.is_some_and(is_written_back);
    let has_masks = || {
        let mut policies = view.policies_of(&caller.grant, person);
        policies.any(|policy| policy.uses.leaves_placeholders)
    };
    match &shared.sole_client {
        Some(client) => {
            let mut key_file = client.placeholder_key.iter();
            has_text() && (view.rules.leaves_placeholders || key_file.any(|file| file.exists()))
        }
        // The cheaper question comes first, so that one mask does not slow every other grant.
        None if json.is_some_and(|json| json.len() > SHORT_BYTES_MAX) => has_masks() && has_text(),
        None => has_text() && has_masks(),
    }
}
