//! Finds the rules of a pattern that a more specific entry takes out of force.
//!
//! Only one entry's conditions, approvals and limits apply to a request: that of its exact name, or
//! else the longest pattern.

use super::{Diagnostics, below};
use crate::{
    names::Glob,
    policy::{
        ir::{Amount, Check, Dialect, Limit, Policy, Step, Tool},
        strictness::is_as_strict,
    },
};
use std::collections::BTreeSet;

/// Most pairs of an entry and a pattern that are compared.
const PAIRS_MAX: usize = 250_000;
/// Most pairs of their rules that are compared. Beyond that a rule counts as lost.
const RULE_PAIRS_MAX: usize = 20_000;

/// Most patterns around one entry that can settle the exceptions to others.
const COVERING_MAX: usize = 8;

/// An entry that lacks a rule of a pattern whose place it takes.
#[derive(Debug)]
pub struct Replacement<'p> {
    pub entry: &'p Tool,
    pub pattern: &'p Tool,
    /// What is lost: `denial`, `conditions`, `approval` or `limits`.
    pub lost: &'static str,
}

/// Those of a policy or of one of its sections, without the ones that `instead_of` names.
pub fn replacements(policy: &Policy) -> Vec<Replacement<'_>> {
    let patterns = patterns(policy);
    let mut rule_pairs = RULE_PAIRS_MAX;
    let mut all = Vec::new();
    for entry in policy.tools.iter().take(PAIRS_MAX / patterns.len().max(1)) {
        let unnamed = replaced(entry, &patterns).filter(|pattern| !is_named(entry, pattern));
        all.extend(unnamed.filter_map(|pattern| {
            let lost = lost(&pattern.steps, &entry.steps, &mut rule_pairs)?;
            Some(Replacement {
                entry,
                pattern,
                lost,
            })
        }));
    }
    all
}

pub(super) fn add(policy: &Policy, diagnostics: &mut Diagnostics) {
    let noun = policy.kind.noun();
    let found = replacements(policy);
    for of_entry in found.chunk_by(|one, next| std::ptr::eq(one.entry, next.entry)) {
        let [
            Replacement {
                entry,
                pattern,
                lost,
            },
            others @ ..,
        ] = of_entry
        else {
            continue;
        };
        let mut message = format!(
            "this entry replaces that of `{}`, so a {noun} that matches both is without its {lost}",
            pattern.name
        );
        if !others.is_empty() {
            let names = Vec::from_iter(others.iter().take(8).map(|other| &*other.pattern.name));
            message += &format!("; the same holds for `{}`", names.join("`, `"));
        }
        message += ": repeat here what should still apply";
        if policy.dialect == Dialect::Native {
            message += ", or name the pattern under `instead_of` if the exception is meant";
        }
        diagnostics.warning(entry.place.at, entry.place.pointer.as_str(), message);
    }
    let patterns = patterns(policy);
    let compared_max = PAIRS_MAX / patterns.len().max(1);
    if let Some(first) = policy
        .tools
        .get(compared_max)
        .filter(|_| !patterns.is_empty())
    {
        let message = "there are too many entries and patterns to compare: from here on, an entry may replace a \
                       pattern's rules without a warning";
        diagnostics.warning(first.place.at, first.place.pointer.as_str(), message);
    }
    for entry in policy.tools.iter().take(compared_max) {
        let named = replaced(entry, &patterns).filter(|pattern| is_named(entry, pattern));
        if !entry.instead_of.is_empty() && named.count() < entry.instead_of.len() {
            let message = "`instead_of` names a pattern whose entry this one does not replace: write it as its own entry has it";
            diagnostics.warning(entry.place.at, entry.place.pointer.as_str(), message);
        }
    }
}

/// The entries with a `*`, in the order in which they are tried.
fn patterns(policy: &Policy) -> Vec<(Glob, &Tool)> {
    let patterns = policy
        .tools
        .iter()
        .filter(|entry| Glob::is_glob(&entry.name));
    let mut patterns = Vec::from_iter(patterns.map(|entry| (Glob::new(&entry.name), entry)));
    patterns.sort_by_cached_key(|(_, entry)| std::cmp::Reverse(entry.name.chars().count()));
    patterns
}

/// The patterns that match a request which this entry decides.
fn replaced<'p>(entry: &Tool, patterns: &[(Glob, &'p Tool)]) -> impl Iterator<Item = &'p Tool> {
    let glob = Glob::new(&entry.name);
    let own = patterns
        .iter()
        .position(|(_, other)| other.name == entry.name);
    let later = patterns.iter().skip(own.map_or(0, |at| at + 1));
    let mut covering = Vec::<&Tool>::new();
    later.filter_map(move |(other, pattern)| {
        // An exception to a pattern in between has been warned of there, or is meant.
        let is_settled = |nearer: &&Tool| other.matches(&nearer.name) || is_named(nearer, pattern);
        if covering.iter().any(is_settled) {
            return None;
        }
        let covers = other.matches(glob.as_str());
        covering.extend((covers && covering.len() < COVERING_MAX).then_some(*pattern));
        (covers || glob.common_name(other).is_some()).then_some(*pattern)
    })
}

