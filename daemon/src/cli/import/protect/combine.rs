//! Makes one policy of several, which lets pass only what each of them does.
//!
//! In a policy only the best match of a name decides. So each name or pattern of the result gets the
//! rules of every entry that could decide one of its calls. That is exact for names, and stricter
//! than needed where patterns overlap in part.

use proto::{
    marks,
    policy::{
        Glob, Posture, Rating,
        ir::{
            AuditedArguments, Check, DeclaredRisk, Dialect, Guards, Methods, Policy,
            SourceLocation, Step, Subject, Tool, Unlisted,
        },
    },
};
use std::cmp::Reverse;

/// `first` keeps the names of its counters. `baseline` is the posture that will apply as well.
pub(super) fn strictest(first: &Policy, others: &[Policy], baseline: Posture) -> Policy {
    let meaning = |policy: &Policy| serde_json::to_vec(policy).ok();
    let mut all = vec![first];
    for other in others {
        if all.iter().all(|own| meaning(own) != meaning(other)) {
            all.push(other);
        }
    }
    // Shadow mode holds for a whole policy, and one in that mode restricts nothing.
    if all.iter().any(|own| !own.shadow) {
        all.retain(|own| !own.shadow);
    }
    combined(&all, baseline).unwrap_or_else(|| first.clone())
}

pub(super) fn remove_fixed_arguments(policy: &mut Policy) {
    policy.guards.set.clear();
    for tool in &mut policy.tools {
        tool.guards.set.clear();
    }
    if let Some(prompts) = &mut policy.prompts {
        remove_fixed_arguments(prompts);
    }
}

/// A rule that denies every call.
pub(super) fn denial(message: &str) -> Step {
    Step {
        place: SourceLocation::default(),
        rule: "(several policies)".to_owned(),
        name: None,
        message: Some(message.to_owned()),
        what: Check::Deny,
        after: Vec::new(),
    }
}

fn combined(all: &[&Policy], baseline: Posture) -> Option<Policy> {
    let mut whole = Policy::clone(all.first()?);
    if all.len() == 1 {
        return Some(whole);
    }
    for (number, other) in all.iter().enumerate().skip(1) {
        if other.unlisted == Unlisted::Deny {
            whole.unlisted = Unlisted::Deny;
        }
        whole.hide.extend_from_slice(&other.hide);
        whole
            .all
            .extend(other.all.iter().map(|step| numbered(step, number)));
        add_guards(&mut whole.guards, &other.guards);
        whole.methods = common_methods(&whole.methods, &other.methods);
        whole.list_denied &= other.list_denied;
        whole.terse |= other.terse;
        whole.posture = whole.posture.max(other.posture);
    }
    if all.iter().any(|own| own.marks_last_ms.is_some()) {
        let spans = all
            .iter()
            .map(|own| own.marks_last_ms.unwrap_or(marks::LAST_MS));
        whole.marks_last_ms = spans.max();
    }
    let with_rules = all.iter().filter(|own| own.steps().next().is_some());
    whole.dialect = with_rules
        .map(|own| own.dialect)
        .reduce(|one, other| if one == other { one } else { Dialect::Native })
        .unwrap_or(whole.dialect);
    whole.tools = tools(all);
    whole.risks = risks(all, whole.posture.max(baseline));
    let resources = Vec::from_iter(all.iter().filter_map(|own| own.resources.as_deref()));
    whole.resources = combined(&resources, baseline).map(Box::new);
    let prompts = Vec::from_iter(all.iter().filter_map(|own| own.prompts.as_deref()));
    whole.prompts = combined(&prompts, baseline).map(Box::new);
    Some(whole)
}

fn tools(all: &[&Policy]) -> Vec<Tool> {
    let mut whole = Vec::<Tool>::new();
    for tool in all.iter().flat_map(|own| &own.tools) {
        match whole.iter_mut().find(|own| own.name == tool.name) {
            Some(own) => add_guards(&mut own.guards, &tool.guards),
            None => whole.push(Tool {
                steps: Vec::new(),
                ..tool.clone()
            }),
        }
    }
    for (number, policy) in all.iter().enumerate() {
        let names = Vec::from_iter(policy.tools.iter().map(|own| &*own.name));
        let found = Vec::from_iter(whole.iter().map(|tool| deciding(&names, &tool.name)));
        let mut copies = vec![0; names.len()];
        for &at in found.iter().flat_map(|own| &own.entries) {
            copies[at] += 1;
        }
        for (tool, found) in whole.iter_mut().zip(found) {
            if !found.is_covered && policy.unlisted == Unlisted::Deny {
                tool.steps.push(denial(
                    "One of this server's policies denies this by default",
                ));
            }
            for at in found.entries {
                for step in &policy.tools[at].steps {
                    let step = share(numbered(step, number), names[at], &tool.name, copies[at]);
                    tool.steps.push(step);
                }
            }
        }
    }
    whole
}

