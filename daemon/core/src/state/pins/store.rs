//! Where the pins of servers are kept: in the cluster's table of records, or in a file of `wrap`'s state directory.
//!
//! In the cluster, a server has a small head under `#pins/<server>`, which is replaced only if nobody else has replaced it. The
//! head names the parts of the compressed document, under `#pinned/<server>/<id>/<number>`. No server's name
//! has a `#`, so these are not taken for credentials.

use super::document::{BYTES_MAX, PinDocument, VERSION};
use crate::base::{clock, hash::fingerprint, state_file::StateFile};
use cluster::handle::Handle;
use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use proto::vault::{Change, Query, Refusal, VALUE_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    io::Read as _,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

const HEADS: &str = "#pins/";
/// The folder of the files in a state directory.
const FOLDER: &str = "pins";
/// How often a document is read or changed again because another node has changed it meanwhile.
const ATTEMPTS_MAX: usize = 8;
const CONTENDED: &str = "other nodes keep changing them";

/// Errors are the end of a sentence.
#[derive(Clone, Debug)]
pub enum PinStore {
    Cluster(Handle),
    /// The file of one server, and that server in a few words.
    File(StateFile, String),
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Head {
    version: u32,
    id: u64,
    parts: usize,
    /// See [`PinDocument::count_changed`].
    changed: usize,
}

/// A document, and a number that changes whenever the stored one does.
pub type Versioned = (PinDocument, u64);

impl PinStore {
    /// The store of the server that a `wrap` reaches by this command or URL.
    pub fn in_directory(directory: &Path, address: &str, label: &str) -> Self {
        Self::by_fingerprint(directory, &fingerprint(address), label)
    }

    /// The same for whoever knows only the fingerprint of that command or URL.
    pub fn by_fingerprint(directory: &Path, fingerprint: &str, label: &str) -> Self {
        let path = directory.join(FOLDER).join(format!("{fingerprint}.json"));
        Self::File(file(path), label.to_owned())
    }

    /// The stores of all servers that have pins in a state directory.
    pub fn all_in_directory(directory: &Path) -> std::io::Result<Vec<Self>> {
        let mut paths: Vec<_> = std::fs::read_dir(directory.join(FOLDER))?
            .map(|entry| Ok(entry?.path()))
            .collect::<std::io::Result<_>>()?;
        paths.retain(|path| {
            path.extension()
                .is_some_and(|extension| extension == "json")
        });
        paths.sort();
        Ok(paths
            .into_iter()
            .map(|path| Self::File(file(path), String::new()))
            .collect())
    }

    /// The number of the stored document; 0: there is none.
    pub(super) async fn version(&self, server: &str) -> Result<u64, String> {
        match self {
            Self::Cluster(handle) => Ok(head(handle, server).await?.1),
            Self::File(file, _) => Ok(file_version(file)),
        }
    }

    pub async fn read(&self, server: &str) -> Result<Versioned, String> {
        match self {
            Self::Cluster(handle) => read(handle, server)
                .await
                .map(|(document, _, version)| (document, version)),
            Self::File(file, label) => {
                let label = label.clone();
                file.aside(move |file| read_file(file, &label)).await
            }
        }
    }

    /// Changes a document as it is stored now. Returns it, with the result of the last call of `change`.
    pub async fn update<T: Send + 'static>(
        &self,
        server: &str,
        change: impl Fn(&mut PinDocument) -> T + Send + 'static,
    ) -> Result<(Versioned, T), String> {
        let handle = match self {
            Self::Cluster(handle) => handle,
            Self::File(file, label) => {
                let label = label.clone();
                return file
                    .aside(move |file| {
                        let _lock = file.lock()?;
                        let (before, _) = read_file(file, &label)?;
                        let mut document = before.clone();
                        let result = change(&mut document);
                        if document != before {
                            file.write(&document)?;
                        }
                        Ok(((document, file_version(file)), result))
                    })
                    .await;
            }
        };
        for _ in 0..ATTEMPTS_MAX {
            let (before, head, version) = read(handle, server).await?;
            let mut document = before.clone();
            let result = change(&mut document);
            if document == before {
                return Ok(((document, version), result));
            }
            if let Some(version) = replace(handle, server, &document, (&head, version)).await? {
                return Ok(((document, version), result));
            }
        }
        Err(CONTENDED.into())
    }

    /// For each server of the cluster: the number of its document, and how many of its definitions have changed.
    pub(super) async fn heads(&self) -> Result<BTreeMap<String, (u64, usize)>, String> {
        let (Self::Cluster(handle), mut heads) = (self, BTreeMap::new()) else {
            return Ok(BTreeMap::new());
        };
        let mut after = String::new();
        loop {
            let page = handle
                .vault(Query::List {
                    prefix: HEADS.into(),
                    after,
                    most: u32::MAX,
                })
                .await
                .map_err(|error| error.to_string())?;
            for record in &page.records {
                let head: Head = serde_json::from_slice(&record.value).unwrap_or_default();
                heads.insert(
                    record.key[HEADS.len()..].to_owned(),
                    (record.version, head.changed),
                );
            }
            match page
                .records
                .last()
                .filter(|_| page.total > page.records.len() as u64)
            {
                Some(last) => after = last.key.to_string(),
                None => return Ok(heads),
            }
        }
    }
}

fn file(path: PathBuf) -> StateFile {
    StateFile {
        path,
        version_max: VERSION,
        bytes_max: 2 * BYTES_MAX as u64,
        without_it: "to accept the server's definitions as they are now",
    }
}

/// Each change puts a new file in the place of the old one.
fn file_version(file: &StateFile) -> u64 {
    std::fs::metadata(&file.path).map_or(0, |about| {
        about.ino() ^ (about.mtime_nsec() as u64) << 32 ^ about.mtime() as u64
    })
}

fn read_file(file: &StateFile, label: &str) -> std::io::Result<Versioned> {
    let version = file_version(file);
    Ok((
        file.read()?.unwrap_or_else(|| PinDocument::new(label)),
        version,
    ))
}

fn part_key(server: &str, head: &Head, number: usize) -> Arc<str> {
    format!("#pinned/{server}/{:016x}/{number}", head.id).into()
}

async fn record(handle: &Handle, key: Arc<str>) -> Result<Option<proto::vault::Record>, String> {
    Ok(handle
        .vault(Query::One(key))
        .await
        .map_err(|error| error.to_string())?
        .records
        .pop())
}

async fn head(handle: &Handle, server: &str) -> Result<(Head, u64), String> {
    let Some(record) = record(handle, format!("{HEADS}{server}").into()).await? else {
        return Ok((Head::default(), 0));
    };
    match serde_json::from_slice::<Head>(&record.value) {
        Ok(head) if head.version <= VERSION => Ok((head, record.version)),
        Ok(_) | Err(_) => Err("a newer Tollgate has stored them: upgrade this node".into()),
    }
}

async fn read(handle: &Handle, server: &str) -> Result<(PinDocument, Head, u64), String> {
    'attempts: for _ in 0..ATTEMPTS_MAX {
        let (head, version) = head(handle, server).await?;
        if version == 0 {
            return Ok((PinDocument::new(server), head, version));
        }
        let mut compressed = Vec::new();
        for number in 0..head.parts {
            match record(handle, part_key(server, &head, number)).await? {
                Some(part) => compressed.extend_from_slice(&part.value),
                None => continue 'attempts,
            }
        }
        let json = std::io::BufReader::new(
            DeflateDecoder::new(&compressed[..]).take(2 * BYTES_MAX as u64),
        );
        let document =
            serde_json::from_reader(json).map_err(|error| format!("they are damaged: {error}"))?;
        return Ok((document, head, version));
    }
    Err(CONTENDED.into())
}

