//! Rules that can be read and cannot do what they say. One that can never apply is an error.

use super::Diagnostics;
use crate::policy::ir::{Check, Condition, Dialect, Literal, Policy, Step, Subject, Test};
use std::mem::discriminant;

/// Keys of the native format that are taken for a tool when they are indented too far or too little.
/// A server may have a tool of such a name.
const KEYS: [&str; 15] = [
    "approve",
    "confirm",
    "require",
    "deny_if",
    "limits",
    "hide",
    "methods",
    "mask",
    "marks",
    "result_max",
    "authorize",
    "scan",
    "resources",
    "prompts",
    "events",
];
/// Most conditions of a rule, and most values of a condition, that are compared with each other.
const COMPARED_MAX: usize = 64;

pub(super) fn add(policy: &Policy, diagnostics: &mut Diagnostics) {
    policy
        .steps()
        .for_each(|(_, step)| contradictions(step, diagnostics));
    policy
        .steps()
        .for_each(|(_, step)| doubtful_patterns(step, diagnostics));
    for tool in policy
        .tools
        .iter()
        .filter(|tool| policy.dialect == Dialect::Native && KEYS.contains(&&*tool.name))
    {
        let message = format!(
            "`{}` is read as the name of a tool here: if the key of that name is meant, check its indentation",
            tool.name
        );
        diagnostics.warning(tool.place.at, tool.place.pointer.as_str(), message);
    }
}

/// The conditions of a rule count together, which is easily taken for "any of them".
fn contradictions(step: &Step, diagnostics: &mut Diagnostics) {
    let Some(condition) = contradiction(step) else {
        return;
    };
    let message = |effect: &str| {
        format!(
            "all conditions of a rule must hold together, and this one excludes an earlier one, so {effect}: \
             use `op: in` for one of several values, or give each condition a rule of its own"
        )
    };
    let place = &condition.place;
    match step.what {
        Check::Require(_) => {
            diagnostics.warning(place.at, &*place.pointer, message("it denies every call"));
        }
        Check::Deny | Check::DenyIf(_) | Check::Approve(_) | Check::Limit(_) => {
            diagnostics.void(place.at, &*place.pointer, message("it applies to no value"));
        }
    }
}

/// The first condition of a rule that excludes an earlier one.
pub(in crate::policy) fn contradiction(step: &Step) -> Option<&Condition> {
    let conditions = step.what.conditions();
    let conditions = conditions.get(..COMPARED_MAX).unwrap_or(conditions);
    let found = conditions.iter().enumerate().find(|(at, this)| {
        conditions
            .iter()
            .take(*at)
            .any(|that| exclude_each_other(this, that) || exclude_each_other(that, this))
    });
    found.map(|(_, condition)| condition)
}

fn exclude_each_other(this: &Condition, that: &Condition) -> bool {
    let (Subject::Args(path), Subject::Args(other)) = (&this.subject, &that.subject) else {
        return false;
    };
    // In Intercept's format, values of different types may be equal.
    let differ =
        |this: &Literal, that: &Literal| this != that && discriminant(this) == discriminant(that);
    path.segments() == other.segments()
        && !path.has_each()
        && match (&this.test, &that.test) {
            (Test::In(these), Test::In(those)) => {
                these.len().max(those.len()) <= COMPARED_MAX
                    && these
                        .iter()
                        .all(|this| those.iter().all(|that| differ(this, that)))
            }
            (Test::In(these), Test::NotIn(those)) => {
                these.len().max(those.len()) <= COMPARED_MAX
                    && these.iter().all(|this| those.contains(this))
            }
            (Test::In(these), bound) => these.iter().all(|this| is_beyond(this, bound)),
            (Test::Gte(least), Test::Lte(most)) => least > most,
            (Test::Gt(least) | Test::Gte(least), Test::Lt(most) | Test::Lte(most)) => least >= most,
            (
                Test::Exists(false),
                Test::Exists(true)
                | Test::In(_)
                | Test::Lt(_)
                | Test::Lte(_)
                | Test::Gt(_)
                | Test::Gte(_)
                | Test::Regex(_)
                | Test::Contains(_)
                | Test::Within(_)
                | Test::Like(_)
                | Test::InClaim(_),
            ) => true,
            _ => false,
        }
}

