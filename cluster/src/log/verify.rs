//! Checks every byte of the log's files before the engine reads them. The engine cannot tell a torn last write from
//! damage: it either refuses both, or cuts the newest file at its first bad batch, with all that follows.
//!
//! ```text
//! file    magic · version u64 · alignment u64 (from version 2 on) · batch*
//! batch   length << 8 u64 · offset of the items u64 · (entries · CRC-32)? · items · CRC-32 ^ the file's number
//! ```
//!
//! Numbers are big-endian, checksums little-endian. Files of version 1 leave their number out of the checksum.

use super::stopped::FileEnd;
use crate::{disk, error::OpenError};
use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::Path,
};

const MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
const BATCH_HEADER_BYTES: usize = 16;
/// The endings of the engine's two series of files: what is appended, and what it has moved out of old files.
const SERIES: [&str; 2] = [".raftlog", ".rewrite"];
const NUMBER_DIGITS: usize = 16;
/// Longest file that is read: far more than a full file and one more batch.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// Longest items that are looked for behind a bad batch. This bounds the work for bytes that resemble a batch's header.
const SOUGHT_ITEMS_BYTES_MAX: usize = 16 << 10;

/// One file of the log, as it was found.
#[derive(Debug)]
pub(super) struct CheckedFile {
    /// Its name, and the end of its last sound batch before the first bad one.
    pub(super) end: FileEnd,
    pub(super) rest: Rest,
}

/// What follows the sound part of a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Rest {
    Nothing,
    /// Space that was reserved and never written.
    Unused,
    /// This many bytes of a write that was not completed, and therefore not acknowledged.
    Torn(usize),
    /// Something that was stored is lost, for this reason.
    Damaged(String),
}

/// Checks each series of files from its oldest one up to its first damage. `stopped` says how far the files reached at
/// the last clean stop.
pub(super) fn check(dir: &Path, stopped: &[FileEnd]) -> Result<Vec<CheckedFile>, OpenError> {
    let mut checked = Vec::new();
    for ending in SERIES {
        let files = series(dir, ending).map_err(disk::at(dir))?;
        let stopped = stopped.iter().find(|end| end.name.ends_with(ending));
        let newest = files.last().map(|(_, name)| name.clone());
        for (number, name) in files {
            let is_newest = Some(&name) == newest.as_ref();
            let synced = stopped.filter(|end| end.name == name);
            let synced = synced.map_or(0, |end| end.bytes);
            let file = check_file(dir, (number, name), is_newest, synced)?;
            let is_damaged = matches!(file.rest, Rest::Damaged(_));
            checked.push(file);
            if is_damaged {
                break;
            }
        }
        if let Some(end) = stopped
            && newest.is_none_or(|newest| newest < end.name)
        {
            let name = end.name.clone();
            checked.push(CheckedFile {
                end: FileEnd { name, bytes: 0 },
                rest: Rest::Damaged("it is missing".to_owned()),
            });
        }
    }
    Ok(checked)
}

/// How far the newest file of each series is sound.
pub(super) fn ends(dir: &Path) -> Result<Vec<FileEnd>, OpenError> {
    let mut ends = Vec::new();
    for ending in SERIES {
        if let Some(newest) = series(dir, ending).map_err(disk::at(dir))?.pop() {
            ends.push(check_file(dir, newest, true, 0)?.end);
        }
    }
    Ok(ends)
}

/// Numbers and names of the files that the engine reads, the oldest first. Files before a gap are obsolete ones that it
/// had kept for reuse.
fn series(dir: &Path, ending: &str) -> io::Result<Vec<(u64, String)>> {
    let mut files: Vec<(u64, String)> = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let digits = name.strip_suffix(ending);
        let digits = digits.filter(|digits| digits.len() == NUMBER_DIGITS);
        if let Some(number) = digits.and_then(|digits| digits.parse().ok()) {
            files.push((number, name));
        }
    }
    files.sort();
    let gap = files.windows(2).rposition(|two| two[0].0 + 1 != two[1].0);
    Ok(files.split_off(gap.map_or(0, |at| at + 1)))
}

fn check_file(
    dir: &Path,
    (number, name): (u64, String),
    is_newest: bool,
    synced: usize,
) -> Result<CheckedFile, OpenError> {
    let path = dir.join(&name);
    let bytes = read(&path).map_err(disk::at(&path))?;
    let (sound, signature) = sound_part(&bytes, number);
    let rest = &bytes[sound..];
    let written = without_last_zeros(rest);
    let damaged = |why: &str| Rest::Damaged(format!("at byte {sound}, {why}"));
    let rest = if sound < synced {
        damaged(&format!("of {synced} that it had at a clean stop"))
    } else if sound > 0 && rest.is_empty() {
        Rest::Nothing
    } else if !is_newest {
        damaged("and newer files follow")
    } else if written == 0 {
        Rest::Unused
    } else if (1..written).any(|at| has_sound_items(&rest[at..], signature)) {
        damaged("and complete writes follow")
    } else {
        Rest::Torn(written)
    };
    let end = FileEnd { name, bytes: sound };
    Ok(CheckedFile { end, rest })
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    if file.metadata()?.len() > FILE_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The length of the header and the sound batches after it, and what the file mixes into its checksums.
fn sound_part(file: &[u8], number: u64) -> (usize, u32) {
    let word = |at: usize| word(file, MAGIC.len() + at);
    let (mut sound, signature) = match (file.starts_with(MAGIC), word(0), word(8)) {
        (true, Some(1), _) => (MAGIC.len() + 8, 0),
        (true, Some(2), Some(0)) => (MAGIC.len() + 16, number as u32),
        _ => return (0, number as u32),
    };
    while let Some((entries, items)) = batch(&file[sound..])
        && (entries.is_empty() || has_checksum(entries, 0))
        && has_checksum(items, signature)
    {
        sound += BATCH_HEADER_BYTES + entries.len() + items.len();
    }
    (sound, signature)
}

/// Whether a batch with sound items begins here.
fn has_sound_items(bytes: &[u8], signature: u32) -> bool {
    batch(bytes).is_some_and(|(_, items)| {
        items.len() <= SOUGHT_ITEMS_BYTES_MAX && has_checksum(items, signature)
    })
}

/// The entries and the items of the batch that begins here, if its header is possible.
fn batch(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    // No batch has 4 GiB, and none is compressed.
    let [0, 0, 0, _, _, _, _, 0, ..] = bytes else {
        return None;
    };
    let length = usize::try_from(word(bytes, 0)? >> 8).ok()?;
    let items_at = usize::try_from(word(bytes, 8)?).ok()?;
    let entries = bytes.get(BATCH_HEADER_BYTES..items_at)?;
    Some((entries, bytes.get(items_at..length)?))
}

fn word(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_be_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn has_checksum(block: &[u8], signature: u32) -> bool {
    block.split_last_chunk().is_some_and(|(content, sum)| {
        !content.is_empty() && crc32fast::hash(content) ^ signature == u32::from_le_bytes(*sum)
    })
}

/// The length up to the last byte that is not 0. Megabytes of zeros are usual, so they are compared in blocks.
fn without_last_zeros(bytes: &[u8]) -> usize {
    const ZEROS: [u8; 1_024] = [0; 1_024];
    let mut bytes = bytes;
    while let Some(before) = bytes.strip_suffix(&ZEROS) {
        bytes = before;
    }
    let last = bytes.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |at| at + 1)
}
