//! The people who may use the admin API.

use super::withdrawn_proofs::OVERRULED;
use crate::hash::fingerprint;
use proto::{admin::people::AdminRole, grant::TokenHash, identity::Who, policy::ir};
use serde_json::json;
use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

/// An entry of `admin.people`. Each of its proofs is enough by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminPerson {
    pub name: Arc<str>,
    pub role: AdminRole,
    pub token: Option<TokenHash>,
    /// The hash of a client certificate's DER.
    pub certificate: Option<TokenHash>,
    /// The accounts that sign in to the dashboard as this person.
    pub who: Option<Who>,
}

impl super::View {
    /// Whether somebody can answer an approval under this name.
    pub fn can_answer(&self, name: &str) -> bool {
        let is_it =
            |person: &AdminPerson| *person.name == *name && person.role >= AdminRole::Approver;
        name.contains(':') || name == "token" || self.admin_people.iter().any(is_it)
    }

    /// A sentence for each name under `by` in a policy that nobody can answer as.
    pub fn unknown_approvers(&self) -> BTreeSet<String> {
        let policies = self.policies.values().map(|used| &used.policy);
        let unknown =
            policies.flat_map(|policy| self.unknown_approvers_of(&policy.name, policy.approvers()));
        unknown.collect()
    }

    /// A sentence if a rule of this policy must tell people apart, and has approvers without `who`.
    pub fn unlinked_approvers(&self, name: &str, policy: &ir::Policy) -> Option<String> {
        let has_accounts = self.admin_people.iter().any(|person| person.who.is_some());
        let rules: Vec<_> = policy
            .approvals()
            .filter(|rule| {
                rule.excludes_caller && self.auth.is_configured() || rule.needs > 1 && has_accounts
            })
            .collect();
        let unlinked: Vec<_> = self
            .admin_people
            .iter()
            .filter(|person| person.who.is_none() && person.role >= AdminRole::Approver)
            .map(|person| person.name.to_string())
            .filter(|name| {
                rules
                    .iter()
                    .any(|rule| rule.by.is_empty() || rule.by.contains(name))
            })
            .collect();
        (!unlinked.is_empty()).then(|| {
            format!(
                "policy {name}: `self: false` and `needs` cannot tell which accounts belong to {}, \
                 who could approve their own calls or count twice: give their entries in \
                 `admin.people` a `who` with their `sub`",
                unlinked.join(", ")
            )
        })
    }

    /// The sentences of [`Self::unknown_approvers`] for one policy, which need not be in use.
    pub fn unknown_approvers_of<'p>(
        &self,
        name: &str,
        approvers: impl Iterator<Item = &'p str>,
    ) -> BTreeSet<String> {
        let unknown = approvers.filter(|person| !self.can_answer(person));
        BTreeSet::from_iter(unknown.map(|person| {
            format!("policy {name}: `by` names {person}, who is no approver in `admin.people` and cannot answer")
        }))
    }
}

impl AdminPerson {
    /// Begins the proofs that name the lower entries before this one.
    pub(super) fn overruled_prefix(&self) -> String {
        format!("{OVERRULED}{} ", self.name)
    }
}

impl super::View {
    /// A proof for each `who` that keeps its accounts from a later entry with a higher role.
    pub(super) fn overruled_entries(&self) -> Vec<String> {
        let mut proofs = Vec::new();
        for (at, higher) in self.admin_people.iter().enumerate() {
            let Some(later) = &higher.who else { continue };
            let prefix = higher.overruled_prefix();
            let lower = self.admin_people[..at]
                .iter()
                .filter(|earlier| earlier.role < higher.role);
            let lower = lower.filter_map(|earlier| earlier.who.as_ref());
            let may_overlap = |who: &&Who| {
                let (own, other) = (who.values("sub"), later.values("sub"));
                own.is_empty()
                    || other.is_empty()
                    || own
                        .iter()
                        .any(|one| other.iter().any(|two| one.eq_ignore_ascii_case(two)))
            };
            proofs.extend(
                lower
                    .filter(may_overlap)
                    .map(|who| format!("{prefix}{}", who.to_value())),
            );
        }
        proofs
    }

    /// Each entry with `who`, and a hash of all that decides which accounts sign in under it: the issuer, its name, and its `who`
    /// with those before it.
    pub fn account_entries(&self, issuer: &str) -> impl Iterator<Item = (&AdminPerson, String)> {
        let mut earlier = issuer.to_owned();
        self.admin_people.iter().filter_map(move |person| {
            earlier = fingerprint(&json!([earlier, person.who.as_ref()?.to_value()]).to_string());
            Some((
                person,
                fingerprint(&json!([earlier, &*person.name]).to_string()),
            ))
        })
    }

    /// All that a session of the dashboard can rest on: the hashes of tokens, alone and before
    /// their holder's name, and of account entries.
    pub(super) fn admin_proofs(&self) -> HashSet<String> {
        let tokens = self.admin_people.iter().map(|person| person.token);
        let tokens = tokens.chain(self.admin_access.as_ref().map(|access| access.token));
        let mut proofs: HashSet<_> = tokens.flatten().map(|hash| hash.to_string()).collect();
        let named = |person: &AdminPerson| Some(format!("{} {}", person.token?, person.name));
        proofs.extend(self.admin_people.iter().filter_map(named));
        if let Some(issuer) = self.auth.for_browsers() {
            proofs.extend(self.account_entries(&issuer.name).map(|(_, entry)| entry));
        }
        proofs
    }

    /// The `who` of this entry and of those before it. The first that matches decides, so each may take an account from it.
    pub fn admin_claims_up_to(&self, person: &AdminPerson) -> Vec<serde_json::Value> {
        let earlier = self
            .admin_people
            .iter()
            .take_while(|other| other.name != person.name);
        earlier
            .chain([person])
            .filter_map(|entry| Some(entry.who.as_ref()?.to_value()))
            .collect()
    }
}
