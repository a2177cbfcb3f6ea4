//! One file of a trail, or one block of the records in memory, and its lines.

use super::{
    blocks::{Blocks, FileKey},
    entry::Entry,
};
use crate::hash::sha256;
use cluster_platform::sys::{FileExt as _, FileStamp};
use flate2::read::MultiGzDecoder;
use memchr::{memchr, memmem, memrchr};
use std::{
    borrow::Cow,
    fs::File,
    io::{self, BufRead as _, BufReader, Read},
    ops::{ControlFlow, Range},
    path::{Path, PathBuf},
    sync::Arc,
    time::UNIX_EPOCH,
};

/// Longest line, bytes. A record has a tenth of that at most, so a longer one counts as damaged.
const LINE_BYTES_MAX: usize = 256 << 10;
const BUFFER_BYTES: usize = 64 << 10;
/// How much is read to learn when a part of a file was written, bytes.
const PROBE_BYTES: u64 = 16 << 10;
/// The search for a time ends when it has narrowed the file down to this, bytes.
const SEARCH_BYTES: u64 = 1 << 20;
/// How much older a line may be than one that was written before it, ms: queues delay lines, and clocks are set.
const DISORDER_MS: u64 = 60_000;

const TOO_LONG: &[u8] = b"too long";
/// What only a record has, or the place of one that is lost.
const OF_RECORDS: [&[u8]; 5] = [
    b"\"event\":\"",
    b"\"decision\":\"",
    b"\"latency_us\":",
    b"\0",
    TOO_LONG,
];
/// What only log messages have: those of the gateway, of systemd and of `journalctl`.
const OF_LOGS: [&[u8]; 4] = [b"tollgate: ", b"daemon::", b"systemd[", b"-- No entries --"];

const GZIP: &[u8] = b"\x1f\x8b";
/// How the files of other compressors begin.
const COMPRESSORS: [(&[u8], &str); 4] = [
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\xfd7zXZ", "xz"),
    (b"BZh", "bzip2"),
    (b"PK\x03\x04", "zip"),
];

#[derive(Clone)]
enum Content {
    /// Opened for each reading: a trail may have more files than a process may keep open.
    /// One that logrotate may rename or compress meanwhile has its identity.
    Closed(PathBuf, Option<FileStamp>),
    /// Kept open, because it may be rotated meanwhile.
    Open(Arc<File>),
    Memory(Arc<Vec<u8>>),
    Blocks(Arc<Blocks>),
}

#[derive(Clone)]
pub(super) struct Segment {
    content: Content,
    is_gzip: bool,
    /// Whether it is the output of a gateway, with log messages among the records.
    is_mixed: bool,
    /// For people.
    pub name: String,
    /// The hash of its first record, which stays when the file is renamed or compressed.
    pub id: u64,
    /// When its first record arrived.
    pub first_ms: u64,
    /// No line was written later. Only known for files that are no longer written to.
    pub closed_ms: Option<u64>,
    /// Whether lines are in the order of their writing.
    pub is_ordered: bool,
    /// Unknown, and so the maximum, for a compressed file.
    pub len: u64,
}

/// A line without its end, and where it stands with it.
pub(super) struct Line<'a> {
    pub bytes: &'a [u8],
    pub place: Range<u64>,
}

impl Segment {
    /// `None`: it has no line. The unfinished last line of a file that `is_growing` is left for a later reading.
    pub fn open(file: File, name: String, is_growing: bool) -> io::Result<Option<Self>> {
        let found = file.metadata()?;
        let mut magic = [0; 8];
        file.read_at(&mut magic, 0)?;
        if let Some((_, program)) = COMPRESSORS.iter().find(|(own, _)| magic.starts_with(own)) {
            let why = format!("it is compressed with {program}: unpack it, or use gzip");
            return Err(io::Error::other(why));
        }
        if magic.starts_with(b"\xff\xfe") || magic.starts_with(b"\xfe\xff") {
            return Err(io::Error::other("it is in UTF-16: save it as UTF-8"));
        }
        let is_gzip = magic.starts_with(GZIP);
        let len = match (is_gzip, is_growing) {
            (true, _) => u64::MAX,
            (false, true) => whole_lines_len(&file, found.len())?,
            (false, false) => found.len(),
        };
        Self::new(Content::Open(Arc::new(file)), name, is_gzip, len)
    }

    /// What came through a pipe, which may begin anywhere in a service's log.
    pub fn piped(file: File, name: String) -> io::Result<Option<Self>> {
        Ok(Self::open(file, name, false)?.map(|segment| Self {
            is_mixed: segment.is_mixed || segment.first_ms > 0,
            ..segment
        }))
    }

