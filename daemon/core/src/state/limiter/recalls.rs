//! Gives quota back: when the leader recalls it, when a limit changes, and when the node stops.

use super::{counter::Counter, lock, state::LimiterState};
use cluster::wire::Push;
use daemon_base::clock;
use proto::policy::Code;
use proto_ledger::{
    limit::{CounterKey, Identity, ledger::NodeSession},
    time::Now,
};
use std::{
    collections::HashSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::{sleep, timeout};

const LOG: &str = "daemon::limiter::work";

/// How often a node that stops looks whether the ledger has everything back.
const CLOSE_PAUSE: Duration = Duration::from_millis(5);
/// Each look reads every counter, so the pause grows by this for each one that is open.
const COUNTER_PAUSE: Duration = Duration::from_micros(10);

impl LimiterState {
    pub(super) fn pushed(self: &Arc<Self>, pushes: impl IntoIterator<Item = Push>) {
        let now = (self.clock)();
        // Giving up reads every counter, so that is done once for all limits of a changed policy.
        let mut lowered = HashSet::new();
        for push in pushes {
            self.metrics.pushed(&push);
            match push {
                Push::RecallOf {
                    session,
                    identity,
                    key,
                    window,
                    granted_total,
                } => self.recall(key, identity, (session, window, granted_total), now),
                Push::Lowered { identity, .. } => {
                    lowered.insert(identity);
                }
                Push::Renewed { key, generation } => {
                    self.update_active(key, now, |holder, _| holder.update_generation(generation));
                }
                Push::Reset {
                    key,
                    window,
                    generation,
                } => {
                    lock(&self.rests).remove(&key);
                    if let Ok(counter) = self.recalled_counter(key, None, now) {
                        self.update(&counter, now, |holder, _| holder.reset(window, generation));
                    }
                }
                Push::Control { .. } | Push::Unused => {}
            }
        }
        self.give_up_families(lowered, now);
        self.send_outbox();
    }

    fn recall(
        self: &Arc<Self>,
        key: CounterKey,
        identity: Identity,
        last_grant: (NodeSession, u64, u128),
        now: Now,
    ) {
        match self.recalled_counter(key, Some(identity), now) {
            Ok(counter) => self.update(&counter, now, |holder, bucket| {
                // What was spent in a window that the ledger has passed may be forgotten.
                if holder.subject().window.bounds_ms(last_grant.1).1 > self.heard_ms() {
                    holder.recall(bucket, Some(last_grant), now);
                }
            }),
            // Without room to remember that this counter's part has gone back, the whole allowance must go.
            Err(short) if short.code == Code::Overloaded => {
                self.end_allowances(|other| other == identity);
            }
            Err(_) => {}
        }
    }

    fn end_allowances(&self, is_meant: impl Fn(Identity) -> bool) {
        lock(&self.allowances).give_up(is_meant);
        self.allowances_changed.notify_one();
    }

    /// Gives up these limits together with their variants. A counter has the identity under which
    /// it began, but may have leased under any other of its family since.
    pub(super) fn give_up_families(
        self: &Arc<Self>,
        limits: impl IntoIterator<Item = Identity>,
        now: Now,
    ) {
        let families: HashSet<u64> = limits.into_iter().map(Identity::family).collect();
        if !families.is_empty() {
            self.give_up(|identity| families.contains(&identity.family()), now);
        }
    }

    /// Returns all that the node holds of these limits, and forgets their refusals.
    pub(super) fn give_up(self: &Arc<Self>, is_meant: impl Fn(Identity) -> bool, now: Now) {
        self.end_allowances(&is_meant);
        let give_up = |counter: &Counter| {
            self.update(counter, now, |holder, bucket| {
                holder.recall(bucket, None, now);
                holder.definition_changed();
            });
        };
        // A counter that is active now cannot become idle before it has returned its quota.
        let before = self.active(|counter| is_meant(counter.limit.identity));
        for key in self.idle.holding(&is_meant) {
            if let Ok(counter) = self.recalled_counter(key, None, now) {
                give_up(&counter);
            }
        }
        // A call may have activated an idle one in the meantime.
        for counter in self.active(|counter| is_meant(counter.limit.identity)) {
            give_up(&counter);
        }
        drop(before);
        self.send_outbox();
    }

    /// Returns all quota and ends the session, which releases its allowances. It gives up when the
    /// ledger has confirmed nothing for this long.
    pub(super) async fn close(self: &Arc<Self>, patience: Duration, now: Now) {
        self.closed.store(true, Ordering::Release);
        let Some(session) = self.session() else {
            return;
        };
        self.give_up(|_| true, now);
        let (mut fewest, mut since) = (usize::MAX, clock::tokio_instant());
        while let open @ 1.. = self.unsettled() {
            if open < fewest {
                (fewest, since) = (open, clock::tokio_instant());
            } else if clock::since(since) >= patience {
                tracing::warn!(target: LOG, counters = open, "the ledger does not answer: the leased quota of these counters is lost until their windows end");
                return;
            }
            sleep(CLOSE_PAUSE + COUNTER_PAUSE * u32::try_from(open).unwrap_or(u32::MAX)).await;
            self.process_due((self.clock)());
        }
        let closed = timeout(patience, self.handle.close_session(session, &[])).await;
        if let Err(error) = closed.unwrap_or(Err(cluster::handle::Error::Unreachable)) {
            tracing::warn!(target: LOG, %error, "the session could not be closed: its allowances are lost until their windows end");
        }
    }

    /// Of how many counters the ledger has yet to confirm something. Quota that has arrived late is returned.
    fn unsettled(&self) -> usize {
        let now = (self.clock)();
        let is_open = |counter: &Counter| {
            (counter.as_rate()).is_some_and(|rate| !rate.lock().holder.is_settled(&rate.bucket))
        };
        let open = self.active(is_open);
        for counter in &open {
            self.update(counter, now, |holder, bucket| {
                if bucket.remaining() > 0 {
                    holder.recall(bucket, None, now);
                }
            });
        }
        open.len()
    }
}
