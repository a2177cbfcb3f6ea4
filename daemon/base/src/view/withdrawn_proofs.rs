//! When the proofs of operators, and grants, have left the view. A browser's session and an agent's are sealed values, so without
//! this they would be valid again as soon as a token, an entry or a grant's id is put back, or a revocation is lifted.

use super::{AdminPerson, DefinedIn, Grants, View};
use crate::hash::fingerprint;
use proto::identity::{Claims, Who};
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

/// How long a session of the dashboard lasts, seconds.
pub const DASHBOARD_SESSION_S: u64 = 12 * 3_600;

/// A session id opens in the month in which it was sealed and in the next.
const KEPT_MS: u64 = 62 * 24 * 3_600_000;
/// Beyond so many withdrawals, only those are kept that a session of the dashboard may concern.
const KEPT_MANY: usize = 100_000;

/// What stands for a revocation of people among the proofs begins with this. By itself it is withdrawn with each new revocation.
pub(super) const REVOCATION: &str = "revocation ";

/// Begins a withdrawal that has the `who` of a revocation, and the time at which that was new.
const REVOKED: &str = "revoked ";

/// Begins a proof that has the `who` of one of the cluster's revocations.
const STORED_REVOCATION: &str = "stored revocation ";

/// The withdrawal that stands for all those which a restored backup lacks.
pub const RESTORED: &str = "restored backup";

/// Begins a proof that an entry of `admin.people` is overruled by an earlier one with a lower role. Once that one is removed, the
/// withdrawn proof keeps its accounts from the higher role.
pub(super) const OVERRULED: &str = "overruled ";

#[derive(Debug, Default)]
pub(super) struct WithdrawnProofs {
    /// It lacks the ids of the cluster's grants, which a node that starts may not know yet.
    pub(super) present: HashSet<String>,
    /// The grants of the last view.
    grants: Grants,
    /// The last withdrawal of each proof, milliseconds since 1970.
    pub(super) withdrawn_ms: HashMap<String, u64>,
    /// Since when the files have had each of their grants; 0: since before this process.
    pub(super) in_files_ms: HashMap<String, u64>,
    /// The revocations of people that are in force.
    pub(super) revocations: Arc<[Who]>,
    /// A leader has confirmed a view since the start.
    is_confirmed: bool,
}

fn read_who(json: &str) -> Option<Who> {
    Who::read(&serde_json::from_str(json).ok()?).ok()
}

impl WithdrawnProofs {
    pub(super) fn follow_view(&mut self, view: &View, now_ms: u64) {
        let ids = || view.grants.ids(DefinedIn::File).map(ToString::to_string);
        let in_files = ids().map(|id| {
            let first_ms = if self.present.contains(&id) || self.grants.has(DefinedIn::Cluster, &id)
            {
                0
            } else {
                now_ms
            };
            let since_ms = self.in_files_ms.get(&id).copied().unwrap_or(first_ms);
            (id, since_ms)
        });
        self.in_files_ms = in_files.collect();
        let revocations = self.follow_revocations(view, now_ms);
        let mut present = view.admin_proofs();
        present.extend(ids().chain(revocations));
        present.extend(view.overruled_entries());
        present.extend(view.certificate_limit(&self.present));
        self.follow(present, &view.grants, now_ms);
        self.forget_promotions(&view.admin_people);
    }

    /// Follows a view that a leader has confirmed. Returns whether that lifts a revocation.
    pub(super) fn confirm(&mut self, view: &View, now_ms: u64) -> bool {
        if std::mem::replace(&mut self.is_confirmed, true) || self.revocations.is_empty() {
            return false;
        }
        let before = self.present.len();
        self.follow_view(view, now_ms);
        self.present.len() < before
    }

    /// Notes the revocations that are new, and returns the proofs that stand for all in force.
    fn follow_revocations(&mut self, view: &View, now_ms: u64) -> Vec<String> {
        let revoked = view.grants_of_people().filter(|grant| grant.revoked);
        let mut all: Vec<_> = revoked
            .filter_map(|grant| Some((grant.who.as_deref()?.clone(), grant.origin)))
            .collect();
        // A node that starts must not readmit a revoked admin until it has heard its cluster.
        if !self.is_confirmed {
            let stored = self
                .present
                .iter()
                .filter_map(|proof| read_who(proof.strip_prefix(STORED_REVOCATION)?));
            all.extend(stored.map(|who| (who, DefinedIn::Cluster)));
        }
        let mut proofs = Vec::new();
        for (who, origin) in &all {
            let who = who.to_value().to_string();
            let proof = format!("{REVOCATION}{}", fingerprint(&who));
            if !self.present.contains(&proof) {
                self.withdrawn_ms.insert(format!("{REVOKED}{who}"), now_ms);
            }
            proofs.push(proof);
            if *origin == DefinedIn::Cluster {
                proofs.push(format!("{STORED_REVOCATION}{who}"));
            }
        }
        self.revocations = all.into_iter().map(|(who, _)| who).collect();
        proofs
    }

