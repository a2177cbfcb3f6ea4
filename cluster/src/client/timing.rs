//! Measures the way to the leader and, apart from it, the time that commits take.

use super::pending::PendingRequest;
use crate::wire::Request;
use proto_ledger::{command::NodeId, limit::lease::RoundTrip, time::Now};

/// Commits are slow if they take this much longer than the way to the leader …
const SLOW_NS: u64 = 250_000_000;
/// … and that is told for this long after it was measured. An idle node measures nothing.
const TOLD_NS: u64 = 30_000_000_000;

#[derive(Debug, Default)]
pub(super) struct ResponseTimes {
    pub(super) round_trip: RoundTrip,
    /// When a commit was last measured, boot clock nanoseconds.
    measured_ns: u64,
}

impl ResponseTimes {
    /// A voter has responded to a request.
    pub(super) fn responded(&mut self, request: &PendingRequest, from: NodeId, now: Now) {
        match request.request {
            // A removal takes as long as it takes.
            Request::Operate(_) => {}
            Request::Hello { .. }
            | Request::Define { .. }
            | Request::Lease { .. }
            | Request::Return { .. }
            | Request::LeaseBatch { .. }
            | Request::Allow { .. }
            | Request::Release { .. }
            | Request::Refund { .. }
            | Request::ReportSpent { .. }
            | Request::Locate(_)
            | Request::Approval(_)
            | Request::Mark(_)
            | Request::Store(_) => {
                if let Some(ns) = request.age_ns(from, now) {
                    self.round_trip = self.round_trip.committed(ns);
                    self.measured_ns = now.boot_ns;
                }
            }
            _ => {
                if let Some((_, sent_ns)) = request.sent.filter(|_| !request.is_repeated) {
                    let ns = now.boot_ns.saturating_sub(sent_ns);
                    self.round_trip = self.round_trip.measured(ns);
                }
            }
        }
    }

    /// The leader is alive, and has not committed a lease that it was sent this long ago.
    pub(super) fn still_committing(&mut self, age_ns: u64, now: Now) {
        if age_ns > self.round_trip.commit_ns() {
            self.round_trip = self.round_trip.committed(age_ns);
            self.measured_ns = now.boot_ns;
        }
    }

    /// What the commits of a leader took says nothing about the next one.
    pub(super) fn leader_lost(&mut self) {
        self.round_trip = self.round_trip.without_commits();
    }

    /// How much longer than the way to the leader the latest commits took, if that is long.
    pub(super) fn slow_commit_ns(&self, now: Now) -> Option<u64> {
        let is_recent = now.boot_ns.saturating_sub(self.measured_ns) <= TOLD_NS;
        Some(self.round_trip.disk_ns()).filter(|ns| is_recent && *ns >= SLOW_NS)
    }
}
