//! Warnings, notes and void rules of the parts of a policy that could be read.

use super::{Diagnostics, Dialect, below};
use crate::{
    doc::suggest,
    names::{Glob, Names, PAIRS_MAX},
    policy::{
        ir::{Check, Policy, Step, Subject, TargetKind, Test, Unlisted},
        path::{Path, Segment},
    },
};
use proto_ledger::limit::{Kind, Scope};
use std::collections::{HashMap, HashSet};

pub(super) fn add(policy: &Policy, diagnostics: &mut Diagnostics) {
    missing_paths(policy, diagnostics);
    patterns_of_directories(policy, diagnostics);
    empty_requirements(policy, diagnostics);
    keys_alone(policy, diagnostics);
    hidden_tools(policy, diagnostics);
    globs(policy, diagnostics);
    guards_alone(policy, diagnostics);
    risks_alone(policy, diagnostics);
    uris_among_tools(policy, diagnostics);
    unset_marks(policy, diagnostics);
    if policy.dialect == Dialect::Native {
        namesakes(policy, diagnostics);
    }
    super::idle_rules::add(policy, diagnostics);
    super::overruled_entries::add(policy, diagnostics);
    if policy.dialect == Dialect::Intercept {
        approximate_reads(policy, diagnostics);
        loose_equality(policy, diagnostics);
        shared_counters(policy, diagnostics);
    }
}

/// The steps for every tool, then those of each tool.
fn groups(policy: &Policy) -> impl Iterator<Item = &[Step]> {
    let tools = policy.tools.iter().map(|tool| tool.steps.as_slice());
    [policy.all.as_slice()].into_iter().chain(tools)
}

/// A rule that stops certain values does not fire when the argument is absent and has no default.
fn missing_paths(policy: &Policy, diagnostics: &mut Diagnostics) {
    let everywhere = demanded_paths(&policy.all);
    for steps in groups(policy) {
        let own = demanded_paths(steps);
        let held = held_without(steps);
        let firing = steps.iter().filter_map(|step| match &step.what {
            Check::DenyIf(conditions) => Some(("denied", conditions)),
            Check::Approve(approval) => Some(("held", &approval.conditions)),
            Check::Deny | Check::Require(_) | Check::Limit(_) => None,
        });
        let requirement = match policy.dialect {
            Dialect::Native => "`require`",
            Dialect::Intercept | Dialect::Catalogue => "a rule",
        };
        for (verb, condition) in firing.flat_map(|(verb, all)| all.iter().map(move |c| (verb, c))) {
            let Subject::Args(path) = &condition.subject else {
                continue;
            };
            let demanded = own.contains(path.as_str()) || everywhere.contains(path.as_str());
            let is_held_anyway = verb == "held" && held.contains(path.as_str());
            if !matches!(condition.test, Test::Exists(_))
                && !condition.test.is_met_by_unknown_value()
                && !demanded
                && !is_held_anyway
                && policy.kind != TargetKind::Resource
            {
                diagnostics.warning(
                    condition.place.at,
                    condition.place.pointer.as_str(),
                    format!(
                        "a call without {path} is not {verb} by this, unless the default in its schema is: add {requirement} with {{\"path\": {}, \"op\": \"exists\", \
                         \"value\": true}} if it must be there",
                        serde_json::Value::from(path.as_str())
                    ),
                );
            }
        }
    }
}

/// The paths without which these steps hold a call.
fn held_without(steps: &[Step]) -> HashSet<&str> {
    let always = steps.iter().filter(|step| step.after.is_empty());
    let paths = always.filter_map(|step| match &step.what.approval()?.conditions[..] {
        [only] if matches!(only.test, Test::Exists(false)) => argument(&only.subject),
        _ => None,
    });
    paths.map(Path::as_str).collect()
}

/// The paths without which these steps deny a call.
fn demanded_paths(steps: &[Step]) -> HashSet<&str> {
    let demanding = steps
        .iter()
        .filter(|step| step.after.is_empty())
        .flat_map(|step| {
            let list = step.what.conditions();
            list.iter().filter(|condition| {
                let is_absent = matches!(condition.test, Test::Exists(false));
                match step.what {
                    Check::Require(_) => !is_absent,
                    Check::DenyIf(_) => is_absent && list.len() == 1,
                    Check::Deny | Check::Limit(_) | Check::Approve(_) => false,
                }
            })
        });
    let paths = demanding.filter_map(|condition| argument(&condition.subject));
    paths.map(Path::as_str).collect()
}

