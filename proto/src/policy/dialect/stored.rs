//! A policy that a cluster stored while its faults went unnoticed. Its author is not there to mend it, and refusing it
//! would stop every agent that uses it: it stays in force, and denies whatever a faulty rule may cover.

use super::{
    is_unreadable, names,
    slips::{self, MeantName},
};
use crate::{
    doc::{Problem, ProblemKind, pointer_token},
    policy::{
        baseline,
        ir::{
            Check, Dialect, Guards, Hidden, Methods, Policy, SourceLocation, Step, TargetKind,
            Tool, Unlisted,
        },
        uri, validate,
    },
};
use std::collections::{HashMap, HashSet};

const REASON: &str = "A rule of the policy for this tool has an error, so every call is denied";

/// The policy with each faulty part replaced by a denial; `None` if an error is not confined to a part.
/// `base` is the pointer to its tools.
pub(super) fn denying(mut policy: Policy, base: &str, problems: &[Problem]) -> Option<Policy> {
    let tools = policy.tools.iter().enumerate();
    let tools: HashMap<String, usize> = tools.map(|(i, t)| (t.place.pointer.clone(), i)).collect();
    let mut every_tool = base.to_owned();
    pointer_token(&mut every_tool, "*");
    let mut errors: Vec<&Problem> = problems.iter().collect();
    errors.retain(|problem| is_unreadable(problem));
    errors.dedup_by_key(|problem| &problem.pointer);
    // The denial names the first fault of its tool. `None` stands for the rules of all tools.
    let mut denied = HashSet::new();
    for problem in errors {
        let place = SourceLocation::new(problem.at, problem.pointer.as_str());
        let tokens: Vec<&str> = problem.pointer.split('/').collect();
        let depth = base.matches('/').count() + 2;
        let tool = tokens.get(..depth).map(|tokens| tokens.join("/"));
        let index = tool.as_ref().and_then(|pointer| tools.get(pointer));
        // Guards reach beyond their own entry, so no denial of one tool makes up for a faulty one.
        if tokens
            .iter()
            .skip(2)
            .take(2)
            .any(|key| Guards::KEYS.contains(key))
            && policy.dialect == Dialect::Native
            && tokens.len() > 2 + usize::from(tokens[1] == "tools")
        {
            return None;
        }
        let faulty_name = match (index.and_then(|i| policy.tools.get_mut(*i)), &*tokens) {
            (Some(tool), _) => {
                if denied.insert(index) {
                    deny(&mut tool.steps, &place);
                }
                (tokens.len() == depth).then(|| tool.name.clone())
            }
            (None, ["", "hide", index]) => {
                Some(policy.hide.get(index.parse::<usize>().ok()?)?.name.clone())
            }
            (None, ["", "methods", _, index]) => {
                if let Methods::Deny { names, .. } = &mut policy.methods {
                    let meant = names::candidates(names.get(index.parse::<usize>().ok()?)?);
                    names.extend(meant);
                }
                None
            }
            (None, ["", first, ..])
                if *first == "all_tools" || tool.as_ref() == Some(&every_tool) =>
            {
                if denied.insert(None) {
                    deny(&mut policy.all, &place);
                }
                None
            }
            (None, _) => return None,
        };
        let meant = faulty_name.iter().flat_map(|name| names::candidates(name));
        policy.hide.extend(meant.map(|name| Hidden {
            place: place.clone(),
            name,
        }));
    }
    deny_entries_with_slips(&mut policy, &every_tool, problems);
    deny_meant_names(&mut policy);
    keep_default(&mut policy);
    validate::problems(&policy).is_empty().then_some(policy)
}

