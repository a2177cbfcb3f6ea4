//! The sentences that agents receive if the author of a policy wrote none.

use super::{
    ir::{Asked, Check, Condition, LimitKey, Literal, Step, Subject, TargetKind, Test},
    like::LikePattern,
};
use proto_ledger::limit::{Kind, Limit, Scope, Window};
use std::{borrow::Cow, fmt::Write};

/// Longest sentence made from a rule, characters.
const DESCRIPTION_MAX: usize = 300;
/// Longest quoted part of a name from a client, characters.
const NAME_MAX: usize = 128;

/// The message for a denial by this step.
pub(super) fn refusal(step: &Step, kind: TargetKind, terse: bool) -> String {
    if let Some(message) = &step.message {
        return message.clone();
    }
    let noun = kind.noun();
    let mut text = match (&step.name, &step.what) {
        (name, Check::Approve(approval)) => {
            let what = match approval.asked {
                Asked::Approvers => "approval",
                Asked::User => "confirmation",
            };
            match name {
                _ if terse => format!("This call needs {what}"),
                Some(name) => format!("The policy's rule \"{name}\" requires {what}"),
                None if approval.conditions.is_empty() => format!("This {noun} needs {what}"),
                None => format!("Calls need {what} where {}", list(&approval.conditions)),
            }
        }
        _ if terse => "A rule of the policy refuses this call".to_owned(),
        (Some(name), _) => format!("The policy's rule \"{name}\" refuses this call"),
        (None, Check::Deny) => format!("The policy denies this {noun}"),
        (None, Check::Require(conditions)) => {
            format!("The policy requires that {}", list(conditions))
        }
        (None, Check::DenyIf(conditions)) if conditions.is_empty() => {
            format!("The policy denies this {noun}")
        }
        (None, Check::DenyIf(conditions)) => {
            format!("The policy denies calls where {}", list(conditions))
        }
        (None, Check::Limit(_)) => {
            "A limit of the policy cannot be counted for this call".to_owned()
        }
    };
    if !terse {
        text += &after(step);
    }
    text.chars().take(DESCRIPTION_MAX).collect()
}

/// What a step does, whatever its author has called it.
pub(super) fn rule(step: &Step) -> String {
    check(&step.what) + &after(step)
}

fn after(step: &Step) -> String {
    match step.after.is_empty() {
        true => String::new(),
        false => format!(", while the caller is marked {}", step.after.join(" and ")),
    }
}

fn check(check: &Check) -> String {
    match check {
        Check::Require(conditions) => format!("requires that {}", list(conditions)),
        Check::DenyIf(conditions) if !conditions.is_empty() => {
            format!("denies calls where {}", list(conditions))
        }
        Check::Deny | Check::DenyIf(_) => "denies every call".to_owned(),
        Check::Limit(limit) => format!("counts `{}`", limit.counter),
        Check::Approve(approval) => {
            let calls = match approval.conditions.as_slice() {
                [] => "every call".to_owned(),
                conditions => format!("a call where {}", list(conditions)),
            };
            let hidden: Vec<_> = approval.hide.iter().map(|path| path.as_str()).collect();
            let hiding =
                (!hidden.is_empty()).then(|| format!(", without showing {}", hidden.join(", ")));
            format!(
                "{calls} needs {}{}",
                demand(approval),
                hiding.unwrap_or_default()
            )
        }
    }
}

/// Who must say yes to a call.
pub(super) fn demand(rule: &super::ir::Approval) -> String {
    let (asked, by, needs, expires_ms) = (rule.asked, &*rule.by, rule.needs, rule.expires_ms);
    let who = match (asked, needs, by) {
        (Asked::User, ..) => {
            return "a confirmation in the client, which a program can give too".to_owned();
        }
        (Asked::Approvers, 1, []) => "any approver".to_owned(),
        (Asked::Approvers, 2.., []) if rule.counts_accounts => {
            format!("{needs} accounts of approvers")
        }
        (Asked::Approvers, 2.., _) if rule.counts_accounts => {
            format!("{needs} accounts of {}", by.join(", "))
        }
        (Asked::Approvers, _, []) => format!("{needs} approvers"),
        (Asked::Approvers, 1, _) => by.join(" or "),
        (Asked::Approvers, _, _) if usize::from(needs) == by.len() => by.join(" and "),
        (Asked::Approvers, _, _) => format!("{needs} of {}", by.join(", ")),
    };
    let within = Window::Duration(expires_ms).name();
    let article = match within.as_str() {
        "hour" => "an ",
        "second" | "minute" | "day" => "a ",
        _ => "",
    };
    let others = if rule.excludes_caller {
        ", not the caller,"
    } else {
        ""
    };
    format!("the approval of {who}{others} within {article}{within}")
}

