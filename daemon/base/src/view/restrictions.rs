//! Grants with `restricts`. They give nothing: their policies apply beside that of the grant which
//! serves a person.

use super::{AccessDenied, Binding, Grant, Identity, View};
use crate::clock;
use elsa::sync::FrozenMap;
use proto_ledger::id::GrantId;
use std::{fmt, sync::Arc};

/// The bindings that restrictions have changed. People with the same grant and the same
/// restrictions share one, and it is made when the first of them calls.
#[derive(Default)]
pub struct RestrictedBindings(FrozenMap<Combination, Box<Binding>>);

#[derive(PartialEq, Eq, Hash)]
struct Combination {
    server: proto_ledger::id::ServerName,
    /// The grant that serves, and then the restrictions.
    grants: Vec<(super::DefinedIn, GrantId)>,
}

/// A view is cloned in order to be changed, so its clone starts without them.
impl Clone for RestrictedBindings {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl fmt::Debug for RestrictedBindings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RestrictedBindings")
    }
}

impl Grant {
    /// Whether both are for the same people, with the same policies at the same servers.
    pub fn is_like(&self, other: &Self) -> bool {
        let revision = |binding: &Binding| Some(binding.policy.as_ref()?.revision.clone());
        let is_same =
            |(server, own)| other.servers.get(server).map(revision) == Some(revision(own));
        (&self.who, self.barred, &self.unresolved) == (&other.who, other.barred, &other.unresolved)
            && self.terms.restricts == other.terms.restricts
            && self.servers.len() == other.servers.len()
            && self.servers.iter().all(is_same)
    }
}

impl View {
    pub fn restrictions(&self) -> impl Iterator<Item = &Arc<Grant>> {
        self.with_who().filter(|grant| grant.terms.restricts)
    }

    /// The restrictions that apply to a person now, at this server or at any.
    pub fn restrictions_of(&self, identity: &Identity, server: Option<&str>) -> Vec<&Arc<Grant>> {
        let now_ms = clock::now().unix_ms;
        let mut restrictions = self.matching_restrictions(identity, server);
        restrictions.retain(|restriction| !self.is_lifted(identity, restriction, server, now_ms));
        restrictions
    }

    /// The restrictions that match a person, with those that an exception lifts.
    pub(super) fn matching_restrictions(
        &self,
        identity: &Identity,
        server: Option<&str>,
    ) -> Vec<&Arc<Grant>> {
        let standing = self.standing(identity);
        let places = standing.restrictions.iter();
        let matching = places.filter_map(|place| self.grants.get(self.people.get(*place)?));
        matching.filter(|grant| grant.names(server)).collect()
    }

    /// What a grant lets this person do at a server. A restriction that this node cannot use
    /// refuses them there.
    pub fn restricted_binding<'v>(
        &'v self,
        identity: &Identity,
        grant: &'v Grant,
        server: &str,
    ) -> Result<&'v Binding, AccessDenied> {
        let binding_in = |grant: &'v Grant| {
            let binding = grant.servers.get(server).filter(|_| !grant.barred);
            binding.ok_or(AccessDenied::Unresolved)
        };
        let own = binding_in(grant)?;
        let mut restrictions = self.matching_restrictions(identity, Some(server));
        restrictions.retain(|restriction| !grant.lifts(restriction));
        if restrictions.is_empty() {
            return Ok(own);
        }
        let mut added = Vec::new();
        for restriction in &restrictions {
            let policy = binding_in(restriction)?.policy.as_deref();
            added.push(policy.map(|policy| (&*restriction.id, policy)));
        }
        let grants = [grant]
            .into_iter()
            .chain(restrictions.iter().map(|own| &***own));
        let combination = Combination {
            server: own.server.name.clone(),
            grants: grants.map(|own| (own.origin, own.id.clone())).collect(),
        };
        Ok(self.restricted.0.insert_with(combination, || {
            // Without a policy on either side, every call is denied.
            let added: Option<Vec<_>> = added.into_iter().collect();
            let policy = own.policy.as_ref().zip(added).map(|(policy, added)| {
                let combined = policy.restricted(added);
                combined.map_or_else(|| policy.clone(), Arc::new)
            });
            Box::new(Binding {
                server: own.server.clone(),
                policy,
                budget: own.budget.clone(),
            })
        }))
    }
}
