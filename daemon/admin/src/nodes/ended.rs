//! Nodes that have ended in order. A change does not wait for them.
//!
//! A node says in the ledger that it has ended, and takes that back when it starts again. If the
//! note is lost or has expired, the node counts as not heard. A running node also says there
//! whether it could serve any grant without its cluster, which matters if it is removed unheard.

use crate::AdminState;
use daemon_base::{freshness::Freshness, view::ActiveView};
use daemon_core::state::peers::Peers;
use futures_util::future::join_all;
use proto::admin::Unheard;
use proto_ledger::{
    id::NodeId,
    location::{Locate, LocationKey},
};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// The owner of these notes among the ledger's locations, whose other owners are hashes.
const OWNER: u64 = u64::from_be_bytes(*b"endings\0");
const ENDED: &[u8] = b"ended";
const RUNS: &[u8] = b"runs";
const NEEDS_CLUSTER: &[u8] = b"needs";
const LIFE_MS: u64 = 24 * 3_600_000;
const RENEWAL_PAUSE: Duration = Duration::from_hours(6);
/// How long a shutdown or a command waits for the ledger.
const WAIT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

const EXCUSE: &str = "was shut down, and has not reached a leader since. It gets the change when it does. \
    If it has been started meanwhile, it may be serving the grants in its files without it";

fn key(node: NodeId) -> LocationKey {
    LocationKey {
        owner: OWNER,
        id: node.0,
    }
}

/// Returns whether the ledger has answered, and has the note as wanted.
async fn note(peers: &Peers, wanted: &[u8]) -> bool {
    let key = key(peers.own());
    let Ok(present) = peers.handle().location(key).await else {
        return false;
    };
    if wanted == RUNS && present.as_deref().is_none_or(|present| present == RUNS) {
        return true;
    }
    let locate = Locate {
        key,
        expected: present,
        new: wanted.into(),
        life_ms: LIFE_MS,
    };
    peers.locate(locate).await.as_deref() == Some(wanted)
}

/// Keeps the note of this running node true. It runs until it is dropped.
pub async fn note_running(peers: Arc<Peers>, views: Arc<ActiveView>, freshness: Arc<Freshness>) {
    let mut changes = views.subscribe();
    let wanted = || {
        let needs_cluster = views
            .load()
            .is_some_and(|view| freshness.needs_cluster(&view));
        if needs_cluster { NEEDS_CLUSTER } else { RUNS }
    };
    while peers.are_possible() {
        let noted = wanted();
        let is_noted = note(&peers, noted).await;
        let changed = async { while changes.changed().await.is_ok() && wanted() == noted {} };
        let _ = timeout(if is_noted { RENEWAL_PAUSE } else { RETRY_PAUSE }, changed).await;
    }
}

/// Whether a node has ended in order within the last day.
pub(crate) async fn has_ended(peers: &Peers, node: NodeId) -> bool {
    peers.location(key(node)).await.as_deref() == Some(ENDED)
}

/// Whether a node has last said that it serves no grant without its cluster.
pub(crate) async fn needs_cluster(peers: &Peers, node: NodeId) -> bool {
    peers.location(key(node)).await.as_deref() == Some(NEEDS_CLUSTER)
}

/// To be called when no call runs any more.
pub async fn note_end(peers: &Peers) {
    if peers.are_possible() {
        let _ = timeout(WAIT, note(peers, ENDED)).await;
    }
}

/// Takes the nodes that have ended out of `unheard`, and returns their names.
pub(crate) async fn take(state: &AdminState, unheard: &mut Vec<Unheard>) -> Vec<String> {
    if unheard.is_empty() {
        return Vec::new();
    }
    let members = state.cluster.members().await;
    // A pod's successor has its name, so as many members of a name must have ended as are not heard.
    let has_ended = async |name: &str| {
        let named = members.iter().filter(|own| own.name == name);
        let notes = join_all(named.map(|own| state.peers.location(key(own.node))));
        let notes = timeout(WAIT, notes).await.unwrap_or_default();
        let count = unheard.iter().filter(|own| own.node == name).count();
        notes
            .iter()
            .filter(|note| note.as_deref() == Some(ENDED))
            .count()
            >= count
    };
    let mut ended = join_all(unheard.iter().map(|own| has_ended(&own.node)))
        .await
        .into_iter();
    let taken = unheard.extract_if(.., |_| ended.next() == Some(true));
    taken.map(|own| own.node).collect()
}

/// The same, with a remark for each.
pub(crate) async fn excuse(state: &AdminState, unheard: &mut Vec<Unheard>) -> Vec<String> {
    let names = take(state, unheard).await;
    names
        .iter()
        .map(|name| format!("{name} {EXCUSE}"))
        .collect()
}
