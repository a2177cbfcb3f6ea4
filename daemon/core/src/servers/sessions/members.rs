//! A session at an endpoint for several servers. It gets a connection of its own to each server at its first call there, and
//! until then lists on the connection that its grant shares. Each of these connections has a slot, as a session at a server's
//! path has. One more slot, under the session's own key, has what concerns all servers: its log level, and its end.

use super::{
    Access, ConnectionOwner, ServerLink, Session, Sessions, hash,
    id::{Located, Location, Usage},
    location_key,
    slot::{HeldConnection, Presence, Slot, SlotState},
};
use crate::{
    base::permit::Permit,
    servers::upstream::{Connection, client::Client},
};
use proto::{
    id::{GrantId, ServerName},
    mcp::{Era, LEGACY, bridge::LogLevel},
};
use std::{cell::Cell, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// How often, and after which pause, a shared connection is looked at whose lists are still under way.
const ADOPTION_TRIES: usize = 20;
const ADOPTION_PAUSE: Duration = Duration::from_millis(50);
/// How long a first call waits for the server's own stream, on which it may be asked something, and how often it looks.
const STREAM_WAIT: Duration = Duration::from_millis(800);
const STREAM_POLL: Duration = Duration::from_millis(2);

/// Most messages that wait for a session's stream. Beyond them the oldest is dropped.
const FOR_STREAM_MAX: usize = 16;

/// Here and below, `server` is a [`Server::scope`](crate::base::view::Server::scope).
pub(super) fn key(session: &Session, server: &str) -> u64 {
    hash(&[server.as_bytes(), &session.key.to_le_bytes()])
}

/// The session that one caller has last used at one server, with the key of its slot there.
#[derive(Debug, Default)]
pub struct LastKey(Cell<Option<(u64, u64)>>);

impl LastKey {
    pub(super) fn of(&self, session: &Session, server: &str) -> u64 {
        let last = self.0.get().filter(|(known, _)| *known == session.key);
        let slot = last.map_or_else(|| key(session, server), |(_, slot)| slot);
        self.0.set(Some((session.key, slot)));
        slot
    }
}

impl Sessions {
    /// Whether the session has had a connection of its own to this server, as far as this node knows.
    pub fn has_own(&self, session: &Session, server: &str) -> bool {
        let slot = self.slots.get(&key(session, server));
        slot.is_some_and(|slot| slot.state().located.is_some())
    }

    /// Whether a request of the session may give it a connection of its own to this server, which it lacks now.
    pub fn may_connect(&self, session: &Session, access: &Access<'_>) -> bool {
        let owner = ConnectionOwner::Member(session, &[]);
        let lacks_one = |state: &SlotState| state.located.is_none() || state.has_made_room;
        !owner.is_shared(access)
            && self
                .slots
                .get(&owner.key(access))
                .is_none_or(|slot| lacks_one(&slot.state()))
    }

    /// Asks the ledger for a connection that another node has opened, or this one before a restart.
    pub async fn look_for_own(&self, session: &Session, access: &Access<'_>) {
        let may_exist = self.peers.are_possible() || !access.holds_sessions();
        if !may_exist || !self.may_connect(session, access) {
            return;
        }
        let owner = ConnectionOwner::Member(session, &[]);
        let key = location_key(access.grant, owner.key(access));
        if self.peers.location(key).await.is_some() {
            self.current(owner, access).await;
            self.tell_streams(session);
        }
    }

    /// Changes whenever the session gets another connection of its own or a message for its stream, and when it ends.
    pub fn connections(&self, session: &Session) -> watch::Receiver<()> {
        self.listeners.entry(session.key).or_default().subscribe()
    }

    /// Keeps the session's own connection open for a stream on this node.
    pub fn keep_open(&self, session: &Session, server: &str) -> Option<Permit> {
        let slot = self.slots.get(&key(session, server))?;
        let mut state = slot.state();
        state.presence = Presence::Listens;
        slot.streams.try_take(usize::MAX)
    }

    /// Notes that a stream on this node has got the server's reply to its GET.
    pub fn note_followed(&self, session: &Session, server: &str) {
        if let Some(slot) = self.slots.get(&key(session, server)) {
            slot.state().is_followed = true;
        }
    }

    /// Waits briefly until the session's stream on this node, if it has one, hears this server. An HTTP server drops what it
    /// sends before that.
    pub async fn until_followed(&self, session: &Session, access: &Access<'_>) {
        let key = ConnectionOwner::Member(session, &[]).key(access);
        let is_awaited = || {
            let has_stream = self
                .listeners
                .get(&session.key)
                .is_some_and(|streams| !streams.is_closed());
            has_stream
                && self
                    .slots
                    .get(&key)
                    .is_some_and(|slot| !slot.state().is_followed)
        };
        let waiting = async {
            while is_awaited() {
                sleep(STREAM_POLL).await;
            }
        };
        let _ = timeout(STREAM_WAIT, waiting).await;
    }

    /// Returns whether the session has a stream on this node.
    fn tell_streams(&self, session: &Session) -> bool {
        let streams = self.listeners.get(&session.key);
        streams.is_some_and(|streams| streams.send(()).is_ok())
    }

    /// Notes that a slot has got its connection.
    pub(super) fn connected(&self, slot: &Slot, session: &Session) {
        let mut state = slot.state();
        state.is_followed &= !std::mem::take(&mut state.has_made_room);
        drop(state);
        // At a server's own path the client opens its next stream itself, and until then it must not count as gone.
        if self.tell_streams(session) && slot.key.id != session.key {
            // The client may leave before its stream has moved to this connection.
            slot.state().presence = Presence::Listens;
        }
    }

    /// Takes the process that the grant shares, if it has only listed. So a single client has a single process, as without a
    /// gateway: some servers lock a file or a port when they start.
    pub(super) async fn adopt(
        &self,
        session: &Session,
        token: &[u8],
        access: &Access<'_>,
    ) -> Option<HeldConnection> {
        if !access.holds_sessions() {
            return None;
        }
        let shared = ConnectionOwner::Grant(token, &session.capabilities);
        // A process that hangs at its start must not keep the session from starting its own.
        let taking = timeout(
            access.bounds.list_wait,
            self.take_unused(shared.key(access)),
        );
        let (held, era) = taking.await.ok()??;
        // That process was told that its client has no roots, and will not ask again.
        let lacks_roots = access.server.roots && session.capabilities.answers("roots/list");
        if era == Era::Legacy && !lacks_roots {
            return Some(held);
        }
        let connection = held.link.connection().clone();
        drop(held);
        connection.make_room().await;
        None
    }

    /// Returns the connection of this slot, and the era that is spoken on it.
    async fn take_unused(&self, key: u64) -> Option<(HeldConnection, Era)> {
        let slot = self.slots.get(&key)?.clone();
        let _turn = self.turn_unless_stuck(&slot).await?;
        for _ in 0..ADOPTION_TRIES {
            {
                let mut state = slot.state();
                let is_unused = state.usage() == Usage::Unused && !slot.is_local;
                let held = state.held.as_mut().filter(|held| {
                    is_unused && !held.link.has_ended() && !held.link.is_retired()
                })?;
                let ServerLink::Bridge(bridge) = &held.link else {
                    return None;
                };
                if !bridge.client.connection.is_held() {
                    return None;
                }
                if slot.calls.in_use() == 0 {
                    let era = bridge.client.era();
                    held.link = ServerLink::Direct(bridge.hand_over()?);
                    return Some((state.held.take()?, era));
                }
            }
            sleep(ADOPTION_PAUSE).await;
        }
        None
    }

    /// Ends the session's own connection to a server, unless another node holds it. `tells_server`: this is the one node that
    /// ends a session at an HTTP server.
    pub async fn end_own(&self, session: &Session, access: &Access<'_>, tells_server: bool) {
        let owner = ConnectionOwner::Member(session, &[]);
        let slot = self.slots.get(&key(session, access.server.scope()));
        let Some(slot) = slot
            .map(|slot| slot.clone())
            .filter(|_| !owner.is_shared(access))
        else {
            return;
        };
        let location = slot.state().location().cloned();
        let (version, id) = match location {
            Some(Location::Negotiated(_, version, id)) if tells_server => (version, id),
            Some(Location::Negotiated(..)) => return slot.state().set(Located::ended()),
            Some(Location::Node(node, id)) if node == self.peers.own() => (LEGACY[0], id),
            Some(Location::Node(..) | Location::Server(_) | Location::Ledger | Location::Ended)
            | None => return,
        };
        self.end(owner, access).await;
        if let Some(connection) = id.and_then(|id| Connection::direct(access.server, Some(id))) {
            let client = Client::new(connection, version, access.server);
            client.close(&access.context()).await;
        }
    }

    /// The slot of a session that has no location of its own. `owner` and `endpoint` are those of its id.
    fn session_slot(&self, session: &Session, owner: &GrantId, endpoint: &ServerName) -> Arc<Slot> {
        self.slot_or(session.key, || {
            Slot::new(session.key, session.name, owner, endpoint)
        })
    }

    /// Keeps a server's message until the session's stream takes it. Returns whether that stream is open on this node.
    pub fn keep_for_stream(
        &self,
        session: &Session,
        owner: &GrantId,
        endpoint: &ServerName,
        message: &[u8],
    ) -> bool {
        let slot = self.session_slot(session, owner, endpoint);
        let mut state = slot.state();
        if state.for_stream.len() == FOR_STREAM_MAX {
            state.for_stream.remove(0);
        }
        state.for_stream.push(message.to_vec());
        drop(state);
        self.tell_streams(session)
    }

    pub fn take_for_stream(&self, session: &Session) -> Vec<Vec<u8>> {
        let slot = self.slots.get(&session.key);
        slot.map(|slot| std::mem::take(&mut slot.state().for_stream))
            .unwrap_or_default()
    }

    /// The level that a session without a location of its own has set.
    pub fn log_level(&self, session: &Session) -> Option<LogLevel> {
        self.slots.get(&session.key)?.state().log_level
    }

    pub fn set_log_level(
        &self,
        session: &Session,
        owner: &GrantId,
        endpoint: &ServerName,
        level: LogLevel,
    ) {
        self.session_slot(session, owner, endpoint)
            .state()
            .log_level = Some(level);
    }

    /// Whether this node knows that the session's client has ended it.
    pub fn has_ended(&self, session: &Session) -> bool {
        let slot = self.slots.get(&session.key);
        slot.is_some_and(|slot| slot.state().location() == Some(&Location::Ended))
    }

    /// The same after a look at the ledger, which remembers the end for a node that was not told or has restarted.
    pub async fn has_ended_anywhere(
        &self,
        session: &Session,
        owner: &GrantId,
        endpoint: &ServerName,
    ) -> bool {
        let recorded = self.peers.location(location_key(owner, session.key)).await;
        let located = recorded.and_then(|recorded| Located::decode(&recorded));
        if located.is_some_and(|located| located.location == Location::Ended) {
            self.note_end(session, owner, endpoint, None).await;
        }
        self.has_ended(session)
    }

    /// Notes the end of a session and closes its streams. With a `life`, the ledger keeps that for so long.
    pub async fn note_end(
        &self,
        session: &Session,
        owner: &GrantId,
        endpoint: &ServerName,
        life: Option<Duration>,
    ) {
        let slot = self.session_slot(session, owner, endpoint);
        slot.state().set(Located::ended());
        self.tell_streams(session);
        if let Some(life) = life {
            slot.write(Located::ended(), &self.peers, life).await;
        }
    }
}
