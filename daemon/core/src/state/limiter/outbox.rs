//! Sends the messages of the node's [`Outbox`](proto_ledger::limit::lease::Outbox), and hands the responses
//! to the holders.

use super::{lock, state::LimiterState};
use cluster::wire::LogPosition;
use daemon_base::tasks::spawn;
use proto_ledger::{
    limit::{
        Kind,
        lease::{Balance, LeaseResponse, Message, PendingRequest},
        ledger::LeaseBatchReply,
    },
    time::Now,
};
use std::sync::Arc;

const LOG: &str = "daemon::limiter::spent";

/// A message in flight. Dropping it without a response, as when its runtime ends, counts as a failure.
struct Exchange {
    shared: Arc<LimiterState>,
    message: Message,
    is_answered: bool,
}

impl LimiterState {
    /// Sends what the outbox has, in tasks of their own, so that they go on if a caller goes away.
    pub(super) fn send_outbox(self: &Arc<Self>) {
        let next_message = || {
            let session = self.session()?;
            let round_trip = self.handle.round_trip();
            lock(&self.outbox).next_message(session, round_trip, (self.clock)())
        };
        while let Some(message) = next_message() {
            let exchange = self.exchange(message);
            let shared = self.clone();
            spawn(async move {
                exchange.run().await;
                shared.send_outbox();
            });
        }
    }

    /// See [`super::Limiter::report_now`].
    pub(super) async fn report_now(self: &Arc<Self>) {
        let now = (self.clock)();
        for counter in self.active(|_| true) {
            self.update(&counter, now, |holder, _| holder.report_now(now));
        }
        // What is left if the caller stops waiting goes with the background work.
        let messages = lock(&self.outbox).balance_messages();
        let next_message = || lock(&self.outbox).next_message_now(self.session()?, (self.clock)());
        for message in std::iter::from_fn(next_message).take(messages) {
            self.exchange(message).run().await;
        }
        self.send_outbox();
    }

    fn exchange(self: &Arc<Self>, message: Message) -> Exchange {
        Exchange {
            shared: self.clone(),
            message,
            is_answered: false,
        }
    }
}

impl Exchange {
    async fn run(mut self) {
        match self.shared.handle.lease_message(&self.message).await {
            Ok((reply, at)) if reply.leases.len() == self.message.requests.len() => {
                self.is_answered = true;
                self.receive(&reply, at);
            }
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(target: LOG, %error, "the ledger has not answered: the holders will repeat their messages");
            }
        }
    }

    fn receive(&self, reply: &LeaseBatchReply, at: LogPosition) {
        let shared = &self.shared;
        let session = self.message.session;
        let now = (shared.clock)();
        lock(&shared.outbox).message_ended(&self.message, Some(at), now);
        lock(&shared.allowances).hear(session, at.now_ms);
        for (request, outcome) in self.message.requests.iter().zip(&reply.leases) {
            let response = LeaseResponse {
                session,
                at,
                outcome: *outcome,
            };
            self.receive_lease(request, &response, now);
        }
        for (balance, is_recorded) in self.message.balances.iter().zip(&reply.recorded) {
            self.receive_balance(balance, *is_recorded, at, now);
        }
    }

    fn receive_lease(&self, request: &PendingRequest, response: &LeaseResponse, now: Now) {
        let shared = &self.shared;
        shared.metrics.leased(Some(&response.outcome));
        let Some(counter) = shared.active_counter(request.request.key) else {
            return;
        };
        shared.update(&counter, now, |holder, bucket| {
            holder.handle_response(bucket, request, response, now);
            if counter.limit.has_key {
                holder.forgo_renewal();
            } else if lock(&shared.allowances).covers(holder) {
                holder.rely_on_allowance();
            }
        });
    }

    fn receive_balance(&self, balance: &Balance, is_recorded: bool, at: LogPosition, now: Now) {
        let shared = &self.shared;
        let Some(counter) = shared.active_counter(balance.key) else {
            return;
        };
        let (Some(rate), Kind::Rate(window)) = (counter.as_rate(), counter.limit.kind) else {
            return;
        };
        // Once its units no longer count, a balance is needless even if its limit is unknown.
        if !is_recorded && at.now_ms < window.until_ms(balance.window) {
            return;
        }
        (rate.lock().holder).balance_recorded(self.message.session, balance);
        // Most counters have nothing more to do, and need neither a poll nor a timer.
        if !shared.deactivate(&counter, now) {
            shared.update(&counter, now, |_, _| {});
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if self.is_answered {
            return;
        }
        let shared = &self.shared;
        let now = (shared.clock)();
        lock(&shared.outbox).message_ended(&self.message, None, now);
        for request in &self.message.requests {
            shared.metrics.leased(None);
            shared.update_active(request.request.key, now, |holder, _| {
                holder.request_failed(request, now);
            });
        }
    }
}
