//! The gateway's own listener at an HTTP server, for the lists that it judges by or shows again.
//!
//! A server may allow one stream for a session, and that belongs to the session's client. So a
//! [`Watch`] has a session of its own, which makes no calls. A node has one for each account of a
//! server, from the first request that needs it until none has for a while.

use super::{Bridge, StreamState};
use crate::{
    base::{clock, heap::apart, tasks::spawn_local, view::Server},
    servers::upstream::{Context, Profile, client::Client},
};
use dashmap::DashMap;
use foldhash::fast::RandomState;
use proto::{
    mcp::{Capabilities, Description, Era, LEGACY, bridge::LIST_CHANGES},
    scan::Object,
};
use std::{
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::SetOnce,
    time::{Instant, sleep, timeout, timeout_at},
};

const LOG: &str = "daemon::upstream::profile";

/// Most accounts that are watched at one server. The others list for each call.
const ACCOUNTS_MAX: usize = 1_024;
/// How long requests wait for the session of a new watch.
const SESSION_WAIT: Duration = Duration::from_secs(2);
/// How often a watch looks whether it is to end. One that has failed is not replaced sooner.
const CHECK_PAUSE: Duration = Duration::from_secs(30);
/// A watch ends after so many checks without a request, when no list can judge a call any more.
const IDLE_CHECKS_MAX: u8 = 10;

/// The watches of one server.
#[derive(Default)]
pub struct Watches {
    /// Set once the server has greeted a caller.
    greeted: OnceLock<()>,
    /// Set before that if it has declared `listChanged`, to whichever caller.
    announces_changes: OnceLock<()>,
    /// Set once the server has dropped an agent's session for that of a watch.
    forbidden: OnceLock<()>,
    by_account: DashMap<Box<str>, Watch, RandomState>,
}

struct Watch {
    session: Arc<WatchSession>,
    awaited_until: Instant,
    idle_checks: AtomicU8,
}

impl Watch {
    /// Its bridge, if that has got a session at the server.
    fn in_session(&self) -> Option<&Arc<Bridge>> {
        let bridge = self.session.get()?.as_ref();
        bridge.filter(|bridge| bridge.client.connection.session_id().is_some())
    }

    fn stop(&self) -> Option<Client> {
        let bridge = self.in_session()?;
        bridge.end().then(|| bridge.client.clone())
    }
}

/// It is set to `None` if the server has declined.
type WatchSession = SetOnce<Option<Arc<Bridge>>>;

impl std::fmt::Debug for Watches {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watches").finish_non_exhaustive()
    }
}

pub(super) fn announces_changes(server: &Description) -> bool {
    (LIST_CHANGES.iter()).any(|(list, ..)| server.capabilities[list]["listChanged"] == true)
}

impl Watches {
    /// Notes what the server has declared, which may spare it a watch.
    pub fn note(&self, server: &Description) {
        self.note_declaration(announces_changes(server));
    }

    /// Notes what the server has declared in its response to a client's own `initialize`.
    pub fn note_initialized(&self, response: &[u8]) {
        let response = Object::read(response).unwrap_or_default();
        let result = response.child("result");
        let declared = result.child("capabilities");
        let announces = |list| declared.child(list).get("listChanged") == Some(b"true");
        self.note_declaration(LIST_CHANGES.iter().any(|(list, ..)| announces(list)));
    }

    fn note_declaration(&self, announces: bool) {
        if announces {
            let _ = self.announces_changes.set(());
        }
        let _ = self.greeted.set(());
    }

    /// The state of the watch for this [`Server::scope`]. Asking keeps it from ending.
    pub fn stream_state(&self, account: &str) -> StreamState {
        let has_greeted = self.greeted.get().is_some();
        if has_greeted && self.announces_changes.get().is_none() {
            return StreamState::Unsupported;
        }
        if self.forbidden.get().is_some() {
            return StreamState::Interrupted;
        }
        let Some(watch) = self.by_account.get(account) else {
            return StreamState::Closed;
        };
        watch.idle_checks.store(0, Relaxed);
        match watch.session.get() {
            None => StreamState::Opening(watch.awaited_until),
            Some(Some(bridge)) => bridge.stream_state(),
            Some(None) if !has_greeted => StreamState::Unsupported,
            Some(None) => StreamState::Interrupted,
        }
    }

    /// Stops the account's watch until its next check, and returns the session that is to be ended.
    pub(crate) fn stop(&self, account: &str) -> Option<Client> {
        self.by_account.get(account)?.stop()
    }

