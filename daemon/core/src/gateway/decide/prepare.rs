//! Before a call is routed it gets its tool's own name, and the arguments that masks and `set` leave. Every later stage sees only
//! the result, so conditions, limits, approvers and the server all read the same call.
//!
//! Nothing is denied here, since a hidden tool must be denied as that and no other way. What this stage objects to is kept in the
//! request's [`Facts`](crate::gateway::request::context::Facts), for `rules` to act on.

use crate::gateway::request::{context::RequestContext, record::Recorder, state::SharedState};
use bytes::Bytes;
use proto::{
    admit::target_of,
    http1::FieldName,
    mask::is_written_back,
    mcp::{self, bridge::with_params},
    policy::{Code, Denial, PreparedArguments, Target, TargetKind},
    scan::Envelope,
};

const WRITTEN_BACK: &str = "The arguments contain a placeholder of a masked value, or the sentence of a result that was cut. The gateway put \
    that text there, and writing it back would destroy the real content. Change only the parts that you have read in full";
/// How often a `wrap` reports its calls. It cannot know how long the marks of the user's other ones last.
const SOLE_CLIENT_REPORT_MS: u64 = 5_000;

/// What becomes of a call.
#[derive(Default)]
pub struct Preparation {
    /// `None`: the message stays as it is.
    pub body: Option<Vec<u8>>,
    pub arguments: PreparedArguments,
    /// Why it must not be forwarded, in any mode of its policy.
    pub refusal: Option<Denial<'static>>,
}

/// Prepares a message, and notes that in its record. Returns its new body, if it has one.
#[inline(never)]
pub fn message(
    shared: &SharedState,
    context: &mut RequestContext,
    message: &Envelope<'_>,
    recorder: &mut Recorder,
) -> Option<Bytes> {
    let target = target_of(message)?;
    note_activity(shared, context);
    let placeholder = written_back(shared, context, message);
    if placeholder.is_none() && context.facts.is_none() && !context.view.rules.edits_calls {
        return None;
    }
    let Preparation {
        body,
        arguments,
        refusal,
    } = preparation(context, message, target);
    let refusal = refusal.or(placeholder);
    if arguments.has_find_in_names {
        recorder.forget_argument_keys();
    }
    if !arguments.found.is_empty() || !arguments.fixed.is_empty() {
        let notes = recorder.notes();
        (notes.found_in_args, notes.set) = (arguments.found, arguments.fixed);
    }
    if context.facts.is_some() || refusal.is_some() || arguments.denial.is_some() {
        let facts = context.facts.get_or_insert_default();
        (facts.refusal, facts.denial) = (refusal, arguments.denial);
    }
    Some(context.caller.bytes.counted(body?.into()))
}

pub fn preparation(
    context: &RequestContext,
    message: &Envelope<'_>,
    called: Target<'_>,
) -> Preparation {
    let caller = &context.caller;
    let Some(binding) = caller.grant.servers.get(&caller.server) else {
        return Preparation::default();
    };
    let overrides = binding
        .server
        .rules
        .overrides
        .as_ref()
        .filter(|_| called.kind == TargetKind::Tool);
    let name = match overrides.map_or(Ok(called.name), |overrides| overrides.own_name(called.name))
    {
        Ok(name) => name,
        Err(shown) => {
            let refusal = Denial::new(
                Code::Hidden,
                "(renamed)",
                format!("This tool is called \"{shown}\" here"),
            );
            return Preparation {
                refusal: Some(refusal),
                ..Preparation::default()
            };
        }
    };
    let edited = binding
        .policy
        .as_ref()
        .filter(|policy| policy.uses.edits_arguments)
        .map(|policy| {
            let claims = caller
                .person
                .as_ref()
                .filter(|_| policy.uses.reads_claims)
                .map(|person| person.claims());
            policy.prepare(
                Target { name, ..called },
                message.arguments,
                claims.as_ref(),
            )
        });
    let mut arguments = edited.unwrap_or_default();
    let body = (name != called.name || arguments.arguments.is_some()).then(|| {
        with_params(message.raw, |params| {
            params.set_text("name", name);
            arguments
                .arguments
                .take()
                .into_iter()
                .for_each(|arguments| params.set("arguments", arguments));
        })
    });
    Preparation {
        body,
        arguments,
        refusal: None,
    }
}

/// Makes the header that repeats a call's name agree with its new body, and removes those that repeat its old arguments. `decide`
/// makes these anew.
pub fn replace_headers(context: &mut RequestContext, sent: &Envelope<'_>, prepared: &Envelope<'_>) {
    if let Some(name) = prepared
        .name
        .as_deref()
        .filter(|_| context.headers.contains(FieldName::McpName))
    {
        context
            .headers
            .insert(FieldName::McpName, &mcp::encode_header(name));
    }
    if sent.arguments != prepared.arguments && prepared.meta_version.is_some() {
        context
            .headers
            .retain(|field| !field.name().starts_with("mcp-param-"));
    }
}

/// An agent that reads a file and saves it would replace the secrets in it by their placeholders.
fn written_back(
    shared: &SharedState,
    context: &RequestContext,
    message: &Envelope<'_>,
) -> Option<Denial<'static>> {
    let (view, caller) = (&context.view, &context.caller);
    let sole_client = shared.sole_client.as_ref();
    if !(view.rules.leaves_placeholders || view.rules.is_of_sole_client)
        || message.method != "tools/call"
        || !is_written_back(message.arguments?)
    {
        return None;
    }
    let person = caller.person.as_ref().map(|person| &*person.identity);
    let may_have_read_one = match sole_client {
        Some(client) => {
            view.rules.leaves_placeholders
                || client
                    .placeholder_key
                    .as_ref()
                    .is_some_and(|file| file.exists())
        }
        None => view
            .policies_of(&caller.grant, person)
            .any(|policy| policy.uses.leaves_placeholders),
    };
    may_have_read_one.then(|| Denial::new(Code::Mask, "(placeholder)", WRITTEN_BACK))
}

/// Any call, also one that is denied, lets the caller's marks go on.
fn note_activity(shared: &SharedState, context: &RequestContext) {
    let (view, caller) = (&context.view, &context.caller);
    if !view.rules.sets_marks && !view.rules.is_of_sole_client {
        return;
    }
    shared.marks.note_call(caller.owner(), context.now, || {
        let own = view.mark_report_interval_ms(
            &caller.grant,
            caller.person.as_ref().map(|person| &*person.identity),
        );
        own.into_iter()
            .chain(
                view.rules
                    .is_of_sole_client
                    .then_some(SOLE_CLIENT_REPORT_MS),
            )
            .min()
    });
}
