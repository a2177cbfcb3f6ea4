//! Approvals, marks, the vault and the history of policies: tables that only voters have, and that any node asks the leader for.

use super::{Handle, LEASE_TIMEOUT, REQUEST_TIMEOUT, error_of};
use crate::{
    error::Error,
    wire::{Departure, Request, Response},
};
use proto_ledger::{
    approval::{self, Approval},
    control::Resource,
    marks, vault,
};
use std::time::Duration;

/// A call waits for these requests, but should outlast an election.
const CALL_TIMEOUT: Duration = LEASE_TIMEOUT.saturating_mul(3);

impl Handle {
    /// Changes an approval. Only voters may send an answer. [`Error::Unreachable`]: it may or may not be changed.
    pub async fn change_approval(
        &self,
        change: approval::Change,
    ) -> Result<Result<Approval, approval::Refusal>, Error> {
        match self.ask(Request::Approval(change), CALL_TIMEOUT).await? {
            Response::Approval(result) => Ok(*result),
            Response::DetailedApproval(detailed) => {
                let (mut approval, details) = *detailed;
                approval.details = details;
                Ok(Ok(approval))
            }
            other => Err(error_of(other)),
        }
    }

    /// Reads approvals; linearizable.
    pub async fn approvals(&self, query: approval::Query) -> Result<approval::Page, Error> {
        match self
            .ask(Request::DetailedApprovals(query), LEASE_TIMEOUT)
            .await?
        {
            Response::DetailedApprovals(page, details) => Ok(page.with_details(details)),
            other => Err(error_of(other)),
        }
    }

    /// Changes marks. [`Error::Unreachable`]: they may or may not be changed.
    pub async fn change_marks(
        &self,
        change: marks::Change,
    ) -> Result<Result<(), marks::Refusal>, Error> {
        match self.ask(Request::Mark(change), CALL_TIMEOUT).await? {
            Response::Marked(result) => Ok(result),
            other => Err(error_of(other)),
        }
    }

    /// Reads marks; linearizable.
    pub async fn marks(&self, query: marks::Query) -> Result<marks::Page, Error> {
        match self.ask(Request::Marks(query), LEASE_TIMEOUT).await? {
            Response::Marks(page) => Ok(page),
            other => Err(error_of(other)),
        }
    }

    /// Writes or deletes a record of the vault. After [`Error::Unreachable`] the same change can be sent again.
    pub async fn change_vault(
        &self,
        change: vault::Change,
    ) -> Result<Result<Option<vault::Record>, vault::Refusal>, Error> {
        match self.ask(Request::Store(change), REQUEST_TIMEOUT).await? {
            Response::Stored(result) => Ok(result),
            other => Err(error_of(other)),
        }
    }

    /// Reads records of the vault; linearizable.
    pub async fn vault(&self, query: vault::Query) -> Result<vault::Page, Error> {
        match self.ask(Request::Vault(query), CALL_TIMEOUT).await? {
            Response::Vault(page) => Ok(page),
            other => Err(error_of(other)),
        }
    }

    /// The versions of a policy that were replaced or deleted, newest first. The present one is in [`Handle::control`].
    pub async fn history(&self, name: &str) -> Result<Vec<Resource>, Error> {
        let mut versions: Vec<Resource> = Vec::new();
        loop {
            let request = Request::History {
                name: name.to_owned(),
                before: versions.last().map_or(u64::MAX, |last| last.version),
            };
            match self.ask(request, REQUEST_TIMEOUT).await? {
                Response::History(page) if page.is_empty() => return Ok(versions),
                Response::History(page) => versions.extend(page),
                other => return Err(error_of(other)),
            }
        }
    }

    /// The nodes that were removed.
    pub async fn departures(&self) -> Result<Vec<Departure>, Error> {
        match self.ask(Request::Departures, LEASE_TIMEOUT).await? {
            Response::Departures(departures) => Ok(departures),
            other => Err(error_of(other)),
        }
    }
}
