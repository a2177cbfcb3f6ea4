//! Sessions on any node (docs/src/protocol.md#sessions). The client's id says where its session began. A node keeps a slot only for what
//! it holds itself, a process or a shared connection, and for sessions that have moved since; the ledger has the rest.

#![warn(clippy::wildcard_enum_match_arm)]

mod abandoned;
mod begun;
mod cancellations;
mod claims;
mod detached;
mod find;
mod forgotten;
mod hand_over;
mod id;
mod life;
mod listers;
mod listing;
mod members;
mod moved;
mod news;
mod open;
mod renewal;
mod requests;
mod retired;
mod room;
mod settings;
mod shared;
mod slot;
mod tokens;
mod watched;
mod witnessed;

pub use claims::Claims;
pub(crate) use detached::{CutStanding, Registration};
pub use find::{ServerRoute, Whereabouts};
pub use id::{Holder, Location, Session, SessionName, Ticket};
pub use members::LastKey;
pub use requests::{RequestIds, RequestInFlight};
pub use retired::RunningProcess;
pub use slot::{ServerLink, Slot};

use crate::{
    servers::upstream::{
        Connection, Context, DefinitionKeeper, EndedConnection, Error, ListChanges, Profile,
        Upstreams, client::Client,
    },
    state::peers::Peers,
};
use daemon_base::{
    bounds::{Bound, Bounds},
    budget::ByteShare,
    clock,
    hash::sha256,
    view::{Server, State, Transport, View},
};
use dashmap::DashMap;
use foldhash::fast::RandomState;
use id::{Located, Usage};
use proto::{admin::SessionRow, mcp::Capabilities};
use proto_ledger::{
    id::{GrantId, ServerName},
    location::LocationKey,
};
use room::{ConnectionCost, Occupancy};
use slot::{HeldConnection, RoomPermits, SlotState};
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// Most slots that hold nothing. Beyond them some are forgotten, and read from the ledger again when they are needed.
const REMEMBERED_MAX: usize = 16_384;
/// Most of them that one grant has not used for `bounds.session_idle`. Beyond them, the older half is forgotten.
const DORMANT_GRANT_MAX: usize = 1_024;
/// For how long a caller's headers cause no list after one that gave no schema.
const SCHEMA_PAUSE: Duration = Duration::from_secs(30);

/// A grant at a server, with what is needed to connect there.
pub struct Access<'a> {
    pub grant: &'a GrantId,
    /// For whom the ids of its sessions are sealed: the grant, or a person.
    pub session_owner: &'a GrantId,
    pub server: &'a Arc<Server>,
    pub profile: &'a Profile,
    pub share: &'a ByteShare,
    pub upstreams: &'a Upstreams,
    pub bounds: &'a Arc<Bounds>,
    /// The request is only for a list or its changes, which is worth no other client's state.
    pub is_listing: bool,
    /// It is only for changes. The gateway sends such a request again by itself, so it is worth nobody's connection.
    pub is_listening: bool,
    /// It calls a tool, so a session that is opened for it can be recorded as used.
    pub calls_tool: bool,
    /// The request is a Modern client's, or is made in the name of one.
    pub is_for_modern_client: bool,
    /// When the client's request arrived, nanoseconds of the boot clock; `None`: just now. `bounds.session_wait` counts from then.
    pub began_ns: Option<u64>,
    /// Spares a caller's next request the hash of its session and this server.
    pub last_key: &'a LastKey,
}

impl Access<'_> {
    pub fn context(&self) -> Context {
        Context {
            upstreams: self.upstreams.clone(),
            bounds: self.bounds.clone(),
            share: Some(self.share.clone()),
        }
    }

    /// Whether each session takes a process or an open stream.
    pub fn holds_sessions(&self) -> bool {
        Connection::direct(self.server, None).is_none() || self.profile.is_sse()
    }

    fn is_stateless(&self) -> bool {
        self.server.state == State::None || self.profile.is_modern()
    }

    /// Whether a new process is first asked in the Modern era. With another `state` than `grant`, a command either serves clients
    /// of both eras in one process, or needs sessions to keep its clients apart.
    fn begins_with_discovery(&self) -> bool {
        self.is_for_modern_client
            && self.is_command()
            && self.server.state == State::Grant
            && self.profile.begins_with_discovery()
    }

    fn owner_account(&self) -> Account {
        (Some(self.session_owner.clone()), self.server.name.clone())
    }

    fn is_command(&self) -> bool {
        matches!(self.server.transport, Transport::Stdio(_))
    }

    /// Whether one connection can serve all grants.
    fn is_for_all(&self) -> bool {
        self.is_stateless() && self.server.account().is_none()
    }
}

