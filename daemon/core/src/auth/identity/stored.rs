//! The last good keys and metadata of each issuer, in the data directory: a node that starts while a provider is down knows them.

use super::Metadata;
use cluster_platform::atomic_file;
use daemon_base::{
    file,
    hash::fingerprint,
    view::{Issuer, KeySource},
};
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

const LOG: &str = "daemon::identity::stored";

/// Below the data directory.
pub(super) const DIRECTORY: &str = "issuers";
const VERSION: u32 = 1;
const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Deserialize, Serialize)]
pub(super) struct Stored {
    version: u32,
    issuer: String,
    /// `auth.jwks`, if the keys came from there.
    jwks: Option<String>,
    /// Milliseconds since 1970.
    pub(super) fetched_ms: u64,
    pub(super) metadata: Metadata,
    pub(super) key_set: serde_json::Value,
}

pub(super) fn path(directory: &Path, issuer: &Issuer) -> PathBuf {
    directory.join(format!("{}.json", fingerprint(&issuer.name)))
}

fn jwks(issuer: &Issuer) -> Option<String> {
    match &issuer.keys {
        KeySource::Url(url) => Some(url.clone()),
        KeySource::Metadata | KeySource::Json(_) => None,
    }
}

impl Stored {
    pub(super) fn new(
        issuer: &Issuer,
        fetched_ms: u64,
        metadata: Metadata,
        key_set: serde_json::Value,
    ) -> Self {
        Self {
            version: VERSION,
            issuer: issuer.name.to_string(),
            jwks: jwks(issuer),
            fetched_ms,
            metadata,
            key_set,
        }
    }

    /// A file that cannot be used is only a copy that is missing: the next fetch replaces it.
    pub(super) fn read(path: &Path, issuer: &Issuer) -> Option<Self> {
        let read = file::regular(path, FILE_BYTES_MAX);
        match read.and_then(|bytes| Ok(serde_json::from_slice::<Self>(&bytes)?)) {
            Ok(stored) => {
                let is_own = stored.issuer == *issuer.name && stored.jwks == jwks(issuer);
                (stored.version == VERSION && is_own).then_some(stored)
            }
            Err(_) if !path.exists() => None,
            Err(error) => {
                let path = path.display();
                tracing::warn!(target: LOG, %path, %error, "the stored keys of an issuer cannot be read, and are fetched again");
                None
            }
        }
    }

    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        if let Some(directory) = path.parent().filter(|directory| !directory.exists()) {
            fs::create_dir(directory)?;
        }
        atomic_file::write(path, &serde_json::to_vec(self)?)
    }
}
