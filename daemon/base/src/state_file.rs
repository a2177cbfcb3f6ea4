//! The files in which `wrap` keeps its state. Several processes share each, so a change locks it, reads it and replaces it.

use crate::clock;
use cluster_platform::{
    atomic_file,
    sys::{DirBuilderExt as _, OpenOptionsExt as _},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    fs::{DirBuilder, File, OpenOptions, TryLockError},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

/// How long a change waits for the lock. Its owner may have been suspended.
const LOCK_WAIT: Duration = Duration::from_secs(5);
const LOCK_POLL: Duration = Duration::from_millis(2);

/// A JSON object with a member `version`.
#[derive(Clone, Debug)]
pub struct StateFile {
    pub path: PathBuf,
    /// The newest format that this build reads.
    pub version_max: u32,
    pub bytes_max: u64,
    /// What deleting a damaged file leads to, as the end of a sentence.
    pub without_it: &'static str,
}

impl StateFile {
    /// `None`: there is no such file.
    pub fn read<T: DeserializeOwned>(&self) -> io::Result<Option<T>> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let bytes = match crate::file::regular(&self.path, self.bytes_max) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let name = self.path.file_name().unwrap_or_default().display();
        let damaged =
            |_| io::Error::other(format!("{name} is damaged; delete it {}", self.without_it));
        match serde_json::from_slice(&bytes).map_err(damaged)? {
            Versioned { version } if (1..=self.version_max).contains(&version) => {
                serde_json::from_slice(&bytes).map_err(damaged)
            }
            Versioned { version } => Err(io::Error::other(format!(
                "a newer Tollgate wrote {name}, in format {version}; upgrade this one, or give it another --state"
            ))),
        }
    }

    /// Makes the directory, and keeps other processes from changing the file until the result is dropped.
    pub fn lock(&self) -> io::Result<File> {
        make_private(self.directory())?;
        let lock = private().open(self.path.with_extension("lock"))?;
        wait_for_lock(lock)
    }

    /// The file is synced: an approval that is spent must not come back after a power cut, and a mark must not go.
    pub fn write(&self, content: &impl Serialize) -> io::Result<()> {
        atomic_file::write(&self.path, &serde_json::to_vec(content)?)
    }

    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new("."))
    }

    /// Runs work on the file where it does not hold up the calls.
    pub async fn aside<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let file = self.clone();
        let done = tokio::task::spawn_blocking(move || work(&file)).await;
        done.unwrap_or_else(|error| Err(io::Error::other(error)))
            .map_err(|error| format!("{}: {error}", self.directory().display()))
    }
}

/// Locks a file or a directory against other processes, until the result is dropped.
pub fn wait_for_lock(file: File) -> io::Result<File> {
    let began = clock::instant();
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if clock::since(began) < LOCK_WAIT => {
                std::thread::sleep(LOCK_POLL)
            }
            Err(TryLockError::WouldBlock) => {
                return Err(io::Error::other("another process keeps them locked"));
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}

pub fn make_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
}

pub fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).mode(0o600);
    options
}
