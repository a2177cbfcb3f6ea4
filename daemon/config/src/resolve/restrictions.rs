//! Grants with `restricts`: what they may say, and which policies they may have.

use super::{AccessSet, PolicyDocument, Resolver};
use crate::raw;
use std::sync::Arc;

impl Resolver<'_> {
    /// Checks a restriction, and reads its `servers` as the patterns of an access set.
    pub(super) fn restriction(&mut self, raw: &raw::Grant) -> Arc<AccessSet> {
        if raw.who.is_none() {
            let message = "a grant with `restricts` needs `who`. For all callers, use `baseline`";
            self.error(raw.id.at, message);
        }
        let unfit = [
            (
                raw.revoked.then_some(raw.id.at),
                "a restriction cannot be `revoked`: delete it to lift it",
            ),
            (
                raw.rank.as_ref().map(|rank| rank.at),
                "a restriction has no `rank`, since all that match a person apply: remove it",
            ),
            (
                raw.expires.as_ref().map(|expires| expires.at),
                "a restriction has no `expires`, since its end would allow more: delete it when it is due",
            ),
            (
                raw.hold_max.as_ref().map(|hold| hold.at),
                "a restriction has no `hold_max`: give that to the grant which serves its people",
            ),
            (
                raw.budget.as_ref().map(|budget| budget.at),
                "a restriction has no `budget`: give that to the grant which serves its people",
            ),
        ];
        for (at, message) in unfit {
            if let Some(at) = at {
                self.error(at, message);
            }
        }
        let own = raw::Access {
            servers: raw.servers.clone(),
            except: Vec::new(),
        };
        Arc::new(self.patterns(&own))
    }
}

/// Why a restriction cannot have this policy.
pub(super) fn objection(document: &PolicyDocument) -> Option<&'static str> {
    let policy = &document.loaded.policy;
    if policy.shadow {
        return Some("a restriction's policy cannot have `mode: shadow`, which denies nothing");
    }
    let mut guards = policy.all_guards();
    guards.any(|(_, guards)| !guards.set.is_empty()).then_some(
        "a restriction's policy cannot have `set`, which could allow a call: use `require`",
    )
}
