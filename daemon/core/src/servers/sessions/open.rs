//! Gives a slot a session at its server: the one that has listed if it can, or else a new one.
//!
//! An [`Opener`] takes the steps while its request has the slot's turn. Each way through them
//! writes to the ledger at most once, and ends in an [`Outcome`].

use super::{
    Access, ConnectionOwner, Session, Sessions, Unavailable,
    id::{Located, Location, Usage},
    life::{Event, Phase},
    listing::Need,
    room::ConnectionCost,
    slot::{HeldConnection, RoomPermits, ServerLink, Slot},
    tokens::follows_other_token,
};
use crate::servers::upstream::{
    Connection, Context, Error, ErrorKind,
    bridge::Bridge,
    client::{Client, Greeted, open_command},
};
use daemon_base::{clock, view::State};
use proto::{
    generation::Generation,
    mcp::{Capabilities, Era, LEGACY, bridge::LIST_CHANGES},
};
use serde_json::json;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The slot has a session that remembers nothing of its clients.
    Begun,
    /// The slot goes on with the session that it had.
    Continued,
    /// Another node was first, and the slot has that node's location.
    Overtaken,
    /// The server speaks another era or transport than expected, so the request begins again.
    Misjudged,
    /// The server has no sessions any more.
    Sessionless,
}

/// What a new connection is asked first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Greeting {
    /// `server/discover`, at a command that is started for a Modern client.
    Discover,
    /// `initialize`, in the version of a client's session.
    InVersion(&'static str),
    /// `initialize`, because the server has just declined `server/discover`.
    Initialize,
    /// Whatever finds out which era the server speaks.
    Probe,
}

impl Greeting {
    /// Whether the answer shows what the server speaks. One that was asked in only one era may
    /// speak the other too.
    fn reveals_era(self, greeted: &Greeted) -> bool {
        let is_modern = greeted.client.era() == Era::Modern;
        match self {
            Self::Discover => !is_modern || greeted.rejects_legacy,
            Self::InVersion(_) | Self::Initialize => {
                is_modern || greeted.client.connection.is_held()
            }
            Self::Probe => true,
        }
    }
}

pub(super) struct Opener<'a> {
    sessions: &'a Sessions,
    slot: &'a Slot,
    owner: ConnectionOwner<'a>,
    access: &'a Access<'a>,
    context: Context,
    /// The client's session, unless the connection is shared.
    session: Option<&'a Session>,
    /// Where the slot's last session was, and what it was used for.
    former: Option<Location>,
    usage: Usage,
}

impl<'a> Opener<'a> {
    pub(super) fn new(
        sessions: &'a Sessions,
        slot: &'a Slot,
        owner: ConnectionOwner<'a>,
        access: &'a Access<'a>,
    ) -> Self {
        let mut context = access.context();
        context.share.take_if(|_| slot.grant.is_none());
        let state = slot.state();
        Self {
            sessions,
            slot,
            owner,
            access,
            context,
            session: owner.at(access).session(),
            former: state.location().cloned(),
            usage: state.usage(),
        }
    }

    pub(super) async fn open(mut self) -> Result<Outcome, Unavailable> {
        if self.former.is_none()
            && follows_other_token(self.slot, self.owner, self.access, &self.sessions.peers).await
        {
            self.usage = Usage::Used;
        }
        if let Some(outcome) = self.record_listing().await {
            return Ok(outcome);
        }
        self.slot.state().retire();
        if let Some(outcome) = self.adopt(Need::Suitable).await {
            return Ok(outcome);
        }
        let is_declined = |connected: &Result<Outcome, Unavailable>| {
            matches!(connected, Err(Unavailable::Server(error))
                if error.kind.is_of_protocol() || matches!(error.kind, ErrorKind::Busy { .. }))
        };
        let mut connected = self.connect().await;
        if is_declined(&connected) && self.access.end_watch().await {
            connected = self.connect().await;
        }
        // Some servers have a single session, which the list has taken.
        if is_declined(&connected) && !self.access.holds_sessions() {
            if let Some(outcome) = self.adopt(Need::Any).await {
                return Ok(outcome);
            }
            self.access.profile.note_declined_session();
        }
        connected
    }

    /// Makes a connection that has only listed the one that its clients share on all nodes.
    async fn record_listing(&self) -> Option<Outcome> {
        let mut held = {
            let mut state = self.slot.state();
            let is_listing = state.phase() == Phase::Listing;
            state
                .held
                .take_if(|held| is_listing && held.takes_calls())?
        };
        let location = self.sessions.location_of(held.link.connection(), true);
        if !self.record(location, Usage::Unused).await {
            return Some(Outcome::Overtaken);
        }
        if let Some(client) = held.keep_at_server() {
            self.note_begun(&client);
        }
        if let ServerLink::Bridge(bridge) = &held.link {
            self.sessions.shared.note(self.slot, bridge);
        }
        self.slot.state().hold(Some(held), Event::Opened);
        Some(Outcome::Continued)
    }

