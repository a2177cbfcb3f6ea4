//! The marks of callers, as one node uses them (docs/src/marks.md).
//!
//! The table is in a [`MarkStore`], and `proto_ledger::marks` has its rules. [`CallerMarks`] adds what the node remembers to save writes:
//! which marks it has just set, and in `reports`, when it last reported that a caller makes calls.

mod durations;
mod reports;
mod sharers;
mod store;

pub use reports::{Reporting, Working};
pub use sharers::MarkOwners;
pub use store::MarkStore;

use daemon_base::clock;
use dashmap::DashMap;
use futures_util::future::try_join_all;
use proto_ledger::{
    id::GrantId,
    marks::{Change, FRESH_MS, MarkingCall, Page, Query, report_interval_ms},
    time::Now,
};
use reports::Report;
use std::sync::Arc;

const NS_PER_MS: u64 = 1_000_000;

#[derive(Debug)]
pub struct CallerMarks {
    pub store: MarkStore,
    /// Until when a mark needs no further write, nanoseconds of the boot clock; by caller, name and duration.
    fresh: DashMap<(GrantId, Box<str>, u64), u64>,
    reports: DashMap<GrantId, Report>,
    /// The grants with which a grant shares its marks, under the view with this revision.
    sharers: DashMap<GrantId, (u64, Arc<[GrantId]>)>,
}

impl CallerMarks {
    pub fn new(store: MarkStore) -> Self {
        Self {
            store,
            fresh: DashMap::new(),
            reports: DashMap::new(),
            sharers: DashMap::new(),
        }
    }

    /// Whether the node has just set all of these marks.
    pub fn are_fresh(&self, caller: &GrantId, names: &[&str], last_ms: u64) -> bool {
        let now_ns = clock::boot_ns();
        names.iter().all(|name| {
            let until_ns = self.fresh.get(&(caller.clone(), Box::from(*name), last_ms));
            until_ns.is_some_and(|until_ns| now_ns < *until_ns)
        })
    }

    /// Returns once the caller has these marks on every node. An error is the end of a sentence.
    pub async fn set(
        &self,
        caller: &GrantId,
        names: &[&str],
        last_ms: u64,
        call: impl FnOnce() -> MarkingCall,
    ) -> Result<(), String> {
        let now_ns = clock::boot_ns();
        let key = |name: &str| (caller.clone(), Box::from(name), last_ms);
        if self.are_fresh(caller, names, last_ms) {
            return Ok(());
        }
        let names_owned = names.iter().map(|name| (*name).to_owned()).collect();
        self.store
            .change(Change::Set {
                caller: caller.to_string(),
                names: names_owned,
                call: call().bounded(),
                last_ms,
            })
            .await?;
        // The time counts from before the write, because a clear may have begun while its reply was under way.
        let until_ns = now_ns + FRESH_MS.min(report_interval_ms(last_ms)) * NS_PER_MS;
        for name in names {
            self.fresh.insert(key(name), until_ns);
        }
        Ok(())
    }

    /// Like [`Self::set`], for all of these owners at once.
    pub async fn set_all(
        &self,
        owners: &MarkOwners<'_>,
        names: &[&str],
        last_ms: u64,
        call: &MarkingCall,
    ) -> Result<(), String> {
        let mut writes = Vec::new();
        for owner in owners.iter() {
            writes.push(self.set(owner, names, last_ms, || call.clone()));
        }
        try_join_all(writes).await.map(drop)
    }

    /// The marks that any of these owners has, each once.
    pub async fn read(&self, owners: &MarkOwners<'_>) -> Result<Page, String> {
        let reads = Vec::from_iter(
            owners
                .iter()
                .map(|owner| self.store.read(Query::Of(owner.to_string()))),
        );
        let mut pages = try_join_all(reads).await?.into_iter();
        let mut all = pages.next().unwrap_or_default();
        for mut caller in pages.flat_map(|page| page.callers) {
            caller
                .marks
                .retain(|mark| all.marks().all(|known| known.name != mark.name));
            all.callers.push(caller);
        }
        Ok(all)
    }

    pub fn sweep(&self, now: Now) {
        self.fresh.retain(|_, until_ns| now.boot_ns < *until_ns);
        self.reports.retain(|_, report| report.is_needed(now));
        self.sharers
            .retain(|grant, _| self.reports.contains_key(grant));
    }
}