/// `docs/../secret` matches `^docs/`.
fn patterns_of_directories(policy: &Policy, diagnostics: &mut Diagnostics) {
    for steps in groups(policy) {
        let conditions = || steps.iter().flat_map(|step| step.what.conditions());
        let resolved: HashSet<_> = conditions()
            .filter(|c| matches!(c.test, Test::Within(_)))
            .filter_map(|c| argument(&c.subject).map(Path::as_str))
            .collect();
        for condition in conditions() {
            let (Some(path), Test::Regex(pattern)) =
                (argument(&condition.subject), &condition.test)
            else {
                continue;
            };
            if is_of_a_file(path)
                && (pattern.as_str().contains('/') || pattern.as_str().contains(r"\\"))
                && !resolved.contains(path.as_str())
            {
                diagnostics.note(
                    condition.place.at,
                    condition.place.pointer.as_str(),
                    "if this is a path, `..` in it gets past a pattern for its directory: `op: within` resolves it",
                );
            }
        }
    }
}

fn argument(subject: &Subject) -> Option<&Path> {
    match subject {
        Subject::Args(path) => Some(path),
        Subject::Counter { .. } => None,
    }
}

/// Whether the argument's name says that it names a file or a directory.
fn is_of_a_file(path: &Path) -> bool {
    let mut segments = path.segments().iter().rev();
    let key = segments.find_map(|segment| match segment {
        Segment::Key(key) => Some(key.to_ascii_lowercase()),
        Segment::Each => None,
    });
    let words = ["path", "file", "dir", "folder"];
    key.is_some_and(|key| words.iter().any(|word| key.contains(word)))
}

fn empty_requirements(policy: &Policy, diagnostics: &mut Diagnostics) {
    for (_, step) in policy.steps() {
        if matches!(&step.what, Check::Require(list) if list.is_empty()) {
            diagnostics.void(
                step.place.at,
                step.place.pointer.as_str(),
                "without conditions this requires nothing: add a condition, remove the rule, or \
                 move it to `deny_if` to deny every call",
            );
        }
    }
}

/// A limit with `key` bounds each value, not their sum.
fn keys_alone(policy: &Policy, diagnostics: &mut Diagnostics) {
    let has_sum = |steps: &[Step]| {
        let mut limits = steps.iter().filter_map(|step| step.what.limit());
        limits.any(|limit| limit.key.is_none())
    };
    if has_sum(&policy.all) {
        return;
    }
    for step in groups(policy).filter(|steps| !has_sum(steps)).flatten() {
        if let Some(limit) = step.what.limit().filter(|own| !own.counts_equal_calls()) {
            diagnostics.warning(
                step.place.at,
                step.place.pointer.as_str(),
                format!(
                    "each value of `key` has `max` of its own, up to {} values: add a limit without `key` for all of them together",
                    limit.keys_max
                ),
            );
        }
    }
}

fn hidden_tools(policy: &Policy, diagnostics: &mut Diagnostics) {
    let names = || policy.tools.iter().map(|tool| tool.name.as_str());
    let listed: HashSet<&str> = names().collect();
    let mut globs = 0..PAIRS_MAX / listed.len().max(1);
    for hidden in &policy.hide {
        let tool = match Glob::is_glob(&hidden.name) {
            true if globs.next().is_none() => None,
            true => {
                let glob = Glob::new(&hidden.name);
                names().find(|name| glob.matches(name))
            }
            false => listed.get(hidden.name.as_str()).copied(),
        };
        if let Some(tool) = tool {
            let message = format!("hides `{tool}`, whose rules under `tools` are never reached");
            diagnostics.note(hidden.place.at, hidden.place.pointer.as_str(), message);
        }
    }
}

fn globs(policy: &Policy, diagnostics: &mut Diagnostics) {
    for tool in policy.tools.iter().filter(|tool| Glob::is_glob(&tool.name)) {
        let place = &tool.place;
        if policy.dialect != Dialect::Native {
            diagnostics.note(
                place.at,
                place.pointer.as_str(),
                "read as a glob; other programs read it literally",
            );
        } else if tool.name.chars().all(|c| c == '*') && policy.unlisted == Unlisted::Deny {
            diagnostics.warning(
                place.at,
                place.pointer.as_str(),
                format!(
                    "lists every {}: `default: deny` denies none",
                    policy.kind.noun()
                ),
            );
        }
    }
}

/// Whoever adds a mask for a pattern seldom means to allow all that it matches.
fn guards_alone(policy: &Policy, diagnostics: &mut Diagnostics) {
    let alone = policy.tools.iter().filter(|entry| {
        entry.steps.is_empty() && !entry.guards.is_empty() && entry.guards.deciders.is_empty()
    });
    // A list of allowed tools has many such entries, and one note says enough about those with a whole name.
    let mut is_noted = false;
    let alone =
        alone.filter(|entry| Glob::is_glob(&entry.name) || !std::mem::replace(&mut is_noted, true));
    for entry in alone.filter(|_| policy.unlisted == Unlisted::Deny) {
        let message = format!(
            "this entry also allows each {} that it matches, which `default: deny` would deny",
            policy.kind.noun()
        );
        match Glob::is_glob(&entry.name) {
            true => diagnostics.warning(entry.place.at, entry.place.pointer.as_str(), message),
            false => diagnostics.note(entry.place.at, entry.place.pointer.as_str(), message),
        }
    }
}

