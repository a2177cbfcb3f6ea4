//! Errors of a policy whose parts are all readable. All are reported at once, with their source locations.

use super::ir::{Condition, Limit, Policy, Subject, Test};
use crate::{
    doc::{Pos, Problem},
    limit::{Kind, Scale},
};
use std::{
    collections::{HashMap, HashSet},
    iter,
};

/// Most rules and conditions for every tool, times the tools that are listed.
const PRODUCT_MAX: usize = 1_000_000;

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
    problems.sort_by_key(|problem| problem.at);
    problems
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
        Test::Regex(_) | Test::Contains(_) | Test::Within(_) => problems.push(Problem::error(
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
