//! Reads audit lines again: from a file and its rotated ones, or from memory. Everything here blocks.
//!
//! A line is written when its request ends, and carries the time of its arrival. So lines are read in the order of their
//! writing, and a [`Cursor`] is a place in that order: whoever continues there misses no long call and sees none twice.

pub mod blocks;
mod cursor;
mod effects;
mod entry;
mod filter;
pub mod merge;
mod page;
mod search;
mod segment;
mod usage;
pub mod when;

pub use cursor::Cursor;
pub use effects::{
    RULE_FIELDS, RuleEffect, posture_clause, rule_effects, rule_fields, rule_summary,
};
pub use entry::Entry;
pub use filter::check_filter;
pub use merge::merge;
pub use page::Question;
pub use usage::{Census, Group, Totals};

use super::{
    recent::Recent,
    rotated::{REST, RotatedFiles},
};
use filter::Filter;
use segment::Segment;
use std::{
    collections::HashSet,
    fmt,
    fs::File,
    io,
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
};

const NEWEST_BYTES: u64 = 8 << 20;

/// Where records are.
#[derive(Clone, Debug)]
pub enum Source {
    /// A file and its rotated ones.
    File(PathBuf),
    /// The same while it is written to: an unfinished last line is no damage.
    Growing(PathBuf),
    /// A file without a path, and what to call it.
    Unnamed(Arc<File>, String),
    Memory(Arc<Recent>),
}

/// The records of a source at one moment.
pub struct Trail {
    /// Oldest first.
    segments: Vec<Segment>,
    /// Files that cannot be read, and why.
    problems: Vec<String>,
    is_in_memory: bool,
    /// Files with the records up to this time were deleted, milliseconds since 1970.
    deleted_until_ms: Option<u64>,
    /// The same for records that were kept in memory.
    forgotten_until_ms: Option<u64>,
    earlier_sink: Option<super::moved::EarlierSink>,
}

/// A place between two lines. It stays valid when its file is rotated or compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Position {
    segment: u64,
    /// Tells where the segment was, once it is deleted.
    first_ms: u64,
    offset: u64,
}

impl Source {
    pub fn open(&self) -> Trail {
        let mut trail = Trail {
            segments: Vec::new(),
            problems: Vec::new(),
            is_in_memory: matches!(self, Self::Memory(_)),
            deleted_until_ms: None,
            forgotten_until_ms: None,
            earlier_sink: None,
        };
        match self {
            Self::File(path) => trail.add_files(path, false),
            Self::Growing(path) => trail.add_files(path, true),
            Self::Unnamed(file, name) => {
                let file = file.try_clone();
                trail.add(
                    name,
                    file.and_then(|file| Segment::piped(file, name.clone())),
                );
            }
            Self::Memory(recent) => {
                for block in recent.blocks() {
                    trail.add("memory", Segment::memory(block));
                }
                trail.forgotten_until_ms = recent.forgotten_until_ms(trail.oldest_ms());
            }
        }
        trail
    }
}

/// The rotated files of an audit file.
pub fn rotated_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let beside = RotatedFiles::beside(path);
    Ok([beside.list()?, beside.list_foreign()?].concat())
}

impl Trail {
    /// Tells the trail of the sink that has the records before its own.
    pub(super) fn after(mut self, earlier: Option<&super::moved::EarlierSink>) -> Self {
        let reaches_back = |until_ms| {
            self.oldest_ms()
                .is_some_and(|oldest_ms| oldest_ms < until_ms)
        };
        self.earlier_sink = earlier
            .filter(|sink| !(sink.is_gone() && reaches_back(sink.until_ms)))
            .cloned();
        self
    }

    /// Notes that records wait for the sink, so that no answer counts as complete.
    pub fn note_waiting(&mut self) {
        let why =
            "the newest records are not written yet, and are missing here: see `tollgate status`";
        self.problems.push(why.to_owned());
    }

    fn add(&mut self, name: impl fmt::Display, segment: io::Result<Option<Segment>>) {
        match segment {
            Ok(segment) => self.segments.extend(segment),
            Err(error) => self.note(name, &error),
        }
    }

    fn note(&mut self, name: impl fmt::Display, error: &io::Error) {
        // Old files are deleted at any time.
        if error.kind() != io::ErrorKind::NotFound {
            self.problems
                .push(format!("{name} cannot be read: {error}"));
        }
    }

