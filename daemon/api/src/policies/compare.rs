//! What changes when one document of a policy replaces another.

use crate::policies::shadow::grants_with;
use daemon_base::view::View;
use proto::{
    admin::policies::Compared,
    doc,
    policy::{Loaded, Policy, compile, compile::Site, dialect, report},
};
use proto_ledger::limit::HashKey;
use std::{collections::BTreeSet, sync::Arc};
use tokio::task::spawn_blocking;

/// Most grants that are named.
const GRANTS_MAX: usize = 20;
/// Most differences that are told.
const DIFFERENCES_MAX: usize = 1_000;

/// A policy's document; none: there is no policy.
pub type PolicyText = Option<Arc<[u8]>>;

/// A document and its compiled policy, as a node would read it from the cluster.
fn read(text: &[u8]) -> Option<(Loaded, Policy)> {
    let loaded = dialect::load_stored(&doc::decode_stored(text).ok()?).ok()?;
    let site = Site {
        server: "-",
        policy: "-",
        secret: &HashKey([0; 16]),
        sessions_per_grant: 1,
    };
    let policy = compile(&loaded.policy, site).ok()?;
    Some((loaded, policy))
}

/// None: it cannot be read.
pub fn revision(text: &[u8]) -> Option<String> {
    read(text).map(|(_, policy)| policy.revision.to_string())
}

/// Compares on another thread: a policy may take long to compile. `version` is that of the old document.
pub async fn compare(
    view: Option<Arc<View>>,
    name: &str,
    version: Option<u64>,
    [old, new]: [PolicyText; 2],
) -> Compared {
    let name = name.to_owned();
    let work = move || {
        let has_old = old.is_some();
        let [old, new] = [old, new].map(|text| read(&text?));
        let changes = match (&old, &new) {
            (Some((old, _)), Some((new, _))) => report::compare(old, new),
            _ => Vec::new(),
        };
        let told = changes.iter().take(DIFFERENCES_MAX);
        let wider = told.clone().filter(|change| change.allows_more());
        let mut differences: Vec<_> = changes.iter().map(ToString::to_string).collect();
        if has_old && old.is_none() {
            differences.push("the document before it cannot be read".to_owned());
        }
        if differences.len() > DIFFERENCES_MAX {
            let more = differences.split_off(DIFFERENCES_MAX).len();
            differences.push(format!("and {more} more"));
        }
        let grants = view.as_deref().map(|view| grants_with(view, &name));
        let grants = grants.unwrap_or_default();
        let mut warnings = BTreeSet::new();
        if let (Some(view), Some((_, new))) = (&view, &new) {
            warnings.extend(view.unknown_approvers_of(&name, new.approvers()));
            warnings.extend(view.unknown_outsiders(&name, &new.uses));
        }
        let [old_revision, new_revision] =
            [old, new].map(|read| Some(read?.1.revision.to_string()));
        Compared {
            version,
            old_revision,
            new_revision: new_revision.unwrap_or_default(),
            differences,
            allowing_more: wider.map(ToString::to_string).collect(),
            changes: told.map(Into::into).collect(),
            grants: (grants.iter().take(GRANTS_MAX))
                .map(ToString::to_string)
                .collect(),
            grants_total: grants.len(),
            ends_enforcement: false,
            remarks: warnings
                .iter()
                .map(|why| format!("warning: {why}"))
                .collect(),
        }
    };
    spawn_blocking(work).await.unwrap_or_default()
}

/// Moves the comparison's warnings to the end of `remarks`. An admin's check of a change has made them already.
pub fn move_warnings(compared: &mut Compared, remarks: &mut Vec<String>) {
    let known = BTreeSet::from_iter(remarks.iter());
    compared.remarks.retain(|warning| !known.contains(warning));
    remarks.append(&mut compared.remarks);
}

/// For the audit line. It quotes no rule, because the values in rules can be confidential.
pub fn revisions(compared: &Compared) -> String {
    let old = compared.old_revision.as_deref().unwrap_or("none");
    let new = Some(compared.new_revision.as_str()).filter(|new| !new.is_empty());
    let new = new.unwrap_or("none");
    let widens = !compared.allowing_more.is_empty();
    let effect = if widens { ", which may allow more" } else { "" };
    format!("old revision {old}, new revision {new}{effect}")
}
