//! The vector instructions of x86-64: SSE2, which every such processor has, for 16 bytes, and AVX2 for blocks.
#![allow(unsafe_code)]

use super::blocks::{self, BLOCK, ESCAPABLE_HIGH, ESCAPABLE_LOW};
use crate::scan::plain::{Chunk, Kernel, Plain, StringEnd};
use std::arch::x86_64::*;

pub(super) fn name() -> &'static str {
    if is_x86_feature_detected!("avx2") {
        "avx2"
    } else {
        "sse2"
    }
}

#[inline(always)]
fn load(chunk: &Chunk) -> __m128i {
    // SAFETY: a chunk has the 16 bytes that are read, and the load needs no alignment.
    unsafe { _mm_loadu_si128(chunk.as_ptr().cast()) }
}

#[inline(always)]
pub(super) fn ascii_run(chunk: &Chunk) -> usize {
    let chunk = load(chunk);
    // SAFETY: SSE2 is a part of x86-64.
    let ordinary = unsafe {
        // Flipping this bit swaps the quote with the space, which puts it next to the control characters. The
        // comparison is signed, so bytes that are not ASCII are below them all.
        let swapped = _mm_xor_si128(chunk, _mm_set1_epi8(2));
        let text = _mm_cmpgt_epi8(swapped, _mm_set1_epi8(0x20));
        let backslash = _mm_cmpeq_epi8(chunk, _mm_set1_epi8(b'\\' as i8));
        _mm_movemask_epi8(_mm_andnot_si128(backslash, text))
    };
    (ordinary as u16).trailing_ones() as usize
}

#[inline(always)]
pub(super) fn space_run(chunk: &Chunk) -> usize {
    let chunk = load(chunk);
    // SAFETY: SSE2 is a part of x86-64.
    let space = unsafe {
        let is = |byte: u8| _mm_cmpeq_epi8(chunk, _mm_set1_epi8(byte as i8));
        _mm_movemask_epi8(_mm_or_si128(
            _mm_or_si128(is(b' '), is(b'\n')),
            _mm_or_si128(is(b'\r'), is(b'\t')),
        ))
    };
    space.trailing_ones() as usize
}

#[inline(always)]
pub(super) fn string(bytes: &[u8], from: usize) -> Result<StringEnd, usize> {
    if bytes.len() >= BLOCK && is_x86_feature_detected!("avx2") {
        // SAFETY: the processor has AVX2.
        return unsafe { blocks::string(bytes, from) };
    }
    Plain::string(bytes, from).ok_or(from)
}

/// 64 bytes, or the result of a test of each, which is the byte's highest bit.
#[derive(Clone, Copy)]
pub(super) struct Avx2Block(__m256i, __m256i);

impl Avx2Block {
    #[inline]
    #[target_feature(enable = "avx2")]
    pub(super) fn load(bytes: &[u8; BLOCK]) -> Self {
        let start = bytes.as_ptr().cast::<__m256i>();
        // SAFETY: the array has the 64 bytes that are read, and the loads need no alignment.
        unsafe { Self(_mm256_loadu_si256(start), _mm256_loadu_si256(start.add(1))) }
    }

    /// The results of a test, one bit for each byte.
    #[inline]
    #[target_feature(enable = "avx2")]
    pub(super) fn mask(self) -> u64 {
        let half = |v| u64::from(_mm256_movemask_epi8(v) as u32);
        half(self.0) | half(self.1) << 32
    }

    /// Whether a test holds for any byte.
    #[inline]
    #[target_feature(enable = "avx2")]
    pub(super) fn any(self) -> bool {
        _mm256_movemask_epi8(_mm256_or_si256(self.0, self.1)) != 0
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    pub(super) fn or(self, other: Self) -> Self {
        Self(
            _mm256_or_si256(self.0, other.0),
            _mm256_or_si256(self.1, other.1),
        )
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    pub(super) fn equal(self, byte: u8) -> Self {
        let is = |v| _mm256_cmpeq_epi8(v, _mm256_set1_epi8(byte as i8));
        Self(is(self.0), is(self.1))
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    pub(super) fn control(self) -> Self {
        let is = |v| _mm256_cmpeq_epi8(_mm256_min_epu8(v, _mm256_set1_epi8(0x1f)), v);
        Self(is(self.0), is(self.1))
    }

    /// Whether there is a quote, a backslash or a control character.
    #[inline]
    #[target_feature(enable = "avx2")]
    pub(super) fn has_stop(self) -> bool {
        // As in `ascii_run`, the quote is swapped with the space; the smaller byte of the two halves then tests both.
        let swapped = |v| _mm256_xor_si256(v, _mm256_set1_epi8(2));
        let least = _mm256_min_epu8(swapped(self.0), swapped(self.1));
        let low = _mm256_cmpeq_epi8(_mm256_min_epu8(least, _mm256_set1_epi8(0x20)), least);
        let Self(first, second) = self.equal(b'\\');
        Self(_mm256_or_si256(first, second), low).any()
    }

    /// The bytes that are not ASCII.
    #[inline]
    pub(super) fn wide(self) -> Self {
        self
    }

    /// The bytes that may follow a backslash.
    #[inline]
    #[target_feature(enable = "avx2")]
    pub(super) fn escapable(self) -> Self {
        let low = _mm256_broadcastsi128_si256(load(&ESCAPABLE_LOW));
        let high = _mm256_broadcastsi128_si256(load(&ESCAPABLE_HIGH));
        let is = |v| {
            let upper = _mm256_and_si256(_mm256_srli_epi16(v, 4), _mm256_set1_epi8(15));
            let rows = _mm256_and_si256(
                _mm256_shuffle_epi8(low, v),
                _mm256_shuffle_epi8(high, upper),
            );
            _mm256_cmpgt_epi8(rows, _mm256_setzero_si256())
        };
        Self(is(self.0), is(self.1))
    }
}