    fn add_files(&mut self, path: &Path, is_growing: bool) {
        // It is opened first: if it is rotated meanwhile, it is found twice instead of never.
        let name = path.display().to_string();
        let open = File::open(path).and_then(|file| Segment::open(file, name.clone(), is_growing));
        let beside = RotatedFiles::beside(path);
        self.deleted_until_ms = beside.deleted_until_ms();
        let listed = beside
            .list()
            .and_then(|own| Ok((own, beside.list_foreign()?)));
        let (own, mut foreign) = listed.unwrap_or_else(|error| {
            self.note(beside.directory().display(), &error);
            Default::default()
        });
        foreign.sort();
        for (files, is_foreign) in [(&own, false), (&foreign, true)] {
            for file in files.iter().filter(|file| file.is_file()) {
                self.add(file.display(), Segment::closed(file, is_foreign));
            }
        }
        for segment in &mut self.segments {
            if segment.name.trim_end_matches(".gz").ends_with(REST) {
                // It may begin with the same line as the file that it was saved from.
                (segment.id, segment.is_ordered) = (!segment.id, false);
            }
        }
        if !foreign.is_empty() {
            self.segments.sort_by_key(|segment| segment.first_ms);
            // While a file is being compressed it has two names.
            self.segments.dedup_by_key(|segment| segment.id);
        }
        let is_listed = |open: &Segment| self.segments.iter().any(|closed| closed.id == open.id);
        let open = open.map(|open| open.filter(|open| !is_listed(open)));
        self.add(name, open);
    }

    /// The requests in the newest lines, which are more than the writer ever writes at once.
    pub(super) fn newest_requests(&self) -> HashSet<u128> {
        let (mut found, mut left) = (HashSet::new(), NEWEST_BYTES);
        for segment in self
            .segments
            .iter()
            .rev()
            .filter(|segment| segment.can_seek())
        {
            let _ = segment.lines(segment.len.saturating_sub(left)..segment.len, |line| {
                let request = Entry::read(line.bytes).and_then(|entry| entry.request);
                found.extend(request.and_then(|id| u128::from_str_radix(&id, 16).ok()));
                std::ops::ControlFlow::Continue(())
            });
            left = left.saturating_sub(segment.len);
        }
        found
    }

    /// Notes what the trail lacks of the span that a question names.
    fn note_gaps(&mut self, filter: &filter::Filter) {
        let is_asked = |until_ms: &u64| (1..=*until_ms).contains(&filter.asked_since_ms);
        self.problems
            .extend(self.deleted_until_ms.filter(is_asked).map(deleted));
        if let Some(until_ms) = self.forgotten_until_ms.filter(is_asked) {
            let until = proto_ledger::time::rfc3339(until_ms);
            self.problems.push(format!(
                "the records before {until} are no longer in memory"
            ));
        }
        let earlier = self
            .earlier_sink
            .iter()
            .filter(|sink| is_asked(&sink.until_ms));
        self.problems.extend(earlier.map(|sink| sink.remark()));
        for grant in filter.unrecorded.take() {
            self.problems.push(format!(
                "grant {grant} was denied over 600 times in a minute, and the rest of those requests were only counted: \
                 `tollgate audit --denied` shows how many"
            ));
        }
    }

    /// When the oldest record arrived.
    pub fn oldest_ms(&self) -> Option<u64> {
        let times = self.segments.iter().map(|segment| segment.first_ms);
        times.filter(|first_ms| *first_ms > 0).min()
    }

    /// The position behind the newest line.
    fn end(&self) -> Position {
        let last = self.segments.last();
        last.map_or_else(Position::default, |last| Position::at(last, last.len))
    }

    /// The index of a segment and an offset in it. A position in a deleted segment is at the start of the next one.
    fn locate(&self, position: Position) -> (usize, u64) {
        let mut segments = self.segments.iter();
        match segments.rposition(|segment| segment.id == position.segment) {
            Some(index) => (index, position.offset.min(self.segments[index].len)),
            None => {
                let is_before = |segment: &&Segment| segment.first_ms < position.first_ms;
                (self.segments.iter().take_while(is_before).count(), 0)
            }
        }
    }
}

fn deleted(until_ms: u64) -> String {
    format!(
        "files with records up to {} were deleted, by the gateway under `audit.sink.file.keep` or by another program, which may have moved them elsewhere",
        proto_ledger::time::rfc3339(until_ms)
    )
}

impl Position {
    fn at(segment: &Segment, offset: u64) -> Self {
        Self {
            segment: segment.id,
            first_ms: segment.first_ms,
            offset,
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:x}-{:x}-{:x}",
            self.segment, self.first_ms, self.offset
        )
    }
}

impl FromStr for Position {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut numbers = text
            .splitn(3, '-')
            .map(|part| u64::from_str_radix(part, 16));
        let mut next = || numbers.next().and_then(Result::ok).ok_or(());
        Ok(Self {
            segment: next()?,
            first_ms: next()?,
            offset: next()?,
        })
    }
}
