//! The vectorised kernel. Short strings and white space are searched 16 bytes at a time, long strings 64.
//!
//! `unsafe` is confined to the processors' modules, whose loads take arrays and so cannot read beyond the bytes. The
//! tests compare the results with [`Plain`], which other processors use.

use super::plain::{CHUNK, Chunk, Kernel, Plain, StringEnd, window};

cfg_select! {
    target_arch = "x86_64" => {
        mod blocks;
        mod x86;
        use x86::{self as processor, Avx2Block as Block};
    }
    all(target_arch = "aarch64", target_feature = "neon", target_endian = "little") => {
        mod blocks;
        mod neon;
        use neon::{self as processor, NeonBlock as Block};
    }
    _ => {
        mod portable;
        use portable as processor;
    }
}

/// The fastest kernel for this processor.
#[derive(Debug)]
pub(super) struct Simd;

/// The kernel of this processor: `avx2`, `sse2` (x86-64 without AVX2), `neon` or `portable`.
pub fn kernel() -> &'static str {
    processor::name()
}

impl Kernel for Simd {
    const KEEPS_LISTS: bool = true;

    #[inline(always)]
    fn ascii_run(chunk: &Chunk) -> usize {
        processor::ascii_run(chunk)
    }

    #[inline(always)]
    fn string(bytes: &[u8], from: usize) -> Option<StringEnd> {
        match Self::short_string(bytes, from) {
            Some(end) => Some(StringEnd::new(end, false, false)),
            None => Self::long_string(bytes, from),
        }
    }

    #[inline(always)]
    fn long_string(bytes: &[u8], from: usize) -> Option<StringEnd> {
        processor::string(bytes, from).ok()
    }

    #[inline(always)]
    fn piece(bytes: &[u8], from: usize) -> Result<usize, usize> {
        match Self::short_string(bytes, from) {
            Some(end) => Ok(end),
            None => match processor::string(bytes, from) {
                Ok(end) => Ok(end.at()),
                Err(upto) => Plain::piece(bytes, upto),
            },
        }
    }

    #[inline(always)]
    fn space(bytes: &[u8], from: usize) -> usize {
        let mut at = from;
        // One space after a colon or comma is the most common case.
        if let Some(b' ') = bytes.get(at) {
            at += 1;
        }
        match bytes.get(at) {
            Some(b' ' | b'\n' | b'\r' | b'\t') => spaces(bytes, at),
            _ => at,
        }
    }
}

#[inline(never)]
fn spaces(bytes: &[u8], from: usize) -> usize {
    let mut at = from;
    while let Some(chunk) = window(bytes, at) {
        let run = processor::space_run(chunk);
        if run < CHUNK {
            return at + run;
        }
        at += CHUNK;
    }
    Plain::space(bytes, at)
}

#[cfg(test)]
mod tests {
    use super::super::plain::fault;
    use super::*;
    use proptest::prelude::*;

    /// Both kernels see the same at every place of these bytes, which lie alone in an allocation of their length.
    fn agree(bytes: &[u8]) {
        let alone: Box<[u8]> = bytes.into();
        (0..=alone.len()).for_each(|from| agree_from(&alone, from));
    }

    fn agree_from(alone: &[u8], from: usize) {
        let (fast, plain) = (Simd::string(alone, from), Plain::string(alone, from));
        assert_eq!(fast, plain, "{:?} from {from}", alone.escape_ascii());
        assert_eq!(Simd::long_string(alone, from), plain);
        assert_eq!(Simd::piece(alone, from), Plain::piece(alone, from));
        assert_eq!(Simd::space(alone, from), Plain::space(alone, from));
        if let Some(chunk) = window(alone, from) {
            assert_eq!(Simd::ascii_run(chunk), Plain::ascii_run(chunk));
        }
        if fast.is_none() {
            assert!(fault(alone, from).1 <= alone.len());
        }
    }

    /// What a string may hold or end with, valid or not.
    const PIECES: &[&[u8]] = &[
        b"\"",
        b"\\",
        b"\\\\",
        b"\\\"",
        b"\\n",
        b"\\u0041",
        b"\\ud83d\\ude00",
        b"\\ud83d",
        b"\\ude00",
        b"\\u00",
        b"\\x",
        b"u",
        b"\x1f",
        b"\0",
        b"\x7f",
        b"\xff",
        "世".as_bytes(),
        b" \n\t\r",
        b"plain text of some length, more than a vector",
    ];

    #[test]
    fn the_kernels_agree_on_every_piece_at_every_place_of_every_length() {
        for piece in PIECES {
            for before in 0..70 {
                for after in [0, 1, 15, 16, 17, 63, 64, 65, 130] {
                    let mut bytes = vec![b'a'; before];
                    bytes.extend_from_slice(piece);
                    bytes.resize(before + piece.len() + after, b'b');
                    bytes.push(b'"');
                    for end in [bytes.len() - 1, bytes.len()] {
                        let whole = &bytes[..end];
                        agree_from(whole, 0);
                        agree_from(whole, 1);
                    }
                }
            }
        }
    }

    #[test]
    fn the_kernels_agree_on_every_byte_at_every_place_of_a_block() {
        for (byte, place) in (0..=u8::MAX).flat_map(|byte| (0..66).map(move |at| (byte, at))) {
            for (filler, before) in [(b'a', b'a'), (b'a', b'\\'), (b' ', b' ')] {
                let mut bytes = [filler; 100];
                bytes[place..place + 2].copy_from_slice(&[before, byte]);
                bytes[99] = b'"';
                agree_from(&bytes, 0);
                agree_from(&bytes, 1);
            }
        }
    }

    #[test]
    #[cfg(target_arch = "aarch64")]
    fn aarch64_uses_neon() {
        assert_eq!(kernel(), "neon");
    }

    #[test]
    fn the_kernels_agree_on_every_tail_length() {
        for length in 0..200 {
            for filler in [b'a', b' ', b'\\', 0x80, b'\n'] {
                let mut bytes = vec![filler; length];
                agree(&bytes);
                bytes.push(b'"');
                agree(&bytes);
            }
        }
    }

    #[test]
    fn runs_of_backslashes_end_where_their_parity_says() {
        for before in 0..130 {
            for run in 0..70 {
                let mut bytes = vec![b'a'; before];
                bytes.resize(before + run, b'\\');
                bytes.extend_from_slice(b"\"\"");
                let end = before + run + run % 2;
                let found = Simd::string(&bytes, 0).map(|end| end.at());
                assert_eq!(found, Some(end), "{run} after {before}");
            }
        }
    }

    proptest! {
        #[test]
        fn the_kernels_agree_on_soups(picks in proptest::collection::vec(0..PIECES.len(), 0..40)) {
            let bytes: Vec<u8> = picks.iter().flat_map(|&n| PIECES[n]).copied().collect();
            agree(&bytes);
        }
    }
}