/// The message for a limit that is used up.
pub(super) fn limit_reached(limit: &Limit, terse: bool) -> Cow<'_, str> {
    if let Some(message) = &limit.on_deny {
        return Cow::Borrowed(message);
    }
    let max = limit.scale.show(limit.max);
    let scope = match limit.scope {
        proto_ledger::limit::Scope::Session => "session",
        proto_ledger::limit::Scope::Grant => "grant",
        proto_ledger::limit::Scope::Server => "server",
        proto_ledger::limit::Scope::All => "gateway",
        proto_ledger::limit::Scope::Caller => "caller",
    };
    match limit.kind {
        _ if terse => "A limit of the policy is reached".into(),
        Kind::Rate(window) if limit.counts_equal_calls => {
            let times = if max == "1" {
                "once".to_owned()
            } else {
                format!("{max} times")
            };
            format!("This same call has run {times}, which is the limit {}. Do not repeat it: change the call, or stop", per_window(window)).into()
        }
        Kind::Rate(window) => {
            format!("Limit of {max} {} reached ({scope})", per_window(window)).into()
        }
        Kind::InFlight => format!("Limit of {max} calls in flight reached ({scope})").into(),
    }
}

/// When to call again. The seconds always come first, because programs read them there.
pub(super) fn try_again(wait_ms: u64) -> String {
    let seconds = wait_ms.div_ceil(1_000).max(1);
    let (unit_s, unit) = match seconds {
        0..120 => return format!("Try again in {seconds} s."),
        120..7_200 => (60, "minutes"),
        7_200..172_800 => (3_600, "hours"),
        _ => (86_400, "days"),
    };
    let count = (seconds + unit_s / 2) / unit_s;
    format!("Try again in {seconds} s (about {count} {unit}).")
}

/// The message for units that no call is known to have spent.
pub(super) fn lost(limit: &Limit, lost: u64, terse: bool) -> String {
    let part = if terse {
        "A part".to_owned()
    } else {
        format!("Up to {}", limit.scale.show(lost))
    };
    format!(
        "{part} of the limit was lost with a node of the gateway that has ended, or in a recovery."
    )
}

/// The message for an amount that is larger than the limit.
pub(super) fn never_fits(limit: &Limit, terse: bool) -> String {
    match terse {
        true => "This amount can never fit into the limit.".to_owned(),
        false => format!(
            "This amount can never fit into the limit of {}.",
            limit.scale.show(limit.max)
        ),
    }
}

/// For an agent. A short window rolls as a rule, so that is not worth a word.
fn per_window(window: proto_ledger::limit::Window) -> String {
    let length = window.span_ms().filter(|_| window.is_short());
    per(&length
        .map_or(window, proto_ledger::limit::Window::Duration)
        .name())
}

/// `per minute`, `in 90s`.
pub(crate) fn per(window: &str) -> String {
    match window.starts_with(|c: char| c.is_ascii_digit()) {
        true => format!("in {window}"),
        false => format!("per {window}"),
    }
}

/// Says who has a counter of a limit: `for each grant`.
pub(crate) fn counted_for(limit: &super::ir::Limit) -> String {
    let scope = match limit.scope {
        Scope::All => "for all callers together".to_owned(),
        scope @ (Scope::Session | Scope::Grant | Scope::Server | Scope::Caller) => {
            format!("for each {}", scope.as_str())
        }
    };
    let most = limit.keys_max;
    match &limit.key {
        None => scope,
        Some(LimitKey::Argument(path)) => {
            format!("{scope}, counted separately for each value of {path} (up to {most} values)")
        }
        Some(LimitKey::Call(paths)) => {
            let paths: Vec<_> = paths.iter().map(ToString::to_string).collect();
            let same = if paths.is_empty() {
                "arguments".to_owned()
            } else {
                paths.join(" and ")
            };
            format!(
                "{scope}, counting only calls with the same tool and {same} (up to {most} different calls)"
            )
        }
    }
}

