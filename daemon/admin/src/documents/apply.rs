//! Makes the cluster equal to a folder: plans the changes, checks them together, and makes them in one entry of the log.
//! Changes that are too large for that, or in a cluster with older voters, are made one by one, and the reply says so.

use super::control::{delete_action, failed, put_action, writer};
use crate::{
    AdminState,
    control::{
        Objection, WriteError, Writer, can_commit_all,
        changes::{audit_detail, compare_stored, sentences},
        plan::{Action, Plan, plan, plan_new, with_files},
    },
    nodes::quorum,
    operate::{ChangeError, ChangePart, ChangeResult, audited, audited_with_parts},
};
use ::cluster::handle::Error;
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad},
    policies::compare,
};
use daemon_base::clock;
use daemon_config::documents::StoredGrant;
use http::StatusCode;
use proto::admin::control::{Applied, AppliedChange, Apply, Folder, kind_word};
use proto_ledger::control::{Change, Kind, Refusal};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{task::spawn_blocking, time::timeout};

/// No further change is begun after this time, so that the reply arrives while the command still waits.
const TIME_MAX: Duration = Duration::from_secs(20);
/// After this time the reply no longer waits for the changes to become active, for the same reason.
const REPLY_TIME_MAX: Duration = Duration::from_secs(30);
/// Most warnings and notes about documents in one reply.
const REMARKS_MAX: usize = 100;
const DIFFERENCES_MAX: usize = 1_000;

fn is_same_grant(change: &Change, stored: &proto_ledger::control::Control) -> bool {
    let present = stored.get(change.kind, &change.name);
    let both = present
        .and_then(StoredGrant::of)
        .zip(StoredGrant::put_by(change));
    both.is_some_and(|(present, new)| present.to_json() == new.to_json())
}

