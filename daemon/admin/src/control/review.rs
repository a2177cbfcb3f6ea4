//! What a folder for `apply` makes of a gateway that has nothing stored. No gateway is asked.

use super::{
    builder::ViewBuilder,
    changes::Configuration,
    check::{Remark, check_changes},
    plan::{plan, with_files},
};
use daemon_base::hash::hash_token;
use daemon_config::{Loaded, documents::StoredGrant};
use proto::admin::control::Document;
use proto_ledger::control::{Change, Control};
use std::collections::BTreeSet;

/// What is served, and the remarks about the documents. An error has a line for each problem.
pub fn review(
    files: &Loaded,
    documents: &[Document],
) -> Result<(Configuration, Vec<Remark>), String> {
    let mut control = Control::default();
    let plan = plan(documents, &control, false, "").map_err(|problems| problems.join("\n"))?;
    let placed = |message: &str| with_files(message, documents, &plan.changes);
    let changes = Vec::from_iter(
        plan.changes
            .iter()
            .map(|(_, change)| with_same_token(change)),
    );
    let remarks = check_changes(ViewBuilder::default(), files, &control, None, &changes).map_err(
        |objection| match objection {
            super::Objection::Unreadable(why) => placed(&why),
            other => other.to_string(),
        },
    )?;
    for change in &changes {
        control
            .apply(change, 0)
            .map_err(|refusal| refusal.to_string())?;
    }
    let view = ViewBuilder::default().build(files, &control, 0);
    let giving = view.grants.values().filter(|grant| !grant.terms.restricts);
    let without_policy = giving.flat_map(|grant| {
        let servers = grant
            .servers
            .iter()
            .filter(|(_, binding)| binding.policy.is_none());
        servers.map(|(server, _)| {
            format!(
                "grant {}: no policy for `{server}`: every call is denied",
                grant.id
            )
        })
    });
    let warnings = view
        .idle_rules()
        .into_iter()
        .chain(BTreeSet::from_iter(without_policy));
    let warnings = warnings.map(|why| Remark::warning(format!("warning: {why}")));
    let remarks = remarks
        .iter()
        .map(|remark| Remark {
            line: placed(&remark.line),
            ..*remark
        })
        .chain(warnings)
        .collect();
    Ok((Configuration::new(view.into(), files, control), remarks))
}

/// `apply` keeps a grant's token, so two folders must give it the same one to be compared.
fn with_same_token(change: &Change) -> Change {
    let mut change = change.clone();
    if let Some(mut grant) = StoredGrant::put_by(&change)
        && !grant.is_for_people()
    {
        grant.set_token(hash_token(change.name.as_bytes()));
        change.body = Some(grant.to_bytes().into());
    }
    change
}
