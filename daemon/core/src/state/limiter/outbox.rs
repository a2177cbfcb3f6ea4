//! What holders have to tell the ledger and to ask of it. Whatever has gathered goes in one message,
//! which is one command of the log.

use super::{counter::Counter, lock, state::LimiterState};
use crate::base::tasks::spawn;
use cluster::wire::LogPosition;
use proto::limit::{
    CounterKey, Kind,
    lease::{Balance, LeaseResponse, PendingRequest},
    ledger::{LEASE_BATCH_MAX, LeaseBatch, LeaseBatchReply, NodeSession},
};
use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, atomic::Ordering},
};

const LOG: &str = "daemon::limiter::spent";

/// Most messages in flight. While there are as many, the outbox fills and messages become larger.
const MESSAGES_MAX: usize = 16;

/// It has at most one request for each active counter, and one balance for each of its windows.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    requests: VecDeque<PendingRequest>,
    balances: HashMap<(CounterKey, u64), PendingBalance, foldhash::fast::RandomState>,
    /// A message is wanted even if it is empty, because its response has the ledger's time.
    asks_time: bool,
}

#[derive(Clone, Copy, Debug)]
struct PendingBalance {
    session: NodeSession,
    balance: Balance,
    /// Until when its window counts, replicated milliseconds since 1970.
    end_ms: u64,
}

impl Outbox {
    /// Requests for which a call waits go first.
    pub(super) fn order(&mut self, request: PendingRequest) {
        if request.request.waiting {
            self.requests.push_front(request);
        } else {
            self.requests.push_back(request);
        }
    }

    pub(super) fn report(&mut self, session: NodeSession, balance: Balance, counter: &Counter) {
        if let Kind::Rate(window) = counter.limit.kind {
            let pending = PendingBalance {
                session,
                balance,
                end_ms: window.bounds_ms(balance.window).1 + window.span_ms().unwrap_or(0),
            };
            self.balances.insert((balance.key, balance.window), pending);
        }
    }

    pub(super) fn ask_time(&mut self) {
        self.asks_time = true;
    }

    fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.balances.is_empty() && !self.asks_time
    }
}

/// A message in flight. Dropping it without a response, as when its runtime ends, counts as a failure.
struct Message {
    shared: Arc<LimiterState>,
    session: NodeSession,
    requests: Vec<PendingRequest>,
    balances: Vec<PendingBalance>,
}

impl LimiterState {
    /// Sends what the outbox has, in tasks of their own, so that they go on if a caller goes away.
    pub(super) fn send_outbox(self: &Arc<Self>) {
        while let Some(message) = self.next_message(MESSAGES_MAX) {
            let shared = self.clone();
            spawn(async move {
                message.send().await;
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
        let messages = lock(&self.outbox).balances.len().div_ceil(LEASE_BATCH_MAX);
        for message in std::iter::from_fn(|| self.next_message(usize::MAX)).take(messages) {
            message.send().await;
        }
        self.send_outbox();
    }

    /// Takes one message out of the outbox, unless this many are in flight.
    fn next_message(self: &Arc<Self>, in_flight_max: usize) -> Option<Message> {
        let mut outbox = lock(&self.outbox);
        if outbox.is_empty() || self.tasks.load(Ordering::Acquire) >= in_flight_max {
            return None;
        }
        let session = self.session()?;
        // Holders have forgotten what they sent under an earlier session.
        let count = outbox.requests.len().min(LEASE_BATCH_MAX);
        let requests = outbox.requests.drain(..count);
        let requests = requests.filter(|one| one.session == session).collect();
        let balances = outbox
            .balances
            .extract_if(|_, _| true)
            .take(LEASE_BATCH_MAX);
        let balances = balances.map(|(_, one)| one);
        let balances = balances.filter(|one| one.session == session).collect();
        outbox.asks_time = false;
        if outbox.is_empty() {
            *outbox = Outbox::default();
        }
        self.tasks.fetch_add(1, Ordering::AcqRel);
        Some(Message {
            shared: self.clone(),
            session,
            requests,
            balances,
        })
    }
}

impl Message {
    async fn send(mut self) {
        let batch = LeaseBatch {
            balances: self.balances.iter().map(|one| one.balance).collect(),
            orders: self.requests.iter().map(PendingRequest::order).collect(),
        };
        match self.shared.handle.lease_batch(self.session, batch).await {
            Ok((reply, at)) if reply.leases.len() == self.requests.len() => {
                self.receive(&reply, at)
            }
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(target: LOG, %error, "the ledger has not answered: the holders will repeat their messages");
            }
        }
    }

    fn receive(&mut self, reply: &LeaseBatchReply, at: LogPosition) {
        let shared = &self.shared;
        let session = self.session;
        let now = (shared.clock)();
        lock(&shared.allowances).hear(session, at.now_ms);
        for (request, outcome) in self.requests.drain(..).zip(reply.leases.iter().copied()) {
            shared.metrics.leased(Some(&outcome));
            let response = LeaseResponse {
                session,
                at,
                outcome,
            };
            shared.update_active(request.request.key, now, |holder, bucket| {
                holder.handle_response(bucket, &request, &response, now);
            });
        }
        for (sent, is_recorded) in self.balances.iter().zip(&reply.recorded) {
            // Once its window is over, a balance is needless even if its limit is unknown.
            if (*is_recorded || sent.end_ms <= at.now_ms)
                && let Some(counter) = shared.active_counter(sent.balance.key)
            {
                shared.update(&counter, now, |holder, _| {
                    holder.balance_recorded(session, &sent.balance);
                });
                // Most counters have nothing more to do, and need no visit at the next tick.
                shared.deactivate(&counter, now);
            }
        }
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        let shared = &self.shared;
        for request in self.requests.drain(..) {
            shared.metrics.leased(None);
            let now = (shared.clock)();
            shared.update_active(request.request.key, now, |holder, _| {
                holder.request_failed(&request, now);
            });
        }
        shared.tasks.fetch_sub(1, Ordering::AcqRel);
    }
}
