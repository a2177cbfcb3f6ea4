//! The lists that the gateway requests. All who need the same one wait for the same reply.

use super::{Catalog, List, Slot, downcast};
use crate::servers::catalog::requested::{AsListId, ListId, ListVersion, ReuseTerms};
use daemon_base::{clock, tasks::spawn_local, view::Server};
use proto_ledger::id::ServerName;
use std::{hash::Hash, sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};

/// What a [`ListId`] takes with its texts, roughly. A client's extensions are the longest of them.
const LIST_ID_BYTES: usize = 640;

pub(super) type Outcome = Result<Arc<dyn List>, ListFailure>;

#[derive(Clone, Debug)]
pub(crate) struct FinishedRequest {
    pub at: Instant,
    pub took: Duration,
    pub failure: Option<ListFailure>,
}

#[derive(Clone, Debug)]
pub(crate) struct ListFailure {
    pub why: Arc<str>,
    /// An operator may remove the cause at any moment, so the failure says nothing about the next
    /// request.
    pub awaits_operator: bool,
}

/// A request for a list, which goes on when nobody waits for it.
pub(crate) struct PendingList {
    pub began: Instant,
    outcome: watch::Receiver<Option<Outcome>>,
}

impl Catalog {
    /// The last good list with this key.
    pub fn last<T: List>(&self, key: &impl AsListId) -> Option<Arc<T>> {
        self.read(key, |slot| downcast(slot.list.clone()?))
    }

    pub(crate) fn last_request(&self, key: &impl AsListId) -> Option<FinishedRequest> {
        self.read(key, |slot| slot.last.clone())
    }

    pub(crate) fn requested_at(&self, key: &impl AsListId) -> Option<Instant> {
        self.read(key, |slot| Some(slot.used))
    }

    pub(crate) fn pending(&self, key: &impl AsListId) -> Option<PendingList> {
        self.read(key, Slot::pending)
    }

    /// The list that may be shown again, with its age.
    pub fn reusable<T: List>(
        &self,
        key: &ListId,
        version: ListVersion,
    ) -> Option<(Arc<T>, Duration)> {
        self.read(key, |slot| {
            slot.reuse.filter(|terms| terms.version == version)?;
            downcast(slot.list.clone()?).zip(slot.reusable_age())
        })
    }

    pub(crate) fn has_reusable(&self, server: &ServerName) -> bool {
        let is_reusable = |slot: &Slot| slot.reusable_age().is_some();
        (self.servers.get(server)).is_some_and(|lists| lists.requested.values().any(is_reusable))
    }

    fn read<T>(&self, key: &impl AsListId, read: impl FnOnce(&Slot) -> Option<T>) -> Option<T> {
        let key = &*key.as_list_id();
        read(self.servers.get(&key.server)?.requested.get(key)?)
    }

    /// Runs `fetch` in a task of its own, unless a request for this list is under way. A failure
    /// leaves the last good list.
    pub(crate) fn request<T: List + Hash + PartialEq>(
        self: &Arc<Self>,
        key: &ListId,
        fetch: impl Future<Output = Result<T, ListFailure>> + 'static,
    ) -> PendingList {
        self.trim_if_full();
        let mut lists = self.servers.entry(key.server.clone()).or_default();
        let slot = self.slot(&mut lists.requested, key.clone(), LIST_ID_BYTES);
        if let Some(pending) = slot.pending() {
            return pending;
        }
        let (sender, outcome) = watch::channel(None);
        let began = clock::tokio_instant();
        slot.used = began;
        slot.request = Some(outcome.clone());
        let catalog = self.clone();
        let key = key.clone();
        spawn_local(async move {
            let fetched = fetch.await;
            let outcome: Outcome =
                fetched.map(|list| catalog.share(&key.server, Arc::new(list)).0 as _);
            // The slot may have been forgotten meanwhile, and another may have its key.
            if let Some(mut lists) = catalog.servers.get_mut(&key.server)
                && let Some(slot) = lists.requested.get_mut(&key)
                && slot.used == began
            {
                slot.finish(&outcome);
            }
            sender.send_replace(Some(outcome));
        });
        PendingList { began, outcome }
    }

    /// Makes a list that was requested for another reader the last one with this key.
    pub fn adopt(&self, key: &impl AsListId, list: Arc<dyn List>) {
        self.put(&key.as_list_id(), list, None);
    }

    pub fn keep_for_reuse(&self, key: &ListId, list: Arc<dyn List>, terms: ReuseTerms) {
        self.put(key, list, Some(terms));
    }

    fn put(&self, key: &ListId, list: Arc<dyn List>, reuse: Option<ReuseTerms>) {
        self.trim_if_full();
        let mut lists = self.servers.entry(key.server.clone()).or_default();
        let slot = self.slot(&mut lists.requested, key.clone(), LIST_ID_BYTES);
        slot.list = Some(list);
        slot.reuse = reuse;
        if slot.request.is_none() {
            slot.used = clock::tokio_instant();
        }
    }

    /// Forgets the list with this key if its server was configured differently when this was last
    /// called.
    pub(crate) fn forget_if_changed(&self, key: &ListId, server: &Arc<Server>) {
        let mut lists = self.servers.entry(key.server.clone()).or_default();
        if lists.configuration.replace(server.clone()).as_ref() != Some(server) {
            lists.requested.remove(key);
        }
    }
}

impl Slot {
    fn pending(&self) -> Option<PendingList> {
        // A task that was dropped with its runtime has closed the channel.
        let outcome = self
            .request
            .clone()
            .filter(|open| open.has_changed().is_ok())?;
        let began = self.used;
        Some(PendingList { began, outcome })
    }

    fn reusable_age(&self) -> Option<Duration> {
        let terms = self.reuse?;
        Some(clock::since(terms.requested)).filter(|age| *age < terms.life)
    }

    fn finish(&mut self, outcome: &Outcome) {
        self.reuse = None;
        self.list = outcome.clone().ok().or(self.list.take());
        self.request = None;
        self.last = Some(FinishedRequest {
            at: clock::tokio_instant(),
            took: clock::since(self.used),
            failure: outcome.clone().err(),
        });
    }
}

impl PendingList {
    /// Waits for the list, or for the reason why there is none.
    pub async fn reply<T: List>(&mut self) -> Result<Arc<T>, Arc<str>> {
        let outcome = self.outcome.wait_for(Option::is_some).await;
        let outcome = outcome.ok().and_then(|outcome| outcome.clone());
        let list = outcome.transpose().map_err(|failure| failure.why)?;
        list.and_then(downcast)
            .ok_or_else(|| "the gateway is stopping".into())
    }
}
