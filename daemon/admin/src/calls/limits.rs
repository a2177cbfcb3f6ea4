//! Counters: the ledger's numbers under this node's names.
//!
//! The ledger knows hashes and totals. A node knows the names of the counters that it charged, and computes the keys of
//! all others that belong to a grant, a server or the whole cluster. It reports what it has spent before it reads.

pub(crate) mod change;
pub(crate) mod people;
mod standing;

use crate::{
    AdminState,
    nodes::{
        names::{GrantLimit, Limits as Known, Nodes},
        quorum,
    },
};
use ::cluster::handle::Handle;
use daemon_api::counters::{permille, window_name};
use daemon_base::view::View;
use daemon_core::state::limiter::{Filter, LimitState, Limiter};
use futures_util::{StreamExt as _, stream};
use proto::admin::{
    COUNTERS_MAX, Counter, CounterState, GetLimits, Limits, LostQuota, UsedUp, members::Holder,
};
use proto_ledger::{
    limit::{
        CounterKey, Kind, Limit, Scale,
        ledger::{Counters, ROWS_MAX, Row},
    },
    time::{Now, rfc3339},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::timeout;

/// Queries to the ledger for one filter.
const QUERIES_MAX: usize = 64;
/// Further queries for the counters of a grant or a person whom the filter names in full.
const OWN_QUERIES_MAX: usize = 4_096;
/// How long the leader may take to reply. After that this node shows what it knows.
const LEADER_WAIT: Duration = Duration::from_millis(700);

pub(crate) struct Sources<'a> {
    pub(crate) limiter: &'a Limiter,
    pub(crate) handle: &'a Handle,
    pub(crate) view: Option<&'a View>,
    /// Without it, no other node is asked about its files.
    pub(crate) fleet: Option<&'a AdminState>,
}

/// Whose copy of the ledger is read.
#[derive(Clone, Copy)]
enum LedgerCopy {
    Leader,
    Own,
}

impl LedgerCopy {
    async fn read(self, handle: &Handle, query: Counters) -> Option<(Vec<Row>, u64)> {
        match self {
            Self::Leader => handle
                .counters(query)
                .await
                .ok()
                .map(|(rows, total, _)| (rows, total)),
            Self::Own => handle.applied_counters(query).await,
        }
    }
}

/// What the ledger replied.
struct Found {
    rows: Vec<Row>,
    total: u64,
    incomplete: Option<String>,
}

/// The counters that the query selects, with those that have ended last.
pub(crate) async fn shown(from: &Sources<'_>, query: &GetLimits, now: Now) -> Limits {
    let mut limits = read(from, query, now).await;
    let top = query.top.unwrap_or(COUNTERS_MAX).min(COUNTERS_MAX);
    let in_force = limits
        .counters
        .iter()
        .filter(|counter| !counter.has_ended());
    // The ledger knows no grants, so the counters of revoked ones may be among its fullest.
    if top < ROWS_MAX && in_force.count() < top && limits.total > limits.counters.len() {
        let mut wider = query.clone();
        wider.top = Some(ROWS_MAX);
        limits = read(from, &wider, now).await;
    }
    limits.counters.truncate(top);
    limits
}

async fn read(from: &Sources<'_>, query: &GetLimits, now: Now) -> Limits {
    let local = from.limiter.find(&filter(query), now);
    let known = from.view.map(Known::of).unwrap_or_default();
    let status = quorum::status(from.handle).await;
    let problem = quorum::problem(&status);
    let of_leader = async {
        let status = status.ok()?;
        report(from.limiter).await;
        Some((
            find(from, query, &local.states, &known, LedgerCopy::Leader).await?,
            status,
        ))
    };
    let (found, status) = of_leader.await.unzip();
    let (found, nodes, used_up, problem) = match &status {
        Some(status) => (
            found,
            Nodes::of(status),
            used_up(from.handle).await,
            problem,
        ),
        None => {
            let found = find(from, query, &local.states, &known, LedgerCopy::Own).await;
            let problem = problem.unwrap_or_else(|| "no leader replies".to_owned());
            (
                found,
                Nodes::known(from.handle.members().await),
                None,
                Some(problem),
            )
        }
    };
    let in_memory = local.states.iter();
    let in_memory = in_memory.filter(|state| found.is_none() || is_gate(state));
    let mut counters: Vec<Counter> = in_memory.map(counter).collect();
    let (left_out, incomplete) = match found {
        Some(found) => {
            counters.extend(joined_all(from, &found.rows, &known, &nodes, now));
            let total = usize::try_from(found.total).unwrap_or(usize::MAX);
            (total.saturating_sub(found.rows.len()), found.incomplete)
        }
        None => {
            let why =
                "a lease client knows only the counters that it has served: a voter knows all";
            (local.total - counters.len(), Some(why.to_owned()))
        }
    };
    standing::settle(from, &mut counters, query.filter.as_deref(), now).await;
    let total = counters.len().saturating_add(left_out);
    let fullness = |counter: &Counter| Reverse(query.top.map(|_| counter.used_permille));
    counters.sort_by_cached_key(|counter| (counter.has_ended(), fullness(counter), place(counter)));
    Limits {
        counters,
        total,
        ledger: status.is_some(),
        problem,
        used_up,
        incomplete,
    }
}

