//! Which closed file goes when there are too many: the oldest, unless one grant has filled more than half of them. Then its own
//! oldest file goes, and the lines of others in it are kept. So half of the files remain for the others, whatever one grant does.

use super::rotated::{REST, RotatedFiles, end_last_line};
use cluster_platform::sys::OpenOptionsExt as _;
use memchr::{memchr, memmem::Finder};
use std::{
    collections::HashMap,
    fs::{self, File, OpenOptions},
    io::{self, BufRead as _, BufReader, BufWriter, Read, Write as _},
    path::{Path, PathBuf},
};

const LOG: &str = "daemon::audit::retention";

const BUFFER_BYTES: usize = 256 << 10;
/// A file of an earlier run is judged by its beginning: reading them all could take minutes.
const SAMPLE_BYTES: u64 = 1 << 20;
/// How the line of an operator's change begins.
const OPERATION: &[u8] = br#"{"event":"admin""#;
/// Within a string the quotes would be escaped, so no client can forge this.
const GRANT: &[u8] = br#""grant":""#;

/// The id of a grant; empty for all clients without one.
type Author = Vec<u8>;

pub(super) struct Retention {
    closed: RotatedFiles,
    rotate_bytes: u64,
    /// The files of earlier runs, sorted.
    earlier: Vec<PathBuf>,
    /// Who has filled each file.
    filled_by: HashMap<PathBuf, Option<Author>>,
}

impl Retention {
    pub(super) fn new(open: &Path, rotate_bytes: u64) -> Self {
        let closed = RotatedFiles::beside(open);
        let earlier = closed.list().unwrap_or_default();
        Self {
            closed,
            rotate_bytes,
            earlier,
            filled_by: HashMap::new(),
        }
    }

    pub(super) fn reduce_to(&mut self, keep: usize) {
        while self.files().len() > keep && self.remove_one() {}
    }

    /// The closed files, oldest first. New ones are read.
    fn files(&mut self) -> Vec<PathBuf> {
        let files = self.closed.list().unwrap_or_default();
        self.filled_by
            .retain(|file, _| files.binary_search(file).is_ok());
        for file in files.iter().filter(|file| !is_rest(file)) {
            let read_max = self
                .earlier
                .binary_search(file)
                .map_or(u64::MAX, |_| SAMPLE_BYTES);
            let read = || filled_by(file, self.rotate_bytes, read_max).unwrap_or_default();
            self.filled_by.entry(file.clone()).or_insert_with(read);
        }
        files
    }

    /// `false`: there is no file, or it cannot be removed.
    fn remove_one(&mut self) -> bool {
        let files = self.files();
        let Some((file, author)) = self.beyond_its_share(&files) else {
            return files
                .first()
                .is_some_and(|oldest| remove(&self.closed, oldest));
        };
        let rest = self.rest_for(file, &files);
        if let Err(error) = save_others(file, author, &rest) {
            tracing::warn!(target: LOG, %error, file = %rest.display(), "audit: the lines of other grants cannot be kept");
        }
        let grant = String::from_utf8_lossy(author);
        tracing::info!(target: LOG, %grant, "audit: one grant has filled most closed files, so its lines are removed first");
        remove(&self.closed, file)
    }

    /// The oldest file of an author who has filled more than half of them.
    fn beyond_its_share<'a>(&'a self, files: &'a [PathBuf]) -> Option<(&'a PathBuf, &'a Author)> {
        let mut of_authors = HashMap::<&Author, Vec<&PathBuf>>::new();
        for file in files {
            if let Some(Some(author)) = self.filled_by.get(file) {
                of_authors.entry(author).or_default().push(file);
            }
        }
        let (author, own) = of_authors
            .into_iter()
            .find(|(_, own)| own.len() > files.len() / 2)?;
        Some((own[0], author))
    }

    /// Where the lines that are saved from this file go. They are less than half of a full one, so they fit behind those that
    /// were saved before if these are too.
    fn rest_for(&self, file: &Path, files: &[PathBuf]) -> PathBuf {
        let mut name = file.as_os_str().to_owned();
        name.push(REST);
        if let Some(newest) = files.iter().rfind(|file| is_rest(file))
            && newest
                .metadata()
                .is_ok_and(|found| found.len() <= self.rotate_bytes / 2)
        {
            // Its age is that of its newest lines. If this fails, another one is begun.
            let _ = fs::rename(newest, &name);
        }
        name.into()
    }
}

fn is_rest(file: &Path) -> bool {
    file.as_os_str()
        .as_encoded_bytes()
        .ends_with(REST.as_bytes())
}

/// Who wrote more than half of what a file can hold, if all of it is like its first bytes.
fn filled_by(file: &Path, rotate_bytes: u64, read_max: u64) -> io::Result<Option<Author>> {
    let scale = (file.metadata()?.len() as f64 / read_max as f64).max(1.0);
    let mut bytes = HashMap::<Author, u64>::new();
    each_line(File::open(file)?.take(read_max), |line, author| {
        if let Some(author) = author {
            match bytes.get_mut(author) {
                Some(sum) => *sum += line.len() as u64,
                None => drop(bytes.insert(author.into(), line.len() as u64)),
            }
        }
        Ok(())
    })?;
    let most = bytes.into_iter().max_by_key(|(_, bytes)| *bytes);
    Ok(most.and_then(|(author, bytes)| {
        (bytes as f64 * scale > rotate_bytes as f64 / 2.0).then_some(author)
    }))
}

