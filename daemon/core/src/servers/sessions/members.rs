//! A session at an endpoint for several servers. It gets a connection of its own to each server at its first call there, and
//! until then lists on the connection that its grant shares. Each of these connections has a slot, as a session at a server's
//! path has. One more slot, under the session's own key, has what concerns all servers: its log level, and its end.

use super::{
    Access, ConnectionOwner, Session, Sessions, hash,
    id::{Located, Location, Usage},
    life::Phase,
    location_key,
    slot::{Presence, Slot, SlotState, is_end_recorded},
};
use crate::servers::upstream::{Connection, client::Client};
use daemon_base::permit::Permit;
use proto::mcp::{LEGACY, bridge::LogLevel};
use proto_ledger::id::{GrantId, ServerName};
use std::{cell::Cell, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// How long a first call waits for the server's own stream, on which it may be asked something, and how often it looks.
const STREAM_WAIT: Duration = Duration::from_millis(800);
const STREAM_POLL: Duration = Duration::from_millis(2);

/// Most messages that wait for a session's stream. Beyond them the oldest is dropped.
const FOR_STREAM_MAX: usize = 16;

/// Here and below, `server` is a [`Server::scope`](daemon_base::view::Server::scope).
pub(super) fn key(session: &Session, server: &str) -> u64 {
    key_at(session.key, server)
}

fn key_at(session_key: u64, server: &str) -> u64 {
    hash(&[server.as_bytes(), &session_key.to_le_bytes()])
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
    /// Notes a session whose id its client is about to get.
    pub(crate) fn note_beginning(&self, session: &Session) {
        if !self.peers.are_possible() {
            self.witnessed.begin(session);
        }
    }

    /// Whether the session has had a connection of its own to this server, as far as this node knows.
    pub fn has_own(&self, session: &Session, server: &str) -> bool {
        self.is_located(key(session, server))
    }

    /// Whether the session with this key has ended, or has such a connection.
    pub(super) fn has_left_listing(&self, session_key: u64, server: &str) -> bool {
        self.is_located(session_key) || self.is_located(key_at(session_key, server))
    }

    fn is_located(&self, key: u64) -> bool {
        let slot = self.slots.get(&key);
        slot.is_some_and(|slot| slot.state().located.is_some())
    }

    /// Whether a request of the session may give it a connection of its own to this server, which it lacks now.
    pub fn may_connect(&self, session: &Session, access: &Access<'_>) -> bool {
        let owner = ConnectionOwner::Member(session, &[]);
        let lacks_one =
            |state: &SlotState| matches!(state.phase(), Phase::Vacant | Phase::Displaced);
        !owner.is_shared(access)
            && self
                .slots
                .get(&owner.key(access))
                .is_none_or(|slot| lacks_one(&slot.state()))
    }

    /// Asks the ledger for a connection that another node has opened, or this one before a restart.
    pub async fn look_for_own(&self, session: &Session, access: &Access<'_>) {
        self.own_slot(session, access).await;
    }

    /// The session's slot at this server, after that look. A slot that is held is not forgotten.
    pub(crate) async fn own_slot(
        &self,
        session: &Session,
        access: &Access<'_>,
    ) -> Option<Arc<Slot>> {
        let owner = ConnectionOwner::Member(session, &[]);
        let id = access.last_key.of(session, access.server.scope());
        let known = self.slots.get(&id).map(|slot| slot.clone());
        let may_exist = self.peers.are_possible() || !access.holds_sessions();
        if !may_exist
            || !self.may_connect(session, access)
            || self.witnessed.lacks_record(session, id)
            || self
                .peers
                .location(location_key(access.grant, id))
                .await
                .is_none()
        {
            return known;
        }
        let slot = self.slot(owner, access);
        self.current(owner, access).await;
        self.tell_streams(session);
        Some(slot)
    }

    /// Changes whenever the session gets another connection of its own or a message for its stream, and when it ends.
    pub fn connections(&self, session: &Session) -> watch::Receiver<()> {
        self.listeners.entry(session.key).or_default().subscribe()
    }

    /// Keeps the session's own connection open for a stream on this node.
    pub fn keep_open(&self, session: &Session, server: &str) -> Option<Permit> {
        let slot = self.slots.get(&key(session, server))?;
        let mut state = slot.state();
        state.note_listener();
        slot.streams.try_take(usize::MAX)
    }

    /// Notes that a stream on this node has got the server's reply to its GET.
    pub fn note_followed(&self, session: &Session, server: &str) {
        if let Some(slot) = self.slots.get(&key(session, server)) {
            slot.state().presence = Presence::Follows;
        }
    }

    /// Waits briefly until the session's stream on this node, if it has one, hears this server. An HTTP server drops what it
    /// sends before that.
    pub async fn until_followed(&self, session: &Session, access: &Access<'_>) {
        let key = ConnectionOwner::Member(session, &[]).key(access);
        let is_awaited = || {
            self.has_stream(session.key)
                && self
                    .slots
                    .get(&key)
                    .is_some_and(|slot| slot.state().presence != Presence::Follows)
        };
        let waiting = async {
            while is_awaited() {
                sleep(STREAM_POLL).await;
            }
        };
        let _ = timeout(STREAM_WAIT, waiting).await;
    }

    /// Whether the session with this key has a stream on this node.
    pub(super) fn has_stream(&self, key: u64) -> bool {
        self.listeners
            .get(&key)
            .is_some_and(|streams| !streams.is_closed())
    }

    /// Returns whether the session has a stream on this node.
    fn tell_streams(&self, session: &Session) -> bool {
        let streams = self.listeners.get(&session.key);
        streams.is_some_and(|streams| streams.send(()).is_ok())
    }

    /// Notes that a slot has got its connection.
    pub(super) fn connected(&self, slot: &Slot, session: &Session) {
        // At a server's own path the client opens its next stream itself, and until then it must not count as gone.
        if self.tell_streams(session) && slot.key.id != session.key {
            // The client may leave before its stream has moved to this connection.
            slot.state().note_listener();
        }
    }

    /// Notes that the call for which a session was recorded as used is not sent now. Other nodes
    /// will call without saying so, and this one must therefore go by the record too.
    pub(crate) fn note_unsent_call(&self, session: &Session, access: &Access<'_>) {
        if self.peers.are_possible()
            && !access.holds_sessions()
            && let Some(slot) = self.slots.get(&key(session, access.server.scope()))
        {
            slot.state().replace_usage(Usage::Presumed, Usage::Used);
        }
    }

    /// Ends the session's own connection to a server, unless another node holds it. `tells_server`: this is the one node that
    /// ends a session at an HTTP server. The ledger needs only [`Self::note_end`].
    pub async fn end_own(&self, session: &Session, access: &Access<'_>, tells_server: bool) {
        let owner = ConnectionOwner::Member(session, &[]);
        let slot = self.slots.get(&key(session, access.server.scope()));
        let Some(slot) = slot
            .map(|slot| slot.clone())
            .filter(|_| !owner.is_shared(access))
        else {
            return;
        };
        let turn = slot.turn.lock().await;
        self.begun.forget(slot.key.id, access);
        let location = slot.state().location().cloned();
        let (version, id) = match location {
            Some(Location::Negotiated(_, version, id)) => (version, id.filter(|_| tells_server)),
            Some(Location::Node(node, id)) if node == self.peers.own() => (LEGACY[0], id),
            Some(Location::Node(..)) => return slot.state().end(),
            Some(Location::Server(_) | Location::Ledger | Location::Ended) | None => return,
        };
        self.close(&slot).await;
        drop(turn);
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
        if !self.witnessed.lacks_record(session, session.key)
            && is_end_recorded(location_key(owner, session.key), &self.peers).await
        {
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
        self.witnessed.end(session);
        self.forget_lists(session.key);
        self.tell_streams(session);
        if let Some(life) = life {
            slot.write(Located::ended(), &self.peers, life).await;
        }
    }
}
