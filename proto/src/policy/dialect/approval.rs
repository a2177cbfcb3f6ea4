//! Rules that make a call wait for a person, as the dialects write them (docs/src/approvals.md).

use super::{
    Diagnostics, below,
    condition::{self, ConditionIn},
    guards::{self, NamesIn},
    limit, message, message_or,
};
use crate::{
    doc::{Any, Entry, Node, Spanned, Value},
    policy::ir::{
        APPROVAL_MS, APPROVAL_MS_MAX, APPROVERS_MAX, Approval, Asked, Check, SourceLocation, Step,
    },
    printable,
};
use proto_ledger::{limit::Window, marks::MARKS_MAX};
use schemars::JsonSchema;
use serde::Deserialize;

/// Longest name of an approver, bytes.
const NAME_BYTES_MAX: usize = 128;

/// Calls that wait until a person has approved them.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ApproveIn {
    /// The rule applies if all of them hold, as under `deny_if`. Default: it always applies.
    #[serde(default)]
    conditions: Vec<Spanned<ConditionIn>>,
    /// The rule applies only while the caller has all of these marks. Default: it applies to every caller.
    after: Option<NamesIn>,

    /// What the approver and the agent read. Default: a sentence made from the conditions.
    message: Option<String>,
    /// Another name for `message`.
    reason: Option<String>,
    /// The names of the people who may answer. Default: every approver.
    by: Option<Spanned<Vec<Spanned<String>>>>,
    /// How many different people must approve, 1 to 16. Default: 1.
    #[schemars(with = "Option<u8>", range(min = 1, max = 16))]
    needs: Option<Spanned<Any>>,
    /// Whether the account that makes a call may approve it. Default: true.
    #[serde(rename = "self")]
    by_caller: Option<bool>,
    /// What the people of `needs` must differ in. Default: `entries`.
    distinct: Option<Distinct>,
    /// How long the question stays open and an approval can be used, `1s` to `24h`. Default: `30m`.
    #[schemars(with = "Option<String>")]
    expires: Option<Spanned<Any>>,
    /// Arguments that the approver does not see, such as `args.card`. Default: none.
    #[serde(default)]
    hide: Vec<Spanned<String>>,
}

/// What tells the people apart who approve one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Distinct {
    /// Each has another entry of `admin.people`, and another account if they sign in with one.
    Entries,
    /// Different accounts are enough, also under one entry.
    Accounts,
}

/// Calls that the client's own user must confirm. A program can answer in the user's place.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ConfirmIn {
    /// The rule applies if all of them hold, as under `deny_if`. Default: it always applies.
    #[serde(default)]
    conditions: Vec<Spanned<ConditionIn>>,
    /// The rule applies only while the caller has all of these marks. Default: it applies to every caller.
    after: Option<NamesIn>,

    /// What the user reads. Default: a sentence made from the conditions.
    message: Option<String>,
    /// Another name for `message`.
    reason: Option<String>,
    /// How long the question stays open, `1s` to `24h`. Default: `30m`.
    #[schemars(with = "Option<String>")]
    expires: Option<Spanned<Any>>,
    /// Arguments that the question does not show, such as `args.card`. Default: none.
    #[serde(default)]
    hide: Vec<Spanned<String>>,
}

