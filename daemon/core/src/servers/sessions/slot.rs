//! What this node knows and holds of one session or shared connection, and how it agrees with the ledger.

use super::{
    abandoned::UnrecordedSession,
    id::{Located, Location, SessionName, Usage},
    life::{Event, Phase},
    listers::Listers,
    renewal::KnownSettings,
    tokens::TokenRecord,
};
use crate::{
    servers::upstream::{Connection, bridge::Bridge},
    state::peers::Peers,
};
use daemon_base::{
    clock, lock,
    permit::{Permit, Permits},
    tasks::spawn,
    view::Server,
};
use proto::{generation::Generation, mcp::bridge::LogLevel};
use proto_ledger::{
    id::{GrantId, ServerName},
    location::{Locate, LocationKey},
};
use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

/// A location in use is written again after this time. That keeps it in the ledger, and ends any disagreement that an
/// outage has left.
const CONFIRM_EVERY: Duration = Duration::from_secs(60);
/// The same after the ledger has not replied.
const CONFIRM_SOON: Duration = Duration::from_secs(2);

/// The way to a server from this node.
#[derive(Clone)]
pub enum ServerLink {
    /// Messages pass as they are.
    Direct(Connection),
    Bridge(Arc<Bridge>),
}

impl ServerLink {
    pub fn connection(&self) -> &Connection {
        match self {
            Self::Direct(connection) => connection,
            Self::Bridge(bridge) => &bridge.client.connection,
        }
    }

    pub(super) fn is_retired(&self) -> bool {
        matches!(self, Self::Bridge(bridge) if bridge.is_retired())
    }

    pub(super) fn has_ended(&self) -> bool {
        match self {
            Self::Direct(connection) => connection.has_ended(),
            Self::Bridge(bridge) => bridge.has_ended(),
        }
    }
}

/// A process or a connection of this node. Dropping it ends that.
pub(super) struct HeldConnection {
    pub(super) link: ServerLink,
    /// As it was configured then.
    pub(super) server: Arc<Server>,
    /// `None`: the client has opened it with its own `initialize`.
    pub(super) generation: Option<Generation>,
    pub(super) unrecorded: Option<Box<UnrecordedSession>>,
    pub(super) _room: RoomPermits,
}

impl HeldConnection {
    pub(super) fn takes_calls(&self) -> bool {
        !self.link.has_ended() && !self.link.is_retired()
    }
}

/// A place among the sessions of the node, and one among those of the grant at the server.
pub(super) type RoomPermits = [Permit; 2];

impl Drop for HeldConnection {
    fn drop(&mut self) {
        match &self.link {
            ServerLink::Direct(connection) => connection.release(),
            ServerLink::Bridge(bridge) => bridge.release(),
        }
    }
}

pub struct Slot {
    pub(super) key: LocationKey,
    /// At an endpoint for several servers, where the ledger has the end of the client's session.
    pub(super) end_key: Option<LocationKey>,
    pub(super) name: SessionName,
    /// `None`: it is for all grants on this node.
    pub(super) grant: Option<GrantId>,
    pub(super) server: ServerName,
    /// It is for clients without a session.
    pub(super) is_shared: bool,
    /// Its server remembers nothing, so each node has one of its own, and the ledger does not have it.
    pub(super) is_local: bool,
    pub(super) calls: Permits,
    pub(super) streams: Permits,
    /// Locked while the location is read, renewed or written.
    pub(super) turn: tokio::sync::Mutex<()>,
    pub(super) state: Mutex<SlotState>,
}

/// What a session's stream tells of its client. Many clients never end their sessions, but all close their streams.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Unknown,
    Listens,
    /// It listens, and its stream on this node has asked the server for the server's own.
    Follows,
    /// When its stream was first missed.
    LeftAt(Instant),
}

/// What a client's stream would miss if the connection were closed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Interest {
    Lists,
    Resources,
}

pub(super) struct SlotState {
    phase: Phase,
    pub(super) located: Option<Located>,
    pub(super) held: Option<HeldConnection>,
    /// Earlier connections whose calls are still running.
    pub(super) retired: Vec<HeldConnection>,
    /// What the ledger had when it last replied.
    recorded: Option<Arc<[u8]>>,
    /// When the location is to be written again; `None`: no other node needs it.
    pub(super) confirm_at: Option<Instant>,
    pub(super) used: Instant,
    pub(super) presence: Presence,
    /// Messages of servers that wait for the stream of a session at an endpoint for several.
    pub(super) for_stream: Vec<Vec<u8>>,
    pub(super) log_level: Option<LogLevel>,
    pub(super) settings: Option<Box<KnownSettings>>,
    pub(super) interest: Interest,
    pub(super) listers: Listers,
    pub(super) newcomers: Newcomers,
    pub(super) token_record: Option<Box<TokenRecord>>,
    /// Which lists of `LIST_CHANGES` its server may offer.
    pub(super) offered_lists: [bool; 3],
    /// Those that may have changed with a renewal, until a stream has told the client.
    pub(super) unannounced_lists: [bool; 3],
}

