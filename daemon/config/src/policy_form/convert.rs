//! Translates a policy of Intercept's format or the catalogue's into the native one.

use super::{
    PolicyForm, PolicySection,
    value::{self, list, map, number, text},
};
use proto::{
    doc::{Node, Value},
    policy::ir::{
        APPROVAL_MS, Amount, Check, Condition, Limit, Literal, Policy, Step, Subject, Test,
        Unlisted,
    },
};
use proto_ledger::limit::{Kind, Scope, Window};

impl PolicyForm {
    /// The same rules and counters in the native format, without the comments; or why there is no such document.
    pub fn converted(&self) -> Result<Self, String> {
        let policy = &self.loaded.policy;
        if let Some((_, step)) = policy.steps().find(|(_, step)| reads_counter(step)) {
            return Err(format!(
                "The rule in line {} reads another rule's counter, or counts without a bound, which the native format \
                 cannot say. Remove it, or go on changing the text.",
                step.place.at.line
            ));
        }
        let converted = Self::read(&value::yaml(&native(policy))).ok();
        let converted = converted.filter(|new| checks(&new.loaded.policy) == checks(policy));
        converted.ok_or_else(|| {
            "These rules would mean something else in the native format. Go on changing the text.".to_owned()
        })
    }
}

/// Whether a step does with counters what only Intercept's format can.
pub(super) fn reads_counter(step: &Step) -> bool {
    let any = |all: &[Condition]| all.iter().any(|c| condition(c).is_none());
    match &step.what {
        Check::Deny => false,
        Check::Require(conditions) | Check::DenyIf(conditions) => any(conditions),
        Check::Approve(approval) => any(&approval.conditions),
        Check::Limit(limit) => limit.max.is_none(),
    }
}

/// What each step checks, with its tool. Their order decides only which message an agent gets.
fn checks(policy: &Policy) -> Vec<(Option<&str>, Option<String>)> {
    let meaning = |check: &Check| match check {
        Check::DenyIf(conditions) if conditions.is_empty() => serde_json::to_string(&Check::Deny),
        check => serde_json::to_string(check),
    };
    let steps = policy.steps();
    let mut checks: Vec<_> = (steps.map(|(tool, step)| (tool, meaning(&step.what).ok()))).collect();
    checks.sort();
    checks
}

/// The native document of a policy of another format, without the steps that [`reads_counter`] finds.
pub(super) fn native(policy: &Policy) -> Node {
    let default = match policy.unlisted {
        Unlisted::Allow => "allow",
        Unlisted::Deny => "deny",
    };
    let hide = policy.hide.iter().map(|hidden| text(&hidden.name));
    let tools =
        (policy.tools.iter()).map(|tool| (&*tool.name, rules(&tool.steps, &tool.instead_of)));
    let lists = [
        ("hide", list(hide)),
        ("tools", map(tools)),
        ("all_tools", rules(&policy.all, &[])),
    ];
    let head = [("version", text("1")), ("default", text(default))];
    // In these formats `default` covers neither resources nor prompts.
    let open = [PolicySection::Resources, PolicySection::Prompts]
        .into_iter()
        .filter(|_| policy.unlisted == Unlisted::Deny)
        .map(|section| (section.key(), map([("default", text("allow"))])));
    let lists = lists.into_iter().filter(is_filled);
    map(head.into_iter().chain(lists).chain(open))
}

fn is_filled((_, node): &(&str, Node)) -> bool {
    !value::members(node).is_empty()
}