/// Whoever writes `{ risk: low }` into a list of allowed tools may mean to allow that tool.
fn risks_alone(policy: &Policy, diagnostics: &mut Diagnostics) {
    if let Some(first) = policy.risks.first().filter(|_| policy.posture.is_open()) {
        let message = "without a `posture`, a `risk` has no effect, except that it can raise one for the baseline";
        diagnostics.note(first.place.at, first.place.pointer.as_str(), message);
    }
    if policy.unlisted == Unlisted::Allow || policy.risks.is_empty() {
        return;
    }
    let listed = Names::new(policy.tools.iter().map(|tool| (&*tool.name, ())));
    for rated in policy.risks.iter().filter(|own| !Glob::is_glob(&own.name)) {
        if listed.find(&rated.name).is_none() {
            let message = "an entry with only `risk` does not allow its tool, so `default: deny` denies it: add `require: []` to allow it";
            diagnostics.warning(rated.place.at, rated.place.pointer.as_str(), message);
        }
    }
}

fn uris_among_tools(policy: &Policy, diagnostics: &mut Diagnostics) {
    let names = policy.names().into_iter();
    for (_, place) in
        names.filter(|(name, _)| policy.kind == TargetKind::Tool && name.contains("://"))
    {
        diagnostics.warning(
            place.at,
            place.pointer,
            "this names tools, and guards no resource: rules for URIs belong under `resources`",
        );
    }
}

/// The policy of another server may set the mark, which only the check of a whole configuration sees.
fn unset_marks(policy: &Policy, diagnostics: &mut Diagnostics) {
    let set: HashSet<&String> = policy
        .all_guards()
        .flat_map(|(_, guards)| {
            let of_scans = guards.scans.iter().flat_map(|scan| &scan.marks);
            guards.marks.iter().chain(of_scans)
        })
        .collect();
    let steps = policy
        .parts()
        .flat_map(Policy::steps)
        .filter(|_| policy.kind == TargetKind::Tool);
    for (_, step) in steps {
        if let Some(mark) = step.after.iter().find(|mark| !set.contains(mark)) {
            let meant = suggest(mark, set.iter().map(|mark| mark.as_str()));
            let (at, pointer) = (step.place.at, below(&step.place.pointer, "after"));
            let message = format!(
                "this policy does not set the mark `{mark}`, so the rule applies only if another policy of the grant does"
            );
            match meant {
                Some(meant) => {
                    diagnostics.warning(at, pointer, format!("{message}; did you mean `{meant}`?"))
                }
                None => diagnostics.note(at, pointer, message),
            }
        }
    }
}

/// Whoever gives two tools' counters one name may expect them to share it.
fn namesakes(policy: &Policy, diagnostics: &mut Diagnostics) {
    let mut first_tools = HashMap::new();
    for (tool, step) in policy.steps() {
        let limit = step.what.limit().filter(|own| own.kind != Kind::InFlight);
        let Some((tool, name)) = tool.zip(limit.map(|own| &own.counter)) else {
            continue;
        };
        // One note for each name says enough.
        if let Some(first) = first_tools
            .entry(name)
            .or_insert(Some(tool))
            .take_if(|own| *own != tool)
        {
            diagnostics.note(
                step.place.at,
                step.place.pointer.as_str(),
                format!(
                    "`{first}` has a counter `{name}` too, but each {} counts by itself: for one sum, put the limit under a pattern that matches both, or under `all_tools`",
                    policy.kind.noun()
                ),
            );
        }
    }
}

/// A condition on another rule's counter reserves nothing.
fn approximate_reads(policy: &Policy, diagnostics: &mut Diagnostics) {
    for (_, step) in policy.steps() {
        for condition in step
            .what
            .conditions()
            .iter()
            .filter(|c| matches!(c.subject, Subject::Counter { .. }))
        {
            diagnostics.warning(
                condition.place.at,
                condition.place.pointer.as_str(),
                "reads a counter without reserving: approximate, up to 1 s old, and calls at the same time pass together",
            );
        }
    }
}

fn loose_equality(policy: &Policy, diagnostics: &mut Diagnostics) {
    for (_, step) in policy.steps() {
        for condition in step.what.conditions() {
            if condition.equates_numbers() {
                diagnostics.note(
                    condition.place.at,
                    condition.place.pointer.as_str(),
                    "in this dialect a number equals its text: 5 and \"5\" are the same",
                );
            }
        }
    }
}

/// One note for the whole document, at its first counter.
fn shared_counters(policy: &Policy, diagnostics: &mut Diagnostics) {
    let counters = policy.steps().map(|(_, step)| step).filter(|step| {
        let limit = step.what.limit();
        limit.is_some_and(|limit| limit.scope == Scope::Server)
    });
    if let Some(step) = counters.min_by_key(|step| step.place.at) {
        diagnostics.note(
            step.place.at,
            step.place.pointer.as_str(),
            "counters of this dialect belong to the policy on its server: one grant can use up what the others need",
        );
    }
}