/// Tells the ledger what this node has spent since its last report, if the leader replies in time.
pub(crate) async fn report(limiter: &Limiter) {
    let _ = timeout(LEADER_WAIT, limiter.report_now()).await;
}

/// Quota that nodes have taken with them or hold in silence, if the leader replies in time.
pub(crate) async fn losses(handle: &Handle) -> Vec<LostQuota> {
    let read = async {
        handle.local().leader?;
        let losses = timeout(LEADER_WAIT, handle.losses()).await.ok()?.ok()?;
        Some(losses).filter(|losses| !losses.is_empty())
    };
    let Some(losses) = read.await else {
        return Vec::new();
    };
    let departures = timeout(LEADER_WAIT, handle.departures()).await;
    let departures = departures.into_iter().flatten().flatten();
    let nodes = Nodes::known(handle.members().await).with_removed(departures);
    let shown = losses.into_iter().map(|loss| LostQuota {
        node: if loss.node == proto_ledger::limit::ledger::REMOVED_NODES {
            "a removed node".to_owned()
        } else {
            nodes.name(loss.node)
        },
        ended: loss.is_final,
        counters: loss.counters,
        limits: loss.limits,
        end: rfc3339(loss.end_ms),
    });
    shown.collect()
}

/// The windows that count as used up, if the leader replies in time.
pub(crate) async fn used_up(handle: &Handle) -> Option<UsedUp> {
    handle.local().leader?;
    let used_up = timeout(LEADER_WAIT, handle.used_up()).await.ok()?.ok()??;
    Some(UsedUp {
        until: rfc3339(used_up.until_ms),
        limits: used_up.limits,
        end: rfc3339(used_up.end_ms),
    })
}

fn filter(query: &GetLimits) -> Filter {
    Filter {
        identity: None,
        text: query.filter.clone(),
        fullest: query.top.is_some(),
        most: query.top,
    }
}

fn place(counter: &Counter) -> (String, String, Option<String>, String) {
    // What this node has no name for comes last.
    let limit = match counter.limit.is_empty() {
        true => "\u{10ffff}".to_owned(),
        false => counter.limit.clone(),
    };
    let (value, key) = (counter.scope_value.clone(), counter.key.clone());
    (limit, value, key, counter.counter.clone())
}

