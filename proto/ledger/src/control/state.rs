//! The state of the control plane: the voters' own, and each node's copy of it.

use super::{
    BODY_BYTES_MAX, BY_BYTES_MAX, BYTES_MAX, Change, Kind, NAME_BYTES_MAX, PAGE_RESOURCES_MAX,
    Page, Position, RESOURCES_MAX, Refusal, Resource, TOMBSTONES_MAX,
};
use crate::digest::Digest;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::Bound, sync::Arc};

/// Approximate size of a resource in a page without its body, bytes.
const RESOURCE_BYTES: usize = 256;

/// Every resource at its newest version, as voters store it and as other nodes receive it page by page. A clone shares
/// the documents and the trees, so it takes the same time for any number of resources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Control {
    /// The newest version that was applied or read.
    version: u64,
    /// For readers: the newest version when reading began.
    since: u64,
    /// The newest version that is known to exist.
    newest: u64,
    /// The version of the newest deletion that was forgotten.
    floor: u64,
    /// By kind and name, including deleted ones.
    names: BTreeMap<Kind, RedBlackTreeMapSync<Arc<str>, Arc<Entry>>>,
    /// The same entries by version.
    versions: RedBlackTreeMapSync<u64, Arc<Entry>>,
    /// The versions of deleted ones.
    tombstones: RedBlackTreeSetSync<u64>,
    bytes: usize,
    sum: u64,
}

/// A resource with its digest.
#[derive(Debug, PartialEq, Eq)]
struct Entry {
    resource: Resource,
    digest: u64,
}

/// One piece of the control plane's state. It is opaque and has some 4 MiB at most.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record(Piece);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Piece {
    Meta { version: u64, floor: u64 },
    Resource(Resource),
}