    /// A file that was rotated. `is_foreign`: by another program.
    pub fn closed(path: &Path, is_foreign: bool) -> io::Result<Option<Self>> {
        let file = File::open(path).map_err(|error| moved_if(is_foreign, error))?;
        let stamp = FileStamp::of(&file).ok().filter(|_| is_foreign);
        let modified = file.metadata()?.modified()?.duration_since(UNIX_EPOCH);
        let segment = Self::open(file, path.display().to_string(), false)?;
        Ok(segment.map(|segment| Self {
            content: Content::Closed(path.to_owned(), stamp),
            closed_ms: modified.ok().map(|since| since.as_millis() as u64),
            ..segment
        }))
    }

    pub fn memory(block: Arc<Vec<u8>>) -> io::Result<Option<Self>> {
        let len = block.len() as u64;
        Self::new(Content::Memory(block), "memory".into(), false, len)
    }

    fn new(content: Content, name: String, is_gzip: bool, len: u64) -> io::Result<Option<Self>> {
        let mut segment = Self {
            content,
            is_gzip,
            is_mixed: false,
            name,
            id: 0,
            first_ms: 0,
            closed_ms: None,
            is_ordered: true,
            len,
        };
        let (mut id, mut first_ms) = (None, 0);
        let mut is_mixed = false;
        segment.lines(0..len, |line| {
            if let Some(entry) = Entry::read(line.bytes) {
                (id, first_ms) = (Some(sha256(line.bytes)), entry.unix_ms);
                return ControlFlow::Break(());
            }
            id.get_or_insert_with(|| sha256(line.bytes));
            is_mixed |= has_any(line.bytes, &OF_LOGS);
            match line.place.start < SEARCH_BYTES {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        })?;
        let id = id.and_then(|hash| hash.first_chunk().copied());
        segment.first_ms = first_ms;
        segment.is_mixed = is_mixed;
        Ok(id.map(|id| Self {
            id: u64::from_le_bytes(id),
            ..segment
        }))
    }

    /// Whether a line that is no record may have been one.
    pub fn is_damage(&self, line: &Line<'_>) -> bool {
        !has_any(line.bytes, &OF_LOGS) && !self.is_mixed || has_any(line.bytes, &OF_RECORDS)
    }

    /// Whether a part of it can be read without all before.
    pub fn can_seek(&self) -> bool {
        !self.is_gzip
    }

    /// The same lines for a page that begins at this offset, in a form that can seek if need be.
    pub fn resumed_at(&self, offset: u64) -> Cow<'_, Self> {
        let in_blocks = || {
            let file = self.file().ok()?;
            let key = FileKey {
                first_record: self.id,
                packed_bytes: file.metadata().ok()?.len(),
            };
            let blocks = Blocks::of(key, MultiGzDecoder::new(FileAt { file, offset: 0 }))?;
            Some(Self {
                len: blocks.len,
                content: Content::Blocks(blocks),
                is_gzip: false,
                ..self.clone()
            })
        };
        let is_inside = self.is_gzip && 0 < offset && offset < self.len;
        let resumed = is_inside.then(in_blocks).flatten();
        resumed.map_or(Cow::Borrowed(self), Cow::Owned)
    }

    /// A line's place, for people.
    pub fn place(&self, line: &Line<'_>) -> String {
        format!("{} at byte {}", self.name, line.place.start)
    }

