//! The shared connection on which sessions at an endpoint for several servers list before they call.
//!
//! The first session that calls adopts it, so that a server sees one session for one agent. Its
//! [`Listers`] say who else needs it, and it ends when they have all gone. The ledger does not
//! have it, so this node must end it at the server too, which [`AbandonedSessions`] sees to.

use super::{
    Access, ConnectionOwner, ServerLink, Session, Sessions,
    id::Usage,
    life::Phase,
    slot::{HeldConnection, Slot, SlotState},
};
use crate::{
    base::clock,
    lock,
    servers::upstream::{Context, client::Client},
};
use futures_util::{StreamExt, stream};
use proto::mcp::Era;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// How often, and after which pause, a connection is looked at whose lists are still under way.
const ADOPTION_TRIES: usize = 100;
const ADOPTION_PAUSE: Duration = Duration::from_millis(10);
/// How long a call waits for a session at an HTTP server, where a second one costs little.
const HTTP_ADOPTION_WAIT: Duration = Duration::from_secs(1);
/// Most sessions that are told apart on one connection.
const LISTERS_MAX: usize = 1_024;
/// How many abandoned sessions are ended at a time, and after which time the rest is given up.
const ENDINGS_MAX: usize = 32;
const ENDINGS_WAIT: Duration = Duration::from_secs(60);

/// Who needs a shared connection for lists.
#[derive(Debug, PartialEq)]
pub(super) enum Listers {
    /// Nobody has said so yet. It may have been opened for a session that is just beginning.
    Unknown,
    /// The sessions with these keys.
    Sessions(Vec<u64>),
    /// Clients that do not say when they leave, so it stays until it is idle.
    Uncounted,
}

/// For whom a request on a shared connection is made.
#[derive(Clone, Copy)]
pub(crate) enum Lister<'a> {
    Session(&'a Session),
    /// A Legacy client that has no session yet.
    Beginning,
    Modern,
}

impl Listers {
    fn add(&mut self, lister: Lister<'_>) {
        match (&mut *self, lister) {
            (Self::Unknown, Lister::Session(new)) => *self = Self::Sessions(vec![new.key]),
            (Self::Sessions(keys), Lister::Session(new)) if keys.contains(&new.key) => {}
            (Self::Sessions(keys), Lister::Session(new)) if keys.len() < LISTERS_MAX => {
                keys.push(new.key);
            }
            (Self::Sessions(keys), Lister::Beginning) if keys.is_empty() => *self = Self::Unknown,
            (_, Lister::Beginning) => {}
            (_, Lister::Session(_) | Lister::Modern) => *self = Self::Uncounted,
        }
    }

    fn remove(&mut self, session: &Session) {
        match self {
            Self::Unknown => *self = Self::Sessions(Vec::new()),
            Self::Sessions(keys) => keys.retain(|key| *key != session.key),
            Self::Uncounted => {}
        }
    }

    fn have_left(&self) -> bool {
        matches!(self, Self::Sessions(keys) if keys.is_empty())
    }

    fn any(&self, test: impl Fn(u64) -> bool) -> bool {
        matches!(self, Self::Sessions(keys) if keys.iter().copied().any(test))
    }
}

/// Which connection a session takes for its own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// One that is as good as a new one.
    Suitable,
    /// Any that has only listed, because the server has declined a new one.
    Any,
}

/// The sessions at HTTP servers that nobody can reach any more, until a worker ends them.
#[derive(Clone, Default)]
pub(super) struct AbandonedSessions(Arc<Mutex<Vec<Client>>>);

/// A session at an HTTP server that only this node knows. Dropping it abandons that.
pub(super) struct UnrecordedSession {
    client: Option<Client>,
    abandoned: AbandonedSessions,
}

impl AbandonedSessions {
    pub(super) fn guard(&self, client: &Client) -> Box<UnrecordedSession> {
        Box::new(UnrecordedSession {
            client: Some(client.clone()),
            abandoned: self.clone(),
        })
    }
}

impl Drop for UnrecordedSession {
    fn drop(&mut self) {
        lock(&self.abandoned.0).extend(self.client.take());
    }
}

impl HeldConnection {
    /// Keeps its session from being ended when this is dropped, and returns it if it would have been.
    pub(super) fn keep_at_server(&mut self) -> Option<Client> {
        self.unrecorded.take()?.client.take()
    }
}

impl Sessions {
    /// Whether other nodes must be able to find the shared connection that this request takes. A
    /// Modern client goes on to call on the one that has listed, through any node.
    pub(super) fn needs_record(&self, access: &Access<'_>) -> bool {
        !access.is_listing || access.is_for_modern_client && self.peers.are_possible()
    }

