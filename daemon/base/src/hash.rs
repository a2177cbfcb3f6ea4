//! Tokens as they are kept, by their SHA-256, and the secret of this node.

use super::clock;
use aws_lc_rs::digest::{SHA256, digest};
use proto::grant::{TokenHash, encode_token};
use proto_ledger::limit::HashKey;
use std::path::Path;

/// The hash under which a token is kept.
pub fn hash_token(token: &[u8]) -> TokenHash {
    TokenHash(sha256(token))
}

/// A new token, and the hash that the gateway keeps.
pub fn mint_token() -> (String, TokenHash) {
    let token = encode_token(&clock::random());
    let hash = hash_token(token.as_bytes());
    (token, hash)
}

/// The secret that the node of a data directory hashes limits with; `None`: there is no node yet, or the directory is
/// damaged, which is reported when it is opened.
pub fn node_secret(data_dir: &Path) -> Option<HashKey> {
    Some(cluster::identity::peek(data_dir).ok()??.secret())
}

/// Sixteen hexadecimal digits that tell a text from others, for names.
pub fn fingerprint(text: &str) -> String {
    let hash = sha256(text.as_bytes());
    hex::encode(&hash[..8])
}

pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}

/// A fingerprint of a text with secrets, which nobody without the key can test guesses against.
pub fn keyed_fingerprint(key: &[u8], text: &str) -> String {
    use aws_lc_rs::hmac;
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    hex::encode(&tag.as_ref()[..16])
}
