//! What a client would do after reconnecting, which it does not when its session is renewed for it.
//!
//! The ledger has the log level and the subscriptions that any node has admitted, and the new
//! session gets them again. The client's stream then says that the lists may have changed.
//!
//! The ledger keeps 2 KiB of these settings for up to a day after their last use. If some may be
//! missing, the next tool call is told that the session has restarted. An old `Last-Event-ID` opens
//! a fresh stream if it came from the session's GET stream, and gets 400 if it came from a call's
//! stream.

use super::{
    Access, ConnectionOwner, ServerRoute, Session, Sessions, Slot, hash, members,
    settings::{SUBSCRIPTION_BYTES_MAX, SUBSCRIPTIONS_MAX, SessionSettings, SettingChange},
    slot::SlotState,
};
use crate::{servers::upstream::client::Client, state::peers::Peers};
use daemon_base::{
    clock,
    tasks::{spawn, spawn_local},
};
use proto::{
    mcp::{
        self,
        bridge::{LIST_CHANGES, LogLevel},
    },
    scan::Envelope,
};
use proto_ledger::location::{Locate, LocationKey};
use serde_json::json;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::timeout;

/// How long the ledger keeps settings. Those of a session in use are written again well before.
const SETTINGS_LIFE: Duration = Duration::from_secs(24 * 3_600);
const SAVE_EVERY: Duration = Duration::from_secs(6 * 3_600);
/// How long the request that has renewed a session waits for its settings to be restored.
const RESTORE_WAIT: Duration = Duration::from_secs(5);

/// What this node knows of a session's settings.
pub(super) struct KnownSettings {
    local: SessionSettings,
    /// The changes that the ledger has yet to get, oldest first.
    unsaved: Vec<SettingChange>,
    saving: Saving,
}

enum Saving {
    Running,
    DoneAt(Instant),
}

impl KnownSettings {
    fn new() -> Box<Self> {
        Box::new(Self {
            local: SessionSettings::default(),
            unsaved: Vec::new(),
            saving: Saving::DoneAt(clock::instant()),
        })
    }

    fn note(&mut self, change: SettingChange) {
        self.local.apply(&change);
        let bytes = change.bytes() + self.unsaved.iter().map(SettingChange::bytes).sum::<usize>();
        if self.unsaved.len() < SUBSCRIPTIONS_MAX && bytes <= SUBSCRIPTION_BYTES_MAX {
            self.unsaved.push(change);
        } else if !self.unsaved.contains(&SettingChange::Forgotten) {
            self.unsaved.push(SettingChange::Forgotten);
        }
    }

    /// The session's settings, given what the ledger has.
    fn over(&self, stored: Option<SessionSettings>) -> SessionSettings {
        let Some(mut settings) = stored else {
            return self.local.clone();
        };
        self.unsaved
            .iter()
            .for_each(|change| settings.apply(change));
        settings.fill_from(&self.local);
        settings
    }
}

impl Slot {
    /// Settings have an owner of their own, so that they displace no location.
    fn settings_key(&self) -> LocationKey {
        let owner = hash(&[&self.key.owner.to_le_bytes(), b"settings"]);
        LocationKey { owner, ..self.key }
    }

    /// Writes the settings to the ledger in the background, if that is due.
    pub(super) fn save_settings(self: &Arc<Self>, state: &mut SlotState, peers: &Arc<Peers>) {
        if let Some(known) = &mut state.settings
            && let Saving::DoneAt(at) = known.saving
            && (!known.unsaved.is_empty() || state.used > at + SAVE_EVERY)
        {
            known.saving = Saving::Running;
            let slot = self.clone();
            let peers = peers.clone();
            spawn(async move {
                let saved = slot.write_settings(&peers).await;
                let mut state = slot.state();
                if let Some(known) = &mut state.settings {
                    known.unsaved.drain(..saved.unwrap_or(0));
                    known.saving = Saving::DoneAt(saved.map_or(at, |_| clock::instant()));
                }
                // After a failure, the next sweep tries again.
                if saved.is_some() {
                    slot.save_settings(&mut state, &peers);
                }
            });
        }
    }

    /// Returns how many changes the ledger has taken, or `None` if it has not replied.
    async fn write_settings(&self, peers: &Peers) -> Option<usize> {
        let key = self.settings_key();
        let mut expected = peers.try_location(key).await?;
        loop {
            let stored = expected.as_deref().map(SessionSettings::decode);
            let (settings, changes) = {
                let state = self.state();
                let known = state.settings.as_ref()?;
                (known.over(stored), known.unsaved.len())
            };
            let new: Arc<[u8]> = settings.encode().into();
            let life_ms = SETTINGS_LIFE.as_millis() as u64;
            let held = peers
                .locate(Locate {
                    key,
                    expected,
                    new: new.clone(),
                    life_ms,
                })
                .await?;
            if held == new {
                return Some(changes);
            }
            expected = Some(held);
        }
    }

