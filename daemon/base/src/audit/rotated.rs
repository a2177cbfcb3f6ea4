//! Rotated files: `<path>.<time>` beside the open one. No other file is touched.

use cluster_platform::sys::{self, FileExt as _};
use proto_ledger::time::rfc3339;
use std::{
    collections::HashSet,
    ffi::OsString,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

const LOG: &str = "daemon::audit::rotated";

/// Shape of the time in a rotated file's name, `0` for any digit.
const SHAPE: &[u8] = b"00000000T000000.000Z";

/// Most files that are remembered as taken by another program.
const TAKEN_MAX: usize = 4_096;

/// Ends the name of a file with the lines that were saved from removed ones.
pub(super) const REST: &str = ".rest";

pub(super) struct RotatedFiles {
    directory: PathBuf,
    /// Name of the open file and a dot.
    prefix: OsString,
}

impl RotatedFiles {
    pub(super) fn beside(path: &Path) -> Self {
        let parent = path.parent().filter(|p| !p.as_os_str().is_empty());
        let mut prefix = path.file_name().unwrap_or_default().to_owned();
        prefix.push(".");
        Self {
            directory: parent.unwrap_or(Path::new(".")).to_owned(),
            prefix,
        }
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Renames the open file to the first free name from this time on.
    pub(super) fn take_in(&self, open: &Path, unix_ms: u64) -> io::Result<()> {
        let mut at_ms = unix_ms;
        while self.name(at_ms).try_exists()? {
            at_ms += 1;
        }
        fs::rename(open, self.name(at_ms))?;
        self.note_present(None);
        // So that the new name survives a power failure.
        let _ = sys::sync_directory(&self.directory);
        Ok(())
    }

    /// Oldest first.
    pub(super) fn list(&self) -> io::Result<Vec<PathBuf>> {
        let mut files: Vec<PathBuf> = fs::read_dir(&self.directory)?
            .filter_map(|entry| Some(entry.ok()?.path()))
            .filter(|path| self.is_closed_file(path))
            .collect();
        files.sort();
        Ok(files)
    }

    /// Those that logrotate has made of the open file or of a rotated one: `<path>.1`, `<path>-20310301.gz`. They are only read.
    pub(super) fn list_foreign(&self) -> io::Result<Vec<PathBuf>> {
        let name = self.prefix.as_encoded_bytes().strip_suffix(b".");
        let is_foreign = |path: &PathBuf| {
            let found = path.file_name().unwrap_or_default().as_encoded_bytes();
            let suffix = name.and_then(|name| found.strip_prefix(name));
            matches!(suffix, Some([b'.' | b'-', b'0'..=b'9', ..])) && !self.is_closed_file(path)
        };
        let files = fs::read_dir(&self.directory)?.filter_map(|entry| Some(entry.ok()?.path()));
        Ok(files.filter(is_foreign).collect())
    }

    /// How many bytes each of logrotate's files may hold, modulo 2^32. That recognises a file
    /// under any name, and after gzip.
    pub(super) fn foreign_lengths(&self) -> HashSet<u32> {
        let lengths = |path: PathBuf| {
            let file = File::open(path)?;
            let length = file.metadata()?.len();
            // A gzip file ends with the length of its content, modulo 2^32 (RFC 1952).
            let mut end = [0; 4];
            file.read_exact_at(&mut end, length.saturating_sub(4))?;
            io::Result::Ok([length as u32, u32::from_le_bytes(end)])
        };
        let files = self.list_foreign().unwrap_or_default().into_iter();
        files.flat_map(lengths).flatten().collect()
    }

    /// Notes that another program has taken the open file away, so that readers miss it once
    /// they cannot find it.
    pub(super) fn note_taken(&self, bytes: u64, unix_ms: u64) -> io::Result<()> {
        let known = fs::read_to_string(self.note("taken")).unwrap_or_default();
        let mut lines: Vec<&str> = known.lines().collect();
        if lines.len() >= TAKEN_MAX {
            if let Some(until_ms) = self.deleted_until_ms() {
                self.note_deleted(until_ms)?;
            }
            lines.drain(..TAKEN_MAX / 2);
        }
        let new = format!("{unix_ms} {}\n", bytes as u32);
        lines.push(&new);
        fs::write(self.note("taken"), lines.join("\n"))
    }

    /// A note for readers. Its name begins with a dot, so collectors skip it.
    fn note(&self, name: &str) -> PathBuf {
        self.directory.join(OsString::from_iter([
            ".".as_ref(),
            &*self.prefix,
            name.as_ref(),
        ]))
    }

    /// When the newest of the deleted files was last written, whoever has deleted it.
    pub(super) fn deleted_until_ms(&self) -> Option<u64> {
        let read = |name| fs::read_to_string(self.note(name)).unwrap_or_default();
        // logrotate adds an ending to the name of a file that it moves or compresses.
        let moved = self.list_foreign().unwrap_or_default();
        let missing_ms = |line: &str| {
            let (written_ms, name) = line.split_once(' ')?;
            let is_moved = moved.iter().any(|file| {
                file.file_name()
                    .unwrap_or_default()
                    .to_string_lossy()
                    .starts_with(name)
            });
            written_ms
                .parse::<u64>()
                .ok()
                .filter(|_| !is_moved && !self.directory.join(name).exists())
        };
        let lengths = self.foreign_lengths();
        let lost_ms = |line: &str| {
            let (taken_ms, bytes) = line.split_once(' ')?;
            let is_lost = !lengths.contains(&bytes.parse().ok()?);
            taken_ms.parse().ok().filter(|_| is_lost)
        };
        read("present")
            .lines()
            .filter_map(missing_ms)
            .chain(read("taken").lines().filter_map(lost_ms))
            .max()
            .max(read("deleted").trim().parse().ok())
    }

    /// Notes which closed files there are, and the open one of a gateway that stops, so that readers miss none in silence.
    pub(super) fn note_present(&self, open: Option<&Path>) {
        let line = |file: &Path| {
            let name = file
                .file_name()?
                .to_str()
                .filter(|name| !name.ends_with(REST))?;
            Some(format!("{} {name}\n", modified_ms(file).ok()?))
        };
        let closed = self.list().unwrap_or_default();
        let lines: String = closed
            .iter()
            .map(PathBuf::as_path)
            .chain(open)
            .filter_map(line)
            .collect();
        if lines.is_empty() && !self.note("present").exists() {
            return;
        }
        let noted = self
            .deleted_until_ms()
            .map_or(Ok(()), |until_ms| self.note_deleted(until_ms));
        if let Err(error) = noted.and_then(|()| fs::write(self.note("present"), lines)) {
            tracing::warn!(target: LOG, %error, "audit: the list of its files cannot be noted for readers");
        }
    }

    /// Deletes a closed file, and notes that for readers.
    pub(super) fn remove(&self, file: &Path) -> io::Result<()> {
        let until_ms = modified_ms(file)?;
        fs::remove_file(file)?;
        self.note_deleted(until_ms)
    }

    /// Tells readers that records up to this time are gone.
    pub(super) fn note_deleted(&self, until_ms: u64) -> io::Result<()> {
        let until_ms = self.deleted_until_ms().unwrap_or(0).max(until_ms);
        fs::write(self.note("deleted"), format!("{until_ms}\n"))
    }

    fn name(&self, unix_ms: u64) -> PathBuf {
        let mut name = self.prefix.clone();
        name.push(rfc3339(unix_ms).replace(['-', ':'], ""));
        self.directory.join(name)
    }

    fn is_closed_file(&self, path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default().as_encoded_bytes();
        let Some(time) = name.strip_prefix(self.prefix.as_encoded_bytes()) else {
            return false;
        };
        let time = time.strip_suffix(REST.as_bytes()).unwrap_or(time);
        let fits = |(byte, shape): (&u8, &u8)| match shape {
            b'0' => byte.is_ascii_digit(),
            other => byte == other,
        };
        time.len() == SHAPE.len() && time.iter().zip(SHAPE).all(fits)
    }
}

fn modified_ms(file: &Path) -> io::Result<u64> {
    let since = file
        .metadata()?
        .modified()?
        .duration_since(std::time::UNIX_EPOCH);
    Ok(since.unwrap_or_default().as_millis() as u64)
}

/// A full disk, or a process that was killed, may have left a part of a line, which must not spoil the next one.
pub(super) fn end_last_line(file: &mut File) -> io::Result<()> {
    let mut last = *b"\n";
    if let Some(at) = file.metadata()?.len().checked_sub(1) {
        file.read_exact_at(&mut last, at)?;
    }
    match &last {
        b"\n" => Ok(()),
        _ => file.write_all(b"\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_with_the_exact_shape_of_a_name_are_listed() {
        let dir = tempfile::tempdir().unwrap();
        let open = dir.path().join("audit.jsonl");
        let closed = RotatedFiles::beside(&open);
        let others = [
            "audit.jsonl",
            "audit.jsonl.1",
            "audit.jsonl.20260728T092000.125Z.gz",
            "audit.jsonl.2026x728T092000.125Z",
            "other.jsonl.20260728T092000.125Z",
        ];
        for name in others {
            fs::write(dir.path().join(name), "x").unwrap();
        }
        assert!(closed.list().unwrap().is_empty());
        for at_ms in [1_785_230_400_125, 1_785_230_400_125, 1_785_230_399_000] {
            fs::write(&open, "x").unwrap();
            closed.take_in(&open, at_ms).unwrap();
        }
        let names = |closed: &RotatedFiles| -> Vec<String> {
            let name = |p: PathBuf| p.file_name().unwrap().to_str().unwrap().to_owned();
            closed.list().unwrap().into_iter().map(name).collect()
        };
        assert_eq!(
            names(&closed),
            [
                "audit.jsonl.20260728T091959.000Z",
                "audit.jsonl.20260728T092000.125Z",
                "audit.jsonl.20260728T092000.126Z"
            ]
        );
    }

    #[test]
    fn a_file_that_somebody_else_deletes_is_missed_and_a_compressed_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let open = dir.path().join("audit.jsonl");
        let closed = RotatedFiles::beside(&open);
        for at_ms in [1, 2] {
            fs::write(&open, "line\n").unwrap();
            closed.take_in(&open, at_ms).unwrap();
        }
        fs::rename(closed.name(1), closed.name(1).with_added_extension("gz")).unwrap();
        assert_eq!(closed.deleted_until_ms(), None);
        let written_ms = modified_ms(&closed.name(2)).ok();
        fs::remove_file(closed.name(2)).unwrap();
        assert_eq!(closed.deleted_until_ms(), written_ms);
        closed.note_present(None);
        assert_eq!(closed.deleted_until_ms(), written_ms);
    }
}
