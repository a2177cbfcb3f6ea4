//! The stored grants as they were last bound, so that a view costs only what has changed.
//!
//! Most grants are plain: they have tokens of their own, and nothing is wrong with them. Such a
//! grant stays in [`StoredGrants::base`] until it or one of its bindings changes. The other grants
//! depend on each other, on the files or on the time, so the builder adds them to each view anew.

use super::cache::{Cache, CachedResource};
use daemon_base::view::{Bindings, DefinedIn, Grant, Grants};
use daemon_config::{GrantDocument, Loaded, Resources, SharedBindings, are_same};
use proto::grant::TokenHash;
use proto_ledger::control::{Control, Kind, Resource};
use std::{collections::BTreeSet, sync::Arc};

#[derive(Clone, Default)]
pub(super) struct StoredGrants {
    pub documents: Cache<GrantDocument>,
    /// The grants of the files, and the plain ones.
    pub base: Grants,
    /// The names of those that are not plain.
    pub others: rpds::RedBlackTreeSetSync<String>,
    bound: rpds::HashTrieMapSync<String, Arc<BoundGrant>>,
    shared: SharedBindings,
    /// Grows with every change of what grants are bound to.
    epoch: u64,
    /// Whether `base` can be patched. Of two grants with one token, the first by name is plain, and
    /// a patch cannot keep that order.
    is_patchable: bool,
}

/// A grant under its tokens, as it was last bound.
pub(super) struct BoundGrant {
    version: u64,
    /// See [`StoredGrants::epoch`].
    epoch: u64,
    /// Whether the builder has barred it, and its end. The files decide both.
    terms: (bool, Option<u64>),
    /// Without the grant's budget.
    servers: Arc<Bindings>,
    /// They were made without an error, so [`SharedBindings::renew`] tells when they are outdated.
    is_shared: bool,
    pub tokens: Vec<(TokenHash, Arc<Grant>)>,
    pub why: Vec<String>,
    /// The patterns of a restriction that match no server.
    pub unmatched: Vec<String>,
}

/// What grants are bound to.
#[derive(Clone, Copy)]
pub(super) struct Sources<'a> {
    pub files: &'a Loaded,
    pub control: &'a Control,
    pub resources: &'a Resources,
}

impl StoredGrants {
    /// The next update starts over from the files.
    pub(super) fn files_changed(&mut self) {
        self.is_patchable = false;
    }

    pub(super) fn bound(&self, name: &str) -> Option<&Arc<BoundGrant>> {
        self.bound.get(name)
    }

    /// The documents of the grants that are not plain, with their names.
    pub(super) fn other_documents(
        &self,
    ) -> impl Iterator<Item = (&String, &CachedResource<GrantDocument>)> {
        let names = self.others.iter();
        names.filter_map(|name| Some((name, &**self.documents.get(name)?)))
    }

    /// Follows the grants with these names, which were changed or deleted.
    pub(super) fn update(
        &mut self,
        changed: Vec<String>,
        has_new_resources: bool,
        from: Sources<'_>,
    ) {
        let mut due = BTreeSet::from_iter(changed);
        if has_new_resources {
            self.epoch += 1;
            due.extend(self.others.iter().cloned());
            let outdated = self.shared.renew(from.resources);
            if !outdated.is_empty() {
                let all = self.bound.iter();
                let users = all.filter(|(_, own)| outdated.contains(&Arc::as_ptr(&own.servers)));
                due.extend(users.map(|(name, _)| name.clone()));
            }
        }
        for name in &due {
            self.take_out(name, from.control);
        }
        if self.is_patchable {
            for resource in due
                .iter()
                .filter_map(|name| from.control.get(Kind::Grant, name))
            {
                self.put_in(resource, from);
            }
        }
        if !self.is_patchable {
            self.base = from.files.view.grants.clone();
            self.others = Default::default();
            self.is_patchable = true;
            for resource in from.control.iter(Kind::Grant) {
                self.put_in(resource, from);
            }
        }
    }

    fn take_out(&mut self, name: &str, control: &Control) {
        if !self.others.remove_mut(name) {
            for (token, _) in self.bound.get(name).into_iter().flat_map(|own| &own.tokens) {
                self.base.remove(token);
            }
        }
        if control.get(Kind::Grant, name).is_none() {
            self.bound.remove_mut(name);
        }
    }

    fn put_in(&mut self, resource: &Resource, from: Sources<'_>) {
        let cached = self.documents.get(&resource.name).cloned();
        let cached = cached.filter(|cached| cached.why.is_empty() && cached.remarks.is_empty());
        let document = cached.as_ref().and_then(|cached| cached.value.as_ref());
        let document = document.filter(|grant| {
            grant.who.is_none()
                && grant.replaces.is_none()
                && !from.files.has(Kind::Grant, &resource.name)
        });
        let bound = document.map(|grant| self.bind(resource, grant, false, from.resources));
        if let Some(bound) = bound.filter(|bound| bound.is_shared) {
            let is_free = |(at, (token, _)): (usize, &(TokenHash, Arc<Grant>))| {
                let mut earlier = bound.tokens.iter().take(at);
                !self.base.contains_key(token) && earlier.all(|(other, _)| other != token)
            };
            if bound.tokens.iter().enumerate().all(is_free) {
                return self.base.extend(bound.tokens.iter().cloned());
            }
            self.is_patchable = false;
        }
        self.others.insert_mut(resource.name.clone());
    }

    /// Binds a grant to the servers and policies that there are now.
    pub(super) fn bind(
        &mut self,
        resource: &Resource,
        grant: &GrantDocument,
        barred: bool,
        resources: &Resources,
    ) -> Arc<BoundGrant> {
        let former = self.bound.get(&resource.name).cloned();
        let former = former.filter(|bound| bound.version == resource.version);
        let terms = (barred, grant.expires_ms);
        let is_current =
            |bound: &&Arc<BoundGrant>| (bound.epoch, bound.terms) == (self.epoch, terms);
        if let Some(bound) = former.as_ref().filter(is_current) {
            return bound.clone();
        }
        let patterns = grant.patterns.iter().filter(|_| grant.terms.restricts);
        let unmatched = patterns.flat_map(|own| own.unmatched(resources));
        let new = self.shared.bind(resources, grant);
        // Its people must not pass on to a later grant because one of its access sets is missing.
        let barred = barred || grant.who.is_some() && new.lacks_set;
        // Whoever compares views finds the very same grant where nothing that it needs has changed.
        let same = former.filter(|bound| {
            bound.tokens.first().is_some_and(|(_, old)| {
                old.barred == barred
                    && old.expires_ms == grant.expires_ms
                    && old.unresolved == new.unresolved
                    && are_same(&bound.servers, &new.servers)
            })
        });
        let errors = new.errors.iter().filter(|_| !grant.revoked);
        let bound = Arc::new(BoundGrant {
            version: resource.version,
            epoch: self.epoch,
            terms,
            unmatched: unmatched.map(|pattern| pattern.value.clone()).collect(),
            tokens: match same {
                Some(bound) => bound.tokens.clone(),
                None => grant.by_token(DefinedIn::Cluster, barred, &new, resources),
            },
            // A revoked grant is refused anyway: nobody has to mend it.
            why: errors.map(|error| error.why.clone()).collect(),
            is_shared: new.errors.is_empty(),
            servers: new.servers,
        });
        self.bound.insert_mut(resource.name.clone(), bound.clone());
        bound
    }
}