/// Whose connection is wanted.
#[derive(Clone, Copy)]
pub enum ConnectionOwner<'a> {
    Session(&'a Session),
    /// A session at an endpoint for several servers, with its token. It has a connection to each server that it has called.
    Member(&'a Session, &'a [u8]),
    /// The one that clients with this token and these capabilities share. Its key is made of the
    /// token, so that a node cannot attract the requests, and with them the token, of a grant that
    /// it has never served. For a person, the sign-in and the OAuth client take the place of the
    /// token.
    Grant(&'a [u8], &'a Capabilities),
}

impl<'a> ConnectionOwner<'a> {
    /// At a server that remembers nothing of its clients, a connection of one's own would be of no use.
    fn at(self, access: &Access<'_>) -> Self {
        match self {
            Self::Member(session, token)
                if access.server.state == State::None || access.profile.is_modern_only() =>
            {
                Self::Grant(token, &session.capabilities)
            }
            Self::Session(_) | Self::Member(..) | Self::Grant(..) => self,
        }
    }

    /// Whether several clients use its connection.
    pub fn is_shared(self, access: &Access<'_>) -> bool {
        matches!(self.at(access), Self::Grant(..))
    }

    fn key(self, access: &Access<'_>) -> u64 {
        let server = || access.server.scope().as_bytes();
        match self.at(access) {
            Self::Session(session) => session.key,
            Self::Member(session, _) => access.last_key.of(session, access.server.scope()),
            Self::Grant(..) if access.is_for_all() => hash(&[server()]),
            Self::Grant(..) if access.is_stateless() => hash(&[server(), access.grant.as_bytes()]),
            Self::Grant(token, capabilities) => {
                let declared = declared(capabilities);
                hash(&[server(), access.grant.as_bytes(), token, &declared])
            }
        }
    }

    fn session(self) -> Option<&'a Session> {
        match self {
            Self::Session(session) | Self::Member(session, _) => Some(session),
            Self::Grant(..) => None,
        }
    }

    fn location(self) -> Option<&'a Location> {
        match self {
            Self::Session(session) => session.location.as_ref(),
            Self::Member(..) | Self::Grant(..) => None,
        }
    }
}

/// What tells apart the capabilities of clients that share no connection.
fn declared(capabilities: &Capabilities) -> Vec<u8> {
    let Capabilities { bits, extensions } = capabilities.without_roots();
    let extensions = extensions.as_deref().unwrap_or_default();
    [&[bits], extensions.as_bytes()].concat()
}

fn hash(parts: &[&[u8]]) -> u64 {
    u64::from_le_bytes(sha256(&parts.join(&0)).as_chunks().0[0])
}

fn location_key(grant: &GrantId, id: u64) -> LocationKey {
    let owner = hash(&[grant.as_bytes()]);
    LocationKey { owner, id }
}

/// Why there is no connection.
#[derive(Debug)]
pub enum Unavailable {
    /// `bounds.sessions`
    All,
    /// `bounds.sessions_grant`
    Grant,
    /// One of the bounds on processes.
    Processes(Bound),
    /// A request that only listens would have to wait, or to close another connection. No caller is refused by that.
    NoSpareRoom,
    /// `bounds.sessions_new_minute`; seconds until the next minute.
    Rate(u64),
    Server(Error),
}

impl From<Error> for Unavailable {
    fn from(error: Error) -> Self {
        Self::Server(error)
    }
}

/// A connection for a client's own `initialize`. Dropping it ends its process.
pub struct Opening {
    pub connection: Connection,
    room: Option<RoomPermits>,
}

/// A grant, or all of them, at a server.
type Account = (Option<GrantId>, ServerName);

pub struct Sessions {
    pub requests: RequestIds,
    pub cancellations: cancellations::Cancellations,
    pub detached: detached::DetachedCalls,
    following: forgotten::FollowingProcess,
    moved: moved::MovedSessions,
    unsent_news: news::UnsentNews,
    witnessed: witnessed::WitnessedSessions,
    abandoned: abandoned::AbandonedSessions,
    begun: begun::BegunSessions,
    shared: shared::SharedSessions,
    claim_turns: Arc<claims::Turns>,
    peers: Arc<Peers>,
    slots: DashMap<u64, Arc<Slot>, RandomState>,
    profiles: DashMap<ServerName, (Arc<Server>, Arc<Profile>)>,
    /// When a list has last failed to give a tool's schema.
    missed_schemas: DashMap<Account, Instant>,
    keeper: Option<Arc<dyn DefinitionKeeper>>,
    occupancy: Occupancy,
    /// By its key, the streams of each session at an endpoint for several servers: see [`Sessions::connections`].
    listeners: DashMap<u64, watch::Sender<()>>,
}