    /// Goes on with the connection on which the session has listed.
    async fn adopt(&self, need: Need) -> Option<Outcome> {
        let ConnectionOwner::Member(session, token) = self.owner.at(self.access) else {
            return None;
        };
        let (mut held, client) = self
            .sessions
            .adopt(session, token, need, self.access)
            .await?;
        self.sessions.end_left(self.access).await;
        if !self
            .record(self.location(&client), self.usage.after_loss())
            .await
        {
            return Some(Outcome::Overtaken);
        }
        held.keep_at_server();
        self.note_begun(&client);
        let held = client.connection.is_held().then_some(held);
        self.slot.state().hold(held, Event::Opened);
        Some(Outcome::Begun)
    }

    async fn connect(&self) -> Result<Outcome, Unavailable> {
        let Self { slot, access, .. } = *self;
        let greeting = match self.session {
            _ if access.begins_with_discovery() => Greeting::Discover,
            Some(session) => Greeting::InVersion(session.version),
            None if access.profile.has_just_declined_discovery() => Greeting::Initialize,
            None => Greeting::Probe,
        };
        let cost = if slot.is_shared || access.holds_sessions() {
            ConnectionCost::Bounded
        } else {
            ConnectionCost::Nothing
        };
        let greet = async || self.greet(greeting).await;
        let (greeted, room) = self
            .sessions
            .with_room(cost, slot.grant.as_ref(), access, greet)
            .await?;
        access.profile.watches.note_greeting(&greeted);
        if greeting.reveals_era(&greeted) {
            access.profile.learn(&greeted);
        }
        let client = &greeted.client;
        if greeting != Greeting::Discover && access.begins_with_discovery() {
            // The command speaks both eras, and this process has the one that its client does not.
            client.connection.make_room().await;
            return Ok(Outcome::Misjudged);
        }
        if self.owner.key(access) != slot.key.id || room.is_none() && client.connection.is_held() {
            client.close(&self.context).await;
            return Ok(Outcome::Misjudged);
        }
        slot.state().offered_lists =
            LIST_CHANGES.map(|(list, ..)| greeted.description.capabilities[list].is_object());
        if self.session.is_some() && client.era() == Era::Modern {
            let mut state = slot.state();
            state.note(Event::EraChanged);
            state.set(Located::new(Location::Ended, self.usage.after_loss()));
            return Ok(Outcome::Sessionless);
        }
        // The request may be dropped while it waits for the ledger.
        let unrecorded =
            (client.connection.session_id()).map(|_| self.sessions.abandoned.guard(client));
        let outcome = self.keep(greeted, room).await;
        if let Some(recorded) = unrecorded {
            recorded.keep();
        }
        Ok(outcome)
    }

    async fn greet(&self, greeting: Greeting) -> Result<Greeted, Error> {
        let Access {
            server, profile, ..
        } = *self.access;
        let context = &self.context;
        let declared = self.capabilities();
        let version = match greeting {
            Greeting::Discover => {
                return Box::pin(open_command(server, profile, &declared, context)).await;
            }
            Greeting::InVersion(version) => Some(version),
            Greeting::Initialize => Some(LEGACY[0]),
            Greeting::Probe => None,
        };
        let greeted = Client::open(server, version, declared.clone(), context).await?;
        let is_unusual = version != Some(LEGACY[0]) || declared.extensions.is_some();
        if greeted.rejects_legacy && is_unusual && self.is_member() && !self.access.holds_sessions()
        {
            // What one client has declared must not make all others lose their sessions at a
            // server of both eras.
            let plain = Capabilities {
                extensions: None,
                ..declared
            };
            return Box::pin(Client::open(server, Some(LEGACY[0]), plain, context)).await;
        }
        Ok(greeted)
    }

    fn capabilities(&self) -> Capabilities {
        match self.owner.at(self.access) {
            ConnectionOwner::Session(session) | ConnectionOwner::Member(session, _) => {
                session.capabilities.clone()
            }
            ConnectionOwner::Grant(..) if self.slot.is_local => Capabilities::default(),
            ConnectionOwner::Grant(_, capabilities) => capabilities.without_roots(),
        }
    }