fn is_named(entry: &Tool, pattern: &Tool) -> bool {
    let is_pattern = |written: &String| pattern.place.pointer.ends_with(&below("", written));
    entry.instead_of.iter().any(is_pattern)
}

/// What a request loses if it has these steps in the place of the pattern's. A limit of its own
/// replaces one that counts the same thing.
fn lost(pattern: &[Step], own: &[Step], pairs_left: &mut usize) -> Option<&'static str> {
    if own.iter().any(Step::always_denies) {
        return None;
    }
    let counted = |limit: &Limit| match &limit.amount {
        Amount::From(path) => Some(path.as_str().to_owned()),
        Amount::Fixed(_) => None,
    };
    let own_limits =
        BTreeSet::from_iter(own.iter().filter_map(|step| step.what.limit()).map(counted));
    let mut is_kept = |step: &Step| {
        *pairs_left = pairs_left.saturating_sub(own.len());
        *pairs_left > 0 && own.iter().any(|new| is_as_strict(new, step))
    };
    pattern.iter().find_map(|step| match &step.what {
        Check::Limit(limit) => (!own_limits.contains(&counted(limit))).then_some("limits"),
        _ if is_kept(step) => None,
        Check::Deny | Check::DenyIf(_) => Some("denial"),
        Check::Require(_) => Some("conditions"),
        Check::Approve(_) => Some("approval"),
    })
}

#[cfg(test)]
mod tests {
    const DENY: &str = "{deny_if: [{conditions: []}]}";
    const LIMIT: &str = "{limits: [{counter: c, window: day, max: 1}]}";

    fn warnings(rules: &str) -> String {
        let loaded =
            crate::policy::load(&format!("version: '1'\ndefault: allow\n{rules}")).unwrap();
        loaded
            .remarks
            .iter()
            .map(|remark| &*remark.message)
            .collect()
    }

    #[test]
    fn an_entry_that_takes_a_rule_out_of_force_gets_a_warning() {
        let budget = LIMIT.replace("max: 1", "max: 9, increment_from: args.amount");
        for (tools, warning) in [
            (
                format!("'pay*': {budget}, pay_card: {LIMIT}"),
                "without its limits",
            ),
            (
                format!(
                    "'*_prod': {{approve: [{{}}]}}, 'delete_*': {DENY}, delete_a_prod: {{instead_of: 'delete_*'}}"
                ),
                "replaces that of `*_prod`",
            ),
            (
                "'dep*': {approve: [{}]}, deploy: {}".to_owned(),
                "without its approval",
            ),
            (
                "'dep*': {approve: [{needs: 2}]}, deploy: {approve: [{}]}".to_owned(),
                "without its approval",
            ),
            (
                format!("'dep*': {DENY}, deploy: {LIMIT}"),
                "without its denial",
            ),
            (
                format!("'dep*': {LIMIT}, deploy: {{}}"),
                "without its limits",
            ),
            (
                format!("'delete_*': {{approve: [{{}}]}}, '*_customers': {LIMIT}"),
                "without its approval",
            ),
            (
                "'dep*': {}, deploy: {instead_of: 'de*'}".to_owned(),
                "does not replace",
            ),
        ] {
            let found = warnings(&format!("tools: {{{tools}}}"));
            assert!(found.contains(warning), "{tools}: {found}");
        }
        let folder = format!(
            "resources: {{default: deny, uris: {{'file:///srv/docs/*': {{}}, '*.env': {DENY}, '*/hr/*': {{approve: [{{}}]}}}}}}"
        );
        assert!(warnings(&folder).contains("its approval; the same holds for `*.env`"));
    }

    #[test]
    fn a_stricter_entry_and_a_named_exception_get_none() {
        for tools in [
            "'dep*': {approve: [{}]}, deploy: {instead_of: 'dep*'}".to_owned(),
            "'dep*': {approve: [{}]}, deploy: {approve: [{self: false}]}".to_owned(),
            format!("'dep*': {{approve: [{{}}]}}, deploy: {DENY}"),
            format!("'d*': {DENY}, 'dep*': {{instead_of: 'd*'}}, deploy: {{}}, 'deploy_*': {{}}"),
            format!("'get_*': {DENY}, 'put_*': {{}}"),
        ] {
            assert_eq!(warnings(&format!("tools: {{{tools}}}")), "", "{tools}");
        }
    }
}
