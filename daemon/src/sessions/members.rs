//! The connections of a session at an endpoint for several servers. It gets one to each server at its first call there, and
//! until then lists on the connection that its grant shares.

use super::{
    Access, Link, Owner, Session, Sessions, hash,
    id::{Location, Usage},
    location_key,
    slot::{Held, Presence, Slot},
};
use crate::{
    permit::Permit,
    upstream::{Connection, client::Client},
};
use proto::mcp::LEGACY;
use std::time::Duration;
use tokio::{sync::watch, time::sleep};

/// How often, and after which pause, a shared connection is looked at whose lists are still under way.
const ADOPTION_TRIES: usize = 20;
const ADOPTION_PAUSE: Duration = Duration::from_millis(50);

/// Here and below, `server` is a [`Server::scope`](crate::view::Server::scope).
pub(super) fn key(session: &Session, server: &str) -> u64 {
    hash(&[server.as_bytes(), &session.key.to_le_bytes()])
}

impl Sessions {
    /// Whether the session has had a connection of its own to this server, as far as this node knows.
    pub fn has_own(&self, session: &Session, server: &str) -> bool {
        let slot = self.slots.get(&key(session, server));
        slot.is_some_and(|slot| slot.state().located.is_some())
    }

    /// Asks the ledger whether another node has opened one, and tells the session's streams on this node.
    pub async fn look_for_own(&self, session: &Session, access: &Access<'_>) {
        let (owner, server) = (Owner::Member(session, &[]), access.server.scope());
        if !self.peers.are_possible() || owner.is_shared(access) || self.has_own(session, server) {
            return;
        }
        let key = location_key(access.grant, key(session, server));
        if self.peers.location(key).await.is_some() {
            self.current(owner, access).await;
            self.tell_streams(session);
        }
    }

    /// Changes whenever the session gets another connection of its own.
    pub fn connections(&self, session: &Session) -> watch::Receiver<()> {
        self.listeners.entry(session.key).or_default().subscribe()
    }

    /// Keeps the session's own connection open for a stream on this node, whatever the policy lets that stream hear.
    pub fn keep_open(&self, session: &Session, server: &str) -> Option<Permit> {
        let slot = self.slots.get(&key(session, server))?;
        let mut state = slot.state();
        state.presence = Presence::Listens;
        slot.streams.try_take(usize::MAX)
    }

    /// Returns whether the session has a stream on this node.
    fn tell_streams(&self, session: &Session) -> bool {
        let streams = self.listeners.get(&session.key);
        streams.is_some_and(|streams| streams.send(()).is_ok())
    }

    /// Notes that a slot has got its connection.
    pub(super) fn connected(&self, slot: &Slot, session: &Session) {
        if self.tell_streams(session) {
            // The client may leave before its stream has moved to this connection.
            slot.state().presence = Presence::Listens;
        }
    }

    /// Takes the process that the grant shares, if it has only listed. So a single client has a single process, as without a
    /// gateway: some servers lock a file or a port when they start.
    pub(super) async fn adopt(&self, shared: Owner<'_>, access: &Access<'_>) -> Option<Held> {
        let slot = self.slots.get(&shared.key(access))?.clone();
        let _turn = slot.turn.lock().await;
        for _ in 0..ADOPTION_TRIES {
            {
                let mut state = slot.state();
                let link = &state.held.as_ref()?.link;
                let is_fresh = state.usage() == Usage::Unused
                    && link.connection().is_held()
                    && !link.has_ended();
                if !is_fresh {
                    return None;
                }
                if slot.calls.in_use() == 0 {
                    return state.held.take_if(
                        |held| matches!(&held.link, Link::Bridge(bridge) if bridge.make_private()),
                    );
                }
            }
            sleep(ADOPTION_PAUSE).await;
        }
        None
    }

    /// Ends the session's own connection to a server, at the server too, unless another node has it.
    pub async fn end_own(&self, session: &Session, access: &Access<'_>) {
        let owner = Owner::Member(session, &[]);
        let Some(slot) = self
            .slots
            .get(&key(session, access.server.scope()))
            .map(|slot| slot.clone())
        else {
            return;
        };
        let location = slot.state().location().cloned();
        let Some(Location::Node(node, id)) = location else {
            return;
        };
        if node != self.peers.own() || owner.is_shared(access) {
            return;
        }
        let version = slot
            .state()
            .held
            .as_ref()
            .and_then(|held| match &held.link {
                Link::Bridge(bridge) => Some(bridge.client.version),
                Link::Direct(_) => None,
            });
        self.end(owner, access).await;
        // The server has the session even if this node has closed its idle connection.
        if let Some(connection) = id.and_then(|id| Connection::direct(access.server, Some(id))) {
            let client = Client::new(connection, version.unwrap_or(LEGACY[0]), access.server);
            client.close(&access.context()).await;
        }
    }
}
