//! The cluster's resources as they were read, so that each version is read only once.

use super::WHY_MAX;
use daemon_config::{FileProblem, Reading, Surroundings, watch::Seen};
use proto_ledger::control::{Control, Kind, Position};
use std::sync::Arc;

/// The resources of one kind. Its clones share their entries.
pub(super) struct Cache<T> {
    resources: rpds::HashTrieMapSync<String, Arc<CachedResource<T>>>,
    /// How much of the control plane was read.
    position: Position,
}

/// A resource of the cluster as it was read at a version.
pub(super) struct CachedResource<T> {
    version: u64,
    pub value: Option<Arc<T>>,
    /// Its errors; without any it can be activated.
    pub why: Vec<String>,
    pub remarks: Vec<FileProblem>,
    pub seen: Vec<Seen>,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self {
            resources: Default::default(),
            position: Position::default(),
        }
    }
}

impl<T> Clone for Cache<T> {
    fn clone(&self) -> Self {
        Self {
            resources: self.resources.clone(),
            position: self.position,
        }
    }
}

impl<T> Cache<T> {
    pub(super) fn get(&self, name: &str) -> Option<&Arc<CachedResource<T>>> {
        self.resources.get(name)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Arc<CachedResource<T>>> {
        self.resources.values()
    }

    /// Reads the documents that have changed, and forgets deleted ones. Returns the names of both.
    pub(super) fn refresh(
        &mut self,
        kind: Kind,
        (control, with): (&Control, Surroundings<'_>),
        read: fn(&str, &[u8], Surroundings<'_>) -> Reading<T>,
    ) -> Vec<String> {
        let earlier = std::mem::replace(&mut self.position, control.position());
        let mut changed = Vec::new();
        for resource in control.changed_after(kind, earlier) {
            let known = self.get(&resource.name).map(|cached| cached.version);
            let (false, Some(body)) = (known == Some(resource.version), &resource.body) else {
                continue;
            };
            let reading = read(&resource.name, body, with);
            let errors = || reading.problems.iter().filter(|found| found.is_error());
            let remarks = reading.problems.iter().filter(|found| !found.is_error());
            let fresh = CachedResource {
                version: resource.version,
                why: lines(errors().take(WHY_MAX)),
                remarks: remarks.cloned().collect(),
                value: reading.value.map(Arc::new),
                seen: reading.seen,
            };
            self.resources
                .insert_mut(resource.name.clone(), Arc::new(fresh));
            changed.push(resource.name.clone());
        }
        // A node's copy of the control plane does not remember deletions.
        if self.resources.size() != control.count(kind) {
            for name in self.resources.clone().keys() {
                if control.get(kind, name).is_none() {
                    self.resources.remove_mut(name);
                    changed.push(name.clone());
                }
            }
        }
        changed
    }
}

fn lines<'a>(problems: impl Iterator<Item = &'a FileProblem>) -> Vec<String> {
    problems.map(ToString::to_string).collect()
}
