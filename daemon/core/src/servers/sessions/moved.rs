//! Tells the other nodes that a session at an HTTP server was renewed.
//!
//! A node usually finds that out from the server, which no longer knows the old session. But a
//! replica that was only cut off comes back with it, and would go on serving whoever has not heard.
//! A process has heard nothing from before its start, so it asks the ledger about older sessions.

use super::{Access, ConnectionOwner, Sessions};
use crate::state::peers::Preface;
use arc_swap::ArcSwap;
use daemon_base::clock;
use std::collections::BTreeSet;

/// Most renewed sessions that a node remembers without having served them.
const UNSERVED_MAX: usize = 4_096;

pub(super) struct MovedSessions {
    /// The keys of renewed sessions for which this node has no slot.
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
    pub(super) fn may_have(&self, owner: ConnectionOwner<'_>, access: &Access<'_>) -> bool {
        let ConnectionOwner::Session(session) = owner else {
            return false;
        };
        // A session can be given up on a living replica only where a name has several addresses.
        let has_name = (access.server.http()).is_some_and(|target| target.name_tag().is_some());
        has_name
            && session.can_end()
            && (session.began_before(self.since_ms) || self.keys.load().contains(&session.key))
    }

    fn add(&self, key: u64) {
        self.keys.rcu(|keys| {
            // Keys are random, so the one that makes room is any one.
            let kept = keys.iter().skip(keys.len() / UNSERVED_MAX);
            BTreeSet::from_iter(kept.copied().chain([key]))
        });
    }
}

impl Sessions {
    pub(super) async fn announce_move(&self, key: u64) {
        self.announce(Preface {
            moved_session: Some(key),
            ..Preface::of_node()
        })
        .await;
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
