//! Finds out whether an address of a server works, without running anything there.
//!
//! A probe is a `ping` with the credentials of the request that has caused it, so that it passes a
//! proxy that checks them. It names a session that does not exist, because some servers begin one
//! for every request that names none. A rejection is as good an answer as a result.

use super::{Attempt, Sending, replicas};
use bytes::Bytes;
use daemon_base::{
    bounds::Bounds,
    clock,
    net::http_client::{ADDRESS_PATIENCE, Destinations, HttpClient, HttpError, HttpErrorKind},
    view::{AddressFault, HttpTarget},
};
use futures_util::FutureExt as _;
use http::Method;
use proto::http1::{FieldName, RequestHead};
use std::{future::poll_fn, net::SocketAddr, rc::Rc};

const PING: &[u8] = br#"{"jsonrpc":"2.0","id":0,"method":"ping"}"#;
const NO_SESSION: &str = "tollgate-probe";

pub(super) struct Probe {
    client: Rc<HttpClient>,
    target: HttpTarget,
    address: SocketAddr,
    request: RequestHead,
    bounds: Bounds,
}

impl Probe {
    pub(super) fn like(sending: &Sending<'_>, address: SocketAddr) -> Self {
        let mut headers = sending.request.headers.clone();
        headers.retain(|field| {
            let name = field.name();
            !name.starts_with("mcp-") && !name.starts_with("trace") && name != "last-event-id"
        });
        headers.insert(FieldName::McpSessionId, NO_SESSION);
        headers.insert(FieldName::ContentType, "application/json");
        let target = sending.target;
        Self {
            client: sending.client.clone(),
            target: target.clone(),
            address,
            request: RequestHead {
                method: Method::POST,
                uri: target.observed.path.get().unwrap_or(&target.path).clone(),
                headers,
                ..RequestHead::default()
            },
            bounds: sending.bounds.clone(),
        }
    }

    /// Notes the outcome in the server's table of addresses, and returns whether the address works.
    pub(super) async fn send(mut self) -> bool {
        let outcome = self.exchange().await;
        let addresses = &self.target.observed.addresses;
        let fault = match outcome {
            Ok((began_ms, attempt @ Ok(_))) => {
                replicas::note(addresses, self.address, began_ms, &attempt);
                return (addresses.table().get(self.address))
                    .is_some_and(|own| own.outage.is_none());
            }
            Ok((_, Err(_))) => AddressFault::Unresponsive,
            Err(error) if error.kind == HttpErrorKind::Descriptors => return false,
            Err(error) if error.kind == HttpErrorKind::Silent => AddressFault::Silent,
            Err(_) => AddressFault::Unreachable,
        };
        let now_ms = clock::boot_ms();
        addresses.update(|table| table.note_fault(self.address, fault, now_ms));
        false
    }

    /// Returns whether the address answers, and leaves the table of addresses as it is.
    pub(super) async fn gets_answer(mut self) -> bool {
        (self.exchange().await).is_ok_and(|(_, attempt)| replicas::is_answered(&attempt))
    }

    /// Returns when the request was sent, and its outcome. It fails if no connection could be made.
    async fn exchange(&mut self) -> Result<(u64, Attempt), HttpError> {
        let destinations = Destinations {
            addresses: &[self.address],
            patience: Some(ADDRESS_PATIENCE),
        };
        let bounds = &self.bounds;
        let patience = ADDRESS_PATIENCE.min(bounds.connect_timeout);
        let deadline = clock::tokio_instant() + 2 * patience;
        let connection = (self.client)
            .open(&self.target.pool, destinations, deadline, bounds)
            .await?;
        let began_ms = clock::boot_ms();
        let deadline = clock::tokio_instant() + patience;
        let mut attempt = (connection.send(
            &mut self.request,
            Bytes::from_static(PING),
            deadline,
            bounds,
        ))
        .await;
        if let Ok(reply) = &mut attempt {
            // The call can use this connection if the body has come with its head.
            while let Some(Some(Ok(_))) = poll_fn(|cx| reply.body.poll_data(cx)).now_or_never() {}
        }
        Ok((began_ms, attempt))
    }
}