impl Sessions {
    pub fn new(peers: Arc<Peers>) -> Self {
        Self {
            requests: RequestIds::default(),
            cancellations: cancellations::Cancellations::default(),
            detached: Default::default(),
            following: Default::default(),
            moved: Default::default(),
            unsent_news: Default::default(),
            witnessed: Default::default(),
            abandoned: Default::default(),
            begun: Default::default(),
            shared: Default::default(),
            claim_turns: Arc::default(),
            peers,
            slots: DashMap::default(),
            profiles: DashMap::new(),
            missed_schemas: DashMap::new(),
            keeper: None,
            occupancy: Occupancy::default(),
            listeners: DashMap::new(),
        }
    }

    /// Has the keeper told of each change that a server announces, on whichever connection.
    pub fn with_keeper(mut self, keeper: Arc<dyn DefinitionKeeper>) -> Self {
        self.keeper = Some(keeper);
        self
    }

    pub fn claims(&self, grant: &GrantId, server: &ServerName) -> Claims {
        Claims {
            peers: self.peers.clone(),
            turns: self.claim_turns.clone(),
            grant: grant.clone(),
            server: server.clone(),
        }
    }

    /// Nothing is known of a server that has another URL or command now.
    pub fn profile(&self, server: &Arc<Server>) -> Arc<Profile> {
        let new = || {
            let profile = Profile::new(ListChanges::new(&server.name, self.keeper.clone()));
            (server.clone(), Arc::new(profile))
        };
        let mut known = self.profiles.entry(server.name.clone()).or_insert_with(new);
        if !Arc::ptr_eq(&known.0, server) && !known.0.transport.same_peer(&server.transport) {
            *known = new();
        }
        known.1.clone()
    }

    pub(crate) fn note_missed_schema(&self, access: &Access<'_>) {
        self.missed_schemas
            .insert(access.owner_account(), clock::instant());
    }

    pub(crate) fn has_just_missed_schema(&self, access: &Access<'_>) -> bool {
        self.missed_schemas.contains_key(&access.owner_account())
    }

    fn slot(&self, owner: ConnectionOwner<'_>, access: &Access<'_>) -> Arc<Slot> {
        let owner = owner.at(access);
        let id = owner.key(access);
        let has_ended = matches!(owner, ConnectionOwner::Member(own, _) if self.has_ended(own));
        self.slot_or(id, || {
            let name = match owner {
                ConnectionOwner::Session(session) | ConnectionOwner::Member(session, _) => {
                    session.name
                }
                ConnectionOwner::Grant(..) => SessionName(hash(&[&id.to_le_bytes()])),
            };
            let location = owner.location().cloned();
            let member = owner.session().filter(|_| location.is_none());
            let mut state = if self.moved.may_have(owner) {
                SlotState::doubtful(location)
            } else {
                SlotState::new(location)
            };
            if has_ended {
                state.end();
            }
            Slot {
                end_key: member.map(|session| location_key(access.session_owner, session.key)),
                grant: (id != hash(&[access.server.name.as_bytes()])).then(|| access.grant.clone()),
                is_shared: owner.is_shared(access),
                is_local: owner.is_shared(access) && access.is_stateless(),
                state: state.into(),
                ..Slot::new(id, name, access.grant, &access.server.name)
            }
        })
    }

    fn slot_or(&self, id: u64, new: impl FnOnce() -> Slot) -> Arc<Slot> {
        if self.free_slots() == 0 {
            self.forget();
        }
        self.slots.entry(id).or_insert_with(|| new().into()).clone()
    }

    /// Forgets the slots of grants that have very many, or all if there are no such grants.
    fn forget(&self) {
        let mut counts = HashMap::<u64, usize>::new();
        for slot in self.slots.iter().filter(|slot| !slot.state().holds_any()) {
            *counts.entry(slot.key.owner).or_default() += 1;
        }
        counts.retain(|_, count| *count > REMEMBERED_MAX / 8);
        self.slots.retain(|_, slot| {
            let is_spared = !counts.is_empty() && !counts.contains_key(&slot.key.owner);
            is_spared || Arc::strong_count(slot) > 1 || slot.state().holds_any()
        });
    }

