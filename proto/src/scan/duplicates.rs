//! Finds the first duplicate among the keys of one object, in linear time whatever the keys are.
//!
//! Each key is reduced to a word, and a quick test usually proves that all words differ: a filter of 64 bits for a few,
//! a hash table for more. Anyone can choose keys whose words are equal, so the test gives up after a number of steps
//! that is linear in the keys. A set that hashes the whole keys with SipHash then decides.

use super::{
    plain::{CHUNK, Chunk, Kernel, Plain},
    text,
};
use std::{borrow::Cow, cell::RefCell, collections::HashSet};

/// More words than this share too many bits of the filter.
const FILTERED_MAX: usize = 16;
/// Most keys find their slot empty, so the processor predicts the search.
const SLOTS_PER_KEY: usize = 4;
/// Larger tables are not kept for the next object. This is enough for the most keys of a client's object, and takes
/// 256 KiB for each thread.
const SLOTS_KEPT: usize = 65_536;
/// The fraction of the golden ratio: an odd number without a regular pattern.
const MIX: u64 = 0x9e37_79b9_7f4a_7c15;

thread_local! {
    static SLOTS: RefCell<Vec<u32>> = const { RefCell::new(Vec::new()) };
}

/// For each length, the bits of so many bytes in the first and in the second half of a chunk.
static KEPT_BITS: [[u64; CHUNK + 1]; 2] = {
    let mut halves = [[0; CHUNK + 1]; 2];
    let mut length = 1;
    while length <= CHUNK {
        let bits = u128::MAX >> (8 * (CHUNK - length));
        halves[0][length] = bits as u64;
        halves[1][length] = (bits >> 64) as u64;
        length += 1;
    }
    halves
};

/// A well-formed key of the body.
#[derive(Clone, Copy, Debug)]
pub(super) struct Key {
    /// The position of its opening quote.
    pub at: usize,
    /// Equal for keys that mean the same.
    word: u64,
}

impl Key {
    /// The key that means the first `length` bytes of a chunk.
    #[inline(always)]
    pub(super) fn short(at: usize, chunk: &Chunk, length: usize) -> Self {
        let bits = u128::from_le_bytes(*chunk);
        let first = bits as u64 & KEPT_BITS[0][length];
        let second = (bits >> 64) as u64 & KEPT_BITS[1][length];
        let word = first ^ second.wrapping_mul(MIX);
        Self { at, word }
    }

    /// A key of any length, from its unescaped bytes.
    #[inline(always)]
    pub(super) fn new(at: usize, meaning: &[u8]) -> Self {
        let Some(last) = meaning.last_chunk().filter(|_| meaning.len() > CHUNK) else {
            let mut chunk = [0; CHUNK];
            chunk[..meaning.len()].copy_from_slice(meaning);
            return Self::short(at, &chunk, meaning.len());
        };
        let mix = |word: u64, chunk: &Chunk| {
            let bits = u128::from_le_bytes(*chunk);
            spread(spread(word ^ bits as u64) ^ (bits >> 64) as u64)
        };
        let chunks = meaning.as_chunks().0.iter();
        let word = mix(chunks.fold(meaning.len() as u64, mix), last);
        Self { at, word }
    }

    fn meaning(self, bytes: &[u8]) -> Cow<'_, [u8]> {
        let start = self.at + 1;
        let end = Plain::string(bytes, start).map_or(bytes.len(), |end| end.at());
        let raw = bytes.get(start..end).unwrap_or_default();
        text::unescape_bytes(raw).unwrap_or_default()
    }
}

/// Mixes the bits of a word, upwards and downwards.
#[inline(always)]
fn spread(word: u64) -> u64 {
    let product = u128::from(word) * u128::from(MIX);
    product as u64 ^ (product >> 64) as u64
}

/// The second multiplication keeps keys that count up from crowding into few slots.
#[inline(always)]
fn hash(word: u64) -> u64 {
    spread(word).wrapping_mul(MIX)
}

/// The first key that means the same as one before it.
#[inline(always)]
pub(super) fn first<'k>(bytes: &[u8], keys: &'k [Key]) -> Option<&'k Key> {
    let words_differ = match keys {
        [] | [_] => true,
        [a, b] => differs(a, [b]),
        [a, b, c] => differs(a, [b, c]) && differs(b, [c]),
        [a, b, c, d] => differs(a, [b, c, d]) && differs(b, [c, d]) && differs(c, [d]),
        _ if keys.len() <= FILTERED_MAX => few_differ(keys),
        _ => many_differ(keys),
    };
    if words_differ {
        return None;
    }
    compare(bytes, keys)
}

#[inline(always)]
fn differs<'k>(key: &Key, others: impl IntoIterator<Item = &'k Key>) -> bool {
    others.into_iter().all(|other| other.word != key.word)
}

#[inline(never)]
fn few_differ(keys: &[Key]) -> bool {
    let mut filter = 0u64;
    for (index, key) in keys.iter().enumerate() {
        let bit = 1 << (key.word.wrapping_mul(MIX) >> 58);
        if filter & bit != 0 && !differs(key, keys.iter().take(index)) {
            return false;
        }
        filter |= bit;
    }
    true
}