    /// Notes for whom a request is made on a shared connection.
    pub(crate) fn note_lister(
        &self,
        shared: ConnectionOwner<'_>,
        lister: Lister<'_>,
        access: &Access<'_>,
    ) {
        // A list may outlast its session's need for the connection.
        let has_left = matches!(lister, Lister::Session(session)
            if self.has_ended(session) || self.has_own(session, access.server.scope()));
        if !has_left && !access.is_stateless() {
            let slot = self.slot(shared, access);
            let mut state = slot.state();
            state.used = clock::instant();
            state.listers.add(lister);
        }
    }

    /// Notes that a session no longer lists on the shared connection. If it was the last one, the
    /// future ends that connection.
    pub(crate) fn leave_listing(
        &self,
        session: &Session,
        token: &[u8],
        access: &Access<'_>,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let slot =
            self.shared_slot(ConnectionOwner::Grant(token, &session.capabilities), access)?;
        let mut state = slot.state();
        state.listers.remove(session);
        let mut held = self.take_if_left(&slot, &mut state)?;
        let client = held.keep_at_server();
        let connection = held.link.connection().clone();
        let context = access.context();
        Some(async move {
            match client {
                Some(client) => client.close(&context).await,
                None => connection.make_room().await,
            }
        })
    }

    /// Takes a connection that has only listed, if all who have listed on it are gone.
    pub(super) fn take_if_left(
        &self,
        slot: &Slot,
        state: &mut SlotState,
    ) -> Option<HeldConnection> {
        let is_left = state.phase() == Phase::Listing && state.listers.have_left();
        let held = state
            .held
            .take_if(|_| is_left && slot.calls.in_use() == 0)?;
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
        let is_wanted = |state: &SlotState, client: &Client| {
            // Whoever else listens would have to connect and list again.
            let others_listen = match &state.listers {
                Listers::Uncounted => slot.streams.in_use() > 0,
                known @ (Listers::Unknown | Listers::Sessions(_)) => {
                    known.any(|key| key != session.key && self.has_stream(key))
                }
            };
            let suits = !lacks_roots && client.version <= session.version && !others_listen;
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
        let (held, client) = timeout(wait, self.take_unused(&slot, access, is_wanted))
            .await
            .ok()??;
        if !client.connection.is_held() {
            self.occupancy.discount(&slot);
        } else if client.era() == Era::Modern || lacks_roots {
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
        is_wanted: impl Fn(&SlotState, &Client) -> bool,
    ) -> Option<(HeldConnection, Client)> {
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
                if !is_unused || !is_current || !is_wanted(&state, &bridge.client) {
                    return None;
                }
                if slot.calls.in_use() == 0 {
                    let connection = bridge.hand_over()?;
                    let mut held = state.held.take()?;
                    held.link = ServerLink::Direct(connection);
                    return Some((held, bridge.client.clone()));
                }
            }
            sleep(ADOPTION_PAUSE).await;
        }
        None
    }

    /// Whether a session that lists on this connection has its stream open.
    pub(super) fn has_listening_lister(&self, state: &SlotState) -> bool {
        state.phase() == Phase::Listing && state.listers.any(|key| self.has_stream(key))
    }

    /// Abandons the sessions that only this node knows, because it stops.
    pub(crate) fn abandon_listings(&self) {
        for slot in &self.slots {
            slot.state().held.take_if(|held| held.unrecorded.is_some());
        }
    }

    /// Returns a future that ends the abandoned sessions at their servers, if there are any.
    pub(crate) fn end_abandoned(
        &self,
        context: Context,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let clients = std::mem::take(&mut *lock(&self.abandoned.0));
        (!clients.is_empty()).then_some(async move {
            let ending = stream::iter(&clients)
                .for_each_concurrent(ENDINGS_MAX, |client| client.close(&context));
            let _ = timeout(ENDINGS_WAIT, ending).await;
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session() -> Session {
        Session::new("2025-11-25", Default::default())
    }

    #[test]
    fn a_connection_is_left_when_its_last_session_has_gone_and_no_other_begins() {
        let sessions = [session(), session()];
        let mut listers = Listers::Unknown;
        for session in sessions.iter().chain(&sessions) {
            listers.add(Lister::Session(session));
        }
        for session in &sessions {
            assert!(!listers.have_left());
            listers.remove(session);
        }
        assert!(listers.have_left());
        listers.add(Lister::Beginning);
        assert!(!listers.have_left());
    }

    #[test]
    fn modern_clients_and_a_crowd_are_not_counted_and_never_leave() {
        let crowd = Vec::from_iter((0..=LISTERS_MAX).map(|_| session()));
        for all in [
            vec![Lister::Modern],
            crowd.iter().map(Lister::Session).collect(),
        ] {
            let mut listers = Listers::Unknown;
            all.into_iter().for_each(|lister| listers.add(lister));
            crowd.iter().for_each(|session| listers.remove(session));
            assert_eq!(listers, Listers::Uncounted);
        }
    }
}