/// The ledger's rows; `None`: it cannot be reached.
async fn find(
    from: &Sources<'_>,
    query: &GetLimits,
    local: &[LimitState],
    known: &Known,
    copy: LedgerCopy,
) -> Option<Found> {
    let all = Counters {
        key: None,
        identity: None,
        fullest: query.top.is_some(),
        most: query.top.unwrap_or(ROWS_MAX).min(ROWS_MAX),
    };
    let Some(text) = query.filter.as_deref() else {
        let (rows, total) = copy.read(from.handle, all).await?;
        return Some(Found {
            rows,
            total,
            incomplete: None,
        });
    };
    let identities: BTreeSet<_> = known.labelled(text).take(QUERIES_MAX).collect();
    let named = named(from, text);
    let covered = |state: &&LimitState| !identities.contains(&state.identity) && !is_gate(state);
    // These are always read, so that neither labels nor grants with longer ids crowd them out.
    let own = of_grant(from, local, text);
    let keys: BTreeSet<CounterKey> = counter_key(text)
        .into_iter()
        .chain(local.iter().filter(covered).map(|state| state.key))
        .chain(named.keys)
        .filter(|key| !own.contains(key))
        .collect();
    let is_cut = identities.len() + keys.len() > QUERIES_MAX || own.len() > OWN_QUERIES_MAX;
    let by_identity = identities.into_iter().map(|identity| Counters {
        identity: Some(identity),
        ..all.clone()
    });
    let by_key = |key| Counters {
        key: Some(key),
        ..all.clone()
    };
    let others = by_identity.chain(keys.into_iter().map(by_key));
    let queries = own.into_iter().map(by_key).chain(others.take(QUERIES_MAX));
    let replies = stream::iter(queries).map(|one| copy.read(from.handle, one));
    let mut replies = replies.buffered(QUERIES_MAX);
    let mut found = BTreeMap::new();
    let mut beyond = 0;
    while let Some(reply) = replies.next().await {
        let (rows, total) = reply?;
        beyond += total.saturating_sub(rows.len() as u64);
        found.extend(rows.into_iter().map(|row| (row.key, row)));
    }
    let incomplete = match (is_cut, named.has_unknown) {
        (true, _) => Some(format!("`{text}` fits too many counters: those of a grant or a limit that is named in full come first")),
        (false, true) => Some(
            "counters of sessions, and of values of an argument, are found by name only on the nodes that served \
             their calls: name the limit to see all of them"
                .to_owned(),
        ),
        (false, false) => None,
    };
    Some(Found {
        total: beyond + found.len() as u64,
        rows: found.into_values().collect(),
        incomplete,
    })
}

/// The keys that this node knows of the counters of the grant with this id. Those of arguments'
/// values can be many, so they come last.
fn of_grant(from: &Sources<'_>, local: &[LimitState], id: &str) -> Vec<CounterKey> {
    let secret = from.handle.secret();
    // The counters of a person are the same under each grant that has a limit.
    let grants = from.view.into_iter().flat_map(|view| {
        let for_people = view.grants.samples().into_iter();
        let for_people = for_people.filter(|grant| grant.who.is_some());
        view.grants.named(id).chain(for_people)
    });
    let limits = GrantLimit::all(grants);
    let computed = limits.filter_map(|limit| {
        if limit.grant == id {
            limit.counter(&secret)
        } else {
            limit.counter_of_person(&secret, id)
        }
    });
    let served = local
        .iter()
        .filter(|state| *state.scope_value == *id && !is_gate(state));
    let mut seen = BTreeSet::new();
    let keys = computed.chain(served.map(|state| state.key));
    keys.filter(|key| seen.insert(*key))
        .take(OWN_QUERIES_MAX + 1)
        .collect()
}

/// Counters whose names contain a text.
struct NamedCounters {
    /// At most one more than [`QUERIES_MAX`].
    keys: BTreeSet<CounterKey>,
    /// There may be others, with names that this node cannot know.
    has_unknown: bool,
}

fn named(from: &Sources<'_>, text: &str) -> NamedCounters {
    let secret = from.handle.secret();
    // The samples have the limits that grants share, and the label of every limit.
    let samples = from
        .view
        .map(|view| view.grants.samples())
        .unwrap_or_default();
    let limits = || GrantLimit::all(samples.iter().copied());
    let grants = from.view.into_iter().flat_map(|view| view.grants.values());
    let own = GrantLimit::all(grants.filter(|grant| grant.id.contains(text)));
    let mut keys = BTreeSet::new();
    let (mut is_known, mut has_unknown) = (false, false);
    for limit in limits().chain(own).filter(|limit| limit.is_named(text)) {
        is_known = true;
        has_unknown |= limit.has_unknown();
        keys.extend(limit.counter(&secret));
        if keys.len() > QUERIES_MAX {
            break;
        }
    }
    if !is_known {
        // The text may be the name of a session or a value.
        let is_label = |limit: &GrantLimit<'_>| limit.limit.label.contains(text);
        has_unknown = counter_key(text).is_none()
            && !limits().any(|limit| is_label(&limit))
            && limits().any(|limit| limit.has_unknown());
    }
    NamedCounters { keys, has_unknown }
}

/// Rows of the ledger under the names of the counters that this node has served.
fn joined_all(
    from: &Sources<'_>,
    rows: &[Row],
    known: &Known,
    nodes: &Nodes,
    now: Now,
) -> Vec<Counter> {
    let at_ms = from.handle.ledger_ms(now);
    let joined = rows.iter().map(|row| {
        let state = from.limiter.named(row.key, now);
        let Some(limit) = known.keyed_limit(row.identity) else {
            return joined(row, state.as_ref(), None, nodes, at_ms);
        };
        // A counter is shown under its limit, with the `max` of its variant while that exists.
        let has_variant_ended = known.limit(row.identity).is_none();
        let row = Row {
            identity: limit.identity,
            max: if has_variant_ended {
                limit.max
            } else {
                row.max
            },
            ..row.clone()
        };
        joined(&row, state.as_ref(), Some(limit), nodes, at_ms)
    });
    joined.collect()
}

