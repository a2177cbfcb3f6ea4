//! The people who have called this node lately.

use daemon_base::view::{Identity, View};
use dashmap::DashMap;
use foldhash::fast::RandomState;
use proto::{
    admin::people::Person,
    identity::{Claims, PersonName},
};
use proto_ledger::{id::GrantId, time::rfc3339};
use std::sync::{Arc, Weak};

/// Most people who are remembered. Beyond it, the tenth that has been away longest is forgotten.
const PEOPLE_MAX: usize = 100_000;
/// For how long somebody who is away is remembered.
const REMEMBERED_MS: u64 = 7 * 86_400_000;
/// Most tokens that are read for one warning.
const EXAMINED_MAX: usize = 2_000;

/// By [`Identity::key`], as a number.
#[derive(Default)]
pub struct People(DashMap<u128, Seen, RandomState>);

struct Seen {
    issuer: Arc<str>,
    subject: Arc<str>,
    names: Arc<PersonName>,
    /// The grant of the last request; `None`: none covered it.
    grant: Option<GrantId>,
    seen_ms: u64,
    /// The last token, while it is known.
    identity: Weak<Identity>,
}

impl Seen {
    /// Of a token that is forgotten, issuer and subject are left to be compared.
    fn claims(&self) -> Claims {
        let mut claims = self
            .identity
            .upgrade()
            .map(|last| last.claims())
            .unwrap_or_default();
        claims.set("iss", &self.issuer);
        claims.set("sub", &self.subject);
        claims
    }
}

/// Whether a person's subject, name or address contains this text, which is in lower case.
pub fn is_found(filter: &str, subject: &str, names: &PersonName) -> bool {
    let mut texts = names.texts().chain([subject]);
    texts.any(|text| text.to_lowercase().contains(filter))
}

fn number(key: &str) -> u128 {
    u128::from_str_radix(key, 16).unwrap_or_default()
}

impl People {
    /// Returns whether the token is new, or has been served by another grant than before.
    pub(super) fn note(
        &self,
        identity: &Arc<Identity>,
        grant: Option<&GrantId>,
        unix_ms: u64,
    ) -> bool {
        let key = number(&identity.key);
        if let Some(mut seen) = self.0.get_mut(&key)
            && std::ptr::eq(seen.identity.as_ptr(), Arc::as_ptr(identity))
        {
            seen.seen_ms = unix_ms;
            let has_changed = grant.is_some() && grant != seen.grant.as_ref();
            if has_changed {
                seen.grant = grant.cloned();
            }
            return has_changed;
        }
        let seen = Seen {
            issuer: identity.issuer.clone(),
            subject: identity.subject.clone(),
            names: identity.names.clone(),
            grant: grant.cloned(),
            seen_ms: unix_ms,
            identity: Arc::downgrade(identity),
        };
        if self.0.insert(key, seen).is_none() && self.0.len() > PEOPLE_MAX {
            let mut times: Vec<_> = self.0.iter().map(|seen| seen.seen_ms).collect();
            if times.len() > PEOPLE_MAX {
                let oldest_ms = *times.select_nth_unstable(PEOPLE_MAX / 10).1;
                self.0.retain(|_, seen| seen.seen_ms > oldest_ms);
            }
        }
        true
    }

    /// The last token of the person with this key, while this node knows it.
    pub fn token_of(&self, key: &str) -> Option<Arc<Identity>> {
        self.0.get(&number(key))?.identity.upgrade()
    }

    /// Some of the last tokens that this node knows.
    pub fn tokens(&self) -> Vec<Arc<Identity>> {
        let tokens = self.0.iter().filter_map(|seen| seen.identity.upgrade());
        tokens.take(EXAMINED_MAX).collect()
    }

    /// Whether what is kept for the person with this key may still be needed.
    pub fn may_return(&self, key: &str, view: &View) -> bool {
        let identity = self.0.get(&number(key)).map(|seen| seen.identity.upgrade());
        identity.is_some_and(|last| last.is_none_or(|last| !view.is_revoked(&last)))
    }

    /// Whether a revocation covers the person with this key. `None`: this node does not know their claims.
    pub fn is_revoked(&self, key: &str, view: &View) -> Option<bool> {
        let seen = self.0.get(&number(key))?;
        let is_revoked = view.revocation(&seen.claims()).is_some();
        (is_revoked || seen.identity.strong_count() > 0).then_some(is_revoked)
    }

    /// At most `most` whose subject, name, address or key contains `filter`, the latest first, and how many there are.
    /// With `revoked_by`, only those count whom that grant revokes.
    pub fn list(
        &self,
        view: &View,
        filter: &str,
        revoked_by: Option<&str>,
        most: usize,
    ) -> (Vec<Person>, usize) {
        let filter = filter.to_lowercase();
        let revocation = view
            .grants_of_people()
            .find(|grant| grant.revoked && Some(&*grant.id) == revoked_by);
        let who = revocation.and_then(|grant| grant.who.as_ref());
        let fitting = self.0.iter().filter(|seen| {
            let key = || format!("{:032x}", seen.key());
            filter.is_empty()
                || is_found(&filter, &seen.subject, &seen.names)
                || key().contains(&filter)
        });
        let fitting = fitting.filter(|seen| {
            revoked_by.is_none() || who.is_some_and(|who| who.revokes(&seen.claims()))
        });
        let mut found: Vec<_> = fitting.map(|seen| (seen.seen_ms, *seen.key())).collect();
        found.sort_unstable_by(|a, b| b.cmp(a));
        let rows = found.iter().take(most).filter_map(|(_, key)| {
            let seen = self.0.get(key)?;
            Some(Person {
                key: format!("{key:032x}"),
                issuer: seen.issuer.to_string(),
                subject: seen.subject.to_string(),
                name: seen.names.person_name.clone(),
                email: seen.names.person_email.clone(),
                grant: seen.grant.as_ref().map(ToString::to_string),
                last_seen: rfc3339(seen.seen_ms),
                revoked_by: view
                    .revocation(&seen.claims())
                    .map(|grant| grant.id.to_string()),
            })
        });
        (rows.collect(), found.len())
    }

    /// Also lets go of tokens that are forgotten, whose place in memory a weak pointer would keep.
    pub(super) fn sweep(&self, at_ms: u64) {
        self.0.retain(|_, seen| {
            if seen.identity.strong_count() == 0 {
                seen.identity = Weak::new();
            }
            at_ms < seen.seen_ms + REMEMBERED_MS
        });
    }
}
