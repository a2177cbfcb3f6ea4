//! The file `stopped`: how far the log reached at the last clean stop. Nothing before that can be a torn write.
//!
//! ```text
//! tollgate-stopped-1 <CRC-32 of the other lines, hexadecimal>
//! <name of a file> <its length>
//! ```
//!
//! It says nothing about the latest run, and is never removed. The log only grows, so it stays true when the node is
//! killed later, or is run by a version that does not know the file.

use cluster_platform::atomic_file;
use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

pub(super) const NAME: &str = "stopped";
const MAGIC: &str = "tollgate-stopped-1";
const BYTES_MAX: u64 = 4 << 10;

/// How far a file of the log is sound.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FileEnd {
    pub(super) name: String,
    pub(super) bytes: usize,
}

/// Records these ends, which must be on disk.
pub(super) fn write(dir: &Path, ends: &[FileEnd]) -> io::Result<()> {
    let line = |end: &FileEnd| format!("{} {}\n", end.name, end.bytes);
    let lines: String = ends.iter().map(line).collect();
    let head = head(&lines) + "\n";
    atomic_file::write(
        &dir.join(NAME),
        &[head.as_bytes(), lines.as_bytes()].concat(),
    )
}

/// The recorded ends. Without a usable file there are none, as if the node had never stopped cleanly.
pub(super) fn read(dir: &Path) -> Vec<FileEnd> {
    let path = dir.join(NAME);
    let mut text = String::new();
    let read = File::open(&path).and_then(|file| file.take(BYTES_MAX).read_to_string(&mut text));
    let why = match (read, parse(&text)) {
        (Ok(_), Some(ends)) => return ends,
        (Ok(_), None) => "it is damaged, or of a newer version".to_owned(),
        (Err(error), _) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
        (Err(error), _) => error.to_string(),
    };
    let path = path.display();
    tracing::warn!("{path} is ignored ({why}): the log is checked as after an unclean stop");
    Vec::new()
}

fn parse(text: &str) -> Option<Vec<FileEnd>> {
    let (first, lines) = text.split_once('\n')?;
    if first != head(lines) {
        return None;
    }
    let end = |line: &str| {
        let (name, bytes) = line.split_once(' ')?;
        let (name, bytes) = (name.to_owned(), bytes.parse().ok()?);
        Some(FileEnd { name, bytes })
    };
    lines.lines().map(end).collect()
}

fn head(lines: &str) -> String {
    format!("{MAGIC} {:08x}", crc32fast::hash(lines.as_bytes()))
}
