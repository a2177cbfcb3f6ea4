//! Lets grants that name the same servers, policies and access sets share one set of bindings.

use super::{GrantDocument, Resources, bind::BindError};
use daemon_base::view::{Binding, Bindings};
use proto_ledger::id::ServerName;
use std::{collections::HashSet, sync::Arc};

/// What a grant's document names, without the places in that document.
#[derive(PartialEq, Eq, Hash)]
struct Names {
    servers: Vec<(String, Option<String>)>,
    access: Vec<String>,
}

/// The bindings that were made without an error, each with a grant that has them.
#[derive(Clone, Default)]
pub struct SharedBindings {
    known: rpds::HashTrieMapSync<Arc<Names>, (Arc<GrantDocument>, Arc<Bindings>)>,
    /// At this size, the bindings that no grant has any more are forgotten.
    sweep_at: usize,
}

/// A grant's servers and policies as they are now.
#[derive(Default)]
pub struct Bound {
    /// They have no budget yet, since that belongs to one grant.
    pub servers: Arc<Bindings>,
    /// The servers that the grant names and cannot use.
    pub unresolved: Vec<ServerName>,
    /// One of its access sets is missing, so it has the servers of none.
    pub lacks_set: bool,
    pub errors: Vec<BindError>,
}

impl SharedBindings {
    /// After a change of `resources`, [`Self::renew`] must be called first.
    pub fn bind(&mut self, resources: &Resources, grant: &GrantDocument) -> Bound {
        // A restriction has patterns, and accepts only some policies.
        if grant.terms.restricts || grant.patterns.is_some() {
            return resources.bind(grant);
        }
        let servers = grant.servers.iter().map(|(server, policy)| {
            let policy = policy.as_ref().map(|policy| policy.value.clone());
            (server.value.clone(), policy)
        });
        let names = Names {
            servers: servers.collect(),
            access: grant.access.iter().map(|set| set.value.clone()).collect(),
        };
        if let Some((_, servers)) = self.known.get(&names) {
            return Bound {
                servers: servers.clone(),
                ..Bound::default()
            };
        }
        let bound = resources.bind(grant);
        if bound.errors.is_empty() {
            self.forget_unused();
            let entry = (Arc::new(grant.clone()), bound.servers.clone());
            self.known.insert_mut(Arc::new(names), entry);
        }
        bound
    }

    /// Forgets the bindings that these resources would make differently. Returns their addresses.
    pub fn renew(&mut self, resources: &Resources) -> HashSet<*const Bindings> {
        let mut outdated = HashSet::new();
        for (names, (grant, servers)) in &self.known.clone() {
            let bound = resources.bind(grant);
            if !bound.errors.is_empty() || !are_same(servers, &bound.servers) {
                outdated.insert(Arc::as_ptr(servers));
                self.known.remove_mut(names);
            }
        }
        outdated
    }

    fn forget_unused(&mut self) {
        if self.known.size() < self.sweep_at {
            return;
        }
        for (names, (_, servers)) in &self.known.clone() {
            if Arc::strong_count(servers) == 1 {
                self.known.remove_mut(names);
            }
        }
        self.sweep_at = 2 * self.known.size() + 1;
    }
}

/// Whether both have the very same servers and policies.
pub fn are_same(old: &Bindings, new: &Bindings) -> bool {
    let policy = |binding: &Binding| binding.policy.as_ref().map(Arc::as_ptr);
    let is_kept = |(name, binding): (&ServerName, &Binding)| {
        old.get(name).is_some_and(|old| {
            Arc::ptr_eq(&old.server, &binding.server) && policy(old) == policy(binding)
        })
    };
    std::ptr::eq(old, new) || old.len() == new.len() && new.iter().all(is_kept)
}
