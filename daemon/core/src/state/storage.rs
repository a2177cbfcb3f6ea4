//! Where approvals, marks, pins and credentials are kept: in the cluster, or in a directory that
//! the commands of one user share.
//!
//! Each of the four states what it reads and writes as an [`Operation`], and has a [`Storage`] run
//! it. The rules above that, such as comparing before writing, are the same for both.

use cluster::handle::{Error, Handle};
use proto_ledger::time::Now;
use std::{
    io,
    path::{Path, PathBuf},
};

#[derive(Clone, Debug)]
pub enum Storage {
    Cluster(Handle),
    Directory(PathBuf),
}

/// One read or one change, as each kind of storage carries it out.
pub trait Operation: Send + 'static {
    type Output: Send + 'static;

    fn in_cluster(
        self,
        handle: &Handle,
    ) -> impl Future<Output = Result<Self::Output, StorageError>> + Send;

    /// Runs on a thread that may block, and to its end even if nobody waits for it any more.
    fn in_directory(self, directory: &Path) -> io::Result<Self::Output>;
}

/// Its text is the end of a sentence.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(transparent)]
    Cluster(#[from] Error),
    #[error("{}: {error}", directory.display())]
    Directory {
        directory: PathBuf,
        error: io::Error,
    },
    /// The cluster has answered, but what it holds cannot be used or changed.
    #[error("{0}")]
    Content(String),
}

impl Storage {
    pub async fn run<O: Operation>(&self, operation: O) -> Result<O::Output, StorageError> {
        let directory = match self {
            Self::Cluster(handle) => return operation.in_cluster(handle).await,
            Self::Directory(directory) => directory,
        };
        let path = directory.clone();
        tokio::task::spawn_blocking(move || operation.in_directory(&path))
            .await
            .unwrap_or_else(|error| Err(io::Error::other(error)))
            .map_err(|error| StorageError::Directory {
                directory: directory.clone(),
                error,
            })
    }

    /// The time on which all who share the storage agree, in milliseconds since 1970.
    pub fn now_ms(&self, now: Now) -> u64 {
        self.handle()
            .map_or(now.unix_ms, |handle| handle.ledger_ms(now))
    }

    pub fn handle(&self) -> Option<&Handle> {
        match self {
            Self::Cluster(handle) => Some(handle),
            Self::Directory(_) => None,
        }
    }

    pub fn directory(&self) -> Option<&Path> {
        match self {
            Self::Cluster(_) => None,
            Self::Directory(directory) => Some(directory),
        }
    }
}

/// Visits the records of the cluster's vault whose keys begin with `prefix`, a page at a time.
pub(crate) async fn for_each_record(
    cluster: &Handle,
    prefix: &str,
    mut visit: impl FnMut(proto_ledger::vault::Record),
) -> Result<(), cluster::handle::Error> {
    let mut after = String::new();
    loop {
        let query = proto_ledger::vault::Query::List {
            prefix: prefix.to_owned(),
            after,
            most: u32::MAX,
        };
        let page = cluster.vault(query).await?;
        let has_more = page.total > page.records.len() as u64;
        let next = page.records.last().filter(|_| has_more);
        let next = next.map(|last| last.key.to_string());
        page.records.into_iter().for_each(&mut visit);
        match next {
            Some(key) => after = key,
            None => return Ok(()),
        }
    }
}
