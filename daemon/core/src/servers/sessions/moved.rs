//! Tells the other nodes that a session at an HTTP server was renewed.
//!
//! The client's id still names the old session. A node that sent a tool call there would lose it,
//! or reach a replica that was only cut off and has come back with the old state.
//! A process has heard nothing from before its start, so it asks the ledger about older sessions.

use super::{ConnectionOwner, Sessions, id::Location, life::Event};
use crate::state::peers::Preface;
use arc_swap::ArcSwap;
use daemon_base::clock;
use std::collections::BTreeSet;

/// Most renewed sessions that a node remembers without a slot.
const REMEMBERED_MAX: usize = 4_096;

pub(super) struct MovedSessions {
    /// The keys of renewed sessions. They outlast the slots, which an idle session loses.
    keys: ArcSwap<BTreeSet<u64>>,
    /// When this process began to listen, milliseconds since 1970.
    since_ms: u64,
}

impl Default for MovedSessions {
    fn default() -> Self {
        Self {
            keys: ArcSwap::default(),
            since_ms: clock::now().unix_ms,
        }
    }
}

impl MovedSessions {
    /// Whether the id of a session that has no slot here may be out of date.
    #[inline]
    pub(super) fn may_have(&self, owner: ConnectionOwner<'_>) -> bool {
        let ConnectionOwner::Session(session) = owner else {
            return false;
        };
        matches!(session.location, Some(Location::Server(Some(_))))
            && (session.began_before(self.since_ms) || self.keys.load().contains(&session.key))
    }

    fn add(&self, key: u64) {
        self.keys.rcu(|keys| {
            // Keys are random, so the one that makes room is any one.
            let kept = keys.iter().skip(keys.len() / REMEMBERED_MAX);
            BTreeSet::from_iter(kept.copied().chain([key]))
        });
    }
}

impl Sessions {
    pub(super) async fn announce_move(&self, key: u64) {
        self.moved.add(key);
        self.announce(Preface {
            moved_session: Some(key),
            ..Preface::of_node()
        })
        .await;
    }

    /// Acts on another node's announcement. Only the ledger says where the session is now.
    pub async fn hear_move(&self, key: u64) {
        self.moved.add(key);
        if let Some(slot) = self.slots.get(&key).map(|slot| slot.clone()) {
            slot.state().note(Event::MoveHeard);
            let _turn = slot.turn.lock().await;
            slot.read(&self.peers).await;
        }
    }
}
