//! Pins: which definitions of tools and prompts, and which instructions, a server is known to have (docs/src/definitions.md).
//!
//! Each server has one [`PinDocument`] in a [`PinStore`], which all nodes share. [`ServerPins`] is a node's copy of it. Every list
//! that passes is observed in that copy at once, and saved apart from the request. The node whose write records a change is the
//! one that reports it.

mod document;
mod served;
mod server;
mod settled;
mod store;

pub(crate) use document::Sighting;
pub use document::{PinDocument, digest_of};
pub use server::{ServerPins, ToolPins};
pub use settled::digest_in_any_era;
pub use store::PinStore;

use daemon_base::{clock, lock, metrics::Metrics, tasks::spawn, view::ActiveView};
use dashmap::DashMap;
use futures_util::future::join_all;
use proto::{
    admin::pins::Settlement,
    mcp::DefinitionKind,
    scan::{KnownList, Value},
};
use proto_ledger::id::ServerName;
use server::KnownPins;
use std::{
    collections::BTreeSet,
    hash::{BuildHasher, Hash, RandomState},
    mem::take,
    sync::{
        Arc, OnceLock,
        atomic::{
            AtomicU64,
            Ordering::{Acquire, Release},
        },
    },
    time::Duration,
};
use store::Versioned;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

const LOG: &str = "daemon::pins";

/// For how long a node enforces its copy without asking the store whether it is the newest.
const CONFIRMED_FOR: Duration = Duration::from_millis(500);
/// How long a request waits for that answer before it goes on with the copy.
const CONFIRM_WAIT: Duration = Duration::from_secs(2);
/// How often a node asks for the changes of all servers, and repeats a write that has failed.
const POLL: Duration = Duration::from_secs(2);
const SAVES_MAX: usize = 30;

/// Tells people of the definitions of a server that have changed, by their kinds and names.
pub type Reporter = Box<dyn Fn(&ServerName, &[(DefinitionKind, String)]) + Send + Sync>;

type ChangeListener = Box<dyn Fn(&ServerName) + Send + Sync>;

pub struct Pins {
    pub store: PinStore,
    pub reporter: OnceLock<Reporter>,
    listener: OnceLock<ChangeListener>,
    servers: DashMap<ServerName, Arc<ServerPins>>,
    hasher: RandomState,
    /// Counts the changes of the node's copies.
    changes: AtomicU64,
    /// A write has succeeded or failed.
    written: Notify,
}

impl std::fmt::Debug for Pins {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Pins")
    }
}

impl Pins {
    pub fn new(store: PinStore) -> Self {
        Self {
            store,
            reporter: OnceLock::new(),
            listener: OnceLock::new(),
            servers: DashMap::new(),
            hasher: RandomState::new(),
            changes: AtomicU64::new(0),
            written: Notify::new(),
        }
    }

    pub fn of(&self, server: &ServerName) -> Arc<ServerPins> {
        let known = self.servers.get(server).map(|pins| pins.clone());
        known.unwrap_or_else(|| self.servers.entry(server.clone()).or_default().clone())
    }

    /// Pins that were read after this are current for as long as this stays the same.
    #[inline]
    pub fn changes(&self) -> u64 {
        self.changes.load(Acquire)
    }

    /// Calls `listener` whenever this node learns of a changed definition, whichever node has seen
    /// it.
    pub(crate) fn on_change(&self, listener: impl Fn(&ServerName) + Send + Sync + 'static) {
        self.listener.get_or_init(|| Box::new(listener));
    }

    fn adopt(
        &self,
        server: &ServerName,
        known: &mut KnownPins,
        document: PinDocument,
        version: u64,
    ) {
        let seen_before = known.changes_seen();
        known.adopt(document, version);
        self.copy_changed(server, known.changes_seen() != seen_before);
    }

    fn copy_changed(&self, server: &ServerName, has_new_form: bool) {
        self.changes.fetch_add(1, Release);
        if has_new_form && let Some(listener) = self.listener.get() {
            listener(server);
        }
    }

