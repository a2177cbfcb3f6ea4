//! Searches a string 64 bytes at a time. The processor's module tests the bytes of a [`Block`]; the rest is arithmetic
//! on masks, which is the same for all processors.

use super::Block;
use crate::scan::{
    plain::{Chunk, StringEnd, window},
    text,
};

/// Bytes that are searched together.
pub(super) const BLOCK: usize = 64;

/// Bytes of an escaped surrogate pair.
const PAIR: usize = 12;

const EVEN: u64 = 0x5555_5555_5555_5555;

/// A byte may follow a backslash (`"\/bfnrtu`) if the entries for its low and its high half have a bit in common. Each
/// bit names a row of ASCII: 2x, 5x, 6x, 7x.
pub(super) const ESCAPABLE_LOW: Chunk = [0, 0, 13, 0, 8, 8, 4, 0, 0, 0, 0, 0, 2, 0, 4, 1];
pub(super) const ESCAPABLE_HIGH: Chunk = [0, 0, 1, 0, 0, 2, 4, 8, 0, 0, 0, 0, 0, 0, 0, 0];

/// The end of the string whose contents begin at `from`, in bytes that are a block or more. `Err` is a position up to
/// which the string is valid and where no escape is open, not always the last one.
#[inline(never)]
#[cfg_attr(target_arch = "x86_64", target_feature(enable = "avx2"))]
#[cfg_attr(target_arch = "aarch64", target_feature(enable = "neon"))]
pub(super) fn string(bytes: &[u8], from: usize) -> Result<StringEnd, usize> {
    let mut rest = bytes.get(from..).ok_or(from)?;
    let mut passed = Block::load(&[0; BLOCK]);
    // Without escapes no state is carried from block to block.
    let (block, shift) = loop {
        let Some((block, after)) = rest.split_first_chunk() else {
            // Near the end, the last 64 bytes are loaded and those that were passed are shifted out.
            match bytes.last_chunk() {
                Some(last) if !rest.is_empty() => break (Block::load(last), BLOCK - rest.len()),
                _ => return Err(bytes.len() - rest.len()),
            }
        };
        let block = Block::load(block);
        if block.has_stop() {
            break (block, 0);
        }
        passed = passed.or(block);
        rest = after;
    };
    let at = bytes.len() - rest.len();
    let wide = passed.wide().any();
    let stops = block.equal(b'"').or(block.equal(b'\\'));
    let stops = stops.or(block.control()).mask() >> shift;
    let stop = stops.trailing_zeros() as usize;
    if rest.get(stop) != Some(&b'"') {
        return with_escapes(bytes, at, wide);
    }
    let upto = stops ^ stops.wrapping_sub(1);
    let wide = wide | ((block.wide().mask() >> shift) & upto != 0);
    Ok(StringEnd::new(at + stop, wide, false))
}

/// Continues at `at`, a position within the bytes where no escape is open.
#[inline(never)]
#[cfg_attr(target_arch = "x86_64", target_feature(enable = "avx2"))]
#[cfg_attr(target_arch = "aarch64", target_feature(enable = "neon"))]
fn with_escapes(bytes: &[u8], mut at: usize, mut wide: bool) -> Result<StringEnd, usize> {
    let last = bytes.len().checked_sub(BLOCK).ok_or(at)?;
    let mut escaped_string = false;
    // 1 if the last byte of the previous block is a backslash that is not escaped itself.
    let mut carried = 0u64;
    // The position of the `u` in the second half of a surrogate pair whose first half was read.
    let mut paired = 0;
    loop {
        let base = at.min(last);
        let shift = at - base;
        let Some(block) = window(bytes, base) else {
            return Err(between_escapes(at, carried, paired));
        };
        let block = Block::load(block);
        let mask = |block: Block| block.mask() >> shift;
        let mut quote = mask(block.equal(b'"'));
        let backslash = mask(block.equal(b'\\'));
        let control = mask(block.control());
        let mut escaped = 0;
        let open = carried;
        if backslash | carried != 0 {
            (escaped, carried) = escaped_bytes(backslash, carried);
            quote &= !escaped;
        }
        let stops = quote | control;
        // The bits up to the first stop, or all of them if there is none.
        let upto = stops ^ stops.wrapping_sub(1);
        wide |= mask(block.wide()) & upto != 0;
        escaped_string |= backslash & upto != 0;
        escaped &= upto;
        if escaped != 0 {
            if escaped & !mask(block.escapable()) != 0 {
                return Err(between_escapes(at, open, paired));
            }
            let mut unicode = escaped & mask(block.equal(b'u'));
            while unicode != 0 {
                let u = at + unicode.trailing_zeros() as usize;
                unicode &= unicode - 1;
                if u == paired {
                    continue;
                }
                match text::escape(bytes, u - 1) {
                    Some((_, PAIR)) => paired = u + PAIR / 2,
                    Some(_) => {}
                    None => return Err(between_escapes(at, open, paired)),
                }
            }
        }
        if stops != 0 {
            let stop = at + stops.trailing_zeros() as usize;
            let end = StringEnd::new(stop, wide, escaped_string);
            return match bytes.get(stop) {
                Some(b'"') => Ok(end),
                _ => Err(between_escapes(at, open, paired)),
            };
        }
        at += BLOCK;
        if at >= bytes.len() {
            return Err(bytes.len() - carried as usize);
        }
    }
}

/// Where reading can start again for the block at `at`: before the escape or pair that continues into it.
#[cold]
fn between_escapes(at: usize, open: u64, paired: usize) -> usize {
    if paired >= at {
        // The position of the pair's first backslash; `paired` is the `u` of its second half.
        return paired.saturating_sub(PAIR / 2 + 1);
    }
    at - open as usize
}

/// Which bytes of a block are escaped by a backslash, and whether an escape is open at its end. `carried` is 1 if
/// the first byte is escaped by the previous block.
///
/// The byte after a run of backslashes of odd length is escaped. Adding the starts of the runs at odd positions
/// carries through them, so that the parity of a run's end shows the parity of its length (Langdale and Lemire,
/// "Parsing gigabytes of JSON per second", VLDB Journal 28, 2019, section 3.1.1).
#[inline(always)]
fn escaped_bytes(backslash: u64, carried: u64) -> (u64, u64) {
    let backslash = backslash & !carried;
    let follows = backslash << 1 | carried;
    let odd_starts = backslash & !EVEN & !follows;
    let (from_even, over) = odd_starts.overflowing_add(backslash);
    let inverted = from_even << 1;
    ((EVEN ^ inverted) & follows, u64::from(over))
}