/// Each entry counts for itself, so the entries that a pattern's limit is copied to divide it.
fn share(mut step: Step, from: &str, to: &str, copies: u64) -> Step {
    if let Check::Limit(limit) = &mut step.what {
        let rest = |max: u64| if from == to { max % copies } else { 0 };
        limit.max = limit.max.map(|max| max / copies + rest(max));
        if from != to {
            if limit.max.is_none_or(|max| max == 0) {
                return denial("This server's policies cannot count this call together");
            }
            limit.counter = format!("{} of {from}", limit.counter);
        }
    }
    step
}

/// The step with counters that no other policy has.
fn numbered(step: &Step, number: usize) -> Step {
    let mut step = step.clone();
    if number == 0 {
        return step;
    }
    let suffix = format!(" (policy {})", number + 1);
    let conditions = match &mut step.what {
        Check::Require(conditions) | Check::DenyIf(conditions) => &mut conditions[..],
        Check::Approve(approval) => &mut approval.conditions[..],
        Check::Limit(limit) => {
            limit.counter += &suffix;
            &mut []
        }
        Check::Deny => &mut [],
    };
    for condition in conditions {
        if let Subject::Counter { counter, .. } = &mut condition.subject {
            *counter += &suffix;
        }
    }
    step
}

/// A low risk in one policy must not free a tool from the posture of another.
fn risks(all: &[&Policy], posture: Posture) -> Vec<DeclaredRisk> {
    let highest = |declared: &DeclaredRisk| {
        let mut highest = declared.clone();
        let mut needs_guess = false;
        for policy in all {
            let names = Vec::from_iter(policy.risks.iter().map(|own| &*own.name));
            let found = deciding(&names, &declared.name);
            needs_guess |= !found.is_covered && !policy.posture.is_open();
            for at in found.entries {
                highest.risk = highest.risk.max(policy.risks[at].risk);
            }
        }
        (!needs_guess || posture.restricts(Rating::declared(highest.risk))).then_some(highest)
    };
    all.iter()
        .flat_map(|own| &own.risks)
        .filter_map(highest)
        .collect()
}

/// The entries of one policy that may decide the calls whose best match in the result is some name.
struct DecidingEntries {
    entries: Vec<usize>,
    /// Each of those calls matches one of them.
    is_covered: bool,
}

fn deciding(names: &[&str], name: &str) -> DecidingEntries {
    // An exact name beats a pattern, and a longer pattern beats a shorter one.
    let rank = |name: &str| (!Glob::is_glob(name), name.chars().count());
    let may_decide = |&at: &usize| rank(names[at]) <= rank(name) && overlap(names[at], name);
    let mut entries = Vec::from_iter((0..names.len()).filter(may_decide));
    entries.sort_by_key(|&at| Reverse(rank(names[at])));
    let last = entries.iter().position(|&at| covers(names[at], name));
    entries.truncate(last.map_or(usize::MAX, |last| last + 1));
    DecidingEntries {
        entries,
        is_covered: last.is_some(),
    }
}

fn covers(pattern: &str, name: &str) -> bool {
    Glob::new(pattern).matches(name)
}

/// Whether some name matches both.
fn overlap(one: &str, other: &str) -> bool {
    fn ends(pattern: &str) -> Option<(&str, &str)> {
        Some((pattern.split_once('*')?.0, pattern.rsplit_once('*')?.1))
    }
    match (ends(one), ends(other)) {
        (Some((start, end)), Some((other_start, other_end))) => {
            (start.starts_with(other_start) || other_start.starts_with(start))
                && (end.ends_with(other_end) || other_end.ends_with(end))
        }
        (None, None) => one == other,
        _ => covers(one, other) || covers(other, one),
    }
}

fn common_methods(one: &Methods, other: &Methods) -> Methods {
    match (one, other) {
        (Methods::All, only) | (only, Methods::All) => only.clone(),
        (Methods::Deny { place, names }, Methods::Deny { names: more, .. }) => Methods::Deny {
            place: place.clone(),
            names: [&names[..], more].concat(),
        },
        (Methods::Allow { place, names }, Methods::Allow { names: more, .. }) => {
            let is_in = |list: &[String], name: &str| list.iter().any(|own| covers(own, name));
            let mut both = [&names[..], more].concat();
            both.retain(|name| is_in(names, name) && is_in(more, name));
            Methods::Allow {
                place: place.clone(),
                names: both,
            }
        }
        (Methods::Allow { place, names }, Methods::Deny { names: denied, .. })
        | (Methods::Deny { names: denied, .. }, Methods::Allow { place, names }) => {
            let mut names = names.clone();
            names.retain(|name| !denied.iter().any(|own| overlap(own, name)));
            Methods::Allow {
                place: place.clone(),
                names,
            }
        }
    }
}

