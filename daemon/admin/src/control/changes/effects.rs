//! What is known about the effects of changes. A change that no rule here covers may allow more.

use super::{
    Difference,
    Effect::{self, AllowsMore, Harmless, MayAllowMore},
    condensed,
    configuration::Part,
    keys::{self, ChangedKey},
};
use daemon_base::view::{PinMode, View};
use daemon_config::{
    keys::KeyProperty,
    units::{ByteSize, HumanDuration},
};
use proto::{admin::people::AdminRole, identity::Who};
use proto_ledger::time::parse_rfc3339;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    cmp::Ordering,
    collections::{BTreeSet, HashSet},
};

/// Keys that have no part in any decision are not reported.
fn is_without_effect(part: Part, path: &[&str]) -> bool {
    part.keys().changes_of(path) == KeyProperty::NoEffect
}

/// What is known besides the two documents.
pub(super) enum Context<'v> {
    /// The documents say what one node serves, so changes are described by their meaning.
    Served {
        /// The servers that any grant for people has after the change.
        open_to_people: BTreeSet<&'v str>,
        /// People can sign in, perhaps with stored grants that the comparison does not have.
        has_people: bool,
    },
    /// Each node combines stored documents with its own files, so changes are described by key.
    Stored,
}

impl<'v> Context<'v> {
    pub(super) fn of(view: &'v View) -> Self {
        let grants = view.grants_of_people().filter(|grant| !grant.revoked);
        let servers = grants.flat_map(|grant| grant.servers.keys());
        Self::Served {
            open_to_people: servers.map(|name| &**name).collect(),
            has_people: !view.auth.issuers.is_empty(),
        }
    }

    fn is_served(&self) -> bool {
        matches!(self, Self::Served { .. })
    }

    fn may_have_people(&self) -> bool {
        match self {
            Self::Served { has_people, .. } => *has_people,
            Self::Stored => true,
        }
    }

    /// Whether the callers of a grant that has lost a server may reach it in another way.
    fn may_reach(&self, grant: &Value, server: &str) -> bool {
        match self {
            Self::Served { open_to_people, .. } => {
                has_who(grant) && grant["revoked"] != true && open_to_people.contains(server)
            }
            Self::Stored => has_who(grant) || !grant["access"].is_null(),
        }
    }
}

/// The differences between two documents of a part. `None` stands for a part that is not there.
pub(super) fn differences(
    context: &Context<'_>,
    part: Part,
    was: Option<Value>,
    is: Option<Value>,
) -> Vec<Difference> {
    let one = |effect, what: &str| vec![Difference::new(effect, what)];
    let by_key = |was: &Value, is: &Value| of_keys(context, part, was, is);
    let is_served = context.is_served();
    match (part, was, is) {
        // `apply` changes a revoked grant only to revoke more people.
        (Part::Grant, _, Some(is)) if !is_served && is["revoked"] == true => Vec::new(),
        (Part::Grant, was, is) if was.iter().chain(&is).any(restricts) => {
            of_restriction(context, was, is)
        }
        (Part::Grant, was, is) if was.iter().chain(&is).any(is_exception) => of_exception(was, is),
        (_, Some(was), Some(is)) => by_key(&was, &is),

        (Part::Grant, None, Some(is)) if is_served => {
            let whom = people(&is).map(|whom| Difference::new(Harmless, &whom));
            let gains = by_key(&emptied(&is, "access"), &is);
            whom.into_iter().chain(gains).collect()
        }
        (Part::Grant, None, Some(is)) if has_who(&is) => by_key(&json!({}), &is),
        // Nobody knows a token of a grant that `apply` creates.
        (Part::Grant, None, Some(_)) => Vec::new(),
        (Part::Server, None, Some(_)) => {
            let what = "each access set whose patterns match its name now covers it";
            let mut all = one(MayAllowMore, what);
            all.extend(is_served.then(|| Difference::new(Harmless, "is new")));
            all
        }
        (Part::Person, None, Some(is)) => {
            let role = is["role"].as_str().unwrap_or_default();
            one(AllowsMore, &format!("comes with the role {role}"))
        }
        (_, None, Some(_)) => one(MayAllowMore, "is new"),

        (Part::Grant, Some(was), None) if is_served => by_key(&was, &emptied(&was, "who")),
        (Part::Grant, Some(was), None) if has_who(&was) => one(
            MayAllowMore,
            "its people pass on to the next grant that matches them",
        ),
        (Part::Person, Some(was), None) if has_who(&was) => one(
            MayAllowMore,
            "is removed, and its accounts pass on to the next entry that matches them",
        ),
        (_, Some(_), None) if is_served => one(Harmless, "is removed"),
        (_, _, None) => Vec::new(),
    }
}

