//! How two configurations differ in what callers and operators may do, beside the rules inside their policies. `check --against`
//! prints these sentences, and the audit line of a reload has the first few.

use crate::view::{Grant, View};
use proto::{policy::report::compare_baselines, time::rfc3339};
use std::collections::{BTreeMap, BTreeSet};

/// A sentence for each change, with all that may allow more first. Addresses and commands are left out: they can hold secrets.
pub fn view_changes(old: &View, new: &View) -> Vec<String> {
    let parts = [
        of_baseline,
        of_grants,
        of_tokens,
        of_order,
        of_peers,
        of_operators,
    ];
    let mut changes = parts.map(|part| part(old, new)).concat();
    changes.sort_by_key(|change| !change.contains(" more: "));
    changes
}

fn of_baseline(old: &View, new: &View) -> Vec<String> {
    let changes = compare_baselines(&old.baseline, &new.baseline).into_iter();
    changes.map(|what| format!("baseline: {what}")).collect()
}

fn of_grants(old: &View, new: &View) -> Vec<String> {
    let for_people = new.grants_of_people().filter(|grant| !grant.revoked);
    let open_to_people = BTreeSet::from_iter(
        for_people
            .flat_map(|grant| grant.servers.keys())
            .map(|name| &**name),
    );
    let [old, new] = [old, new].map(|view| {
        BTreeMap::from_iter(
            view.grants
                .values()
                .filter(|grant| !grant.former)
                .map(|grant| (&grant.id, &**grant)),
        )
    });
    let mut changes = Vec::new();
    for id in old
        .keys()
        .chain(new.keys().filter(|id| !old.contains_key(*id)))
    {
        let [was, is] = [&old, &new].map(|grants| grants.get(id).copied());
        let sentences = of_people(was, is)
            .into_iter()
            .chain(of_servers(was, is, &open_to_people));
        changes.extend(sentences.map(|what| format!("grant {id}: {what}")));
    }
    changes
}

/// Tokens that a grant gains or loses, and ends that move.
fn of_tokens(old: &View, new: &View) -> Vec<String> {
    let known = BTreeSet::from_iter(old.grants.values().map(|grant| &grant.id));
    let living = new
        .grants
        .iter()
        .filter(|(_, grant)| !grant.revoked && known.contains(&grant.id));
    let sentences = living.filter_map(|(token, grant)| {
        let Some(was) = old.grants.get(token).filter(|was| was.id == grant.id) else {
            return grant
                .who
                .is_none()
                .then(|| format!("grant {}: allows more: takes another token", grant.id));
        };
        let ends = [was.expires_ms, grant.expires_ms];
        let [before, after] = ends.map(|end| end.map_or("never".to_owned(), rfc3339));
        // The people of a grant that has expired may pass on to another.
        let widens = grant.who.is_some() || ends.is_sorted_by_key(|end| end.unwrap_or(u64::MAX));
        let effect = if widens { "may allow more: " } else { "" };
        (before != after).then(|| format!("grant {}: {effect}expires {before} → {after}", grant.id))
    });
    let kept = BTreeSet::from_iter(new.grants.values().map(|grant| &grant.id));
    let ended = old.grants.iter().filter(|(token, grant)| {
        grant.who.is_none() && kept.contains(&grant.id) && !new.grants.contains_key(*token)
    });
    let sentences =
        sentences.chain(ended.map(|(_, grant)| format!("grant {}: loses a token", grant.id)));
    BTreeSet::from_iter(sentences).into_iter().collect()
}

/// The first grant that matches a person and has a server decides there.
fn of_order(old: &View, new: &View) -> Vec<String> {
    let places = BTreeMap::from_iter(old.grants_of_people().map(|grant| &grant.id).zip(0..));
    let kept = new.grants_of_people().filter(|grant| !grant.revoked);
    let kept = Vec::from_iter(kept.filter_map(|grant| places.get_key_value(&grant.id)));
    let swapped = kept.windows(2).filter(|pair| pair[0].1 > pair[1].1);
    swapped
        .map(|pair| {
            format!(
                "grant {}: may allow more: now comes before the grant {}",
                pair[0].0, pair[1].0
            )
        })
        .collect()
}

