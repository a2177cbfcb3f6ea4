//! What a server has turned out to speak. Until a reply gives reason for doubt, it gets what its clients send.

use super::{
    Connection, Context, ListChanges,
    bridge::Watches,
    client::{Client, Greeted},
};
use daemon_base::{clock, lock, view::Server};
use http::StatusCode;
use proto::mcp::{Capabilities, Description, Era, skills::DynamicSkills};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

const LOG: &str = "daemon::upstream::profile";

/// A server is asked again after this time at the earliest: clients can cause doubt as often as they like.
const PROBE_PAUSE: Duration = Duration::from_secs(2);
/// For how long an HTTP server that has declined `initialize` or `server/discover` is not sent
/// another by the gateway.
const DECLINED_LIFE: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct Learned {
    pub era: Era,
    pub is_sse: bool,
    pub description: Description,
    /// The status with which it rejects Modern requests.
    pub rejects_modern: Option<StatusCode>,
}

#[derive(Debug, Default)]
pub struct Profile {
    pub list_changes: ListChanges,
    pub watches: Watches,
    pub dynamic_skills: Arc<DynamicSkills>,
    /// When it has last declined `server/discover` and accepted `initialize`.
    declined_discovery: Mutex<Option<Instant>>,
    /// The gateway has greeted it. Until then, what was learned has an empty description.
    is_described: AtomicBool,
    is_legacy: AtomicBool,
    is_modern: AtomicBool,
    is_modern_only: AtomicBool,
    /// When an HTTP server has last declined `initialize`.
    declined: Mutex<Option<Instant>>,
    /// Whether a command has answered `server/discover` as its first request.
    answers_discovery: Mutex<Option<bool>>,
    learned: Mutex<Option<Arc<Learned>>>,
    /// A doubt from before this time causes no probe.
    probed_until: tokio::sync::Mutex<Option<Instant>>,
}

impl Profile {
    pub fn new(list_changes: ListChanges) -> Self {
        Self {
            list_changes,
            ..Self::default()
        }
    }