    /// When the first request behind an offset ended, if that is quick to learn.
    pub fn time_at(&self, offset: u64) -> Option<u64> {
        let (mut ended_ms, offset) = (None, self.can_seek().then_some(offset)?);
        let read = self.lines(offset..offset + PROBE_BYTES, |line| {
            ended_ms = Entry::read(line.bytes).map(|entry| entry.ended_ms());
            ended_ms.map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()))
        });
        read.ok().and(ended_ms)
    }

    /// An offset before which no record arrived at `since_ms` or later.
    ///
    /// Arrivals are not sorted, but the times of writing are, and no record is written before it arrives.
    pub fn seek(&self, since_ms: u64) -> io::Result<u64> {
        let old_ms = since_ms.saturating_sub(DISORDER_MS);
        let can_search = self.can_seek() && self.is_ordered;
        if !can_search && self.closed_ms.is_some_and(|closed_ms| closed_ms < old_ms) {
            return Ok(self.len);
        }
        if !can_search || self.first_ms >= old_ms {
            return Ok(0);
        }
        let is_old_at = |offset: u64| {
            let (mut newest_ms, mut is_known) = (0, false);
            self.lines(offset..offset + PROBE_BYTES, |line| {
                if let Some(entry) = Entry::read(line.bytes) {
                    newest_ms = entry.ended_ms().max(newest_ms);
                    is_known |= entry.was_written_when_it_ended();
                }
                ControlFlow::Continue(())
            })?;
            io::Result::Ok(is_known && newest_ms < old_ms)
        };
        let (mut old, mut new) = (0, self.len);
        if new > SEARCH_BYTES && is_old_at(new - PROBE_BYTES)? {
            return Ok(new);
        }
        while new - old > SEARCH_BYTES {
            let middle = old + (new - old) / 2;
            match is_old_at(middle)? {
                true => old = middle,
                false => new = middle,
            }
        }
        Ok(old)
    }

    /// Visits the lines that begin in a range, except empty ones.
    pub fn lines(
        &self,
        range: Range<u64>,
        mut visit: impl FnMut(Line<'_>) -> ControlFlow<()>,
    ) -> io::Result<()> {
        if range.start >= self.len {
            return Ok(());
        }
        let mut at = range.start.saturating_sub(1);
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, self.bytes_from(at)?);
        if range.start > 0 {
            // A line that goes on behind the range is not followed to its end.
            let mut within = reader.by_ref().take(range.end.saturating_sub(at));
            at += within.skip_until(b'\n')? as u64;
        }
        let mut joined = Vec::new();
        let mut visit = |bytes: &[u8], place| match trimmed(bytes) {
            [] => ControlFlow::Continue(()),
            bytes => visit(Line { bytes, place }),
        };
        while at < range.end.min(self.len) {
            let (start, buffer) = (at, reader.fill_buf()?);
            let flow = if let Some(end) = memchr(b'\n', buffer) {
                at += end as u64 + 1;
                let flow = visit(&buffer[..end], start..at);
                reader.consume(end + 1);
                flow
            } else if buffer.is_empty() {
                break;
            } else {
                joined.clear();
                let mut bounded = reader.by_ref().take(LINE_BYTES_MAX as u64);
                at += bounded.read_until(b'\n', &mut joined)? as u64;
                if joined.len() == LINE_BYTES_MAX && !joined.ends_with(b"\n") {
                    at += reader.skip_until(b'\n')? as u64;
                    joined = TOO_LONG.to_vec();
                }
                visit(&joined, start..at)
            };
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn file(&self) -> io::Result<Arc<File>> {
        Ok(match &self.content {
            Content::Memory(_) | Content::Blocks(_) => return Err(io::ErrorKind::NotFound.into()),
            Content::Closed(path, None) => Arc::new(File::open(path)?),
            Content::Closed(path, Some(stamp)) => {
                let file = File::open(path).map_err(|error| moved_if(true, error))?;
                if !FileStamp::of(&file)?.is_same_file(stamp) {
                    return Err(moved_if(true, io::ErrorKind::NotFound.into()));
                }
                Arc::new(file)
            }
            Content::Open(file) => file.clone(),
        })
    }

    fn bytes_from(&self, offset: u64) -> io::Result<Box<dyn Read + '_>> {
        let file = match &self.content {
            Content::Memory(block) => {
                return Ok(Box::new(block.get(offset as usize..).unwrap_or_default()));
            }
            Content::Blocks(blocks) => return Ok(Box::new(blocks.bytes_from(offset)?)),
            Content::Closed(..) | Content::Open(_) => self.file()?,
        };
        if !self.is_gzip {
            let rest = self.len.saturating_sub(offset);
            return Ok(Box::new(FileAt { file, offset }.take(rest)));
        }
        let mut unpacked = MultiGzDecoder::new(FileAt { file, offset: 0 });
        io::copy(&mut unpacked.by_ref().take(offset), &mut io::sink())?;
        Ok(Box::new(unpacked))
    }
}

fn has_any(line: &[u8], parts: &[&[u8]]) -> bool {
    parts.iter().any(|part| memmem::find(line, part).is_some())
}

/// The records of a file that another program has taken away may be in one that was not listed.
fn moved_if(is_foreign: bool, error: io::Error) -> io::Error {
    if is_foreign && error.kind() == io::ErrorKind::NotFound {
        return io::Error::other("it was rotated during the search: search again");
    }
    error
}

/// Reads a file from an offset of its own.
struct FileAt {
    file: Arc<File>,
    offset: u64,
}

impl Read for FileAt {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

/// Without what editors add, and the zeros that a file has after a power cut or after it was truncated under its writer.
fn trimmed(line: &[u8]) -> &[u8] {
    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    let zeros = line.iter().take_while(|byte| **byte == 0).count();
    match line[zeros..].trim_ascii() {
        [] => &line[..zeros],
        rest => rest,
    }
}

/// The length of a file up to the end of its last whole line.
fn whole_lines_len(file: &File, len: u64) -> io::Result<u64> {
    for most in [1, LINE_BYTES_MAX as u64] {
        let start = len.saturating_sub(most);
        let mut tail = vec![0; (len - start) as usize];
        file.read_exact_at(&mut tail, start)?;
        match memrchr(b'\n', &tail) {
            Some(at) => return Ok(start + at as u64 + 1),
            None if start == 0 => return Ok(0),
            None => {}
        }
    }
    Ok(len)
}