/// Appends the lines of everybody else to `rest`, and syncs it. It is created only if there are such lines.
fn save_others(file: &Path, author: &[u8], rest: &Path) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.append(true).read(true).create(true).mode(0o600);
    let mut out = None;
    each_line(File::open(file)?, |line, of| match &mut out {
        // A process that was killed may have left a part of a line.
        _ if of == Some(author) || !line.ends_with(b"\n") => Ok(()),
        None => {
            let mut file = options.open(rest)?;
            end_last_line(&mut file)?;
            out.insert(BufWriter::new(file)).write_all(line)
        }
        Some(out) => out.write_all(line),
    })?;
    out.map_or(Ok(()), |out| out.into_inner()?.sync_all())
}

/// Visits each line with its author. The changes of operators have none.
fn each_line(
    file: impl Read,
    mut visit: impl FnMut(&[u8], Option<&[u8]>) -> io::Result<()>,
) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, file);
    let (finder, mut line) = (Finder::new(GRANT), Vec::new());
    while reader.read_until(b'\n', &mut line)? > 0 {
        let from_id = finder
            .find(&line)
            .map_or(&[][..], |at| &line[at + GRANT.len()..]);
        let id = &from_id[..memchr(b'"', from_id).unwrap_or(0)];
        visit(&line, (!line.starts_with(OPERATION)).then_some(id))?;
        line.clear();
    }
    Ok(())
}

fn remove(closed: &RotatedFiles, file: &Path) -> bool {
    match closed.remove(file) {
        Ok(()) => {
            tracing::info!(target: LOG, file = %file.display(), "audit: a closed file was removed");
            true
        }
        Err(error) => {
            tracing::warn!(target: LOG, %error, file = %file.display(), "audit: a closed file cannot be removed");
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a line: of that grant, `-` of a client without one, `!` of an operator.
    fn line(author: char) -> String {
        let line = match author {
            '-' => r#"{"event":"rejected","path":"\"grant\":\"a\""}"#.to_owned(),
            '!' => r#"{"event":"admin"}"#.to_owned(),
            _ => format!(r#"{{"event":"request","grant":"{author}"}}"#),
        };
        format!("{line}{}\n", " ".repeat(63 - line.len()))
    }

    /// Closes these files one after the other. Four are kept, and one is full with four lines.
    /// `|` is a restart.
    fn kept_of(written: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        let open = dir.path().join("audit.jsonl");
        let mut retention = Retention::new(&open, 4 * 64);
        for (at_ms, file) in (0..).zip(written.split(' ')) {
            if file == "|" {
                retention = Retention::new(&open, 4 * 64);
                continue;
            }
            fs::write(&open, file.chars().map(line).collect::<String>()).unwrap();
            retention.closed.take_in(&open, at_ms).unwrap();
            retention.reduce_to(4);
        }
        let letter = |text: &str| {
            "abcx-!"
                .chars()
                .find(|author| line(*author) == text)
                .unwrap()
        };
        let letters = |file| -> String {
            fs::read_to_string(file)
                .unwrap()
                .split_inclusive('\n')
                .map(letter)
                .collect()
        };
        let kept: Vec<_> = retention
            .closed
            .list()
            .unwrap()
            .iter()
            .map(letters)
            .collect();
        kept.join(" ")
    }

    #[test]
    fn a_part_of_a_line_does_not_spoil_the_next_one_that_is_saved() {
        let dir = tempfile::tempdir().unwrap();
        let [file, rest] = ["file", "rest"].map(|name| dir.path().join(name));
        fs::write(&file, line('x') + &line('a')).unwrap();
        fs::write(&rest, "{").unwrap();
        save_others(&file, b"x", &rest).unwrap();
        let saved = fs::read_to_string(&rest).unwrap();
        assert_eq!(saved, format!("{{\n{}", line('a')));
    }

    #[test]
    fn the_oldest_file_goes_unless_one_grant_has_filled_most() {
        for (written, kept) in [
            ("aabb bbcc aacc abca abcc bbaa", "aacc abca abcc bbaa"),
            // Files that were closed because of their age are filled by nobody.
            ("b a aa a aa a", "aa a aa a"),
            ("ab xxxx xxxx ab bc ca", "xxxx ab bc ca"),
            ("xxxx xxxx xxxx xxxx xxxx xxxx", "xxxx xxxx xxxx xxxx"),
            ("a b ab c xxxx xxxx xxxx xxxx xxxx", "ab c xxxx xxxx"),
            ("a xxax xx!x xxxx xxxx xxxx", "a a! xxxx xxxx"),
            ("b --a- -!-- ---- ---- ----", "b a! ---- ----"),
            ("xaxx xbxx xcxx xaxx xxxx xxxx xxxx xxxx", "abc a xxxx xxxx"),
            ("a b xxxx xxxx | xxxx xxxx", "a b xxxx xxxx"),
            // What was saved goes in its turn.
            ("xaxx xxxx xxxx xxxx xxxx a b c a", "a b c a"),
        ] {
            assert_eq!(kept_of(written), kept, "{written}");
        }
    }
}
