//! Leases and allowances. While a cluster applies rules older than [`ALLOWANCE_RULES`], a
//! [`LeaseBatch`] goes as the single requests that those rules know.

use super::{Handle, LEASE_TIMEOUT, error_of, expect_done};
use crate::{
    error::Error,
    wire::{ALLOWANCE_RULES, FLEET_RULES, LogPosition, Request, Response, SPENT_RULES},
};
use proto::limit::{
    lease::Message,
    ledger::{
        Balance, LeaseBatch, LeaseBatchReply, LeaseOutcome, LeaseReturn, LimitWindow, NodeSession,
        SpentReport,
    },
};

impl Handle {
    /// Sends balances and orders under a session. Dropping the future loses nothing: totals are
    /// absolute, and the next response includes what was granted.
    pub async fn lease_batch(
        &self,
        session: NodeSession,
        batch: LeaseBatch,
    ) -> Result<(LeaseBatchReply, LogPosition), Error> {
        let balances = batch.balances.len();
        let requests = lease_requests(session, batch, self.known_rules());
        self.exchange_leases(requests, balances).await
    }

    /// Sends the batch of an outbox's message as [`Handle::lease_batch`] does, with its refunds.
    pub async fn lease_message(
        &self,
        message: &Message,
    ) -> Result<(LeaseBatchReply, LogPosition), Error> {
        let requests = message_requests(message, self.known_rules());
        self.exchange_leases(requests, message.balances.len()).await
    }

    async fn exchange_leases(
        &self,
        requests: Vec<Request>,
        balances: usize,
    ) -> Result<(LeaseBatchReply, LogPosition), Error> {
        let until_ns = self.deadline_ns(LEASE_TIMEOUT);
        let mut pending = Vec::new();
        for request in requests {
            pending.push(self.begin_request(request, until_ns).await?);
        }
        let mut responses = Vec::new();
        for response in pending {
            responses.push(response.await?);
        }
        lease_reply(responses, balances)
    }

    /// Asks for allowances, and returns the units of each. The cluster must apply
    /// [`ALLOWANCE_RULES`].
    pub async fn allow(
        &self,
        session: NodeSession,
        windows: Vec<LimitWindow>,
    ) -> Result<(Vec<u64>, LogPosition), Error> {
        let request = Request::Allow { session, windows };
        let until_ns = self.deadline_ns(LEASE_TIMEOUT);
        match self.send_request(request, until_ns).await? {
            Response::Allowed { units, at } => Ok((units, at)),
            other => Err(error_of(other)),
        }
    }

    /// Gives up allowances. The ledger must have recorded every counter that has drawn on them.
    pub async fn release(
        &self,
        session: NodeSession,
        windows: Vec<LimitWindow>,
    ) -> Result<(), Error> {
        let request = Request::Release { session, windows };
        let until_ns = self.deadline_ns(LEASE_TIMEOUT);
        expect_done(self.send_request(request, until_ns).await?)
    }
}

/// The requests that carry a message under these rules. [`lease_reply`] joins their responses.
pub fn message_requests(message: &Message, rules: u32) -> Vec<Request> {
    let session = message.session;
    let batch = message.batch();
    if rules < FLEET_RULES || message.refunds.is_empty() {
        return lease_requests(session, batch, rules);
    }
    let refunds = message.refunds.clone();
    vec![Request::Refund {
        session,
        refunds,
        batch,
    }]
}

/// The requests that carry a batch under these rules; at least one.
pub fn lease_requests(session: NodeSession, batch: LeaseBatch, rules: u32) -> Vec<Request> {
    if rules >= ALLOWANCE_RULES {
        return vec![Request::LeaseBatch { session, batch }];
    }
    let as_return = |balance: &Balance| LeaseReturn {
        key: balance.key,
        window: balance.window,
        returned_total: balance.returned_total,
    };
    let as_report = |balance: &Balance| SpentReport {
        key: balance.key,
        window: balance.window,
        spent_total: balance.spent_total,
    };
    let returning = batch.balances.iter().filter(|one| one.returned_total > 0);
    let returns: Vec<LeaseReturn> = returning.map(as_return).collect();
    let mut requests = Vec::new();
    if rules >= SPENT_RULES && !batch.balances.is_empty() {
        let reports = batch.balances.iter().map(as_report).collect();
        requests.push(Request::ReportSpent { session, reports });
    }
    if !returns.is_empty() || (requests.is_empty() && batch.orders.is_empty()) {
        requests.push(Request::Return {
            session,
            returns,
            close_session: false,
        });
    }
    requests.extend(batch.orders.iter().map(|order| Request::Lease {
        session,
        request: order.request,
    }));
    requests
}

/// Joins the responses to [`lease_requests`], in their order, for a batch with this many balances.
pub fn lease_reply(
    responses: Vec<Response>,
    balances: usize,
) -> Result<(LeaseBatchReply, LogPosition), Error> {
    let mut leases = Vec::new();
    // With the latest time, no lease is taken to last longer than it does.
    let mut latest = LogPosition { now_ms: 0, term: 0 };
    for response in responses {
        let at = match response {
            Response::LeaseBatch { reply, at } => return Ok((reply, at)),
            Response::Done { at } => at,
            Response::Lease { verdict, at } => {
                let breakdown = None;
                leases.push(LeaseOutcome { verdict, breakdown });
                at
            }
            other => return Err(error_of(other)),
        };
        latest.now_ms = latest.now_ms.max(at.now_ms);
        latest.term = latest.term.max(at.term);
    }
    let recorded = vec![true; balances];
    Ok((LeaseBatchReply { recorded, leases }, latest))
}
