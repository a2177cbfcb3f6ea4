//! The native dialect, `policy.json` (docs/src/policies.md).

mod limits;
mod sections;

use super::{
    Diagnostics,
    approval::{self, ApproveIn, ConfirmIn},
    below, check_version,
    condition::{self, ConditionIn},
    exceptions,
    guards::{self, GuardsIn, MaskIn, NamesIn},
    limit, message_or, names,
    scans::ScanIn,
};
use crate::{
    doc::{Any, Entries, Spanned},
    policy::{
        ir::{
            self, Check, DeclaredRisk, Dialect, Guards, Hidden, Policy, SourceLocation, Step,
            TargetKind, Tool, Unlisted,
        },
        risk::{Posture, Risk},
    },
};
use limits::LimitIn;
pub use limits::{ServerLimitIn, read_server_limits};
use proto_ledger::{
    limit::Window,
    marks::{LAST_MS_MAX, MARKS_MAX},
};
use schemars::JsonSchema;
use serde::Deserialize;

/// A native policy.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(title = "Tollgate policy (native)", extend("required" = ["version", "default"]))]
pub(in crate::policy) struct Document {
    /// Version of the form. Required, only `"1"`.
    #[schemars(extend("const" = "1"))]
    version: Spanned<String>,
    /// What happens to a tool that is not listed under `tools`, and to resources, prompts and
    /// events without their section. Required.
    default: Allow,
    /// What is restricted by the risk of each call, beside all other rules. Default: `open`.
    posture: Option<Spanned<Posture>>,
    /// Tools that are removed from `tools/list` and denied when called; names or globs, `"*"` hides everything.
    /// Default: none.
    #[serde(default)]
    hide: Vec<Spanned<String>>,
    /// Rules over every tool call. Default: none.
    all_tools: Option<Rules>,
    /// Rules by tool; names or globs. The rules of all entries that match apply. Default: none.
    #[serde(default)]
    tools: Entries<Rules>,
    /// `shadow` records what would have been denied and forwards it; its limits count apart. Default: `enforce`.
    #[serde(default)]
    mode: Mode,
    /// Which methods besides `tools/call` pass. Default: all that the protocol version knows.
    methods: Option<Spanned<MethodsIn>>,
    /// `show` leaves tools that the default or `read-only` denies in `tools/list`. Default: `hide`.
    #[serde(default)]
    list_denied: ListDenied,
    /// `code` hides rule, max and remaining from the agent. Default: `full`.
    #[serde(default)]
    denial_detail: DenialDetail,
    /// Rules for resources. Default: `default` decides, and the pages of allowed MCP Apps pass.
    resources: Option<sections::ResourcesIn>,
    /// Rules for prompts. Default: `default` decides.
    prompts: Option<sections::PromptsIn>,
    /// Rules for events. Default: `default` decides.
    events: Option<sections::EventsIn>,
    /// How long the marks that this policy sets outlast their caller's last call, `1s` to `30d`. It
    /// also lengthens those that its rules with `after` name. Default: `1h`.
    #[schemars(with = "Option<String>")]
    marks_last: Option<Spanned<Any>>,
}

#[derive(Clone, Copy, Debug, Deserialize, serde::Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(in crate::policy) enum Allow {
    /// Allowed.
    Allow,
    /// Denied.
    Deny,
}

impl Allow {
    pub(super) fn unlisted(self) -> Unlisted {
        match self {
            Allow::Allow => Unlisted::Allow,
            Allow::Deny => Unlisted::Deny,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq)]
#[serde(rename_all = "snake_case")]
enum Mode {
    /// Denies.
    #[default]
    Enforce,
    /// Records and forwards.
    Shadow,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq)]
#[serde(rename_all = "snake_case")]
enum ListDenied {
    /// They are removed.
    #[default]
    Hide,
    /// They are shown.
    Show,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq)]
#[serde(rename_all = "snake_case")]
enum DenialDetail {
    /// Code, rule, max and remaining.
    #[default]
    Full,
    /// The code alone.
    Code,
}

/// One of `allow` and `deny`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct MethodsIn {
    /// Only these pass (names or globs), and what a connection cannot do without: initialize, server/discover, ping,
    /// notifications.
    allow: Option<Vec<Spanned<String>>>,
    /// All but these pass (names or globs).
    deny: Option<Vec<Spanned<String>>>,
}

