//! Names the restrictions that match none of the known people. Somebody complains of a misspelled
//! grant, and nobody of a misspelled restriction.

use crate::AdminState;
use daemon_base::{
    clock, lock,
    view::{Grant, View},
};
use proto::{
    doc::suggest,
    identity::{Claims, Who, quoted},
};
use proto_ledger::id::GrantId;
use std::{
    collections::{BTreeSet, HashMap},
    sync::Mutex,
    time::{Duration, Instant},
};

/// How long the records of people are waited for, and how long what they have shown is used.
const WAIT: Duration = Duration::from_secs(2);
const KEPT: Duration = Duration::from_secs(30);
const NEAREST_MAX: usize = 3;

/// What the records have shown last. Pages ask for the status every few seconds.
#[derive(Default)]
pub struct UnmatchedRestrictions(Mutex<Option<Scan>>);

struct Scan {
    revision: u64,
    at: Instant,
    warnings: HashMap<GrantId, String>,
}

/// A warning for each such restriction, or only for the one with this id.
pub async fn warnings(state: &AdminState, view: &View, id: Option<&str>) -> Vec<String> {
    let mut unmatched: Vec<_> = view
        .restrictions()
        .filter(|grant| id.is_none_or(|id| *grant.id == *id))
        .collect();
    if unmatched.is_empty() {
        return Vec::new();
    }
    let tokens = state.identities.people.tokens();
    let mut people: HashMap<_, _> = tokens
        .iter()
        .map(|token| (token.key.to_string(), token.claims()))
        .collect();
    unmatched.retain(|grant| !matches_any(grant, people.values()));
    let kept = |scan: &Scan| {
        unmatched
            .iter()
            .filter_map(|grant| scan.warnings.get(&grant.id).cloned())
            .collect()
    };
    let is_current = |scan: &&Scan| scan.revision == view.revision && clock::since(scan.at) < KEPT;
    if let Some(scan) = lock(&state.unmatched.0).as_ref().filter(is_current) {
        return kept(scan);
    }
    if unmatched.is_empty() {
        return Vec::new();
    }
    let finding = state
        .identities
        .directory
        .find(&view.auth, |listed| listed.claims_ms > 0);
    let Ok(Ok(records)) = tokio::time::timeout(WAIT, finding).await else {
        return Vec::new();
    };
    for identity in records
        .iter()
        .filter_map(|listed| listed.identity(&view.auth))
    {
        people
            .entry(identity.key.to_string())
            .or_insert_with(|| identity.claims());
        tokio::task::coop::consume_budget().await;
    }
    let people: Vec<_> = people.into_values().collect();
    let all = view
        .restrictions()
        .filter(|grant| !people.is_empty() && !matches_any(grant, &people));
    let scan = Scan {
        revision: view.revision,
        at: clock::instant(),
        warnings: all
            .filter_map(|grant| {
                Some((
                    grant.id.clone(),
                    warning(&grant.id, grant.who.as_ref()?, &people),
                ))
            })
            .collect(),
    };
    let warnings = kept(&scan);
    *lock(&state.unmatched.0) = (!people.is_empty()).then_some(scan);
    warnings
}

fn matches_any<'c>(grant: &Grant, people: impl IntoIterator<Item = &'c Claims>) -> bool {
    let mut people = people.into_iter();
    people.any(|claims| grant.who.as_ref().is_some_and(|who| who.restricts(claims)))
}

fn warning(id: &str, who: &Who, people: &[Claims]) -> String {
    let hints = who.claims().map(|claim| {
        if !people.iter().any(|claims| Who::is_present(claim, claims)) {
            return format!("None has the claim {}.", quoted(claim));
        }
        let values: BTreeSet<_> = people
            .iter()
            .flat_map(|claims| Who::values_of(claim, claims))
            .collect();
        let values: Vec<&str> = values.iter().map(|value| &**value).collect();
        let nearest: Vec<_> = nearest(who.values(claim), &values)
            .into_iter()
            .map(quoted)
            .collect();
        match &nearest[..] {
            [] => String::new(),
            _ => format!(
                "The nearest values of {} are {}.",
                quoted(claim),
                nearest.join(", ")
            ),
        }
    });
    let hints: Vec<_> = hints.filter(|hint| !hint.is_empty()).collect();
    let count = people.len();
    format!(
        "the restriction `{id}` matches none of the known people ({count}). {}",
        hints.join(" ")
    )
    .trim_end()
    .to_owned()
}

/// Misspellings come first, and then the values that share a word with a wanted one.
fn nearest<'v>(wanted: &[String], values: &[&'v str]) -> Vec<&'v str> {
    let words = |text: &str| -> BTreeSet<String> {
        let words = text.split(|c: char| !c.is_alphanumeric());
        words
            .filter(|word| !word.is_empty())
            .map(str::to_lowercase)
            .collect()
    };
    let mut nearest: Vec<_> = wanted
        .iter()
        .filter_map(|value| suggest(value, values.iter().copied()))
        .collect();
    let wanted = words(&wanted.join(" "));
    let mut others: Vec<_> = values
        .iter()
        .copied()
        .filter(|value| !nearest.contains(value))
        .collect();
    others
        .sort_by_cached_key(|value| std::cmp::Reverse(words(value).intersection(&wanted).count()));
    nearest.extend(others);
    nearest.truncate(NEAREST_MAX);
    nearest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelling_comes_first_and_then_a_value_with_the_same_word() {
        let values = ["admins", "contractors", "design", "sales", "summer interns"];
        assert_eq!(nearest(&["contracters".into()], &values)[0], "contractors");
        assert_eq!(
            nearest(&["all interns".into()], &values)[0],
            "summer interns"
        );
    }
}
