//! Notes for somebody who writes a grant for people that will not do what it seems to: it takes
//! people out of a budget, an earlier grant hides it, or its amount is given more than once.

use daemon_base::view::{Grant, View};
use proto_ledger::{id::ServerName, time::rfc3339};

/// Most grants of one change that are compared with all others.
const COMPARED_MAX: usize = 100;
/// Most other grants that the notes about one grant name, for each kind of note.
const NAMED_MAX: usize = 3;

/// The notes about the changed grants, each with its grant's id.
pub fn notes(view: &View, is_changed: impl Fn(&Grant) -> bool, now_ms: u64) -> Vec<(&str, String)> {
    let living: Vec<&Grant> = view
        .grants_of_people()
        .map(|grant| &**grant)
        .filter(|grant| !grant.revoked && grant.lives(now_ms))
        .collect();
    let changed = living
        .iter()
        .enumerate()
        .filter(|(_, grant)| is_changed(grant));
    let mut all = Vec::new();
    for (place, grant) in changed.take(COMPARED_MAX) {
        let hidden = living[..place]
            .iter()
            .filter_map(|first| hiding(first, grant));
        let later = living[place + 1..].iter();
        let escaped = later.filter_map(|later| escaped_budget(grant, later));
        let notes = hidden
            .take(NAMED_MAX)
            .chain(escaped.take(NAMED_MAX))
            .chain(smaller_amount(grant).or_else(|| repeated_amount(grant, now_ms)));
        all.extend(notes.map(|note| (&*grant.id, note)));
    }
    all
}

fn is_for_one_person(grant: &Grant) -> bool {
    grant.who.as_ref().is_some_and(|who| who.person().is_some())
}

/// The servers at which `first` serves a person who matches both grants, in place of `second`.
fn contested<'g>(first: &'g Grant, second: &'g Grant) -> impl Iterator<Item = &'g ServerName> {
    let people = first.who.as_ref().zip(second.who.as_ref());
    let may_overlap = people.is_some_and(|(first, second)| first.may_overlap(second));
    let servers = second.servers.keys().filter(move |_| may_overlap);
    servers.filter(|server| first.servers.contains_key(*server))
}

/// Says that a grant for one person may have no effect. Whom groups have is not known here.
fn hiding(first: &Grant, second: &Grant) -> Option<String> {
    if first.extends().is_some() || !is_for_one_person(second) {
        return None;
    }
    let server = contested(first, second).min()?;
    Some(format!(
        "if this person also matches `{0}`, that grant comes first, and `{1}` has no effect at `{server}`. To give them more there, make an exception that `extends` `{0}`",
        first.id, second.id
    ))
}

/// Says that `first` takes people out of the budget of `second`. A team with a budget of its own
/// is meant to, so that gets no note.
fn escaped_budget(first: &Grant, second: &Grant) -> Option<String> {
    let is_meant = first.terms.budget.is_some() && !is_for_one_person(first);
    let is_within = first.extends() == Some(&second.id) || second.extends().is_some();
    if second.terms.budget.is_none() || is_meant || is_within {
        return None;
    }
    let has_prices = |server: &&ServerName| first.servers[*server].server.rules.prices.is_some();
    // What an exception inherits, its person has had before.
    let own = contested(first, second).filter(|server| !first.inherits(server));
    let server = own.filter(has_prices).min()?;
    Some(format!(
        "a person who also matches `{0}` gets `{1}` at `{server}`, and spends there outside the budget of `{0}`. An exception that `extends` `{0}` stays within it",
        second.id, first.id
    ))
}

/// Says that an exception has less than its person has without it.
fn smaller_amount(grant: &Grant) -> Option<String> {
    let exception = grant.terms.exception.as_ref()?;
    (exception.per_person? < grant.terms.budget?.per_person?).then(|| {
        format!(
            "its `per_person` has no effect, because that of `{}` is higher, and an exception only raises it",
            exception.extends
        )
    })
}

/// Says that an exception outlasts the present window of its budget.
fn repeated_amount(grant: &Grant, now_ms: u64) -> Option<String> {
    grant.terms.exception.as_ref()?.per_person?;
    let window = grant.terms.budget?.window;
    let (_, turn_ms) = window.bounds_ms(window.id(now_ms));
    grant.lives(turn_ms).then(|| {
        format!(
            "its budget starts over at {}, before the exception ends, so the person gets the amount again then",
            rfc3339(turn_ms)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::path::Path;

    /// The notes about the grant `new`, which has the first place or the last.
    fn notes_about(mut new: Value, is_first: bool) -> Vec<String> {
        new["id"] = "new".into();
        let team = json!({
            "id": "team", "who": { "groups": "a" }, "servers": { "priced": "p", "free": "p" },
            "budget": { "max": 5 },
        });
        let url = "https://s.example.com";
        let document = json!({
            "auth": { "issuer": "https://id.example.com", "url": "https://gate.example.com" },
            "servers": { "priced": { "url": url, "prices": { "work": 1 } }, "free": { "url": url } },
            "policies": { "p": { "inline": { "version": "1", "default": "allow" } } },
            "grants": if is_first { [new, team] } else { [team, new] },
        });
        let files = crate::load_for_review(Path::new("-"), &document.to_string()).unwrap();
        let found = notes(&files.view, |grant| &*grant.id == "new", 0);
        found.into_iter().map(|(_, note)| note).collect()
    }

    #[test]
    fn only_a_grant_that_seems_to_do_something_else_gets_a_note() {
        let person = json!({ "sub": "ana" });
        let group = json!({ "groups": "b" });
        let budget = json!({ "max": 1 });
        let escapes = Some("outside the budget of `team`");
        for (who, server, budget, is_first, expected) in [
            (&person, "priced", &Value::Null, true, escapes),
            (&person, "priced", &budget, true, escapes),
            (&group, "priced", &Value::Null, true, escapes),
            (&group, "priced", &budget, true, None),
            (&person, "free", &Value::Null, true, None),
            (
                &person,
                "free",
                &Value::Null,
                false,
                Some("no effect at `free`"),
            ),
            (&group, "priced", &Value::Null, false, None),
        ] {
            let mut grant = json!({ "who": who, "servers": { server: "p" } });
            if !budget.is_null() {
                grant["budget"] = budget.clone();
            }
            let found = notes_about(grant.clone(), is_first);
            assert_eq!(found.len(), expected.iter().len(), "{grant}: {found:?}");
            assert!(
                expected.is_none_or(|part| found[0].contains(part)),
                "{grant}: {found:?}"
            );
        }
    }
}
