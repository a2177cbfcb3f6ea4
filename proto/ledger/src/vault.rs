//! The replicated table of credentials for servers. Values are opaque here: the daemon seals them.
//!
//! Unlike the control plane it is not copied to every node, and a change builds no view: nodes read the records that they need.

use crate::{digest::Digest, faulty::planted};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::Bound, sync::Arc};

/// The keys of people's sign-ins begin with this.
pub const SIGN_IN_PREFIX: &str = "#sign-in/";
/// The file in the data directory with the key that a single gateway makes for the secrets that it
/// stores. A backup has this file.
pub const SECRETS_KEY: &str = "secrets.key";
pub const KEY_BYTES_MAX: usize = 256;
pub const VALUE_BYTES_MAX: usize = 48 << 10;
pub const RECORDS_MAX: usize = 500_000;
/// Most bytes of all values.
pub const BYTES_MAX: usize = 512 << 20;
/// Most records in one [`Page`], and about its most bytes.
const PAGE_MAX: usize = 1_000;
const PAGE_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub key: Arc<str>,
    /// The index of the log entry that wrote it, so never one that an earlier record of this key had in this cluster.
    pub version: u64,
    pub changed_ms: u64,
    pub value: Arc<[u8]>,
}

/// Writes or deletes a record. Repeating it changes nothing, and gives the same reply while nobody else has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub key: Arc<str>,
    /// Only if this is the record's version; 0: only if there is none; `None`: always.
    pub expect: Option<u64>,
    /// `None` deletes.
    pub value: Option<Arc<[u8]>>,
}

/// Why a change did nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// With the record as it is now.
    #[error("it was changed in the meantime")]
    Changed(Option<Record>),
    #[error("the credential is too long")]
    TooLarge,
    #[error("the cluster holds the most credentials that it can")]
    Full,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    One(Arc<str>),
    /// The records whose keys begin with `prefix` and come after `after`, by key.
    List {
        prefix: String,
        after: String,
        most: u32,
    },
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub records: Vec<Record>,
    /// How many match, those of this page included.
    pub total: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Vault {
    records: BTreeMap<Arc<str>, Record>,
    bytes: usize,
    sum: u64,
    #[cfg(feature = "faults")]
    pub faults: crate::faults::Faults,
}

impl Vault {
    /// Applies a change of the log entry `index`, and returns the record as it is afterwards.
    pub fn apply(
        &mut self,
        change: &Change,
        index: u64,
        now_ms: u64,
    ) -> Result<Option<Record>, Refusal> {
        let known = self.records.get(&change.key).cloned();
        if known.as_ref().map(|known| &known.value) == change.value.as_ref() {
            return Ok(known);
        }
        let version = known.as_ref().map_or(0, |known| known.version);
        if change.expect.is_some_and(|expected| expected != version)
            && !planted!(self, StaleWriteAccepted)
        {
            return Err(Refusal::Changed(known));
        }
        let Some(value) = change.value.clone() else {
            self.remove(&change.key);
            return Ok(None);
        };
        if change.key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
            return Err(Refusal::TooLarge);
        }
        // A record that exists can always be renewed: its old token may be spent already.
        let is_full = self.records.len() >= RECORDS_MAX || self.bytes >= BYTES_MAX;
        if known.is_none() && is_full || self.bytes >= 2 * BYTES_MAX {
            return Err(Refusal::Full);
        }
        let record = Record {
            key: change.key.clone(),
            // One entry may have two changes of a key, and a restored cluster counts its entries from 1 again.
            version: index.max(version.saturating_add(1)),
            changed_ms: now_ms,
            value,
        };
        self.insert(record.clone());
        Ok(Some(record))
    }

    /// Deletes the records whose keys begin with this.
    pub fn remove_all(&mut self, prefix: &str) {
        let keys = self.records.keys().filter(|key| key.starts_with(prefix));
        for key in keys.cloned().collect::<Vec<_>>() {
            self.remove(&key);
        }
    }

    pub fn read(&self, query: &Query) -> Page {
        let (prefix, after, most) = match query {
            Query::One(key) => {
                let records: Vec<_> = self.records.get(key).cloned().into_iter().collect();
                let total = records.len() as u64;
                return Page { records, total };
            }
            Query::List {
                prefix,
                after,
                most,
            } => (prefix.as_str(), after.as_str(), *most as usize),
        };
        let from = match after >= prefix {
            true => Bound::Excluded(after),
            false => Bound::Included(prefix),
        };
        let later = self.records.range::<str, _>((from, Bound::Unbounded));
        let (mut page, mut bytes) = (Page::default(), 0);
        for (_, record) in later.take_while(|(key, _)| key.starts_with(prefix)) {
            page.total += 1;
            if page.records.len() < most.min(PAGE_MAX) && bytes < PAGE_BYTES {
                bytes += record.value.len();
                page.records.push(record.clone());
            }
        }
        page
    }

    fn insert(&mut self, record: Record) {
        self.remove(&record.key);
        self.bytes += record.value.len();
        self.sum = self.sum.wrapping_add(record.digest());
        self.records.insert(record.key.clone(), record);
    }

    fn remove(&mut self, key: &str) {
        if let Some(record) = self.records.remove(key) {
            self.bytes -= record.value.len();
            self.sum = self.sum.wrapping_sub(record.digest());
        }
    }

    /// Equal for equal tables; 0 for an empty one.
    pub fn hash(&self) -> u64 {
        self.sum
    }

    /// Bytes of all values.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn records(&self) -> impl ExactSizeIterator<Item = &Record> {
        self.records.values()
    }
}

impl FromIterator<Record> for Vault {
    fn from_iter<I: IntoIterator<Item = Record>>(records: I) -> Self {
        let mut vault = Self::default();
        for record in records.into_iter().take(RECORDS_MAX) {
            vault.insert(record);
        }
        vault
    }
}

impl Record {
    fn digest(&self) -> u64 {
        let digest = Digest::new("vault").bytes(self.key.as_bytes());
        let digest = digest.word(self.version).word(self.changed_ms);
        digest.bytes(&self.value).finish()
    }
}
