//! A trail that several processes append to, without a writer's thread: that of `tollgate wrap`.

use super::rotated::{RotatedFiles, end_last_line};
use crate::{clock, sys::files::create_private_directory};
use cluster_platform::sys::{self, FileStamp, OpenOptionsExt as _};
use std::{
    fs::{self, File, TryLockError},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

/// The file is rotated when it has reached this, bytes.
const ROTATE_BYTES: u64 = 8 << 20;
/// Rotated files that are kept.
const KEEP: usize = 4;
/// How long a line waits for the lock. Its holder may have been suspended, and appending is safe without it.
const LOCK_WAIT: Duration = Duration::from_millis(100);
const LOCK_POLL: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub struct SharedFile {
    path: PathBuf,
    last: Mutex<Option<LastWritten>>,
}

/// The file as this process has left it. While nobody else has touched it, the next line needs neither a lock nor another open.
#[derive(Debug)]
struct LastWritten {
    file: File,
    inode: u64,
    bytes: u64,
}

impl SharedFile {
    /// Its name in a state directory.
    pub const NAME: &str = "audit.jsonl";

    pub fn in_directory(directory: &Path) -> Self {
        Self {
            path: directory.join(Self::NAME),
            last: Mutex::default(),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Appends whole lines, and makes the file and its directory if they are missing.
    pub fn append(&self, lines: &[u8]) -> io::Result<()> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let is_untouched = |last: &LastWritten| {
            last.bytes + (lines.len() as u64) < ROTATE_BYTES
                && FileStamp::at(&self.path)
                    .is_ok_and(|found| found.inode == last.inode && found.length == last.bytes)
        };
        *last = match last.take().filter(is_untouched) {
            Some(mut kept) => {
                kept.file.write_all(lines)?;
                kept.bytes += lines.len() as u64;
                Some(kept)
            }
            None => self.open_and_append(lines)?,
        };
        Ok(())
    }

    fn open_and_append(&self, lines: &[u8]) -> io::Result<Option<LastWritten>> {
        let closed = RotatedFiles::beside(&self.path);
        let (mut file, lock) = self.open().or_else(|_| {
            create_private_directory(closed.directory())?;
            self.open()
        })?;
        end_last_line(&mut file)?;
        file.write_all(lines)?;
        let Ok(written) = FileStamp::of(&file) else {
            return Ok(None);
        };
        // The lines are written, so a rotation that fails is only tried again.
        if lock.is_some()
            && written.length >= ROTATE_BYTES
            && closed.take_in(&self.path, clock::now().unix_ms).is_ok()
        {
            for old in closed.list().iter().flatten().rev().skip(KEEP) {
                let _ = fs::remove_file(old);
            }
        }
        let is_unlocked = lock.is_none_or(|lock| lock.unlock().is_ok());
        Ok(is_unlocked.then(|| LastWritten {
            file,
            inode: written.inode,
            bytes: written.length,
        }))
    }

    /// Also returns the lock with which this process alone may rotate it, if it has got that.
    fn open(&self) -> io::Result<(File, Option<File>)> {
        if self.path.metadata().is_ok_and(|found| !found.is_file()) {
            return Err(io::Error::other("it is not a regular file"));
        }
        let (mut options, began) = (File::options(), clock::instant());
        options.append(true).read(true).create(true).mode(0o600);
        loop {
            let file = options.open(&self.path)?;
            let lock = sys::advisory_lock(&file, &self.path)?;
            // Some file systems have no locks.
            let is_free = !matches!(lock.try_lock(), Err(TryLockError::WouldBlock));
            let open = FileStamp::of(&file)?;
            if is_free && FileStamp::at(&self.path).is_ok_and(|found| found.inode == open.inode) {
                return Ok((file, Some(lock)));
            }
            if clock::since(began) >= LOCK_WAIT {
                // A file that was rotated meanwhile may be locked by this process.
                let _ = lock.unlock();
                return Ok((file, None));
            }
            std::thread::sleep(LOCK_POLL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kept_file_is_given_up_when_another_process_has_written_or_removed_it() {
        let dir = tempfile::tempdir().unwrap();
        let [own, other] = [(); 2].map(|()| SharedFile::in_directory(dir.path()));
        for (file, text) in [(&own, "a\n"), (&own, "b\n"), (&other, "cut"), (&own, "c\n")] {
            file.append(text.as_bytes()).unwrap();
        }
        assert_eq!(fs::read(own.path()).unwrap(), b"a\nb\ncut\nc\n");
        File::open(own.path()).unwrap().try_lock().unwrap();
        fs::remove_file(own.path()).unwrap();
        own.append(b"d\n").unwrap();
        assert_eq!(fs::read(own.path()).unwrap(), b"d\n");
    }
}
