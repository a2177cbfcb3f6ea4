//! The cluster's resources as they were read, so that each version is read only once.

use super::WHY_MAX;
use crate::config::{FileProblem, Reading, Surroundings, watch::Seen};
use foldhash::fast::RandomState;
use proto::control::{Control, Kind};
use std::{collections::HashMap, sync::Arc};

pub(super) type Cache<T> = HashMap<String, Arc<CachedResource<T>>, RandomState>;

/// A resource of the cluster as it was read at a version.
pub(super) struct CachedResource<T> {
    version: u64,
    pub value: Option<Arc<T>>,
    /// Its errors; without any it can be activated.
    pub why: Vec<String>,
    pub remarks: Vec<FileProblem>,
    pub seen: Vec<Seen>,
}

/// Reads documents that are new and forgets deleted ones. Returns whether there were any.
pub(super) fn refresh<T>(
    cache: &mut Cache<T>,
    kind: Kind,
    (control, with): (&Control, Surroundings<'_>),
    read: fn(&str, &[u8], Surroundings<'_>) -> Reading<T>,
) -> bool {
    let before = cache.len();
    cache.retain(|name, cached| {
        let found = control.get(kind, name);
        found.is_some_and(|resource| resource.version == cached.version)
    });
    let mut changed = cache.len() != before;
    for resource in control.iter(kind) {
        if let (false, Some(body)) = (cache.contains_key(&resource.name), &resource.body) {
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
            cache.insert(resource.name.clone(), Arc::new(fresh));
            changed = true;
        }
    }
    changed
}

fn lines<'a>(problems: impl Iterator<Item = &'a FileProblem>) -> Vec<String> {
    problems.map(ToString::to_string).collect()
}
