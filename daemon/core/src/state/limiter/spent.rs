//! Reports to the ledger what this node has spent. If the node dies, operators then see what it held, and not what was
//! used. Nothing else depends on it.

use super::{lock, state::LimiterState};
use cluster::wire::{REPORTS_MAX, SPENT_RULES};
use proto::limit::{CounterKey, lease::SpentReport, ledger::NodeSession};
use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
    time::Duration,
};
use tokio::time::sleep;

const LOG: &str = "daemon::limiter::spent";

/// Pause between two rounds, each of which reports every counter that changed.
const ROUND: Duration = Duration::from_secs(2);
/// Pause after each message: a node with many counters sends at most ten a second, and a round takes longer.
const PACE: Duration = Duration::from_millis(100);
/// Pause before the leader is asked again whether every voter understands reports.
const UPGRADE_PAUSE: Duration = Duration::from_secs(10);
/// Most reports that wait for the next round. Without a report, more is shown as lost than was held.
const WAITING_MAX: usize = 65_536;

/// The newest report of each counter that was not sent.
pub(super) type Unreported = HashMap<CounterKey, (NodeSession, SpentReport)>;

impl LimiterState {
    /// Runs until it is dropped.
    pub(super) async fn report_spent(self: &Arc<Self>) {
        while !matches!(self.handle.applies_rules(SPENT_RULES).await, Ok(true)) {
            sleep(UPGRADE_PAUSE).await;
        }
        loop {
            sleep(ROUND).await;
            let Some(session) = self.session() else {
                continue;
            };
            let reports = self.changed(session);
            for piece in reports.chunks(REPORTS_MAX) {
                if let Err(error) = self.handle.report_spent(session, piece.to_vec()).await {
                    tracing::debug!(target: LOG, %error, "spent quota could not be reported: the next round repeats it");
                    piece
                        .iter()
                        .for_each(|report| self.report_later(session, *report));
                }
                sleep(PACE).await;
            }
        }
    }

    /// What the session has spent since the last round.
    fn changed(&self, session: NodeSession) -> Vec<SpentReport> {
        let of_session =
            |(of, report): (NodeSession, SpentReport)| (of == session).then_some(report);
        let waiting = std::mem::take(&mut *lock(&self.unreported));
        let mut reports: Vec<SpentReport> = waiting.into_values().filter_map(of_session).collect();
        for counter in &self.counters {
            if let Some(rate) = counter.as_rate() {
                let report = rate.lock().holder.take_report(&rate.bucket);
                reports.extend(report.and_then(of_session));
            }
        }
        reports
    }

    /// Keeps a report for the next round, unless there is a newer one.
    pub(super) fn report_later(&self, session: NodeSession, report: SpentReport) {
        let mut unreported = lock(&self.unreported);
        let is_full = unreported.len() >= WAITING_MAX;
        let age = |(session, report): &(NodeSession, SpentReport)| {
            (*session, report.window, report.spent_total)
        };
        match unreported.entry(report.key) {
            Entry::Occupied(mut known) if age(known.get()) < age(&(session, report)) => {
                known.insert((session, report));
            }
            Entry::Vacant(place) if !is_full => {
                place.insert((session, report));
            }
            _ => {}
        }
    }
}