    /// Notes the definitions in a result that has passed the scanner. A change stays reported while
    /// any reader is served it.
    pub fn observe_by(
        self: &Arc<Self>,
        server: &ServerName,
        kind: DefinitionKind,
        result: &[u8],
        reader: impl Hash,
    ) {
        let pins = self.of(server);
        let member = |key| Value::new(result).get(key).map(|member| member.raw());
        let hash = match member(kind.key()).and_then(KnownList::of) {
            Some(list) => self.hasher.hash_one((kind, list.id, member("nextCursor"))),
            None => self.hasher.hash_one((kind, result)),
        };
        let read = || Sighting::of(kind, Value::new(result), clock::now().unix_ms);
        let is_needed = !lock(&pins.0).has_result(hash);
        let sighting = is_needed.then(read);
        let mut known = lock(&pins.0);
        let gone = known.serve(self.hasher.hash_one(&reader), hash, sighting.as_ref());
        let seen_before = known.changes_seen();
        let has_effect = gone.as_ref().is_some_and(|gone| !gone.is_empty());
        if let Some(sighting) = sighting.or_else(|| has_effect.then(read))
            && known.observe(Sighting { gone, ..sighting })
        {
            self.copy_changed(server, known.changes_seen() != seen_before);
        }
        if !known.unsaved.is_empty() && !std::mem::replace(&mut known.is_saving, true) {
            spawn(self.clone().save(server.clone(), pins.clone()));
        }
    }

    async fn save(self: Arc<Self>, server: ServerName, pins: Arc<ServerPins>) {
        let mut failures = 0;
        loop {
            let sightings = {
                let mut known = lock(&pins.0);
                known.is_saving = !known.unsaved.is_empty() && failures < SAVES_MAX;
                if !known.is_saving {
                    return;
                }
                known.unsaved.clone()
            };
            let count = sightings.len();
            let recorded = self.record(&server, &pins, sightings).await;
            let changed = take(&mut lock(&pins.0).unreported);
            match recorded {
                Ok((document, version)) => {
                    let mut known = lock(&pins.0);
                    known.unsaved.drain(..count);
                    self.adopt(&server, &mut known, document, version);
                    known.has_failed = false;
                    drop(known);
                    self.written.notify_waiters();
                    self.report(&server, &pins, &changed);
                }
                Err(why) => {
                    failures += 1;
                    let had_failed = std::mem::replace(&mut lock(&pins.0).has_failed, true);
                    // A cluster's writes also fail during an election, which needs no warning.
                    if failures == SAVES_MAX || !(had_failed || self.store.is_in_cluster()) {
                        warn_of_unsaved(&server, &why);
                    }
                    self.written.notify_waiters();
                    sleep(POLL).await;
                }
            }
        }
    }

    /// Waits until the first pins of this kind are stored, or a write has failed. Returns whether
    /// they are stored.
    pub(crate) async fn wait_until_stored(
        &self,
        server: &ServerName,
        kind: DefinitionKind,
    ) -> bool {
        let pins = self.of(server);
        loop {
            let written = self.written.notified();
            let is_stored = !pins.has_unstored(kind);
            if is_stored || lock(&pins.0).has_failed {
                return is_stored;
            }
            written.await;
        }
    }

    /// Stores the sightings whose tasks have ended with their runtime. Otherwise the next start
    /// could take a changed definition for the first one, and accept it.
    pub async fn close(&self) {
        let servers = (self.servers.iter()).map(|pins| (pins.key().clone(), pins.clone()));
        let saves = servers.map(|(server, pins)| async move {
            let sightings = lock(&pins.0).unsaved.clone();
            if sightings.is_empty() {
                return;
            }
            let mut changed = BTreeSet::from_iter(take(&mut lock(&pins.0).unreported));
            if let Err(why) = self.record(&server, &pins, sightings).await {
                if self.store.is_in_cluster() || !lock(&pins.0).has_failed {
                    warn_of_unsaved(&server, &why);
                }
                return;
            }
            changed.extend(take(&mut lock(&pins.0).unreported));
            self.report(&server, &pins, &Vec::from_iter(changed));
        });
        join_all(saves).await;
    }

    /// Returns the stored document, and leaves its new changes in [`KnownPins::unreported`].
    async fn record(
        &self,
        server: &ServerName,
        pins: &Arc<ServerPins>,
        sightings: Vec<Sighting>,
    ) -> Result<Versioned, String> {
        let pins = pins.clone();
        let observe = move |document: &mut PinDocument| {
            let of_each = sightings.iter().flat_map(|sighting| {
                document
                    .observe(sighting)
                    .into_iter()
                    .map(|name| (sighting.kind, name))
            });
            let changed = of_each.collect();
            lock(&pins.0).unreported = changed;
        };
        Ok(self.store.update(server, observe).await?.0)
    }