/// How a new client of a shared connection is recognised. It is not told of an earlier one's loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Newcomers {
    /// By a list or a long pause. Otherwise a script that calls once an hour would never succeed.
    Guessed,
    /// Only by `server/discover`, because its clients begin with that, or stay long enough to
    /// listen. The ledger has this beside the location, so it holds after a restart and on each node.
    Announced,
}

impl SlotState {
    /// With the location that the client's id names.
    pub(super) fn new(location: Option<Location>) -> Self {
        Self {
            phase: location.as_ref().map_or(Phase::Vacant, |_| Phase::Open),
            confirm_at: location.as_ref().map(|_| clock::instant() + CONFIRM_EVERY),
            located: location.map(|location| Located::new(location, Usage::Used)),
            held: None,
            retired: Vec::new(),
            recorded: None,
            used: clock::instant(),
            presence: Presence::Unknown,
            for_stream: Vec::new(),
            log_level: None,
            settings: None,
            interest: Interest::Lists,
            listers: Listers::Unknown,
            newcomers: Newcomers::Guessed,
            token_record: None,
            offered_lists: [true; 3],
            unannounced_lists: [false; 3],
        }
    }

    /// With a location that may be out of date.
    pub(super) fn doubtful(location: Option<Location>) -> Self {
        Self {
            phase: Phase::Doubtful,
            ..Self::new(location)
        }
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase
    }

    pub(super) fn note(&mut self, event: Event) {
        // A stream that has asked while there was no connection does not hear the new one.
        if (self.phase, event, self.presence)
            == (Phase::Displaced, Event::Opened, Presence::Follows)
        {
            self.presence = Presence::Listens;
        }
        self.phase = self.phase.after(event);
    }

    pub(super) fn note_listener(&mut self) {
        if self.presence != Presence::Follows {
            self.presence = Presence::Listens;
        }
    }

    /// Completes an opening. A client's own session at an HTTP server holds nothing here.
    pub(super) fn hold(&mut self, held: Option<HeldConnection>, event: Event) {
        self.note(event);
        self.held = held;
    }

    /// Changes the usage on this node alone, and returns whether it was `from`.
    pub(super) fn replace_usage(&mut self, from: Usage, to: Usage) -> bool {
        let located = self
            .located
            .as_mut()
            .filter(|located| located.usage == from);
        located.map(|located| located.usage = to).is_some()
    }

    pub(super) fn holds_any(&self) -> bool {
        self.held.is_some() || !self.retired.is_empty()
    }

    /// Closes its connections, and returns whether it had any.
    pub(super) fn release(&mut self) -> bool {
        let had_any = self.holds_any();
        self.held = None;
        self.retired.clear();
        had_any
    }

    pub(super) fn location(&self) -> Option<&Location> {
        self.located.as_ref().map(|located| &located.location)
    }

    pub(super) fn usage(&self) -> Usage {
        self.located
            .as_ref()
            .map_or(Usage::Unused, |located| located.usage)
    }

    pub(super) fn set(&mut self, located: Located) {
        let is_elsewhere = self.location() != Some(&located.location);
        let event = if located.location == Location::Ended {
            Event::Deleted
        } else {
            Event::Opened
        };
        if is_elsewhere {
            if event == Event::Opened && self.phase.is_final() {
                return;
            }
            self.hold(None, event);
        }
        self.note(Event::Checked);
        self.located = Some(located);
    }

    /// Whether this node and the ledger both have this location, as one that nobody has called.
    pub(super) fn is_recorded_unused(&self, location: &Location) -> bool {
        self.location() == Some(location)
            && self.usage() == Usage::Unused
            && self.recorded == self.located.as_ref().map(Located::encode)
    }

    /// Sets a location that no other node needs.
    pub(super) fn set_unrecorded(&mut self, located: Located) {
        self.set(located);
        self.confirm_at = None;
    }

    /// Notes that its client has ended it. The location stays until the server has been told.
    pub(super) fn end(&mut self) {
        self.hold(None, Event::Deleted);
        self.confirm_at = None;
    }

    /// Takes over what the ledger has, if that is news. A change that it never received stays.
    fn adopt(&mut self, recorded: Arc<[u8]>) {
        if self.recorded.as_ref() != Some(&recorded)
            && let Some(located) = Located::decode(&recorded)
        {
            if matches!(located.location, Location::Node(..)) {
                self.note(Event::NodeHeard);
            }
            if located.is_announced() {
                self.newcomers = Newcomers::Announced;
            }
            self.set(located);
        }
        self.recorded = Some(recorded);
        self.confirm_at = Some(clock::instant() + CONFIRM_EVERY);
    }
}

