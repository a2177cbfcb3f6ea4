//! Leases and allowances.

use super::{Handle, LEASE_TIMEOUT, error_of, expect_done};
use crate::{
    error::Error,
    wire::{LogPosition, Request, Response},
};
use proto_ledger::limit::{
    lease::Message,
    ledger::{LeaseBatch, LeaseBatchReply, LimitWindow, NodeSession},
};

impl Handle {
    /// Sends balances and orders under a session. Dropping the future loses nothing: totals are
    /// absolute, and the next response includes what was granted.
    pub async fn lease_batch(
        &self,
        session: NodeSession,
        batch: LeaseBatch,
    ) -> Result<(LeaseBatchReply, LogPosition), Error> {
        self.exchange_leases(Request::LeaseBatch { session, batch })
            .await
    }

    /// Sends the batch of an outbox's message as [`Handle::lease_batch`] does, with its refunds.
    pub async fn lease_message(
        &self,
        message: &Message,
    ) -> Result<(LeaseBatchReply, LogPosition), Error> {
        self.exchange_leases(message_request(message)).await
    }

    async fn exchange_leases(
        &self,
        request: Request,
    ) -> Result<(LeaseBatchReply, LogPosition), Error> {
        let until_ns = self.deadline_ns(LEASE_TIMEOUT);
        match self.send_request(request, until_ns).await? {
            Response::LeaseBatch { reply, at } => Ok((reply, at)),
            other => Err(error_of(other)),
        }
    }

    /// Asks for allowances, and returns the units of each.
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

/// The request that carries an outbox's message.
pub fn message_request(message: &Message) -> Request {
    let session = message.session;
    let batch = message.batch();
    if message.refunds.is_empty() {
        return Request::LeaseBatch { session, batch };
    }
    let refunds = message.refunds.clone();
    Request::Refund {
        session,
        refunds,
        batch,
    }
}