    fn report(&self, server: &ServerName, pins: &ServerPins, changed: &[(DefinitionKind, String)]) {
        let is_reported = !changed.is_empty() && lock(&pins.0).may_report();
        if is_reported && let Some(report) = self.reporter.get() {
            report(server, changed);
        }
    }

    /// Whether the node's copy can be enforced without a question to the store.
    pub fn is_confirmed(&self, server: &ServerName) -> bool {
        lock(&self.of(server).0)
            .confirmed
            .is_some_and(|at| clock::since(at) < CONFIRMED_FOR)
    }

    /// Brings the node's copy up to date. If that fails, the copy stays as it is.
    pub async fn confirm(&self, server: &ServerName) -> Result<(), String> {
        let pins = self.of(server);
        let confirming = async {
            let version = self.store.version(server).await?;
            if !pins.is_read() || lock(&pins.0).version != version {
                let (document, version) = self.store.read(server).await?;
                self.adopt(server, &mut lock(&pins.0), document, version);
            }
            Ok(())
        };
        let confirmed = match pins.is_read() {
            true => timeout(CONFIRM_WAIT, confirming)
                .await
                .unwrap_or_else(|_| Err("no answer came in time".to_owned())),
            false => confirming.await,
        };
        // After a failure too, so that not every request waits for a leader that is gone.
        let at = pins.is_read().then(clock::instant);
        lock(&pins.0).confirmed = at;
        confirmed
    }

    /// Accepts the changes with these digests. Returns those of them that the server has not shown.
    pub async fn accept(
        &self,
        server: &ServerName,
        digests: Vec<String>,
    ) -> Result<Vec<String>, String> {
        let accept = move |document: &mut PinDocument| {
            let mut changed = document.clone();
            let unknown = changed.accept(&digests);
            if unknown.is_empty() {
                *document = changed;
            }
            unknown
        };
        self.update(server, accept).await
    }

    /// Settles the doubt about one definition.
    pub async fn settle(&self, server: &ServerName, answer: Settlement) -> Result<(), String> {
        self.update(server, move |document| document.settle(&answer))
            .await
    }

    /// Takes back the answers for all definitions of a tool. Returns whether there were any.
    pub async fn unsettle(&self, server: &ServerName, tool: String) -> Result<bool, String> {
        self.update(server, move |document| document.unsettle(&tool))
            .await
    }

    async fn update<T: Send + 'static>(
        &self,
        server: &ServerName,
        change: impl Fn(&mut PinDocument) -> T + Send + 'static,
    ) -> Result<T, String> {
        let ((document, version), result) = self.store.update(server, change).await?;
        self.adopt(server, &mut lock(&self.of(server).0), document, version);
        Ok(result)
    }

    /// The copy that this node enforces, brought up to date if the store answers in time.
    pub async fn document(&self, server: &ServerName) -> PinDocument {
        if !self.is_confirmed(server) {
            let _ = timeout(CONFIRM_WAIT, self.confirm(server)).await;
        }
        lock(&self.of(server).0)
            .document
            .clone()
            .unwrap_or_default()
    }

    /// How many definitions of a server wait to be accepted, as this node has heard last.
    pub fn count_changed(&self, server: &ServerName) -> usize {
        self.servers
            .get(server)
            .map_or(0, |pins| lock(&pins.0).changed)
    }

    pub fn sweep(&self, has_server: impl Fn(&ServerName) -> bool) {
        self.servers.retain(|server, pins| {
            lock(&pins.0).sweep();
            has_server(server)
        });
    }

    /// Follows what other nodes record and operators accept, until it is dropped.
    pub async fn follow(self: Arc<Self>, views: Arc<ActiveView>, metrics: Arc<Metrics>) {
        loop {
            clock::beat(POLL).await;
            let (Some(view), Ok(heads)) = (views.load(), self.store.heads().await) else {
                continue;
            };
            for server in view.servers.values() {
                let Some((version, changed)) = heads.get(&*server.name) else {
                    continue;
                };
                let pins = self.of(&server.name);
                if pins.is_read() && lock(&pins.0).version != *version {
                    let _ = self.confirm(&server.name).await;
                } else {
                    lock(&pins.0).changed = *changed;
                }
                metrics.definitions_changed(
                    &server.name,
                    if server.rules.is_pinned() {
                        *changed
                    } else {
                        0
                    },
                );
            }
        }
    }
}

fn warn_of_unsaved(server: &ServerName, why: &str) {
    tracing::warn!(target: LOG, %server, "the server's pins cannot be stored, so no change can be reported or accepted: {why}");
}
