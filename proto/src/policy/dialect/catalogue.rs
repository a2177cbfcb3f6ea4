//! The catalogue's YAML dialect (docs/src/policies.md).

use super::{
    Diagnostics, approval, below,
    condition::{self, ConditionIn},
    exceptions,
    guards::NamesIn,
    limit, message, names, native,
};
use crate::{
    doc::{Any, Entries, Entry, Node, Spanned, Value, number_in},
    policy::ir::{Check, Dialect, Limit, Policy, SourceLocation, Step, Tool},
};
use proto_ledger::limit::{Scale, Scope, Window};
use schemars::JsonSchema;
use serde::Deserialize;

/// A policy in the form that the catalogue's pages print.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(title = "Tollgate policy (catalogue YAML)")]
pub(in crate::policy) struct Document {
    /// What happens to a tool that is not listed. Default: `allow`.
    default: Option<native::Allow>,
    /// Rules by tool; those under `"*"` apply to every tool. Required.
    tools: Entries<Rules>,
}

/// Rules of a tool: a `deny` wins, and every limit applies.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Rules {
    /// Default: none.
    #[serde(default)]
    rules: Vec<Spanned<RuleIn>>,
    /// The patterns whose conditions, approvals and limits do not apply to what this entry matches.
    /// Default: none.
    instead_of: Option<NamesIn>,
    /// What becomes of a call of this tool that reaches other tools in a way that their rules
    /// cannot follow, as a batch does. Default: `deny`, if a rule would escape.
    unchecked_calls: Option<native::UncheckedCalls>,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq)]