fn rules(steps: &[Step], instead_of: &[String]) -> Node {
    let (mut denials, mut requirements) = (Vec::new(), Vec::new());
    let (mut approvals, mut limits) = (Vec::new(), Vec::new());
    let tested = |all: &[Condition]| vec![("conditions", list(all.iter().filter_map(condition)))];
    for step in steps.iter().filter(|step| !reads_counter(step)) {
        let (into, mut keys, message_key) = match &step.what {
            Check::Deny => (&mut denials, tested(&[]), "reason"),
            Check::DenyIf(conditions) => (&mut denials, tested(conditions), "reason"),
            Check::Require(conditions) => (&mut requirements, tested(conditions), "reason"),
            Check::Limit(own) => (&mut limits, limit(own), "reason"),
            Check::Approve(approval) => {
                let mut keys = tested(&approval.conditions);
                if approval.expires_ms != APPROVAL_MS {
                    keys.push((
                        "expires",
                        text(Window::Duration(approval.expires_ms).name()),
                    ));
                }
                (&mut approvals, keys, "message")
            }
        };
        let message = step.message.as_ref().or(step.name.as_ref());
        keys.extend(message.map(|message| (message_key, text(message))));
        into.push(map(keys));
    }
    let lists = [
        ("instead_of", list(instead_of.iter().map(text))),
        ("require", list(requirements)),
        ("deny_if", list(denials)),
        ("approve", list(approvals)),
        ("limits", list(limits)),
    ];
    map(lists.into_iter().filter(is_filled))
}

fn limit(limit: &Limit) -> Vec<(&'static str, Node)> {
    let mut keys = vec![("counter", text(&limit.counter))];
    if let Kind::Rate(window) = limit.kind {
        let length = window.span_ms().map_or(window, Window::Duration);
        keys.push(("window", text(length.name())));
        if window.span_ms().is_some() != window.is_short() {
            keys.push((
                "rolling",
                value::node(Value::Bool(window.span_ms().is_some())),
            ));
        }
    }
    keys.extend(limit.max.map(|max| ("max", number(limit.scale.show(max)))));
    if limit.scope != Scope::Grant {
        keys.push(("scope", text(limit.scope.as_str())));
    }
    match &limit.amount {
        Amount::From(path) => keys.push(("increment_from", text(path.as_str()))),
        Amount::Fixed(units) if limit.scale.show(*units) == "1" => {}
        Amount::Fixed(units) => keys.push(("increment", number(limit.scale.show(*units)))),
    }
    if limit.refund_on.rpc_error {
        keys.push(("refund_on", list([text("rpc_error")])));
    } else if matches!(limit.scope, Scope::Server | Scope::All) {
        keys.push(("refund_on", list([text("rejected")])));
    }
    keys
}

/// None for a condition on a counter.
fn condition(condition: &Condition) -> Option<Node> {
    let Subject::Args(path) = &condition.subject else {
        return None;
    };
    let among = |one, several, all: &[Literal]| match all {
        [only] => (one, literal(only)),
        _ => (several, list(all.iter().map(literal))),
    };
    let (op, operand) = match &condition.test {
        Test::In(all) => among("eq", "in", all),
        Test::NotIn(all) => among("neq", "not_in", all),
        Test::Lt(bound) => ("lt", number(bound)),
        Test::Lte(bound) => ("lte", number(bound)),
        Test::Gt(bound) => ("gt", number(bound)),
        Test::Gte(bound) => ("gte", number(bound)),
        // A pattern is serialized in the native format's syntax.
        Test::Regex(pattern) => ("regex", text(serde_json::to_value(pattern).ok()?.as_str()?)),
        Test::Contains(part) => ("contains", literal(part)),
        Test::Within(directory) => ("within", text(directory.to_string())),
        Test::Exists(is) => ("exists", value::node(Value::Bool(*is))),
        Test::Like(all) => (
            "like",
            list(all.iter().map(|pattern| text(pattern.as_str()))),
        ),
        Test::NotLike(all) => (
            "not_like",
            list(all.iter().map(|pattern| text(pattern.as_str()))),
        ),
        Test::InClaim(name) => ("in", map([("claim", text(name))])),
        Test::NotInClaim(name) => ("not_in", map([("claim", text(name))])),
    };
    let keys = [
        ("path", text(path.as_str())),
        ("op", text(op)),
        ("value", operand),
    ];
    Some(map(keys))
}

fn literal(literal: &Literal) -> Node {
    match literal {
        Literal::String(string) => text(string),
        Literal::Number(decimal) => number(decimal),
        Literal::Bool(is) => value::node(Value::Bool(*is)),
    }
}