/// Rules of a tool; `{}` allows it unconditionally.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Rules {
    /// Each must hold. Default: none.
    #[serde(default)]
    require: Vec<Spanned<RuleIn>>,
    /// None may hold. Default: none.
    #[serde(default)]
    deny_if: Vec<Spanned<RuleIn>>,
    /// What is counted. Default: nothing.
    #[serde(default)]
    limits: Vec<Spanned<LimitIn>>,
    /// Calls that wait for an approver; `[{}]` is all of them. Default: none.
    #[serde(default)]
    approve: Vec<Spanned<ApproveIn>>,
    /// Calls that the client's user must confirm; `[{}]` is all of them. Default: none.
    #[serde(default)]
    confirm: Vec<Spanned<ConfirmIn>>,
    /// What is masked in results or arguments. The masks of all entries that match apply. Default: nothing.
    mask: Option<Spanned<Vec<Spanned<MaskIn>>>>,
    /// The size at which a result is cut, `1KiB` to `1GiB`. The smallest of all entries that match applies. Default: none.
    #[schemars(with = "Option<String>")]
    result_max: Option<Spanned<Any>>,
    /// The marks that a call gives its caller, for rules with `after`. Default: none.
    marks: Option<NamesIn>,
    /// Arguments that the gateway fixes, by their paths: a value, or `{ claim: NAME }`. Default: none.
    set: Option<Spanned<Entries<Spanned<Any>>>>,
    /// The `deciders` of the configuration that must allow each call. Default: none.
    authorize: Option<NamesIn>,
    /// The outside scanners that read results or arguments. The scans of all entries that match
    /// apply. Default: none.
    scan: Option<Spanned<Vec<Spanned<ScanIn>>>>,
    /// Whether the audit trail keeps the arguments of each call, with secrets masked: `true`, or a
    /// list of paths. Default: `false`.
    #[schemars(with = "Option<guards::AuditArgsSchema>")]
    audit_args: Option<Spanned<Any>>,
    /// The risk by which the posture judges the tool; `low` says that it only reads. An entry with
    /// only this key changes nothing else. Default: it is guessed from the tool's definition.
    risk: Option<Spanned<Risk>>,
    /// What becomes of a call of this tool that reaches other tools in a way that their rules
    /// cannot follow, as a batch does. Default: `deny`, if a rule would escape.
    unchecked_calls: Option<Spanned<UncheckedCalls>>,
    /// The patterns whose conditions, approvals and limits do not apply to what this entry matches.
    /// Default: none.
    instead_of: Option<NamesIn>,
}

