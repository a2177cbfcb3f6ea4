//! Finds the connection that a request takes, and opens another one where it is lost.
//!
//! A [`ConnectionOwner`] says whose connection is wanted. What this node knows of that connection is in its [`Slot`], and the
//! ledger has its [`Location`] for the other nodes. The answer is its [`Whereabouts`]: a [`ServerRoute`] from this node, or the
//! node to pass the request to.

use super::{
    Access, ConnectionOwner, Session, Sessions, Unavailable,
    id::{Located, Location, Usage},
    life::{Event, Phase},
    open::{Opener, Outcome},
    renewal,
    slot::{Interest, Newcomers, Presence, ServerLink, Slot},
};
use crate::servers::upstream::{Connection, Error, ErrorKind};
use daemon_base::{clock, permit::Permit};
use proto::generation::Generation;
use proto_ledger::id::NodeId;
use std::sync::Arc;

const LOG: &str = "daemon::sessions::find";

pub enum Whereabouts {
    Here(ServerRoute),
    /// Another node has it.
    Node(NodeId),
    Ended,
}

pub struct ServerRoute {
    pub link: ServerLink,
    /// The version that the server speaks there, unless its client has negotiated that itself.
    pub version: Option<&'static str>,
    /// Keeps it from counting as idle.
    pub permit: Option<Permit>,
    /// If a call of a tool changes what is known of it: see [`Sessions::begin_call`].
    pub first_call: Option<Arc<Slot>>,
    /// It replaces one that was lost, and no tool was called since.
    pub is_restarted: bool,
    /// That of a process or a stream of HTTP+SSE that the gateway has opened.
    pub generation: Option<Generation>,
}

impl ServerRoute {
    pub fn direct(connection: Connection, version: Option<&'static str>) -> Self {
        Self {
            version,
            ..Self::over(ServerLink::Direct(connection))
        }
    }

    fn over(link: ServerLink) -> Self {
        Self {
            version: match &link {
                ServerLink::Direct(_) => None,
                ServerLink::Bridge(bridge) => Some(bridge.client.version),
            },
            link,
            permit: None,
            first_call: None,
            is_restarted: false,
            generation: None,
        }
    }
}

impl Sessions {
    /// What is known without waiting. A session at an HTTP server needs nothing but its id.
    pub fn known(&self, owner: ConnectionOwner<'_>, access: &Access<'_>) -> Option<Whereabouts> {
        let slot = self.slots.get(&owner.key(access)).map(|slot| slot.clone());
        match slot {
            Some(slot) => self.usable(&slot, access),
            None if self.moved.may_have(owner) => None,
            None => self.reach(owner.location()?, access),
        }
    }

    /// Whether this node knows more of it than the id says.
    pub fn remembers(&self, owner: ConnectionOwner<'_>, access: &Access<'_>) -> bool {
        self.slots.contains_key(&owner.key(access))
    }

    fn reach(&self, location: &Location, access: &Access<'_>) -> Option<Whereabouts> {
        let at_server = |id: &Option<Arc<str>>, version| {
            let connection = Connection::direct(access.server, id.clone())?;
            Some(Whereabouts::Here(ServerRoute::direct(connection, version)))
        };
        match location {
            Location::Server(id) => at_server(id, None),
            Location::Negotiated(_, version, id) => at_server(id, Some(version)),
            Location::Node(node, _) if *node != self.peers.own() => Some(Whereabouts::Node(*node)),
            Location::Node(..) | Location::Ledger => None,
            Location::Ended => Some(Whereabouts::Ended),
        }
    }

    fn usable(&self, slot: &Arc<Slot>, access: &Access<'_>) -> Option<Whereabouts> {
        let mut state = slot.state();
        state.used = clock::instant();
        if matches!(state.presence, Presence::LeftAt(_)) {
            state.presence = Presence::Unknown;
        }
        if !state.phase().routes(access.is_listing) {
            return None;
        }
        slot.confirm(&mut state, &self.peers, access.bounds.session_life);
        let server_route = match &state.held {
            _ if state.phase() == Phase::Ended => return Some(Whereabouts::Ended),
            Some(held) if held.takes_calls() => ServerRoute {
                generation: held.generation,
                ..ServerRoute::over(held.link.clone())
            },
            _ => match self.reach(state.location()?, access)? {
                Whereabouts::Here(server_route) => server_route,
                other @ (Whereabouts::Node(_) | Whereabouts::Ended) => return Some(other),
            },
        };
        let is_noted = state.usage() == Usage::Used || state.confirm_at.is_none();
        Some(Whereabouts::Here(ServerRoute {
            permit: slot.calls.try_take(usize::MAX),
            first_call: (!is_noted).then(|| slot.clone()),
            is_restarted: state.usage() == Usage::Restarted,
            ..server_route
        }))
    }

