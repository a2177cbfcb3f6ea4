//! Finds the grants for people that an earlier one keeps from applying. The first grant that
//! matches a person decides, and its author may not have chosen that order.

use daemon_base::{
    clock,
    view::{DefinedIn, Grant, View},
};
use proto_ledger::time::rfc3339;
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

/// Most notes, and most pairs of grants that are compared.
const NOTES_MAX: usize = 20;
const PAIRS_MAX: usize = 1_000_000;

/// A note for each grant that is hidden, with its id. `is_of_interest` selects the grants of which
/// one must be involved, and `rank` tells that of a stored one.
pub fn notes(
    view: &View,
    is_of_interest: impl Fn(&Grant) -> bool,
    rank: impl Fn(&str) -> Option<u32>,
) -> Vec<(&str, String)> {
    // A grant for one person can hide only another for the same one.
    let mut earlier = HashMap::<_, Vec<(&Arc<Grant>, bool)>>::new();
    let mut found = Vec::new();
    let mut budget = 0..PAIRS_MAX;
    let now_ms = clock::now().unix_ms;
    let is_active =
        |grant: &Grant| !grant.revoked && grant.expires_ms.is_none_or(|end| now_ms < end);
    for grant in ordinary_grants(view).filter(|own| is_active(own)) {
        let person = grant.who.as_ref().and_then(|who| who.person());
        let lists = [
            earlier.get(&None),
            person.and_then(|_| earlier.get(&person)),
        ];
        let is_involved = is_of_interest(grant);
        let note = (lists.into_iter().flatten().flatten())
            .filter(|(_, is_other_involved)| is_involved || *is_other_involved)
            .zip(&mut budget)
            .find_map(|((other, _), _)| note(other, grant, &rank));
        found.extend(note.map(|note| (&*grant.id, note)));
        if found.len() == NOTES_MAX {
            break;
        }
        earlier
            .entry(person)
            .or_default()
            .push((grant, is_involved));
    }
    found
}

/// An exception is meant to come before its grant, and to end.
fn ordinary_grants(view: &View) -> impl Iterator<Item = &Arc<Grant>> {
    view.grants_of_people()
        .filter(|grant| grant.extends().is_none())
}

fn note(first: &Grant, second: &Grant, rank: impl Fn(&str) -> Option<u32>) -> Option<String> {
    // Most teams have the same policies, so it does not matter which of their grants applies.
    if Arc::ptr_eq(&first.servers, &second.servers) {
        return None;
    }
    let (wide, narrow) = first.who.as_ref().zip(second.who.as_ref())?;
    let is_by_name = first.origin == DefinedIn::Cluster && rank(&first.id) == rank(&second.id);
    let hides_all = wide.includes(narrow);
    // Whoever puts a narrower grant first means it to win.
    if !hides_all && (narrow.includes(wide) || !wide.may_overlap(narrow)) {
        return None;
    }
    let servers = differing_servers(first, second);
    if !hides_all && !is_by_name {
        return servers.into_iter().find_map(|server| {
            let loss = first.withholds_from(second, server)?;
            Some(format!(
                "at `{server}` {loss}. If `{}` is meant to restrict its people, give it `restricts`",
                first.id
            ))
        });
    }
    let server = servers.first()?;
    let remedy = match (first.origin, second.origin) {
        (DefinedIn::Cluster, _) => "give the one that should win the lower `rank`",
        (DefinedIn::File, DefinedIn::File) => "put the narrower one first",
        (DefinedIn::File, DefinedIn::Cluster) => {
            "those in files come before all stored ones, so keep both in one place"
        }
    };
    let [first, second] = [&first.id, &second.id];
    Some(if hides_all {
        format!(
            "the grant `{first}` comes first and matches all people of `{second}`, which thus does not apply at `{server}`: {remedy}"
        )
    } else {
        format!(
            "a person who matches both `{first}` and `{second}` gets `{first}` at `{server}`, only because of its name: {remedy}"
        )
    })
}

/// The servers that both grants name, with different policies.
fn differing_servers<'g>(first: &Grant, second: &'g Grant) -> BTreeSet<&'g str> {
    let policy_of = |grant: &Grant, server: &str| {
        let binding = grant.servers.get(server)?;
        Some(binding.policy.as_ref().map(|own| own.name.clone()))
    };
    let differs = |server: &&str| {
        policy_of(first, server).is_some_and(|own| Some(own) != policy_of(second, server))
    };
    let servers = second.servers.keys().map(|name| &**name);
    servers.filter(differs).collect()
}

/// A warning for each grant whose people pass on to a later one with another policy when it
/// expires, with its id. `is_of_interest` selects the grants of which one must be involved.
pub fn widening_ends(
    view: &View,
    is_of_interest: impl Fn(&Grant) -> bool,
) -> impl Iterator<Item = (&str, String)> {
    let now_ms = clock::now().unix_ms;
    let mut budget = 0..PAIRS_MAX;
    let living = ordinary_grants(view).filter(|own| !own.revoked);
    let living: Vec<_> = living.collect();
    let warning = move |place: usize| {
        let first = living[place];
        let end_ms = first.expires_ms.filter(|end_ms| now_ms < *end_ms)?;
        let later = living[place + 1..].iter().zip(&mut budget);
        later.map(|(next, _)| next).find_map(|next| {
            let (own, others) = first.who.as_ref().zip(next.who.as_ref())?;
            let is_involved = is_of_interest(first) || is_of_interest(next);
            if !is_involved || !next.lives(end_ms) || !own.may_overlap(others) {
                return None;
            }
            let shared = next.servers.keys().filter(|own| first.servers.contains_key(*own));
            let unbudgeted = shared.min().filter(|_| first.terms.budget.is_some());
            let server = differing_servers(first, next).pop_first().or(unbudgeted.map(|own| &**own))?;
            Some((&*first.id, format!(
                "when the grant `{}` expires at {}, its people who also match `{}` get that grant at `{server}`, which may allow more. To restrict people, use `restricts`, which never expires",
                first.id, rfc3339(end_ms), next.id
            )))
        })
    };
    let count = ordinary_grants(view).filter(|own| !own.revoked).count();
    (0..count).filter_map(warning).take(NOTES_MAX)
}