    /// Whether Modern requests must be translated for it.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy.load(Relaxed)
    }

    /// Whether it speaks the Modern era, perhaps beside the other.
    pub fn is_modern(&self) -> bool {
        self.is_modern.load(Relaxed)
    }

    /// Whether it has declined `initialize`, so that Legacy requests must be translated for it.
    pub fn is_modern_only(&self) -> bool {
        self.is_modern_only.load(Relaxed)
    }

    /// Lets the next Legacy client try `initialize` again after a while: the server may have declined it only for a fault.
    pub fn sweep(&self) {
        self.watches.sweep();
        if lock(&self.declined)
            .take_if(|at| clock::since(*at) > DECLINED_LIFE)
            .is_some()
        {
            self.is_modern_only.store(false, Relaxed);
        }
    }

    pub fn answers_discovery(&self) -> Option<bool> {
        *lock(&self.answers_discovery)
    }

    pub fn note_discovery(&self, is_answered: bool) {
        *lock(&self.answers_discovery) = Some(is_answered);
    }

    /// Whether a command that is started for a Modern client gets `server/discover` first. One that answers this gets
    /// `initialize` first at its next start, unless it is known to accept that: if it declines, all grants can share it.
    pub fn begins_with_discovery(&self) -> bool {
        self.answers_discovery()
            .is_none_or(|answers| answers && self.is_legacy())
    }

    /// Whether a new shared connection over HTTP need not ask for the Modern era first.
    pub fn has_just_declined_discovery(&self) -> bool {
        let declined = *lock(&self.declined_discovery);
        declined.is_some_and(|at| clock::since(at) < DECLINED_LIFE) && self.is_legacy()
    }

    pub fn is_sse(&self) -> bool {
        self.learned().is_some_and(|learned| learned.is_sse)
    }

    pub fn learned(&self) -> Option<Arc<Learned>> {
        lock(&self.learned).clone()
    }

    pub fn learn(&self, greeted: &Greeted) {
        self.watches.note_greeting(greeted);
        if greeted.client.era() == Era::Legacy {
            self.watches.note_lack_of(Era::Modern);
        }
        let (mut known, era) = (lock(&self.learned), greeted.client.era());
        self.is_legacy.store(era == Era::Legacy, Relaxed);
        self.is_modern.store(era == Era::Modern, Relaxed);
        if greeted.rejects_legacy || era == Era::Legacy {
            self.is_modern_only.store(greeted.rejects_legacy, Relaxed);
            let may_recover = greeted.rejects_legacy && !greeted.client.connection.is_held();
            *lock(&self.declined) = may_recover.then(clock::instant);
        }
        let is_direct = era == Era::Legacy && !greeted.client.connection.is_held();
        *lock(&self.declined_discovery) =
            (is_direct && greeted.rejects_modern.is_some()).then(clock::instant);
        let mut description = greeted.description.clone();
        // All callers read the profile, and a server may write its instructions for one account.
        description
            .instructions
            .take_if(|_| greeted.client.is_for_account);
        let learned = Learned {
            era,
            is_sse: matches!(greeted.client.connection, Connection::Sse(_)),
            description,
            rejects_modern: greeted.rejects_modern,
        };
        *known = Some(learned.into());
        self.is_described.store(true, Relaxed);
    }

    /// What was learned, unless that lacks the server's description.
    pub fn described(&self) -> Option<Arc<Learned>> {
        self.learned().filter(|_| self.is_described())
    }

    fn is_described(&self) -> bool {
        self.is_described.load(Relaxed)
    }

    /// Whether its era and its transport are known, and not only presumed.
    pub(crate) fn is_known(&self) -> bool {
        self.is_described() || self.is_sse()
    }

    /// Notes that a client's own `initialize` was answered over HTTP+SSE.
    pub fn learn_sse(&self) {
        self.presume_legacy(true, None);
    }

    /// Returns `false` if the server has described itself, which says more.
    fn presume_legacy(&self, is_sse: bool, rejects_modern: Option<StatusCode>) -> bool {
        let mut known = lock(&self.learned);
        if self.is_described() {
            return false;
        }
        self.is_legacy.store(true, Relaxed);
        let learned = Learned {
            era: Era::Legacy,
            is_sse,
            description: Description::of(&serde_json::Value::Null),
            rejects_modern,
        };
        *known = Some(learned.into());
        true
    }

    /// Withdraws what a probe has presumed, since a Modern server may lack `server/discover`.
    pub(crate) fn note_declined_session(&self) {
        let is_presumed = |learned: &mut Arc<Learned>| !learned.is_sse && !self.is_described();
        if lock(&self.learned).take_if(is_presumed).is_some() {
            self.is_legacy.store(false, Relaxed);
        }
    }

    /// Asks the server, on a connection that is closed afterwards. An unknown server that rejects
    /// `server/discover` is presumed to be Legacy instead. It may have only one session to give, so
    /// the caller's own finds out the rest.
    pub async fn probe(&self, server: &Server, context: &Context) {
        let doubted_at = clock::instant();
        let mut probed_until = self.probed_until.lock().await;
        if probed_until.is_some_and(|until| doubted_at < until) {
            return;
        }
        let mut pause = PROBE_PAUSE;
        let presume = |status| !self.is_sse() && self.presume_legacy(false, Some(status));
        match Client::open_unless(server, None, Capabilities::default(), context, presume).await {
            Ok(greeted) => {
                self.learn(&greeted);
                greeted.client.close(context).await;
            }
            Err(error) => {
                tracing::debug!(target: LOG, server = %server.name, detail = error.detail, "a server did not say what it speaks");
                // The server may be down, and its first rejection after that must find the era.
                if self.learned().is_none() {
                    pause = Duration::ZERO;
                }
            }
        }
        *probed_until = Some(clock::instant() + pause);
    }
}