fn restricts(grant: &Value) -> bool {
    grant["restricts"] == true
}

/// The differences of a grant that is a restriction on one side, or on both.
fn of_restriction(context: &Context<'_>, was: Option<Value>, is: Option<Value>) -> Vec<Difference> {
    let one = |effect, what: &str| vec![Difference::new(effect, what)];
    match (was, is) {
        (None, is) => {
            let whom = is.as_ref().and_then(people).unwrap_or_default();
            one(Harmless, &format!("is new, and {whom}"))
        }
        (Some(was), Some(is)) if restricts(&was) && restricts(&is) => {
            let changed = keys::changed(Part::Grant, &was, &is).into_iter();
            let changed = changed.filter(|key| !is_without_effect(Part::Grant, &key.path));
            let difference = |key: ChangedKey<'_>| {
                // A new pattern can take servers from one with a stricter policy.
                let gains_server =
                    context.is_served() && key.path[0] == "servers" && key.was.is_none();
                let effect = if gains_server { Harmless } else { MayAllowMore };
                Difference::new(effect, &key.sentence)
            };
            changed.map(difference).collect()
        }
        (Some(was), _) if restricts(&was) => one(
            AllowsMore,
            "no longer restricts: its people get all that their grants give",
        ),
        (Some(_), _) => one(
            MayAllowMore,
            "becomes a restriction, and its people pass on to the next grant that matches them",
        ),
    }
}

fn is_exception(grant: &Value) -> bool {
    grant["extends"].is_string()
}

/// The differences of a grant that is an exception on one side, or on both. Even an earlier end
/// may allow more, because the extended grant can have a larger amount or a looser policy.
fn of_exception(was: Option<Value>, is: Option<Value>) -> Vec<Difference> {
    let Some(is) = is else {
        let end = was.as_ref().and_then(|was| was["expires"].as_str());
        let end_ms = end.and_then(|end| parse_rfc3339(end).ok());
        let has_expired = end_ms.is_some_and(|end_ms| end_ms <= daemon_base::clock::now().unix_ms);
        let effect = if has_expired { Harmless } else { MayAllowMore };
        return vec![Difference::new(
            effect,
            "is removed, and its person has the extended grant again",
        )];
    };
    let new = is["extends"].as_str().filter(|_| was.is_none());
    let new =
        new.map(|id| Difference::new(AllowsMore, &format!("is an exception to the grant {id}")));
    let was = was.unwrap_or_else(|| {
        // Of a new one, the reader is told for whom it is, until when, and what it gives.
        let mut bare = is.as_object().cloned().unwrap_or_default();
        bare.retain(|key, _| !["who", "expires", "budget"].contains(&key.as_str()));
        for (key, nothing) in [
            ("servers", json!({})),
            ("lifts", json!([])),
            ("access", json!([])),
        ] {
            bare.entry(key).and_modify(|value| *value = nothing);
        }
        Value::Object(bare)
    });
    let changed = keys::changed(Part::Grant, &was, &is).into_iter();
    let changed = changed.filter(|key| !is_without_effect(Part::Grant, &key.path));
    let changed = changed.map(|key| Difference::new(MayAllowMore, &key.sentence));
    new.into_iter().chain(changed).collect()
}

/// A grant without its servers and this key stands for one that is not there.
fn emptied(grant: &Value, key: &str) -> Value {
    let mut keys = grant.as_object().cloned().unwrap_or_default();
    keys.insert("servers".to_owned(), json!({}));
    keys.remove(key);
    Value::Object(keys)
}

fn of_keys(context: &Context<'_>, part: Part, old: &Value, new: &Value) -> Vec<Difference> {
    let mut all = Vec::new();
    for key in keys::changed(part, old, new) {
        if is_without_effect(part, &key.path) {
            continue;
        }
        let difference = match meaning(context, part, [old, new], &key) {
            Some((effect, meaning)) if context.is_served() => Difference::new(effect, &meaning),
            Some((Harmless, _)) => Difference::new(Harmless, &key.sentence),
            Some(_) | None if is_harmless(part, &key) => Difference::new(Harmless, &key.sentence),
            Some(_) | None => Difference::new(MayAllowMore, &key.sentence),
        };
        // One pattern of a set can give a grant many servers.
        let likeness = match (part, &key.path[..]) {
            (Part::Grant, ["servers", _]) => format!("{:?}", (key.was, key.is, difference.effect)),
            _ => difference.sentence.clone(),
        };
        all.push((likeness, difference));
    }
    let mut all = condensed(all, |_| "servers");
    // Several keys can have one meaning, such as the claims of `who`.
    let mut said = BTreeSet::new();
    all.retain(|difference| said.insert(difference.sentence.clone()));
    all
}

