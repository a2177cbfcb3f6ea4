//! Gives each session or task one last try at an address that this node has given up.
//!
//! The replica may have returned since its last failure, and another node may have begun this very
//! session there. A failed try is remembered, so that the session neither waits at every request
//! nor stays with a replica that answers probes and refuses calls.

use super::{Sending, probe::Probe, replicas::SECOND_CHANCE};
use daemon_base::{clock, lock, view::Address};
use foldhash::fast::FixedState;
use proto::http1::FieldName;
use std::{
    collections::HashMap,
    hash::BuildHasher as _,
    net::SocketAddr,
    sync::{Arc, MutexGuard},
};
use tokio::{sync::OnceCell, time::timeout};

/// The most tries kept for one server. Then all are forgotten, and their sessions get another.
const TRIES_MAX: usize = 50_000;

impl Sending<'_> {
    /// Whether the request should go to its own address, although that has been given up.
    pub(super) async fn passes_last_try(&self, own: &Address) -> bool {
        // `wrap` and `connect` send no probes, and no other node begins their sessions.
        if self.turn.is_none() {
            return false;
        }
        // Concurrent requests share one verdict, or they would split their session over replicas.
        let verdict = Arc::clone(self.last_tries().entry(self.key_of_try(own)).or_default());
        let probe = async || {
            // The probe does not end the outage. Only the answer to the request itself does.
            let answered =
                timeout(SECOND_CHANCE, Probe::like(self, own.socket).gets_answer()).await;
            // Another request may have ended the outage during the wait.
            let table = self.target.observed.addresses.table();
            answered == Ok(true)
                || table
                    .get(own.socket)
                    .is_some_and(|now| now.outage.is_none())
        };
        *verdict.get_or_init(probe).await
    }

    /// Notes that the request itself has failed at this address.
    #[cold]
    pub(super) fn note_failed_try(&self, address: SocketAddr) {
        if self.pin.is_some_and(|pin| pin.address == address)
            && let Some(own) = self.target.observed.addresses.table().get(address)
            && own.is_given_up(clock::boot_ms())
        {
            let verdict = Arc::new(OnceCell::from(false));
            self.last_tries().insert(self.key_of_try(own), verdict);
        }
    }

    /// The server's tries, with room for one more.
    fn last_tries(&self) -> MutexGuard<'_, HashMap<u64, Arc<OnceCell<bool>>>> {
        let mut tries = lock(&self.target.observed.addresses.last_tries);
        if tries.len() >= TRIES_MAX {
            tries.clear();
        }
        tries
    }

    /// Identifies the request's session or task, and the present outage of its address.
    fn key_of_try(&self, own: &Address) -> u64 {
        let headers = &self.request.headers;
        let subject = (headers.get(FieldName::McpSessionId)).or(headers.get(FieldName::McpName));
        let outage_began_ms = own.outage.map(|outage| outage.since_ms);
        FixedState::default().hash_one((subject, own.socket, outage_began_ms))
    }
}