    /// Makes a new connection the slot's, and tells the ledger if another node could need it.
    async fn keep(&self, mut greeted: Greeted, room: Option<RoomPermits>) -> Outcome {
        let Self { slot, access, .. } = *self;
        let outcome = self.take_over(&mut greeted.client).await;
        let client = &greeted.client;
        let usage = if outcome == Outcome::Continued {
            self.usage
        } else if client.has_state() && access.server.state != State::None {
            self.usage.after_loss()
        } else {
            Usage::Unused
        };
        let event = if slot.is_local || slot.is_shared && !client.has_state() {
            slot.state()
                .set_unrecorded(Located::new(self.location(client), usage));
            Event::Opened
        } else if outcome == Outcome::Begun && usage == Usage::Unused && self.only_lists() {
            if !self.record_node().await {
                client.close(&self.context).await;
                return Outcome::Overtaken;
            }
            Event::OpenedToList
        } else if self.record(self.location(client), usage).await {
            self.note_begun(client);
            Event::Opened
        } else {
            if outcome == Outcome::Begun {
                client.close(&self.context).await;
            }
            return Outcome::Overtaken;
        };
        let room = room.filter(|_| slot.is_shared || client.connection.is_held());
        let held = match room {
            Some(room) => Some(self.start(greeted, room, event).await),
            None => None,
        };
        slot.state().hold(held, event);
        outcome
    }

    async fn start(&self, greeted: Greeted, room: RoomPermits, event: Event) -> HeldConnection {
        let changes = &self.access.profile.list_changes;
        let client = &greeted.client;
        client.connection.report_changes_to(changes);
        let must_end = event == Event::OpenedToList && !client.connection.is_held();
        let unrecorded = must_end.then(|| self.sessions.abandoned.guard(client));
        let link = if self.slot.is_shared {
            let is_common = self.slot.is_local;
            // A server may ping or ask from the start. A session that only lists waits with its
            // stream for the client that will take it over, and a Modern client takes over none.
            let is_final = !self.access.is_listing
                || self.access.is_for_modern_client && !self.access.server.state.needs_session();
            let needs_stream = is_final && !is_common && client.has_state();
            let bridge = Bridge::start(greeted, is_common, changes.clone(), &self.context).await;
            if !must_end {
                self.sessions.shared.note(self.slot, &bridge);
            }
            if needs_stream {
                bridge.listen_for_call(&self.context).await;
            }
            ServerLink::Bridge(bridge)
        } else {
            ServerLink::Direct(greeted.client.connection)
        };
        HeldConnection {
            link,
            generation: Some(Generation(clock::request_id().0 as u32)),
            server: self.access.server.clone(),
            unrecorded,
            _room: room,
        }
    }

    /// Goes on with the former session instead of the new one, if its server still has it. A list
    /// does without an unused one, which no client could adopt.
    async fn take_over(&self, new: &mut Client) -> Outcome {
        let server = self.access.server;
        if let Some(Location::Node(_, Some(id))) = &self.former
            && !self.slot.is_local
            && (self.usage != Usage::Unused || !self.only_lists())
            && new.connection.session_id().is_some_and(|new| new != id)
            && let Some(connection) = Connection::direct(server, Some(id.clone()))
        {
            let former = Client::new(connection, new.version, server);
            if let Ok(Ok(_)) = former.request("ping", &json!({}), &self.context).await {
                std::mem::replace(new, former).close(&self.context).await;
                return Outcome::Continued;
            }
        }
        Outcome::Begun
    }

    fn only_lists(&self) -> bool {
        self.slot.is_shared && self.access.is_listing
    }

    /// Leads the lists of other nodes here, unless one of them was first. The record has no id, so
    /// nobody can take over a session that has gone to a client, and it serves the next one too.
    async fn record_node(&self) -> bool {
        let peers = &self.sessions.peers;
        let here = Location::Node(peers.own(), None);
        let misleads = matches!(self.former, Some(Location::Node(node, _)) if node != peers.own());
        if !peers.are_possible() && !misleads {
            self.slot
                .state()
                .set_unrecorded(Located::new(here, Usage::Unused));
            return true;
        }
        let is_recorded = self.slot.state().is_recorded_unused(&here);
        is_recorded || self.record(here, Usage::Unused).await
    }

    fn is_member(&self) -> bool {
        self.session.is_some() && matches!(self.owner, ConnectionOwner::Member(..))
    }

    fn location(&self, client: &Client) -> Location {
        let connection = &client.connection;
        if self.is_member() && !connection.is_held() {
            let id = connection.session_id().cloned();
            return Location::Negotiated(self.sessions.peers.own(), client.version, id);
        }
        self.sessions.location_of(connection, self.slot.is_shared)
    }

    /// Returns `false` if another node was first. The record for a first call says at once that
    /// the session is used, so that the call waits for one commit.
    async fn record(&self, location: Location, mut usage: Usage) -> bool {
        let is_first = self.former.is_none() || matches!(location, Location::Node(..));
        if usage == Usage::Unused && self.access.calls_tool && is_first {
            usage = Usage::Presumed;
        }
        let life = self.access.bounds.session_life;
        self.slot
            .write(Located::new(location, usage), &self.sessions.peers, life)
            .await
    }

    /// Remembers a session that the ledger has, so that it ends with its grant.
    fn note_begun(&self, client: &Client) {
        let begun = &self.sessions.begun;
        begun.note(self.slot.key.id, client, self.access);
    }
}