    /// Counts the request that has taken this way as a stream, which shows that its client is there.
    pub fn note_stream(
        &self,
        owner: ConnectionOwner<'_>,
        access: &Access<'_>,
        server_route: &mut ServerRoute,
    ) {
        if let Some(slot) = self.slots.get(&owner.key(access)) {
            let mut state = slot.state();
            server_route.permit = slot.streams.try_take(usize::MAX);
            state.note_listener();
        }
    }

    /// Notes a subscription to a resource, which would be lost with its connection.
    pub fn note_subscription(&self, owner: ConnectionOwner<'_>, access: &Access<'_>) {
        if let Some(slot) = self.slots.get(&owner.key(access)) {
            slot.state().interest = Interest::Resources;
        }
    }

    /// Whether its connection was closed for another one, and it has had none since.
    pub fn has_made_room(&self, owner: ConnectionOwner<'_>, access: &Access<'_>) -> bool {
        let slot = self.slots.get(&owner.key(access));
        slot.is_some_and(|slot| !slot.is_shared && slot.state().phase() == Phase::Displaced)
    }

    /// Whether the server had sessions when this session began, and has none now.
    pub(crate) fn has_outlived_era(&self, session: &Session) -> bool {
        let slot = self.slots.get(&session.key);
        slot.is_some_and(|slot| slot.state().phase() == Phase::Translated)
    }

    /// Whether such a session has called a tool before, and its agent has yet to hear of the loss.
    pub(crate) fn take_loss_of_era(&self, session: &Session) -> bool {
        self.slots.get(&session.key).is_some_and(|slot| {
            let mut state = slot.state();
            state.phase() == Phase::Translated && state.replace_usage(Usage::Restarted, Usage::Used)
        })
    }

    /// What `known` says after a look at the ledger, without opening anything.
    pub async fn current(
        &self,
        owner: ConnectionOwner<'_>,
        access: &Access<'_>,
    ) -> Option<Whereabouts> {
        let slot = self.slot(owner, access);
        let _turn = slot.turn.lock().await;
        slot.read(&self.peers).await;
        self.usable(&slot, access)
    }

    /// Opens a new one, unless another request or node has done so.
    pub async fn renew(
        &self,
        owner: ConnectionOwner<'_>,
        access: &Access<'_>,
    ) -> Result<Whereabouts, Unavailable> {
        // Its client may end the session during any wait. `end_own` then closes what was opened.
        let has_ended = || matches!(owner, ConnectionOwner::Member(own, _) if self.has_ended(own));
        // A second time if the server turns out to speak the other era, in which it needs another connection.
        for _ in 0..2 {
            let slot = self.slot(owner, access);
            let _turn = slot.turn.lock().await;
            if owner.key(access) != slot.key.id {
                continue;
            }
            if has_ended() {
                return Ok(Whereabouts::Ended);
            }
            if let Some(found) = self.renew_in_turn(&slot, owner, access).await? {
                return Ok(if has_ended() {
                    Whereabouts::Ended
                } else {
                    found
                });
            }
        }
        Err(Error::unsent(
            ErrorKind::Connect,
            "its connections end as soon as they are opened",
        )
        .into())
    }

    async fn renew_in_turn(
        &self,
        slot: &Arc<Slot>,
        owner: ConnectionOwner<'_>,
        access: &Access<'_>,
    ) -> Result<Option<Whereabouts>, Unavailable> {
        // Another node may have renewed what this one has found lost.
        let mut was_lost = slot.state().phase() == Phase::Lost;
        if let Some(session) = owner.session()
            && !slot.is_shared
            && self.witnessed.lacks_record(session, slot.key.id)
        {
            self.witnessed.note_opening(session, slot.key.id);
        } else if self.usable(slot, access).is_none() {
            slot.read(&self.peers).await;
        }
        if self.usable(slot, access).is_none() {
            let former = slot.state().location().cloned();
            was_lost = former.is_some();
            match Opener::new(self, slot, owner, access).open().await? {
                Outcome::Misjudged => return Ok(None),
                Outcome::Begun => self.report_renewal(slot, former, access).await,
                Outcome::Continued | Outcome::Overtaken | Outcome::Sessionless => {}
            }
        }
        let found = self.usable(slot, access);
        let Some(whereabouts) = &found else {
            return Ok(None);
        };
        let Some(session) = owner.at(access).session() else {
            return Ok(found);
        };
        if was_lost {
            let mut state = slot.state();
            state.unannounced_lists = state.offered_lists;
        }
        self.connected(slot, session);
        if was_lost
            && let Whereabouts::Here(route) = whereabouts
            && !renewal::restore(slot.clone(), self.peers.clone(), route, session, access).await
        {
            // The agent has lost something, even if it has called no tool.
            let located = slot.state().located.clone();
            if let Some(untold) = located.filter(|own| own.usage.after_loss() == Usage::Unused) {
                let restarted = Located::new(untold.location, Usage::Restarted);
                slot.write(restarted, &self.peers, access.bounds.session_life)
                    .await;
                return Ok(self.usable(slot, access));
            }
        }
        Ok(found)
    }

