//! The requests for lists that an endpoint for several servers makes, and how long its clients wait for them.
//!
//! [`Listings::fetch`] starts a request in the [`Catalog`], which goes on when the client stops waiting, and returns a
//! [`FetchedList`]. What requests show about a server that hangs holds for all callers: one of them waits, and the others do not.

use super::{
    merged::{ListKind, Listing},
    names::NameOwners,
    requested::AsListId,
    store::{Catalog, List, ListFailure},
    text_keys::ReusableLists,
};
use daemon_base::{clock, hash::fingerprint, view::Server};
use dashmap::DashMap;
use proto::printable;
use proto_ledger::id::ServerName;
use std::{hash::Hash, sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout, timeout_at},
};

const LOG: &str = "daemon::catalog::listings";

/// How long a client waits for a server whose last list can stand in, or that has kept it waiting before.
pub const LIST_WAIT: Duration = Duration::from_millis(2_500);
/// How long a new request is awaited at a server that is known to hang. A server that has recovered needs no more.
const RECOVERY_WAIT: Duration = Duration::from_millis(250);
/// How long the gateway goes on waiting, for the next client.
const FETCH_MAX: Duration = Duration::from_secs(90);
/// Why there is no present list of a server that is still being asked.
const LATE: &str = "it has not answered yet (bounds.list_wait)";
/// Most servers that are asked at once for one reader.
const ASKED_MAX: usize = 64;
/// The same warning is logged again after this time, and at most so many different ones within it.
const WARNING_PAUSE: Duration = Duration::from_secs(600);
const WARNINGS_MAX: usize = 4_096;

/// A list, and whether it is the server's present one.
pub struct FetchedList<T = Listing> {
    pub listing: Option<Arc<T>>,
    pub is_current: bool,
    /// For how long it has been reused, milliseconds.
    pub age_ms: u64,
    /// Why the last request has failed, or that it is late. `None`: the server was not asked.
    pub failure: Option<Arc<str>>,
}

impl<T> FetchedList<T> {
    pub fn current(listing: Arc<T>) -> Self {
        Self {
            is_current: true,
            ..Self::earlier(Some(listing), None)
        }
    }

    pub fn earlier(listing: Option<Arc<T>>, failure: Option<Arc<str>>) -> Self {
        Self {
            listing,
            is_current: false,
            age_ms: 0,
            failure,
        }
    }
}

pub struct Listings {
    catalog: Arc<Catalog>,
    /// By server and method: the server as it was configured, and the time from which it counts as hanging unless it answers.
    unanswered: DashMap<(ServerName, &'static str), (Arc<Server>, Instant)>,
    turns: DashMap<Arc<str>, Arc<Semaphore>>,
    warned: DashMap<WarningKey, Instant>,
    pub names: NameOwners,
    pub reusable: ReusableLists,
}

/// A warning that was logged. Its text may be long, so only a fingerprint is kept.
#[derive(PartialEq, Eq, Hash)]
struct WarningKey {
    server: Box<str>,
    method: Box<str>,
    fingerprint: String,
}

impl Listings {
    pub fn new(catalog: Arc<Catalog>) -> Self {
        Self {
            reusable: ReusableLists(catalog.clone()),
            catalog,
            unanswered: DashMap::new(),
            turns: DashMap::new(),
            warned: DashMap::new(),
            names: NameOwners::default(),
        }
    }

    /// When the server was last asked.
    pub fn asked(&self, key: &impl AsListId) -> Option<Instant> {
        self.catalog.requested_at(key)
    }

    pub fn is_requested(&self, key: &impl AsListId) -> bool {
        self.catalog.pending(key).is_some()
    }

    /// Waits until another server may be asked for this reader.
    pub async fn turn(&self, reader: &str) -> Option<OwnedSemaphorePermit> {
        let new = || Semaphore::new(ASKED_MAX).into();
        let turns = self.turns.entry(reader.into()).or_insert_with(new).clone();
        turns.acquire_owned().await.ok()
    }

