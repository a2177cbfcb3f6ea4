//! Asks the ledger for the node's allowances, and releases those that have ended.

use super::{lock, state::LimiterState};
use proto_ledger::{
    limit::{
        Identity,
        lease::{Allowance, Subject},
    },
    time::Now,
};
use std::{collections::HashSet, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// How long a call waits for the allowance of its window before it asks for a lease.
const ALLOWANCE_WAIT: Duration = Duration::from_millis(250);
/// Pause before a release is tried again.
const RELEASE_PAUSE: Duration = Duration::from_millis(100);
/// Longest sleep before a request, since a new leader can change the estimate of the ledger's time.
const SLEEP_MAX: Duration = Duration::from_secs(1);

impl LimiterState {
    /// The allowance on which a call may draw. The caller holds the lock of the counter's holder.
    pub(super) fn allowance(&self, subject: &Subject, now: Now) -> Option<Allowance> {
        let ledger_ms = self.handle.ledger_ms(now);
        let mut allowances = lock(&self.allowances);
        let allowance = allowances.serve(subject, ledger_ms, now);
        if allowances.take_due_sooner() {
            self.allowances_changed.notify_one();
        }
        allowance
    }

    /// Waits for the allowance of the present window, if the ledger is about to grant it. Returns
    /// whether it has waited.
    pub(super) async fn await_allowance(&self, subject: &Subject, now: Now) -> bool {
        let ledger_ms = self.handle.ledger_ms(now);
        let is_expected = || lock(&self.allowances).is_expected(subject.identity, ledger_ms);
        if self.allowance(subject, now).is_some() || !is_expected() {
            return false;
        }
        let answered = async {
            loop {
                let notified = self.allowances_answered.notified();
                if !is_expected() {
                    return;
                }
                notified.await;
            }
        };
        let _ = timeout(ALLOWANCE_WAIT.min(self.patience() / 4), answered).await;
        true
    }

    /// Runs until it is dropped.
    pub(super) async fn keep_allowances(self: &Arc<Self>) {
        loop {
            let pause = self.tend_allowances().await;
            tokio::select! {
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                () = self.allowances_changed.notified() => {}
            }
        }
    }

    /// Does what is due. Returns the time until more is; `None`: nothing was served lately.
    pub(super) async fn tend_allowances(self: &Arc<Self>) -> Option<Duration> {
        let now = (self.clock)();
        let request = lock(&self.allowances).next_request(self.handle.ledger_ms(now), now);
        if let Some(request) = request {
            let windows = request.windows.clone();
            let response = self.handle.allow(request.session, windows).await;
            let now = (self.clock)();
            let mut allowances = lock(&self.allowances);
            match response {
                Ok((units, at)) => allowances.handle_response(&request, &units, at, now),
                Err(_) => allowances.request_failed(now),
            }
            self.allowances_answered.notify_waiters();
        }
        let is_released = self.release().await;
        let now = (self.clock)();
        let ledger_ms = self.handle.ledger_ms(now);
        let due_ms = lock(&self.allowances).due_ms(ledger_ms, now);
        let pause = due_ms.map(|due_ms| Duration::from_millis(due_ms.saturating_sub(ledger_ms)));
        let pauses = [pause, (!is_released).then_some(RELEASE_PAUSE)];
        Some(pauses.into_iter().flatten().min()?.min(SLEEP_MAX))
    }

    /// Releases allowances that have ended. Returns whether none is left.
    async fn release(self: &Arc<Self>) -> bool {
        let Some((session, windows)) = lock(&self.allowances).ending() else {
            return true;
        };
        // No counter draws on them any more, and one that has done so stays active until the ledger
        // has recorded it. So none is missed here.
        let limits: HashSet<Identity> = windows.iter().map(|window| window.identity).collect();
        let heard_ms = self.heard_ms();
        let now = (self.clock)();
        let mut is_safe = true;
        for counter in self.active(|counter| limits.contains(&counter.limit.identity)) {
            let Some(rate) = counter.as_rate() else {
                continue;
            };
            let mut inner = rate.lock();
            if inner.holder.seal(&rate.bucket, heard_ms, now) {
                self.pump(&counter, rate, &mut inner, now);
            }
            is_safe &= inner.holder.permits_release(&rate.bucket);
        }
        self.send_outbox();
        if is_safe && self.handle.release(session, windows.clone()).await.is_ok() {
            lock(&self.allowances).released(session, &windows);
        }
        lock(&self.allowances).ending().is_none()
    }
}
