//! Where records are kept: sealed in the cluster's vault, or in files that only their user can read. Both compare before they
//! write, so the same code renews for several nodes and for several processes.

use super::{
    Problem,
    record::{self, GrantEnd, Record, VERSION},
    tokens::Client,
};
use crate::state::storage::{Operation, Storage, StorageError};
use cluster::handle::Handle;
use cluster_platform::atomic_file;
use daemon_base::{
    clock, file,
    hash::{fingerprint, sha256},
    state_file::{make_private, wait_for_lock},
    view::{ActiveView, Hidden, HttpTarget},
};
use proto_ledger::vault::{Change, Query, Refusal, VALUE_BYTES_MAX};
use serde_json::Value;
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// The holder of the connection of `oauth: shared`.
pub const SHARED: &str = "shared";
/// In the place of a holder: the client that the gateway has registered for a server.
pub(super) const CLIENT: &str = "client";

/// How often a change is tried while others change the same record.
const TRIES_MAX: usize = 16;
const CONTENDED: &str = "others keep changing the credential: try again";

#[derive(Clone)]
pub(super) struct Store {
    /// `None`: the user has no home directory.
    pub storage: Option<Storage>,
    /// A node's Views have the keys with which its records are sealed.
    pub views: Option<Arc<ActiveView>>,
}

/// The name of a record in the vault, and that of its file.
struct RecordName {
    key: Arc<str>,
    file: String,
}

/// Gives the stored bytes of a record and their version, if there is one.
struct ReadRecord(RecordName);

/// Replaces or deletes a record if it still has this version, and then gives the new one.
struct ReplaceRecord {
    name: RecordName,
    version: u64,
    value: Option<Vec<u8>>,
}

/// The record of one holder at one server.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub store: &'a Store,
    pub target: &'a HttpTarget,
    pub holder: &'a str,
}

impl Store {
    /// The time on which all who share the records agree, milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        let now = clock::now();
        (self.storage.as_ref()).map_or(now.unix_ms, |storage| storage.now_ms(now))
    }

    /// The cluster, if these are the credentials of a node.
    pub fn handle(&self) -> Option<&Handle> {
        self.storage.as_ref()?.handle()
    }

    pub fn is_of_node(&self) -> bool {
        self.handle().is_some()
    }

    async fn run<O: Operation>(&self, operation: O) -> Result<O::Output, Problem> {
        let why = "there is no home directory to keep a sign-in in: set XDG_STATE_HOME";
        let storage = self.storage.as_ref().ok_or_else(|| why.to_owned())?;
        storage.run(operation).await.map_err(|error| match error {
            StorageError::Cluster(error) => unanswered(error),
            other => other.to_string().into(),
        })
    }

    /// The first seals, and all open.
    pub fn keys(&self) -> Result<Arc<[Hidden]>, Problem> {
        let view = self.views.as_ref().and_then(|views| views.load());
        let keys = view.map(|view| view.auth.vault_keys.clone());
        keys.filter(|keys| !keys.is_empty())
            .ok_or(Problem::NoVaultKey)
    }
}

fn url(target: &HttpTarget) -> String {
    target.url.to_string().trim_end_matches('/').to_owned()
}

/// The JSON of a holder's record in the vault, and the position of the key that has opened it.
pub fn open_stored(
    keys: &[Hidden],
    target: &HttpTarget,
    holder: &str,
    sealed: &[u8],
) -> Option<(Vec<u8>, usize)> {
    record::open(keys, &[&target.server, &url(target), holder], sealed)
}

pub(super) fn unanswered(error: impl std::fmt::Display) -> Problem {
    format!("the cluster's vault cannot be used now: {error}").into()
}

