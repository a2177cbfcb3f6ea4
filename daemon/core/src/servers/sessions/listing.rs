//! The shared connection on which sessions at an endpoint for several servers list until they call.
//!
//! One node holds it, and the others pass their lists there. The first session that calls adopts
//! it, if the server cannot tell it from a new one. Otherwise it ends after its last lister.
//! The ledger lacks its id, so this node must end it at the server: see [`AbandonedSessions`].

use super::{
    Access, ConnectionOwner, ServerLink, Session, Sessions,
    id::{Located, Location, Usage},
    life::Phase,
    location_key,
    slot::{HeldConnection, Slot, SlotState},
};
use crate::{
    servers::upstream::{bridge::Bridge, client::Client},
    state::peers::Lister,
};
use daemon_base::clock;
use proto::mcp::Era;
use proto_ledger::id::NodeId;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// How often, and after which pause, a connection is looked at whose lists are still under way.
const ADOPTION_TRIES: usize = 100;
const ADOPTION_PAUSE: Duration = Duration::from_millis(10);
/// How long a call waits for a session at an HTTP server, where a second one costs little.
const HTTP_ADOPTION_WAIT: Duration = Duration::from_secs(1);
/// How long a process outlasts its last lister, so that successive agents do not start one each.
const PROCESS_GRACE: Duration = Duration::from_secs(5);

/// Which connection a session takes for its own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// One that is as good as a new one.
    Suitable,
    /// Any that has only listed, because the server has declined a new one.
    Any,
}

impl HeldConnection {
    /// Keeps a drop from ending its session, and returns the session if a drop would have.
    pub(super) fn keep_at_server(&mut self) -> Option<Client> {
        self.unrecorded.take()?.keep()
    }
}

impl Slot {
    /// Whether its connection has only listed, and all who have listed on it are gone.
    pub(super) fn has_lost_listers(&self, state: &SlotState) -> bool {
        state.phase() == Phase::Listing && state.listers.have_left() && self.calls.in_use() == 0
    }
}

impl Sessions {
    /// The other node on whose connection the session lists.
    pub(crate) async fn listing_node(
        &self,
        session: &Session,
        token: &[u8],
        access: &Access<'_>,
    ) -> Option<NodeId> {
        if !self.peers.are_possible()
            || access.is_stateless()
            || self.has_own(session, access.server.scope())
        {
            return None;
        }
        let shared = ConnectionOwner::Grant(token, &session.capabilities);
        let known = self
            .shared_slot(shared, access)
            .and_then(|slot| slot.state().located.clone());
        let key = location_key(access.grant, shared.key(access));
        let located = match known {
            Some(located) => located,
            None => Located::decode(&self.peers.location(key).await?)?,
        };
        let Location::Node(node, None) = located.location else {
            return None;
        };
        (node != self.peers.own()).then_some(node)
    }

    /// Lets a session adopt the connection of this node for a request that another node has.
    pub(crate) async fn hand_over_listing(
        &self,
        session: &Session,
        token: &[u8],
        access: &Access<'_>,
    ) {
        let shared = ConnectionOwner::Grant(token, &session.capabilities);
        let has_one = self.shared_slot(shared, access).is_some_and(|slot| {
            let is_opening = slot.turn.try_lock().is_err();
            let state = slot.state();
            is_opening || state.held.is_some() && state.usage().after_loss() == Usage::Unused
        });
        // After a failure the other node tries by itself, and tells its client.
        if has_one
            && self
                .renew(ConnectionOwner::Member(session, token), access)
                .await
                .is_ok()
        {
            self.note_unsent_call(session, access);
            if self.has_ended(session) {
                self.end_own(session, access, true).await;
            }
        }
    }

    /// Notes for whom a request is made on a shared connection.
    pub(crate) fn note_lister(
        &self,
        shared: ConnectionOwner<'_>,
        lister: Lister,
        access: &Access<'_>,
    ) {
        if access.is_stateless() {
            return;
        }
        let slot = self.slot(shared, access);
        {
            let mut state = slot.state();
            state.used = clock::instant();
            state.listers.add(lister);
        }
        // A list may outlast its session's need for the connection, which the sweep must then end.
        if let Lister::Session(key) = lister
            && self.has_left_listing(key, access.server.scope())
        {
            slot.state().listers.remove(key);
        }
    }

    /// Notes that a session no longer lists on the shared connection. If it was the last one, the
    /// future ends the session at the HTTP server.
    pub(crate) fn leave_listing(
        &self,
        session: &Session,
        token: &[u8],
        access: &Access<'_>,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let slot =
            self.shared_slot(ConnectionOwner::Grant(token, &session.capabilities), access)?;
        let mut state = slot.state();
        if state.listers.any(|known| known == session.key) {
            state.used = clock::instant();
        }
        state.listers.remove(session.key);
        let client = self.take_if_left(&slot, &mut state)?.keep_at_server()?;
        let context = access.context();
        Some(async move { client.close(&context).await })
    }

