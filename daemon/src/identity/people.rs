//! The people who have called this node lately.

use crate::view::{Identity, View};
use dashmap::DashMap;
use foldhash::fast::RandomState;
use proto::{admin::people::Person, id::GrantId, printable, time::rfc3339};
use std::sync::{
    Arc, Weak,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// Most people who are remembered. Beyond it, the tenth that has been away longest is forgotten.
const PEOPLE_MAX: usize = 100_000;
/// For how long somebody who is away is remembered.
const REMEMBERED_MS: u64 = 7 * 86_400_000;
const SWEEP_MS: u64 = 3_600_000;
/// Claims that say what a person is called, the best first.
const NAMES: [&str; 4] = ["name", "preferred_username", "email", "upn"];
const NAME_CHARS_MAX: usize = 64;

/// By [`Identity::key`].
#[derive(Default)]
pub struct People {
    by_key: DashMap<Arc<str>, Seen, RandomState>,
    swept_ms: AtomicU64,
}

struct Seen {
    issuer: Arc<str>,
    subject: Arc<str>,
    name: Option<Box<str>>,
    /// The grant of the last request; `None`: none covered it.
    grant: Option<GrantId>,
    seen_ms: u64,
    /// The last token, while it is known.
    identity: Weak<Identity>,
}

impl People {
    /// Called when a connection shows a token, not for each request.
    pub fn note(&self, identity: &Arc<Identity>, grant: Option<&GrantId>, unix_ms: u64) {
        if let Some(mut seen) = self.by_key.get_mut(&identity.key)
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
        let seen = Seen {
            issuer: identity.issuer.clone(),
            subject: identity.subject.clone(),
            name: name.map(|name| name.chars().take(NAME_CHARS_MAX).collect()),
            grant: grant.cloned(),
            seen_ms: unix_ms,
            identity: Arc::downgrade(identity),
        };
        if self.by_key.insert(identity.key.clone(), seen).is_none()
            && self.by_key.len() > PEOPLE_MAX
        {
            let mut times: Vec<_> = self.by_key.iter().map(|seen| seen.seen_ms).collect();
            if times.len() > PEOPLE_MAX {
                let oldest_ms = *times.select_nth_unstable(PEOPLE_MAX / 10).1;
                self.by_key.retain(|_, seen| seen.seen_ms > oldest_ms);
            }
        }
    }

    /// Whether what is kept for the person with this key may still be needed.
    pub fn may_return(&self, key: &str, view: &View) -> bool {
        let identity = self.by_key.get(key).map(|seen| seen.identity.upgrade());
        identity.is_some_and(|last| last.is_none_or(|last| !view.is_revoked(&last)))
    }

    /// At most `most` whose subject, name or key contains `filter`, the latest first, and how many there are.
    pub fn list(&self, view: &View, filter: &str, most: usize) -> (Vec<Person>, usize) {
        let filter = filter.to_lowercase();
        let fitting = self.by_key.iter().filter(|seen| {
            let texts = [
                &*seen.subject,
                seen.name.as_deref().unwrap_or_default(),
                &**seen.key(),
            ];
            filter.is_empty()
                || texts
                    .iter()
                    .any(|text| text.to_lowercase().contains(&filter))
        });
        let mut found: Vec<_> = fitting
            .map(|seen| (seen.seen_ms, seen.key().clone()))
            .collect();
        found.sort_unstable_by(|a, b| b.cmp(a));
        let rows = found.iter().take(most).filter_map(|(_, key)| {
            let seen = self.by_key.get(key)?;
            Some(Person {
                key: key.to_string(),
                issuer: seen.issuer.to_string(),
                subject: seen.subject.to_string(),
                name: seen
                    .name
                    .as_deref()
                    .map(|name| printable::line(name).into()),
                grant: seen.grant.as_ref().map(ToString::to_string),
                last_seen: rfc3339(seen.seen_ms),
                revoked_by: seen.revoked_by(view),
            })
        });
        (rows.collect(), found.len())
    }

    pub(super) fn sweep(&self, at_ms: u64) {
        if self.swept_ms.load(Relaxed).abs_diff(at_ms) >= SWEEP_MS {
            self.swept_ms.store(at_ms, Relaxed);
            self.by_key
                .retain(|_, seen| at_ms < seen.seen_ms + REMEMBERED_MS);
        }
    }
}

impl Seen {
    /// Of a token that is forgotten, issuer and subject are left to be compared.
    fn revoked_by(&self, view: &View) -> Option<String> {
        let mut claims = self
            .identity
            .upgrade()
            .map(|last| last.claims())
            .unwrap_or_default();
        claims.set("iss", &self.issuer);
        claims.set("sub", &self.subject);
        view.revocation(&claims).map(|grant| grant.id.to_string())
    }
}
