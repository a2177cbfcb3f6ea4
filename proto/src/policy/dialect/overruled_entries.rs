//! Warns where the rules of a pattern make a more specific entry ineffective, as 10 calls a day do
//! to 1,000 calls a day.

use super::Diagnostics;
use crate::{
    doc::{Problem, ProblemKind},
    names::Glob,
    policy::{
        entries::{exception_line, in_force},
        ir::{Amount, Check, Condition, Limit, Policy, Step, Test, Tool},
        number::Decimal,
        strictness::{is_as_strict, json},
    },
};
use proto_ledger::limit::{Kind, Scope, Window};

/// Most pairs of an entry and a pattern that are compared.
const PAIRS_MAX: usize = 250_000;
/// Most pairs of their rules and conditions that are compared.
const RULE_PAIRS_MAX: usize = 50_000;

const DAY_MS: u64 = 24 * 3_600_000;

pub(super) fn add(policy: &Policy, diagnostics: &mut Diagnostics) {
    let patterns: Vec<(Glob, &Tool)> = policy
        .tools
        .iter()
        .filter(|entry| Glob::is_glob(&entry.name))
        .filter(|entry| !entry.steps.is_empty() || !entry.instead_of.is_empty())
        .map(|entry| (Glob::new(&entry.name), entry))
        .collect();
    let mut rule_pairs = 0;
    for (at, entry) in policy.tools.iter().enumerate() {
        let covering = patterns
            .iter()
            .filter(|(glob, pattern)| pattern.name != entry.name && glob.matches(&entry.name));
        let mut others = in_force(covering.map(|(_, pattern)| *pattern).chain([entry]));
        others.retain(|pattern| pattern.name != entry.name);
        rule_pairs += size(entry) * others.iter().copied().map(size).sum::<usize>();
        if at * patterns.len() > PAIRS_MAX || rule_pairs > RULE_PAIRS_MAX {
            let message = "there are too many entries and patterns to compare: from here on, a \
                           pattern may make an entry ineffective without a warning";
            return diagnostics.note(entry.place.at, entry.place.pointer.as_str(), message);
        }
        let found = others
            .into_iter()
            .find_map(|pattern| Some((pattern, overruling(pattern, entry)?)));
        if let Some((pattern, effect)) = found {
            let message = format!(
                "the rules of `{}` also apply to `{}`, and {effect}: to make an exception, add `{}` \
                 to this entry",
                pattern.name,
                entry.name,
                exception_line(entry, &pattern.name)
            );
            let problem = Problem::warning(entry.place.at, entry.place.pointer.as_str(), message);
            diagnostics
                .problems
                .push(problem.with_kind(ProblemKind::OverruledEntry));
        }
    }
}

fn size(entry: &Tool) -> usize {
    let sizes = entry.steps.iter().map(|step| step.what.conditions().len());
    entry.steps.len() + sizes.sum::<usize>()
}

/// What the pattern's rules do to the entry, as a clause.
fn overruling(pattern: &Tool, entry: &Tool) -> Option<&'static str> {
    if pattern.steps.is_empty() || entry.steps.iter().any(Step::always_denies) {
        return None;
    }
    if pattern.steps.iter().any(Step::always_denies) {
        return Some("deny every call");
    }
    if entry.steps.is_empty() && entry.guards.is_empty() && entry.instead_of.is_empty() {
        return Some("its empty entry changes nothing");
    }
    let pairs = pattern.steps.iter().flat_map(|wide| {
        let steps = entry.steps.iter();
        steps.map(move |narrow| (wide, narrow))
    });
    pairs
        .filter(|(wide, narrow)| wide.after.iter().all(|mark| narrow.after.contains(mark)))
        .find_map(|(wide, narrow)| {
            if let (Some(wide), Some(narrow)) = (wide.what.limit(), narrow.what.limit()) {
                return is_reached_first(wide, narrow).then_some("their limit is reached first");
            }
            is_tighter(wide, narrow).then_some("are stricter than its own")
        })
}

fn is_tighter(wide: &Step, narrow: &Step) -> bool {
    if is_as_strict(wide, narrow) {
        return !is_as_strict(narrow, wide);
    }
    if let Some(asking) = wide.what.approval() {
        // An approval stops no call for good, so it overrules only another approval.
        let Some(other) = narrow.what.approval() else {
            return false;
        };
        if asking.asked != other.asked || asking.needs < other.needs || asking.by != other.by {
            return false;
        }
        if asking.conditions.is_empty() {
            return !other.conditions.is_empty();
        }
    }
    passing_values(wide).any(|(this, these)| {
        passing_values(narrow).any(|(that, those)| {
            these.lacks_some_of(&those) && json(&this.subject) == json(&that.subject)
        })
    })
}

/// The values of one argument that a rule lets pass.
enum PassingValues<'p> {
    UpTo(&'p Decimal),
    From(&'p Decimal),
    /// Those that a test with a list or a directory names.
    Named(&'p Test),
}

impl PassingValues<'_> {
    fn lacks_some_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::UpTo(this), Self::UpTo(that)) => this < that,
            (Self::From(this), Self::From(that)) => this > that,
            (Self::Named(Test::In(these)), Self::Named(Test::In(those))) => {
                these.len() * those.len() <= RULE_PAIRS_MAX
                    && those.iter().any(|value| !these.contains(value))
            }
            (Self::Named(Test::Within(this)), Self::Named(Test::Within(that))) => {
                this.contains(&that.to_string()) == Ok(false)
            }
            _ => false,
        }
    }
}

