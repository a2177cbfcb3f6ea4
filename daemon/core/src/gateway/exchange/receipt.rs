//! Keeps an exchange until its client has read the reply, which may be long after the server is
//! done.

use super::{CallResources, Exchange};
use crate::gateway::request::life::Ending;
use daemon_base::{budget::UNCOUNTED_BYTES, permit::Permit};
use proto_ledger::limit::Outcome;
use std::{cell::Cell, rc::Rc};

/// An exchange and the delivery of its reply share this. The call is over when both have let go.
#[derive(Default)]
pub struct Receipt {
    failure: Cell<Option<Ending>>,
    /// The permit of the grant bounds how much of the audit queue its unread replies take.
    waiting: Cell<Option<(Exchange, Permit)>>,
}

impl Receipt {
    /// Notes why the client will not get the whole reply. The first cause counts.
    pub fn fail(&self, cause: Ending) {
        self.failure.update(|first| first.or(Some(cause)));
    }

    pub(super) fn failure(&self) -> Option<Ending> {
        self.failure.get()
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        if let Some((mut exchange, _permit)) = self.waiting.take() {
            exchange.end_delivery(self);
        }
    }
}

impl Exchange {
    pub fn receipt(&mut self) -> Rc<Receipt> {
        self.progress.receipt.get_or_insert_default().clone()
    }

    /// Frees all that the call holds at its server. The record of a long reply is written once the
    /// client has read it, and that of a short one at once.
    #[inline]
    pub fn await_delivery(mut self) {
        match self.progress.receipt.take() {
            None => self.end(Ending::Delivered),
            Some(receipt) => self.wait_in(&receipt),
        }
    }

    fn wait_in(mut self, receipt: &Receipt) {
        if self.recorder.record().bytes_out > UNCOUNTED_BYTES as u64 {
            self.recorder.settle(Outcome::Acted);
            *self.resources = CallResources::default();
            let calls = &self.decision.caller.calls.grant;
            if let Some(permit) = calls.try_take(self.decision.bounds.calls_grant) {
                return receipt.waiting.set(Some((self, permit)));
            }
        }
        self.end_delivery(receipt);
    }

    /// A record that names a failure already keeps that one.
    fn end_delivery(&mut self, receipt: &Receipt) {
        let has_failed = self.recorder.record().decision == "error";
        let failure = receipt.failure().filter(|_| !has_failed);
        self.end(failure.unwrap_or(Ending::Delivered));
    }
}
