//! Requests that name resources, prompts or events: first the method is judged, and then what it
//! names.

use super::{Caller, Subject, target_of};
use crate::{
    mcp::{Named, apps},
    policy::{Denial, Policy, TargetKind, ToolCall, Usage, Verdict},
    scan::{Envelope, Value, splice::spelled_like},
};
use std::borrow::Cow;

#[inline(never)]
pub(super) fn admit<'a>(
    message: &'a Envelope<'a>,
    policy: Option<&'a Policy>,
    caller: &Caller<'a>,
    usage: &dyn Usage,
) -> Verdict<'a> {
    let of_method = super::admit(&Subject::Request(message.method), policy, caller, usage);
    let (Some(policy), Verdict::Admit { shadow: None, .. }) =
        (policy.filter(|policy| policy.uses.has_sections), &of_method)
    else {
        return of_method;
    };
    let Some(target) = target_of(message) else {
        return match closure(message, policy) {
            Some(denial) if !policy.is_shadow() => Verdict::Deny(denial),
            shadow => Verdict::free(shadow),
        };
    };
    let Some(section) = policy.section(target.kind) else {
        return of_method;
    };
    let call = ToolCall {
        tool: target.name,
        // The rules of a resource read `args.uri`.
        arguments: if target.kind == TargetKind::Resource {
            message.params
        } else {
            message.arguments
        },
        types: None,
        grant: caller.grant,
        keys: caller.keys,
        session: caller.session,
        unix_ms: caller.unix_ms,
    };
    section.evaluate(&call, usage)
}

/// The denial of a request that does not read what it names, such as a subscription, if that is
/// always denied. Any spelling of its keys counts.
fn closure<'a>(message: &Envelope<'_>, policy: &'a Policy) -> Option<Denial<'a>> {
    let params = Value::new(message.params.unwrap_or(b"{}"));
    let (resources, prompts) = (
        policy.section(TargetKind::Resource),
        policy.section(TargetKind::Prompt),
    );
    let of_uri = |uri: Value<'_>| resources?.closure(&uri.as_str().unwrap_or_default());
    match message.mcp_method().names() {
        Named::Nothing | Named::Tool | Named::Prompt | Named::Task => None,
        Named::Event => (policy.section(TargetKind::Event)?)
            .closure(message.name.as_deref().unwrap_or_default()),
        Named::Resource => spelled_like(params, "uri").find_map(of_uri),
        Named::Skill => resources?.closure(message.uri.as_deref().unwrap_or_default()),
        Named::Directory => {
            resources?.directory_closure(message.uri.as_deref().unwrap_or_default())
        }
        Named::Subscriptions => subscribed(params).find_map(of_uri),
        Named::Reference => spelled_like(params, "ref").find_map(|reference| {
            let of_prompt = spelled_like(reference, "name").find_map(|name| {
                let name = name.as_str().unwrap_or_default();
                prompts?
                    .closure(&name)
                    .or_else(|| of_completed_arguments(policy, &name, params))
            });
            of_prompt.or_else(|| {
                spelled_like(reference, "uri").find_map(|template| {
                    resources?.template_closure(&template.as_str().unwrap_or_default())
                })
            })
        }),
    }
}

fn subscribed(params: Value<'_>) -> impl Iterator<Item = Value<'_>> {
    spelled_like(params, "notifications")
        .flat_map(|wanted| spelled_like(wanted, "resourceSubscriptions"))
        .flat_map(|uris| {
            if uris.raw().starts_with(b"\"") {
                vec![uris]
            } else {
                uris.elements().collect()
            }
        })
}

/// The pages of MCP Apps that a request names, under any spelling of its keys.
#[inline(never)]
pub fn named_pages<'a>(message: &Envelope<'a>) -> Vec<Cow<'a, str>> {
    let params = Value::new(message.params.unwrap_or(b"{}"));
    let uris: Vec<Value<'a>> = match message.mcp_method().names() {
        Named::Nothing | Named::Tool | Named::Prompt | Named::Task | Named::Event => Vec::new(),
        Named::Resource | Named::Skill | Named::Directory => spelled_like(params, "uri").collect(),
        Named::Subscriptions => subscribed(params).collect(),
        Named::Reference => spelled_like(params, "ref")
            .flat_map(|reference| spelled_like(reference, "uri"))
            .collect(),
    };
    let uris = uris.iter().filter_map(Value::as_str);
    uris.filter(|uri| apps::may_be_page(uri)).collect()
}

/// A completion carries the argument that is being typed, and under `context` those that are settled.
fn of_completed_arguments(
    policy: &Policy,
    prompt: &str,
    params: Value<'_>,
) -> Option<Denial<'static>> {
    let typed = spelled_like(params, "argument").flat_map(|argument| {
        spelled_like(argument, "name")
            .filter(|name| name.as_str().is_some())
            .flat_map(move |name| {
                spelled_like(argument, "value")
                    .map(move |value| [b"{", name.raw(), b":", value.raw(), b"}"].concat())
            })
    });
    let settled =
        spelled_like(params, "context").flat_map(|context| spelled_like(context, "arguments"));
    let mut all = typed.chain(settled.map(|arguments| arguments.raw().to_vec()));
    all.find_map(|arguments| policy.completion_denial(prompt, &arguments))
}
