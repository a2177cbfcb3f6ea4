//! Errors of a policy whose parts are all readable. All are reported at once, with their source locations.

use super::{
    ir::{Condition, FixedArgument, Limit, Policy, Subject, Test},
    path::Segment,
};
use crate::{
    doc::{Pos, Problem},
    names::{Glob, fold},
};
use proto_ledger::limit::{Kind, Scale};
use std::{
    collections::{HashMap, HashSet},
    iter,
};

/// Most rules and conditions for every tool, times the tools that are listed.
const PRODUCT_MAX: usize = 1_000_000;

/// Most arguments that `set` fixes in a policy. Each is compared with every other.
const FIXED_MAX: usize = 1_024;

/// Returns errors only; without any, the policy compiles.
pub(super) fn problems(policy: &Policy) -> Vec<Problem> {
    let mut problems = of_parts(policy);
    let counters: HashSet<(Option<&str>, &str)> = policy
        .steps()
        .filter_map(|(tool, step)| Some((tool, step.what.limit()?)))
        .filter(|(_, limit)| limit.key.is_none())
        .map(|(tool, limit)| (tool, limit.counter.as_str()))
        .collect();
    for condition in policy.steps().flat_map(|(_, step)| step.what.conditions()) {
        let Subject::Counter { tool, counter } = &condition.subject else {
            continue;
        };
        if !counters.contains(&(tool.as_deref(), counter.as_str())) {
            let of = tool.as_deref().unwrap_or("*");
            let message =
                format!("no rule under `{of}` has a `state` block with the counter `{counter}`");
            problems.push(Problem::error(
                condition.place.at,
                condition.place.pointer.as_str(),
                message,
            ));
        }
    }
    problems.extend(size(policy));
    problems.extend(conflicting_values(policy));
    problems.extend(policy.sections().flat_map(self::problems));
    problems.sort_by_key(|problem| problem.at);
    problems
}

/// The `set` of all matching entries applies, so two of them must not give one argument different values.
fn conflicting_values(policy: &Policy) -> Option<Problem> {
    let entries = policy
        .tools
        .iter()
        .map(|entry| (&*entry.name, &entry.guards));
    let fixed: Vec<(Glob, &FixedArgument)> = iter::once(("*", &policy.guards))
        .chain(entries)
        .flat_map(|(name, guards)| guards.set.iter().map(|fixed| (Glob::new(name), fixed)))
        .collect();
    let error = |fixed: &FixedArgument, message: String| {
        Problem::error(fixed.place.at, fixed.place.pointer.as_str(), message)
    };
    if let Some((_, surplus)) = fixed.get(FIXED_MAX) {
        return Some(error(
            surplus,
            format!("a policy sets at most {FIXED_MAX} arguments: use `*` in the names of tools"),
        ));
    }
    let is_same_key = |pair: (&Segment, &Segment)| matches!(pair, (Segment::Key(this), Segment::Key(that)) if fold(this.as_bytes()) == fold(that.as_bytes()));
    fixed.iter().enumerate().find_map(|(at, (name, this))| {
        let (_, that) = fixed[..at].iter().find(|(other, that)| {
            (this.path != that.path || this.value != that.value)
                && this.path.segments().iter().zip(that.path.segments()).all(is_same_key)
                && name.overlaps(other)
        })?;
        Some(error(this, format!("{} at {} sets this differently for the same calls, and all entries that match apply: keep one of them", that.place.pointer, that.place.at)))
    })
}

/// The rules for every tool are compiled into the plan of each.
fn size(policy: &Policy) -> Option<Problem> {
    let parts = policy
        .all
        .iter()
        .map(|step| 1 + step.what.conditions().len());
    let product = parts.sum::<usize>().saturating_mul(policy.tools.len());
    let message = format!(
        "the rules and conditions for every tool, times the listed tools, are more than {PRODUCT_MAX}: list fewer \
         tools, with `*` in their names"
    );
    let at = policy.all.first()?.place.at;
    (product > PRODUCT_MAX).then(|| Problem::error(at, "", message))
}

/// Errors that remain errors when a part of the document is left out.
pub(super) fn of_parts(policy: &Policy) -> Vec<Problem> {
    let mut problems = Vec::new();
    equal_identities(policy, &mut problems);
    for condition in policy.steps().flat_map(|(_, step)| step.what.conditions()) {
        check_counter(condition, &mut problems);
    }
    problems
}

/// A counter is a number: no text operator can hold for it.
fn check_counter(condition: &Condition, problems: &mut Vec<Problem>) {
    let Subject::Counter { .. } = condition.subject else {
        return;
    };
    match condition.test {
        Test::In(_)
        | Test::NotIn(_)
        | Test::Lt(_)
        | Test::Lte(_)
        | Test::Gt(_)
        | Test::Gte(_)
        | Test::Exists(_) => {}
        Test::Regex(_)
        | Test::Contains(_)
        | Test::Within(_)
        | Test::Like(_)
        | Test::NotLike(_)
        | Test::InClaim(_)
        | Test::NotInClaim(_) => problems.push(Problem::error(
            condition.place.at,
            condition.place.pointer.as_str(),
            "a counter is a number: compare it with lt, lte, gt, gte, eq, neq, in or not_in",
        )),
    }
}

fn equal_identities(policy: &Policy, problems: &mut Vec<Problem>) {
    let mut seen: HashMap<_, Pos> = HashMap::new();
    for (tool, step) in policy.steps() {
        let Some(limit) = step.what.limit() else {
            continue;
        };
        // The companion's `max` is no part of its identity: any number of sessions will do.
        let companion = limit.companion(1);
        for limit in iter::once(limit).chain(&companion) {
            let window = match limit.kind {
                Kind::Rate(window) => window.name(),
                Kind::InFlight => String::new(),
            };
            let identity = (
                tool.unwrap_or("*"),
                limit.counter.clone(),
                limit.scope,
                window,
                limit.scale == Scale::Micro,
            );
            if let Some(first) = seen.insert(identity, step.place.at) {
                problems.push(Problem::error(
                    step.place.at,
                    step.place.pointer.as_str(),
                    same(limit, first),
                ));
                break;
            }
        }
    }
}

fn same(limit: &Limit, first: Pos) -> String {
    format!(
        "the same counter as at {first}: `{}`, scope {}; give one of them another `counter`, window or scope",
        limit.counter,
        limit.scope.as_str()
    )
}