/// The effect of a changed key and its description, if a rule knows them.
fn meaning(
    context: &Context<'_>,
    part: Part,
    [old, new]: [&Value; 2],
    key: &ChangedKey<'_>,
) -> Option<(Effect, String)> {
    let [was, is] = [key.was, key.is].map(|value| value.and_then(Value::as_str));
    // People whom a grant no longer admits may pass on to another one, and tokens cannot.
    let is_for_people = has_who(old) || has_who(new);
    Some(match (part, &key.path[..]) {
        (Part::Grant, ["servers", server]) => match (was, is) {
            (Some(was), Some(is)) => (
                MayAllowMore,
                format!("the policy at {server}: {was} → {is}"),
            ),
            (None, Some(is)) => (
                AllowsMore,
                format!("gains the server {server} with the policy {is}"),
            ),
            _ if key.was.is_none() => return None,
            _ if context.may_reach(new, server) => (
                MayAllowMore,
                format!("loses the server {server}, where its people pass on to another grant"),
            ),
            _ => (Harmless, format!("loses the server {server}")),
        },
        (Part::Grant, ["who" | "revoked", ..]) if is_for_people => {
            let [before, after] =
                [old, new].map(|own| people(own).unwrap_or("names nobody".into()));
            (MayAllowMore, format!("{before} → {after}"))
        }
        (Part::Grant, [state @ ("revoked" | "unusable")])
            if !is_for_people && new[*state] == true =>
        {
            (Harmless, format!("is {state}"))
        }
        (Part::Grant, ["tokens", _]) if key.is.is_none() => (Harmless, "loses a token".into()),
        (Part::Grant, [name, ..]) if !is_for_people && new["revoked"] == true => {
            (Harmless, format!("`{name}` changes"))
        }
        (Part::Grant, ["tokens", _]) if key.was.is_none() => {
            (AllowsMore, "takes another token".into())
        }
        (Part::Grant, ["tokens", _] | ["expires"]) => {
            let end_ms = |end: Option<&str>| end.map_or(Ok(u64::MAX), parse_rfc3339).ok();
            let widens = is_for_people || end_ms(is)? > end_ms(was)?;
            let effect = if widens { MayAllowMore } else { Harmless };
            let [before, after] = [was, is].map(|end| end.unwrap_or("never"));
            let advice = Some(
                ". Its people then pass on to their next grant: to restrict them, use `restricts`",
            );
            let advice = advice.filter(|_| is_for_people && is.is_some());
            (
                effect,
                format!("expires {before} → {after}{}", advice.unwrap_or_default()),
            )
        }
        // People whose grant loses a server pass on to the next one, which may allow more.
        (Part::Access, ["except"]) if !context.may_have_people() && has_all(key.is, key.was) => {
            (Harmless, key.sentence.clone())
        }
        (Part::Server, ["pin"]) => {
            let [was, is] = [was, is].map(|mode| mode.unwrap_or(PinMode::default().as_str()));
            let is_stricter = is == PinMode::Enforce.as_str() || was == PinMode::Off.as_str();
            let effect = if is_stricter { Harmless } else { MayAllowMore };
            (effect, format!("`pin`, from {was} to {is}, changes"))
        }
        (Part::Person, ["role"]) => {
            let [before, after] = [key.was?, key.is?].map(|own| AdminRole::deserialize(own).ok());
            let effect = if before? < after? {
                AllowsMore
            } else {
                Harmless
            };
            (effect, format!("the role {} → {}", was?, is?))
        }
        (Part::Person, ["token_sha256" | "certificate_sha256" | "who", ..]) => (
            MayAllowMore,
            "has another token, certificate or `who`".into(),
        ),
        _ => return None,
    })
}

