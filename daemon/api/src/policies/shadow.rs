//! Keeps the trial of a policy from switching enforcement off by accident.

use daemon_base::view::View;
use proto::{admin::policies::PolicyMode, doc, policy::dialect};
use proto_ledger::control::{Control, Kind};
use std::collections::BTreeSet;

/// A policy in shadow mode would replace the enforced one of this name, which grants use.
#[derive(Debug, thiserror::Error)]
#[error(
    "the policy `{0}` is enforced and in use, and in shadow mode it would let every call run that \
     it now denies. Try the new rules under another name, on a grant of their own. To stop \
     enforcing it, add --allow-shadow (in the dashboard, tick the box; in the API, set \
     `allow_shadow`)"
)]
pub struct EndsEnforcement(pub String);

/// `None`: the document cannot be read.
pub fn mode(document: &[u8]) -> Option<PolicyMode> {
    let loaded = dialect::load_stored(&doc::decode_stored(document).ok()?).ok()?;
    Some(if loaded.policy.shadow {
        PolicyMode::Shadow
    } else {
        PolicyMode::Enforce
    })
}

/// Whether only the new document is in shadow mode. One that cannot be read denies every call.
pub fn replaces_enforced(old: &[u8], new: &[u8]) -> bool {
    let is_shadow = |document| mode(document) == Some(PolicyMode::Shadow);
    is_shadow(new) && !is_shadow(old)
}

/// The ids of the grants that have a policy and are not revoked.
pub fn grants_with<'v>(view: &'v View, policy: &str) -> BTreeSet<&'v str> {
    let grants = view.grants.values().filter(|grant| {
        let mut policies = grant.servers.values().flat_map(|binding| &binding.policy);
        !grant.revoked && policies.any(|own| *own.name == *policy)
    });
    grants.map(|grant| &*grant.id).collect()
}

/// Whether grants use a stored policy. The view does not show the policies of a grant that is not
/// wholly active on this node, so there it is enough that the grant's document has the name.
pub fn is_used(view: &View, control: &Control, policy: &str) -> bool {
    let quoted = format!("\"{policy}\"");
    let has_name = |kind, name: &str| {
        let body = control.get(kind, name).and_then(|own| own.body.as_deref());
        String::from_utf8_lossy(body.unwrap_or_default()).contains(&quoted)
    };
    let mut inactive = view.unresolved.iter();
    !grants_with(view, policy).is_empty()
        || inactive.any(|own| {
            matches!(own.kind, Kind::Grant | Kind::Access) && has_name(own.kind, &own.name)
        })
}
