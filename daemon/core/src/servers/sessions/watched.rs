//! Puts agents before the gateway's own listener, at a server that has no room for both.
//!
//! A server that declines a session gets back that of the watch. One that drops a session for the
//! next is not watched again. Calls then list for themselves.

use super::{Access, ConnectionOwner, Location, Session, Sessions, id::Usage, news};
use crate::{servers::upstream::bridge::StreamState, state::peers::ServerEvent};

impl Access<'_> {
    /// Ends the session of this account's watch at the server, and returns whether there was one.
    pub(crate) async fn end_watch(&self) -> bool {
        let Some(client) = self.profile.watches.stop(self.server.scope()) else {
            return false;
        };
        Box::pin(client.close(&self.context())).await;
        true
    }
}

impl Sessions {
    /// Remembers that a new session has nothing to lose, if its first call will start a watch. In a
    /// cluster no node can know that, because the others call without saying so.
    pub(crate) fn expect_watch(&self, session: &Session, access: &Access<'_>) {
        if !self.peers.are_possible()
            && matches!(session.location, Some(Location::Server(Some(_))))
            && access.profile.watches.stream_state(access.server.scope()) == StreamState::Closed
        {
            let slot = self.slot(ConnectionOwner::Session(session), access);
            slot.state().replace_usage(Usage::Used, Usage::Presumed);
        }
    }

    /// Finds out after a renewal whether the session and a new watch have displaced each other.
    pub(super) async fn check_displacement(&self, access: &Access<'_>) {
        let watches = &access.profile.watches;
        if watches
            .is_displaced(access.server.scope(), &access.context())
            .await
        {
            watches.forbid();
            self.announce(news::about(
                &access.server.name,
                ServerEvent::SessionDisplaced,
            ))
            .await;
        }
    }
}