    /// Tells the other nodes and the log of a new session, if it replaces a `former` one.
    async fn report_renewal(&self, slot: &Slot, former: Option<Location>, access: &Access<'_>) {
        if matches!(former, Some(Location::Server(_) | Location::Negotiated(..))) {
            self.announce_move(slot.key.id).await;
            Box::pin(self.check_displacement(access)).await;
        }
        if former.is_some() && (!slot.is_shared || slot.state().usage() == Usage::Restarted) {
            tracing::info!(target: LOG, server = %slot.server, session = %slot.name, "a lost session was opened again");
        }
    }

    /// A bridge is on one node whatever its transport: only there is it known which calls are under way.
    pub(super) fn location_of(&self, connection: &Connection, is_bridge: bool) -> Location {
        let id = connection.session_id().cloned();
        match is_bridge || connection.is_held() {
            true => Location::Node(self.peers.own(), id),
            false => Location::Server(id),
        }
    }

    /// Notes that the server has lost this session, unless that is no news.
    pub fn lose(&self, owner: ConnectionOwner<'_>, access: &Access<'_>, connection: &Connection) {
        let slot = self.slot(owner, access);
        let mut state = slot.state();
        if matches!(state.location(), Some(Location::Server(id) | Location::Negotiated(_, _, id)) if id.as_ref() == connection.session_id())
        {
            state.note(Event::Missed);
        }
    }

    /// The same for a node that is gone.
    pub fn lose_node(&self, owner: ConnectionOwner<'_>, access: &Access<'_>, node: NodeId) {
        let slot = self.slot(owner, access);
        let mut state = slot.state();
        if matches!(state.location(), Some(Location::Node(holder, _)) if *holder == node) {
            state.note(Event::Missed);
        }
    }

    /// Whether a list may be the first request of a new client of this connection.
    pub(crate) fn guesses_newcomers(
        &self,
        owner: ConnectionOwner<'_>,
        access: &Access<'_>,
    ) -> bool {
        self.slot(owner, access).state().newcomers == Newcomers::Guessed
    }

    /// Notes that the connection's clients announce themselves. The next write of its location
    /// tells the ledger, and is made at once if somebody has something to lose already.
    pub(crate) fn note_announcement(&self, owner: ConnectionOwner<'_>, access: &Access<'_>) {
        let slot = self.slot(owner, access);
        let mut state = slot.state();
        let is_news = state.newcomers == Newcomers::Guessed;
        state.newcomers = Newcomers::Announced;
        if is_news && state.usage() != Usage::Unused && state.confirm_at.is_some() {
            state.confirm_at = Some(state.used);
            slot.confirm(&mut state, &self.peers, access.bounds.session_life);
        }
    }

    /// Notes that a client begins on a shared connection. The next call is likely its own, and it has lost nothing.
    pub async fn begin_anew(&self, server_route: &ServerRoute, life: std::time::Duration) {
        if let Some(slot) = server_route
            .first_call
            .as_ref()
            .filter(|slot| server_route.is_restarted && slot.is_shared)
        {
            slot.change_usage(Usage::Restarted, Usage::Unused, &self.peers, life)
                .await;
        }
    }

    /// Before the first call of a tool. `false`: the agent must be told of a loss instead, which one call in the cluster is.
    pub async fn begin_call(&self, slot: &Slot, life: std::time::Duration) -> bool {
        let usage = slot.state().usage();
        let is_first = usage != Usage::Used
            && slot
                .change_usage(usage, Usage::Used, &self.peers, life)
                .await;
        if !is_first && usage == Usage::Restarted {
            // A client may have begun anew meanwhile, and this call gives it something to lose.
            slot.change_usage(Usage::Unused, Usage::Used, &self.peers, life)
                .await;
        }
        !(is_first && usage == Usage::Restarted)
    }
}