/// A counter's key as it is shown.
pub(crate) fn counter_key(text: &str) -> Option<CounterKey> {
    let whole = text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit());
    let digits = whole.then_some(text)?;
    u128::from_str_radix(digits, 16).ok().map(CounterKey)
}

fn is_gate(state: &LimitState) -> bool {
    state.kind == Kind::InFlight
}

/// A row of the ledger under this node's names.
fn joined(
    row: &Row,
    state: Option<&LimitState>,
    limit: Option<&Limit>,
    nodes: &Nodes,
    at_ms: u64,
) -> Counter {
    let mut known = state.map(counter).unwrap_or_default();
    let mut scale = state.map(|state| state.scale);
    if let (None, Some(limit)) = (state, limit) {
        known.limit = limit.label.to_string();
        known.scope = limit.scope.as_str().to_owned();
        known.window = window_name(limit.kind);
        scale = Some(limit.scale);
    }
    let show = |units: u128| shown_units(scale.unwrap_or(Scale::Integer), units);
    let used = row.spent();
    // The ledger forgets the `max` of a limit a minute after its end.
    let max = match row.max {
        0 => state.and_then(|state| state.max).unwrap_or(0),
        max => max,
    };
    let (max, used_permille) = match limit.is_some_and(|limit| limit.counts_only) {
        true => ("unlimited".to_owned(), 0),
        false => (show(u128::from(max)), permille(used, max)),
    };
    let holders = row.holders.iter().map(|holding| Holder {
        node: nodes.name(holding.node),
        leased: show(holding.leased),
        spent: show(holding.spent),
        granted: show(holding.leased),
        returned: show(0),
        lost: show(u128::from(holding.lost)),
    });
    Counter {
        counter: format!("{:032x}", row.key.0),
        identity: format!("{:032x}", row.identity.0),
        ends_ms: Some(row.end_ms.saturating_sub(at_ms)),
        used: show(used),
        max,
        used_permille,
        lost: show(row.lost),
        holders: holders.collect(),
        ..known
    }
}

/// Totals are wider than the units of one call; one beyond that is shown as the largest.
pub(crate) fn shown_units(scale: Scale, units: u128) -> String {
    scale.show(u64::try_from(units).unwrap_or(u64::MAX))
}