fn add_guards(guards: &mut Guards, more: &Guards) {
    let Guards {
        masks,
        result_max,
        marks,
        set,
        deciders,
        audit_args,
    } = more.clone();
    guards.masks.extend(masks);
    guards.set.extend(set);
    for (own, more) in [(&mut guards.marks, marks), (&mut guards.deciders, deciders)] {
        own.extend(more);
        own.sort();
        own.dedup();
    }
    let sizes = guards.result_max.take().into_iter().chain(result_max);
    guards.result_max = sizes.min_by_key(|max| max.bytes);
    guards.audit_args = match (guards.audit_args.take(), audit_args) {
        (Some(AuditedArguments::Only(own)), Some(AuditedArguments::Only(more))) => {
            Some(AuditedArguments::Only([own, more].concat()))
        }
        (Some(_), Some(_)) => Some(AuditedArguments::All),
        (own, more) => own.or(more),
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::policy::{Loaded, Target, TargetKind, load};
    use proto::trial::{Trial, trial_at_server};

    const OF_NAMES: [&str; 8] = [
        "default: allow",
        "default: allow\nhide: [read_note]",
        "default: deny\ntools: { read_note: {}, write_note: {} }",
        "default: deny\ntools: { 'read_*': {}, delete_note: { approve: [{}] } }",
        "default: allow\ntools: { 'read_*': { approve: [{}] }, read_key: {} }",
        "default: allow\nposture: ask",
        "default: allow\ntools: { delete_note: { risk: low } }",
        "default: deny\nmode: shadow",
    ];
    const OF_OVERLAPPING_PATTERNS: [&str; 2] = [
        "default: allow\ntools: { '*_key': { approve: [{}] } }",
        "default: deny\ntools: { '*_note': {} }",
    ];

    fn loaded(rules: &str) -> Loaded {
        load(&format!("version: \"1\"\n{rules}\n")).unwrap()
    }

    fn both(one: &str, other: &str) -> Loaded {
        let mut both = loaded(one);
        both.policy = strictest(&both.policy, &[loaded(other).policy], Posture::Open);
        both
    }

    /// 0 passes, 1 depends on the tool's definition, 2 asks and 3 is denied.
    fn strictness(policy: &Loaded, name: &str) -> u8 {
        let trial = Trial {
            target: Target {
                kind: TargetKind::Tool,
                name,
            },
            arguments: "{}",
            marks: &[],
            claims: None,
            reply: None,
            unix_ms: 0,
        };
        let report = trial_at_server(None, None, policy, &trial).unwrap();
        match report.code {
            _ if report.admitted || policy.policy.shadow => 0,
            "undetermined" => 1,
            "approval" => 2,
            _ => 3,
        }
    }

    #[test]
    fn a_call_gets_the_stricter_verdict_of_two_policies() {
        let all = || OF_NAMES.iter().chain(&OF_OVERLAPPING_PATTERNS);
        for (one, other) in all().flat_map(|one| all().map(move |other| (one, other))) {
            for tool in [
                "read_note",
                "read_key",
                "read_x",
                "write_note",
                "delete_note",
                "x_key",
            ] {
                let alone = strictness(&loaded(one), tool).max(strictness(&loaded(other), tool));
                let together = strictness(&both(one, other), tool);
                let is_exact = OF_NAMES.contains(one) && OF_NAMES.contains(other);
                assert!(
                    together == alone || together > alone && !is_exact,
                    "{tool}: {together}, not {alone}\n{one}\n{other}"
                );
            }
        }
    }

    #[test]
    fn a_patterns_limit_does_not_grow_when_another_policy_names_one_of_its_tools() {
        let limited = |name: &str, max: u32| {
            let limit = format!("{{ counter: calls, max: {max}, window: day }}");
            format!("default: allow\ntools: {{ '{name}': {{ limits: [{limit}] }} }}")
        };
        let both = both(&limited("write_*", 10), &limited("write_note", 3));
        let site = crate::cli::wrap::site("p").unwrap();
        let limits = proto::policy::compile(&both.policy, site).unwrap().limits;
        assert_eq!(Vec::from_iter(limits.iter().map(|own| own.max)), [5, 5, 3]);
    }
}
