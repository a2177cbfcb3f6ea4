//! A compressed file of a trail, packed anew in blocks that can each be unpacked alone.
//!
//! A gzip stream can be read only from its start, so each page of a search would unpack all that
//! lies before it. The files that are being paged through are therefore kept here for a while.

use crate::{clock, lock};
use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use std::{
    io::{self, Read},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

const BLOCK_BYTES: u64 = 256 << 10;
/// The memory for all files. One that does not fit is read from its start for each page.
const PACKED_BYTES_MAX: usize = 128 << 20;
/// How long the blocks are kept after the last page.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// A file that has been idle for this long makes room for another.
const IDLE_MIN: Duration = Duration::from_secs(5);

static KEPT: Mutex<Vec<KeptFile>> = Mutex::new(Vec::new());

/// Stands for the content of a compressed file.
#[derive(PartialEq)]
pub(super) struct FileKey {
    pub first_record: u64,
    pub packed_bytes: u64,
}

struct KeptFile {
    key: FileKey,
    /// `None`: the file is damaged or too large.
    blocks: Option<Arc<Blocks>>,
    used: Instant,
}

#[derive(Default)]
pub(super) struct Blocks {
    /// A gzip member for each block.
    packed: Vec<u8>,
    starts: Vec<usize>,
    /// The unpacked length.
    pub len: u64,
}

impl Blocks {
    /// The blocks of this file. `unpacked` is read only if they are not kept.
    pub fn of(key: FileKey, unpacked: impl Read) -> Option<Arc<Self>> {
        let mut all = lock(&KEPT);
        if let Some(kept) = all.iter_mut().find(|kept| kept.key == key) {
            kept.used = clock::instant();
            return kept.blocks.clone();
        }
        // Files that are read in turn must not evict each other, or each page would pack one anew.
        if taken_bytes(&all) > PACKED_BYTES_MAX / 2 {
            all.retain(|kept| clock::since(kept.used) < IDLE_MIN);
        }
        let room = PACKED_BYTES_MAX.saturating_sub(taken_bytes(&all));
        drop(all);
        let blocks = Self::pack(unpacked, room).ok().map(Arc::new);
        lock(&KEPT).push(KeptFile {
            key,
            blocks: blocks.clone(),
            used: clock::instant(),
        });
        blocks
    }

    fn pack(mut unpacked: impl Read, bytes_max: usize) -> io::Result<Self> {
        let mut blocks = Self::default();
        while blocks.packed.len() <= bytes_max {
            blocks.starts.push(blocks.packed.len());
            let mut member = GzEncoder::new(&mut blocks.packed, Compression::fast());
            let copied = io::copy(&mut unpacked.by_ref().take(BLOCK_BYTES), &mut member)?;
            member.finish()?;
            blocks.len += copied;
            if copied < BLOCK_BYTES {
                return Ok(blocks);
            }
        }
        Err(io::ErrorKind::FileTooLarge.into())
    }

    pub fn bytes_from(&self, offset: u64) -> io::Result<impl Read + '_> {
        let start = self.starts.get((offset / BLOCK_BYTES) as usize);
        let start = start.ok_or(io::ErrorKind::UnexpectedEof)?;
        let mut unpacked = MultiGzDecoder::new(&self.packed[*start..]);
        let mut before = unpacked.by_ref().take(offset % BLOCK_BYTES);
        io::copy(&mut before, &mut io::sink())?;
        Ok(unpacked)
    }
}

fn taken_bytes(all: &[KeptFile]) -> usize {
    let blocks = all.iter().flat_map(|kept| &kept.blocks);
    blocks.map(|own| own.packed.len()).sum()
}

/// Frees the blocks of a search that has ended.
pub fn sweep() {
    lock(&KEPT).retain(|kept| clock::since(kept.used) <= IDLE_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_are_paged_in_turn_are_each_read_once() {
        let key = |first_record| FileKey {
            first_record,
            packed_bytes: 1,
        };
        for file in [1, 2] {
            assert_eq!(Blocks::of(key(file), &b"lines"[..]).unwrap().len, 5);
        }
        for file in [1, 2, 1] {
            assert_eq!(Blocks::of(key(file), io::empty()).unwrap().len, 5);
        }
    }

    #[test]
    fn reading_from_any_offset_gives_the_rest() {
        for length in [0, 1, BLOCK_BYTES, 2 * BLOCK_BYTES + 7] {
            let plain: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let blocks = Blocks::pack(&plain[..], PACKED_BYTES_MAX).unwrap();
            assert_eq!(blocks.len, length);
            for offset in [0, length / 2, length.min(BLOCK_BYTES), length] {
                let mut rest = Vec::new();
                let mut reader = blocks.bytes_from(offset).unwrap();
                reader.read_to_end(&mut rest).unwrap();
                assert!(rest == plain[offset as usize..], "{offset} of {length}");
            }
        }
    }
}
