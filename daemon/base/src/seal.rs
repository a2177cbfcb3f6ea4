//! Encrypts what clients keep for the gateway, such as session ids. Every node of a cluster can open it, and so can every later
//! process: the keys are derived from the identity secret, a new one every 30 days.
//!
//! ```text
//! base64url( version │ month │ nonce (12) │ AES-256-GCM text │ tag (16) )
//! ```

pub mod secret;
pub mod vault;

use crate::clock;
use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Prk, Salt},
    hmac,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use proto_ledger::limit::HashKey;
use std::sync::OnceLock;

const VERSION: u8 = 1;
const MONTH_MS: u64 = 30 * 86_400_000;
/// For how many months something can be opened.
const MONTHS_MAX: i8 = 12;
/// Longest sealed text, characters. Load balancers bound the heads of replies.
const SEALED_MAX: usize = 512;
/// Most bytes that can be sealed.
pub const PLAIN_MAX: usize = SEALED_MAX / 4 * 3 - 2 - NONCE_LEN - 16;

pub struct Sealer {
    secret: Prk,
    /// By month.
    keys: Box<[OnceLock<LessSafeKey>]>,
}

impl Clone for Sealer {
    fn clone(&self) -> Self {
        Self {
            secret: self.secret.clone(),
            keys: self.keys.iter().map(|_| OnceLock::new()).collect(),
        }
    }
}

impl Sealer {
    pub fn new(secret: &HashKey) -> Self {
        Self {
            secret: Salt::new(HKDF_SHA256, &[]).extract(&secret.0),
            keys: (0..=u8::MAX).map(|_| OnceLock::new()).collect(),
        }
    }

    fn key(&self, month: u8) -> &LessSafeKey {
        self.keys[usize::from(month)].get_or_init(|| {
            let info: [&[u8]; 2] = [b"tollgate session", &[month]];
            let key = self.secret.expand(&info, &AES_256_GCM);
            LessSafeKey::new(UnboundKey::from(
                key.expect("invariant: HKDF yields 32 bytes"),
            ))
        })
    }

    /// It opens only with the same `context`: what it is, and whose.
    pub fn seal(&self, plain: &[u8], context: &[&[u8]], unix_ms: u64) -> String {
        let (month, nonce, mut text) = (month(unix_ms), clock::random(), plain.to_vec());
        self.key(month)
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                associated(context),
                &mut text,
            )
            .expect("invariant: the text is short");
        URL_SAFE_NO_PAD.encode([&[VERSION, month], &nonce[..], &text].concat())
    }

    pub fn open(&self, sealed: &[u8], context: &[&[u8]], unix_ms: u64) -> Option<Vec<u8>> {
        let mut bytes = [0; SEALED_MAX / 4 * 3];
        let length = URL_SAFE_NO_PAD.decode_slice(sealed, &mut bytes).ok()?;
        self.open_decoded(&mut bytes[..length], context, unix_ms)
    }

    /// The same for what travels in a body, and may be longer than [`PLAIN_MAX`].
    pub fn open_any_length(
        &self,
        sealed: &[u8],
        context: &[&[u8]],
        unix_ms: u64,
    ) -> Option<Vec<u8>> {
        self.open_decoded(&mut URL_SAFE_NO_PAD.decode(sealed).ok()?, context, unix_ms)
    }

    /// HMAC-SHA-256 of these parts, the same on every node and in every month.
    pub fn keyed_hash(&self, parts: &[&[u8]]) -> [u8; 32] {
        let info: [&[u8]; 1] = [b"tollgate fingerprint"];
        let key = self.secret.expand(&info, hmac::HMAC_SHA256);
        let key = hmac::Key::from(key.expect("invariant: HKDF yields 32 bytes"));
        let mut hash = [0; 32];
        hash.copy_from_slice(hmac::sign(&key, associated(parts).as_ref()).as_ref());
        hash
    }

    #[inline]
    fn open_decoded(&self, bytes: &mut [u8], context: &[&[u8]], unix_ms: u64) -> Option<Vec<u8>> {
        let [VERSION, issued, rest @ ..] = bytes else {
            return None;
        };
        // The clock of another node may be ahead.
        if !(-1..=MONTHS_MAX).contains(&month(unix_ms).wrapping_sub(*issued).cast_signed()) {
            return None;
        }
        let (nonce, text) = rest.split_first_chunk_mut()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let plain = self
            .key(*issued)
            .open_in_place(nonce, associated(context), text);
        Some(plain.ok()?.to_vec())
    }
}

/// The month of a key, counted in 30 days.
pub fn month(unix_ms: u64) -> u8 {
    (unix_ms / MONTH_MS) as u8
}

/// Each part behind its length, so that no two contexts are the same bytes.
fn associated(context: &[&[u8]]) -> Aad<Vec<u8>> {
    let mut bytes = Vec::with_capacity(128);
    for part in context {
        bytes.extend_from_slice(&(part.len() as u32).to_le_bytes());
        bytes.extend_from_slice(part);
    }
    Aad::from(bytes)
}

impl proto::held::Hashes for Sealer {
    fn keyed(&self, parts: &[&[u8]]) -> [u8; 32] {
        self.keyed_hash(parts)
    }

    fn sha256(bytes: &[u8]) -> [u8; 32] {
        crate::hash::sha256(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_opens_unchanged_in_its_context_with_the_same_secret_for_a_year() {
        let (plain, now_ms) = ([7; PLAIN_MAX], 767 * MONTH_MS);
        let context: &[&[u8]] = &[b"ab", b"c"];
        let sealed = Sealer::new(&HashKey([1; 16])).seal(&plain, context, now_ms);
        let (sealed, other_node) = (sealed.as_bytes(), Sealer::new(&HashKey([1; 16])));
        assert_eq!(sealed.len(), SEALED_MAX);
        for (month, opens) in [
            (765, false),
            (766, true),
            (767, true),
            (779, true),
            (780, false),
        ] {
            let opened = other_node.open(sealed, context, month * MONTH_MS);
            assert_eq!(opened, opens.then(|| plain.to_vec()), "{month}");
        }
        assert_eq!(other_node.open(sealed, &[b"a", b"bc"], now_ms), None);
        assert_eq!(
            Sealer::new(&HashKey([2; 16])).open(sealed, context, now_ms),
            None
        );
        for at in 0..sealed.len() {
            let mut changed = sealed.to_vec();
            changed[at] ^= 1;
            assert_eq!(other_node.open(&changed, context, now_ms), None);
            assert_eq!(other_node.open(&sealed[..at], context, now_ms), None);
        }
    }
}