    pub(crate) fn stop_all(&self) -> Vec<Client> {
        self.by_account
            .iter()
            .filter_map(|watch| watch.stop())
            .collect()
    }

    /// Lets no request ask for a watch again.
    pub(crate) fn forbid(&self) {
        let _ = self.forbidden.set(());
    }

    /// Whether the account's watch has only just begun, and its server has already dropped it.
    pub(crate) async fn is_displaced(&self, account: &str, context: &Context) -> bool {
        let new = (self.by_account.get(account))
            .filter(|watch| clock::tokio_instant() < watch.awaited_until + SESSION_WAIT)
            .and_then(|watch| watch.in_session().cloned());
        let Some(bridge) = new else {
            return false;
        };
        timeout(SESSION_WAIT, bridge.client.is_broken(context)).await == Ok(true)
    }

    /// Ends the account's watch if it is idle or has no stream, and returns whether it goes on.
    fn check(&self, account: &str) -> bool {
        let watches = &self.by_account;
        let goes_on = watches.get(account).is_some_and(|watch| {
            let bridge = watch.session.get().and_then(Option::as_ref);
            let state = bridge.map(|bridge| bridge.stream_state());
            watch.idle_checks.fetch_add(1, Relaxed) < IDLE_CHECKS_MAX
                && matches!(
                    state,
                    Some(StreamState::Open { .. } | StreamState::Unsupported)
                )
        });
        if !goes_on {
            watches.remove(account);
        }
        goes_on
    }
}

impl Profile {
    /// Starts a watch for the account of this server unless it has one, and waits briefly for its
    /// stream. `era` is the one that the server is known to speak.
    pub async fn watch(self: &Arc<Self>, server: &Arc<Server>, era: Era, mut context: Context) {
        let (session, until) = {
            let watches = &self.watches.by_account;
            if watches.len() >= ACCOUNTS_MAX && !watches.contains_key(server.scope()) {
                return;
            }
            let watch = watches.entry(server.scope().into()).or_insert_with(|| {
                let session = Arc::<WatchSession>::default();
                context.share.take_if(|_| server.account().is_none());
                let profile = Arc::downgrade(self);
                spawn_local(run(profile, server.clone(), era, session.clone(), context));
                Watch {
                    session,
                    awaited_until: clock::tokio_instant() + SESSION_WAIT,
                    idle_checks: AtomicU8::new(0),
                }
            });
            (watch.session.clone(), watch.awaited_until)
        };
        if let Ok(Some(bridge)) = timeout_at(until, session.wait()).await {
            bridge.opened().await;
        }
    }
}

/// The life of one watch. It also ends with its profile, when the server is removed or has moved.
async fn run(
    profile: Weak<Profile>,
    server: Arc<Server>,
    era: Era,
    session: Arc<WatchSession>,
    context: Context,
) {
    let mut bridge = apart(|| connect(&profile, &server, era, &context)).await;
    let _ = session.set(bridge.clone());
    if let Some(bridge) = &bridge {
        bridge.opened().await;
    }
    let mut goes_on = true;
    loop {
        let is_useless = |bridge: &Bridge| bridge.stream_state() == StreamState::Unsupported;
        if let Some(bridge) = bridge.take_if(|bridge| !goes_on || is_useless(bridge))
            && !bridge.has_ended()
        {
            bridge.release();
            apart(|| bridge.client.close(&context)).await;
        }
        if !goes_on {
            return;
        }
        sleep(CHECK_PAUSE).await;
        goes_on = (profile.upgrade()).is_some_and(|profile| profile.watches.check(server.scope()));
    }
}

async fn connect(
    profile: &Weak<Profile>,
    server: &Server,
    era: Era,
    context: &Context,
) -> Option<Arc<Bridge>> {
    let profile = profile.upgrade()?;
    let version = (era == Era::Legacy).then_some(LEGACY[0]);
    let greeted = match Client::open(server, version, Capabilities::default(), context).await {
        Ok(greeted) => greeted,
        Err(error) => {
            tracing::debug!(
                target: LOG,
                server = %server.name,
                detail = error.detail,
                "the gateway cannot listen for changes of a server's lists"
            );
            return None;
        }
    };
    profile.watches.note(&greeted.description);
    let bridge = Bridge::start(greeted, true, profile.list_changes.clone(), context).await;
    if bridge.announces_changes {
        bridge.add_listener(context);
    }
    Some(bridge)
}
