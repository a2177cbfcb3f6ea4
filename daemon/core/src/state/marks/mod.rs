//! The marks of callers, as one node uses them (docs/src/marks.md).
//!
//! The table is in a [`MarkStore`], and `proto::marks` has its rules. [`CallerMarks`] adds what the node remembers to save writes:
//! which marks it has just set, and in `reports`, when it last reported that a caller makes calls.

mod reports;
mod store;

pub use reports::{Reporting, Working};
pub use store::MarkStore;

use crate::base::clock;
use dashmap::DashMap;
use proto::{
    id::GrantId,
    marks::{Change, FRESH_MS, MarkingCall, report_interval_ms},
    time::Now,
};
use reports::Report;

const NS_PER_MS: u64 = 1_000_000;

#[derive(Debug)]
pub struct CallerMarks {
    pub store: MarkStore,
    /// Until when a mark needs no further write, nanoseconds of the boot clock; by caller, name and duration.
    fresh: DashMap<(GrantId, Box<str>, u64), u64>,
    reports: DashMap<GrantId, Report>,
}

impl CallerMarks {
    pub fn new(store: MarkStore) -> Self {
        Self {
            store,
            fresh: DashMap::new(),
            reports: DashMap::new(),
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

    pub fn sweep(&self, now: Now) {
        self.fresh.retain(|_, until_ns| now.boot_ns < *until_ns);
        self.reports.retain(|_, report| report.is_needed(now));
    }
}