    /// Runs `fetch`, unless one is running. A server that is late holds up only those who came within its time, which is
    /// `first_wait` while nothing is known of it: it may be starting.
    pub async fn fetch<T: List + Hash + PartialEq>(
        &self,
        key: &impl AsListId,
        (server, method): (&Server, &'static str),
        first_wait: Duration,
        fetch: impl Future<Output = Result<T, String>> + 'static,
    ) -> FetchedList<T> {
        let before = self.catalog.last_request(key);
        let was_late = before
            .as_ref()
            .is_some_and(|before| before.took > LIST_WAIT);
        let mut pending = self.catalog.request(&key.as_list_id(), async {
            let late = |_| Err("it did not answer in time".to_owned());
            let fetched = timeout(FETCH_MAX, fetch).await.unwrap_or_else(late);
            fetched.map_err(|why| ListFailure {
                why: why.into(),
                awaits_operator: false,
            })
        });
        // A server that tells callers apart may hang for one account only.
        let is_new_account =
            before.is_none() && server.auth().is_some_and(|auth| auth.differs_by_caller());
        let earliest = pending.began
            + if is_new_account {
                LIST_WAIT
            } else {
                RECOVERY_WAIT
            };
        let latest = pending.began + if was_late { LIST_WAIT } else { first_wait };
        // The server may answer another caller meanwhile, which moves the deadline back.
        let deadline = || {
            let hangs_from = self.hangs_from(server, method);
            hangs_from.map_or(latest, |from| from.max(earliest).min(latest))
        };
        let failure = loop {
            match timeout_at(deadline(), pending.reply()).await {
                Ok(Ok(listing)) => return FetchedList::current(listing),
                Ok(Err(why)) => break why,
                Err(_) if clock::tokio_instant() < deadline() => {}
                Err(_) => {
                    let earlier = before.and_then(|before| Some(before.failure?.why));
                    break earlier.unwrap_or_else(|| LATE.into());
                }
            }
        };
        FetchedList::earlier(self.catalog.last(key), Some(failure))
    }

    /// Waits until the server is no longer being asked, and returns whether it has replied.
    pub async fn settled(&self, key: &impl AsListId) -> bool {
        match self.catalog.pending(key) {
            Some(mut pending) => pending.reply::<Listing>().await.is_ok(),
            None => (self.catalog.last_request(key)).is_some_and(|last| last.failure.is_none()),
        }
    }

    /// Notes that a server hangs from this time on, unless it answers a request with this method.
    pub fn expect_answer(&self, server: &Arc<Server>, method: &'static str, by: Instant) {
        let entry = self.unanswered.entry((server.name.clone(), method));
        let mut entry = entry.or_insert_with(|| (server.clone(), by));
        if entry.0.transport != server.transport || by < entry.1 {
            *entry = (server.clone(), by);
        }
    }

    pub fn note_answer(&self, server: &Server, method: &'static str) {
        self.unanswered.remove(&(server.name.clone(), method));
    }

    /// From when a server counts as hanging for this method. One that does not list its tools is not expected to answer
    /// anything else, but a server may ignore another method and still list its tools.
    pub fn hangs_from(&self, server: &Server, method: &'static str) -> Option<Instant> {
        let since = |method| {
            let entry = self.unanswered.get(&(server.name.clone(), method))?;
            (entry.0.transport == server.transport).then_some(entry.1)
        };
        [method, ListKind::Tools.method()]
            .into_iter()
            .filter_map(since)
            .min()
    }

    /// Logs what a list lacks, unless that was logged lately.
    pub fn warn(&self, server: &str, method: &str, why: &str) {
        if self.warned.len() < WARNINGS_MAX {
            let key = WarningKey {
                server: server.into(),
                method: method.into(),
                fingerprint: fingerprint(why),
            };
            self.warned.entry(key).or_insert_with(|| {
                tracing::warn!(
                    target: LOG,
                    server,
                    method,
                    "a list is incomplete: {}",
                    printable::line(why)
                );
                clock::tokio_instant()
            });
        }
    }

    pub fn sweep(&self, has_server: impl Fn(&ServerName) -> bool) {
        self.unanswered.retain(|(server, _), _| has_server(server));
        self.turns.retain(|_, turns| Arc::strong_count(turns) > 1);
        self.warned
            .retain(|_, at| clock::since(*at) < WARNING_PAUSE);
        self.names.sweep();
    }
}