fn passing_values(step: &Step) -> impl Iterator<Item = (&Condition, PassingValues<'_>)> {
    let is_required = matches!(step.what, Check::Require(_));
    let conditions = step.what.conditions();
    // Where several conditions must hold to stop a call, none of them is a bound by itself.
    let bounds = conditions
        .iter()
        .filter(move |_| is_required || conditions.len() == 1);
    bounds.filter_map(move |condition| {
        let values = match (&condition.test, is_required) {
            (Test::Lt(bound) | Test::Lte(bound), true)
            | (Test::Gt(bound) | Test::Gte(bound), false) => PassingValues::UpTo(bound),
            (Test::Gt(bound) | Test::Gte(bound), true)
            | (Test::Lt(bound) | Test::Lte(bound), false) => PassingValues::From(bound),
            (test, true) => PassingValues::Named(test),
            (_, false) => return None,
        };
        Some((condition, values))
    })
}

/// Whether `wide` is used up before `narrow` can be.
fn is_reached_first(wide: &Limit, narrow: &Limit) -> bool {
    let counts_alike = match (&wide.amount, &narrow.amount) {
        (Amount::Fixed(_), Amount::Fixed(_)) => true,
        (Amount::From(this), Amount::From(that)) => this == that && wide.scale == narrow.scale,
        _ => false,
    };
    let windows = match (wide.kind, narrow.kind) {
        (Kind::Rate(wide), Kind::Rate(narrow)) => length_ms(narrow).div_ceil(length_ms(wide)),
        (Kind::InFlight, Kind::InFlight) => 1,
        _ => return false,
    };
    let room = |limit: &Limit| match limit.amount {
        Amount::Fixed(units) => limit.max?.checked_div(units),
        Amount::From(_) => limit.max,
    };
    counts_alike
        && (wide.key.is_none() || wide.key == narrow.key)
        && breadth(wide.scope) >= breadth(narrow.scope)
        && (room(wide).zip(room(narrow)))
            .is_some_and(|(wide, narrow)| wide.saturating_mul(windows) < narrow)
}

fn length_ms(window: Window) -> u64 {
    match window {
        Window::Duration(ms) | Window::Rolling(ms) => ms,
        Window::Week => 7 * DAY_MS,
        Window::Month => 31 * DAY_MS,
    }
}

/// A counter of a broader scope also counts the calls of each narrower one.
fn breadth(scope: Scope) -> u8 {
    match scope {
        Scope::Session => 0,
        Scope::Grant | Scope::Caller => 1,
        Scope::Server | Scope::All => 2,
    }
}

#[cfg(test)]
mod tests {
    use crate::doc::ProblemKind;

    const DENY: &str = "deny_if: [{conditions: []}]";
    const APPROVE: &str = "approve: [{}]";

    fn limit(max: u32, window: &str) -> String {
        format!("limits: [{{counter: c, window: {window}, max: {max}}}]")
    }

    fn rule(list: &str, op: &str, value: &str) -> String {
        format!("{list}: [{{conditions: [{{path: args.n, op: {op}, value: {value}}}]}}]")
    }

    fn warnings(pattern: &str, entry: &str) -> String {
        let tools = format!("'dep*': {{{pattern}}}, deploy: {{{entry}}}");
        let text = format!("version: '1'\ndefault: allow\ntools: {{{tools}}}");
        let remarks = crate::policy::load(&text).unwrap().remarks.into_iter();
        remarks
            .filter(|remark| remark.kind == ProblemKind::OverruledEntry)
            .map(|remark| remark.message)
            .collect()
    }

    #[test]
    fn an_ineffective_entry_gets_a_warning_with_the_line_that_ends_it() {
        for (pattern, entry) in [
            (DENY.into(), limit(5, "day")),
            (APPROVE.into(), String::new()),
            (APPROVE.into(), rule("approve", "gt", "5")),
            ("approve: [{needs: 2}]".into(), APPROVE.into()),
            (limit(10, "day"), limit(1_000, "day")),
            (limit(10, "day"), limit(20, "hour")),
            (limit(10, "day"), limit(1_000, "month")),
            (rule("require", "lt", "5"), rule("require", "lte", "50")),
            (rule("deny_if", "gt", "5"), rule("require", "lte", "50")),
            (rule("deny_if", "gt", "5"), rule("approve", "gt", "50")),
            (rule("approve", "gt", "5"), rule("approve", "gt", "50")),
            (rule("require", "eq", "a"), rule("require", "in", "[a, b]")),
            (
                rule("require", "within", "/a/b"),
                rule("require", "within", "/a"),
            ),
        ] {
            let found = warnings(&pattern, &entry);
            assert!(
                found.contains("add `instead_of: \"dep*\"`"),
                "{pattern}, {entry}"
            );
            assert_eq!(
                warnings(&pattern, &format!("instead_of: 'dep*', {entry}")),
                ""
            );
        }
    }

    #[test]
    fn an_entry_that_adds_a_restriction_gets_none() {
        for (pattern, entry) in [
            (APPROVE.into(), limit(5, "day")),
            (APPROVE.into(), APPROVE.into()),
            (APPROVE.into(), DENY.into()),
            (APPROVE.into(), "mask: [{find: [card]}]".into()),
            (limit(1_000, "day"), limit(10, "day")),
            (limit(10, "minute"), limit(1_000, "day")),
            (rule("require", "lt", "50"), rule("require", "lt", "5")),
            (rule("approve", "gt", "5"), rule("deny_if", "gt", "50")),
            (
                rule("require", "within", "/a"),
                rule("require", "within", "/a/b"),
            ),
        ] {
            assert_eq!(warnings(&pattern, &entry), "", "{pattern}, {entry}");
        }
    }
}
