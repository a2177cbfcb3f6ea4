//! Where sessions are, and the way to the nodes that have them.

use super::{Handle, LEASE_TIMEOUT, error_of};
use crate::{
    error::Error,
    transport::Relay,
    wire::{Request, Response},
};
use proto_ledger::location::{Locate, LocationKey};
use std::sync::Arc;

impl Handle {
    pub fn relay(&self) -> Relay {
        self.shared.info.connections.relay()
    }

    /// Reads a location; linearizable.
    pub async fn location(&self, key: LocationKey) -> Result<Option<Arc<[u8]>>, Error> {
        self.request_location(Request::Location(key)).await
    }

    /// Sets a location unless another node has changed it. Returns the one that holds.
    pub async fn locate(&self, locate: Locate) -> Result<Option<Arc<[u8]>>, Error> {
        self.request_location(Request::Locate(locate)).await
    }

    async fn request_location(&self, request: Request) -> Result<Option<Arc<[u8]>>, Error> {
        match self.ask(request, LEASE_TIMEOUT).await? {
            Response::Location(location) => Ok(location),
            other => Err(error_of(other)),
        }
    }
}
