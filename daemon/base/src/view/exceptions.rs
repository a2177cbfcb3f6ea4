//! Grants with `extends`, each of which gives one person more than another grant does.
//!
//! In a view, an exception already has the servers, the budget and the end of the grant that it
//! extends, and stands just before that grant. So it serves its person like any other grant. What
//! remains to decide here depends on the person: whether they match the extended grant, and which
//! of their restrictions are lifted.

use super::{DefinedIn, Grant, Identity, View};
use proto::identity::Who;
use proto_ledger::id::{GrantId, ServerName};
use std::sync::Arc;

/// What makes a grant an exception.
#[derive(Clone, Debug, PartialEq)]
pub struct Exception {
    pub extends: GrantId,
    /// The ids of the restrictions that do not apply where the exception serves.
    pub lifts: Vec<GrantId>,
    /// The amount that replaces `per_person` of the extended grant, in millionths.
    pub per_person: Option<u64>,
    /// The servers that it has only because the extended grant has them.
    pub inherited: Vec<ServerName>,
}

/// A grant's place in [`View::people`], with the scope that a token lacks for it.
pub(super) type FittingGrant = (usize, Option<Box<str>>);

impl Grant {
    /// The id of the grant that this one is an exception to.
    pub fn extends(&self) -> Option<&GrantId> {
        Some(&self.terms.exception.as_ref()?.extends)
    }

    /// Whether it is an exception that lifts this restriction. Only a file lifts that of a file.
    pub fn lifts(&self, restriction: &Self) -> bool {
        let may_lift = self.origin == DefinedIn::File || restriction.origin == DefinedIn::Cluster;
        let exception = self.terms.exception.as_ref();
        may_lift && exception.is_some_and(|exception| exception.lifts.contains(&restriction.id))
    }

    /// Whether it has this server only from the grant that it extends.
    pub fn inherits(&self, server: &ServerName) -> bool {
        let exception = self.terms.exception.as_ref();
        exception.is_some_and(|exception| exception.inherited.contains(server))
    }
}

impl View {
    /// The exceptions that name this person, whether they apply or not.
    pub fn exceptions_for(&self, issuer: &str, subject: &str) -> Vec<&Arc<Grant>> {
        let is_named = |who: &Who| {
            let issuers = who.values("iss");
            who.values("sub") == [subject]
                && (issuers.is_empty() || issuers.iter().any(|name| Who::is_issuer(name, issuer)))
        };
        let exceptions = self.with_who().filter(|grant| grant.extends().is_some());
        exceptions
            .filter(|grant| grant.who.as_deref().is_some_and(is_named))
            .collect()
    }

    /// Leaves out each exception whose extended grant is not among the grants that a token fits.
    /// The others need the same scope as their extended grant. An exception that cannot be used is
    /// left out too, so that its person keeps what they have without it.
    pub(super) fn without_idle_exceptions(&self, fitting: &[FittingGrant]) -> Box<[FittingGrant]> {
        let applying = fitting.iter().filter_map(|(place, lacking)| {
            let grant = self.grant_at(*place)?;
            let Some(extends) = grant.extends() else {
                return Some((*place, lacking.clone()));
            };
            let is_extended = |other: &Arc<Grant>| other.id == *extends && !other.barred;
            let (_, lacking) = fitting
                .iter()
                .find(|(other, _)| self.grant_at(*other).is_some_and(is_extended))?;
            (!grant.barred).then(|| (*place, lacking.clone()))
        });
        applying.collect()
    }

    /// Whether a restriction is lifted for a person at this server. Without a server: at all of
    /// its servers that the person has, and there is at least one.
    pub(super) fn is_lifted(
        &self,
        identity: &Identity,
        restriction: &Grant,
        server: Option<&str>,
        at_ms: u64,
    ) -> bool {
        let standing = self.standing(identity);
        let mut fitting = standing
            .grants
            .iter()
            .filter_map(|(place, _)| self.grant_at(*place));
        // Few people have an exception, and the others need no look at each server.
        if !fitting.any(|grant| grant.lifts(restriction)) {
            return false;
        }
        let names = restriction.servers.keys().map(|name| &**name);
        let names = names.filter(|name| server.is_none_or(|server| server == *name));
        let mut serving = names
            .filter_map(|name| self.grant_of(identity, Some(name), at_ms).ok())
            .peekable();
        serving.peek().is_some() && serving.all(|grant| grant.lifts(restriction))
    }

    fn grant_at(&self, place: usize) -> Option<&Arc<Grant>> {
        self.grants.get(self.people.get(place)?)
    }
}
