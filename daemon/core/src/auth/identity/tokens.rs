//! The tokens that this node has verified, by their hashes. One that is forgotten is only verified again.

use daemon_base::view::Identity;
use dashmap::DashMap;
use foldhash::fast::RandomState;
use proto::grant::TokenHash;
use std::sync::{
    Arc,
    atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering::Relaxed},
};

/// Most tokens, and their memory in bytes. The second bound is for people in many groups.
const TOKENS_MAX: usize = 15_000;
const BYTES_MAX: usize = 64 << 20;
/// What an entry takes beside its texts, bytes.
const ENTRY_BYTES: usize = 560;
/// How often those that have expired are looked for.
const SWEEP_MS: u64 = 30_000;

#[derive(Default)]
pub(super) struct Tokens {
    by_hash: DashMap<TokenHash, Arc<Identity>, RandomState>,
    bytes: AtomicUsize,
    /// Which eighth of the table makes room next.
    turn: AtomicU8,
    swept_ms: AtomicU64,
}

fn bytes(identity: &Identity) -> usize {
    let audiences = identity
        .audiences
        .iter()
        .map(|audience| 16 + audience.len());
    ENTRY_BYTES + identity.claims_json.len() + identity.subject.len() + audiences.sum::<usize>()
}

fn holds(identity: &Identity, at_ms: u64) -> bool {
    at_ms < identity.checked_until_ms && identity.lives(at_ms)
}

impl Tokens {
    pub(super) fn get(&self, hash: &TokenHash, at_ms: u64) -> Option<Arc<Identity>> {
        let identity = self.by_hash.get(hash)?;
        holds(&identity, at_ms).then(|| identity.clone())
    }

    /// Returns whether others were forgotten for it.
    pub(super) fn insert(&self, hash: TokenHash, identity: Arc<Identity>) -> bool {
        let is_full = self.bytes.fetch_add(bytes(&identity), Relaxed) > BYTES_MAX
            || self.by_hash.len() >= TOKENS_MAX;
        if is_full {
            let turn = self.turn.fetch_add(1, Relaxed) % 8;
            self.retain(|hash, _| hash.0[0] % 8 != turn);
        }
        if let Some(replaced) = self.by_hash.insert(hash, identity) {
            self.bytes.fetch_sub(bytes(&replaced), Relaxed);
        }
        is_full
    }

    pub(super) fn forget(&self, issuer: &str) {
        self.retain(|_, identity| *identity.issuer != *issuer);
    }

    /// Returns whether it was time to look.
    pub(super) fn sweep(&self, at_ms: u64) -> bool {
        let is_due = self.swept_ms.load(Relaxed).abs_diff(at_ms) >= SWEEP_MS;
        if is_due {
            self.swept_ms.store(at_ms, Relaxed);
            self.retain(|_, identity| holds(identity, at_ms));
        }
        is_due
    }

    fn retain(&self, keeps: impl Fn(&TokenHash, &Identity) -> bool) {
        self.by_hash.retain(|hash, identity| {
            let is_kept = keeps(hash, identity);
            if !is_kept {
                self.bytes.fetch_sub(bytes(identity), Relaxed);
            }
            is_kept
        });
    }
}