/// Why records are not a control plane's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the records are not a control plane's state: {0}")]
pub struct LoadError(pub &'static str);

/// A page that does not continue what the reader has. It changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the page of the control plane does not continue what is known")]
pub struct Stale;

impl Control {
    /// Makes a change, and returns its version.
    pub fn apply(&mut self, change: &Change, now_ms: u64) -> Result<u64, Refusal> {
        let body_bytes = change.body.as_ref().map_or(0, |body| body.len());
        if change.name.is_empty()
            || change.name.len() > NAME_BYTES_MAX
            || change.by.len() > BY_BYTES_MAX
            || body_bytes > BODY_BYTES_MAX
        {
            return Err(Refusal::TooLarge);
        }
        let known = self.get(change.kind, &change.name);
        let version = known.map_or(0, |known| known.version);
        if change.expect.is_some_and(|expected| expected != version) {
            return Err(Refusal::Changed { version });
        }
        if change.body.is_none() && known.is_none() {
            return Err(Refusal::Unknown);
        }
        let bytes = self
            .bytes
            .saturating_sub(known.map_or(0, Resource::bytes))
            .saturating_add(body_bytes);
        if known.is_none() && self.len() >= RESOURCES_MAX || bytes > BYTES_MAX {
            return Err(Refusal::Full);
        }
        let version = self.version.checked_add(1).ok_or(Refusal::Full)?;
        self.put(Resource {
            kind: change.kind,
            name: change.name.clone(),
            version,
            changed_ms: now_ms,
            by: change.by.clone(),
            body: change.body.clone(),
        });
        (self.version, self.newest) = (version, version);
        while self.tombstones.size() > TOMBSTONES_MAX
            && let Some(oldest) = self.tombstones.first().copied()
        {
            self.tombstones.remove_mut(&oldest);
            self.floor = oldest;
            if let Some(entry) = self.versions.get(&oldest).cloned() {
                self.forget(&entry.resource);
            }
        }
        Ok(version)
    }

    /// The newest version that was applied or read.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Resources that are not deleted.
    pub fn len(&self) -> usize {
        self.versions.size().saturating_sub(self.tombstones.size())
    }

    /// Resources of a kind that are not deleted.
    pub fn count(&self, kind: Kind) -> usize {
        let all = self.names.get(&kind).map_or(0, RedBlackTreeMapSync::size);
        let deleted = self.tombstones.iter();
        let deleted = deleted.filter_map(|version| self.versions.get(version));
        all.saturating_sub(deleted.filter(|entry| entry.resource.kind == kind).count())
    }

    /// The resources of a kind that were put after this copy had that position. If it has started
    /// over since, these are all of them.
    pub fn changed_after(&self, kind: Kind, earlier: Position) -> Vec<&Resource> {
        if earlier.upto == 0 || earlier.since != self.since || earlier.upto > self.version {
            return self.iter(kind).collect();
        }
        let later = (Bound::Excluded(earlier.upto), Bound::Unbounded);
        let later = self.versions.range(later).map(|(_, entry)| &entry.resource);
        later
            .filter(|resource| resource.kind == kind && resource.body.is_some())
            .collect()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes of all bodies.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// For readers: how much has been read.
    pub fn position(&self) -> Position {
        Position {
            upto: self.version,
            since: self.since,
        }
    }

    /// For readers: whether everything up to the newest known version has been read. Only then may it be activated.
    pub fn is_complete(&self) -> bool {
        self.version >= self.newest
    }

    /// The changes after a reader's position: at most `bytes_max` bytes of documents, unless one document alone is
    /// larger. A reader that may have missed a deletion, or that is ahead, starts from the beginning.
    pub fn page(&self, after: Position, bytes_max: usize) -> Page {
        let has_missed = self.floor > after.upto.max(after.since);
        let after = if after.upto == 0 || has_missed || after.upto > self.version {
            Position {
                upto: 0,
                since: self.version,
            }
        } else {
            after
        };
        let (mut upto, mut bytes) = (after.upto, 0usize);
        let mut resources = Vec::new();
        let mut is_whole = true;
        for (version, entry) in self
            .versions
            .range((Bound::Excluded(after.upto), Bound::Unbounded))
        {
            let resource = &entry.resource;
            // The reader never read what was deleted before it began.
            if resource.body.is_none() && *version <= after.since {
                upto = *version;
                continue;
            }
            bytes = bytes.saturating_add(resource.bytes().saturating_add(RESOURCE_BYTES));
            let is_full = bytes > bytes_max || resources.len() >= PAGE_RESOURCES_MAX;
            if is_full && !resources.is_empty() {
                is_whole = false;
                break;
            }
            resources.push(resource.clone());
            upto = *version;
        }
        Page {
            after,
            resources,
            upto: if is_whole { self.version } else { upto },
            newest: self.version,
        }
    }

    /// Applies a page, and returns whether anything changed, even if only the version. Pages may come twice or late:
    /// resources never go back to an older version.
    pub fn adopt(&mut self, page: Page) -> Result<bool, Stale> {
        let is_first = page.after.upto == 0;
        let mut last = page.after.upto;
        let in_order = page.resources.iter().all(|resource| {
            let is_next = resource.version > last && resource.version <= page.upto;
            last = resource.version;
            is_next && resource.is_sized()
        });
        let continues = page.after.since == self.since && page.after.upto <= self.version;
        if !in_order
            || page.newest < self.newest
            || page.upto < page.after.upto
            || page.upto > page.newest
            || !(is_first || continues)
        {
            return Err(Stale);
        }
        let bodies = page.resources.iter().map(Resource::bytes);
        let bytes = bodies.fold(0, usize::saturating_add);
        let known = if is_first {
            (0, 0)
        } else {
            (self.bytes, self.len())
        };
        if known.0.saturating_add(bytes) > 2 * BYTES_MAX
            || known.1.saturating_add(page.resources.len()) > 2 * RESOURCES_MAX
        {
            return Err(Stale);
        }
        let has_changed = page.upto > self.version || is_first && self.version > 0;
        if is_first {
            *self = Self {
                since: page.after.since,
                ..Self::default()
            };
        }
        self.newest = page.newest;
        for resource in page.resources {
            if resource.version <= self.version {
                continue;
            }
            if resource.body.is_some() {
                self.put(resource);
            } else {
                // Readers do not pass deletions on, so they need not remember them.
                self.forget(&resource);
            }
        }
        self.version = self.version.max(page.upto);
        Ok(has_changed)
    }

    /// Finds a resource that is not deleted.
    pub fn get(&self, kind: Kind, name: &str) -> Option<&Resource> {
        let entry = self.names.get(&kind)?.get(name)?;
        entry.resource.body.is_some().then_some(&entry.resource)
    }

    /// Whether a resource has this name, or one of the deleted ones that are remembered.
    pub fn knows(&self, kind: Kind, name: &str) -> bool {
        self.names
            .get(&kind)
            .is_some_and(|names| names.contains_key(name))
    }

    /// All resources of a kind that are not deleted, sorted by name.
    pub fn iter(&self, kind: Kind) -> impl Iterator<Item = &Resource> {
        self.names
            .get(&kind)
            .into_iter()
            .flat_map(RedBlackTreeMapSync::values)
            .map(|entry| &entry.resource)
            .filter(|resource| resource.body.is_some())
    }

    /// Equal for equal states of voters, however they were reached. This is cheap.
    pub fn hash(&self) -> u64 {
        Digest::new("control")
            .word(self.version)
            .word(self.floor)
            .word(self.sum)
            .finish()
    }

    /// The whole state in pieces. To read it while commands go on, clone it first: that is cheap.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let meta = Piece::Meta {
            version: self.version,
            floor: self.floor,
        };
        let resources = self.versions.values();
        std::iter::once(meta)
            .chain(resources.map(|entry| Piece::Resource(entry.resource.clone())))
            .map(Record)
    }

    /// Restores the state from its records.
    pub fn load(records: impl IntoIterator<Item = Record>) -> Result<Self, LoadError> {
        let mut records = records.into_iter();
        let Some(Record(Piece::Meta { version, floor })) = records.next() else {
            return Err(LoadError("they begin otherwise"));
        };
        let mut control = Self {
            version,
            newest: version,
            floor,
            ..Self::default()
        };
        let mut last = 0;
        for Record(piece) in records {
            let Piece::Resource(resource) = piece else {
                return Err(LoadError("they begin twice"));
            };
            let fits = resource.version > last
                && resource.version <= version
                && resource.is_sized()
                && control.len() < RESOURCES_MAX
                && control.bytes.saturating_add(resource.bytes()) <= BYTES_MAX;
            if !fits {
                return Err(LoadError("a resource does not fit"));
            }
            last = resource.version;
            let (kind, name) = (resource.kind, resource.name.as_str());
            if control
                .names
                .get(&kind)
                .is_some_and(|names| names.contains_key(name))
            {
                return Err(LoadError("a resource comes twice"));
            }
            control.put(resource);
        }
        Ok(control)
    }

    /// Replaces the former version of a resource.
    fn put(&mut self, resource: Resource) {
        self.forget(&resource);
        let entry = Arc::new(Entry {
            digest: resource.digest(),
            resource,
        });
        let resource = &entry.resource;
        self.bytes = self.bytes.saturating_add(resource.bytes());
        self.sum = self.sum.wrapping_add(entry.digest);
        if resource.body.is_none() {
            self.tombstones.insert_mut(resource.version);
        }
        self.versions.insert_mut(resource.version, entry.clone());
        let names = self.names.entry(resource.kind).or_default();
        names.insert_mut(resource.name.as_str().into(), entry);
    }

    /// Removes the known version of a resource.
    fn forget(&mut self, resource: &Resource) {
        let Some(names) = self.names.get_mut(&resource.kind) else {
            return;
        };
        let Some(former) = names.get(resource.name.as_str()).cloned() else {
            return;
        };
        names.remove_mut(resource.name.as_str());
        self.bytes = self.bytes.saturating_sub(former.resource.bytes());
        self.sum = self.sum.wrapping_sub(former.digest);
        self.tombstones.remove_mut(&former.resource.version);
        self.versions.remove_mut(&former.resource.version);
    }
}

impl Resource {
    pub(super) fn bytes(&self) -> usize {
        self.body.as_ref().map_or(0, |body| body.len())
    }

    fn is_sized(&self) -> bool {
        !self.name.is_empty()
            && self.name.len() <= NAME_BYTES_MAX
            && self.by.len() <= BY_BYTES_MAX
            && self.bytes() <= BODY_BYTES_MAX
    }

    pub(super) fn digest(&self) -> u64 {
        Digest::new("resource")
            .word(match self.kind {
                Kind::Grant => 0,
                Kind::Policy => 1,
                Kind::Server => 2,
                Kind::Access => 3,
                Kind::Stop => 4,
            })
            .bytes(self.name.as_bytes())
            .word(self.version)
            .word(self.changed_ms)
            .bytes(self.by.as_bytes())
            .word(self.body.is_some().into())
            .bytes(self.body.as_deref().unwrap_or_default())
            .finish()
    }
}

#[cfg(test)]
mod tests;
