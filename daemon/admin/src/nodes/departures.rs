//! Former members of the cluster. No request reaches them, so replies that speak for all nodes must name them.

use super::{ended, names, quorum};
use crate::{
    AdminState,
    operate::{ChangeError, ChangeResult, audited},
};
use ::cluster::wire::{Departure, Operate};
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad, conflict},
};
use daemon_base::audit::totals::Day;
use futures_util::future::join_all;
use http::StatusCode;
use proto::admin::{
    Unheard,
    members::{Done, Forget, StrayNode},
};
use proto_ledger::time::rfc3339;

/// Most nodes that are forgotten at once.
const FORGOTTEN_MAX: usize = 64;

/// The nodes that were removed while they were not heard.
pub(crate) async fn strays(state: &AdminState) -> Result<Vec<StrayNode>, Unheard> {
    let strays = all(state)
        .await?
        .into_iter()
        .filter(|known| known.may_serve);
    let shown = strays.map(|known| StrayNode {
        node: names::id(known.node),
        name: known.name,
        removed: rfc3339(known.removed_ms),
    });
    Ok(shown.collect())
}

/// The same as nodes that have not confirmed a change.
pub(crate) async fn unconfirmed(state: &AdminState) -> Vec<Unheard> {
    let unheard = |stray: StrayNode| Unheard {
        why: format!(
            "it was removed at {} without hearing of that, and may still serve the grants in its files. If it no longer runs: \
             tollgate cluster forget {}",
            stray.removed, stray.name
        ),
        node: stray.name,
    };
    strays(state).await.map_or_else(
        |unknown| vec![unknown],
        |strays| strays.into_iter().map(unheard).collect(),
    )
}

/// The nodes that have heard of their removal so lately that they may still be finishing calls. No stop reaches them.
pub(crate) async fn draining(state: &AdminState) -> Vec<Unheard> {
    let drain = state
        .views
        .load()
        .map(|view| view.bounds.drain_delay + view.bounds.drain_timeout);
    let now_ms = state.cluster.ledger_ms(daemon_base::clock::now());
    let is_recent = |known: &Departure| {
        !known.may_serve && now_ms < known.removed_ms + drain.unwrap_or_default().as_millis() as u64
    };
    let recent = all(state)
        .await
        .unwrap_or_default()
        .into_iter()
        .filter(is_recent);
    let unheard = recent.map(|known| Unheard {
        node: known.name,
        why: "it has just been removed, and may still be finishing its calls".to_owned(),
    });
    unheard.collect()
}

/// The nodes that were removed so lately, and unheard, that they may serve the cluster's grants.
pub(crate) async fn still_fresh(state: &AdminState) -> Vec<Unheard> {
    let now_ms = state.cluster.ledger_ms(daemon_base::clock::now());
    let fresh_ms = state.freshness.max().as_millis() as u64;
    let is_fresh =
        |known: &Departure| known.may_serve && now_ms < known.removed_ms.saturating_add(fresh_ms);
    let unheard = |known: Departure| Unheard {
        node: known.name,
        why: "it has just been removed, and has not heard of that".to_owned(),
    };
    match all(state).await {
        Ok(all) => all.into_iter().filter(is_fresh).map(unheard).collect(),
        Err(unknown) => vec![unknown],
    }
}

/// The former members, or none if the leader does not answer soon.
pub(crate) async fn in_time(state: &AdminState) -> Vec<Departure> {
    let answer = tokio::time::timeout(quorum::LEADER_WAIT, all(state)).await;
    answer.into_iter().flatten().flatten().collect()
}

async fn all(state: &AdminState) -> Result<Vec<Departure>, Unheard> {
    let mut all = state.cluster.departures().await.map_err(|_| Unheard {
        node: "(removed nodes)".to_owned(),
        why: "the leader did not say whether there are any".to_owned(),
    })?;
    forget_harmless(state, &mut all).await;
    Ok(all)
}

/// Forgets the nodes that can serve nothing since their last confirmation has lapsed. The leader
/// gets here every few seconds, when it looks for troubles.
async fn forget_harmless(state: &AdminState, all: &mut [Departure]) {
    let now_ms = state.cluster.ledger_ms(daemon_base::clock::now());
    let lapsed_ms = now_ms.saturating_sub(state.freshness.max().as_millis() as u64);
    let mut lapsed: Vec<_> = (all.iter_mut())
        .filter(|known| known.may_serve && known.removed_ms <= lapsed_ms)
        .collect();
    lapsed.sort_by_key(|known| std::cmp::Reverse(known.removed_ms));
    let checks = lapsed.into_iter().take(FORGOTTEN_MAX).map(async |known| {
        known.may_serve = !ended::needs_cluster(&state.peers, known.node).await;
        (!known.may_serve).then_some(known.node)
    });
    let nodes: Vec<_> = join_all(checks).await.into_iter().flatten().collect();
    if !nodes.is_empty() {
        // If this fails, the next look finds the same notes.
        let _ = state.cluster.operate(Operate::ForgetNodes { nodes }).await;
    }
}

pub(crate) async fn forget(
    state: &AdminState,
    caller: &Caller,
    request: Forget,
) -> Result<Done, AdminError> {
    if !(1..=FORGOTTEN_MAX).contains(&request.nodes.len()) {
        return Err(bad(format!("name 1 to {FORGOTTEN_MAX} nodes")));
    }
    let change = quorum::change(&state.cluster, async {
        let mut known = state.cluster.departures().await?;
        let is_called = |known: &Departure, name: &String| {
            known.name == *name || names::id(known.node) == *name
        };
        if let Some(name) = request
            .nodes
            .iter()
            .find(|name| !known.iter().any(|known| is_called(known, name)))
        {
            let why = format!(
                "`{name}` is no removed node: `tollgate cluster status` names those that may still run"
            );
            return Err(ChangeError::refused((StatusCode::NOT_FOUND, why)));
        }
        known.retain(|known| {
            known.may_serve && request.nodes.iter().any(|name| is_called(known, name))
        });
        // Nobody knows when they have stopped serving.
        let first_ms = known.iter().map(|known| known.removed_ms).min();
        if let Some((first_ms, copies)) = first_ms.zip(state.usage.as_ref()) {
            let marked = copies.mark_incomplete(Day::of(first_ms)).await;
            marked.map_err(|why| ChangeError::refused(conflict(why)))?;
        }
        for some in known.chunks(FORGOTTEN_MAX) {
            let nodes = some.iter().map(|known| known.node).collect();
            state
                .cluster
                .operate(Operate::ForgetNodes { nodes })
                .await?;
        }
        Ok(ChangeResult::plain(Done {}))
    });
    audited(
        state,
        caller,
        "cluster.forget",
        Some(&request.nodes.join(" ")),
        change,
    )
    .await
}