    /// Takes a connection that has lost its listers, and a process only after [`PROCESS_GRACE`].
    pub(super) fn take_if_left(
        &self,
        slot: &Slot,
        state: &mut SlotState,
    ) -> Option<HeldConnection> {
        if !slot.has_lost_listers(state) {
            return None;
        }
        let is_due = clock::since(state.used) >= PROCESS_GRACE;
        let held = state
            .held
            .take_if(|held| is_due || held.server.http().is_some())?;
        self.occupancy.discount(slot);
        Some(held)
    }

    fn shared_slot(&self, shared: ConnectionOwner<'_>, access: &Access<'_>) -> Option<Arc<Slot>> {
        if access.is_stateless() {
            return None;
        }
        self.slots.get(&shared.key(access)).map(|slot| slot.clone())
    }

    /// Takes the connection that the grant shares, if it has only listed. So a single client has a
    /// single process or session, as without a gateway: some servers lock a file or a port when
    /// they start, and some accept one `initialize`.
    pub(super) async fn adopt(
        &self,
        session: &Session,
        token: &[u8],
        need: Need,
        access: &Access<'_>,
    ) -> Option<(HeldConnection, Client)> {
        let slot =
            self.shared_slot(ConnectionOwner::Grant(token, &session.capabilities), access)?;
        // That server was told that its client has no roots, and will not ask again.
        let lacks_roots = access.server.roots && session.capabilities.answers("roots/list");
        let lacks_answer = |bridge: &Bridge| lacks_roots || bridge.has_refused_question();
        let is_wanted = |state: &SlotState, bridge: &Bridge| {
            // The session's stream may be on any node, so over HTTP it would be a second one.
            // Servers refuse that until they notice the first one's end, and some end the session.
            let has_stream = bridge.has_requested_stream() || slot.streams.in_use() > 0;
            let client = &bridge.client;
            let suits = !lacks_answer(bridge) && !has_stream && client.version <= session.version;
            // Any node may take over a session whose id is in the ledger.
            client.connection.is_held()
                || state.phase() == Phase::Listing && (suits || need == Need::Any)
        };
        // A server that hangs at its start must not keep the session from opening its own.
        let wait = if access.holds_sessions() || need == Need::Any {
            access.bounds.list_wait
        } else {
            HTTP_ADOPTION_WAIT
        };
        let (held, bridge) = timeout(wait, self.take_unused(&slot, access, is_wanted))
            .await
            .ok()??;
        let client = bridge.client.clone();
        if !client.connection.is_held() {
            self.occupancy.discount(&slot);
            // The call that takes it over could not be sent again if its server had dropped it.
            let context = access.context();
            if timeout(HTTP_ADOPTION_WAIT, Box::pin(client.is_broken(&context))).await == Ok(true) {
                return None;
            }
        } else if client.era() == Era::Modern || lacks_answer(&bridge) {
            drop(held);
            client.connection.make_room().await;
            return None;
        }
        Some((held, client))
    }

    async fn take_unused(
        &self,
        slot: &Slot,
        access: &Access<'_>,
        is_wanted: impl Fn(&SlotState, &Bridge) -> bool,
    ) -> Option<(HeldConnection, Arc<Bridge>)> {
        let _turn = self.turn_unless_stuck(slot).await?;
        for _ in 0..ADOPTION_TRIES {
            {
                let mut state = slot.state();
                let held = state.held.as_ref().filter(|held| held.takes_calls())?;
                let ServerLink::Bridge(bridge) = held.link.clone() else {
                    return None;
                };
                let is_unused = state.usage().after_loss() == Usage::Unused;
                let is_current = held.server.transport == access.server.transport;
                if !is_unused || !is_current || !is_wanted(&state, &bridge) {
                    return None;
                }
                if slot.calls.in_use() == 0 {
                    let connection = bridge.hand_over()?;
                    let mut held = state.held.take()?;
                    held.link = ServerLink::Direct(connection);
                    return Some((held, bridge));
                }
            }
            sleep(ADOPTION_PAUSE).await;
        }
        None
    }

    /// Whether a session that lists on this connection has its stream open.
    pub(super) fn has_listening_lister(&self, state: &SlotState) -> bool {
        state.phase() == Phase::Listing && state.listers.any(|known| self.has_stream(known))
    }

    /// Abandons the sessions that only this node knows, because it stops.
    pub(crate) fn abandon_listings(&self) {
        for slot in &self.slots {
            slot.state().held.take_if(|held| held.unrecorded.is_some());
        }
        self.abandoned.add(self.shared.take_unresumable());
        for known in &self.profiles {
            self.abandoned.add(known.1.watches.stop_all());
        }
    }
}
