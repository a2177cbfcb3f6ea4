//! Whose each counter is, and whether it is in force.
//!
//! The ledger and this node's memory keep a counter until its window is over, so neither says
//! whether a call would still be charged to it. The grants of the active View say that.

use super::{Sources, counter_key};
use crate::{
    AdminState,
    nodes::{fleet, names::GrantLimit},
};
use daemon_base::view::View;
use proto::admin::{Counter, CounterState, nodes::GetNode};
use proto_ledger::{
    command::Role,
    limit::{CounterKey, HashKey, Identity, Limit, Scope, identity},
    time::Now,
};
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    time::Duration,
};

/// How long another node may take to report on its files.
const REPORT_WAIT: Duration = Duration::from_secs(1);

/// Names the counters that this node has not served, and gives each its state. `person` is the
/// owner who was searched for. An ended counter of an unknown limit is dropped, since not even
/// the unit of its amounts is known.
pub(super) async fn settle(
    from: &Sources<'_>,
    counters: &mut Vec<Counter>,
    person: Option<&str>,
    now: Now,
) {
    let Some(view) = from.view else { return };
    let charges = Charges::of(view, from.handle.secret(), counters, person, now);
    for counter in counters.iter_mut() {
        charges.judge(counter);
    }
    keep_those_of_other_files(from, counters).await;
    counters.retain(|counter| !counter.has_ended() || !counter.limit.is_empty());
    for counter in counters.iter_mut().filter(|counter| counter.has_ended()) {
        counter.used_permille = 0;
    }
}

/// A counter of no grant that this node knows is in force if a node with other files has used it.
async fn keep_those_of_other_files(from: &Sources<'_>, counters: &mut [Counter]) {
    let Some(state) = from.fleet else { return };
    let mut doubtful = Vec::new();
    for counter in counters {
        if !counter.has_ended() || !counter.scope_value.is_empty() || state.is_alone {
            continue;
        }
        if from.handle.role() == Role::Voter {
            let defined = from.handle.applied_max(hashes(counter).0).await;
            doubtful.extend(defined.map(|_| counter));
        } else if counter.limit.is_empty() && counter.max != "0" {
            // A lease client can ask no other node, and has no copy of the ledger.
            counter.state = CounterState::InForce;
        }
    }
    if doubtful.is_empty() {
        return;
    }
    let holders = doubtful.iter().flat_map(|counter| &counter.holders);
    let holders: BTreeSet<_> = holders.map(|holder| &*holder.node).collect();
    let others = with_other_files(state, &holders).await;
    for counter in doubtful {
        if counter
            .holders
            .iter()
            .any(|holder| others.contains(&holder.node))
        {
            counter.state = CounterState::InForce;
        }
    }
}

/// Those of the named nodes whose files may have grants that this node's files lack.
async fn with_other_files(state: &AdminState, names: &BTreeSet<&str>) -> Vec<String> {
    let Some(view) = state.views.load() else {
        return Vec::new();
    };
    let digests = state.digests.of(view, state.reload_state.files()).await;
    let digest = digests.all.map(|digest| format!("{digest:016x}"));
    let request = GetNode::default();
    let mut others =
        fleet::ask_among(state, |name| names.contains(name), &request, REPORT_WAIT).await;
    others
        .replies
        .retain(|(_, other)| !other.has_only_settings && other.digest != digest);
    others.replies.into_iter().map(|(name, _)| name).collect()
}

fn hashes(counter: &Counter) -> (Identity, CounterKey) {
    let [limit, key] = [&counter.identity, &counter.counter]
        .map(|text| counter_key(text).map_or(0, |hash| hash.0));
    (Identity(limit), CounterKey(key))
}

/// What the calls of a View's grants are charged to.
struct Charges<'a> {
    secret: HashKey,
    /// The scope's value of each counter whose key follows from a grant, even a revoked one.
    names: HashMap<CounterKey, &'a str>,
    /// The limits of the grants that are neither revoked nor expired.
    limits: HashMap<Identity, ChargedLimit<'a>>,
}

struct ChargedLimit<'a> {
    limit: &'a Limit,
    /// People have counters of their own, and the View does not know their keys.
    is_personal: bool,
    /// For each value of the scope, the text that stands for it in the keys of counters.
    owners: HashMap<&'a str, &'a str>,
}