    pub async fn begin(&self, access: &Access<'_>, is_sse: bool) -> Result<Opening, Unavailable> {
        let context = access.context();
        let opening = async || match is_sse {
            true => Connection::open_sse(access.server, &context).await,
            false => Connection::open(access.server, &context).await,
        };
        let cost = match is_sse || access.holds_sessions() {
            true => ConnectionCost::Bounded,
            false => ConnectionCost::Nothing,
        };
        let (connection, room) = self
            .with_room(cost, Some(access.grant), access, opening)
            .await?;
        connection.report_changes_to(&access.profile.list_changes);
        Ok(Opening { connection, room })
    }

    /// The server has accepted: gives the session its location.
    pub async fn keep(&self, opening: Opening, session: &mut Session, access: &Access<'_>) {
        let location = self.location_of(&opening.connection, false);
        let client = Client::new(opening.connection.clone(), session.version, access.server);
        self.begun.note(session.key, &client, access);
        session.location = Some(if location.fits_id() {
            location.clone()
        } else {
            Location::Ledger
        });
        let slot = || self.slot(ConnectionOwner::Session(session), access);
        if let Some(room) = opening.room {
            let slot = slot();
            let mut state = slot.state();
            state.set(Located::new(location, Usage::Unused));
            state.held = Some(HeldConnection {
                link: ServerLink::Direct(opening.connection),
                server: access.server.clone(),
                generation: None,
                unrecorded: None,
                _room: room,
            });
        } else if !location.fits_id() {
            let located = Located::new(location, Usage::Used);
            slot()
                .write(located, &self.peers, access.bounds.session_life)
                .await;
        }
    }

    /// From now on its id leads nowhere. Returns when its process has ended, so that the next client finds nothing locked.
    pub async fn end(&self, owner: ConnectionOwner<'_>, access: &Access<'_>) {
        let (slot, life) = (self.slot(owner, access), access.bounds.session_life);
        self.begun.forget(slot.key.id, access);
        let _turn = slot.turn.lock().await;
        let recording = async {
            if !slot.write(Located::ended(), &self.peers, life).await {
                slot.write(Located::ended(), &self.peers, life).await;
            }
        };
        futures_util::future::join(self.close(&slot), recording).await;
        self.forget_lists(slot.key.id);
    }

    fn forget_lists(&self, session_key: u64) {
        if let Some(keeper) = &self.keeper {
            keeper.note_end(EndedConnection::Session(session_key));
        }
    }

    /// Ends a session on this node, and waits for its process.
    async fn close(&self, slot: &Slot) {
        let connection = {
            let mut state = slot.state();
            let connection = state
                .held
                .as_ref()
                .map(|held| held.link.connection().clone());
            state.release();
            state.set_unrecorded(Located::ended());
            connection
        };
        if let Some(connection) = connection.filter(Connection::is_held) {
            // A client that begins a session for each call leaves nothing behind.
            self.occupancy.discount(slot);
            connection.make_room().await;
        }
    }

