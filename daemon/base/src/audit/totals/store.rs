//! The parts that a node has, each in a file `<date>_<id>` of its data directory's `usage`.

use super::{Day, Header, PART_BYTES_MAX, part::Part};
use crate::{file, lock, state_file::make_private};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read as _},
    path::PathBuf,
    sync::Mutex,
};

pub struct Store {
    directory: PathBuf,
    headers: Mutex<BTreeMap<(Day, u64), Header>>,
    /// Held while a file is replaced, so that an older copy cannot overtake a newer one.
    writing: Mutex<()>,
}

impl Store {
    pub(super) fn open(directory: PathBuf) -> io::Result<Self> {
        let mut headers = BTreeMap::new();
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            entries => Some(entries?),
        };
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            let Some((day, id)) = entry.file_name().to_str().and_then(read_name) else {
                continue;
            };
            let mut start = Vec::new();
            let read = File::open(entry.path())
                .and_then(|own| own.take(Header::BYTES_MAX).read_to_end(&mut start));
            let header = read
                .ok()
                .and_then(|_| Header::decode(&start))
                .map(|(header, _)| header);
            let header = header.filter(|own| (own.day, own.id) == (day, id));
            headers.insert((day, id), header.unwrap_or(Header::of_damaged(day, id)));
        }
        Ok(Self {
            directory,
            headers: headers.into(),
            writing: Mutex::default(),
        })
    }

    fn path(&self, header: &Header) -> PathBuf {
        self.directory
            .join(format!("{}_{:016x}", header.day, header.id))
    }

    /// Those of this day and of later ones, by day.
    pub fn headers(&self, from: Day) -> Vec<Header> {
        lock(&self.headers)
            .range((from, 0)..)
            .map(|(_, header)| *header)
            .collect()
    }

    pub(super) fn has(&self, day: Day, id: u64) -> bool {
        lock(&self.headers).contains_key(&(day, id))
    }

    /// Whether a part is newer than this node's copy.
    pub(super) fn wants(&self, header: &Header) -> bool {
        let headers = lock(&self.headers);
        headers
            .get(&(header.day, header.id))
            .is_none_or(|own| own.revision < header.revision)
    }

    /// The bytes of a part, which may be newer than this header by now.
    pub fn read(&self, header: &Header) -> io::Result<Vec<u8>> {
        file::regular(&self.path(header), PART_BYTES_MAX as u64)
    }

    /// Notes that a part's bytes cannot be read, so that the next copy takes their place.
    pub(super) fn note_damage(&self, header: &Header) {
        let damaged = Header::of_damaged(header.day, header.id);
        lock(&self.headers).insert((header.day, header.id), damaged);
    }

    /// Stores a part, unless this node has it already. This blocks.
    pub fn put(&self, bytes: &[u8]) -> io::Result<()> {
        let (header, _) = Header::decode(bytes).ok_or(io::ErrorKind::InvalidData)?;
        let _writing = lock(&self.writing);
        if self.wants(&header) {
            make_private(&self.directory)?;
            cluster_platform::atomic_file::write(&self.path(&header), bytes)?;
            lock(&self.headers).insert((header.day, header.id), header);
        }
        Ok(())
    }

    /// Marks the days from `first` to today, and today in any case. This blocks.
    pub fn mark_incomplete(&self, first: Day, today: Day) -> io::Result<()> {
        let first = first.clamp(today.before(Day::KEPT), today);
        (first.0..=today.0).try_for_each(|day| self.put(&Part::lacking(Day(day)).encode()))
    }

    /// Deletes the oldest days. It counts the days that it has, so a wrong clock deletes none.
    pub fn sweep(&self) -> io::Result<()> {
        let _writing = lock(&self.writing);
        let all = self.headers(Day(0));
        let days: BTreeSet<_> = all.iter().map(|header| header.day).collect();
        // Tomorrow may have a part already.
        let oldest = days.into_iter().nth_back(Day::KEPT as usize);
        for header in all.iter().take_while(|header| Some(header.day) < oldest) {
            lock(&self.headers).remove(&(header.day, header.id));
            fs::remove_file(self.path(header))?;
        }
        Ok(())
    }
}

fn read_name(name: &str) -> Option<(Day, u64)> {
    let (date, id) = name.split_once('_')?;
    Day::parse(date).zip(u64::from_str_radix(id, 16).ok())
}
