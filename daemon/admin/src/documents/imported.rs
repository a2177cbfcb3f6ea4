//! Takes an imported grant out of this node's files once it is stored, and finds the nodes whose
//! files still have it. `control::imported` has the rule.

use super::reload::reload_files;
use crate::{
    AdminState,
    control::{WriteError, Writer, imported::leftovers, plan::Action},
    nodes::fleet,
};
use daemon_config::{
    GrantDocument, Loaded, Surroundings, documents::StoredGrant, grant_entry, resource,
};
use futures_util::{StreamExt as _, stream};
use proto::admin::control::AwaitControl;
use proto_ledger::control::{Change, Kind};
use std::{path::Path, sync::Arc, time::Duration};
use tokio::task::spawn_blocking;

const NODES_WAIT: Duration = Duration::from_secs(2);
/// Most grants about which the other nodes are asked at once.
const AT_ONCE: usize = 32;
/// Most grants that one warning names.
const NAMED_MAX: usize = 20;

/// A stored grant that was imported, with this node's files.
struct StoredImport {
    grant: GrantDocument,
    version: u64,
    files: Arc<Loaded>,
}

impl StoredImport {
    fn of(state: &AdminState, id: &str) -> Option<Self> {
        let control = state.cluster.control().borrow().clone();
        let stored = control.get(Kind::Grant, id)?;
        StoredGrant::of(stored)?.replaced_token()?;
        let body = stored.body.as_deref()?;
        let files = state.reload_state.files()?;
        let grant = resource::grant(id, body, Surroundings::new(&files)).value?;
        Some(Self {
            grant,
            version: stored.version,
            files,
        })
    }

    /// Returns a note for each entry that is removed, and a warning for each that stays.
    fn remove_entries(&self) -> Vec<Result<String, String>> {
        let outcomes = leftovers(&self.files, &self.grant).into_iter().map(|left| {
            if left.obstacle().is_some() {
                return Err(left.warning());
            }
            let file = &left.entry.file;
            let edit = |text: &str| grant_entry::remove(text, left.id, &left.entry.written);
            grant_entry::rewrite(Path::new(file), edit)
                .map(|()| {
                    format!(
                        "the grant `{}` has moved from {file} into the gateway",
                        left.id
                    )
                })
                .map_err(|why| format!("{}, since the gateway cannot: {why:#}", left.warning()))
        });
        outcomes.collect()
    }
}

/// A warning for each entry of this node's files that would be served without the stored grant.
pub(crate) fn live_entries(state: &AdminState, id: &str) -> Vec<String> {
    let stored = StoredImport::of(state, id);
    let entries = stored
        .iter()
        .flat_map(|own| leftovers(&own.files, &own.grant));
    entries
        .filter(|left| !left.entry.revoked)
        .map(|left| left.warning())
        .collect()
}

/// A warning about grants that have left the files and are not stored, as after a restore.
pub(crate) fn lost_grants(state: &AdminState) -> Option<String> {
    let confirmed = *state.cluster.freshness().borrow();
    let control = state.cluster.control().borrow().clone();
    let is_known = confirmed.asked_ns != 0 && control.version() >= confirmed.version;
    let files = state.reload_state.files().filter(|_| is_known)?;
    let ids = files
        .moved_grants
        .iter()
        .filter_map(|grant| grant["id"].as_str());
    let lost =
        ids.filter(|id| control.get(Kind::Grant, id).is_none() && !files.has(Kind::Grant, id));
    let lost = Vec::from_iter(lost.take(NAMED_MAX)).join(", ");
    (!lost.is_empty()).then(|| format!(
        "these grants have moved into the gateway, which does not have them: {}. Give each a new \
         token with `tollgate grant create`, or delete its comment in the configuration",
        proto::printable::line(&lost)
    ))
}

/// Whether the grant was imported, and this node's files have it.
pub(crate) fn is_in_files(state: &AdminState, id: &str) -> bool {
    let files = state.reload_state.files();
    let mut grants = files.iter().flat_map(|files| files.view.grants.named(id));
    grants.any(|grant| proto::grant::is_imported(grant.label.as_deref()))
}

/// A sentence for each other node whose files have the grant, or may have it.
async fn entries_elsewhere(state: &AdminState, id: String) -> Vec<String> {
    let Some(version) = StoredImport::of(state, &id).map(|own| own.version) else {
        return Vec::new();
    };
    let request = AwaitControl {
        version,
        grant: id.clone(),
    };
    let all = fleet::ask(state, &request, NODES_WAIT).await;
    let mut found = Vec::new();
    for (node, reply) in all.replies {
        let entries = reply.entries.iter().flatten();
        found.extend(entries.map(|entry| format!("on {node}, {entry}")));
    }
    found.extend(all.unheard.iter().map(|silent| {
        format!(
            "the files of {} may still have the grant `{id}`: {}",
            silent.node, silent.why
        )
    }));
    found
}

/// Refuses to delete a stored grant while a file could bring it back.
pub(crate) async fn check_delete(state: &AdminState, id: &str) -> Result<(), WriteError> {
    let mut found = live_entries(state, id);
    found.extend(entries_elsewhere(state, id.to_owned()).await);
    if found.is_empty() {
        return Ok(());
    }
    Err(WriteError::Unfit(format!(
        "the grant `{id}` would be again what it is in a file: remove it there first, or only revoke it\n{}",
        found.join("\n")
    )))
}

/// Gives the changes of a folder the treatment that single changes get.
pub(crate) async fn prepare(
    state: &AdminState,
    writer: &Writer<'_>,
    changes: &mut [(Action, Change)],
) -> Result<(), WriteError> {
    for (action, change) in changes {
        if (*action, change.kind) == (Action::Delete, Kind::Grant) {
            check_delete(state, &change.name).await?;
        }
        writer.complete(change);
    }
    Ok(())
}

pub(crate) async fn finish_all(state: &AdminState, changes: &[(Action, Change)]) -> Vec<String> {
    let grants = changes
        .iter()
        .filter(|(_, change)| change.kind == Kind::Grant);
    let ids = Vec::from_iter(grants.map(|(_, change)| change.name.clone()));
    let mut remarks = leave_files(state, &ids).await;
    remarks.extend(warn_of_other_nodes(state, ids).await);
    remarks
}

/// Removes the entries of these changed grants from this node's files, and returns remarks.
pub(crate) async fn leave_files(state: &AdminState, ids: &[String]) -> Vec<String> {
    let stored = Vec::from_iter(ids.iter().filter_map(|id| StoredImport::of(state, id)));
    if stored.is_empty() {
        return Vec::new();
    }
    let removal = move || Vec::from_iter(stored.iter().flat_map(StoredImport::remove_entries));
    let removed = spawn_blocking(removal).await;
    let mut outcomes = removed.unwrap_or_else(|error| vec![Err(error.to_string())]);
    if outcomes.iter().any(Result::is_ok)
        && let Err((_, why)) = reload_files(state).await
    {
        outcomes.push(Err(format!("reading the files again has failed: {why}")));
    }
    let remark = |outcome| match outcome {
        Ok(note) => format!("note: {note}"),
        Err(why) => format!("warning: on {}, {why}", state.cluster.name()),
    };
    outcomes.into_iter().map(remark).collect()
}

pub(crate) async fn warn_of_other_nodes(state: &AdminState, ids: Vec<String>) -> Vec<String> {
    let asked = stream::iter(ids).map(|id| entries_elsewhere(state, id));
    let found = asked.buffered(AT_ONCE).concat().await;
    found
        .iter()
        .map(|entry| format!("warning: {entry}"))
        .collect()
}