    /// Closes what is idle, has ended, or belongs to a server or grant that has changed; forgets what is no longer used.
    pub fn sweep(&self, view: &View, has_access: impl Fn(&GrantId, &ServerName) -> bool) {
        let now = clock::instant();
        let mut dormant = HashMap::<u64, Vec<(Instant, u64)>, RandomState>::default();
        self.slots.retain(|id, slot| {
            let mut state = slot.state();
            if slot.in_flight() > 0 || self.has_listening_lister(&state) {
                state.used = now;
            }
            slot.left_at(&mut state);
            slot.save_settings(&mut state, &self.peers);
            state.renew_token_record(&self.peers);
            if slot.in_flight() == 0 {
                drop(self.take_if_left(slot, &mut state));
            }
            let idle = now.saturating_duration_since(state.used);
            if slot.is_shared
                && idle >= view.bounds.session_idle
                && matches!(state.location(), Some(Location::Node(node, _)) if *node == self.peers.own())
            {
                state.listers = listers::Listers::Unknown;
                if state.newcomers == slot::Newcomers::Guessed {
                    state.replace_usage(Usage::Used, Usage::Presumed);
                    state.replace_usage(Usage::Restarted, Usage::Unused);
                }
            }
            if state.holds_any() {
                let is_allowed = (slot.grant.iter()).all(|grant| has_access(grant, &slot.server));
                match view.servers.get(&slot.server) {
                    Some(server) if is_allowed && idle < view.bounds.session_idle => {
                        state.sweep(server)
                    }
                    _ => _ = state.release(),
                }
            }
            let is_needed = state.holds_any() || Arc::strong_count(slot) > 1;
            if !is_needed && idle >= view.bounds.session_idle {
                dormant
                    .entry(slot.key.owner)
                    .or_default()
                    .push((state.used, *id));
            }
            // At an endpoint for several servers, one slot remembers the end for all of them.
            let is_spent = slot.end_key.is_some() && state.phase() == life::Phase::Ended;
            is_needed || !is_spent && idle < view.bounds.session_life
        });
        for mut slots in dormant
            .into_values()
            .filter(|slots| slots.len() > DORMANT_GRANT_MAX)
        {
            let older = slots.len() - DORMANT_GRANT_MAX / 2;
            for (used, id) in slots.select_nth_unstable(older).0 {
                self.slots.remove_if(id, |_, slot| {
                    Arc::strong_count(slot) == 1 && slot.state().used == *used
                });
            }
        }
        self.profiles.retain(|server, (_, profile)| {
            profile.sweep();
            view.servers.contains_key(server)
        });
        self.missed_schemas
            .retain(|_, at| clock::since(*at) < SCHEMA_PAUSE);
        self.abandon_unused(&view.bounds);
        self.occupancy.sweep();
        self.listeners.retain(|_, streams| !streams.is_closed());
        self.claim_turns
            .retain(|_, turn| Arc::strong_count(turn) > 1);
    }

    pub fn release_all(&self) {
        self.slots
            .iter()
            .for_each(|slot| _ = slot.state().release());
    }

    /// How many hold a process or a connection on this node.
    pub fn count_held(&self) -> usize {
        self.occupancy.held.in_use()
    }

    /// How many more slots fit before some are forgotten.
    pub(crate) fn free_slots(&self) -> usize {
        (self.count_held() + REMEMBERED_MAX).saturating_sub(self.slots.len())
    }

    /// Those that hold something, by server and grant.
    pub fn rows(&self) -> Vec<SessionRow> {
        let rows = self.slots.iter().filter_map(|slot| {
            let state = slot.state();
            state.holds_any().then(|| SessionRow {
                shared: slot.is_shared,
                server: slot.server.to_string(),
                grant: slot.grant.as_ref().map(ToString::to_string),
                session: slot.name.to_string(),
                in_flight: slot.in_flight(),
                idle_s: clock::since(state.used).as_secs(),
            })
        });
        let mut rows: Vec<_> = rows.collect();
        rows.sort();
        rows
    }

    /// Closes what one of them holds; `false`: there is none of this name. Its client gets another with the next request.
    pub fn release(&self, name: &str) -> bool {
        let named = self
            .slots
            .iter()
            .filter(|slot| slot.name.to_string() == name);
        named.filter(|slot| slot.state().release()).count() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use daemon_base::permit::Permits;

    #[test]
    fn a_grant_that_leaves_sessions_behind_displaces_only_its_own_oldest() {
        let view = crate::gateway::tests::view(daemon_base::bounds::Bounds {
            session_idle: Duration::from_secs(1),
            ..Default::default()
        });
        let sessions = Sessions::new(Peers::none().into());
        let add = |owner: u64, id: u64, used: Instant| {
            let mut state = SlotState::new(None);
            state.used = used;
            let slot = Slot {
                key: LocationKey { owner, id },
                end_key: None,
                name: SessionName(id),
                grant: None,
                server: ServerName::new("s"),
                is_shared: false,
                is_local: false,
                calls: Permits::default(),
                streams: Permits::default(),
                turn: tokio::sync::Mutex::default(),
                state: state.into(),
            };
            sessions.slots.insert(id, slot.into());
        };
        let (many, now) = (2 * DORMANT_GRANT_MAX as u64, clock::instant());
        let before = |id: u64| now - Duration::from_millis(5_000 - id);
        add(0, 0, before(0));
        (1..=many).for_each(|id| add(1, id, before(id)));
        (1..=many).for_each(|id| add(2, many + id, now + Duration::from_secs(3_600)));
        sessions.sweep(&view, |_, _| true);
        let mut kept: Vec<u64> = sessions.slots.iter().map(|slot| slot.key.id).collect();
        kept.sort_unstable();
        let newest = many - DORMANT_GRANT_MAX as u64 / 2 + 1;
        assert!(
            kept.into_iter()
                .eq([0].into_iter().chain(newest..=2 * many))
        );
    }
}
