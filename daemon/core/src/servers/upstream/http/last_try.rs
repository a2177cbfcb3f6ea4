//! Gives each session or task one last try at an address that this node has given up.
//!
//! The replica may have returned since its last failure, and another node may have begun this very
//! session there. A failed try is remembered, so that the session neither waits at every request
//! nor stays with a replica that answers probes and refuses calls.

use super::{Sending, probe::Probe, replicas::SECOND_CHANCE};
use crate::{
    base::{clock, view::Address},
    lock,
};
use foldhash::fast::FixedState;
use proto::http1::FieldName;
use std::{hash::BuildHasher as _, net::SocketAddr};
use tokio::time::timeout;

/// At this many failed tries a server's set starts anew, which only gives sessions another try.
const FAILED_TRIES_MAX: usize = 50_000;

impl Sending<'_> {
    /// Whether the request should go to its own address, although that has been given up.
    pub(super) async fn passes_last_try(&self, own: &Address) -> bool {
        let failed_tries = &self.target.observed.addresses.failed_last_tries;
        // A client without turns sends no probes, and has no other nodes.
        if self.turn.is_none() || lock(failed_tries).contains(&self.key_of_try(own)) {
            return false;
        }
        // The probe does not end the outage. Only the answer to the request itself does.
        let probe = Probe::like(self, own.socket).gets_answer();
        let is_back = timeout(SECOND_CHANCE, probe).await == Ok(true);
        if !is_back {
            self.remember_failed_try(own);
        }
        is_back
    }

    /// Notes that the request itself has failed at this address.
    #[cold]
    pub(super) fn note_failed_try(&self, address: SocketAddr) {
        if self.pin.is_some_and(|pin| pin.address == address)
            && let Some(own) = self.target.observed.addresses.table().get(address)
            && own.is_given_up(clock::boot_ms())
        {
            self.remember_failed_try(own);
        }
    }

    fn remember_failed_try(&self, own: &Address) {
        let mut failed_tries = lock(&self.target.observed.addresses.failed_last_tries);
        if failed_tries.len() >= FAILED_TRIES_MAX {
            failed_tries.clear();
        }
        failed_tries.insert(self.key_of_try(own));
    }

    /// Identifies the request's session or task, and the present outage of its address.
    fn key_of_try(&self, own: &Address) -> u64 {
        let headers = &self.request.headers;
        let subject = (headers.get(FieldName::McpSessionId)).or(headers.get(FieldName::McpName));
        let outage_began_ms = own.outage.map(|outage| outage.since_ms);
        FixedState::default().hash_one((subject, own.socket, outage_began_ms))
    }
}
