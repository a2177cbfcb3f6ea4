//! Holds the view that is in force, and replaces it.

use super::{
    AdminPerson, Ends, KnownAccounts, RestrictedBindings, RulesInUse, Stops, View,
    withdrawn_proofs::{REVOCATION, WithdrawnProofs},
};
use crate::{broadcast::Broadcast, clock, lock};
use arc_swap::ArcSwapOption;
use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::sync::watch;

/// The active view. Open streams are notified of a new one.
#[derive(Debug)]
pub struct ActiveView {
    current: ArcSwapOption<View>,
    revision: AtomicU64,
    changed: Broadcast<u64>,
    /// Locked while the view is replaced.
    stops: Mutex<(Option<Arc<Stops>>, Arc<Ends>)>,
    /// The version of the control plane whose stops are in force.
    stops_version: watch::Sender<u64>,
    /// The version whose stops are on the disk too, or why the newest cannot be written.
    pub stored_stops: watch::Sender<Result<u64, String>>,
    pub(super) withdrawn: Mutex<WithdrawnProofs>,
    pub accounts: KnownAccounts,
}

impl Default for ActiveView {
    fn default() -> Self {
        Self {
            current: ArcSwapOption::empty(),
            revision: AtomicU64::new(0),
            changed: Broadcast::new(0),
            stops: Mutex::default(),
            stops_version: watch::channel(0).0,
            stored_stops: watch::channel(Ok(0)).0,
            withdrawn: Mutex::default(),
            accounts: KnownAccounts::default(),
        }
    }
}

impl ActiveView {
    /// `None` until the first view is activated.
    pub fn load(&self) -> Option<Arc<View>> {
        self.current.load_full()
    }
    /// Whether the view of this revision is still the active one; one atomic load.
    pub fn is_active(&self, revision: u64) -> bool {
        self.revision() == revision
    }
    /// That of the active view.
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }
    /// Replaces the active view and notifies the streams. Returns its revision, which is higher than any before.
    pub fn activate(&self, view: Arc<View>) -> u64 {
        let stops = self.stops.lock().unwrap_or_else(PoisonError::into_inner);
        lock(&self.withdrawn).follow_view(&view, clock::now().unix_ms);
        self.replace(view, stops.clone())
    }
    /// Notes that a leader has confirmed the active view. Revocations of people that are only
    /// remembered from before the start end with that.
    pub fn confirm_revocations(&self) {
        let stops = lock(&self.stops);
        let Some(view) = self.load() else {
            return;
        };
        let has_lifted = lock(&self.withdrawn).confirm(&view, clock::now().unix_ms);
        if has_lifted {
            self.replace(view, stops.clone());
        }
    }
    /// Whether a view since this time has lacked this proof of an operator, or the grant with this id, after an earlier one had it.
    pub fn was_withdrawn(&self, proof: &str, since_ms: u64) -> bool {
        lock(&self.withdrawn).has_since(proof, since_ms)
    }
    /// Whether this node's files have had a grant with this id ever since this time.
    pub fn has_kept_grant(&self, id: &str, since_ms: u64) -> bool {
        let proofs = lock(&self.withdrawn);
        let first_ms = proofs.in_files_ms.get(id);
        first_ms.is_some_and(|first_ms| *first_ms <= since_ms) && !proofs.has_since(id, since_ms)
    }
    /// Whether this node knows of an earlier grant with this id.
    pub fn had_grant(&self, id: &str) -> bool {
        lock(&self.withdrawn).withdrawn_ms.contains_key(id)
    }
    /// Whether an account reaches this entry of `admin.people` only because an earlier one with a lower role was removed.
    pub fn would_raise_role(&self, entry: &AdminPerson, claims: &proto::identity::Claims) -> bool {
        lock(&self.withdrawn).would_raise(entry, claims)
    }

    /// Whether any people were revoked since this time.
    pub fn has_revoked_people(&self, since_ms: u64) -> bool {
        self.was_withdrawn(REVOCATION, since_ms)
    }
    /// When each proof and grant was last withdrawn, milliseconds since 1970, and those that the next start is compared with.
    pub fn withdrawals(&self) -> (HashMap<String, u64>, HashSet<String>) {
        let proofs = lock(&self.withdrawn);
        (proofs.withdrawn_ms.clone(), proofs.present.clone())
    }

    /// Takes the [withdrawals](Self::withdrawals) from before a restart, ahead of the first view.
    pub fn add_withdrawals(&self, earlier: HashMap<String, u64>, present: HashSet<String>) {
        let mut proofs = lock(&self.withdrawn);
        proofs.withdrawn_ms.extend(earlier);
        proofs.present.extend(present);
    }

    /// Puts these stops and ends into the active view and all later ones.
    pub fn set_stops(&self, new: Option<Stops>, ends: Ends) {
        let mut stops = self.stops.lock().unwrap_or_else(PoisonError::into_inner);
        *stops = (new.map(Arc::new), Arc::new(ends));
        if let Some(view) = self.load() {
            self.replace(view, stops.clone());
        }
    }
    /// The stops that are set are those of this version of the control plane.
    pub fn confirm_stops(&self, version: u64) {
        self.stops_version.send_replace(version);
    }
    /// Follows [`Self::confirm_stops`].
    pub fn stops_version(&self) -> watch::Receiver<u64> {
        self.stops_version.subscribe()
    }
    fn replace(&self, mut view: Arc<View>, (stops, ends): (Option<Arc<Stops>>, Arc<Ends>)) -> u64 {
        let revision = view.revision.max(self.revision() + 1);
        let own = Arc::make_mut(&mut view);
        (own.revision, own.stops, own.ends) = (revision, stops, ends);
        own.restricted = RestrictedBindings::default();
        own.rules = RulesInUse::of(own, self.current.load().as_deref());
        if let Some(earlier) = &*self.current.load() {
            view.inherit_addresses(earlier);
        }
        self.current.store(Some(view));
        self.revision.store(revision, Ordering::Release);
        self.changed.raise(revision);
        revision
    }
    /// Wakes when a view takes effect; the value is its revision.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}