/// Whether a changed setting of the gateway or of a server is known to let no further call pass.
fn is_harmless(part: Part, key: &ChangedKey<'_>) -> bool {
    let order = amounts(key).map(|[was, is]| is.cmp(&was));
    match part.keys().changes_of(&key.path) {
        KeyProperty::Harmless => true,
        KeyProperty::LowerIsStricter => order.is_some_and(Ordering::is_le),
        KeyProperty::HigherIsStricter => order.is_some_and(Ordering::is_ge),
        KeyProperty::FewerIsStricter => has_all(key.was, key.is),
        _ => is_stricter_value(part, key),
    }
}

/// The same for the keys whose values have an order of their own.
fn is_stricter_value(part: Part, key: &ChangedKey<'_>) -> bool {
    match (part, &key.path[..]) {
        (Part::Settings, ["audit", "sink", "file", "retain"]) => key.is == Some(&json!("required")),
        (Part::Settings, ["cluster", "when_silent"]) => {
            key.is == Some(&json!("deny")) || key.was == Some(&json!("allow"))
        }
        (Part::Settings, ["cluster", "commands_from_cluster"]) => key.is == Some(&json!(false)),
        (Part::Settings, ["cluster", "backups", ..]) => key.is.is_some_and(|own| !own.is_null()),
        (Part::Grant, ["budget"]) | (Part::Server, ["prices"]) if key.was.is_none() => true,
        (Part::Grant, ["budget", "max" | "per_person"]) => {
            let [was, is] = [key.was, key.is].map(|own| own.and_then(Value::as_f64));
            is.is_some_and(|is| was.is_none_or(|was| is <= was))
        }
        (Part::Server, ["prices"]) => key
            .was
            .zip(key.is)
            .is_some_and(|(was, is)| costs_as_much(was, is)),
        (Part::Server, ["limits"]) => {
            let [was, is] = [key.was, key.is].map(|own| own.and_then(Value::as_array));
            let is_kept = |old| (is.into_iter().flatten()).any(|new| admits_no_more(old, new));
            was.into_iter().flatten().all(is_kept)
        }
        _ => false,
    }
}

/// Whether a server's new limit has the counter of an old one, and at most its `max`.
fn admits_no_more(old: &Value, new: &Value) -> bool {
    let same = ["tools", "counter", "window", "rolling", "on_unreachable"];
    let is_lower = |key: &&str| new[key].as_u64() <= old[key].as_u64();
    same.iter().all(|key| new[key] == old[key]) && ["max", "max_in_flight"].iter().all(is_lower)
}

/// Whether no call gets cheaper. A new entry could take a tool from a pattern with a higher price.
fn costs_as_much(was: &Value, is: &Value) -> bool {
    let price = |entry: &Value| entry.as_f64().or(entry["price"].as_f64());
    let (Value::Object(was), Value::Object(is)) = (was, is) else {
        return false;
    };
    let is_kept = |(tool, old): (&String, &Value)| {
        is.get(tool).is_some_and(|new| {
            price(new) >= price(old) && ["times", "default"].iter().all(|key| new[key] == old[key])
        })
    };
    let has_patterns = is.keys().any(|tool| tool.contains('*'));
    was.iter().all(is_kept) && (was.len() == is.len() || !has_patterns)
}

/// Both values, if they are numbers, durations or sizes.
fn amounts(key: &ChangedKey<'_>) -> Option<[u128; 2]> {
    let amount = |value: Option<&Value>| match value? {
        Value::String(text) => (text.parse().map(|own: HumanDuration| own.0.as_millis()))
            .or_else(|_| text.parse().map(|own: ByteSize| own.0.into()))
            .ok(),
        other => other.as_u64().map(u128::from),
    };
    Some([amount(key.was)?, amount(key.is)?])
}

/// Whether one list has every item of another. A list that is not there is empty.
fn has_all(one: Option<&Value>, other: Option<&Value>) -> bool {
    let [one, other] =
        [one, other].map(|own| own.filter(|own| !own.is_null()).map_or(&[][..], items));
    let known: HashSet<_> = one.iter().collect();
    other.iter().all(|item| known.contains(item))
}

/// A single value stands for a list of one.
fn items(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn has_who(document: &Value) -> bool {
    !document["who"].is_null()
}

/// Whom a grant for people admits or revokes.
fn people(grant: &Value) -> Option<String> {
    let who = Who::read(grant.get("who")?).ok()?;
    let verb = match grant {
        _ if grant["revoked"] == true => "revokes",
        _ if restricts(grant) => "restricts",
        _ => "is for",
    };
    Some(format!("{verb} {who}"))
}