/// The entries of a native `approve` and `confirm`; `pointer` is that of their tool.
pub(super) fn steps(
    approve: Vec<Spanned<ApproveIn>>,
    confirm: Vec<Spanned<ConfirmIn>>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Vec<Step> {
    let confirm = confirm.into_iter().map(|Spanned { value, at }| Spanned {
        at,
        value: ApproveIn {
            conditions: value.conditions,
            after: value.after,
            message: value.message,
            reason: value.reason,
            by: None,
            needs: None,
            by_caller: None,
            distinct: None,
            expires: value.expires,
            hide: value.hide,
        },
    });
    let mut steps = Vec::new();
    for (key, asked, rules) in [
        ("approve", Asked::Approvers, approve),
        ("confirm", Asked::User, confirm.collect()),
    ] {
        for (i, rule) in rules.into_iter().enumerate() {
            let place = SourceLocation::new(rule.at, below(&below(pointer, key), i));
            steps.push(step(rule.value, asked, place, diagnostics));
        }
    }
    steps
}

fn step(
    rule: ApproveIn,
    asked: Asked,
    place: SourceLocation,
    diagnostics: &mut Diagnostics,
) -> Step {
    let pointer = |key: &str| below(&place.pointer, key);
    let expires_ms = duration(rule.expires.as_ref(), &pointer("expires"), diagnostics);
    let mut approval = of(&rule.conditions, false, expires_ms, &place, diagnostics);
    approval.asked = asked;
    approval.excludes_caller = rule.by_caller == Some(false);
    approval.counts_accounts = rule.distinct == Some(Distinct::Accounts);
    if let Some(by) = &rule.by {
        approval.by = people(by, &pointer("by"), diagnostics);
    }
    if let Some(needs) = &rule.needs {
        // One entry may stand for any number of accounts.
        let by = if approval.counts_accounts {
            &[]
        } else {
            &approval.by[..]
        };
        approval.needs = self::needs(needs, by, &pointer("needs"), diagnostics);
        if approval.needs > 1 && rule.by_caller.is_none() {
            let message = "whoever makes a call can be one of those who approve it: add `self: false` to exclude their account";
            diagnostics.note(needs.at, pointer("needs"), message);
        }
    }
    approval.hide = (rule.hide.iter().enumerate())
        .filter_map(|(i, path)| condition::argument(path, below(&pointer("hide"), i), diagnostics))
        .collect();
    Step {
        rule: place.pointer.clone(),
        name: None,
        message: message_or(&message(rule.message), &rule.reason),
        what: Check::Approve(approval),
        after: guards::names(rule.after, MARKS_MAX, &pointer("after"), diagnostics),
        place,
    }
}

/// A rule that any one approver answers.
pub(super) fn of(
    conditions: &[Spanned<ConditionIn>],
    intercept: bool,
    expires_ms: Option<u64>,
    place: &SourceLocation,
    diagnostics: &mut Diagnostics,
) -> Approval {
    let base = below(&place.pointer, "conditions");
    Approval {
        conditions: (conditions.iter().enumerate())
            .filter_map(|(i, c)| condition::condition(c, below(&base, i), intercept, diagnostics))
            .collect(),
        asked: Asked::Approvers,
        by: Vec::new(),
        needs: 1,
        excludes_caller: false,
        counts_accounts: false,
        expires_ms: expires_ms.unwrap_or(APPROVAL_MS),
        hide: Vec::new(),
    }
}

/// How long an approval lasts, milliseconds; `None` if it is not written, or an error.
pub(super) fn duration(
    written: Option<&Spanned<Any>>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Option<u64> {
    let written = written?;
    if let Any::String(text) = &written.value
        && let Ok(Window::Duration(ms @ ..=APPROVAL_MS_MAX)) = limit::window(text)
    {
        return Some(ms);
    }
    let message = "an approval lasts from a second to a day: write a number with one unit, such as 90s, 30m or 8h";
    diagnostics.error(written.at, pointer, message);
    None
}

/// `approval_timeout` of a rule in Intercept's form or the catalogue's.
pub(super) fn timeout(
    written: Option<&Spanned<Any>>,
    is_approval: bool,
    place: &SourceLocation,
    diagnostics: &mut Diagnostics,
) -> Option<u64> {
    let pointer = below(&place.pointer, "approval_timeout");
    if let Some(written) = written.filter(|_| !is_approval) {
        let message =
            "this rule asks nobody: add `action: require_approval`, or remove `approval_timeout`";
        diagnostics.error(written.at, pointer, message);
        return None;
    }
    duration(written, &pointer, diagnostics)
}

/// Sorted, and each once.
fn people(
    by: &Spanned<Vec<Spanned<String>>>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Vec<String> {
    if by.is_empty() || by.len() > APPROVERS_MAX {
        let message =
            format!("`by` names 1 to {APPROVERS_MAX} people; without it every approver may answer");
        diagnostics.error(by.at, pointer, message);
    }
    for (i, name) in by.iter().enumerate() {
        let is_plain = name.trim() == name.value
            && !name.contains(|c| c == ',' || printable::is_active(c))
            && (1..=NAME_BYTES_MAX).contains(&name.len());
        if !is_plain {
            let message = format!(
                "write one name from `admin.people` in each item, of at most {NAME_BYTES_MAX} bytes: [ana, ben]"
            );
            diagnostics.error(name.at, below(pointer, i), message);
        }
    }
    let mut names: Vec<String> = by.iter().map(|name| name.value.clone()).collect();
    names.sort_unstable();
    names.dedup();
    names
}

fn needs(
    written: &Spanned<Any>,
    by: &[String],
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> u8 {
    let Some(text) = limit::number(written, pointer, diagnostics) else {
        return 1;
    };
    let message = match text.parse::<u8>().map(|needs| (needs, usize::from(needs))) {
        Ok((needs, 1..=APPROVERS_MAX)) if by.is_empty() || usize::from(needs) <= by.len() => {
            return needs;
        }
        Ok((needs, 1..=APPROVERS_MAX)) => format!(
            "{needs} different people must approve, and `by` names only {}: no call would ever pass",
            by.len()
        ),
        _ => format!("`needs` is a whole number from 1 to {APPROVERS_MAX}"),
    };
    diagnostics.error(written.at, pointer, message);
    1
}

/// Removes webhooks from `approvals` and from rules that ask, each with a warning: whoever may write a policy must not be
/// able to make the gateway send requests.
pub(super) fn drop_webhooks(document: &mut Node, diagnostics: &mut Diagnostics) {
    let Value::Map(entries) = &mut document.value else {
        return;
    };
    entries.retain_mut(|entry| {
        let pointer = below("", &entry.key);
        if entry.key != "approvals" || entry.value.child("rules").is_some() {
            visit(entry, &pointer, diagnostics);
            return true;
        }
        drop_from(&mut entry.value, &pointer, diagnostics);
        !matches!(&entry.value.value, Value::Map(rest) if rest.is_empty())
    });
}

fn visit(entry: &mut Entry, pointer: &str, diagnostics: &mut Diagnostics) {
    match &mut entry.value.value {
        Value::Map(entries) => {
            for entry in entries {
                let pointer = below(pointer, &entry.key);
                visit(entry, &pointer, diagnostics);
            }
        }
        Value::List(rules) => {
            for (i, rule) in rules.iter_mut().enumerate() {
                let action = rule.child("action").and_then(Node::as_str);
                if entry.key == "approve" || action == Some("require_approval") {
                    drop_from(rule, &below(pointer, i), diagnostics);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn drop_from(node: &mut Node, pointer: &str, diagnostics: &mut Diagnostics) {
    let Value::Map(entries) = &mut node.value else {
        return;
    };
    entries.retain(|entry| {
        let is_webhook = entry.key.contains("webhook") || entry.key == "notify";
        if is_webhook {
            let message =
                "a webhook in a policy is ignored: put it under `approvals.notify` in the gateway's configuration";
            diagnostics.warning(entry.key_at, below(pointer, &entry.key), message);
        }
        !is_webhook
    });
}
