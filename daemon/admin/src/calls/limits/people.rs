//! The counters of people. The ledger knows only their keys, so a node that has not served a
//! person finds their counters by hashing each known person's key.

use super::{
    Known, LedgerCopy, Nodes, QUERIES_MAX, Sources, counter, counter_key, is_gate, joined_all,
    report, standing,
};
use crate::{
    AdminState,
    people::roster::{self, Member},
};
use daemon_api::error::AdminError;
use daemon_base::{
    clock,
    view::{Grant, View},
};
use daemon_core::state::limiter::Filter;
use http::StatusCode;
use proto::admin::{COUNTERS_MAX, Counter, Limits};
use proto_ledger::limit::{
    CounterKey, HashKey, Identity, Kind, Limit, Scope, identity,
    ledger::{Counters, ROWS_MAX},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::timeout;

/// How long a list of counters waits for the names of its people.
const NAMES_WAIT: Duration = Duration::from_secs(2);

/// The limits of a grant of which each person has counters of their own.
fn personal_limits(grant: &Grant) -> BTreeMap<Identity, &Limit> {
    let limits = grant.servers.values().flat_map(|binding| {
        let of_policy = binding.policy.iter().flat_map(|policy| &policy.limits);
        of_policy.chain(binding.budget.iter().flat_map(|budget| budget.limits()))
    });
    limits
        .filter(|limit| !matches!(limit.scope, Scope::Server | Scope::All))
        .filter(|limit| limit.variant.is_none())
        .map(|limit| (limit.identity, &**limit))
        .collect()
}

/// Whether a person has one counter of this limit in the ledger, whose key can be computed.
fn has_one_counter(limit: &Limit) -> bool {
    !limit.has_key && limit.scope != Scope::Session && limit.kind != Kind::InFlight
}

fn key_of(secret: &HashKey, limit: Identity, member: &Member) -> CounterKey {
    identity::counter_key(secret, limit, &member.owner, None)
}

/// Names the people of the counters that have no name yet, if the roster comes in time.
pub(crate) async fn name_all(state: &AdminState, view: &Arc<View>, counters: &mut [Counter]) {
    let limits = view.with_who().flat_map(|grant| personal_limits(grant));
    let limits: BTreeMap<_, _> = limits.collect();
    let lacks_name = |counter: &Counter| {
        let owner = &counter.scope_value;
        let limit = counter_key(&counter.identity).and_then(|hash| limits.get(&Identity(hash.0)));
        let may_be_found = owner.is_empty() && limit.is_some_and(|limit| has_one_counter(limit));
        counter.person.is_none() && (may_be_found || owner.starts_with("person/"))
    };
    if counters.iter().any(lacks_name)
        && let Ok(Ok(members)) = timeout(NAMES_WAIT, roster::members(state, view)).await
    {
        let members: Vec<_> = members.iter().collect();
        name(&state.cluster.secret(), &members, counters);
    }
}

fn name(secret: &HashKey, members: &[&Member], counters: &mut [Counter]) {
    let unowned = counters
        .iter()
        .filter(|counter| counter.scope_value.is_empty());
    let hashes =
        |counter: &Counter| counter_key(&counter.identity).zip(counter_key(&counter.counter));
    let (limits, keys): (HashSet<_>, HashSet<_>) = unowned.filter_map(hashes).unzip();
    let mut by_key = HashMap::new();
    for limit in limits {
        let keyed = |member: &&'_ Member| key_of(secret, Identity(limit.0), member);
        let all = members.iter().map(|member| (keyed(member), *member));
        by_key.extend(all.filter(|(key, _)| keys.contains(key)));
    }
    let by_owner: HashMap<_, _> = members
        .iter()
        .map(|member| (&*member.owner, *member))
        .collect();
    for counter in counters {
        let hashed = counter_key(&counter.counter).and_then(|key| by_key.get(&key));
        if let Some(member) = hashed.or_else(|| by_owner.get(&*counter.scope_value)) {
            counter.scope_value.clone_from(&member.owner);
            counter.person = Some(member.names.short(&member.person.subject));
        }
    }
}

/// The counters that a grant's people have of its limits, the fullest first.
pub(crate) async fn of_grant(
    state: &AdminState,
    view: Arc<View>,
    id: &str,
) -> Result<Limits, AdminError> {
    let limits = personal_limits(roster::grant(&view, id)?);
    let everybody = roster::members(state, &view).await?;
    let has_grant = |member: &&Member| member.grants.iter().any(|grant| grant == id);
    let members: Vec<_> = everybody.iter().filter(has_grant).collect();
    let secret = state.cluster.secret();
    let queries = queries(&secret, &limits, &members);
    let mut is_cut = queries.len() > QUERIES_MAX;
    report(&state.limiter).await;
    let mut rows = Vec::new();
    for query in queries.into_iter().take(QUERIES_MAX) {
        let why = "the counters cannot be read now: see `tollgate cluster status`";
        let read = LedgerCopy::Leader.read(&state.cluster, query).await;
        let (found, total) = read.ok_or((StatusCode::SERVICE_UNAVAILABLE, why.to_owned()))?;
        is_cut |= total > found.len() as u64;
        rows.extend(found);
    }

    let now = clock::now();
    let from = Sources {
        limiter: &state.limiter,
        handle: &state.cluster,
        view: Some(&view),
        fleet: None,
    };
    let nodes = Nodes::known(state.cluster.members().await);
    let mut counters = joined_all(&from, &rows, &Known::of(&view), &nodes, now);
    // Calls in flight are counted by each node, outside the ledger.
    for limit in limits.values().filter(|limit| limit.kind == Kind::InFlight) {
        let filter = Filter {
            identity: Some(limit.identity),
            text: None,
            fullest: true,
            most: None,
        };
        let local = state.limiter.find(&filter, now).states;
        counters.extend(local.iter().filter(|state| is_gate(state)).map(counter));
    }
    name(&secret, &members, &mut counters);
    counters.retain(|counter| counter.person.is_some());
    standing::settle(&from, &mut counters, None, now).await;
    counters.sort_by_key(|counter| Reverse(counter.used_permille));
    let total = counters.len();
    counters.truncate(COUNTERS_MAX);
    let cut = "Only the fullest counters were read. A person's page has all of theirs.";
    Ok(Limits {
        counters,
        total,
        ledger: true,
        problem: None,
        used_up: None,
        incomplete: (is_cut || total > COUNTERS_MAX).then(|| cut.to_owned()),
    })
}

/// The counters of a few people are asked for by their keys, so that those of other grants' people
/// cannot crowd them out.
fn queries(
    secret: &HashKey,
    limits: &BTreeMap<Identity, &Limit>,
    members: &[&Member],
) -> Vec<Counters> {
    let query = |key, identity| Counters {
        key,
        identity,
        fullest: true,
        most: ROWS_MAX,
    };
    let are_few = members.len() * limits.len() <= QUERIES_MAX;
    let mut queries = Vec::new();
    for limit in limits.values().filter(|limit| limit.kind != Kind::InFlight) {
        if are_few && has_one_counter(limit) {
            let keys = members
                .iter()
                .map(|member| key_of(secret, limit.identity, member));
            queries.extend(keys.map(|key| query(Some(key), None)));
        } else {
            queries.push(query(None, Some(limit.identity)));
        }
    }
    queries
}
