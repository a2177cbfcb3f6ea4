//! Which account is behind an entry of `admin.people`, and whether a revocation covers it.
//!
//! An entry may name its person by address, and a revocation the same person by subject. Only a
//! token of the issuer shows that the two are one. A node therefore remembers the
//! [names](Claims::names) in the tokens of operators, and of callers whose calls were held.

use super::{ActiveView, AdminPerson, View};
use crate::lock;
use proto::identity::{Claims, Who};
use std::sync::Mutex;
use tokio::sync::Notify;

/// Most sets of names that are remembered. Those of `admin.people` are forgotten last.
const NAMES_MAX: usize = 8_192;

#[derive(Debug, Default)]
pub struct KnownAccounts {
    /// The oldest first. New names never replace an account's earlier ones, or a revoked person
    /// could free their entry by changing their address.
    names: Mutex<Vec<Claims>>,
    /// Wakes the task that stores them.
    pub changed: Notify,
}

impl KnownAccounts {
    /// Remembers the names in a verified token.
    pub fn note(&self, view: &View, claims: &Claims) {
        let Some(new) = claims.names() else { return };
        let mut all = lock(&self.names);
        if all.contains(&new) {
            return;
        }
        if all.len() >= NAMES_MAX {
            all.sort_by_cached_key(|names| view.is_operator(names));
            all.drain(..NAMES_MAX / 4);
        }
        all.push(new);
        self.changed.notify_one();
    }

    /// Remembers the names in a verified token if an entry of `admin.people` names its person.
    pub fn note_operator(&self, view: &View, claims: &Claims) {
        if view.is_operator(claims) {
            self.note(view, claims);
        }
    }

    /// Takes the names from before a restart.
    pub fn extend(&self, earlier: Vec<Claims>) {
        lock(&self.names).extend(earlier);
    }

    pub fn find(&self, is_wanted: impl Fn(&Claims) -> bool) -> Vec<Claims> {
        lock(&self.names)
            .iter()
            .filter(|names| is_wanted(names))
            .cloned()
            .collect()
    }

    /// All names of the accounts that have been seen as the one person of this entry.
    pub fn of_entry(&self, view: &View, entry: &AdminPerson) -> Vec<Claims> {
        self.aliases(&self.find(|names| view.is_account_of(entry, names)))
    }

    fn aliases(&self, accounts: &[Claims]) -> Vec<Claims> {
        let is_same = |one: &Claims, other: &Claims| {
            ["sub", "iss"]
                .iter()
                .all(|claim| one.text(claim) == other.text(claim))
        };
        self.find(|names| accounts.iter().any(|account| is_same(account, names)))
    }

    /// All that is known of whoever has this entry's token or certificate.
    pub fn claims_of_entry(&self, view: &View, entry: &AdminPerson) -> Vec<Claims> {
        let Some((who, issuer)) = entry.who.as_ref().zip(view.auth.for_browsers()) else {
            return Vec::new();
        };
        let mut written = who.common_claims();
        written.set("iss", &issuer.name);
        let mut all = self.of_entry(view, entry);
        all.push(written);
        all
    }
}

impl View {
    fn is_operator(&self, claims: &Claims) -> bool {
        self.admin_people
            .iter()
            .any(|entry| self.is_account_of(entry, claims))
    }

    fn is_account_of(&self, entry: &AdminPerson, claims: &Claims) -> bool {
        let person = entry.who.as_ref().and_then(Who::person);
        person
            .zip(self.auth.for_browsers())
            .is_some_and(|((claim, value), issuer)| {
                claims.text(claim) == Some(value)
                    && !claims.is_unverified(claim)
                    && claims.text("iss") == Some(&*issuer.name)
            })
    }
}

impl ActiveView {
    /// Whether the person of this entry is revoked, or has been at any moment since `since_ms`.
    pub fn is_entry_revoked(&self, view: &View, name: &str, since_ms: Option<u64>) -> bool {
        let entry = view.admin_people.iter().find(|entry| *entry.name == *name);
        entry.is_some_and(|entry| {
            self.revokes_any(&self.accounts.claims_of_entry(view, entry), since_ms)
        })
    }

    /// Whether an account is revoked under these names, or under others that it is known by.
    pub fn is_account_revoked(&self, names: &Claims, since_ms: Option<u64>) -> bool {
        let mut all = self.accounts.aliases(std::slice::from_ref(names));
        all.push(names.clone());
        self.revokes_any(&all, since_ms)
    }

    /// Whether an account that was admitted at this time may have been revoked since. Without its
    /// names, any new revocation may be its own.
    pub fn may_have_revoked(&self, names: Option<&Claims>, since_ms: u64) -> bool {
        let Some(names) = names else {
            return self.has_revoked_people(since_ms);
        };
        let new = lock(&self.withdrawn).revocations_since(since_ms);
        new.iter().any(|who| who.may_revoke(names))
            || self.is_account_revoked(names, Some(since_ms))
    }

    fn revokes_any(&self, claims: &[Claims], since_ms: Option<u64>) -> bool {
        let proofs = lock(&self.withdrawn);
        let present = proofs.revocations.clone();
        let new = since_ms.map(|since_ms| proofs.revocations_since(since_ms));
        // Agents' sessions need this lock too.
        drop(proofs);
        let mut all = present.iter().chain(new.iter().flatten());
        all.any(|who| claims.iter().any(|claims| who.revokes(claims)))
    }
}
