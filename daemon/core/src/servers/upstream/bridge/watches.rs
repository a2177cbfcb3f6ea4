//! The gateway's own listener at an HTTP server, for the lists that it judges by or shows again.
//!
//! A server may allow one stream for a session, and that belongs to the session's client. So a
//! [`Watch`] has a session of its own, which makes no calls. A node has one for each account of a
//! server, from the first request that needs it until none has for a while.
//!
//! A server of both eras may announce its changes in only one of them, whichever its callers
//! speak. So each era has its [`EraWatches`], and a list counts only while both would be heard.

use super::{Bridge, StreamState};
use crate::servers::upstream::{
    Context, Profile,
    client::{Client, Greeted},
};
use daemon_base::{clock, heap::apart, tasks::spawn_local, view::Server};
use dashmap::DashMap;
use foldhash::fast::RandomState;
use proto::{
    mcp::{Description, Era, bridge::LIST_CHANGES},
    scan::Object,
};
use std::{
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU8, AtomicU64, Ordering::Relaxed},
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
/// For how long a server is taken to lack an era in which it has declined to be greeted.
const LACK_LIFE_MS: u64 = 5 * 60_000;

/// The watches of one server.
#[derive(Default)]
pub struct Watches {
    legacy: EraWatches,
    modern: EraWatches,
}

#[derive(Default)]
struct EraWatches {
    /// Set once the server has greeted somebody in this era.
    greeted: OnceLock<()>,
    /// Set before that if it has declared `listChanged`, to whomever.
    announces_changes: OnceLock<()>,
    /// When it has last declined a greeting, by the boot clock. Zero: it has not lately.
    declined_ms: AtomicU64,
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

/// The state of two streams, on either of which a change may be announced.
fn joint_state(one: StreamState, other: StreamState) -> StreamState {
    use StreamState::{Closed, Open, Unsupported};
    match (one, other) {
        (Unsupported, only) | (only, Unsupported) => only,
        (Open { moment: first, .. }, Open { moment: second, .. }) if first > second => one,
        (Closed, _) | (_, Closed) => Closed,
        (Open { .. }, worse) | (worse, _) => worse,
    }
}

impl Watches {
    fn of(&self, era: Era) -> &EraWatches {
        match era {
            Era::Legacy => &self.legacy,
            Era::Modern => &self.modern,
        }
    }

    /// Notes what the server has declared in the Legacy era, which may spare it a watch.
    pub fn note(&self, server: &Description) {
        self.legacy.note_declaration(announces_changes(server));
    }

    /// Notes what the server has declared in either era.
    pub(crate) fn note_greeting(&self, greeted: &Greeted) {
        self.of(greeted.client.era())
            .note_declaration(announces_changes(&greeted.description));
    }

    /// Notes what the server has declared in its response to a client's own `initialize`.
    pub fn note_initialized(&self, response: &[u8]) {
        let response = Object::read(response).unwrap_or_default();
        let result = response.child("result");
        let declared = result.child("capabilities");
        let announces = |list| declared.child(list).get("listChanged") == Some(b"true");
        self.legacy
            .note_declaration(LIST_CHANGES.iter().any(|(list, ..)| announces(list)));
    }

    /// Notes that the server has declined to be greeted in this era.
    pub(crate) fn note_lack_of(&self, era: Era) {
        let now_ms = clock::boot_ms().max(1);
        self.of(era).declined_ms.store(now_ms, Relaxed);
    }

    /// Lets the server be asked again for an era that it has lacked. It may have been upgraded.
    pub(crate) fn sweep(&self) {
        for watches in [&self.legacy, &self.modern] {
            if watches.declined_ms.load(Relaxed) + LACK_LIFE_MS < clock::boot_ms() {
                watches.declined_ms.store(0, Relaxed);
            }
        }
    }

    /// The state of the watches for this [`Server::scope`]. Asking keeps them from ending.
    pub fn stream_state(&self, account: &str) -> StreamState {
        self.stream_state_for(Era::Legacy, account)
    }

    /// The state of those watches that a caller of this era needs.
    pub(crate) fn stream_state_for(&self, caller: Era, account: &str) -> StreamState {
        let modern = self.modern.stream_state(account);
        if self.needs_legacy(caller, modern) {
            joint_state(self.legacy.stream_state(account), modern)
        } else {
            modern
        }
    }

