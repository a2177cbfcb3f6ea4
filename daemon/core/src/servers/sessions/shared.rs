//! The sessions that this node has opened at HTTP servers for clients that share them.
//!
//! No client can end such a session, so the node must. The session outlasts its bridge, because an
//! agent that returns after a pause expects its state, and the next bridge takes the session over.
//! It is ended once nobody can come back to it: the ledger has forgotten it after
//! `bounds.session_life`, another session has replaced it, or it never had any state. A node that
//! stops leaves that duty to another one (`hand_over`).

use super::{
    Sessions, Slot,
    id::{Located, Location},
};
use crate::servers::upstream::{bridge::Bridge, client::Client};
use daemon_base::{bounds::Bounds, clock, lock, tasks::spawn};
use proto_ledger::location::LocationKey;
use std::{
    sync::{Arc, Mutex, Weak},
    time::{Duration, Instant},
};

/// Beyond so many, the oldest sessions without a bridge are ended early.
const SESSIONS_MAX: usize = 16_384;
/// The pause before the ledger is asked again about a session that may be in use elsewhere.
const DOUBT_PAUSE: Duration = Duration::from_secs(10);

/// The oldest comes first.
#[derive(Clone, Default)]
pub(super) struct SharedSessions(Arc<Mutex<Vec<SharedSession>>>);

struct SharedSession {
    key: LocationKey,
    client: Client,
    /// It lives for as long as it takes calls or has some.
    bridge: Weak<Bridge>,
    bridge_seen: Instant,
    /// For how long it had been unused when another node handed it over.
    unused_before: Duration,
    /// The ledger's record may still name the node that has handed it over.
    is_inherited: bool,
    prospect: Prospect,
}

impl SharedSession {
    fn unused(&self) -> Duration {
        if self.bridge.strong_count() > 0 {
            return Duration::ZERO;
        }
        self.unused_before
            .saturating_add(clock::since(self.bridge_seen))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Prospect {
    /// The ledger leads its clients back to it.
    Resumable,
    /// It is replaced, or only this node knows it.
    EndsWithBridge,
}

impl SharedSessions {
    /// Notes the bridge that the slot has from now on.
    pub(super) fn note(&self, slot: &Slot, bridge: &Arc<Bridge>) {
        let Some(id) = bridge.client.connection.session_id() else {
            return;
        };
        let mut sessions = lock(&self.0);
        sessions.retain_mut(|earlier| {
            if earlier.key != slot.key {
                return true;
            }
            earlier.prospect = Prospect::EndsWithBridge;
            earlier.client.connection.session_id() != Some(id)
        });
        sessions.push(SharedSession {
            key: slot.key,
            client: bridge.client.clone(),
            bridge: Arc::downgrade(bridge),
            bridge_seen: clock::instant(),
            unused_before: Duration::ZERO,
            is_inherited: false,
            prospect: if slot.is_local {
                Prospect::EndsWithBridge
            } else {
                Prospect::Resumable
            },
        });
    }

    /// Describes each session that agents can go on with elsewhere, given for how long it has been
    /// unused.
    pub(super) fn resumable<T>(
        &self,
        describe: impl Fn(LocationKey, &Client, Duration) -> Option<T>,
    ) -> Vec<T> {
        let sessions = lock(&self.0);
        let resumable = sessions
            .iter()
            .filter(|session| session.prospect == Prospect::Resumable);
        resumable
            .filter_map(|session| describe(session.key, &session.client, session.unused()))
            .collect()
    }

    /// Notes a session of a node that stops.
    pub(super) fn inherit(&self, key: LocationKey, client: Client, unused: Duration) {
        self.add(SharedSession {
            key,
            client,
            bridge: Weak::new(),
            bridge_seen: clock::instant(),
            unused_before: unused,
            is_inherited: true,
            prospect: Prospect::Resumable,
        });
    }

    /// Keeps an unused session for one more pause, if there is room for it.
    fn keep_in_doubt(&self, session: SharedSession, life: Duration) {
        if lock(&self.0).len() < SESSIONS_MAX {
            self.add(SharedSession {
                bridge_seen: clock::instant(),
                unused_before: life.saturating_sub(DOUBT_PAUSE),
                ..session
            });
        }
    }

    fn add(&self, session: SharedSession) {
        let mut sessions = lock(&self.0);
        let id = session.client.connection.session_id();
        let is_known = |known: &SharedSession| {
            known.key == session.key && known.client.connection.session_id() == id
        };
        if !sessions.iter().any(is_known) {
            sessions.push(session);
        }
    }

    /// Takes the sessions that no other process can go on with, because this one stops.
    pub(super) fn take_unresumable(&self) -> Vec<Client> {
        let mut sessions = lock(&self.0);
        let ending =
            sessions.extract_if(.., |session| session.prospect == Prospect::EndsWithBridge);
        ending.map(|session| session.client).collect()
    }
}

impl Sessions {
    /// Abandons the shared sessions to which nobody can come back.
    pub(super) fn abandon_unused(&self, bounds: &Bounds) {
        let mut sessions = lock(&self.shared.0);
        let mut surplus = sessions.len().saturating_sub(SESSIONS_MAX);
        let unused = sessions.extract_if(.., |session| {
            if session.bridge.strong_count() > 0 {
                session.bridge_seen = clock::instant();
                return false;
            }
            let is_surplus = surplus > 0;
            surplus = surplus.saturating_sub(1);
            is_surplus
                || session.prospect == Prospect::EndsWithBridge
                || session.unused() >= bounds.session_life
        });
        for mut session in unused {
            let peers = self.peers.clone();
            let abandoned = self.abandoned.clone();
            let shared = self.shared.clone();
            let life = bounds.session_life;
            spawn(async move {
                // Without the ledger's answer, it may be a session that another node has taken
                // over.
                let Some(record) = peers.try_location(session.key).await else {
                    return shared.keep_in_doubt(session, life);
                };
                let located = record.and_then(|record| Located::decode(&record));
                let is_taken_over = matches!(
                    located.map(|located| located.location),
                    Some(Location::Node(node, id))
                        if node != peers.own() && id.as_ref() == session.client.connection.session_id()
                );
                if !is_taken_over {
                    abandoned.add([session.client]);
                } else if std::mem::take(&mut session.is_inherited) {
                    // The record of the node that has stopped ends at about this time too.
                    shared.keep_in_doubt(session, life);
                }
            });
        }
    }
}
