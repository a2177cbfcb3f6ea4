//! Quota of which it is not known whether it was spent: what nodes have taken with them, and whole
//! windows after a recovery.

use super::{Handle, REQUEST_TIMEOUT, error_of, expect_done};
use crate::{
    error::Error,
    wire::{Loss, Operate, Request, Response, UsedUp},
};
use proto_ledger::limit::{CounterKey, Identity};

impl Handle {
    /// The windows that count as used up, because what was charged in them is not known.
    pub async fn used_up(&self) -> Result<Option<UsedUp>, Error> {
        match self.ask(Request::UsedUp, REQUEST_TIMEOUT).await? {
            Response::UsedUp(used_up) => Ok(used_up),
            other => Err(error_of(other)),
        }
    }

    /// What ended nodes have taken with them, and what silent ones hold.
    pub async fn losses(&self) -> Result<Vec<Loss>, Error> {
        match self.ask(Request::Losses, REQUEST_TIMEOUT).await? {
            Response::Losses(losses) => Ok(losses),
            other => Err(error_of(other)),
        }
    }

    /// Has all nodes return what they hold of a counter, and does not wait for them.
    pub async fn recall(&self, key: CounterKey) -> Result<(), Error> {
        expect_done(self.ask(Request::Recall(key), REQUEST_TIMEOUT).await?)
    }

    /// Opens the windows that count as used up: of these limits, or of all.
    pub async fn open_windows(&self, limits: Option<Vec<Identity>>) -> Result<(), Error> {
        self.operate(Operate::OpenWindows { limits })
            .await
            .map(drop)
    }
}