pub(crate) async fn apply(
    state: &AdminState,
    caller: &Caller,
    request: Apply,
    body: &[u8],
) -> Result<Applied, AdminError> {
    let began = clock::instant();
    let folder: Folder = serde_json::from_slice(body).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        bad(format!(
            "the body is not what `tollgate apply DIR --pack` prints (line {line}, column {column})"
        ))
    })?;
    let documents = Arc::new(folder.documents);
    let untouched =
        |status: StatusCode, why: &str| (status, format!("nothing was changed:\n{why}"));
    let writer = Writer {
        allows_shadow: request.allow_shadow,
        ..writer(state, caller)
    };
    let control = writer.newest().await.map_err(|_| {
        let why = "no leader replies: see `tollgate cluster status`";
        untouched(StatusCode::SERVICE_UNAVAILABLE, why)
    })?;
    let version = control.version();
    let (planned, by) = (documents.clone(), writer.by.clone());
    let planned = spawn_blocking(move || match request {
        Apply {
            create: false,
            prune,
            ..
        } => plan(&planned, &control, prune, &by),
        Apply { prune: false, .. } => plan_new(&planned, &control, &by),
        Apply { .. } => Err(vec![
            "`create` deletes nothing: leave out `prune`".to_owned(),
        ]),
    })
    .await;
    let Plan {
        mut changes,
        mut unchanged,
        mut remarks,
    } = planned
        .map_err(|error| untouched(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()))?
        .map_err(|problems| untouched(StatusCode::UNPROCESSABLE_ENTITY, &problems.join("\n")))?;
    let prepared = super::imported::prepare(state, &writer, &mut changes).await;
    prepared.map_err(|error| untouched(StatusCode::CONFLICT, &error.to_string()))?;
    // A key that an earlier release in the cluster would reject may have been the only change.
    let (stored, planned) = (state.cluster.control().borrow().clone(), changes.len());
    changes.retain(|(_, change)| !is_same_grant(change, &stored));
    unchanged += planned - changes.len();
    let checked = writer.check(changes.iter().map(|(_, change)| change.clone()).collect());
    let checked = checked.await.map_err(|error| match error {
        WriteError::Objection(Objection::Unreadable(why)) => {
            let why = with_files(&why, &documents, &changes);
            untouched(StatusCode::UNPROCESSABLE_ENTITY, &why)
        }
        error => untouched(StatusCode::CONFLICT, &error.to_string()),
    })?;
    let checked = checked.iter().take(REMARKS_MAX);
    remarks.extend(checked.map(|remark| with_files(remark, &documents, &changes)));

    let mut allowing_more = Vec::new();
    if request.dry_run {
        let known = state.cluster.control().borrow().clone();
        let planned = last_of_each(&changes);
        let differences = spawn_blocking(move || compare_stored(&known, &planned))
            .await
            .map_err(|error| untouched(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()))?;
        remarks.extend(sentences(&differences, DIFFERENCES_MAX));
        let wider = differences.iter().filter(|own| own.may_allow_more());
        allowing_more = sentences(wider.take(DIFFERENCES_MAX), DIFFERENCES_MAX);
    }
    let together = last_of_each(&changes);
    let is_one_step = changes.len() < 2 || can_commit_all(&together);
    if !is_one_step {
        remarks.push(
            "warning: the changes are made one by one, because they have over 4 MiB. \
     In between, and after an interruption, callers have a part of each state"
                .to_owned(),
        );
    }
    let to_make = if request.dry_run { &[] } else { &changes[..] };
    let created = to_make
        .iter()
        .filter(|(action, change)| matches!(action, Action::Create) && change.kind == Kind::Grant);
    let cleared = super::leftovers::clear(state, created.map(|(_, change)| &*change.name)).await;
    cleared.map_err(|why| untouched(StatusCode::SERVICE_UNAVAILABLE, &why))?;
    let before = state.views.load();
    let deleted_servers: Vec<_> = to_make
        .iter()
        .map(|(_, change)| change)
        .filter(|change| change.kind == Kind::Server && change.body.is_none())
        .collect();
    let version = match to_make {
        [] => version,
        [_, _, ..] if is_one_step => commit_all(state, caller, &writer, to_make, together).await?,
        _ => commit_each(state, caller, &writer, to_make, began).await?,
    };
    let left = REPLY_TIME_MAX.saturating_sub(clock::since(began));
    let written = timeout(left, writer.wait(version, Vec::new())).await;
    let active = written.is_ok_and(|written| written.active);
    if !request.dry_run {
        remarks.extend(super::imported::finish_all(state, &changes).await);
        if let Some(view) = state.views.load() {
            let unmatched = super::restrictions::warnings(state, &view, None).await;
            remarks.extend(
                unmatched
                    .iter()
                    .map(|warning| format!("warning: {warning}")),
            );
            let is_changed = |id: &str| changes.iter().any(|(_, change)| change.name == id);
            remarks.extend(super::exceptions::warnings(state, &view, is_changed).await);
        }
    }
    for server in deleted_servers {
        remarks.extend(super::leftovers::of_server(state, before.as_deref(), &server.name).await);
    }
    Ok(Applied {
        changes: changes.iter().map(shown).collect(),
        unchanged,
        version,
        active,
        remarks,
        allowing_more,
    })
}

/// A plan may revoke a grant before it changes it. Made in one step, only the last change of each resource counts.
fn last_of_each(changes: &[(Action, Change)]) -> Vec<Change> {
    let mut merged = BTreeMap::<_, Change>::new();
    for (_, change) in changes {
        let first = merged
            .entry((change.kind, &change.name))
            .or_insert_with(|| change.clone());
        first.body.clone_from(&change.body);
    }
    merged.into_values().collect()
}