    /// Takes over what other nodes have admitted, and returns all settings.
    async fn read_settings(&self, peers: &Peers) -> SessionSettings {
        let stored = match peers.try_location(self.settings_key()).await {
            Some(stored) => stored.as_deref().map(SessionSettings::decode),
            None => Some(SessionSettings::unknown()),
        };
        let mut state = self.state();
        if stored.is_none() && state.settings.is_none() {
            return SessionSettings::default();
        }
        let known = state.settings.get_or_insert_with(KnownSettings::new);
        known.local = known.over(stored);
        known.local.clone()
    }
}

impl Sessions {
    /// Remembers an admitted `logging/setLevel`, `resources/subscribe` or `resources/unsubscribe`.
    #[cold]
    pub fn note_setting(
        &self,
        owner: ConnectionOwner<'_>,
        access: &Access<'_>,
        request: &Envelope<'_>,
    ) {
        let is_new = !self.remembers(owner, access);
        let slot = self.slot(owner, access);
        let mut state = slot.state();
        // The session is still where its id says, so the ledger need not hear of it.
        state.confirm_at.take_if(|_| is_new);
        let param = |name| request.param(name)?.as_str();
        let uri = param("uri").map(String::from);
        let change = match request.method {
            "logging/setLevel" => {
                let level = param("level").and_then(|level| LogLevel::named(&level));
                state.log_level = level.or(state.log_level);
                level.map(SettingChange::Level)
            }
            "resources/subscribe" => uri.map(SettingChange::Subscribe),
            _ => uri.map(SettingChange::Unsubscribe),
        };
        if let Some(change) = change {
            state
                .settings
                .get_or_insert_with(KnownSettings::new)
                .note(change);
            slot.save_settings(&mut state, &self.peers);
        }
    }

    /// Returns the notifications that the session's stream owes its client after a renewal.
    /// `server` is a [`Server::scope`](daemon_base::view::Server::scope).
    pub fn take_renewal(&self, session: &Session, server: &str) -> Vec<Vec<u8>> {
        let key = if session.location.is_some() || self.has_outlived_era(session) {
            session.key
        } else {
            members::key(session, server)
        };
        let Some(slot) = self.slots.get(&key) else {
            return Vec::new();
        };
        let due = std::mem::take(&mut slot.state().unannounced_lists);
        (LIST_CHANGES.iter().zip(due))
            .filter(|(_, is_due)| *is_due)
            .map(|((_, _, method), _)| mcp::notification(method, &json!({})))
            .collect()
    }

    /// Delivers those notifications for ever, on a stream that does not depend on the server's.
    pub async fn announce_renewals(
        &self,
        session: &Session,
        server: &str,
        deliver: impl AsyncFn(Vec<u8>),
    ) {
        let mut connections = self.connections(session);
        connections.mark_changed();
        while connections.changed().await.is_ok() {
            for notification in self.take_renewal(session, server) {
                deliver(notification).await;
            }
        }
    }
}

/// Gives a new session the settings of the lost one. The policy is not asked again: it judges each
/// notification, as it does in a session that was never lost. Returns whether it has them all.
pub(super) async fn restore(
    slot: Arc<Slot>,
    peers: Arc<Peers>,
    route: &ServerRoute,
    session: &Session,
    access: &Access<'_>,
) -> bool {
    let version = route.version.unwrap_or(session.version);
    let client = Client::new(route.link.connection().clone(), version, access.server);
    let context = access.context();
    // A task goes on if the client of this request leaves.
    let restoring = spawn_local(async move {
        let settings = slot.read_settings(&peers).await;
        let mut is_whole = !settings.is_partial;
        if let Some(level) = settings.level {
            let params = json!({ "level": level });
            is_whole &= client
                .request("logging/setLevel", &params, &context)
                .await
                .is_ok();
        }
        for uri in settings.uris {
            let is_wanted = slot
                .state()
                .settings
                .iter()
                .any(|known| known.local.uris.contains(&uri));
            let params = json!({ "uri": uri });
            let subscribing = client.request("resources/subscribe", &params, &context);
            if is_wanted && subscribing.await.is_err() {
                return false;
            }
        }
        is_whole
    });
    matches!(timeout(RESTORE_WAIT, restoring).await, Ok(Ok(true)))
}
