//! Where records are kept: sealed in the cluster's vault, or in files that only their user can read. Both compare before they
//! write, so the same code renews for several nodes and for several processes.

use super::{
    Problem,
    record::{self, Record, VERSION},
    tokens::Client,
};
use crate::{
    base::{
        clock, file,
        hash::{fingerprint, sha256},
        view::{ActiveView, Hidden, HttpTarget, NO_VAULT_KEY},
    },
    state::peers::Peers,
};
use platform::atomic_file;
use proto::vault::{Change, Query, Refusal, VALUE_BYTES_MAX};
use serde_json::Value;
use std::{
    fs::{self, DirBuilder, File, TryLockError},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::time::sleep;

/// The holder of the connection of `oauth: shared`.
pub const SHARED: &str = "shared";
/// In the place of a holder: the client that the gateway has registered for a server.
pub(super) const CLIENT: &str = "client";

/// How often a change is tried while others change the same record.
const TRIES_MAX: usize = 16;
const CONTENDED: &str = "others keep changing the credential: try again";
const LOCK_WAIT: Duration = Duration::from_secs(5);
const LOCK_POLL: Duration = Duration::from_millis(5);

#[derive(Clone)]
pub(super) enum Store {
    Vault(Arc<Peers>, Arc<ActiveView>),
    /// `None`: the user has no home directory.
    Directory(Option<PathBuf>),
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
        let now = crate::base::clock::now();
        match self {
            Self::Vault(peers, _) => peers.handle().ledger_ms(now),
            Self::Directory(_) => now.unix_ms,
        }
    }

    /// The first seals, and all open.
    pub fn keys(&self) -> Result<Arc<[Hidden]>, Problem> {
        let view = match self {
            Self::Vault(_, views) => views.load(),
            Self::Directory(_) => None,
        };
        let keys = view.map(|view| view.auth.vault_keys.clone());
        keys.filter(|keys| !keys.is_empty())
            .ok_or_else(|| NO_VAULT_KEY.to_owned().into())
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

    fn key(&self) -> Arc<str> {
        format!("{}/{}", self.target.server, self.holder).into()
    }

    /// A user has one file for each URL and account, whichever command asks.
    pub fn path(&self, directory: &Option<PathBuf>) -> Result<PathBuf, Problem> {
        let why = "there is no home directory to keep a sign-in in: set XDG_STATE_HOME";
        let directory = directory.as_ref().ok_or_else(|| why.to_owned())?;
        let kind = if self.holder == CLIENT { ".client" } else { "" };
        let mut name = url(self.target);
        name.extend(
            self.target
                .oauth()
                .and_then(|oauth| oauth.account.as_ref())
                .map(|account| format!(" {account}")),
        );
        Ok(directory.join(format!("{}{kind}.json", fingerprint(&name))))
    }

    /// The record, which is empty if there is none, and its version.
    pub async fn read(&self) -> Result<(Record, u64), Problem> {
        let peers = match self.store {
            Store::Vault(peers, _) => peers,
            Store::Directory(directory) => {
                let path = self.path(directory)?;
                return read_file(&path).map_err(|error| failed(&path, &error));
            }
        };
        self.store.keys()?;
        let page = peers.handle().vault(Query::One(self.key())).await;
        let Some(stored) = page.map_err(unanswered)?.records.pop() else {
            return Ok((Record::default(), 0));
        };
        let (record, is_current) = self.opened(&stored.value)?;
        if !is_current {
            // Sealed anew, it no longer needs the key that is being retired.
            if let Ok(Some(version)) = self.put(stored.version, &record).await {
                return Ok((record, version));
            }
        }
        Ok((record, stored.version))
    }

    /// Also says whether it needs no new seal.
    pub fn opened(&self, sealed: &[u8]) -> Result<(Record, bool), Problem> {
        if sealed.first().is_some_and(|version| *version > VERSION) {
            let why = "a newer Tollgate has stored the credential: upgrade this node";
            return Err(why.to_owned().into());
        }
        let opened = open_stored(&self.store.keys()?, self.target, self.holder, sealed);
        let read =
            opened.and_then(|(json, at)| Some((serde_json::from_slice(&json).ok()?, at == 0)));
        Ok(read.unwrap_or_else(|| (Record::unreadable(), true)))
    }

    /// Seals the record with the first key. Unlike [`Self::read`], it fails if that does.
    pub async fn reseal(&self) -> Result<(), Problem> {
        let Store::Vault(peers, _) = self.store else {
            return Ok(());
        };
        for _ in 0..TRIES_MAX {
            let page = peers.handle().vault(Query::One(self.key())).await;
            let Some(stored) = page.map_err(unanswered)?.records.pop() else {
                return Ok(());
            };
            let (record, is_current) = self.opened(&stored.value)?;
            if is_current || self.write(stored.version, &record).await? {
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
        let peers = match self.store {
            Store::Vault(peers, _) => peers,
            Store::Directory(directory) => {
                let path = self.path(directory)?;
                let written = write_file(&path, version, json).await;
                return written.map_err(|error| failed(&path, &error));
            }
        };
        let (keys, url) = (self.store.keys()?, url(self.target));
        let context = [&*self.target.server, &*url, self.holder];
        let seal = |json: Value| record::seal(&keys[0], &context, json.to_string().into_bytes());
        let change = Change {
            key: self.key(),
            expect: Some(version),
            value: json.map(|json| seal(json).into()),
        };
        let changed = match peers.handle().change_vault(change.clone()).await {
            // The same change does nothing if the first has arrived.
            Err(_) => peers.handle().change_vault(change).await,
            changed => changed,
        };
        match changed.map_err(unanswered)? {
            Ok(stored) => Ok(Some(stored.map_or(0, |stored| stored.version))),
            Err(Refusal::Changed(_)) => Ok(None),
            Err(refusal) => Err(refusal.to_string().into()),
        }
    }

    /// Changes the record as it is now, and returns what it has become.
    pub async fn update(&self, mut change: impl FnMut(&mut Record)) -> Result<Record, Problem> {
        for _ in 0..TRIES_MAX {
            let (before, version) = self.read().await?;
            let mut record = before.clone();
            change(&mut record);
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
        match (taken, self.store) {
            (Err(_), Store::Directory(directory)) => {
                let path = self.path(directory)?;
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

fn read_file(path: &Path) -> io::Result<(Record, u64)> {
    let bytes = match file::regular(path, 4 * VALUE_BYTES_MAX as u64) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((Record::default(), 0)),
        read => read?,
    };
    let damaged = || io::Error::other("it is damaged: delete it, and sign in again");
    let json: Value = serde_json::from_slice(&bytes).map_err(|_| damaged())?;
    match json["version"].as_u64().ok_or_else(damaged)? {
        newer if newer > VERSION.into() => Err(io::Error::other(format!(
            "a newer Tollgate wrote it, in format {newer}: upgrade this one"
        ))),
        _ => Ok((
            serde_json::from_value(json).map_err(|_| damaged())?,
            version_of(&bytes),
        )),
    }
}

/// Makes a file's directory, and opens that.
pub(super) fn directory_of(path: &Path) -> io::Result<File> {
    let directory = path.parent().unwrap_or(path);
    (DirBuilder::new().recursive(true).mode(0o700)).create(directory)?;
    File::open(directory)
}

async fn write_file(path: &Path, version: u64, json: Option<Value>) -> io::Result<Option<u64>> {
    let (directory, began) = (directory_of(path)?, clock::instant());
    loop {
        match directory.try_lock() {
            Ok(()) => break,
            Err(TryLockError::WouldBlock) if clock::since(began) < LOCK_WAIT => {
                sleep(LOCK_POLL).await
            }
            Err(TryLockError::WouldBlock) => {
                return Err(io::Error::other("another process keeps it locked"));
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    if read_file(path)?.1 != version {
        return Ok(None);
    }
    let Some(mut json) = json else {
        return fs::remove_file(path).map(|()| Some(0));
    };
    json["version"] = VERSION.into();
    let bytes = json.to_string();
    // The old refresh token is spent, so the new one must outlast a power cut.
    atomic_file::write(path, bytes.as_bytes())?;
    Ok(Some(version_of(bytes.as_bytes())))
}
