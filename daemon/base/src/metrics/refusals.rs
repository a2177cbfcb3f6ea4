//! Which bounds have refused callers on this node: for the log and for `tollgate status`.

use crate::{bounds::Bound, lock};
use proto::admin::ReachedBound;
use std::{collections::BTreeMap, sync::Mutex};

const LOG: &str = "daemon::metrics::refusals";

/// A bound is logged again after this time at the earliest, because anybody can run into some of them.
const LOG_PAUSE_MS: u64 = 60_000;

/// It has at most one entry for each bound.
#[derive(Debug, Default)]
pub struct BoundRefusals(Mutex<BTreeMap<Bound, Entry>>);

#[derive(Debug)]
struct Entry {
    reached: ReachedBound,
    logged_ms: u64,
}

impl BoundRefusals {
    /// Counts a refusal, with the grant and the server as far as they are known. Returns whether it was logged.
    pub fn note(
        &self,
        bound: Bound,
        grant: Option<&str>,
        server: Option<&str>,
        unix_ms: u64,
    ) -> bool {
        let mut entries = lock(&self.0);
        let before = entries.get(&bound);
        let logged_ms = before
            .map(|entry| entry.logged_ms)
            .filter(|logged_ms| logged_ms.abs_diff(unix_ms) < LOG_PAUSE_MS);
        let refused = before.map_or(0, |entry| entry.reached.refused) + 1;
        let key = bound.key().replace('*', server.unwrap_or("*"));
        let reached = ReachedBound {
            key: key.clone(),
            meaning: bound.meaning().to_owned(),
            refused,
            last_unix_ms: unix_ms,
            grant: grant.map(str::to_owned),
            server: server.map(str::to_owned),
        };
        let entry = Entry {
            reached,
            logged_ms: logged_ms.unwrap_or(unix_ms),
        };
        entries.insert(bound, entry);
        drop(entries);
        if logged_ms.is_none() {
            let meaning = bound.meaning();
            tracing::warn!(
                target: LOG,
                grant,
                server,
                refused,
                "a caller was refused by the bound on {meaning} ({key})"
            );
        }
        logged_ms.is_none()
    }

    /// Every bound that has refused somebody since the start.
    pub fn reached(&self) -> Vec<ReachedBound> {
        lock(&self.0)
            .values()
            .map(|entry| entry.reached.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refusal_is_counted_and_each_bound_is_logged_once_in_a_minute() {
        let refusals = BoundRefusals::default();
        let note = |bound, unix_ms| refusals.note(bound, Some("g"), Some("s"), unix_ms);
        let logged = [0, 1, 59_999, 60_000, 60_001].map(|ms| note(Bound::ServerProcesses, ms));
        assert_eq!(logged, [true, false, false, true, false]);
        assert!(note(Bound::Calls, 60_002));
        let reached = refusals.reached();
        let counts: Vec<_> = reached.iter().map(|one| (&*one.key, one.refused)).collect();
        assert_eq!(
            counts,
            [("bounds.calls", 1), ("servers.s.processes_max", 5)]
        );
    }
}
