//! Tells the other nodes that a session at an HTTP server was renewed.
//!
//! A node usually finds that out from the server, which no longer knows the old session. But a
//! replica that was only cut off comes back with it, and would go on serving whoever has not heard.

use super::Sessions;
use crate::{base::tasks::spawn, state::peers::Preface};
use arc_swap::ArcSwap;
use futures_util::future::join_all;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::timeout;

/// How long the request that has renewed a session waits for the other nodes to hear of it.
const TELL_WAIT: Duration = Duration::from_millis(250);
/// Most renewed sessions that a node remembers without having served them.
const UNSERVED_MAX: usize = 4_096;

/// The keys of renewed sessions for which this node has no slot. Their ids are out of date.
#[derive(Default)]
pub(super) struct MovedSessions(ArcSwap<BTreeSet<u64>>);

impl MovedSessions {
    #[inline]
    pub(super) fn has(&self, key: u64) -> bool {
        self.0.load().contains(&key)
    }

    /// Forgets a key, and returns whether it was there.
    pub(super) fn take(&self, key: u64) -> bool {
        let without = |keys: &Arc<BTreeSet<u64>>| &**keys - &BTreeSet::from([key]);
        self.has(key) && self.0.rcu(without).contains(&key)
    }

    fn add(&self, key: u64) {
        self.0.rcu(|keys| {
            // Keys are random, so the one that makes room is any one.
            let kept = keys.iter().skip(keys.len() / UNSERVED_MAX);
            BTreeSet::from_iter(kept.copied().chain([key]))
        });
    }
}

impl Sessions {
    pub(super) async fn announce_move(&self, key: u64) {
        if !self.peers.are_possible() {
            return;
        }
        let peers = self.peers.clone();
        let telling = spawn(async move {
            let preface = Preface {
                moved_session: Some(key),
                ..Preface::of_node()
            };
            let others = peers.others().await.into_iter();
            join_all(others.map(|node| peers.try_connect(node, preface))).await;
        });
        let _ = timeout(TELL_WAIT, telling).await;
    }

    /// Acts on another node's announcement. Only the ledger says where the session is now.
    pub async fn hear_move(&self, key: u64) {
        let slot = self.slots.get(&key).map(|slot| slot.clone());
        match slot {
            Some(slot) => {
                let _turn = slot.turn.lock().await;
                slot.read(&self.peers).await;
            }
            None => self.moved.add(key),
        }
    }
}