    /// The revocations that were new at this time or later, whether or not they were lifted again.
    pub(super) fn revocations_since(&self, since_ms: u64) -> Vec<Who> {
        let recent = self
            .withdrawn_ms
            .iter()
            .filter(|(_, at_ms)| **at_ms >= since_ms);
        recent
            .filter_map(|(proof, _)| read_who(proof.strip_prefix(REVOKED)?))
            .collect()
    }

    /// An entry that is listed again, before the higher one or behind it, says itself which role its accounts have.
    fn forget_promotions(&mut self, people: &[AdminPerson]) {
        let listed: HashSet<_> = people
            .iter()
            .filter_map(|person| Some(person.who.as_ref()?.to_value().to_string()))
            .collect();
        self.withdrawn_ms.retain(|proof, _| {
            let overruled = proof
                .strip_prefix(OVERRULED)
                .and_then(|rest| rest.split_once(' '));
            overruled.is_none_or(|(_, who)| !listed.contains(who))
        });
    }

    /// Whether an account reaches this entry only because an earlier one with a lower role was removed.
    pub(super) fn would_raise(&self, entry: &AdminPerson, claims: &Claims) -> bool {
        let prefix = entry.overruled_prefix();
        let mut removed = self
            .withdrawn_ms
            .keys()
            .filter_map(|proof| proof.strip_prefix(&prefix));
        removed.any(|who| read_who(who).is_none_or(|who| who.matches(claims)))
    }

    fn follow(&mut self, present: HashSet<String>, grants: &Grants, now_ms: u64) {
        let kept_ms = if self.withdrawn_ms.len() < KEPT_MANY {
            KEPT_MS
        } else {
            DASHBOARD_SESSION_S * 1_000
        };
        self.withdrawn_ms.retain(|proof, at_ms| {
            proof.starts_with(OVERRULED) || now_ms.saturating_sub(*at_ms) < kept_ms
        });
        let changed = grants.changes_since(&self.grants);
        let changed = changed.filter_map(|change| Some(&*change.old?.id));
        let gone = self.present.iter().map(String::as_str).chain(changed);
        let gone = gone.filter(|id| !present.contains(*id) && !grants.has(DefinedIn::Cluster, id));
        self.withdrawn_ms
            .extend(gone.map(|proof| (proof.to_owned(), now_ms)));
        self.grants = grants.clone();
        if present
            .difference(&self.present)
            .any(|new| new.starts_with(REVOCATION))
        {
            self.withdrawn_ms.insert(REVOCATION.to_owned(), now_ms);
        }
        self.present = present;
    }

    pub(super) fn has_since(&self, proof: &str, since_ms: u64) -> bool {
        self.withdrawn_ms
            .get(proof)
            .or_else(|| self.withdrawn_ms.get(RESTORED))
            .is_some_and(|at_ms| *at_ms >= since_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_that_returns_was_withdrawn_for_earlier_sessions_only() {
        let mut proofs = WithdrawnProofs::default();
        let none = &Grants::default();
        for (present, now_ms) in [(&["a", "b"][..], 10), (&["b"], 20), (&["a", "b"], 30)] {
            proofs.follow(
                present.iter().map(ToString::to_string).collect(),
                none,
                now_ms,
            );
        }
        assert!(
            proofs.has_since("a", 15) && !proofs.has_since("a", 31) && !proofs.has_since("b", 15)
        );
        proofs.follow(
            proofs.present.clone(),
            none,
            20 + DASHBOARD_SESSION_S * 1_000,
        );
        assert!(proofs.has_since("a", 15), "an agent's session lasts longer");
        proofs.follow(proofs.present.clone(), none, 20 + KEPT_MS);
        assert!(proofs.withdrawn_ms.is_empty());
    }
}