#[derive(Debug, Deserialize, JsonSchema, PartialEq)]
#[serde(rename_all = "snake_case")]
pub(super) enum UncheckedCalls {
    /// It passes, and the rules of the other tools do not apply.
    Allow,
    /// It is denied if a rule would escape.
    Deny,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RuleIn {
    /// All of them together; read from left to right up to the first that is false. Required, except under `deny_if`
    /// with `after`; an empty list under `deny_if` always denies.
    conditions: Option<Vec<Spanned<ConditionIn>>>,
    /// The rule applies only while the caller has all of these marks. Default: it applies to every caller.
    after: Option<NamesIn>,

    /// The agent's message. Default: a sentence made from the conditions.
    on_deny: Option<String>,
    /// Another name for `on_deny`.
    reason: Option<String>,
}

/// Reads a native policy; `all_first` = `all_tools` comes before `tools`.
pub(super) fn policy(document: Document, all_first: bool, diagnostics: &mut Diagnostics) -> Policy {
    check_version(&document.version, diagnostics);
    let hide = document
        .hide
        .into_iter()
        .enumerate()
        .map(|(i, name)| hidden(name, i, diagnostics))
        .collect();
    let (all, guards) = document
        .all_tools
        .map(|read| rules(read, "/all_tools", diagnostics))
        .unwrap_or_default();
    let mut risks = Vec::new();
    let mut unchecked = Vec::new();
    let tools = document.tools.0.into_iter().map(|(name, mut rules)| {
        let pointer = below("/tools", &name.value);
        names::check(&name, name.at, &pointer, diagnostics);
        if rules
            .unchecked_calls
            .take()
            .is_some_and(|calls| calls.value == UncheckedCalls::Allow)
        {
            unchecked.push(name.value.clone());
        }
        risks.extend(rules.risk.take().map(|risk| DeclaredRisk {
            place: SourceLocation::new(name.at, pointer.as_str()),
            name: name.value.clone(),
            risk: risk.value,
        }));
        entry(
            name.value,
            rules,
            SourceLocation::new(name.at, pointer),
            diagnostics,
        )
    });
    let mut policy = Policy {
        hide,
        all,
        all_first,
        tools: tools.collect(),
        risks,
        unchecked,
        shadow: document.mode == Mode::Shadow,
        list_denied: document.list_denied == ListDenied::Show,
        terse: document.denial_detail == DenialDetail::Code,
        methods: document
            .methods
            .map_or(ir::Methods::All, |read| methods(read, diagnostics)),
        guards,
        marks_last_ms: document
            .marks_last
            .and_then(|last| marks_last_ms(&last, diagnostics)),
        ..Policy::new(Dialect::Native, document.default.unlisted())
    };
    if let Some(posture) = document.posture {
        policy.posture = posture.value;
        policy.posture_at = posture.at;
    }
    policy.resources = document
        .resources
        .map(|read| sections::resources(read, &policy, diagnostics))
        .or_else(|| sections::inherited(TargetKind::Resource, &policy));
    policy.prompts = document
        .prompts
        .map(|read| sections::prompts(read, &policy, diagnostics))
        .or_else(|| sections::inherited(TargetKind::Prompt, &policy));
    policy.events = document
        .events
        .map(|read| sections::events(read, &policy, diagnostics));
    policy
}

/// Lets `default` decide about events, in a policy of any format that has no section for them.
pub(super) fn inherit_events(policy: &mut Policy) {
    if policy.events.is_none() {
        policy.events = sections::inherited(TargetKind::Event, policy);
    }
}

fn marks_last_ms(written: &Spanned<Any>, diagnostics: &mut Diagnostics) -> Option<u64> {
    if let Any::String(text) = &written.value
        && let Ok(Window::Duration(ms @ ..=LAST_MS_MAX)) = limit::window(text)
    {
        return Some(ms);
    }
    diagnostics.error(
        written.at,
        "/marks_last",
        "marks last from a second to 30 days: write a number with one unit, such as 30m, 8h or 7d",
    );
    None
}

fn entry(
    name: String,
    mut read: Rules,
    place: SourceLocation,
    diagnostics: &mut Diagnostics,
) -> Tool {
    let instead_of = exceptions::names(read.instead_of.take());
    let (steps, guards) = rules(read, &place.pointer, diagnostics);
    Tool {
        place,
        name,
        steps,
        guards,
        instead_of,
    }
}

fn rules(mut read: Rules, pointer: &str, diagnostics: &mut Diagnostics) -> (Vec<Step>, Guards) {
    exceptions::forbid(read.instead_of.as_ref(), pointer, diagnostics);
    if let Some(calls) = &read.unchecked_calls {
        let message =
            "only an entry under `tools` has `unchecked_calls`; its name may be a pattern";
        diagnostics.error(calls.at, below(pointer, "unchecked_calls"), message);
    }
    if let Some(risk) = &read.risk {
        let message = "only an entry under `tools` has a `risk`; its name may be a pattern";
        diagnostics.error(risk.at, below(pointer, "risk"), message);
    }
    let guards = GuardsIn {
        audit_args: read.audit_args.take(),
        mask: read.mask.take(),
        result_max: read.result_max.take(),
        marks: read.marks.take(),
        set: read.set.take(),
        authorize: read.authorize.take(),
        scan: read.scan.take(),
    };
    (
        steps(read, pointer, diagnostics),
        guards::guards(guards, pointer, diagnostics),
    )
}

pub(super) fn hidden(name: Spanned<String>, index: usize, diagnostics: &mut Diagnostics) -> Hidden {
    let pointer = below("/hide", index);
    names::check(&name, name.at, &pointer, diagnostics);
    Hidden {
        place: SourceLocation::new(name.at, pointer),
        name: name.value,
    }
}

fn methods(read: Spanned<MethodsIn>, diagnostics: &mut Diagnostics) -> ir::Methods {
    let mut names = |list: Vec<Spanned<String>>, key: &str| {
        let pointer = below("/methods", key);
        let place = SourceLocation::new(read.at, pointer.as_str());
        let known = |name: &str| crate::names::Glob::is_glob(name) || knows_method(name);
        for (i, name) in list.iter().enumerate() {
            if name.value == "tools/call" {
                diagnostics.error(
                    name.at,
                    below(&pointer, i),
                    "tools/call is controlled by `tools`, `default` and `hide`",
                );
            } else if let Some(why) = names::fault(name) {
                diagnostics.error(name.at, below(&pointer, i), why);
            } else if !known(name) {
                diagnostics.warning(
                    name.at,
                    below(&pointer, i),
                    format!("MCP knows no method `{}`", name.value),
                );
            }
        }
        (place, list.into_iter().map(|name| name.value).collect())
    };
    match (read.value.allow, read.value.deny) {
        (Some(list), None) => {
            let (place, names) = names(list, "allow");
            ir::Methods::Allow { place, names }
        }
        (None, Some(list)) => {
            let (place, names) = names(list, "deny");
            ir::Methods::Deny { place, names }
        }
        _ => {
            diagnostics.error(
                read.at,
                "/methods",
                "`methods` has either `allow` or `deny`",
            );
            ir::Methods::All
        }
    }
}

fn knows_method(name: &str) -> bool {
    use crate::mcp::{LEGACY, MODERN, knows_method};
    MODERN
        .iter()
        .chain(LEGACY)
        .any(|version| knows_method(version, name))
}

fn steps(rules: Rules, pointer: &str, diagnostics: &mut Diagnostics) -> Vec<Step> {
    let mut steps = Vec::new();
    for (key, list) in [("deny_if", rules.deny_if), ("require", rules.require)] {
        let pointer = below(pointer, key);
        for (i, rule) in list.into_iter().enumerate() {
            steps.extend(self::rule(
                rule,
                key == "deny_if",
                below(&pointer, i),
                diagnostics,
            ));
        }
    }
    steps.extend(approval::steps(
        rules.approve,
        rules.confirm,
        pointer,
        diagnostics,
    ));
    let pointer = below(pointer, "limits");
    let names: Vec<Option<String>> = rules
        .limits
        .iter()
        .map(|l| l.counter.as_ref().map(|c| c.value.clone()))
        .collect();
    for (i, limit) in rules.limits.into_iter().enumerate() {
        let rule = match names.get(i).cloned().flatten() {
            // The id contains the counter's name if no other limit of the tool has it.
            Some(name)
                if is_id(&name)
                    && names
                        .iter()
                        .flatten()
                        .filter(|other| **other == name)
                        .count()
                        == 1 =>
            {
                below(&pointer, name)
            }
            _ => below(&pointer, i),
        };
        let place = SourceLocation::new(limit.at, below(&pointer, i));
        let message = message_or(&limit.on_deny, &limit.reason);
        if let Some(limit) = limits::limit(limit.value, &place, diagnostics) {
            steps.push(Step {
                place,
                rule,
                name: None,
                message,
                what: Check::Limit(limit),
                after: Vec::new(),
            });
        }
    }
    super::limit::keep_apart(&mut steps, diagnostics);
    steps
}

/// Whether a counter's name cannot be confused with an index.
fn is_id(name: &str) -> bool {
    !name.bytes().all(|b| b.is_ascii_digit())
}

fn rule(
    read: Spanned<RuleIn>,
    deny_if: bool,
    pointer: String,
    diagnostics: &mut Diagnostics,
) -> Option<Step> {
    let base = below(&pointer, "conditions");
    if read.conditions.is_none() && !(deny_if && read.after.is_some()) {
        diagnostics.error(read.at, pointer, "`conditions` is missing");
        return None;
    }
    let conditions: Vec<_> = (read.conditions.iter().flatten().enumerate())
        .map(|(i, c)| condition::condition(c, below(&base, i), false, diagnostics))
        .collect();
    let conditions: Vec<_> = conditions.into_iter().collect::<Option<_>>()?;
    Some(Step {
        message: message_or(&read.on_deny, &read.reason),
        after: guards::names(
            read.value.after,
            MARKS_MAX,
            &below(&pointer, "after"),
            diagnostics,
        ),
        rule: pointer.clone(),
        place: SourceLocation::new(read.at, pointer),
        name: None,
        what: if deny_if {
            Check::DenyIf(conditions)
        } else {
            Check::Require(conditions)
        },
    })
}
