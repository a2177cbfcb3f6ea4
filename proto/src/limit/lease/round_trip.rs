//! The distance between a node and the ledger, and how patient a node is because of it.

use super::MS;

/// A call waits for this many round trips: enough to send a lost packet again, twice if need be …
const WAIT_ROUND_TRIPS: u64 = 10;
/// … for this many commits: the one that is under way, its own, and two for quota that another node returns …
const WAIT_COMMITS: u64 = 4;
/// … and for this long in addition, because of busy processors …
const WAIT_EXTRA_NS: u64 = 200 * MS;
/// … but for this long at most.
pub const WAIT_MAX_NS: u64 = 2_000 * MS;
/// An unused lease is kept for this many round trips, because the next call would have to wait for another one …
const IDLE_ROUND_TRIPS: u64 = 50;
/// … but for this long at least and at most.
const IDLE_NS: (u64, u64) = (1_000 * MS, 5_000 * MS);
/// The ledger recalls unused quota from other nodes: a refused call waits this long for it, and for two more round
/// trips. Then it asks once more: that request follows the returns in the log, however slow the disks are.
const LINGER_NS: u64 = 50 * MS;

/// The time between a request to the ledger and its response, as far as it is known. The default is 0: not measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundTrip {
    /// Of requests that need no commit.
    ns: u64,
    /// Of those that need one.
    commit_ns: u64,
    /// The node is the cluster's only member.
    is_alone: bool,
}

impl RoundTrip {
    /// Takes another measurement into account. A shorter one counts at once, because only the way itself cannot get
    /// shorter by chance. A longer one may contain a queue or a lost packet, so it counts for an eighth.
    pub fn measured(self, ns: u64) -> Self {
        let more = ns.saturating_sub(self.ns);
        let ns = match self.ns {
            0 => ns,
            known => known.min(ns).saturating_add(more / 8),
        };
        Self { ns, ..self }
    }

    /// Takes the time of a request with a commit into account. A longer one counts at once, because a call must not be
    /// denied for it. A shorter one counts for a quarter, because the syncs of a slow disk vary widely.
    pub fn committed(self, ns: u64) -> Self {
        let commit_ns = ns.saturating_add(self.commit_ns.saturating_sub(ns) / 4 * 3);
        Self { commit_ns, ..self }
    }

    /// Forgets what commits took.
    pub fn without_commits(self) -> Self {
        Self {
            commit_ns: 0,
            ..self
        }
    }

    /// A node that is alone has no leader that it could lose. If its ledger is silent, the machine is busy, so calls wait for as
    /// long as they may.
    pub fn alone(self, is_alone: bool) -> Self {
        Self { is_alone, ..self }
    }

    pub fn commit_ns(self) -> u64 {
        self.commit_ns
    }

    /// What a commit adds to the way.
    pub fn disk_ns(self) -> u64 {
        self.commit_ns.saturating_sub(self.ns)
    }

    pub fn ns(self) -> u64 {
        self.ns
    }

    /// How long a call waits for quota. If a response takes longer, the ledger counts as unreachable for new calls.
    pub fn wait_ns(self) -> u64 {
        if self.is_alone {
            return WAIT_MAX_NS;
        }
        let way_ns = self.ns.saturating_mul(WAIT_ROUND_TRIPS);
        let disk_ns = self.disk_ns().saturating_mul(WAIT_COMMITS);
        let all_ns = way_ns.saturating_add(disk_ns).saturating_add(WAIT_EXTRA_NS);
        all_ns.min(WAIT_MAX_NS)
    }

    /// When an unused lease is returned.
    pub(super) fn idle_ns(self) -> u64 {
        let (least_ns, most_ns) = IDLE_NS;
        let way_ns = self.ns.saturating_mul(IDLE_ROUND_TRIPS);
        way_ns.clamp(least_ns, most_ns)
    }

    /// How long a refused call waits for quota that other nodes return.
    pub(super) fn linger_ns(self) -> u64 {
        LINGER_NS.saturating_add(self.ns.saturating_mul(2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_far_node_waits_longer_and_nobody_waits_for_ever() {
        let waits = |ms: u64| RoundTrip::default().measured(ms * MS).wait_ns() / MS;
        assert_eq!(RoundTrip::default().wait_ns() / MS, 200);
        assert_eq!([1, 20, 90, 200].map(waits), [210, 400, 1_100, 2_000]);
        assert_eq!(waits(u64::MAX / MS), 2_000);
    }

    #[test]
    fn a_slow_commit_counts_at_once_and_quick_reads_do_not_hide_it() {
        let slow = RoundTrip::default().measured(MS).committed(301 * MS);
        assert_eq!(slow.wait_ns() / MS, 1_410);
        assert_eq!(slow.measured(MS), slow);
        assert_eq!(slow.committed(MS).disk_ns(), 225 * MS);
        assert_eq!(slow.without_commits().wait_ns() / MS, 210);
    }

    #[test]
    fn one_slow_response_says_little_about_the_way() {
        let near = RoundTrip::default().measured(MS);
        let disturbed = near.measured(81 * MS);
        assert_eq!(disturbed.ns(), 11 * MS);
        assert_eq!(disturbed.measured(MS).ns(), MS);
        // Another leader is far away: the first response already makes calls wait for long enough.
        assert!(near.measured(200 * MS).wait_ns() > 200 * MS);
    }
}
