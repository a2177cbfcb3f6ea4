//! The people who have called this node lately.

use crate::base::view::{Identity, View};
use dashmap::DashMap;
use foldhash::fast::RandomState;
use proto::identity::Claims;
use proto::{admin::people::Person, id::GrantId, printable, time::rfc3339};
use std::sync::{Arc, Weak};

/// Most people who are remembered. Beyond it, the tenth that has been away longest is forgotten.
const PEOPLE_MAX: usize = 100_000;
/// For how long somebody who is away is remembered.
const REMEMBERED_MS: u64 = 7 * 86_400_000;
/// Claims that say what a person is called, the best first.
const NAMES: [&str; 4] = ["name", "preferred_username", "email", "upn"];
const NAME_CHARS_MAX: usize = 64;

/// By [`Identity::key`], as a number.
#[derive(Default)]
pub struct People(DashMap<u128, Seen, RandomState>);

struct Seen {
    issuer: Arc<str>,
    /// The name, a line break, and the subject: one allocation for both.
    texts: Box<str>,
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
        claims.set("sub", self.texts.split_once('\n').unwrap_or_default().1);
        claims
    }
}

fn number(key: &str) -> u128 {
    u128::from_str_radix(key, 16).unwrap_or_default()
}

impl People {
    /// Called when a connection shows a token, not for each request.
    pub fn note(&self, identity: &Arc<Identity>, grant: Option<&GrantId>, unix_ms: u64) {
        let key = number(&identity.key);
        if let Some(mut seen) = self.0.get_mut(&key)
            && std::ptr::eq(seen.identity.as_ptr(), Arc::as_ptr(identity))
        {
            seen.seen_ms = unix_ms;
            if grant.is_some() {
                seen.grant = grant.cloned();
            }
            return;
        }
        let claims = identity.claims();
        let name = NAMES.iter().find_map(|claim| claims.text(claim));
        let name: String = name
            .unwrap_or_default()
            .chars()
            .take(NAME_CHARS_MAX)
            .collect();
        let seen = Seen {
            issuer: identity.issuer.clone(),
            texts: [&*printable::line(&name), "\n", &*identity.subject]
                .concat()
                .into(),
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

    /// At most `most` whose subject, name or key contains `filter`, the latest first, and how many there are.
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
            filter.is_empty()
                || format!("{}\n{:032x}", seen.texts.to_lowercase(), seen.key()).contains(&filter)
        });
        let fitting = fitting.filter(|seen| {
            revoked_by.is_none() || who.is_some_and(|who| who.revokes(&seen.claims()))
        });
        let mut found: Vec<_> = fitting.map(|seen| (seen.seen_ms, *seen.key())).collect();
        found.sort_unstable_by(|a, b| b.cmp(a));
        let rows = found.iter().take(most).filter_map(|(_, key)| {
            let seen = self.0.get(key)?;
            let (name, subject) = seen.texts.split_once('\n')?;
            Some(Person {
                key: format!("{key:032x}"),
                issuer: seen.issuer.to_string(),
                subject: subject.into(),
                name: (!name.is_empty()).then(|| name.into()),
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
