//! Connections that take no new calls, because their server was configured anew or they hang.
//!
//! A slot keeps such a connection beside its successor until the last call on it has ended. It
//! counts against the bounds meanwhile, and gets the answers and cancellations of its own calls.

use super::{
    Access, ConnectionOwner, ServerLink, ServerRoute, SessionName, Sessions,
    slot::{HeldConnection, SlotState},
};
use crate::servers::upstream::Connection;
use daemon_base::view::Server;
use proto::tagged_id::untagged;
use proto_ledger::id::ServerName;

const LOG: &str = "daemon::sessions::retired";

/// A process that serves clients.
pub struct RunningProcess {
    pub pid: u32,
    pub session: SessionName,
    /// A call has timed out in it, and it has answered nothing since.
    pub is_silent: bool,
}

impl SlotState {
    /// Retires a connection that is not made for `server`, and closes those that are done.
    pub(super) fn sweep(&mut self, server: &Server) {
        self.held.take_if(|held| held.link.has_ended());
        self.retired.retain(HeldConnection::has_calls);
        if let Some(held) = &self.held
            && (held.link.is_retired() || held.server.transport != server.transport)
        {
            self.retire();
        }
    }

    /// Lets the next request open another connection.
    #[cold]
    pub(super) fn retire(&mut self) {
        let Some(held) = self.held.take() else {
            return;
        };
        if held.link.is_retired() {
            tracing::warn!(target: LOG, server = %held.server.name, "a shared connection answers no ping, so new calls get another");
        }
        if let ServerLink::Bridge(bridge) = &held.link {
            bridge.retire();
        }
        if held.has_calls() {
            self.retired.push(held);
        }
    }
}

impl HeldConnection {
    fn has_calls(&self) -> bool {
        self.link.connection().has_calls()
    }

    fn route(&self) -> ServerRoute {
        ServerRoute {
            generation: self.generation,
            ..ServerRoute::direct(self.link.connection().clone(), None)
        }
    }
}

impl Sessions {
    /// Finds the retired connection of a session on which the request with this id is in flight.
    pub fn retired_with_call(
        &self,
        owner: ConnectionOwner<'_>,
        access: &Access<'_>,
        id: &[u8],
    ) -> Option<ServerRoute> {
        let slot = self.slots.get(&owner.key(access))?;
        let state = slot.state();
        let mut retired = state.retired.iter();
        Some(
            retired
                .rfind(|held| held.link.connection().has_call(id))?
                .route(),
        )
    }

    /// Finds the retired connection of a session that has asked the question with this id.
    pub fn retired_with_question(
        &self,
        owner: ConnectionOwner<'_>,
        access: &Access<'_>,
        id: &[u8],
    ) -> Option<ServerRoute> {
        let slot = self.slots.get(&owner.key(access))?;
        let state = slot.state();
        let has_asked = |held: &&HeldConnection| match held.generation {
            Some(generation) => generation.has_asked(id),
            // Only the questions of a session's first connection have no tag.
            None => untagged(id).is_none(),
        };
        Some(state.retired.iter().find(has_asked)?.route())
    }

    /// Returns one of the server's processes, which may only be finishing its calls, and prefers a
    /// silent one that still takes calls.
    pub fn running_process(&self, server: &ServerName) -> Option<RunningProcess> {
        let slots = self.slots.iter().filter(|slot| slot.server == *server);
        let running = slots.filter_map(|slot| {
            let state = slot.state();
            let link = &state.held.as_ref().or(state.retired.first())?.link;
            let Connection::Stdio(process) = link.connection() else {
                return None;
            };
            (!link.has_ended()).then(|| RunningProcess {
                pid: process.pid(),
                session: slot.name,
                is_silent: state.held.is_some()
                    && matches!(link, ServerLink::Bridge(bridge) if bridge.is_silent()),
            })
        });
        running.max_by_key(|process| process.is_silent)
    }
}