/// Makes all changes or none, and returns the new version. The step has an audit line, and so has each change.
async fn commit_all(
    state: &AdminState,
    caller: &Caller,
    writer: &Writer<'_>,
    planned: &[(Action, Change)],
    together: Vec<Change>,
) -> Result<u64, AdminError> {
    let mut parts = Vec::new();
    for (action, change) in planned {
        parts.push(ChangePart {
            action: audit_action(*action, change.kind),
            target: change.name.clone(),
            detail: detail(state, change).await,
        });
    }
    let committed = quorum::change(&state.cluster, async {
        let version = writer.commit_all(together).await.map_err(|error| match error {
            WriteError::Cluster(Error::Control(Refusal::Changed { .. } | Refusal::Unknown)) => {
                ChangeError::refused((StatusCode::CONFLICT, "nothing was changed: somebody has made another change meanwhile. Apply the folder again".into()))
            }
            WriteError::Cluster(error) => error.into(),
            error => ChangeError::refused((StatusCode::CONFLICT, error.to_string())),
        })?;
        Ok::<_, ChangeError>(ChangeResult {
            reply: version,
            version: Some(version),
            detail: Some(format!("{} changes", planned.len())),
        })
    });
    audited_with_parts(state, caller, "apply", None, parts, committed).await
}

/// Makes the changes one by one, and returns the version after the last. An error says how far it came.
async fn commit_each(
    state: &AdminState,
    caller: &Caller,
    writer: &Writer<'_>,
    changes: &[(Action, Change)],
    began: Instant,
) -> Result<u64, AdminError> {
    let mut version = 0;
    let mut versions = std::collections::HashMap::new();
    for (made, (action, planned)) in changes.iter().enumerate() {
        let key = (planned.kind, &planned.name);
        let change = &Change {
            expect: versions.get(&key).copied().or(planned.expect),
            ..planned.clone()
        };
        let outcome = match made == 0 || clock::since(began) < TIME_MAX {
            true => commit(state, caller, writer, *action, change).await,
            false => Err((
                StatusCode::SERVICE_UNAVAILABLE,
                "the time of one request is over".to_owned(),
            )),
        };
        version = outcome.map_err(|(status, why)| {
            let (word, name, all) = (kind_word(change.kind), &change.name, changes.len());
            let why = format!(
                "{made} of {all} changes were made; apply the folder again for the rest. The {word} `{name}`: {why}"
            );
            (status, why)
        })?;
        versions.insert(key, version);
    }
    Ok(version)
}

fn audit_action(action: Action, kind: Kind) -> &'static str {
    match action {
        Action::Create | Action::Update => put_action(kind),
        Action::Revoke => "grant.revoke",
        Action::Delete => delete_action(kind),
    }
}

/// What the audit line says about a change. It is made only if the old document is still present.
async fn detail(state: &AdminState, change: &Change) -> Option<String> {
    let known = state.cluster.control().borrow().clone();
    let old = known
        .get(change.kind, &change.name)
        .and_then(|old| old.body.clone());
    if change.kind != Kind::Policy {
        // A folder can have many thousands of documents, and other tasks share this thread.
        tokio::task::coop::consume_budget().await;
        return audit_detail(change.kind, old.as_deref(), change.body.as_deref());
    }
    Some(compare::revisions(
        &compare::compare(None, &change.name, None, [old, change.body.clone()]).await,
    ))
}

/// Makes one change with its audit line, and returns the new version.
async fn commit(
    state: &AdminState,
    caller: &Caller,
    writer: &Writer<'_>,
    action: Action,
    change: &Change,
) -> Result<u64, AdminError> {
    let (kind, name) = (change.kind, change.name.as_str());
    let action = audit_action(action, kind);
    let detail = detail(state, change).await;
    let committed = quorum::change(&state.cluster, async {
        let version = writer.commit(change.clone()).await;
        let version = version.map_err(|error| failed(kind, name, error))?;
        Ok::<_, ChangeError>(ChangeResult {
            reply: version,
            version: Some(version),
            detail,
        })
    });
    audited(state, caller, action, Some(name), committed).await
}

fn shown((action, change): &(Action, Change)) -> AppliedChange {
    let of_people = StoredGrant::put_by(change).filter(StoredGrant::is_for_people);
    let action = match action {
        Action::Create => "create",
        Action::Update => "update",
        Action::Revoke => "revoke",
        Action::Delete => "delete",
    };
    AppliedChange {
        kind: change.kind,
        name: change.name.clone(),
        action: action.to_owned(),
        for_people: of_people.is_some(),
        revokes_people: of_people.is_some_and(|grant| grant.fields.revoked),
    }
}
