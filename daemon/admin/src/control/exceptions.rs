//! What changes of the cluster have to heed because of stored exceptions.

use daemon_base::view::View;
use daemon_config::documents::StoredGrant;
use proto_ledger::control::Change;

/// The first version of the rules whose nodes read `extends`.
const EXCEPTION_RULES: u32 = 10;
/// Most exceptions that the reply to a deletion names.
const NAMED_MAX: usize = 5;

/// Whether a change stores an exception.
pub(super) fn is_stored_by(change: &Change) -> bool {
    StoredGrant::put_by(change).is_some_and(|grant| grant.fields.extends.is_some())
}

/// Why no exception can be stored yet. An older node would not activate it, and the person would
/// get another answer there. `members` are names, each with the newest rules that the node knows.
pub(super) fn objection<'m>(
    rules_version: u32,
    mut members: impl Iterator<Item = (&'m str, u32)>,
) -> Option<String> {
    // A node that has never announced its rules has 0.
    let old = members.find(|(_, rules_max)| (1..EXCEPTION_RULES).contains(rules_max));
    match old {
        Some((name, _)) => Some(format!(
            "{name} has a release that does not know exceptions: upgrade it, or run `tollgate cluster remove {name}`"
        )),
        None => (rules_version < EXCEPTION_RULES).then(|| {
            format!(
                "exceptions need rules {EXCEPTION_RULES}, and the cluster has rules {rules_version}: try again a minute after every node is upgraded"
            )
        }),
    }
}

/// A warning for each exception that names a grant which is deleted.
pub(super) fn orphaned_by(view: &View, deleted: &str, now_ms: u64) -> Vec<String> {
    let living = view.with_who().filter(|grant| grant.lives(now_ms));
    let naming = living.filter(|grant| {
        grant.terms.exception.as_ref().is_some_and(|exception| {
            let mut named = exception.lifts.iter().chain([&exception.extends]);
            named.any(|id| **id == *deleted)
        })
    });
    let warnings = naming.take(NAMED_MAX).map(|grant| {
        format!(
            "warning: the exception `{0}` names `{deleted}`, and would apply to a new grant with that id: `tollgate grant delete {0}` ends it",
            grant.id
        )
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exception_waits_for_every_node_and_for_the_clusters_rules() {
        let why = |rules, of_client| objection(rules, [("a", 10), ("b", of_client)].into_iter());
        assert_eq!(why(10, 10), None);
        assert_eq!(why(10, 0), None);
        assert!(why(10, 9).unwrap().starts_with("b has a release"));
        assert!(why(9, 10).unwrap().contains("the cluster has rules 9"));
    }
}
