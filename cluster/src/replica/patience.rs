//! Tells nodes whose requests wait for a commit that their leader is alive. Without that they could not tell slow disks
//! from a lost leader, and would turn to other voters. Nodes of earlier releases would also deny the
//! calls that wait for quota.

use super::Replica;
use crate::wire::Push;
use proto_ledger::time::Now;

/// Well below the shortest time for which a call waits.
const INTERVAL_NS: u64 = 50_000_000;

impl Replica {
    /// Repeats the last announcement of the control plane's version, which every release understands and none acts on.
    pub(super) fn show_life(&mut self, now: Now) {
        if self.leadership.is_none() || self.proposals.waiting == 0 {
            self.life_due_ns = None;
            return;
        }
        let next_ns = now.boot_ns.saturating_add(INTERVAL_NS);
        if now.boot_ns < *self.life_due_ns.get_or_insert(next_ns) {
            return;
        }
        self.life_due_ns = Some(next_ns);
        #[cfg(feature = "faults")]
        if self
            .settings
            .faults
            .has(proto_ledger::faults::Fault::SilentWhileCommitting)
        {
            return;
        }
        let version = self.pushed_version;
        let nodes = self.proposals.committing_for().into_iter();
        let pushes = nodes.map(|node| (node, Push::Control { version }));
        self.effects.pushes.extend(pushes);
    }
}
