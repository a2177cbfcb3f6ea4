//! Quota of which it is not known whether it was spent: what nodes have taken with them, and whole
//! windows after a recovery.

use super::{Handle, REQUEST_TIMEOUT, error_of, expect_done};
use crate::{
    error::Error,
    wire::{ALLOWANCE_RULES, Loss, Operate, Request, Response, SPENT_RULES, UsedUp},
};
use proto::{
    command::MemberRefusal,
    limit::{CounterKey, Identity},
};
use std::sync::atomic::Ordering;

impl Handle {
    /// The newest rules that the cluster is known to apply, without a request; 0 at first.
    pub fn known_rules(&self) -> u32 {
        self.shared.rules_version.load(Ordering::Acquire)
    }

    /// Whether the cluster applies at least this version of the rules. While it does not, a leader may run an earlier
    /// build, which cannot read the requests that are new in this version.
    pub async fn applies_rules(&self, version: u32) -> Result<bool, Error> {
        if self.known_rules() >= version {
            return Ok(true);
        }
        Ok(self.status().await?.rules_version >= version)
    }

    /// The windows that count as used up, because what was charged in them is not known.
    pub async fn used_up(&self) -> Result<Option<UsedUp>, Error> {
        if !self.applies_rules(SPENT_RULES).await? {
            return Ok(None);
        }
        let until_ns = self.deadline_ns(REQUEST_TIMEOUT);
        match self.send_request(Request::UsedUp, until_ns).await? {
            Response::UsedUp(used_up) => Ok(used_up),
            other => Err(error_of(other)),
        }
    }

    /// What ended nodes have taken with them, and what silent ones hold.
    pub async fn losses(&self) -> Result<Vec<Loss>, Error> {
        if !self.applies_rules(ALLOWANCE_RULES).await? {
            return Ok(Vec::new());
        }
        let until_ns = self.deadline_ns(REQUEST_TIMEOUT);
        match self.send_request(Request::Losses, until_ns).await? {
            Response::Losses(losses) => Ok(losses),
            other => Err(error_of(other)),
        }
    }

    /// Has all nodes return what they hold of a counter, and does not wait for them. The cluster
    /// must apply [`ALLOWANCE_RULES`].
    pub async fn recall(&self, key: CounterKey) -> Result<(), Error> {
        let until_ns = self.deadline_ns(REQUEST_TIMEOUT);
        expect_done(self.send_request(Request::Recall(key), until_ns).await?)
    }

    /// Opens the windows that count as used up: of these limits, or of all.
    pub async fn open_windows(&self, limits: Option<Vec<Identity>>) -> Result<(), Error> {
        if !self.applies_rules(SPENT_RULES).await? {
            return Err(Error::Member(MemberRefusal::Rules));
        }
        self.operate(Operate::OpenWindows { limits })
            .await
            .map(drop)
    }
}
