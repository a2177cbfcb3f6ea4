//! Grants with `extends`: what they may say, and what they take over from the grant that they name.
//!
//! An exception is first read and bound like any other grant. Once all grants are known,
//! [`Resources::link_exceptions`] completes it and moves it before the grant that it extends.

use super::{Resolver, Resources};
use crate::raw;
use daemon_base::{
    clock,
    view::{DefinedIn, Exception, Grant, GrantTerms, Grants},
};
use proto::{
    doc::suggest,
    grant::TokenHash,
    identity::Who,
    policy::{Budget, BudgetTerms},
};
use proto_ledger::{id::GrantId, limit::Window};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

/// Most restrictions that one exception lifts.
const LIFTS_MAX: usize = 16;

/// The grants with `who` by their ids, each with its place in the order in which they are tried.
type GrantsById<'g> = BTreeMap<&'g str, (usize, &'g Grant)>;

impl Resolver<'_> {
    /// Checks what an exception says by itself.
    pub(super) fn exception(&mut self, raw: &raw::Grant) -> Option<Arc<Exception>> {
        let lifts = &raw.lifts.0;
        let Some(extends) = &raw.extends else {
            if let Some(first) = lifts.first() {
                let message =
                    "only an exception has `lifts`: add `extends` with the person's grant";
                self.error(first.at, message);
            }
            return None;
        };
        self.at_most(lifts, LIFTS_MAX, "restrictions under `lifts`");
        let who = raw
            .who
            .as_ref()
            .and_then(|who| Who::read(&who.0.value).ok());
        let is_for_one = who.is_some_and(|who| {
            who.values("sub").len() == 1
                && who.claims().all(|claim| ["sub", "iss"].contains(&claim))
        });
        let budget = raw.budget.as_ref();
        let unfit = [
            (
                (!is_for_one).then_some(extends.at),
                "an exception is for one person: its `who` has one `sub`, and no other claim but `iss`. `tollgate auth people NAME` shows the subject",
            ),
            (
                raw.expires.is_none().then_some(extends.at),
                "an exception needs `expires`: give it an end",
            ),
            (
                raw.restricts.then_some(extends.at),
                "a grant has `extends` or `restricts`, not both: make two grants",
            ),
            (
                raw.revoked.then_some(extends.at),
                "an exception cannot be `revoked`, which would refuse its person under every grant: delete it to end it",
            ),
            (
                raw.rank.as_ref().map(|rank| rank.at),
                "an exception has no `rank`, since it is tried just before the grant that it extends: remove it",
            ),
            (
                budget.and_then(|budget| Some(budget.max.as_ref()?.at)),
                "an exception stays within the `max` of the grant that it extends: write `per_person`",
            ),
            (
                budget.and_then(|budget| Some(budget.window.as_ref()?.at)),
                "an exception has no `window`, since it takes that of the grant that it extends: remove it",
            ),
        ];
        for (at, message) in unfit {
            if let Some(at) = at {
                self.error(at, message);
            }
        }
        Some(Arc::new(Exception {
            extends: GrantId::new(extends),
            lifts: lifts.iter().map(|id| GrantId::new(id)).collect(),
            per_person: budget.and_then(|budget| Some(budget.per_person.as_ref()?.0)),
            inherited: Vec::new(),
        }))
    }
}

impl Resources {
    /// Completes the exceptions of this origin, and moves each before the grant that it extends.
    /// One without such a grant is barred. Returns what is wrong with those that have not expired.
    pub fn link_exceptions(
        &self,
        origin: DefinedIn,
        grants: &mut Grants,
        people: &mut [TokenHash],
    ) -> Vec<(GrantId, String)> {
        let in_order = || {
            people
                .iter()
                .filter_map(|key| Some((*key, &**grants.get(key)?)))
        };
        let now_ms = clock::now().unix_ms;
        // An expired exception in a file may have to make room for a stored one.
        let mut exceptions = in_order()
            .filter(|(_, grant)| grant.origin == origin || !grant.lives(now_ms))
            .filter_map(|(key, grant)| Some((key, grant, grant.terms.exception.as_deref()?)))
            .peekable();
        if exceptions.peek().is_none() {
            return Vec::new();
        }
        let mut by_id = GrantsById::new();
        let mut places = HashMap::new();
        for (place, (key, grant)) in in_order().enumerate() {
            // Where the files and the cluster both have an id, that of the files counts.
            by_id.entry(&grant.id).or_insert((place, grant));
            places.insert(key, (place, 1));
        }
        let mut firsts = HashMap::new();
        for (_, grant) in in_order().filter(|(_, grant)| grant.lives(now_ms) && !grant.barred) {
            if let Some(scope) = person_and_grant(grant) {
                firsts.entry(scope).or_insert(&grant.id);
            }
        }
        let mut problems = Vec::new();
        let mut linked = Vec::new();
        for (key, grant, exception) in exceptions {
            let mut whole = grant.clone();
            let mut reasons = unliftable(grant, exception, &by_id);
            let first = person_and_grant(grant).and_then(|scope| firsts.get(&scope));
            let extended = extended_grant(grant, exception, &by_id).and_then(|found| match first {
                // Only one of them could serve a call, and the other would look as if it did.
                Some(first) if **first != grant.id => Err(format!(
                    "this person has the exceptions `{first}` and `{}` to `{}`, which cannot add up: put all into one of them",
                    grant.id, exception.extends
                )),
                _ => Ok(found),
            });
            match extended {
                Ok((place, extended)) => {
                    self.inherit(&mut whole, exception, extended);
                    places.insert(key, (place, 0));
                }
                Err(why) => {
                    whole.barred = true;
                    // A person's exceptions share a limit, whose `max` only one of them may define.
                    for binding in Arc::make_mut(&mut whole.servers).values_mut() {
                        binding.budget = None;
                    }
                    reasons.push(why);
                }
            }
            if grant.lives(now_ms) {
                problems.extend(reasons.into_iter().map(|why| (grant.id.clone(), why)));
            }
            linked.push((key, Arc::new(whole)));
        }
        grants.extend(linked);
        people.sort_by_key(|key| places.get(key).copied());
        problems
    }