    /// A server may have few sessions, so a Modern caller causes one only if the server has
    /// declared `listChanged` and has no subscription for it.
    fn needs_legacy(&self, caller: Era, modern: StreamState) -> bool {
        caller == Era::Legacy
            || modern == StreamState::Unsupported && self.modern.announces_changes.get().is_some()
    }

    /// Stops the account's watch until its next check, and returns the session that is to be ended.
    pub(crate) fn stop(&self, account: &str) -> Option<Client> {
        self.legacy.by_account.get(account)?.stop()
    }

    pub(crate) fn stop_all(&self) -> Vec<Client> {
        let watches = self.legacy.by_account.iter();
        watches.filter_map(|watch| watch.stop()).collect()
    }

    /// Lets no request ask for a watch with a session again.
    pub(crate) fn forbid(&self) {
        let _ = self.legacy.forbidden.set(());
    }

    /// Whether the account's watch has only just begun, and its server has already dropped it.
    pub(crate) async fn is_displaced(&self, account: &str, context: &Context) -> bool {
        let new = self
            .legacy
            .by_account
            .get(account)
            .filter(|watch| clock::tokio_instant() < watch.awaited_until + SESSION_WAIT)
            .and_then(|watch| watch.in_session().cloned());
        let Some(bridge) = new else {
            return false;
        };
        timeout(SESSION_WAIT, bridge.client.is_broken(context)).await == Ok(true)
    }
}

impl EraWatches {
    fn note_declaration(&self, announces: bool) {
        if announces {
            let _ = self.announces_changes.set(());
        }
        let _ = self.greeted.set(());
    }

    fn stream_state(&self, account: &str) -> StreamState {
        let is_silent = match self.greeted.get() {
            Some(()) => self.announces_changes.get().is_none(),
            None => self.declined_ms.load(Relaxed) > 0,
        };
        if is_silent {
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
            Some(None) => StreamState::Interrupted,
        }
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
    /// Starts the watches for the account of this server unless it has them, and waits briefly for
    /// their streams. `era` is the caller's.
    pub async fn watch(self: &Arc<Self>, server: &Arc<Server>, era: Era, context: Context) {
        let watch_in = |watched| self.watch_in([watched, era], server, context.clone());
        if era == Era::Legacy {
            tokio::join!(watch_in(Era::Legacy), watch_in(Era::Modern));
            return;
        }
        watch_in(Era::Modern).await;
        let modern = self.watches.modern.stream_state(server.scope());
        if self.watches.needs_legacy(era, modern) {
            watch_in(Era::Legacy).await;
        }
    }

    /// `eras` are the one to listen in, and the caller's.
    async fn watch_in(
        self: &Arc<Self>,
        eras: [Era; 2],
        server: &Arc<Server>,
        mut context: Context,
    ) {
        let watches = self.watches.of(eras[0]);
        let state = watches.stream_state(server.scope());
        if !matches!(state, StreamState::Closed | StreamState::Opening(_)) {
            return;
        }
        let (session, until) = {
            let watches = &watches.by_account;
            if watches.len() >= ACCOUNTS_MAX && !watches.contains_key(server.scope()) {
                return;
            }
            let watch = watches.entry(server.scope().into()).or_insert_with(|| {
                let session = Arc::<WatchSession>::default();
                context.share.take_if(|_| server.account().is_none());
                let profile = Arc::downgrade(self);
                spawn_local(run(profile, server.clone(), eras, session.clone(), context));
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
    eras: [Era; 2],
    session: Arc<WatchSession>,
    context: Context,
) {
    let mut bridge = apart(|| connect(&profile, &server, eras, &context)).await;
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
        let check = |profile: Arc<Profile>| profile.watches.of(eras[0]).check(server.scope());
        goes_on = profile.upgrade().is_some_and(check);
    }
}

async fn connect(
    profile: &Weak<Profile>,
    server: &Server,
    [era, caller]: [Era; 2],
    context: &Context,
) -> Option<Arc<Bridge>> {
    let profile = profile.upgrade()?;
    let greeted = match Client::open_in(era, server, context).await {
        Ok(Some(greeted)) => greeted,
        Ok(None) => {
            // A server that has given the caller a session lacks only room for another.
            if era == Era::Modern || caller == Era::Modern {
                profile.watches.note_lack_of(era);
            }
            return None;
        }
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
    profile.watches.note_greeting(&greeted);
    let bridge = Bridge::start(greeted, true, profile.list_changes.clone(), context).await;
    if bridge.announces_changes {
        bridge.start_reader(context);
    }
    Some(bridge)
}
