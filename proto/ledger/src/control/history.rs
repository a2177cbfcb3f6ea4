//! The versions of policies that were replaced or deleted. Only voters keep them.

use super::Resource;
use std::collections::BTreeMap;

/// Most earlier versions of one policy.
pub const VERSIONS_MAX: usize = 20;
/// Most bytes and most versions of all policies. Beyond them, the oldest version makes room.
const BYTES_MAX: usize = 128 << 20;
const ALL_VERSIONS_MAX: usize = 20_000;

#[derive(Clone, Debug, Default)]
pub struct History {
    by_version: BTreeMap<u64, Resource>,
    bytes: usize,
    sum: u64,
}

impl History {
    /// Keeps a version that is no longer the present one.
    pub fn push(&mut self, former: Resource) {
        let oldest = self.of(&former.name).nth(VERSIONS_MAX - 1);
        if let Some(version) = oldest.map(|oldest| oldest.version) {
            self.remove(version);
        }
        self.insert(former);
        while (self.bytes > BYTES_MAX || self.by_version.len() > ALL_VERSIONS_MAX)
            && let Some(&version) = self.by_version.keys().next()
        {
            self.remove(version);
        }
    }

    /// The versions of a policy before `before`, newest first: at least one, and then up to `bytes_max`.
    pub fn page(&self, name: &str, before: u64, bytes_max: usize) -> Vec<Resource> {
        let mut bytes = 0;
        let earlier = self.of(name).filter(|former| former.version < before);
        let fitting = earlier.take_while(|former| {
            let is_first = bytes == 0;
            bytes += former.bytes().max(1);
            is_first || bytes <= bytes_max
        });
        fitting.cloned().collect()
    }

    fn of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Resource> {
        let newest_first = self.by_version.values().rev();
        newest_first.filter(move |former| former.name == name)
    }

    fn insert(&mut self, former: Resource) {
        self.remove(former.version);
        self.bytes += former.bytes();
        self.sum = self.sum.wrapping_add(former.digest());
        self.by_version.insert(former.version, former);
    }

    fn remove(&mut self, version: u64) {
        if let Some(former) = self.by_version.remove(&version) {
            self.bytes -= former.bytes();
            self.sum = self.sum.wrapping_sub(former.digest());
        }
    }

    /// Equal for equal histories; 0 for an empty one.
    pub fn hash(&self) -> u64 {
        self.sum
    }

    /// Bytes of all documents.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn versions(&self) -> impl Iterator<Item = &Resource> {
        self.by_version.values()
    }
}

impl FromIterator<Resource> for History {
    fn from_iter<I: IntoIterator<Item = Resource>>(versions: I) -> Self {
        let mut history = Self::default();
        for former in versions.into_iter().take(ALL_VERSIONS_MAX) {
            history.insert(former);
        }
        history
    }
}