impl<'a> Place<'a> {
    pub fn of_client(&self) -> Place<'a> {
        Place {
            holder: CLIENT,
            ..*self
        }
    }

    /// The authorization server no longer knows this client, so the next sign-in registers another.
    pub async fn forget_client(&self, client: &Client) {
        let forget = |record: &mut Record| {
            record
                .registration
                .take_if(|known| known.client.id == client.id);
        };
        let _ = self.of_client().update(forget).await;
    }

    /// A user has one file for each URL and account, whichever command asks.
    fn name(&self) -> RecordName {
        let kind = if self.holder == CLIENT { ".client" } else { "" };
        let mut name = url(self.target);
        name.extend(
            self.target
                .oauth()
                .and_then(|oauth| oauth.account.as_ref())
                .map(|account| format!(" {account}")),
        );
        RecordName {
            key: format!("{}/{}", self.target.server, self.holder).into(),
            file: format!("{}{kind}.json", fingerprint(&name)),
        }
    }

    /// The record's file, if it is a user's.
    pub fn path(&self) -> Option<PathBuf> {
        let directory = self.store.storage.as_ref()?.directory()?;
        Some(directory.join(self.name().file))
    }

    /// The record, which is empty if there is none, and its version.
    pub async fn read(&self) -> Result<(Record, u64), Problem> {
        if self.store.is_of_node() {
            self.store.keys()?;
        }
        let Some((stored, version)) = self.store.run(ReadRecord(self.name())).await? else {
            return Ok((Record::default(), 0));
        };
        if let Some(path) = self.path() {
            let record = parse_file(&stored).map_err(|error| failed(&path, &error))?;
            return Ok((record, version));
        }
        let (record, is_current) = self.opened(&stored)?;
        if !is_current {
            // Sealed anew, it no longer needs the key that is being retired.
            if let Ok(Some(version)) = self.put(version, &record).await {
                return Ok((record, version));
            }
        }
        Ok((record, version))
    }

    fn unsealed(&self, sealed: &[u8]) -> Result<(Record, bool), Problem> {
        if sealed.first().is_some_and(|version| *version > VERSION) {
            let why = "a newer Tollgate has stored the credential: upgrade this node";
            return Err(why.to_owned().into());
        }
        let opened = open_stored(&self.store.keys()?, self.target, self.holder, sealed);
        let read =
            opened.and_then(|(json, at)| Some((serde_json::from_slice(&json).ok()?, at == 0)));
        Ok(read.unwrap_or_else(|| (Record::unreadable(), true)))
    }

    /// Notes in a record that is withheld here that the other nodes must withhold it too.
    pub async fn note_successor(&self) -> Result<(), Problem> {
        for _ in 0..TRIES_MAX {
            let Some((stored, version)) = self.store.run(ReadRecord(self.name())).await? else {
                return Ok(());
            };
            let (mut record, _) = self.unsealed(&stored)?;
            let is_due =
                record.grant_end == Some(GrantEnd::Left) && self.is_of_earlier_grant(&record);
            record.grant_end = Some(GrantEnd::Replaced);
            if !is_due || self.write(version, &record).await? {
                return Ok(());
            }
        }
        Err(CONTENDED.to_owned().into())
    }

    /// Also says whether it needs no new seal.
    pub fn opened(&self, sealed: &[u8]) -> Result<(Record, bool), Problem> {
        let (record, is_current) = self.unsealed(sealed)?;
        if self.is_of_earlier_grant(&record) {
            let withheld = Record {
                name: record.name,
                has_dropped_tokens: record.connection.is_some(),
                ..Record::default()
            };
            return Ok((withheld, true));
        }
        Ok((record, is_current))
    }

    /// Seals the record with the first key. Unlike [`Self::read`], it fails if that does.
    pub async fn reseal(&self) -> Result<(), Problem> {
        if !self.store.is_of_node() {
            return Ok(());
        }
        for _ in 0..TRIES_MAX {
            let Some((stored, version)) = self.store.run(ReadRecord(self.name())).await? else {
                return Ok(());
            };
            let (record, is_current) = self.opened(&stored)?;
            if is_current || self.write(version, &record).await? {
                return Ok(());
            }
        }
        Err(CONTENDED.to_owned().into())
    }

    /// `false`: the record has another version by now, and nothing was written.
    pub async fn write(&self, version: u64, record: &Record) -> Result<bool, Problem> {
        Ok(self.put(version, record).await?.is_some())
    }

    /// Returns the new version. An empty record is deleted.
    async fn put(&self, version: u64, record: &Record) -> Result<Option<u64>, Problem> {
        let json = (*record != Record::default()).then(|| serde_json::json!(record));
        let value = if self.store.is_of_node() {
            let keys = self.store.keys()?;
            let url = url(self.target);
            let context = [&*self.target.server, &*url, self.holder];
            json.map(|json| record::seal(&keys[0], &context, json.to_string().into_bytes()))
        } else {
            json.map(|mut json| {
                json["version"] = VERSION.into();
                json.to_string().into_bytes()
            })
        };
        let name = self.name();
        self.store
            .run(ReplaceRecord {
                name,
                version,
                value,
            })
            .await
    }

    /// Changes the record as it is now, and returns what it has become.
    pub async fn update(&self, mut change: impl FnMut(&mut Record)) -> Result<Record, Problem> {
        for _ in 0..TRIES_MAX {
            let (before, version) = self.read().await?;
            let mut record = before.clone();
            change(&mut record);
            if record.since_ms > before.since_ms {
                record.add_grant_tokens(&self.grant_tokens());
            }
            if record == before || self.write(version, &record).await? {
                return Ok(record);
            }
        }
        Err(CONTENDED.to_owned().into())
    }

    /// Deletes the record, and returns what it was.
    pub async fn remove(&self) -> Result<Record, Problem> {
        let mut removed = Record::default();
        let taken = self.update(|record| removed = std::mem::take(record)).await;
        match (taken, self.path()) {
            (Err(_), Some(path)) => {
                fs::remove_file(&path).map_err(|error| failed(&path, &error))?;
            }
            (taken, _) => drop(taken?),
        }
        Ok(removed)
    }
}

