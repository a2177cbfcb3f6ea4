//! The vector instructions of aarch64. Every such processor that Linux or macOS runs on has NEON.
#![allow(unsafe_code)]

use super::blocks::{self, BLOCK, ESCAPABLE_HIGH, ESCAPABLE_LOW};
use crate::scan::plain::{Chunk, Kernel, Plain, StringEnd};
use std::arch::aarch64::*;

pub(super) fn name() -> &'static str {
    "neon"
}

#[inline(always)]
fn load(chunk: &Chunk) -> uint8x16_t {
    // SAFETY: a chunk has the 16 bytes that are read, and the load needs no alignment.
    unsafe { vld1q_u8(chunk.as_ptr()) }
}

/// The index of the first byte for which a test holds; 16 if there is none.
#[inline]
#[target_feature(enable = "neon")]
fn first(test: uint8x16_t) -> usize {
    // NEON cannot gather one bit of each byte, but a narrowing shift keeps four.
    let nibbles = vshrn_n_u16::<4>(vreinterpretq_u16_u8(test));
    vget_lane_u64::<0>(vreinterpret_u64_u8(nibbles)).trailing_zeros() as usize / 4
}

#[inline(always)]
pub(super) fn ascii_run(chunk: &Chunk) -> usize {
    let chunk = load(chunk);
    // SAFETY: this module is compiled only for targets with NEON.
    unsafe {
        let is = |byte| vceqq_u8(chunk, vdupq_n_u8(byte));
        // The comparison is signed, so bytes that are not ASCII are below the control characters.
        let no_text = vcltq_s8(vreinterpretq_s8_u8(chunk), vdupq_n_s8(0x20));
        first(vorrq_u8(vorrq_u8(is(b'"'), is(b'\\')), no_text))
    }
}

#[inline(always)]
pub(super) fn space_run(chunk: &Chunk) -> usize {
    let chunk = load(chunk);
    // SAFETY: this module is compiled only for targets with NEON.
    unsafe {
        let is = |byte| vceqq_u8(chunk, vdupq_n_u8(byte));
        first(vmvnq_u8(vorrq_u8(
            vorrq_u8(is(b' '), is(b'\n')),
            vorrq_u8(is(b'\r'), is(b'\t')),
        )))
    }
}

#[inline(always)]
pub(super) fn string(bytes: &[u8], from: usize) -> Result<StringEnd, usize> {
    if bytes.len() >= BLOCK {
        // SAFETY: this module is compiled only for targets with NEON.
        return unsafe { blocks::string(bytes, from) };
    }
    Plain::string(bytes, from).ok_or(from)
}

/// 64 bytes, or the result of a test of each, which sets all of the byte's bits or none.
#[derive(Clone, Copy)]
pub(super) struct NeonBlock(uint8x16_t, uint8x16_t, uint8x16_t, uint8x16_t);

impl NeonBlock {
    #[inline]
    #[target_feature(enable = "neon")]
    pub(super) fn load(bytes: &[u8; BLOCK]) -> Self {
        // SAFETY: the array has the 64 bytes that are read, and the load needs no alignment.
        let uint8x16x4_t(a, b, c, d) = unsafe { vld1q_u8_x4(bytes.as_ptr()) };
        Self(a, b, c, d)
    }

    #[inline(always)]
    fn map(self, each: impl Fn(uint8x16_t) -> uint8x16_t) -> Self {
        Self(each(self.0), each(self.1), each(self.2), each(self.3))
    }

    /// The results of a test, one bit for each byte.
    #[inline]
    #[target_feature(enable = "neon")]
    pub(super) fn mask(self) -> u64 {
        // Each byte keeps the bit of its place among eight, and three rounds of pairwise sums add the eight up.
        let places = load(&[1, 2, 4, 8, 16, 32, 64, 128, 1, 2, 4, 8, 16, 32, 64, 128]);
        let Self(a, b, c, d) = self.map(|v| vandq_u8(v, places));
        let fours = vpaddq_u8(vpaddq_u8(a, b), vpaddq_u8(c, d));
        vgetq_lane_u64::<0>(vreinterpretq_u64_u8(vpaddq_u8(fours, fours)))
    }

    /// Whether a test holds for any byte.
    #[inline]
    #[target_feature(enable = "neon")]
    pub(super) fn any(self) -> bool {
        first(vorrq_u8(vorrq_u8(self.0, self.1), vorrq_u8(self.2, self.3))) < 16
    }

    #[inline]
    #[target_feature(enable = "neon")]
    pub(super) fn or(self, other: Self) -> Self {
        Self(
            vorrq_u8(self.0, other.0),
            vorrq_u8(self.1, other.1),
            vorrq_u8(self.2, other.2),
            vorrq_u8(self.3, other.3),
        )
    }

    #[inline]
    #[target_feature(enable = "neon")]
    pub(super) fn equal(self, byte: u8) -> Self {
        self.map(|v| vceqq_u8(v, vdupq_n_u8(byte)))
    }

    #[inline]
    #[target_feature(enable = "neon")]
    pub(super) fn control(self) -> Self {
        self.map(|v| vcltq_u8(v, vdupq_n_u8(0x20)))
    }

    /// Whether there is a quote, a backslash or a control character.
    #[inline]
    #[target_feature(enable = "neon")]
    pub(super) fn has_stop(self) -> bool {
        // Flipping this bit swaps the quote with the space, which puts it next to the control characters. The smallest
        // byte of the four vectors then tests them all.
        let Self(a, b, c, d) = self.map(|v| veorq_u8(v, vdupq_n_u8(2)));
        let low = vcleq_u8(vminq_u8(vminq_u8(a, b), vminq_u8(c, d)), vdupq_n_u8(0x20));
        let Self(a, b, c, d) = self.equal(b'\\');
        Self(a, b, c, vorrq_u8(d, low)).any()
    }

    /// The bytes that are not ASCII.
    #[inline]
    #[target_feature(enable = "neon")]
    pub(super) fn wide(self) -> Self {
        self.map(|v| vcltzq_s8(vreinterpretq_s8_u8(v)))
    }

    /// The bytes that may follow a backslash.
    #[inline]
    #[target_feature(enable = "neon")]
    pub(super) fn escapable(self) -> Self {
        let (low, high) = (load(&ESCAPABLE_LOW), load(&ESCAPABLE_HIGH));
        self.map(|v| {
            vtstq_u8(
                vqtbl1q_u8(low, vandq_u8(v, vdupq_n_u8(15))),
                vqtbl1q_u8(high, vshrq_n_u8::<4>(v)),
            )
        })
    }
}
