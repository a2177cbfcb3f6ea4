//! What is kept of one holder at one server, and how it is sealed. Other nodes and later releases read these bytes.
//!
//! ```text
//! in the cluster:   version │ nonce (12) │ AES-256-GCM of the JSON │ tag (16)
//! in a user's file: the JSON, with "version"
//! ```

use super::tokens::{Client, Tokens};
use crate::{clock, view::Hidden};
use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const VERSION: u8 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// What operators call its holder.
    pub name: String,
    pub connection: Option<Connection>,
    /// Personal keys, by the names of their headers.
    pub keys: BTreeMap<String, Hidden>,
    /// When the connection was made or a key was entered, milliseconds since 1970.
    pub since_ms: u64,
    /// Scopes that the server has asked for since then.
    pub wanted: Vec<String>,
    /// Why the last connection has ended.
    pub lost: Option<String>,
    pub pending: Option<Pending>,
    pub registration: Option<Registration>,
}

/// All that a renewal needs, so that it depends on no metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Terms {
    pub issuer: String,
    pub token_endpoint: String,
    pub revocation_endpoint: Option<String>,
    pub client: Client,
    pub resource: String,
    /// Those that were asked for.
    pub scopes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Connection {
    pub terms: Terms,
    pub tokens: Tokens,
    /// Until this time, in milliseconds since 1970, only the process that has set it may spend the refresh token.
    pub claimed_ms: u64,
}

/// A sign-in whose browser is at the authorization server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pending {
    pub terms: Terms,
    pub state: Hidden,
    pub verifier: Hidden,
    pub redirect_uri: String,
    /// The authorization server names itself in its responses (RFC 9207).
    pub needs_iss: bool,
    /// The value of a cookie that the browser must still have.
    pub browser: Option<Hidden>,
    pub expires_ms: u64,
}

/// A client that the gateway has registered. It is used only at that issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Registration {
    pub issuer: String,
    pub redirect_uri: String,
    pub client: Client,
    pub expires_ms: Option<u64>,
}

fn cipher(key: &Hidden) -> LessSafeKey {
    let secret = Salt::new(HKDF_SHA256, &[]).extract(key.0.as_bytes());
    let key = secret.expand(&[b"tollgate vault"], &AES_256_GCM);
    LessSafeKey::new(UnboundKey::from(
        key.expect("invariant: HKDF yields 32 bytes"),
    ))
}

/// Each part behind its length, so that no two contexts are the same bytes.
fn associated(context: &[&str]) -> Aad<Vec<u8>> {
    let mut bytes = vec![VERSION];
    for part in context {
        bytes.extend((part.len() as u32).to_le_bytes());
        bytes.extend(part.bytes());
    }
    Aad::from(bytes)
}

/// It opens only in the same context.
pub(super) fn seal(key: &Hidden, context: &[&str], mut text: Vec<u8>) -> Vec<u8> {
    let nonce: [u8; NONCE_LEN] = clock::random();
    cipher(key)
        .seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            associated(context),
            &mut text,
        )
        .expect("invariant: the text is short");
    [&[VERSION][..], &nonce, &text].concat()
}

/// The text, and the position of the key that has opened it.
pub(super) fn open(keys: &[Hidden], context: &[&str], sealed: &[u8]) -> Option<(Vec<u8>, usize)> {
    let (nonce, text) = sealed.strip_prefix(&[VERSION])?.split_first_chunk()?;
    keys.iter().enumerate().find_map(|(at, key)| {
        let (nonce, mut text) = (Nonce::assume_unique_for_key(*nonce), text.to_vec());
        let plain = cipher(key).open_in_place(nonce, associated(context), &mut text);
        Some((plain.ok()?.to_vec(), at))
    })
}
