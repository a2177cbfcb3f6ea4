//! The marks of callers, as one node uses them (docs/src/marks.md).
//!
//! The table is in a [`MarkStore`], and `proto::marks` has its rules. [`CallerMarks`] adds what the node remembers to save writes:
//! which marks it has just set, and when it last reported that a caller makes calls.

mod store;

pub use store::MarkStore;

use crate::base::{clock, tasks::spawn};
use dashmap::DashMap;
use proto::{
    id::GrantId,
    marks::{Change, FRESH_MS, MarkingCall, report_interval_ms},
    time::Now,
};
use std::sync::Arc;

const NS_PER_MS: u64 = 1_000_000;
/// How soon a report that has failed is repeated, and how often at most.
const RETRY_MS: u64 = 2_000;
const RETRIES_MAX: usize = 30;

#[derive(Debug)]
pub struct CallerMarks {
    pub store: MarkStore,
    /// Until when a mark needs no further write, nanoseconds of the boot clock; by caller, name and duration.
    fresh: DashMap<(GrantId, Box<str>, u64), u64>,
    reports: DashMap<GrantId, Report>,
}

#[derive(Debug, Default)]
struct Report {
    /// When the caller's next call is reported, nanoseconds of the boot clock.
    due_ns: u64,
    /// The first call that no report has covered, in the ledger's time.
    unreported_ms: Option<u64>,
}

impl CallerMarks {
    pub fn new(store: MarkStore) -> Self {
        Self {
            store,
            fresh: DashMap::new(),
            reports: DashMap::new(),
        }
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
        let is_fresh = |name: &&str| {
            self.fresh
                .get(&key(name))
                .is_some_and(|until_ns| now_ns < *until_ns)
        };
        if names.iter().all(is_fresh) {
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

    /// Notes a call, which lets the caller's marks go on. `interval_ms` says how often that is reported; `None`: the caller can
    /// have no marks.
    pub fn note_call(
        self: &Arc<Self>,
        caller: &GrantId,
        now: Now,
        interval_ms: impl FnOnce() -> Option<u64>,
    ) {
        if self
            .reports
            .get(caller)
            .is_some_and(|report| now.boot_ns < report.due_ns)
        {
            return;
        }
        let interval_ms = interval_ms();
        let mut report = self.reports.entry(caller.clone()).or_default();
        report.due_ns = now.boot_ns + interval_ms.unwrap_or(RETRY_MS) * NS_PER_MS;
        if interval_ms.is_none() {
            return;
        }
        let now_ms = match &self.store {
            MarkStore::Cluster(handle) => handle.ledger_ms(now),
            MarkStore::File(_) => now.unix_ms,
        };
        let since_ms = *report.unreported_ms.get_or_insert(now_ms);
        drop(report);
        spawn(self.clone().report(caller.clone(), since_ms));
    }

    async fn report(self: Arc<Self>, caller: GrantId, since_ms: u64) {
        let due_ns = self.reports.get(&caller).map(|report| report.due_ns);
        for _ in 0..RETRIES_MAX {
            let reported = self
                .store
                .change(Change::Report {
                    caller: caller.to_string(),
                    since_ms,
                })
                .await;
            // A later report has taken over.
            let Some(mut report) = self
                .reports
                .get_mut(&caller)
                .filter(|report| reported.is_ok() || Some(report.due_ns) == due_ns)
            else {
                return;
            };
            if reported.is_ok() {
                report.unreported_ms = None;
                return;
            }
            drop(report);
            tokio::time::sleep(std::time::Duration::from_millis(RETRY_MS)).await;
        }
    }

    pub fn sweep(&self, now: Now) {
        const UNREPORTED_KEPT_NS: u64 = 24 * 3_600_000 * NS_PER_MS;
        self.fresh.retain(|_, until_ns| now.boot_ns < *until_ns);
        self.reports.retain(|_, report| {
            now.boot_ns < report.due_ns + report.unreported_ms.map_or(0, |_| UNREPORTED_KEPT_NS)
        });
    }
}
