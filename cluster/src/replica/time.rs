//! When a leader writes an entry only to advance replicated time (`docs/src/guarantee.md`, "While nothing happens").
//!
//! Every batch carries the present time, so no command depends on these entries. Reads do: they see the state at the
//! time of the last batch, which is right until something in it ends.
//!
//! A leader also writes when the last entry is ten minutes old, because a starting voter judges its
//! clock by the last time in its log. Without these entries it could not tell eight idle days from
//! a clock that has jumped, and would wait for an operator. Nor would it notice a clock that was
//! set back to any moment of those days, which revives expired grants.

use super::{Replica, proposals::PendingProposal};
use crate::clock::MARK_INTERVAL_MS;
#[cfg(feature = "faults")]
use proto_ledger::faults::Fault;
use proto_ledger::time::Now;

/// Least time between the last batch and such an entry, however much ends.
const INTERVAL_MS_MIN: u64 = 1_000;

impl Replica {
    /// Proposes an empty entry if one is due, while nodes request the time and nothing else is proposed.
    pub(super) fn advance_time(&mut self, now: Now) {
        if !self.time_requested || !self.proposals.is_idle() {
            return;
        }
        self.time_requested = false;
        let applied_ms = self.machine.now_ms();
        let Ok(stamp) = self.clock.stamp(applied_ms, now) else {
            return;
        };
        if stamp >= applied_ms.saturating_add(INTERVAL_MS_MIN) && stamp >= self.time_due_ms() {
            self.proposals
                .enqueue(PendingProposal::new(None, Vec::new()));
        }
    }

    /// The replicated time at which the log needs its next batch.
    fn time_due_ms(&mut self) -> u64 {
        let index = self.machine.index();
        if let Some((_, due_ms)) = self.time_due.filter(|(known, _)| *known == index) {
            return due_ms;
        }
        let mark_ms = self.machine.now_ms().saturating_add(MARK_INTERVAL_MS);
        let end_ms = self.machine.next_end_ms();
        #[cfg(feature = "faults")]
        let end_ms = end_ms.filter(|_| !self.settings.faults.has(Fault::EndsSleptThrough));
        let due_ms = end_ms.map_or(mark_ms, |end_ms| end_ms.min(mark_ms));
        self.time_due = Some((index, due_ms));
        due_ms
    }
}
