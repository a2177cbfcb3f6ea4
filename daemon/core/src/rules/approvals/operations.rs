//! How approvals are read and changed: by the cluster, or in a file of `wrap`'s state directory.

use crate::state::storage::{Operation, StorageError};
use cluster::handle::Handle;
use daemon_base::{clock, state_file::StateFile};
use proto_ledger::approval::{
    APPROVALS_MAX, Approval, ApprovalId, Approvals, Change, Details, Page, Query, Refusal,
};
use serde::{Deserialize, Serialize};
use std::{io, path::Path};

/// Version 2 adds `details`.
const VERSION: u32 = 2;
/// Longest file: an approval takes less than 128 KiB, even with every character escaped.
const FILE_BYTES_MAX: u64 = APPROVALS_MAX as u64 * (128 << 10);

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    approvals: Vec<Approval>,
    #[serde(default)]
    details: Vec<(ApprovalId, Details)>,
}

impl Operation for Query {
    type Output = Page;

    async fn in_cluster(self, handle: &Handle) -> Result<Page, StorageError> {
        Ok(handle.approvals(self).await?)
    }

    fn in_directory(self, directory: &Path) -> io::Result<Page> {
        Ok(load(&file(directory))?.read(self, clock::now().unix_ms))
    }
}

impl Operation for Change {
    type Output = Result<Approval, Refusal>;

    async fn in_cluster(self, handle: &Handle) -> Result<Self::Output, StorageError> {
        Ok(handle.change_approval(self).await?)
    }

    fn in_directory(self, directory: &Path) -> io::Result<Self::Output> {
        let file = file(directory);
        let _lock = file.lock()?;
        let mut approvals = load(&file)?;
        let before = approvals.hash();
        let changed = approvals.apply(&self, clock::now().unix_ms);
        if approvals.hash() != before {
            file.write(&Stored {
                version: VERSION,
                approvals: approvals.entries().cloned().collect(),
                details: approvals.details().collect(),
            })?;
        }
        Ok(changed)
    }
}

fn file(directory: &Path) -> StateFile {
    StateFile {
        path: directory.join("approvals.json"),
        version_max: VERSION,
        bytes_max: FILE_BYTES_MAX,
        without_it: "to be asked anew",
    }
}

fn load(file: &StateFile) -> io::Result<Approvals> {
    let stored: Option<Stored> = file.read()?;
    Ok(stored
        .map(|stored| Approvals::from_iter(stored.approvals).with_details(stored.details))
        .unwrap_or_default())
}
