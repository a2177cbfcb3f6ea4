//! Encrypts with a key such as `auth.vault_key`. Other nodes and later releases read these bytes:
//!
//! ```text
//! version │ nonce (12) │ AES-256-GCM of the text │ tag (16)
//! ```

use crate::{clock, view::Hidden};
use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
};

pub const VERSION: u8 = 1;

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
pub fn seal(key: &Hidden, context: &[&str], mut text: Vec<u8>) -> Vec<u8> {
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
pub fn open(keys: &[Hidden], context: &[&str], sealed: &[u8]) -> Option<(Vec<u8>, usize)> {
    let (nonce, text) = sealed.strip_prefix(&[VERSION])?.split_first_chunk()?;
    keys.iter().enumerate().find_map(|(at, key)| {
        let (nonce, mut text) = (Nonce::assume_unique_for_key(*nonce), text.to_vec());
        let plain = cipher(key).open_in_place(nonce, associated(context), &mut text);
        Some((plain.ok()?.to_vec(), at))
    })
}