/// A counter as this node alone knows it.
fn counter(state: &LimitState) -> Counter {
    Counter {
        person: None,
        limit: state.label.to_string(),
        counter: format!("{:032x}", state.key.0),
        identity: format!("{:032x}", state.identity.0),
        scope: state.scope.as_str().to_owned(),
        scope_value: state.scope_value.to_string(),
        key: state.key_text.as_deref().map(str::to_owned),
        window: window_name(state.kind),
        ends_ms: state.ends_in_ms,
        used: state.scale.show(state.used()),
        max: match state.max {
            Some(max) => state.scale.show(max),
            None => "unlimited".to_owned(),
        },
        used_permille: state.used_permille(),
        lost: "0".to_owned(),
        holders: Vec::new(),
        state: CounterState::InForce,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto_ledger::{
        command::NodeId,
        limit::{
            Charge, Identity, Limit, OnUnreachable, Outcome, Scale, Scope, Window, ledger::Holding,
        },
    };
    use std::sync::Arc;

    /// A limiter with 6.5 of 10 units a minute charged, and one of four calls in flight.
    #[tokio::main(flavor = "current_thread")]
    async fn sample() -> (Limiter, Now) {
        let now = Now {
            unix_ms: 1_769_903_940_000,
            boot_ns: 77_000_000_000,
        };
        let (handle, _ledger) =
            cluster::memory::open(Default::default(), Arc::new(move || now)).unwrap();
        let limiter = Limiter::new(handle, 100, Arc::new(move || now));
        for (identity, kind, scale, max, amount) in [
            (
                1,
                Kind::Rate(Window::Duration(60_000)),
                Scale::Micro,
                10_000_000,
                6_500_000,
            ),
            (2, Kind::InFlight, Scale::Integer, 4, 1),
        ] {
            let limit = Arc::new(Limit {
                identity: Identity(identity),
                label: format!("flux/images/img2img/{identity}").into(),
                rule: "/tools/img2img/limits/0".into(),
                kind,
                scope: Scope::Grant,
                scale,
                max,
                on_deny: None,
                on_unreachable: OnUnreachable::Deny,
                refund_on: Default::default(),
                refund_max: max,
                counts_only: false,
                has_key: false,
                counts_equal_calls: false,
                variant: None,
                is_read: false,
                wait_ms: 0,
            });
            let charge = Charge {
                limit: &limit,
                key: CounterKey(identity << 64),
                amount,
                scope_value: "grant-1",
                grant: "grant-1",
                key_text: None,
                keys_max: None,
            };
            if kind == Kind::InFlight {
                std::mem::forget(limiter.reserve(&[charge], now).await.unwrap());
            } else {
                limiter.define([&limit], now).await.unwrap();
                limiter
                    .reserve(&[charge], now)
                    .await
                    .unwrap()
                    .settle(Outcome::Acted, || now);
            }
        }
        (limiter, now)
    }

    fn now_or_never<T>(future: impl Future<Output = T>) -> T {
        use std::task::{Context, Poll, Waker};
        match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(answer) => answer,
            Poll::Pending => panic!("the answer did not come at once"),
        }
    }

    #[test]
    fn without_the_ledger_counters_are_shown_as_this_node_knows_them() {
        let (limiter, now) = sample();
        let handle = Handle::disconnected(now);
        let from = Sources {
            limiter: &limiter,
            handle: &handle,
            view: None,
            fleet: None,
        };
        let find = |filter: Option<&str>, top| {
            let query = GetLimits {
                filter: filter.map(str::to_owned),
                top,
            };
            now_or_never(shown(&from, &query, now))
        };
        let all = find(None, None);
        assert_eq!((all.total, all.ledger), (2, false));
        let first = &all.counters[0];
        assert_eq!(
            (&*first.limit, &*first.scope, &*first.scope_value),
            ("flux/images/img2img/1", "grant", "grant-1")
        );
        assert_eq!((&*first.used, &*first.max), ("6.5", "10"));
        assert_eq!((&*first.window, first.used_permille), ("minute", 650));
        let gate = &all.counters[1];
        assert_eq!(
            (&*gate.window, &*gate.used, gate.ends_ms),
            ("in flight", "1", None)
        );
        let top = find(None, Some(1));
        assert_eq!((top.counters.len(), top.total), (1, 2));
        assert_eq!(find(Some("nobody"), None).total, 0);
    }

    #[test]
    fn a_row_of_the_ledger_gets_this_nodes_names_and_only_what_is_spent_is_used() {
        let (limiter, now) = sample();
        let states = limiter.find(&Filter::default(), now).states;
        let state = states.iter().find(|state| !is_gate(state)).unwrap();
        let row = Row {
            key: state.key,
            identity: state.identity,
            window: state.window.unwrap(),
            end_ms: 90_000,
            max: 10_000_000,
            used: 9_000_000,
            lost: 500_000,
            holders: vec![Holding {
                node: NodeId(7),
                leased: 8_500_000,
                spent: 7_000_000,
                lost: 500_000,
            }],
        };
        let shown = joined(&row, Some(state), None, &Nodes::default(), 60_000);
        assert_eq!((&*shown.used, &*shown.lost), ("7", "0.5"));
        assert_eq!((shown.used_permille, shown.ends_ms), (700, Some(30_000)));
        assert_eq!(&*shown.holders[0].node, "0000000000000007");
        assert_eq!(counter_key(&shown.counter), Some(state.key));
        let unknown = Row {
            identity: Identity(9),
            ..row
        };
        let shown = joined(&unknown, None, None, &Nodes::default(), 60_000);
        assert_eq!((&*shown.limit, &*shown.used), ("", "7000000"));
        assert_eq!(window_name(Kind::Rate(Window::Week)), "week");
    }

    #[test]
    fn a_key_is_read_as_it_is_shown() {
        assert_eq!(counter_key(&"f".repeat(32)), Some(CounterKey(u128::MAX)));
        for text in [
            "",
            "f",
            &"g".repeat(32),
            &"f".repeat(33),
            "+fffffffffffffffffffffffffffffff",
        ] {
            assert_eq!(counter_key(text), None, "{text}");
        }
    }
}
