//! Which voters cannot write in time.

use super::{Handle, error_of};
use crate::{
    error::Error,
    wire::{Request, Response},
};
use proto_ledger::command::NodeId;
use std::time::Duration;

impl Handle {
    /// The voters whose disks are too slow to lead. A voter knows them, and a lease client asks
    /// one, which need not lead.
    pub async fn failing_disks(&self, patience: Duration) -> Result<Vec<NodeId>, Error> {
        if let Some(figures) = self.local().figures {
            return Ok(figures.failing_disks);
        }
        match self.ask(Request::FailingDisks, patience).await? {
            Response::FailingDisks(nodes) => Ok(nodes),
            other => Err(error_of(other)),
        }
    }
}