#[inline(never)]
fn many_differ(keys: &[Key]) -> bool {
    let count = (keys.len() * SLOTS_PER_KEY).next_power_of_two();
    if count > SLOTS_KEPT {
        return differ_in(keys, &mut vec![0; count]);
    }
    // The slots are gone only while the thread ends.
    let differ = SLOTS.try_with(|slots| {
        let mut slots = slots.borrow_mut();
        slots.clear();
        slots.reserve_exact(count);
        slots.resize(count, 0);
        differ_in(keys, &mut slots)
    });
    differ.unwrap_or(false)
}

/// Whether the words are shown to differ, by linear probing in empty slots whose number is a power of two.
#[inline(never)]
fn differ_in(keys: &[Key], slots: &mut [u32]) -> bool {
    let Some(last) = slots.len().checked_sub(1) else {
        return false;
    };
    // Random words need a twentieth of these steps.
    let mut steps_left = slots.len();
    for key in keys {
        let hash = hash(key.word);
        let (mut at, tag) = ((hash >> 32) as usize & last, hash as u32 | 1);
        while slots[at] != 0 {
            if slots[at] == tag || steps_left == 0 {
                return false;
            }
            steps_left -= 1;
            at = (at + 1) & last;
        }
        slots[at] = tag;
    }
    true
}

#[cold]
fn compare<'k>(bytes: &[u8], keys: &'k [Key]) -> Option<&'k Key> {
    let mut seen = HashSet::with_capacity(keys.len());
    keys.iter().find(|key| !seen.insert(key.meaning(bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A body with these keys, as they are written.
    fn body(written: &[impl AsRef<str>]) -> (Vec<u8>, Vec<Key>) {
        let (mut bytes, mut keys) = (Vec::new(), Vec::new());
        for raw in written.iter().map(AsRef::as_ref) {
            let meaning = text::unescape_bytes(raw.as_bytes()).unwrap();
            keys.push(Key::new(bytes.len(), &meaning));
            bytes.extend_from_slice(format!("\"{raw}\"").as_bytes());
        }
        (bytes, keys)
    }

    fn duplicate(bytes: &[u8], keys: &[Key]) -> Option<usize> {
        let found = first(bytes, keys)?;
        keys.iter().position(|key| key.at == found.at)
    }

    fn numbered(count: usize) -> Vec<String> {
        (0..count).map(|n| format!("key{n}")).collect()
    }

    #[test]
    fn keys_are_the_same_only_if_they_mean_the_same() {
        for (written, expected) in [
            (&["a", "b", "", "ab", "aa", "aaaaaaaa"][..], None),
            (&["", "a", ""], Some(2)),
            (&["a", "b", "b", "a"], Some(2)),
            (&["amount", r"am\u006funt"], Some(1)),
            (&[r"\u0061", r"\u0061"], Some(1)),
            (&[r"\u0061", r"\u0062"], None),
            (&["/a/long/key", r"\/a\/long\/key"], Some(1)),
            (&["😀", r"\ud83d\ude00"], Some(1)),
            (&["12345678a12345678", "12345678b12345678"], None),
        ] {
            let (bytes, keys) = body(written);
            assert_eq!(duplicate(&bytes, &keys), expected, "{written:?}");
        }
    }

    #[test]
    fn what_follows_a_short_key_is_no_part_of_its_word() {
        let chunk = b"0123456789abcdef";
        for length in 0..=CHUNK {
            let alone = Key::new(0, &chunk[..length]);
            assert_eq!(Key::short(0, chunk, length).word, alone.word);
        }
    }

    #[test]
    fn every_pair_of_places_in_a_small_object_is_compared() {
        for size in 2..FILTERED_MAX + 3 {
            for (earlier, later) in (0..size).flat_map(|b| (0..b).map(move |a| (a, b))) {
                let mut written = numbered(size);
                written[later] = written[earlier].clone();
                let (bytes, keys) = body(&written);
                assert_eq!(duplicate(&bytes, &keys), Some(later));
            }
        }
    }

    #[test]
    fn a_duplicate_is_found_in_a_large_object_and_a_large_table_is_not_kept() {
        for size in [1_024, SLOTS_KEPT / SLOTS_PER_KEY + 1] {
            let mut written = numbered(size);
            written.push(written[size / 2].clone());
            let (bytes, keys) = body(&written);
            assert!(many_differ(&keys[..size]));
            assert_eq!(duplicate(&bytes, &keys), Some(size));
        }
        assert!(SLOTS.take().capacity() <= SLOTS_KEPT);
    }

    #[test]
    fn keys_with_equal_words_are_told_apart() {
        for size in [2, 3, 4, FILTERED_MAX, 50_000] {
            let (bytes, mut keys) = body(&numbered(size));
            keys.iter_mut().for_each(|key| key.word = 7);
            assert_eq!(duplicate(&bytes, &keys), None);
        }
    }

    #[test]
    fn the_table_gives_up_on_words_that_were_chosen_for_one_slot() {
        let for_slot_zero = (0..).filter(|&word| (hash(word) >> 32).is_multiple_of(256));
        let keys = for_slot_zero.map(|word| Key { at: 0, word });
        let keys: Vec<Key> = keys.take(24).collect();
        // Each takes a step for every one before it: 253 for 23 keys, 276 for 24.
        assert!(differ_in(&keys[..23], &mut [0; 256]));
        assert!(!differ_in(&keys, &mut [0; 256]));
    }
}