/// Denies every call of each entry that has a slip among its rules. `every_tool` is the pointer to
/// the entry `"*"`.
fn deny_entries_with_slips(policy: &mut Policy, every_tool: &str, problems: &[Problem]) {
    // The first slip below each pointer.
    let mut slips = HashMap::new();
    for slip in problems
        .iter()
        .filter(|problem| problem.kind == ProblemKind::Slip)
    {
        for (end, _) in slip.pointer.match_indices('/') {
            slips.entry(&slip.pointer[..end]).or_insert(slip);
        }
    }
    let deny_below = |pointer: &str, steps: &mut Vec<Step>| {
        if let Some(slip) = slips.get(pointer) {
            deny(steps, &SourceLocation::new(slip.at, &*slip.pointer));
        }
    };
    let for_all = match policy.dialect {
        Dialect::Native => "/all_tools",
        Dialect::Intercept | Dialect::Catalogue => every_tool,
    };
    deny_below(for_all, &mut policy.all);
    let sections = [
        &mut policy.resources,
        &mut policy.prompts,
        &mut policy.events,
    ];
    let items = sections
        .into_iter()
        .flatten()
        .flat_map(|section| &mut section.tools);
    for entry in policy.tools.iter_mut().chain(items) {
        deny_below(&entry.place.pointer, &mut entry.steps);
    }
}

/// Denies what each name that matches nothing stands for.
fn deny_meant_names(policy: &mut Policy) {
    let meant = |part: &Policy| -> Vec<_> {
        let names = slips::misread_names(part);
        names
            .map(|(_, place, meant)| (place.clone(), meant))
            .collect()
    };
    for (place, meant) in meant(policy) {
        match meant {
            MeantName::Pattern(name) => policy.hide.push(Hidden { place, name }),
            MeantName::Resource(pattern) => {
                let open = Policy {
                    kind: TargetKind::Resource,
                    shadow: policy.shadow,
                    terse: policy.terse,
                    ..Policy::new(policy.dialect, Unlisted::Allow)
                };
                let name = uri::decoded(&pattern).unwrap_or("*".into()).into_owned();
                deny_name(policy.resources.get_or_insert(open.into()), name, place);
            }
        }
    }
    for section in policy.prompts.iter_mut().chain(&mut policy.events) {
        for (place, MeantName::Pattern(name) | MeantName::Resource(name)) in meant(section) {
            deny_name(section, name, place);
        }
    }
}

fn deny_name(section: &mut Policy, name: String, place: SourceLocation) {
    if let Some(entry) = section.tools.iter_mut().find(|entry| entry.name == name) {
        return deny(&mut entry.steps, &place);
    }
    let mut steps = Vec::new();
    deny(&mut steps, &place);
    section.tools.push(Tool {
        place,
        name,
        steps,
        guards: Guards::default(),
        instead_of: Vec::new(),
    });
}

/// Moves the rules of an entry that would allow every tool to `all_tools`. Its limits keep their
/// counters, because those of `all_tools` are named `*` too.
fn keep_default(policy: &mut Policy) {
    let entries = std::mem::take(&mut policy.tools).into_iter();
    let (moved, kept): (Vec<_>, _) = entries.partition(|entry| slips::lifts_default(policy, entry));
    policy.tools = kept;
    for entry in moved {
        for other in &mut policy.tools {
            other.instead_of.retain(|name| *name != entry.name);
        }
        policy.all.extend(entry.steps);
        let guards = &mut policy.guards;
        baseline::add(guards, &entry.guards);
        guards.set.extend(entry.guards.set);
        for (names, more) in [
            (&mut guards.marks, entry.guards.marks),
            (&mut guards.deciders, entry.guards.deciders),
        ] {
            names.extend(more);
            names.sort_unstable();
            names.dedup();
        }
    }
}

/// The limits stay, because rules of other tools may read their counters.
fn deny(steps: &mut Vec<Step>, place: &SourceLocation) {
    steps.retain(|step| step.what.limit().is_some());
    let step = Step {
        place: place.clone(),
        rule: place.pointer.clone(),
        name: None,
        message: Some(REASON.to_owned()),
        what: Check::Deny,
        after: Vec::new(),
    };
    steps.insert(0, step);
}
