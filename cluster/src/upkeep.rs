//! Changes of members that need no operator.
//!
//! They are an operator's own requests, [`Operate::Token`] and [`Operate::Remove`], so what holds for those holds here:
//! what a removed node had leased stays used, and its id never returns.

use crate::{
    handle::{Error, Handle, WeakHandle},
    join::Candidate,
    wire::{MemberStatus, Operate, Status},
};
use cluster_platform::clock;
use proto_ledger::command::{NodeId, Role};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

/// Validity of the token that the ledger gets for a node with a join secret, which uses it at once.
const TOKEN_MS: u64 = 30_000;
/// How often the leader looks for silent lease clients. A client counts as reachable for longer after each request, so
/// no request goes unnoticed.
const EVERY: Duration = Duration::from_secs(2);
/// Most lease clients that are removed at once.
const REMOVED_MAX: usize = 64;

/// Lets the ledger admit a node that has proved a join secret. A voter with the same name and address has lost its data
/// directory, and is removed first.
pub(crate) async fn prepare_join(handle: &Handle, candidate: &Candidate) -> Result<(), Error> {
    let members = handle.status().await?.members;
    if members.iter().any(|member| member.node == candidate.node) {
        return Ok(());
    }
    let is_former = |member: &&MemberStatus| {
        (member.role, candidate.role) == (Role::Voter, Role::Voter)
            && (&member.name, &member.address) == (&candidate.name, &candidate.address)
    };
    let former: Vec<_> = members.iter().filter(is_former).collect();
    let name = &candidate.name;
    if former.iter().any(|member| member.reachable) {
        tracing::warn!(name, "a voter that still answers is not replaced");
        return Err(Error::Unreachable);
    }
    if !former.is_empty() {
        let nodes = former.iter().map(|member| member.node).collect();
        handle.operate(Operate::Remove { nodes }).await?;
        tracing::warn!(name, "a voter came back without its data and is replaced");
    }
    let token = Operate::Token {
        hash: candidate.token,
        role: candidate.role,
        ttl_ms: TOKEN_MS,
    };
    handle.operate(token).await.map(drop)
}

/// While this node leads, removes lease clients that were silent for this long. Ends with the node.
pub(crate) async fn remove_silent_clients(handle: WeakHandle, after: Duration) {
    // The time begins anew with each term: without a leader, no client could be heard.
    let mut silent_since: BTreeMap<(u64, NodeId), Instant> = BTreeMap::new();
    loop {
        sleep(EVERY).await;
        let Some(handle) = handle.upgrade() else {
            return;
        };
        let Some(status) = status_if_leading(&handle).await else {
            silent_since.clear();
            continue;
        };
        let (before, now) = (std::mem::take(&mut silent_since), clock::tokio_instant());
        let mut gone = Vec::new();
        for member in &status.members {
            if member.role == Role::Client && !member.reachable {
                let key = (status.term, member.node);
                let since = before.get(&key).copied().unwrap_or(now);
                silent_since.insert(key, since);
                if now - since >= after && gone.len() < REMOVED_MAX {
                    gone.push(member);
                }
            }
        }
        let nodes = gone.iter().map(|member| member.node).collect();
        if !gone.is_empty() && handle.operate(Operate::Remove { nodes }).await.is_ok() {
            for MemberStatus { name, .. } in gone {
                tracing::info!(name, "a lease client that is gone was removed");
            }
        }
    }
}

async fn status_if_leading(handle: &Handle) -> Option<Status> {
    if handle.local().leader != Some(handle.node()) {
        return None;
    }
    handle.status().await.ok()
}
