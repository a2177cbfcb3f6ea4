//! The distance between a node and the ledger, and the pauses that depend on it.

use super::MS;

/// An unused lease of a counter that is read is kept for this many round trips, because the next
/// call would have to wait for another one …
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

    /// Takes the time of a request with a commit into account. A longer one counts at once, so that
    /// the status shows it. A shorter one counts for a quarter, because the syncs of a slow disk
    /// vary widely.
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
    fn a_slow_commit_counts_at_once_and_quick_reads_do_not_hide_it() {
        let slow = RoundTrip::default().measured(MS).committed(301 * MS);
        assert_eq!(slow.disk_ns(), 300 * MS);
        assert_eq!(slow.measured(MS), slow);
        assert_eq!(slow.committed(MS).disk_ns(), 225 * MS);
        assert_eq!(slow.without_commits().disk_ns(), 0);
    }

    #[test]
    fn one_slow_response_says_little_about_the_way() {
        let near = RoundTrip::default().measured(MS);
        let disturbed = near.measured(81 * MS);
        assert_eq!(disturbed.ns(), 11 * MS);
        assert_eq!(disturbed.measured(MS).ns(), MS);
    }
}
