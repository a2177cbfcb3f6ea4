//! A trail that several processes append to, without a writer's thread: that of `tollgate wrap`.

use super::rotated::{RotatedFiles, end_last_line};
use crate::{clock, sys::files::create_private_directory};
use std::{
    fs::{self, File, TryLockError},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// The file is rotated when it has reached this, bytes.
const ROTATE_BYTES: u64 = 8 << 20;
/// Rotated files that are kept.
const KEEP: usize = 4;
/// How long a line waits for the lock. Its holder may have been suspended, and appending is safe without it.
const LOCK_WAIT: Duration = Duration::from_millis(100);
const LOCK_POLL: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub struct SharedFile(PathBuf);

impl SharedFile {
    /// Its name in a state directory.
    pub const NAME: &str = "audit.jsonl";

    pub fn in_directory(directory: &Path) -> Self {
        Self(directory.join(Self::NAME))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Appends whole lines, and makes the file and its directory if they are missing.
    pub fn append(&self, lines: &[u8]) -> io::Result<()> {
        let closed = RotatedFiles::beside(&self.0);
        let (mut file, is_locked) = self.open().or_else(|_| {
            create_private_directory(closed.directory())?;
            self.open()
        })?;
        end_last_line(&mut file)?;
        file.write_all(lines)?;
        // The lines are written, so a rotation that fails is only tried again.
        if is_locked
            && file.metadata().is_ok_and(|file| file.len() >= ROTATE_BYTES)
            && closed.take_in(&self.0, clock::now().unix_ms).is_ok()
        {
            for old in closed.list().iter().flatten().rev().skip(KEEP) {
                let _ = fs::remove_file(old);
            }
        }
        Ok(())
    }

    /// Also returns whether this process alone may rotate it, until it is closed.
    fn open(&self) -> io::Result<(File, bool)> {
        if self.0.metadata().is_ok_and(|found| !found.is_file()) {
            return Err(io::Error::other("it is not a regular file"));
        }
        let (mut options, began) = (File::options(), Instant::now());
        options.append(true).read(true).create(true).mode(0o600);
        loop {
            let file = options.open(&self.0)?;
            // Some file systems have no locks.
            let is_free = !matches!(file.try_lock(), Err(TryLockError::WouldBlock));
            let inode = file.metadata()?.ino();
            let is_locked = is_free && self.0.metadata().is_ok_and(|found| found.ino() == inode);
            if is_locked || began.elapsed() >= LOCK_WAIT {
                return Ok((file, is_locked));
            }
            std::thread::sleep(LOCK_POLL);
        }
    }
}
