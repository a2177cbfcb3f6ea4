//! Intercept's YAML dialect (docs/src/policies.md).

use super::{
    Diagnostics, approval, below, check_version,
    condition::{self, ConditionIn},
    exceptions,
    guards::NamesIn,
    limit, message_or, names, native,
};
use crate::{
    doc::{Any, Entries, Spanned, shortened},
    policy::ir::{
        Amount, Check, Condition, Dialect, Limit, Policy, SourceLocation, Step, Subject, Test,
        Tool, Unlisted,
    },
};
use proto_ledger::limit::{RefundOn, Scale, Scope, Window};
use schemars::JsonSchema;
use serde::Deserialize;

/// An Intercept policy.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(title = "Tollgate policy (Intercept YAML)")]
pub(in crate::policy) struct Document {
    /// Version of the form. Required, only `"1"`.
    #[schemars(extend("const" = "1"))]
    version: Spanned<String>,
    /// For people. Default: none.
    #[serde(default, rename = "description")]
    _description: Option<String>,
    /// What happens to a tool that is not listed under `tools`. Default: `allow`.
    default: Option<native::Allow>,
    /// Tools that are removed from `tools/list` and denied when called; `"*"` hides everything. Default: none.
    #[serde(default)]
    hide: Vec<Spanned<String>>,
    /// Rules by tool; those under `"*"` come after the tool's own, for every tool. Default: none.
    #[serde(default)]
    tools: Entries<Rules>,
    /// Settings for the rules with `action: require_approval`. Default: none.
    approvals: Option<ApprovalsIn>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ApprovalsIn {
    /// The `approval_timeout` of rules that have none. Default: `30m`.
    #[schemars(with = "Option<String>")]
    default_timeout: Option<Spanned<Any>>,
    /// Ignored: the same call joins its approval for as long as that is open.
    #[schemars(with = "Option<String>")]
    dedupe_window: Option<Spanned<Any>>,
}

/// Rules of a tool.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Rules {
    /// In the order in which they are evaluated; none allows the tool. Default: none.
    #[serde(default)]
    rules: Vec<Spanned<RuleIn>>,
    /// The patterns whose conditions, approvals and limits do not apply to what this entry matches.
    /// Default: none.
    instead_of: Option<NamesIn>,
    /// What becomes of a call of this tool that reaches other tools in a way that their rules
    /// cannot follow, as a batch does. Default: `deny`, if a rule would escape.
    unchecked_calls: Option<native::UncheckedCalls>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RuleIn {
    /// What people call it. Required.
    name: String,
    /// `evaluate` (the default: at least one condition), `deny` (none) or `require_approval`.
    action: Option<Spanned<String>>,
    /// How long an approval stays open, `1s` to `24h`. Default: `30m`.
    #[schemars(with = "Option<String>")]
    approval_timeout: Option<Spanned<Any>>,
    /// What must pass, all of it; with `require_approval`, the calls that need it. Default: none.
    #[serde(default)]
    conditions: Vec<Spanned<ConditionIn>>,
    /// A counter that each allowed call moves. Default: none.
    state: Option<Spanned<StateIn>>,
    /// `N/minute`, `N/hour` or `N/day`; alone. Default: none.
    #[schemars(with = "Option<String>")]
    rate_limit: Option<Spanned<Any>>,
    /// The agent's message. Default: a sentence with the rule's name.
    on_deny: Option<String>,
    /// Another name for `on_deny`.
    reason: Option<String>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct StateIn {
    /// The counter's name, read as `state.<tool>.<counter>`. Required.
    counter: Spanned<String>,
    /// `minute`, `hour` or `day`, UTC. Required.
    window: Spanned<String>,
    /// What one call counts. Default: 1.
    #[schemars(with = "Option<f64>", range(min = 0))]
    increment: Option<Spanned<Any>>,
    /// The argument whose number a call counts, e.g. `args.amount`. Default: none.
    increment_from: Option<Spanned<String>>,
}

pub(super) fn policy(document: Document, diagnostics: &mut Diagnostics) -> Policy {
    check_version(&document.version, diagnostics);
    let approvals = document.approvals.unwrap_or_default();
    if let Some(window) = &approvals.dedupe_window {
        let message = "ignored: the same call joins its approval for as long as that is open";
        diagnostics.warning(window.at, "/approvals/dedupe_window", message);
    }
    let timeout = approvals.default_timeout.as_ref();
    let timeout_ms = approval::duration(timeout, "/approvals/default_timeout", diagnostics);
    let (mut tools, mut all) = (Vec::new(), Vec::new());
    let mut unchecked = Vec::new();
    for (name, mut rules) in document.tools.0 {
        if rules.unchecked_calls == Some(native::UncheckedCalls::Allow) {
            unchecked.push(name.value.clone());
        }
        let instead_of = rules.instead_of.take();
        let pointer = below("/tools", &name.value);
        names::check(&name, name.at, &pointer, diagnostics);
        let steps = steps(rules, &name, &pointer, timeout_ms, diagnostics);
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
    let unlisted = document
        .default
        .map_or(Unlisted::Allow, native::Allow::unlisted);
    Policy {
        hide: document
            .hide
            .into_iter()
            .enumerate()
            .map(|(i, name)| native::hidden(name, i, diagnostics))
            .collect(),
        all,
        tools,
        unchecked,
        ..Policy::new(Dialect::Intercept, unlisted)
    }
}

fn steps(
    rules: Rules,
    tool: &str,
    pointer: &str,
    timeout_ms: Option<u64>,
    diagnostics: &mut Diagnostics,
) -> Vec<Step> {
    let base = below(pointer, "rules");
    let mut counters: Vec<(String, String)> = Vec::new();
    let mut steps = Vec::new();
    for (i, rule) in rules.rules.into_iter().enumerate() {
        let place = SourceLocation::new(rule.at, below(&base, i));
        if let Some(state) = &rule.state {
            let (name, window) = (&state.counter.value, &state.window.value);
            if counters
                .iter()
                .any(|(known, of)| known == name && of != window)
            {
                let message =
                    format!("another rule of this tool counts `{name}` in another window");
                let pointer = below(&below(&place.pointer, "state"), "counter");
                diagnostics.error(state.counter.at, pointer, message);
            }
            counters.push((name.clone(), window.clone()));
        }
        let rule = rule.value;
        let (name, mut on_deny) = (rule.name.clone(), message_or(&rule.on_deny, &rule.reason));
        let asks = (rule.action.as_ref()).is_some_and(|action| action.value == "require_approval");
        let own_ms = approval::timeout(rule.approval_timeout.as_ref(), asks, &place, diagnostics);
        let whats = match &rule.rate_limit {
            _ if asks => vec![require_approval(
                &rule,
                own_ms.or(timeout_ms),
                &place,
                diagnostics,
            )],
            Some(rate) => rate_limit(rate, &rule, &place, &mut on_deny, diagnostics),
            None => self::rule(rule, tool, &place, diagnostics),
        };
        steps.extend(whats.into_iter().map(|what| Step {
            after: Vec::new(),
            place: place.clone(),
            rule: place.pointer.clone(),
            name: Some(name.clone()),
            message: on_deny.clone(),
            what,
        }));
    }
    steps
}

fn require_approval(
    rule: &RuleIn,
    timeout_ms: Option<u64>,
    place: &SourceLocation,
    diagnostics: &mut Diagnostics,
) -> Check {
    let rate = rule.rate_limit.as_ref().map(|rate| ("rate_limit", rate.at));
    let state = rule.state.as_ref().map(|state| ("state", state.at));
    for (key, at) in rate.into_iter().chain(state) {
        let message =
            format!("`action: require_approval` counts nothing: give `{key}` a rule of its own");
        diagnostics.error(at, below(&place.pointer, key), message);
    }
    Check::Approve(approval::of(
        &rule.conditions,
        true,
        timeout_ms,
        place,
        diagnostics,
    ))
}

fn rate_limit(
    rate: &Spanned<Any>,
    rule: &RuleIn,
    place: &SourceLocation,
    on_deny: &mut Option<String>,
    diagnostics: &mut Diagnostics,
) -> Vec<Check> {
    let pointer = below(&place.pointer, "rate_limit");
    let denies = action(rule.action.as_ref(), place, diagnostics) == Some(Action::Deny);
    if !rule.conditions.is_empty() || rule.state.is_some() || denies {
        let message =
            "`rate_limit` cannot be combined with `conditions`, `state` or `action: deny`";
        diagnostics.error(rate.at, pointer.as_str(), message);
    }
    let read = match &rate.value {
        Any::String(text) => limit::per_window(text),
        Any::Map(_) => Err(
            "{max, window} is the catalogue's form, which has no `version`; here it is N/minute"
                .to_owned(),
        ),
        other @ (Any::Null | Any::Bool(_) | Any::Number(_) | Any::List(_)) => Err(format!(
            "expected a rate such as 5/hour, found {}",
            other.kind()
        )),
    };
    match read {
        Ok((max, window)) => {
            let word = window.name();
            on_deny.get_or_insert_with(|| format!("Rate limit of {max} per {word} reached."));
            let mut limit = limit::calls(limit::rate_counter(window), window, max, Scope::Server);
            limit.refund_on.rpc_error = true;
            vec![Check::Limit(limit)]
        }
        Err(why) => {
            diagnostics.error(rate.at, pointer, why);
            Vec::new()
        }
    }
}

#[derive(PartialEq)]
enum Action {
    Evaluate,
    Deny,
}

/// What a rule does; `None` if that is an error.
fn action(
    action: Option<&Spanned<String>>,
    place: &SourceLocation,
    diagnostics: &mut Diagnostics,
) -> Option<Action> {
    let Some(action) = action else {
        return Some(Action::Evaluate);
    };
    let why = match action.value.as_str() {
        "evaluate" => return Some(Action::Evaluate),
        "deny" => return Some(Action::Deny),
        "allow" => {
            "`action: allow` is the catalogue's form, which has no `version`; here it is `evaluate`, `deny` or `require_approval`"
        }
        _ => "the action is `evaluate`, `deny` or `require_approval`",
    };
    diagnostics.error(action.at, below(&place.pointer, "action"), why);
    None
}

fn rule(
    rule: RuleIn,
    tool: &str,
    place: &SourceLocation,
    diagnostics: &mut Diagnostics,
) -> Vec<Check> {
    let pointer = |key: &str| below(&place.pointer, key);
    match action(rule.action.as_ref(), place, diagnostics) {
        Some(Action::Evaluate) => evaluate(rule, tool, place, diagnostics),
        Some(Action::Deny) => {
            if let Some(first) = rule.conditions.first() {
                diagnostics.error(
                    first.at,
                    pointer("conditions"),
                    "`action: deny` has no conditions",
                );
            }
            if let Some(state) = &rule.state {
                let message = "`action: deny` counts nothing: it admits no call";
                diagnostics.error(state.at, pointer("state"), message);
            }
            vec![Check::Deny]
        }
        None => Vec::new(),
    }
}

fn evaluate(
    rule: RuleIn,
    tool: &str,
    place: &SourceLocation,
    diagnostics: &mut Diagnostics,
) -> Vec<Check> {
    if rule.conditions.is_empty() {
        let message = "at least one condition is needed (or `action: deny`, or `rate_limit`)";
        diagnostics.error(place.at, place.pointer.as_str(), message);
        return Vec::new();
    }
    let base = below(&place.pointer, "conditions");
    let conditions: Vec<Condition> = (rule.conditions.iter().enumerate())
        .filter_map(|(i, read)| condition::condition(read, below(&base, i), true, diagnostics))
        .collect();
    // A condition that bounds the rule's own counter.
    let own = |condition: &Condition| match (&condition.subject, &rule.state, &condition.test) {
        (
            Subject::Counter { tool: of, counter },
            Some(state),
            Test::Lte(bound) | Test::Lt(bound),
        ) => {
            let own = of.as_deref().unwrap_or("*") == tool && *counter == state.counter.value;
            own.then_some(*bound)
        }
        _ => None,
    };
    let fraction = conditions
        .iter()
        .filter_map(own)
        .any(|bound| !bound.is_integer());
    let limit = rule
        .state
        .as_ref()
        .map(|state| self::limit(state, fraction, place, diagnostics));
    if let (Some(state), false) = (&rule.state, conditions.iter().any(|c| own(c).is_some())) {
        diagnostics.warning(
            state.at,
            below(&place.pointer, "state"),
            "counts and never denies: no condition of this rule is `lte` or `lt` on its own counter",
        );
    }
    let Some(mut limit) = limit.flatten() else {
        return vec![Check::Require(conditions)];
    };
    // The conditions are evaluated from left to right: those before the counter, the counter, those after it.
    let (mut before, mut after) = (Vec::new(), Vec::new());
    for condition in conditions {
        if own(&condition).is_none() {
            let list = if limit.max.is_some() {
                &mut after
            } else {
                &mut before
            };
            list.push(condition);
        } else if let Err(why) = bound(&mut limit, &condition.test) {
            diagnostics.error(condition.place.at, condition.place.pointer, why);
        }
    }
    let require =
        |conditions: Vec<Condition>| (!conditions.is_empty()).then_some(Check::Require(conditions));
    [require(before), Some(Check::Limit(limit)), require(after)]
        .into_iter()
        .flatten()
        .collect()
}

/// Makes a condition on the rule's own counter its bound.
fn bound(limit: &mut Limit, test: &Test) -> Result<(), String> {
    let (bound, below) = match test {
        Test::Lte(bound) => (bound, 0),
        Test::Lt(bound) => (bound, 1),
        Test::In(_)
        | Test::NotIn(_)
        | Test::Gt(_)
        | Test::Gte(_)
        | Test::Regex(_)
        | Test::Contains(_)
        | Test::Within(_)
        | Test::Like(_)
        | Test::NotLike(_)
        | Test::InClaim(_)
        | Test::NotInClaim(_)
        | Test::Exists(_) => return Ok(()),
    };
    let units = limit
        .scale
        .units(&bound.to_string())
        .map_err(|why| format!("`{bound}`: {why}"))?;
    let units = units
        .checked_sub(below)
        .ok_or("no count is below 0: no call would be admitted")?;
    limit.max = Some(limit.max.map_or(units, |max| max.min(units)));
    Ok(())
}

fn limit(
    state: &Spanned<StateIn>,
    fraction: bool,
    place: &SourceLocation,
    diagnostics: &mut Diagnostics,
) -> Option<Limit> {
    let base = below(&place.pointer, "state");
    let pointer = |key: &str| below(&base, key);
    if state.counter.trim().is_empty() {
        diagnostics.error(
            state.counter.at,
            pointer("counter"),
            "a counter needs a name",
        );
    }
    let window = match Window::parse(&state.window) {
        Ok(window) if limit::is_common(window) => Some(window),
        _ => {
            diagnostics.error(
                state.window.at,
                pointer("window"),
                format!(
                    "the window is minute, hour or day, not `{}`",
                    shortened(&state.window)
                ),
            );
            None
        }
    };
    let fraction =
        fraction || state.increment_from.is_some() || limit::has_fraction(state.increment.as_ref());
    let scale = if fraction {
        Scale::Micro
    } else {
        Scale::Integer
    };
    let one = Amount::Fixed(scale.units("1").unwrap_or(1));
    let amount = match (&state.increment_from, &state.increment) {
        (Some(path), _) => Amount::From(condition::one_argument(
            path,
            pointer("increment_from"),
            diagnostics,
        )?),
        (None, Some(by)) => match limit::units(by, scale, &pointer("increment"), diagnostics)? {
            // Intercept reads 0 as "not given".
            0 => {
                diagnostics.warning(by.at, pointer("increment"), "an increment of 0 counts as 1");
                one
            }
            units => Amount::Fixed(units),
        },
        (None, None) => one,
    };
    Some(Limit {
        scale,
        max: None,
        refund_on: RefundOn {
            rpc_error: state.increment_from.is_none(),
            ..RefundOn::default()
        },
        amount,
        ..limit::calls(state.counter.value.clone(), window?, 0, Scope::Server)
    })
}
