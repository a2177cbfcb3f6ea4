//! Gives quota back: when the leader recalls it, when a limit changes, and when the node stops.

use super::{counter::Counter, lock, state::LimiterState};
use cluster::wire::Push;
use proto::{
    limit::{CounterKey, Identity, ledger::NodeSession},
    policy::Code,
    time::Now,
};
use std::{
    collections::HashSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::sleep;

const LOG: &str = "daemon::limiter::work";

/// How often a node that stops looks whether the ledger has everything back.
const CLOSE_PAUSE: Duration = Duration::from_millis(5);

impl LimiterState {
    pub(super) fn pushed(self: &Arc<Self>, pushes: impl IntoIterator<Item = Push>) {
        let now = (self.clock)();
        // Giving up reads every counter, so that is done once for all limits of a changed policy.
        let mut lowered = HashSet::new();
        for push in pushes {
            self.metrics.pushed(&push);
            match push {
                Push::Recall {
                    session,
                    key,
                    window,
                    granted_total,
                } => self.recall(key, None, (session, window, granted_total), now),
                Push::RecallOf {
                    session,
                    identity,
                    key,
                    window,
                    granted_total,
                } => self.recall(key, Some(identity), (session, window, granted_total), now),
                Push::Lowered { identity, .. } => {
                    lowered.insert(identity);
                }
                Push::Renewed { key, generation } => {
                    self.update_active(key, now, |holder, _| holder.update_generation(generation));
                }
                Push::Control { .. } => {}
            }
        }
        if !lowered.is_empty() {
            self.give_up(|identity| lowered.contains(&identity), now);
        }
        self.send_outbox();
    }

    fn recall(
        self: &Arc<Self>,
        key: CounterKey,
        identity: Option<Identity>,
        last_grant: (NodeSession, u64, u128),
        now: Now,
    ) {
        match self.recalled_counter(key, identity, now) {
            Ok(counter) => self.update(&counter, now, |holder, bucket| {
                // What was spent in a window that the ledger has passed may be forgotten.
                if holder.subject().window.bounds_ms(last_grant.1).1 > self.heard_ms() {
                    holder.recall(bucket, Some(last_grant), now);
                }
            }),
            // Without room to remember that this counter's part has gone back, the whole allowance must go.
            Err(short) if short.code == Code::Overloaded => {
                self.end_allowances(|other| Some(other) == identity);
            }
            Err(_) => {}
        }
    }

    fn end_allowances(&self, is_meant: impl Fn(Identity) -> bool) {
        lock(&self.allowances).give_up(is_meant);
        self.allowances_changed.notify_one();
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

    /// Returns all quota and ends the session, which releases its allowances.
    pub(super) async fn close(self: &Arc<Self>, now: Now) {
        self.closed.store(true, Ordering::Release);
        let Some(session) = self.session() else {
            return;
        };
        self.give_up(|_| true, now);
        while !self.is_settled() {
            sleep(CLOSE_PAUSE).await;
            self.process_due((self.clock)());
        }
        if let Err(error) = self.handle.close_session(session, &[]).await {
            tracing::warn!(target: LOG, %error, "the session could not be closed: leased quota is lost until its windows end");
        }
    }

    /// Whether the ledger has confirmed everything. Quota that has arrived late is returned.
    fn is_settled(&self) -> bool {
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
        open.is_empty()
    }
}
