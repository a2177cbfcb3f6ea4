//! The limiter's metrics. Calls that are served from a bucket do not touch them.

use cluster::wire::Push;
use daemon_base::metrics::Ledger;
use proto_ledger::limit::ledger::{LeaseOutcome, Refusal};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

/// Empty until the metrics are known.
#[derive(Default)]
pub(super) struct LimiterMetrics(OnceLock<Arc<Ledger>>);

impl LimiterMetrics {
    pub(super) fn count_in(&self, ledger: Arc<Ledger>) {
        let _ = self.0.set(ledger);
    }

    /// A lease request has its response.
    pub(super) fn leased(&self, reply: Option<&LeaseOutcome>) {
        let Some(ledger) = self.0.get() else {
            return;
        };
        ledger.leased(match reply.map(|reply| &reply.verdict) {
            None => "unreachable",
            Some(Ok(_)) => "granted",
            Some(Err(Refusal::Exhausted(_))) => "refused",
            Some(Err(Refusal::KeysFull { .. })) => "keys",
            Some(Err(Refusal::Quarantined)) => "quarantined",
            Some(Err(Refusal::Undefined)) => "undefined",
            Some(Err(_)) => "other",
        });
    }

    pub(super) fn waited(&self, took: Duration) {
        if let Some(ledger) = self.0.get() {
            ledger.waited(took);
        }
    }

    pub(super) fn unreachable(&self, reason: &'static str) {
        if let Some(ledger) = self.0.get() {
            ledger.unreachable(reason);
        }
    }

    pub(super) fn pushed(&self, push: &Push) {
        if let Some(ledger) = self.0.get() {
            match push {
                Push::RecallOf { .. } | Push::Lowered { .. } => ledger.pushed("recall"),
                Push::Renewed { .. } | Push::Reset { .. } => ledger.pushed("renewed"),
                Push::Control { .. } | Push::Unused => {}
            }
        }
    }
}