fn failed(path: &Path, error: &io::Error) -> Problem {
    format!("{}: {error}", path.display()).into()
}

/// The version of a file is a hash of its content.
fn version_of(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(sha256(bytes).as_chunks().0[0])
}

fn parse_file(bytes: &[u8]) -> io::Result<Record> {
    let damaged = || io::Error::other("it is damaged: delete it, and sign in again");
    let json: Value = serde_json::from_slice(bytes).map_err(|_| damaged())?;
    match json["version"].as_u64().ok_or_else(damaged)? {
        newer if newer > VERSION.into() => Err(io::Error::other(format!(
            "a newer Tollgate wrote it, in format {newer}: upgrade this one"
        ))),
        _ => serde_json::from_value(json).map_err(|_| damaged()),
    }
}

fn read_file(path: &Path) -> io::Result<Option<(Arc<[u8]>, u64)>> {
    match file::regular(path, 4 * VALUE_BYTES_MAX as u64) {
        Ok(bytes) => Ok(Some((bytes[..].into(), version_of(&bytes)))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => {
            let name = path.file_name().unwrap_or_default().display();
            Err(io::Error::other(format!("{name}: {error}")))
        }
    }
}

impl Operation for ReadRecord {
    type Output = Option<(Arc<[u8]>, u64)>;

    async fn in_cluster(self, handle: &Handle) -> Result<Self::Output, StorageError> {
        let stored = handle.vault(Query::One(self.0.key)).await?.records.pop();
        Ok(stored.map(|stored| (stored.value, stored.version)))
    }

    fn in_directory(self, directory: &Path) -> io::Result<Self::Output> {
        read_file(&directory.join(self.0.file))
    }
}

impl Operation for ReplaceRecord {
    type Output = Option<u64>;

    async fn in_cluster(self, handle: &Handle) -> Result<Option<u64>, StorageError> {
        let change = Change {
            key: self.name.key,
            expect: Some(self.version),
            value: self.value.map(Into::into),
        };
        let changed = match handle.change_vault(change.clone()).await {
            // The same change does nothing if the first has arrived.
            Err(_) => handle.change_vault(change).await,
            changed => changed,
        };
        match changed? {
            Ok(stored) => Ok(Some(stored.map_or(0, |stored| stored.version))),
            Err(Refusal::Changed(_)) => Ok(None),
            Err(refusal) => Err(StorageError::Content(refusal.to_string())),
        }
    }

    fn in_directory(self, directory: &Path) -> io::Result<Option<u64>> {
        make_private(directory)?;
        let _lock = wait_for_lock(cluster_platform::sys::directory_lock(directory)?)?;
        let path = directory.join(self.name.file);
        if read_file(&path)?.map_or(0, |(_, version)| version) != self.version {
            return Ok(None);
        }
        let Some(bytes) = self.value else {
            return fs::remove_file(path).map(|()| Some(0));
        };
        // The old refresh token is spent, so the new one must outlast a power cut.
        atomic_file::write(&path, &bytes)?;
        Ok(Some(version_of(&bytes)))
    }
}
