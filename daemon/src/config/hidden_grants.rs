//! Finds the grants for people that an earlier one keeps from applying. The first grant that
//! matches a person decides, and its author may not have chosen that order.

use crate::{
    clock,
    view::{DefinedIn, Grant, View},
};
use std::{collections::HashMap, sync::Arc};

/// Most notes, and most pairs of grants that are compared.
const NOTES_MAX: usize = 20;
const PAIRS_MAX: usize = 1_000_000;

/// A note for each grant that is hidden, with its id. `is_of_interest` selects the grants of which
/// one must be involved, and `rank` tells that of a stored one.
pub(crate) fn notes(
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
    for grant in view.grants_of_people().filter(|own| is_active(own)) {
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

fn note(first: &Grant, second: &Grant, rank: impl Fn(&str) -> Option<u32>) -> Option<String> {
    let (wide, narrow) = first.who.as_ref().zip(second.who.as_ref())?;
    let is_by_name = first.origin == DefinedIn::Cluster && rank(&first.id) == rank(&second.id);
    let hides_all = wide.includes(narrow);
    let hides_some = is_by_name && !narrow.includes(wide) && wide.may_overlap(narrow);
    if !hides_all && !hides_some {
        return None;
    }
    let policy_of = |grant: &Grant, server: &str| {
        let binding = grant.servers.get(server)?;
        Some(binding.policy.as_ref().map(|own| own.name.clone()))
    };
    let differs = |server: &&str| {
        policy_of(first, server).is_some_and(|own| Some(own) != policy_of(second, server))
    };
    let server = second
        .servers
        .keys()
        .map(|name| &**name)
        .filter(differs)
        .min()?;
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
