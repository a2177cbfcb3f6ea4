//! Tells a Modern client that has changed its token of the state that it has left behind.
//!
//! Each token has a shared connection of its own: see [`ConnectionOwner::Grant`]. So the ledger has
//! a [`TokenRecord`] for the grant, which names the last connection that has served a call. The
//! first connection of another token begins as if that one had been lost.

use super::{
    Access, ConnectionOwner, Sessions, Slot, declared, hash, location_key,
    slot::{Newcomers, SlotState},
};
use crate::state::peers::Peers;
use daemon_base::{clock, tasks::spawn};
use proto_ledger::location::{Locate, LocationKey};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// How long the ledger keeps a record. That of a connection in use is written again well before.
const RECORD_LIFE: Duration = Duration::from_secs(3_600);
const RENEW_EVERY: Duration = Duration::from_secs(1_800);
/// The first byte of a record. The key of the slot follows, and then 1 if its clients announce
/// themselves.
const FORMAT: u8 = 1;

pub(super) struct TokenRecord {
    key: LocationKey,
    value: Arc<[u8]>,
    written: Instant,
}

impl TokenRecord {
    fn write(&mut self, peers: &Arc<Peers>) {
        self.written = clock::instant();
        let key = self.key;
        let new = self.value.clone();
        let peers = peers.clone();
        spawn(async move {
            let locate = Locate {
                key,
                expected: peers.location(key).await,
                new,
                life_ms: RECORD_LIFE.as_millis() as u64,
            };
            peers.locate(locate).await;
        });
    }
}

fn encode(slot_key: u64, newcomers: Newcomers) -> Arc<[u8]> {
    let is_announced = u8::from(newcomers == Newcomers::Announced);
    [&[FORMAT][..], &slot_key.to_le_bytes(), &[is_announced]]
        .concat()
        .into()
}

fn decode(record: &[u8]) -> Option<(u64, Newcomers)> {
    let (slot_key, rest) = record.strip_prefix(&[FORMAT])?.split_first_chunk()?;
    let newcomers = match rest.first()? {
        0 => Newcomers::Guessed,
        _ => Newcomers::Announced,
    };
    Some((u64::from_le_bytes(*slot_key), newcomers))
}

/// Where the record for this connection is. `None`: it is not one that Modern clients share.
fn record_key(slot: &Slot, owner: ConnectionOwner<'_>, access: &Access<'_>) -> Option<LocationKey> {
    let ConnectionOwner::Grant(_, capabilities) = owner else {
        return None;
    };
    (access.is_for_modern_client && !slot.is_local).then(|| {
        let server = access.server.scope().as_bytes();
        let id = hash(&[b"tokens", server, &declared(capabilities)]);
        location_key(access.grant, id)
    })
}

impl SlotState {
    pub(super) fn renew_token_record(&mut self, peers: &Arc<Peers>) {
        if let Some(record) = &mut self.token_record
            && self.used > record.written + RENEW_EVERY
        {
            record.write(peers);
        }
    }
}

impl Sessions {
    /// Notes that the slot's connection is about to serve its first call of a tool.
    pub(crate) fn note_calling_token(
        &self,
        slot: &Slot,
        owner: ConnectionOwner<'_>,
        access: &Access<'_>,
    ) {
        let Some(key) = record_key(slot, owner, access) else {
            return;
        };
        let mut state = slot.state();
        // A script that gets a token from an issuer for each call would never succeed.
        let is_person = access.session_owner != access.grant;
        if is_person && state.newcomers == Newcomers::Guessed {
            return;
        }
        // Calls that are denied come here again and again.
        if state.token_record.is_none() {
            let record = TokenRecord {
                key,
                value: encode(slot.key.id, state.newcomers),
                written: clock::instant(),
            };
            state.token_record.insert(record.into()).write(&self.peers);
        }
    }
}

/// Whether another token's connection has served calls lately. The slot then recognises new clients
/// as that one does.
pub(super) async fn follows_other_token(
    slot: &Slot,
    owner: ConnectionOwner<'_>,
    access: &Access<'_>,
    peers: &Peers,
) -> bool {
    if let Some(key) = record_key(slot, owner, access)
        && let Some((other, newcomers)) = peers.location(key).await.as_deref().and_then(decode)
        && other != slot.key.id
    {
        slot.state().newcomers = newcomers;
        return true;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_keeps_its_bytes_and_one_of_another_format_is_ignored() {
        let stored = [1, 7, 0, 0, 0, 0, 0, 0, 0, 1];
        assert_eq!(*encode(7, Newcomers::Announced), stored);
        assert_eq!(decode(&stored), Some((7, Newcomers::Announced)));
        assert_eq!(decode(&stored[..9]), None);
        assert_eq!(decode(&[2, 7, 0, 0, 0, 0, 0, 0, 0, 1]), None);
    }
}
