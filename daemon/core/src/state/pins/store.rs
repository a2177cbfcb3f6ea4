//! Where the pins of servers are kept: in the cluster's table of records, or in a file of `wrap`'s state directory.
//!
//! In the cluster, a server has a small head under `#pins/<server>`, which is replaced only if nobody else has replaced it. The
//! head names the parts of the compressed document, under `#pinned/<server>/<id>/<number>`. No server's name
//! has a `#`, so these are not taken for credentials.

use super::document::{BYTES_MAX, PinDocument, VERSION};
use crate::state::storage::{Operation, Storage, StorageError};
use cluster::handle::Handle;
use cluster_platform::sys::FileStamp;
use daemon_base::{clock, hash::fingerprint, state_file::StateFile};
use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use proto_ledger::vault::{Change, Query, Refusal, VALUE_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    io::Read as _,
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
pub struct PinStore {
    storage: Storage,
    /// A store in a directory is that of one server.
    file: PinFile,
}

#[derive(Clone, Debug, Default)]
struct PinFile {
    name: PathBuf,
    /// The server in a few words.
    label: String,
}

/// Which document an operation is about.
struct Place {
    server: String,
    file: PinFile,
}

struct ReadVersion(Place);
struct ReadDocument(Place);
struct UpdateDocument<F>(Place, F);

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
    pub fn in_cluster(handle: Handle) -> Self {
        Self {
            storage: Storage::Cluster(handle),
            file: PinFile::default(),
        }
    }

    /// The store of the server that a `wrap` reaches by this command or URL.
    pub fn in_directory(directory: &Path, address: &str, label: &str) -> Self {
        Self::by_fingerprint(directory, &fingerprint(address), label)
    }

    /// The same for whoever knows only the fingerprint of that command or URL.
    pub fn by_fingerprint(directory: &Path, fingerprint: &str, label: &str) -> Self {
        Self::of_file(directory, format!("{fingerprint}.json").into(), label)
    }

    fn of_file(directory: &Path, name: PathBuf, label: &str) -> Self {
        Self {
            storage: Storage::Directory(directory.join(FOLDER)),
            file: PinFile {
                name,
                label: label.to_owned(),
            },
        }
    }

    /// The stores of all servers that have pins in a state directory.
    pub fn all_in_directory(directory: &Path) -> std::io::Result<Vec<Self>> {
        let mut paths: Vec<_> = std::fs::read_dir(directory.join(FOLDER))?
            .map(|entry| Ok(PathBuf::from(entry?.file_name())))
            .collect::<std::io::Result<_>>()?;
        paths.retain(|path| {
            path.extension()
                .is_some_and(|extension| extension == "json")
        });
        paths.sort();
        Ok(paths
            .into_iter()
            .map(|path| Self::of_file(directory, path, ""))
            .collect())
    }

    /// The fingerprint that names a store in a directory.
    pub fn fingerprint(&self) -> Option<&str> {
        self.file.name.file_stem()?.to_str()
    }

    pub(super) fn is_in_cluster(&self) -> bool {
        self.storage.handle().is_some()
    }

    async fn run<O: Operation>(
        &self,
        server: &str,
        operation: impl FnOnce(Place) -> O,
    ) -> Result<O::Output, String> {
        let place = Place {
            server: server.to_owned(),
            file: self.file.clone(),
        };
        let done = self.storage.run(operation(place)).await;
        done.map_err(|error| error.to_string())
    }

    /// The number of the stored document; 0: there is none.
    pub(super) async fn version(&self, server: &str) -> Result<u64, String> {
        self.run(server, ReadVersion).await
    }

    pub async fn read(&self, server: &str) -> Result<Versioned, String> {
        self.run(server, ReadDocument).await
    }

    /// Changes a document as it is stored now. Returns it, with the result of the last call of `change`.
    pub async fn update<T: Send + 'static>(
        &self,
        server: &str,
        change: impl Fn(&mut PinDocument) -> T + Send + 'static,
    ) -> Result<(Versioned, T), String> {
        self.run(server, |place| UpdateDocument(place, change))
            .await
    }

    /// For each server of the cluster: the number of its document, and how many of its definitions have changed.
    pub(super) async fn heads(&self) -> Result<BTreeMap<String, (u64, usize)>, String> {
        let mut heads = BTreeMap::new();
        let Some(handle) = self.storage.handle() else {
            return Ok(heads);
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

impl Operation for ReadVersion {
    type Output = u64;

    async fn in_cluster(self, handle: &Handle) -> Result<u64, StorageError> {
        let (_, version) = head(handle, &self.0.server)
            .await
            .map_err(StorageError::Content)?;
        Ok(version)
    }

    fn in_directory(self, directory: &Path) -> std::io::Result<u64> {
        Ok(file_version(&self.0.file.within(directory)))
    }
}

impl Operation for ReadDocument {
    type Output = Versioned;

    async fn in_cluster(self, handle: &Handle) -> Result<Versioned, StorageError> {
        let (document, _, version) = read(handle, &self.0.server)
            .await
            .map_err(StorageError::Content)?;
        Ok((document, version))
    }

    fn in_directory(self, directory: &Path) -> std::io::Result<Versioned> {
        read_file(&self.0.file.within(directory), &self.0.file.label)
    }
}

impl<T, F> Operation for UpdateDocument<F>
where
    T: Send + 'static,
    F: Fn(&mut PinDocument) -> T + Send + 'static,
{
    type Output = (Versioned, T);

    async fn in_cluster(self, handle: &Handle) -> Result<Self::Output, StorageError> {
        let Self(Place { server, .. }, change) = self;
        for _ in 0..ATTEMPTS_MAX {
            let (before, head, version) =
                read(handle, &server).await.map_err(StorageError::Content)?;
            let mut document = before.clone();
            let result = change(&mut document);
            if document == before {
                return Ok(((document, version), result));
            }
            let replaced = replace(handle, &server, &document, (&head, version)).await;
            if let Some(version) = replaced.map_err(StorageError::Content)? {
                return Ok(((document, version), result));
            }
        }
        Err(StorageError::Content(CONTENDED.into()))
    }

    fn in_directory(self, directory: &Path) -> std::io::Result<Self::Output> {
        let Self(place, change) = self;
        let file = place.file.within(directory);
        let _lock = file.lock()?;
        let (before, _) = read_file(&file, &place.file.label)?;
        let mut document = before.clone();
        let result = change(&mut document);
        if document != before {
            file.write(&document)?;
        }
        Ok(((document, file_version(&file)), result))
    }
}

impl PinFile {
    fn within(&self, directory: &Path) -> StateFile {
        StateFile {
            path: directory.join(&self.name),
            version_max: VERSION,
            bytes_max: 2 * BYTES_MAX as u64,
            without_it: "to accept the server's definitions as they are now",
        }
    }
}

/// Each change puts a new file in the place of the old one.
fn file_version(file: &StateFile) -> u64 {
    FileStamp::at(&file.path).map_or(0, |about| {
        let (seconds, nanoseconds) = about.modified;
        about.inode ^ (nanoseconds as u64) << 32 ^ seconds as u64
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

async fn record(
    handle: &Handle,
    key: Arc<str>,
) -> Result<Option<proto_ledger::vault::Record>, String> {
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
