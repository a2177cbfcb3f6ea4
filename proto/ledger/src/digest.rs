//! Digests of records. Two states are equal if the sums of their records' digests are, in whatever order the records
//! were added. They detect mistakes, not forgery: the key is public.

use siphasher::sip::SipHasher13;
use std::hash::Hasher;

/// Builds a digest that is the same on every platform.
pub struct Digest {
    hasher: SipHasher13,
    /// The hasher takes a record faster in one piece than word by word, with the same result.
    buffer: [u8; 96],
    buffered: usize,
}

impl Digest {
    /// Starts the digest of a kind of record.
    #[inline(always)]
    pub fn new(kind: &str) -> Self {
        let digest = Self {
            hasher: SipHasher13::new_with_keys(0, kind.len() as u64),
            buffer: [0; 96],
            buffered: 0,
        };
        digest.append(kind.as_bytes())
    }
    #[inline(always)]
    pub(crate) fn word(self, word: u64) -> Self {
        self.append(&word.to_le_bytes())
    }
    #[inline(always)]
    pub(crate) fn wide(self, wide: u128) -> Self {
        self.append(&wide.to_le_bytes())
    }
    /// Includes the length, so that different lists of byte strings have different digests.
    pub fn bytes(self, bytes: &[u8]) -> Self {
        self.word(bytes.len() as u64).append(bytes)
    }
    #[inline(always)]
    pub fn finish(mut self) -> u64 {
        self.hasher.write(&self.buffer[..self.buffered]);
        self.hasher.finish()
    }

    #[inline(always)]
    fn append(mut self, bytes: &[u8]) -> Self {
        let end = self.buffered.saturating_add(bytes.len());
        if let Some(room) = self.buffer.get_mut(self.buffered..end) {
            room.copy_from_slice(bytes);
            self.buffered = end;
        } else {
            self.hasher.write(&self.buffer[..self.buffered]);
            self.hasher.write(bytes);
            self.buffered = 0;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_any_length_has_the_hash_of_its_bytes() {
        for length in 0..200_u64 {
            let text = vec![7; length as usize];
            let whole = [b"row", &length.to_le_bytes()[..], &text, &[0xff; 16]].concat();
            let digest = Digest::new("row").bytes(&text).wide(u128::MAX).finish();
            assert_eq!(digest, SipHasher13::new_with_keys(0, 3).hash(&whole));
        }
    }
}
