//! Keeps the marks of a client under each of its grants too, so that they follow a grant whose
//! `client` changes, also while no node runs.

use super::CallerMarks;
use daemon_base::view::{Grant, View};
use proto_ledger::id::GrantId;
use std::{collections::BTreeSet, sync::Arc};

/// Most other grants of its client that a call marks by their own ids. Each costs a write.
const SHARERS_MAX: usize = 32;

/// The callers in the table under which the marks of one caller are set, prolonged and read.
pub struct MarkOwners<'a> {
    pub(super) first: &'a GrantId,
    pub(super) sharers: Option<Arc<[GrantId]>>,
}

impl MarkOwners<'_> {
    pub fn iter(&self) -> impl Iterator<Item = &GrantId> {
        std::iter::once(self.first).chain(self.sharers.as_deref().unwrap_or_default())
    }
}

impl CallerMarks {
    /// `first` is the grant's client, or without one the grant or its person.
    #[inline]
    pub fn owners<'a>(&self, view: &View, grant: &Grant, first: &'a GrantId) -> MarkOwners<'a> {
        let sharers = grant.client.is_some().then(|| self.sharers_of(view, grant));
        MarkOwners { first, sharers }
    }

    fn sharers_of(&self, view: &View, grant: &Grant) -> Arc<[GrantId]> {
        if let Some(known) = self.sharers.get(&grant.id)
            && known.0 == view.revision
        {
            return known.1.clone();
        }
        let others = (view.grants.values())
            .filter(|other| other.client == grant.client && other.id != grant.id && !other.revoked);
        let others = BTreeSet::from_iter(others.map(|other| &other.id));
        let all: Arc<[GrantId]> = others
            .into_iter()
            .take(SHARERS_MAX)
            .chain([&grant.id])
            .cloned()
            .collect();
        self.sharers
            .insert(grant.id.clone(), (view.revision, all.clone()));
        all
    }
}