/// What follows the description of a limit for which calls may wait.
pub(crate) fn wait(wait_ms: Option<u64>) -> String {
    wait_ms.map_or_else(String::new, |ms| {
        format!(", with a wait of up to {} s", ms as f64 / 1e3)
    })
}

/// Joins two sentences, and adds the full stop between them if it is missing.
pub(super) fn join(first: &str, second: &str) -> String {
    let first = first.trim_end();
    match first.ends_with(['.', '!', '?', '…', ':', ';']) || first.is_empty() {
        true => format!("{first} {}", sentence(second))
            .trim_start()
            .to_owned(),
        false => format!("{first}. {}", sentence(second)),
    }
}

/// Capitalizes the first letter, unless the text begins with a path.
pub(super) fn sentence(text: &str) -> String {
    let mut chars = text.chars();
    match chars.next() {
        Some(first) if !text.starts_with("args") => first.to_uppercase().chain(chars).collect(),
        _ => text.to_owned(),
    }
}

/// A name from a client, quoted and bounded.
pub(super) fn quoted(name: &str) -> String {
    let mut chars = name.chars();
    let start: String = chars.by_ref().take(NAME_MAX).collect();
    match chars.next() {
        Some(_) => format!("\"{start}…\""),
        None => format!("\"{start}\""),
    }
}

/// Describes conditions in English.
pub(super) fn list(conditions: &[Condition]) -> String {
    let all: Vec<String> = conditions.iter().map(describe).collect();
    all.join(" and ")
}

fn describe(condition: &Condition) -> String {
    let mut text = match &condition.subject {
        Subject::Args(path) => path.to_string(),
        Subject::Counter { tool, counter } => {
            format!("state.{}.{counter}", tool.as_deref().unwrap_or("_global"))
        }
    };
    let _ = match &condition.test {
        Test::In(any) => match any.as_slice() {
            [one] => write!(text, " is {}", literal(one)),
            any => write!(text, " is one of {}", literals(any)),
        },
        Test::NotIn(none) => match none.as_slice() {
            [one] => write!(text, " is not {}", literal(one)),
            none => write!(text, " is none of {}", literals(none)),
        },
        Test::Lt(bound) => write!(text, " is less than {bound}"),
        Test::Lte(bound) => write!(text, " is at most {bound}"),
        Test::Gt(bound) => write!(text, " is more than {bound}"),
        Test::Gte(bound) => write!(text, " is at least {bound}"),
        Test::Regex(pattern) => write!(text, " matches {pattern}"),
        Test::Contains(part) => write!(text, " contains {}", literal(part)),
        Test::Within(directory) => write!(text, " is within {directory}"),
        Test::Like(patterns) => write!(text, " is like {}", alternatives(patterns)),
        Test::NotLike(patterns) => write!(text, " is not like {}", alternatives(patterns)),
        Test::InClaim(name) => write!(text, " is in the caller's claim `{name}`"),
        Test::NotInClaim(name) => write!(text, " is not in the caller's claim `{name}`"),
        Test::Exists(true) => write!(text, " is there"),
        Test::Exists(false) => write!(text, " is absent"),
    };
    text
}

fn alternatives(patterns: &[LikePattern]) -> String {
    let all: Vec<String> = patterns
        .iter()
        .map(|pattern| format!("\"{}\"", pattern.as_str()))
        .collect();
    all.join(" or ")
}

fn literals(all: &[Literal]) -> String {
    let all: Vec<String> = all.iter().map(literal).collect();
    all.join(", ")
}

fn literal(value: &Literal) -> String {
    match value {
        Literal::String(text) => format!("\"{text}\""),
        Literal::Number(number) => number.to_string(),
        Literal::Bool(is) => is.to_string(),
    }
}
