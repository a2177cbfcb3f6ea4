//! What a server has turned out to speak. Until a reply gives reason for doubt, it gets what its clients send.

use super::{
    Connection, Context, ListChanges,
    bridge::Watches,
    client::{Client, Greeted},
};
use crate::{
    base::{clock, view::Server},
    lock,
};
use http::StatusCode;
use proto::mcp::{Capabilities, Description, Era};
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
    /// When it has last declined `server/discover` and accepted `initialize`.
    declined_discovery: Mutex<Option<Instant>>,
    is_legacy: AtomicBool,
    is_modern: AtomicBool,
    is_modern_only: AtomicBool,
    /// When an HTTP server has last declined `initialize`.
    declined: Mutex<Option<Instant>>,
    /// Whether a command has answered `server/discover` as its first request.
    answers_discovery: Mutex<Option<bool>>,
    learned: Mutex<Option<Arc<Learned>>>,
    probed: tokio::sync::Mutex<Option<Instant>>,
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
        self.watches.note(&greeted.description);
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
    }

    /// Notes that a client's own `initialize` was accepted over HTTP+SSE.
    pub fn learn_sse(&self) {
        self.is_legacy.store(true, Relaxed);
        let learned = Learned {
            era: Era::Legacy,
            is_sse: true,
            description: Description::of(&serde_json::Value::Null),
            rejects_modern: None,
        };
        *lock(&self.learned) = Some(learned.into());
    }

    /// Asks the server, on a connection that is closed afterwards.
    pub async fn probe(&self, server: &Server, context: &Context) {
        let mut probed = self.probed.lock().await;
        if probed.is_some_and(|at| clock::since(at) < PROBE_PAUSE) {
            return;
        }
        match Client::open(server, None, Capabilities::default(), context).await {
            Ok(greeted) => {
                self.learn(&greeted);
                greeted.client.close(context).await;
            }
            Err(error) => {
                tracing::debug!(target: LOG, server = %server.name, detail = error.detail, "a server did not say what it speaks")
            }
        }
        *probed = Some(clock::instant());
    }
}