/// Returns the new number. `None`: another node has replaced the old document.
async fn replace(
    handle: &Handle,
    server: &str,
    document: &PinDocument,
    (old, expected): (&Head, u64),
) -> Result<Option<u64>, String> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
    let json = serde_json::to_vec(document).map_err(|error| error.to_string())?;
    let compressed = std::io::Write::write_all(&mut encoder, &json)
        .and_then(|()| encoder.finish())
        .map_err(|error| error.to_string())?;
    let parts = compressed.chunks(VALUE_BYTES_MAX);
    let head = Head {
        version: VERSION,
        id: u64::from_le_bytes(clock::random()),
        parts: parts.len(),
        changed: document.count_changed(),
    };
    let write = async |key, expect, value: Option<&[u8]>| {
        handle
            .change_vault(Change {
                key,
                expect,
                value: value.map(Arc::from),
            })
            .await
            .map_err(|error| error.to_string())
    };
    for (number, part) in parts.enumerate() {
        write(part_key(server, &head, number), None, Some(part))
            .await?
            .map_err(|refusal| refusal.to_string())?;
    }
    let value = serde_json::to_vec(&head).map_err(|error| error.to_string())?;
    let (unused, replaced) = match write(
        format!("{HEADS}{server}").into(),
        Some(expected),
        Some(&value),
    )
    .await?
    {
        Ok(record) => (old, Ok(record.map(|record| record.version))),
        Err(Refusal::Changed(_)) => (&head, Ok(None)),
        Err(refusal) => (&head, Err(refusal.to_string())),
    };
    for number in 0..unused.parts {
        // A part that stays behind does no harm.
        let _ = write(part_key(server, unused, number), None, None).await;
    }
    replaced
}