/// Servers, deciders and issuers.
fn of_peers(old: &View, new: &View) -> Vec<String> {
    let mut changes = Vec::new();
    for (name, is) in &new.servers {
        let Some(was) = old.servers.get(name) else {
            changes.push(format!("server {name}: is new"));
            continue;
        };
        let pin = format!(
            "`pin`, from {} to {},",
            was.rules.pin.as_str(),
            is.rules.pin.as_str()
        );
        let parts = [
            (
                "its address, command or credential",
                was.transport != is.transport,
            ),
            (&*pin, was.rules.pin != is.rules.pin),
            ("an override", was.rules.overrides != is.rules.overrides),
            ("`roots`", was.roots != is.roots),
            ("`state`", was.state != is.state),
            ("`extra_methods`", was.extra_methods != is.extra_methods),
        ];
        let changed = parts.iter().filter(|(_, differs)| *differs);
        changes.extend(
            changed.map(|(what, _)| format!("server {name}: may allow more: {what} changes")),
        );
    }
    let removed = old
        .servers
        .keys()
        .filter(|name| !new.servers.contains_key(*name));
    changes.extend(removed.map(|name| format!("server {name}: is removed")));
    for (name, is) in new.deciders.iter() {
        if old.deciders.get(name).is_some_and(|was| {
            was.target != is.target
                || was.cache < is.cache
                || (&was.words, was.encodes_ids) != (&is.words, is.encodes_ids)
        }) {
            changes.push(format!(
                "decider {name}: may allow more: its address, headers, words or cache change"
            ));
        }
    }
    for is in &new.auth.issuers {
        if old.auth.issuer(&is.name).is_none_or(|was| was != is) {
            changes.push(format!(
                "issuer {}: may allow more: is new, or has other settings",
                is.name
            ));
        }
    }
    changes
}

fn of_operators(old: &View, new: &View) -> Vec<String> {
    let mut changes = Vec::new();
    for is in new.admin_people.iter() {
        let what = match old.admin_people.iter().find(|was| was.name == is.name) {
            Some(was) if was == is => continue,
            None => format!("allows more: comes with the role {}", is.role.as_str()),
            Some(was) if was.role < is.role => {
                format!(
                    "allows more: the role {} → {}",
                    was.role.as_str(),
                    is.role.as_str()
                )
            }
            Some(was)
                if (was.token, was.certificate, &was.who)
                    == (is.token, is.certificate, &is.who) =>
            {
                format!("the role {} → {}", was.role.as_str(), is.role.as_str())
            }
            Some(_) => "may allow more: has another token, certificate or `who`".to_owned(),
        };
        changes.push(format!("person {}: {what}", is.name));
    }
    let mut last_place = None;
    for was in old.admin_people.iter() {
        let what = match (
            new.admin_people.iter().position(|is| is.name == was.name),
            &was.who,
        ) {
            (None, None) => "is removed",
            (None, Some(_)) => {
                "may allow more: is removed, and its accounts pass on to the next entry that matches them"
            }
            (Some(place), Some(_)) if last_place.replace(place) > Some(place) => {
                "may allow more: now comes before another entry"
            }
            (Some(_), _) => continue,
        };
        changes.push(format!("person {}: {what}", was.name));
    }
    if old.admin_access != new.admin_access {
        changes
            .push("admin: may allow more: the token, the authority or its role changes".to_owned());
    }
    changes
}

/// Whom a grant for people no longer takes, a later grant may take.
fn of_people(was: Option<&Grant>, is: Option<&Grant>) -> Option<String> {
    let [before, after] = [was, is].map(|grant| {
        let verb = if grant?.revoked { "revokes" } else { "is for" };
        Some(format!("{verb} {}", grant?.who.as_ref()?))
    });
    match (before, after) {
        (before, after) if before == after => None,
        (None, after) => after,
        (Some(before), after) => Some(format!(
            "may allow more: {before} → {}",
            after.as_deref().unwrap_or("names nobody")
        )),
    }
}

/// `open_to_people` are the servers that any grant for people has now.
fn of_servers(
    was: Option<&Grant>,
    is: Option<&Grant>,
    open_to_people: &BTreeSet<&str>,
) -> Vec<String> {
    let [old, new] = [was, is].map(|grant| {
        let bindings = grant
            .filter(|grant| !grant.revoked)
            .into_iter()
            .flat_map(|grant| &grant.servers);
        BTreeMap::from_iter(
            bindings.filter_map(|(server, binding)| Some((server, &binding.policy.as_ref()?.name))),
        )
    });
    let gained = new
        .iter()
        .filter_map(|(server, policy)| match old.get(server) {
            None => Some(format!(
                "allows more: gains the server {server} with the policy {policy}"
            )),
            Some(before) => (before != policy)
                .then(|| format!("may allow more: the policy at {server}: {before} → {policy}")),
        });
    let lost = old.keys().filter(|server| !new.contains_key(*server));
    let is_for_people = is.is_some_and(|grant| grant.who.is_some() && !grant.revoked);
    let lost = lost.map(|server| {
        if is_for_people && open_to_people.contains(&***server) {
            format!("may allow more: loses the server {server}, where its people pass on to another grant")
        } else {
            format!("loses the server {server}")
        }
    });
    gained.chain(lost).collect()
}
