//! Callers whose calls keep failing, in the order of their calls on all nodes.

use crate::AdminState;
use daemon_api::error::{AdminError, bad};
use daemon_base::audit::totals::streak_id;
use proto::admin::figures::{CallerCalls, GetStreaks, Streak, Streaks};
use std::cmp::Reverse;

/// So many failures in a row, on all nodes together, make a caller one that keeps failing.
const FAILURES_MIN: u64 = 10;
/// Most callers in each list of the figures.
pub(crate) const CALLERS_MAX: usize = 100;

/// Takes the sums of the nodes' own streaks. A success on one node ends the streaks on all others,
/// so every node is asked about those sums that are large enough.
pub(crate) async fn unbroken(state: &AdminState, mut sums: Vec<CallerCalls>) -> Vec<CallerCalls> {
    sums.retain(|sum| sum.calls >= FAILURES_MIN);
    if sums.is_empty() {
        return sums;
    }
    let ids: Vec<_> = sums.iter().map(|sum| streak_id(sum.names())).collect();
    let callers: Vec<_> = ids.iter().map(u64::to_string).collect();
    let callers = callers.join(",");
    let others = state
        .figures
        .streaks
        .ask(state, GetStreaks { callers })
        .await;
    let mut streaks = own(state, &ids);
    for (_, theirs) in &others.replies {
        for (streak, theirs) in streaks.iter_mut().zip(&theirs.streaks) {
            streak.merge(theirs);
        }
    }
    for (sum, streak) in sums.iter_mut().zip(streaks) {
        sum.calls = streak.calls();
        sum.since_ms = streak.since_ms();
    }
    sums.retain(|sum| sum.calls >= FAILURES_MIN);
    sums.sort_by_key(|sum| Reverse(sum.calls));
    sums
}

pub(crate) fn of_node(state: &AdminState, request: &GetStreaks) -> Result<Streaks, AdminError> {
    let ids: Option<Vec<u64>> = request
        .callers
        .split(',')
        .map(|id| id.parse().ok())
        .collect();
    let ids = ids.filter(|ids| ids.len() <= CALLERS_MAX);
    let ids = ids.ok_or_else(|| bad(format!("`callers` has 1 to {CALLERS_MAX} numbers")))?;
    let streaks = own(state, &ids);
    Ok(Streaks { streaks })
}

fn own(state: &AdminState, ids: &[u64]) -> Vec<Streak> {
    let known = state.audit.totals().map(|totals| totals.streaks(ids));
    known.unwrap_or_else(|| vec![Streak::default(); ids.len()])
}