impl Slot {
    /// A slot of one session, without a connection.
    pub(super) fn new(id: u64, name: SessionName, grant: &GrantId, server: &ServerName) -> Self {
        Self {
            key: super::location_key(grant, id),
            end_key: None,
            name,
            grant: Some(grant.clone()),
            server: server.clone(),
            is_shared: false,
            is_local: false,
            calls: Permits::default(),
            streams: Permits::default(),
            turn: tokio::sync::Mutex::default(),
            state: SlotState::new(None).into(),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, SlotState> {
        lock(&self.state)
    }

    /// Calls and streams.
    pub(super) fn in_flight(&self) -> usize {
        self.calls.in_use() + self.streams.in_use()
    }

    /// Since when its client is gone, as far as that can be told.
    pub(super) fn left_at(&self, state: &mut SlotState) -> Option<Instant> {
        if matches!(state.presence, Presence::Listens | Presence::Follows) && self.in_flight() == 0
        {
            state.presence = Presence::LeftAt(clock::instant());
        }
        match state.presence {
            Presence::LeftAt(at) if !self.is_shared => Some(at),
            Presence::Unknown | Presence::Listens | Presence::Follows | Presence::LeftAt(_) => None,
        }
    }

    pub(super) async fn read(&self, peers: &Peers) {
        if self.is_local {
            return;
        }
        let reply = peers.try_location(self.key).await;
        let has_ended = matches!(reply, Some(Some(_))) && self.has_client_ended(peers).await;
        let mut state = self.state();
        let was_doubtful = state.phase == Phase::Doubtful;
        state.note(Event::Checked);
        match reply {
            Some(Some(recorded)) => state.adopt(recorded),
            // The session is still where its id says, so the ledger need not hear of it.
            Some(None) if was_doubtful => state.confirm_at = None,
            None if was_doubtful => state.confirm_at = Some(clock::instant() + CONFIRM_SOON),
            Some(None) | None => {}
        }
        if has_ended {
            state.end();
        }
    }

    /// Returns whether the client has ended its session at an endpoint for several servers. One
    /// record says so for all of them, and their locations stay in the ledger until they expire.
    async fn has_client_ended(&self, peers: &Peers) -> bool {
        match self.end_key {
            Some(key) => is_end_recorded(key, peers).await,
            None => false,
        }
    }

    /// Notes a first call of a tool that the ledger has recorded in advance. `false`: it has not.
    pub(crate) fn begin_presumed_call(&self) -> bool {
        self.state().replace_usage(Usage::Presumed, Usage::Used)
    }

    /// Takes that back, because the server had lost the session before the call.
    pub(crate) fn undo_presumed_call(&self) {
        self.state().replace_usage(Usage::Used, Usage::Presumed);
    }

    /// Returns `false` if another node was first, whose location holds then. Without the ledger this node goes on alone.
    pub(super) async fn write(&self, mut located: Located, peers: &Peers, life: Duration) -> bool {
        if self.state().newcomers == Newcomers::Announced {
            located.note_announced();
        }
        let (new, expected) = (located.encode(), self.state().recorded.clone());
        let locate = Locate {
            key: self.key,
            expected: expected.clone(),
            new: new.clone(),
            life_ms: life.as_millis() as u64,
        };
        let recorded = peers.locate(locate).await;
        let is_first = recorded.is_none() || recorded == Some(new) || recorded == expected;
        let mut state = self.state();
        state.confirm_at = Some(clock::instant() + CONFIRM_SOON);
        if let Some(recorded) = recorded {
            state.adopt(recorded);
        }
        if is_first {
            state.set(located);
        }
        is_first
    }

    /// Changes the usage, if it is `from`. Of all nodes that try at once, one gets `true`.
    pub(super) async fn change_usage(
        &self,
        from: Usage,
        to: Usage,
        peers: &Peers,
        life: Duration,
    ) -> bool {
        let _turn = self.turn.lock().await;
        let located = self.state().located.clone();
        match located.filter(|located| located.usage == from) {
            Some(located) => {
                self.write(Located::new(located.location, to), peers, life)
                    .await
            }
            None => false,
        }
    }

    /// Writes the location again in the background, if that is due.
    pub(super) fn confirm(
        self: &Arc<Self>,
        state: &mut SlotState,
        peers: &Arc<Peers>,
        life: Duration,
    ) {
        let now = state.used;
        // With a short life, the record would lapse before its usual turn.
        let ahead = CONFIRM_EVERY.saturating_sub(life / 3);
        let Some(due) = state.confirm_at.as_mut().filter(|due| **due <= now + ahead) else {
            return;
        };
        *due = now + CONFIRM_EVERY;
        let (slot, peers) = (self.clone(), peers.clone());
        spawn(async move {
            let _turn = slot.turn.lock().await;
            if slot.state().phase == Phase::Listing && !peers.are_possible() {
                return;
            }
            if slot.has_client_ended(&peers).await {
                return slot.state().end();
            }
            let located = slot.state().located.clone();
            if let Some(located) = located.filter(|located| located.location != Location::Ledger) {
                slot.write(located, &peers, life).await;
            }
        });
    }
}

pub(super) async fn is_end_recorded(key: LocationKey, peers: &Peers) -> bool {
    let recorded = peers.location(key).await;
    let located = recorded.and_then(|recorded| Located::decode(&recorded));
    located.is_some_and(|located| located.location == Location::Ended)
}