impl<'a> Charges<'a> {
    /// Covers only these counters.
    fn of(
        view: &'a View,
        secret: HashKey,
        counters: &[Counter],
        person: Option<&'a str>,
        now: Now,
    ) -> Self {
        let wanted: HashSet<_> = counters.iter().map(|counter| hashes(counter).0).collect();
        let mut names = HashMap::new();
        let mut limits = HashMap::new();
        let is_wanted = |bound: &GrantLimit<'_>| wanted.contains(&bound.limit.identity);
        let ids = counters.iter().map(|counter| &*counter.scope_value);
        let ids: HashSet<_> = ids.chain(person).collect();
        let named = ids.into_iter().flat_map(|id| view.grants.named(id));
        let likely = GrantLimit::with_gates(view.grants.samples().into_iter().chain(named));
        let nameless = counters
            .iter()
            .filter(|counter| counter.scope_value.is_empty());
        let mut nameless: HashSet<_> = nameless.map(|counter| hashes(counter).1).collect();
        let mut found: Vec<_> = likely.filter(is_wanted).collect();
        for key in found.iter().filter_map(|bound| bound.counter(&secret)) {
            nameless.remove(&key);
        }
        // Only a counter that this node has not served needs a search among all grants.
        for bound in GrantLimit::with_gates(view.grants.values()) {
            if nameless.is_empty() {
                break;
            }
            if is_wanted(&bound)
                && bound
                    .counter(&secret)
                    .is_some_and(|key| nameless.remove(&key))
            {
                found.push(bound);
            }
        }
        for bound in found {
            let limit = &**bound.limit;
            names.extend(bound.counter(&secret).zip(Some(bound.scope_value)));
            let of_person = person.and_then(|person| bound.counter_of_person(&secret, person));
            names.extend(of_person.zip(person));
            if now.unix_ms < bound.end_ms {
                let charged = limits
                    .entry(limit.identity)
                    .or_insert_with(|| ChargedLimit {
                        limit,
                        is_personal: false,
                        owners: HashMap::new(),
                    });
                let is_shared = matches!(limit.scope, Scope::Server | Scope::All);
                let owner = if is_shared {
                    bound.scope_value
                } else {
                    bound.owner
                };
                charged.is_personal |= bound.is_for_people && !is_shared;
                charged.owners.insert(bound.scope_value, owner);
            }
        }
        let mut charges = Self {
            secret,
            names,
            limits,
        };
        charges.name_former_owners(view, counters);
        charges
    }

    /// A counter without a name is taken for a person's. So this names those of grants with tokens
    /// that no longer have a limit which people still have.
    fn name_former_owners(&mut self, view: &'a View, counters: &[Counter]) {
        let is_doubtful = |(limit, key): &(Identity, CounterKey)| {
            let is_personal = self
                .limits
                .get(limit)
                .is_some_and(|charged| charged.is_personal);
            is_personal && !self.names.contains_key(key)
        };
        let nameless = counters
            .iter()
            .filter(|counter| counter.scope_value.is_empty());
        let (limits, keys): (HashSet<_>, HashSet<_>) =
            nameless.map(hashes).filter(is_doubtful).unzip();
        for limit in limits {
            for grant in view.grants.values().filter(|grant| grant.who.is_none()) {
                let owner = grant.keys.owner(&grant.id);
                let key = identity::counter_key(&self.secret, limit, owner, None);
                if keys.contains(&key) {
                    self.names.insert(key, &grant.id);
                }
            }
        }
    }

    fn judge(&self, counter: &mut Counter) {
        let (limit, key) = hashes(counter);
        let name = self.names.get(&key);
        if let Some(name) = name {
            counter.scope_value = (*name).to_owned();
        }
        counter.state = CounterState::Ended;
        let Some(charged) = self.limits.get(&limit) else {
            return;
        };
        let value = counter.key.as_deref();
        let is_charged = match (
            &*counter.scope_value,
            charged.owners.get(&*counter.scope_value),
        ) {
            // Without a name, the key says nothing about a person, a session or a value.
            ("", _) => {
                charged.is_personal
                    || charged.limit.has_key
                    || charged.limit.scope == Scope::Session
            }
            _ if value.is_some() != charged.limit.has_key => false,
            // A value that was shortened or hidden for display does not give the counter's key.
            (_, Some(_))
                if value.is_some_and(|value| value.ends_with('…') || value == "(hidden)") =>
            {
                true
            }
            (_, Some(owner)) => {
                let is_present = identity::counter_key(&self.secret, limit, owner, value) == key;
                if !is_present {
                    // An earlier grant has had this id.
                    counter.scope_value.insert_str(0, "deleted:");
                }
                is_present
            }
            (person, None) if person.starts_with("person/") => charged.is_personal,
            (_, None) => charged.limit.scope == Scope::Session && name.is_none(),
        };
        if is_charged {
            counter.state = CounterState::InForce;
        }
    }
}
