//! What a client would do after reconnecting, which it does not when its session is renewed for it.
//!
//! A slot remembers the log level and the subscriptions that were admitted on this node, and the
//! new session gets them again. The client's stream then says that the lists may have changed.

use super::{Access, ConnectionOwner, ServerRoute, Session, Sessions, Slot, members};
use crate::{base::tasks::spawn_local, servers::upstream::client::Client};
use proto::{
    mcp::{
        self,
        bridge::{LIST_CHANGES, LogLevel},
    },
    scan::Envelope,
};
use serde_json::json;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// Most subscriptions that a slot remembers, and most bytes of their URIs together.
const SUBSCRIPTIONS_MAX: usize = 128;
const SUBSCRIPTION_BYTES_MAX: usize = 8 << 10;
/// How long the request that has renewed a session waits for its settings to be restored.
const RESTORE_WAIT: Duration = Duration::from_secs(5);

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
        if request.method == "logging/setLevel" {
            let level = param("level").and_then(|level| LogLevel::named(&level));
            state.log_level = level.or(state.log_level);
        } else if let Some(uri) = param("uri") {
            let uris = &mut state.subscriptions;
            uris.retain(|known| **known != *uri);
            let bytes = uri.len() + uris.iter().map(String::len).sum::<usize>();
            if request.method == "resources/subscribe"
                && uris.len() < SUBSCRIPTIONS_MAX
                && bytes <= SUBSCRIPTION_BYTES_MAX
            {
                uris.push(uri.into());
            }
        }
    }

    /// Returns the notifications that the session's stream owes its client after a renewal.
    /// `server` is a [`Server::scope`](crate::base::view::Server::scope).
    pub fn take_renewal(&self, session: &Session, server: &str) -> Vec<Vec<u8>> {
        let key = if session.location.is_some() || self.has_outlived_era(session) {
            session.key
        } else {
            members::key(session, server)
        };
        let Some(slot) = self.slots.get(&key) else {
            return Vec::new();
        };
        let mut state = slot.state();
        let is_due = std::mem::take(&mut state.is_renewed);
        (LIST_CHANGES.iter().zip(state.has_lists))
            .filter(|(_, is_offered)| is_due && *is_offered)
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
/// notification, as it does in a session that was never lost.
pub(super) async fn restore(
    slot: Arc<Slot>,
    route: &ServerRoute,
    session: &Session,
    access: &Access<'_>,
) {
    let version = route.version.unwrap_or(session.version);
    let client = Client::new(route.link.connection().clone(), version, access.server);
    let context = access.context();
    // A task goes on if the client of this request leaves.
    let restoring = spawn_local(async move {
        let level = slot.state().log_level;
        if let Some(level) = level {
            let params = json!({ "level": level.name() });
            let _ = client.request("logging/setLevel", &params, &context).await;
        }
        let uris = slot.state().subscriptions.clone();
        for uri in uris {
            let is_wanted = slot.state().subscriptions.contains(&uri);
            let params = json!({ "uri": uri });
            let subscribing = client.request("resources/subscribe", &params, &context);
            if is_wanted && subscribing.await.is_err() {
                return;
            }
        }
    });
    let _ = timeout(RESTORE_WAIT, restoring).await;
}