    /// Gives an exception the servers, the budget and the end of the grant that it extends.
    fn inherit(&self, grant: &mut Grant, exception: &Exception, extended: &Grant) {
        let mut inherited = Vec::new();
        for name in extended.servers.keys().chain(&extended.unresolved) {
            if grant.servers.contains_key(name) || grant.unresolved.contains(name) {
                continue;
            }
            match extended.servers.get(name) {
                Some(binding) => {
                    Arc::make_mut(&mut grant.servers).insert(name.clone(), binding.clone());
                }
                None => grant.unresolved.push(name.clone()),
            }
            inherited.push(name.clone());
        }
        let terms = budget_terms(exception, extended.terms.budget);
        let budget = terms.map(|terms| {
            let of_team = BudgetTerms {
                per_person: extended.terms.budget.and_then(|terms| terms.per_person),
                ..terms
            };
            let secret = &self.compile.secret;
            let budget = Budget::new(&extended.id, extended.generation, of_team, secret);
            let subject = person_and_grant(grant).and_then(|(subjects, _)| subjects.first());
            Arc::new(match exception.per_person {
                Some(amount) => budget.with_exception(subject.map_or("", String::as_str), amount),
                None => budget,
            })
        });
        for binding in Arc::make_mut(&mut grant.servers).values_mut() {
            binding.budget.clone_from(&budget);
        }
        grant.expires_ms = grant
            .expires_ms
            .into_iter()
            .chain(extended.expires_ms)
            .min();
        grant.terms = GrantTerms {
            budget: terms,
            exception: Some(Arc::new(Exception {
                inherited,
                ..exception.clone()
            })),
            ..grant.terms.extending(&extended.terms)
        };
    }
}

/// The subject of an exception, and the grant that it extends.
fn person_and_grant(grant: &Grant) -> Option<(&[String], &GrantId)> {
    Some((grant.who.as_ref()?.values("sub"), grant.extends()?))
}

fn budget_terms(exception: &Exception, extended: Option<BudgetTerms>) -> Option<BudgetTerms> {
    let Some(amount) = exception.per_person else {
        return extended;
    };
    Some(BudgetTerms {
        max: extended.and_then(|terms| terms.max),
        per_person: Some(amount).max(extended.and_then(|terms| terms.per_person)),
        window: extended.map_or(Window::Month, |terms| terms.window),
    })
}

fn extended_grant<'g>(
    grant: &Grant,
    exception: &Exception,
    by_id: &GrantsById<'g>,
) -> Result<(usize, &'g Grant), String> {
    let id = &exception.extends;
    let Some(&(place, extended)) = by_id.get(&**id) else {
        let hint = hint(grant, id, by_id);
        return Err(format!(
            "`extends`: there is no grant `{id}` with `who`{hint}"
        ));
    };
    if let Some(further) = extended.extends() {
        return Err(format!(
            "`extends`: `{id}` is an exception itself: name an ordinary grant, as it does with `{further}`"
        ));
    }
    if extended.terms.restricts {
        return Err(format!(
            "`extends`: `{id}` is a restriction: name it under `lifts`, and extend the person's grant"
        ));
    }
    Ok((place, extended))
}

/// A sentence for each entry of `lifts` that has no effect.
fn unliftable(grant: &Grant, exception: &Exception, by_id: &GrantsById<'_>) -> Vec<String> {
    let reason = |id: &GrantId| match by_id.get(&**id) {
        Some((_, restriction)) if grant.lifts(restriction) && restriction.terms.restricts => None,
        Some((_, restriction)) if restriction.terms.restricts => Some(format!(
            "`lifts`: the restriction `{id}` is in a file, so only an exception in a file can lift it"
        )),
        Some(_) => Some(format!(
            "`lifts`: `{id}` is no restriction: name a grant with `restricts`"
        )),
        None => Some(format!(
            "`lifts`: there is no restriction `{id}`{}",
            hint(grant, id, by_id)
        )),
    };
    exception.lifts.iter().filter_map(reason).collect()
}

/// What to do about an id that an exception names, and that no grant with `who` has.
fn hint(grant: &Grant, id: &str, by_id: &GrantsById<'_>) -> String {
    match (suggest(id, by_id.keys().copied()), grant.origin) {
        (Some(near), _) => format!("; did you mean `{near}`?"),
        (None, DefinedIn::File) => ": an exception in a file names only grants in files".into(),
        (None, DefinedIn::Cluster) => ": name one of `tollgate grant list`".into(),
    }
}