fn is_beyond(value: &Literal, bound: &Test) -> bool {
    match (value, bound) {
        (Literal::Number(value), Test::Lt(most)) => value >= most,
        (Literal::Number(value), Test::Lte(most)) => value > most,
        (Literal::Number(value), Test::Gt(least)) => value <= least,
        (Literal::Number(value), Test::Gte(least)) => value < least,
        _ => false,
    }
}

/// Patterns that cover less, or more, than they seem to.
fn doubtful_patterns(step: &Step, diagnostics: &mut Diagnostics) {
    let is_required = matches!(step.what, Check::Require(_));
    for condition in step.what.conditions() {
        let doubt = if let Test::Like(patterns) | Test::NotLike(patterns) = &condition.test {
            let lets_pass = matches!(condition.test, Test::Like(_)) == is_required;
            patterns.iter().find_map(|pattern| pattern.doubt(lets_pass))
        } else if let Test::Regex(pattern) = &condition.test {
            has_doubled_backslash(pattern.as_str()).then_some(DOUBLED_BACKSLASH)
        } else {
            None
        };
        if let Some(doubt) = doubt {
            diagnostics.warning(condition.place.at, condition.place.pointer.as_str(), doubt);
        }
    }
}

pub(super) const DOUBLED_BACKSLASH: &str = "two backslashes match a backslash here: in single quotes and without quotes, \
    YAML takes one for `\\d`, `\\w` and `\\s`";

/// A Windows path has two backslashes before a letter too, but a whole word follows them.
pub(super) fn has_doubled_backslash(pattern: &str) -> bool {
    let behind = pattern.split(r"\\").skip(1).map(str::as_bytes);
    behind.into_iter().any(|rest| match rest {
        [b'd' | b'w' | b's' | b'S', next, ..] => b"{+*?".contains(next),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    fn warnings(tools: &str) -> String {
        let loaded =
            crate::policy::load(&format!("version: '1'\ndefault: allow\ntools: {{{tools}}}"))
                .unwrap();
        loaded
            .remarks
            .iter()
            .map(|remark| &*remark.message)
            .collect()
    }

    fn both(list: &str, first: &str, second: &str) -> String {
        format!(
            "t: {{{list}: [{{conditions: [{{path: args.a, {first}}}, {{path: args.a, {second}}}]}}]}}"
        )
    }

    #[test]
    fn a_rule_that_cannot_do_what_it_says_gets_a_warning() {
        for (tools, warning) in [
            (
                both("require", "op: exists, value: false", "op: eq, value: 1"),
                "it denies every call",
            ),
            (
                both(
                    "require",
                    "op: exists, value: true",
                    "op: like, value: '*.example.museum/*'",
                ),
                "write the scheme",
            ),
            (
                both(
                    "deny_if",
                    "op: exists, value: true",
                    "op: like, value: 'https://evil.example'",
                ),
                "none of its pages",
            ),
            (
                both(
                    "deny_if",
                    "op: exists, value: true",
                    r"op: regex, value: 'EMP-\\d{6}'",
                ),
                "two backslashes",
            ),
            (
                r"t: {mask: [{patterns: {id: 'EMP-\\d{6}'}}]}".to_owned(),
                "two backslashes",
            ),
            (
                "t: {mask: [{fields: [/user/dob]}]}".to_owned(),
                "the last key alone",
            ),
            ("approve: {}".to_owned(), "check its indentation"),
            ("'dep.*': {approve: [{}]}".to_owned(), "a dot"),
        ] {
            assert!(
                warnings(&tools).contains(warning),
                "{tools}: {}",
                warnings(&tools)
            );
        }
    }

    #[test]
    fn a_range_and_a_path_of_windows_get_none() {
        for tools in [
            both("require", "op: gte, value: 1", "op: lte, value: 1"),
            both("require", "op: in, value: [a, b]", "op: in, value: [b, c]"),
            both(
                "require",
                "op: exists, value: true",
                r"op: regex, value: '^C:\\data'",
            ),
        ] {
            assert_eq!(warnings(&tools), "", "{tools}");
        }
    }
}