#[serde(rename_all = "snake_case")]
enum Action {
    /// Allowed.
    Allow,
    /// Denied.
    Deny,
    /// Allowed once a person has approved the call.
    RequireApproval,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RuleIn {
    /// Default: `allow`.
    action: Option<Action>,
    /// How long an approval stays open, `1s` to `24h`. Default: `30m`.
    #[schemars(with = "Option<String>")]
    approval_timeout: Option<Spanned<Any>>,
    /// Counted for each grant or person. Default: none.
    rate_limit: Option<Spanned<Rate>>,
    /// What must pass, all of it; with `require_approval`, the calls that need it; not with `deny`. Default: none.
    #[serde(default)]
    conditions: Vec<Spanned<ConditionIn>>,
    /// The agent's message. Default: a sentence made from the rule.
    reason: Option<String>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Rate {
    /// Calls in one window, 0 to 10^15. Required.
    #[schemars(with = "u64")]
    max: Spanned<Any>,
    /// The window, seconds: 1 to 31622400, at most three decimals; or with its unit, such as `1m`. Required.
    #[schemars(extend("type" = ["number", "string"]))]
    window: Spanned<Any>,
    /// `max` holds in every span of the window's length, and not only between its borders. Default:
    /// `true` for a window of a minute or less, and otherwise `false`.
    #[serde(default, deserialize_with = "limit::with_value")]
    #[schemars(with = "Option<bool>", !default)]
    rolling: Option<Spanned<bool>>,
}

/// Older pages of the catalogue have `rate_limit: 30/hour`: this is converted to the present form, with a warning.
/// `base` is the pointer to the tools.
pub(super) fn modernise(tools: &mut [Entry], base: &str, diagnostics: &mut Diagnostics) {
    for tool in tools {
        let pointer = below(&below(base, &tool.key), "rules");
        let Value::Map(keys) = &mut tool.value.value else {
            continue;
        };
        for rules in keys.iter_mut().filter(|entry| entry.key == "rules") {
            let Value::List(rules) = &mut rules.value.value else {
                continue;
            };
            for (i, rule) in rules.iter_mut().enumerate() {
                let Value::Map(keys) = &mut rule.value else {
                    continue;
                };
                let pointer = below(&below(&pointer, i), "rate_limit");
                for rate in keys.iter_mut().filter(|entry| entry.key == "rate_limit") {
                    modernise_rate(&mut rate.value, &pointer, diagnostics);
                }
            }
        }
    }
}

fn modernise_rate(rate: &mut Node, pointer: &str, diagnostics: &mut Diagnostics) {
    let Value::String(text) = &rate.value else {
        return;
    };
    let (max, window) = match limit::per_window(text) {
        Ok((max, Window::Duration(ms))) => (max, ms / 1000),
        Ok(_) => return,
        Err(why) => return diagnostics.error(rate.at, pointer, why),
    };
    let now = format!("rate_limit: {{max: {max}, window: {window}}}");
    diagnostics.warning(
        rate.at,
        pointer,
        format!("`{text}` is the form of older pages: write `{now}`"),
    );
    let at = rate.at;
    let entry = |key: &str, number: u64| Entry {
        key: key.to_owned(),
        key_at: at,
        value: Node {
            at,
            value: Value::Number(number.to_string()),
        },
    };
    rate.value = Value::Map(vec![entry("max", max), entry("window", window)]);
}

pub(super) fn policy(document: Document, base: &str, diagnostics: &mut Diagnostics) -> Policy {
    let (mut tools, mut all) = (Vec::new(), Vec::new());
    let mut unchecked = Vec::new();
    for (name, mut rules) in document.tools.0 {
        if rules.unchecked_calls == Some(native::UncheckedCalls::Allow) {
            unchecked.push(name.value.clone());
        }
        let instead_of = rules.instead_of.take();
        let pointer = below(base, &name.value);
        names::check(&name, name.at, &pointer, diagnostics);
        let base = below(&pointer, "rules");
        let mut steps = Vec::new();
        for (i, rule) in rules.rules.into_iter().enumerate() {
            let place = SourceLocation::new(rule.at, below(&base, i));
            let message = message(rule.value.reason.clone());
            steps.extend(
                self::rule(rule.value, &place, diagnostics)
                    .into_iter()
                    .map(|what| Step {
                        after: Vec::new(),
                        place: place.clone(),
                        rule: place.pointer.clone(),
                        name: None,
                        message: message.clone(),
                        what,
                    }),
            );
        }
        match name.value.as_str() {
            "*" => {
                exceptions::forbid(instead_of.as_ref(), &pointer, diagnostics);
                all = steps;
            }
            _ => tools.push(Tool {
                instead_of: exceptions::names(instead_of),
                guards: Default::default(),
                place: SourceLocation::new(name.at, pointer),
                name: name.value,
                steps,
            }),
        }
    }
    if document.default.is_none() {
        let at = tools
            .first()
            .map(|tool: &Tool| tool.place.at)
            .unwrap_or_default();
        diagnostics.note(
            at,
            "",
            "tools that are not listed are allowed: write `default: deny` to refuse them",
        );
    }
    Policy {
        all,
        tools,
        unchecked,
        ..Policy::new(
            Dialect::Catalogue,
            document.default.unwrap_or(native::Allow::Allow).unlisted(),
        )
    }
}

fn rule(rule: RuleIn, place: &SourceLocation, diagnostics: &mut Diagnostics) -> Vec<Check> {
    let pointer = |key: &str| below(&place.pointer, key);
    let asks = rule.action == Some(Action::RequireApproval);
    let timeout_ms = approval::timeout(rule.approval_timeout.as_ref(), asks, place, diagnostics);
    if rule.action == Some(Action::Deny) {
        if let Some(rate) = &rule.rate_limit {
            diagnostics.error(
                rate.at,
                pointer("rate_limit"),
                "`action: deny` with a `rate_limit`: no call passes that could be counted",
            );
        }
        if let Some(first) = rule.conditions.first() {
            diagnostics.error(
                first.at,
                pointer("conditions"),
                "`action: deny` has no conditions: conditions describe calls that are allowed",
            );
        }
        return vec![Check::Deny];
    }
    if rule.action.is_none()
        && rule.reason.is_some()
        && rule.conditions.is_empty()
        && rule.rate_limit.is_none()
    {
        let message = "this rule has no `action`, so it allows every call and its `reason` is never shown: add `action: deny`";
        diagnostics.void(place.at, place.pointer.as_str(), message);
    }
    let check = if asks {
        let approval = approval::of(&rule.conditions, false, timeout_ms, place, diagnostics);
        Some(Check::Approve(approval))
    } else {
        let base = pointer("conditions");
        let conditions: Vec<_> = (rule.conditions.iter().enumerate())
            .filter_map(|(i, c)| condition::condition(c, below(&base, i), false, diagnostics))
            .collect();
        (!conditions.is_empty()).then_some(Check::Require(conditions))
    };
    let limit = rule
        .rate_limit
        .and_then(|rate| self::limit(&rate.value, &pointer("rate_limit"), diagnostics));
    [check, limit.map(Check::Limit)]
        .into_iter()
        .flatten()
        .collect()
}

fn limit(rate: &Rate, pointer: &str, diagnostics: &mut Diagnostics) -> Option<Limit> {
    let max = limit::units(
        &rate.max,
        Scale::Integer,
        &below(pointer, "max"),
        diagnostics,
    );
    let window = window(&rate.window)
        .map_err(|why| diagnostics.error(rate.window.at, below(pointer, "window"), why))
        .ok()?;
    let fixed = limit::calls(limit::rate_counter(window), window, max?, Scope::Grant);
    let pointer = below(pointer, "rolling");
    limit::roll(fixed, rate.rolling.as_ref(), &pointer, diagnostics)
}

fn window(value: &Any) -> Result<Window, String> {
    let wrong =
        || "the window is a number of seconds, 1 to 31622400, at most three decimals".to_owned();
    match value {
        // The units are microseconds; only whole milliseconds are allowed.
        Any::Number(text) => match Scale::Micro.units(text) {
            Ok(micros) if micros.is_multiple_of(1000) => {
                Window::duration(micros / 1000).map_err(|_| wrong())
            }
            _ => Err(wrong()),
        },
        Any::String(text) => match number_in(text) {
            Some(Err(why)) => Err(why),
            _ => limit::window(text),
        },
        Any::Null | Any::Bool(_) | Any::List(_) | Any::Map(_) => Err(wrong()),
    }
}
