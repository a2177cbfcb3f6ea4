//! Finds the connection that a request takes, and opens another one where it is lost.
//!
//! A [`ConnectionOwner`] says whose connection is wanted. What this node knows of that connection is in its [`Slot`], and the
//! ledger has its [`Location`] for the other nodes. The answer is its [`Whereabouts`]: a [`ServerRoute`] from this node, or the
//! node to pass the request to.

use super::{
    Access, ConnectionOwner, Session, Sessions, Unavailable,
    id::{Located, Location, Usage},
    renewal,
    room::ConnectionCost,
    slot::{HeldConnection, Presence, RoomPermits, ServerLink, Slot},
};
use crate::{
    base::{clock, permit::Permit, view::State},
    servers::upstream::{
        Connection, Context, Error, ErrorKind,
        bridge::Bridge,
        client::{Client, Greeted, open_command},
    },
};
use proto::{
    generation::Generation,
    id::NodeId,
    mcp::{Capabilities, Era, LEGACY, bridge::LIST_CHANGES},
};
use serde_json::json;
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
            None if self.moved.may_have(owner, access) => None,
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
        if state.is_doubtful {
            return None;
        }
        state.used = clock::instant();
        if matches!(state.presence, Presence::LeftAt(_)) {
            state.presence = Presence::Unknown;
        }
        slot.confirm(&mut state, &self.peers, access.bounds.session_life);
        let server_route = match &state.held {
            Some(held) if !held.link.has_ended() && !held.link.is_retired() => ServerRoute {
                generation: held.generation,
                ..ServerRoute::over(held.link.clone())
            },
            _ => match self.reach(state.location().filter(|_| !state.is_lost)?, access)? {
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
            state.presence = Presence::Listens;
        }
    }

    /// Notes a subscription to a resource, which would be lost with its connection.
    pub fn note_subscription(&self, owner: ConnectionOwner<'_>, access: &Access<'_>) {
        if let Some(slot) = self.slots.get(&owner.key(access)) {
            slot.state().has_subscribed = true;
        }
    }

    /// Whether its connection was closed for another one, and it has had none since.
    pub fn has_made_room(&self, owner: ConnectionOwner<'_>, access: &Access<'_>) -> bool {
        let slot = self.slots.get(&owner.key(access));
        slot.is_some_and(|slot| !slot.is_shared && slot.state().has_made_room)
    }

    /// Whether the server had sessions when this session began, and has none now.
    pub(crate) fn has_outlived_era(&self, session: &Session) -> bool {
        let slot = self.slots.get(&session.key);
        slot.is_some_and(|slot| slot.state().has_outlived_era)
    }

    /// Whether such a session has called a tool before, and its agent has yet to hear of the loss.
    pub(crate) fn take_loss_of_era(&self, session: &Session) -> bool {
        self.slots.get(&session.key).is_some_and(|slot| {
            let mut state = slot.state();
            let is_untold = state.has_outlived_era && state.usage() == Usage::Restarted;
            if is_untold {
                state.set(Located::new(Location::Ended, Usage::Used));
            }
            is_untold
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
        // A second time if the server turns out to speak the other era, in which it needs another connection.
        for _ in 0..2 {
            let slot = self.slot(owner, access);
            let _turn = slot.turn.lock().await;
            if owner.key(access) != slot.key.id {
                continue;
            }
            // Another node may have renewed what this one has found lost.
            let mut was_lost = slot.state().is_lost;
            if self.usable(&slot, access).is_none() {
                slot.read(&self.peers).await;
            }
            if self.usable(&slot, access).is_none() {
                was_lost = slot.state().located.is_some();
                self.open(&slot, owner, access).await?;
            }
            if let Some(found) = self.usable(&slot, access) {
                if let ConnectionOwner::Session(session) | ConnectionOwner::Member(session, _) =
                    owner.at(access)
                {
                    slot.state().is_renewed |= was_lost;
                    self.connected(&slot, session);
                    if was_lost && let Whereabouts::Here(route) = &found {
                        renewal::restore(slot.clone(), route, session, access).await;
                    }
                }
                return Ok(found);
            }
        }
        Err(Error::unsent(
            ErrorKind::Connect,
            "its connections end as soon as they are opened",
        )
        .into())
    }

    async fn open(
        &self,
        slot: &Slot,
        owner: ConnectionOwner<'_>,
        access: &Access<'_>,
    ) -> Result<(), Unavailable> {
        let (former, usage) = {
            let mut state = slot.state();
            state.retire();
            (state.location().cloned(), state.usage())
        };
        let life = access.bounds.session_life;
        let member = match owner.at(access) {
            ConnectionOwner::Member(session, token) => Some((session, token)),
            ConnectionOwner::Session(_) | ConnectionOwner::Grant(..) => None,
        };
        if let Some((session, token)) = member
            && let Some(held) = self.adopt(session, token, access).await
        {
            self.end_left(access).await;
            let location = Location::Node(self.peers.own(), None);
            if slot
                .write(
                    Located::new(location, usage.after_loss()),
                    &self.peers,
                    life,
                )
                .await
            {
                let mut state = slot.state();
                (state.is_lost, state.held) = (false, Some(held));
            }
            return Ok(());
        }
        let mut context = access.context();
        let (version, capabilities) = match owner.at(access) {
            ConnectionOwner::Session(session) | ConnectionOwner::Member(session, _) => {
                (Some(session.version), session.capabilities.clone())
            }
            ConnectionOwner::Grant(_, capabilities) if !slot.is_local => {
                (None, capabilities.without_roots())
            }
            ConnectionOwner::Grant(..) => {
                context.share.take_if(|_| slot.grant.is_none());
                (None, Capabilities::default())
            }
        };
        let cost = match slot.is_shared || access.holds_sessions() {
            true => ConnectionCost::Bounded,
            false => ConnectionCost::Nothing,
        };
        let discovers = access.begins_with_discovery();
        let skips_discovery = version.is_none() && access.profile.has_just_declined_discovery();
        let wanted = version.or(skips_discovery.then_some(LEGACY[0]));
        let opening = async || {
            if discovers {
                return Box::pin(open_command(
                    access.server,
                    access.profile,
                    &capabilities,
                    &context,
                ))
                .await;
            }
            let greeted =
                Client::open(access.server, wanted, capabilities.clone(), &context).await?;
            // What one client has declared must not make all others lose their sessions at a server of both eras.
            let plain = Capabilities {
                extensions: None,
                ..capabilities.clone()
            };
            let is_unusual = version != Some(LEGACY[0]) || plain != capabilities;
            match member.is_some()
                && greeted.rejects_legacy
                && is_unusual
                && !access.holds_sessions()
            {
                true => {
                    Box::pin(Client::open(
                        access.server,
                        Some(LEGACY[0]),
                        plain,
                        &context,
                    ))
                    .await
                }
                false => Ok(greeted),
            }
        };
        let (mut greeted, room) = self
            .with_room(cost, slot.grant.as_ref(), access, opening)
            .await?;
        let is_modern = greeted.client.era() == Era::Modern;
        // A command that was only asked in the Modern era may speak the other too, and must not be taken for stateless.
        let is_unasked = discovers && is_modern && !greeted.rejects_legacy
            || skips_discovery && !is_modern && !greeted.client.connection.is_held();
        if !is_unasked && (version.is_none() || is_modern || greeted.client.connection.is_held()) {
            access.profile.learn(&greeted);
        }
        if !discovers && access.begins_with_discovery() {
            // The command speaks both eras, and this process has the one that its client does not.
            greeted.client.connection.make_room().await;
            return Ok(());
        }
        let has_room = room.is_some() || !greeted.client.connection.is_held();
        if owner.key(access) != slot.key.id || !has_room {
            greeted.client.close(&context).await;
            return Ok(());
        }
        if version.is_some() && is_modern {
            // The server has no sessions any more.
            let mut state = slot.state();
            state.set(Located::new(Location::Ended, usage.after_loss()));
            state.has_outlived_era = true;
            state.is_renewed = true;
            state.has_lists = has_lists(&greeted);
            return Ok(());
        }
        let is_same = take_over(&mut greeted, former.as_ref(), access, &context).await;
        slot.state().has_lists = has_lists(&greeted);
        let client = greeted.client.clone();
        let has_state = client.has_state();
        let usage = match usage {
            _ if is_same => usage,
            _ if !has_state || access.server.state == State::None => Usage::Unused,
            Usage::Unused | Usage::Used | Usage::Restarted => usage.after_loss(),
        };
        let location = match self.location_of(&client.connection, version.is_none()) {
            Location::Server(id) if member.is_some() => {
                Location::Negotiated(self.peers.own(), client.version, id)
            }
            location @ (Location::Server(_)
            | Location::Node(..)
            | Location::Negotiated(..)
            | Location::Ledger
            | Location::Ended) => location,
        };
        let located = Located::new(location.clone(), usage);
        if slot.is_local || version.is_none() && !has_state {
            let mut state = slot.state();
            state.set(located);
            state.confirm_at = None;
        } else if !slot.write(located, &self.peers, life).await {
            if !is_same {
                client.close(&context).await;
            }
            return Ok(());
        }
        client
            .connection
            .report_changes_to(&access.profile.list_changes);
        let link = match version {
            Some(_) => ServerLink::Direct(client.connection),
            None => {
                let changes = access.profile.list_changes.clone();
                ServerLink::Bridge(Bridge::start(greeted, slot.is_local, changes, &context).await)
            }
        };

        {
            let mut state = slot.state();
            state.is_lost = false;
            state.held = room
                .filter(|_| matches!(location, Location::Node(..)))
                .map(|room| {
                    held(
                        link,
                        room,
                        access,
                        Some(Generation(clock::request_id().0 as u32)),
                    )
                });
        }

        if matches!(former, Some(Location::Server(_) | Location::Negotiated(..))) {
            self.announce_move(slot.key.id).await;
        }
        if former.is_some() && !is_same && (!slot.is_shared || usage == Usage::Restarted) {
            tracing::info!(target: LOG, server = %slot.server, session = %slot.name, "a lost session was opened again");
        }
        Ok(())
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
        state.is_lost |= matches!(state.location(), Some(Location::Server(id) | Location::Negotiated(_, _, id)) if id.as_ref() == connection.session_id());
    }

    /// The same for a node that is gone.
    pub fn lose_node(&self, owner: ConnectionOwner<'_>, access: &Access<'_>, node: NodeId) {
        let slot = self.slot(owner, access);
        let mut state = slot.state();
        state.is_lost |=
            matches!(state.location(), Some(Location::Node(holder, _)) if *holder == node);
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
        !(is_first && usage == Usage::Restarted)
    }
}

pub(super) fn held(
    link: ServerLink,
    room: RoomPermits,
    access: &Access<'_>,
    generation: Option<Generation>,
) -> HeldConnection {
    HeldConnection {
        link,
        generation,
        server: access.server.clone(),
        _room: room,
    }
}

fn has_lists(greeted: &Greeted) -> [bool; 3] {
    LIST_CHANGES.map(|(list, ..)| greeted.description.capabilities[list].is_object())
}

/// Goes on with the former session instead of the new one, if its server still has it.
async fn take_over(
    new: &mut Greeted,
    former: Option<&Location>,
    access: &Access<'_>,
    context: &Context,
) -> bool {
    let (Some(Location::Node(_, Some(id))), Some(new_id)) =
        (former, new.client.connection.session_id())
    else {
        return false;
    };
    let Some(connection) =
        Connection::direct(access.server, Some(id.clone())).filter(|_| id != new_id)
    else {
        return false;
    };
    let former = Client::new(connection, new.client.version, access.server);
    let lives = matches!(former.request("ping", &json!({}), context).await, Ok(Ok(_)));
    if lives {
        std::mem::replace(&mut new.client, former)
            .close(context)
            .await;
    }
    lives
}
