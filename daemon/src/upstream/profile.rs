//! What a server has turned out to speak. Until a reply gives reason for doubt, it gets what its clients send.

use super::{
    Connection, Context,
    client::{Client, Greeted},
};
use crate::{lock, view::Server};
use http::StatusCode;
use proto::mcp::{Capabilities, Description, Era};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// A server is asked again after this time at the earliest: clients can cause doubt as often as they like.
const PROBE_PAUSE: Duration = Duration::from_secs(2);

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
    is_legacy: AtomicBool,
    has_no_sessions: AtomicBool,
    learned: Mutex<Option<Arc<Learned>>>,
    probed: tokio::sync::Mutex<Option<Instant>>,
}

impl Profile {
    /// Whether Modern requests must be translated for it.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy.load(Relaxed)
    }

    pub fn is_modern(&self) -> bool {
        self.learned()
            .is_some_and(|learned| learned.era == Era::Modern)
    }

    /// Whether it has answered `initialize` or `server/discover` without anything by which it could tell clients apart.
    pub fn has_no_sessions(&self) -> bool {
        self.has_no_sessions.load(Relaxed)
    }

    pub fn is_sse(&self) -> bool {
        self.learned().is_some_and(|learned| learned.is_sse)
    }

    pub fn learned(&self) -> Option<Arc<Learned>> {
        lock(&self.learned).clone()
    }

    pub fn learn(&self, greeted: &Greeted) {
        let (mut known, era) = (lock(&self.learned), greeted.client.era());
        self.is_legacy.store(era == Era::Legacy, Relaxed);
        let has_state = greeted.client.has_state();
        self.has_no_sessions.store(!has_state, Relaxed);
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

    /// Asks the server, on a connection that is closed afterwards.
    pub async fn probe(&self, server: &Server, context: &Context) {
        let mut probed = self.probed.lock().await;
        if probed.is_some_and(|at| at.elapsed() < PROBE_PAUSE) {
            return;
        }
        match Client::open(server, None, Capabilities::default(), context).await {
            Ok(greeted) => {
                self.learn(&greeted);
                greeted.client.close(context).await;
            }
            Err(error) => {
                tracing::debug!(server = %server.name, detail = error.detail, "a server did not say what it speaks")
            }
        }
        *probed = Some(Instant::now());
    }
}
