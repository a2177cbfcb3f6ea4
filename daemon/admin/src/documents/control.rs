//! Changes of the cluster's grants, policies and servers.

use super::{
    confirmation::{confirm, warn_of_running_calls},
    imported,
};
use crate::{
    AdminState,
    control::{Objection, WriteError, Writer, changes},
    nodes::quorum,
    operate::{ChangeError, ChangeResult, audited},
};
use ::cluster::handle::Error;
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad},
    policies::compare::{self, PolicyText},
};
use daemon_base::clock;
use daemon_config::documents::{StoredGrant, change::GrantChange};
use http::StatusCode;
use proto::{
    admin::control::{self as api, Written, kind_word},
    grant::TokenHash,
};
use proto_ledger::control::{self, Kind};
use std::time::Duration;
use tokio::time::timeout;

/// Longest name of a caller that is replicated, bytes.
const BY_BYTES_MAX: usize = 128;
/// How long this node may take to learn what the leader knows.
const CATCH_UP_WAIT: Duration = Duration::from_secs(3);
/// Longest time that replaced tokens may stay valid, milliseconds.
const OVERLAP_MS_MAX: u64 = 366 * 86_400_000;

pub(crate) async fn put(
    state: &AdminState,
    caller: &Caller,
    request: api::Put,
    document: &[u8],
) -> Result<Written, AdminError> {
    let (kind, name) = (request.kind, &*request.name);
    let action = put_action(kind);
    if kind == Kind::Policy {
        let document = Some(document.into());
        let writer = Writer {
            allows_shadow: request.allow_shadow,
            ..writer(state, caller)
        };
        let target = (action, name);
        return change_policy(state, caller, &writer, target, document, request.if_version).await;
    }
    serde_json::from_slice::<serde_json::Map<_, _>>(document).map_err(|error| {
        let a_kind = api::a_kind(kind);
        (
            StatusCode::UNPROCESSABLE_ENTITY,
            format!("the document of {a_kind} is a JSON object: {error}"),
        )
    })?;
    let document = match kind {
        Kind::Server => super::masked::restored(state, name, document)?,
        _ => document.to_vec(),
    };
    let revokes =
        kind == Kind::Grant && StoredGrant::read(&document).is_ok_and(|grant| grant.fields.revoked);
    let writer = writer(state, caller);
    let change = async {
        let cleared = super::leftovers::clear(state, (kind == Kind::Grant).then_some(name)).await;
        cleared.map_err(WriteError::Unfit)?;
        writer
            .put(kind, name, document.into(), request.if_version)
            .await
    };
    let mut written = written(state, caller, (action, kind, name), change).await?;
    if kind == Kind::Server {
        written
            .remarks
            .extend(crate::servers::health::check_counts(state, name).await);
    }
    if let Some(view) = state.views.load().filter(|_| kind == Kind::Grant) {
        let unmatched = super::restrictions::warnings(state, &view, Some(name)).await;
        written.remarks.extend(
            unmatched
                .iter()
                .map(|warning| format!("warning: {warning}")),
        );
        let doubts = super::exceptions::warnings(state, &view, |id| id == name);
        written.remarks.extend(doubts.await);
    }
    if revokes {
        return Ok(confirm(state, name, written).await);
    }
    Ok(written)
}

pub(crate) async fn delete(
    state: &AdminState,
    caller: &Caller,
    request: api::Delete,
) -> Result<Written, AdminError> {
    let (kind, name) = (request.kind, &*request.name);
    let action = delete_action(kind);
    let writer = writer(state, caller);
    if kind == Kind::Policy {
        let target = (action, name);
        return change_policy(state, caller, &writer, target, None, request.if_version).await;
    }
    let before = state.views.load();
    let change = async {
        if kind == Kind::Grant {
            // This node may not know yet that the grant is stored.
            writer.must_exist(kind, name).await?;
            imported::check_delete(state, name).await?;
        }
        writer.delete(kind, name, request.if_version).await
    };
    let mut deleted = written(state, caller, (action, kind, name), change).await?;
    if kind == Kind::Server {
        deleted
            .remarks
            .extend(super::leftovers::of_server(state, before.as_deref(), name).await);
    } else if kind == Kind::Grant {
        deleted = warn_of_running_calls(state, name, deleted).await;
    }
    Ok(deleted)
}

/// Puts or deletes a policy. The reply and the audit line tell what has changed.
pub(crate) async fn change_policy(
    state: &AdminState,
    caller: &Caller,
    writer: &Writer<'_>,
    (action, name): (&'static str, &str),
    document: PolicyText,
    if_version: Option<u64>,
) -> Result<Written, AdminError> {
    let change = async {
        let (mut written, replaced) = quorum::change(&state.cluster, async {
            let changed = writer.change_policy(name, document.clone(), if_version);
            changed
                .await
                .map_err(|error| failed(Kind::Policy, name, error))
        })
        .await?;
        let version = replaced.as_ref().map(|replaced| replaced.version);
        let texts = [
            replaced.and_then(|replaced| replaced.body),
            document.clone(),
        ];
        let mut compared = compare::compare(state.views.load(), name, version, texts).await;
        compare::move_warnings(&mut compared, &mut written.remarks);
        let detail = Some(compare::revisions(&compared));
        written.compared = document.is_some().then(|| Box::new(compared));
        Ok::<_, ChangeError>(ChangeResult {
            version: Some(written.version),
            reply: written,
            detail,
        })
    };
    audited(state, caller, action, Some(name), change).await
}

pub(crate) async fn rotate(
    state: &AdminState,
    caller: &Caller,
    request: api::Rotate,
) -> Result<Written, AdminError> {
    let token = TokenHash::parse(&request.token_sha256).map_err(bad)?;
    if request.overlap_ms > OVERLAP_MS_MAX {
        return Err(bad("replaced tokens stay valid for at most 366 days"));
    }
    // A grant's end is compared with the later of the two clocks.
    let now = clock::now();
    let now_ms = now.unix_ms.max(state.cluster.ledger_ms(now));
    let until_ms = (request.overlap_ms > 0).then(|| now_ms.saturating_add(request.overlap_ms));
    let writer = writer(state, caller);
    let rotated = |grant: &mut StoredGrant| Ok(grant.rotate(token, now_ms, until_ms)?);
    let change = writer.edit_grant(&request.name, true, rotated);
    let target = ("grant.rotate", Kind::Grant, &*request.name);
    let written = written(state, caller, target, change).await?;
    Ok(confirm(state, &request.name, written).await)
}

pub(crate) async fn amend(
    state: &AdminState,
    caller: &Caller,
    request: api::Amend,
) -> Result<Written, AdminError> {
    let writer = writer(state, caller);
    let terms = GrantChange::read(&request).map_err(|errors| {
        let lines = errors
            .iter()
            .map(|error| format!("`{}`: {}", error.field, error.message));
        WriteError::Objection(Objection::Unreadable(lines.collect::<Vec<_>>().join("\n")))
    });
    // A change with wrong values is recorded too.
    let change = async {
        let terms = terms?;
        let amended = |grant: &mut StoredGrant| {
            let sets = state.views.load().map(|view| view.access.clone());
            terms.check_removals(grant, &sets.unwrap_or_default())?;
            Ok(terms.apply(grant)?)
        };
        writer.edit_grant(&request.name, true, amended).await
    };
    let target = ("grant.amend", Kind::Grant, &*request.name);
    let written = written(state, caller, target, change).await?;
    if request.without.is_empty() {
        return Ok(written);
    }
    Ok(warn_of_running_calls(state, &request.name, written).await)
}

pub(crate) async fn revoke(
    state: &AdminState,
    caller: &Caller,
    request: api::Revoke,
) -> Result<Written, AdminError> {
    let writer = writer(state, caller);
    // Not checked first: a revocation only removes rights, whatever else is wrong with the grant.
    let change = writer.edit_grant(&request.name, false, |grant| Ok(grant.revoke()?));
    let target = ("grant.revoke", Kind::Grant, &*request.name);
    if request.skip_confirmation {
        return written_here(state, caller, target, change).await;
    }
    let written = written(state, caller, target, change).await?;
    Ok(confirm(state, &request.name, written).await)
}

/// The audit trail's word for putting a document.
pub(crate) fn put_action(kind: Kind) -> &'static str {
    match kind {
        Kind::Grant => "grant.put",
        Kind::Policy => "policy.put",
        Kind::Server => "server.put",
        Kind::Access => "access.put",
        Kind::Stop => "stop.put",
    }
}

/// The audit trail's word for deleting a document.
pub(crate) fn delete_action(kind: Kind) -> &'static str {
    match kind {
        Kind::Grant => "grant.delete",
        Kind::Policy => "policy.delete",
        Kind::Server => "server.delete",
        Kind::Access => "access.delete",
        Kind::Stop => "stop.delete",
    }
}

pub(crate) fn writer<'p>(state: &'p AdminState, caller: &Caller) -> Writer<'p> {
    let mut by = format!("{}@{}", caller.name, state.cluster.name());
    by.truncate(by.floor_char_boundary(BY_BYTES_MAX));
    Writer {
        cluster: &state.cluster,
        manager: &state.manager,
        views: &state.views,
        reloads: &state.reload_state,
        by,
        allows_shadow: false,
    }
}

/// Like [`written_here`], and names the other nodes whose files still have a changed grant.
async fn written(
    state: &AdminState,
    caller: &Caller,
    (action, kind, name): (&'static str, Kind, &str),
    change: impl Future<Output = Result<Written, WriteError>>,
) -> Result<Written, AdminError> {
    let mut written = Box::pin(written_here(state, caller, (action, kind, name), change)).await?;
    if kind == Kind::Grant {
        let warnings = imported::warn_of_other_nodes(state, vec![name.to_owned()]).await;
        written.remarks.extend(warnings);
        let idle = state
            .views
            .load()
            .and_then(|view| view.grants.named(name).next()?.idle_budget());
        let idle = idle.map(|sentence| format!("warning: {sentence}"));
        written.remarks.extend(idle);
    }
    Ok(written)
}

/// Carries out a change of a resource and records it as this action.
async fn written_here(
    state: &AdminState,
    caller: &Caller,
    (action, kind, name): (&'static str, Kind, &str),
    change: impl Future<Output = Result<Written, WriteError>>,
) -> Result<Written, AdminError> {
    let change = quorum::change(&state.cluster, async {
        let stored = || state.cluster.control().borrow().get(kind, name).cloned();
        let before = stored().and_then(|own| own.body);
        let written = change.await.map_err(|error| failed(kind, name, error))?;
        let version = Some(written.version);
        // A document of another version is not the result of this change.
        let detail = match stored() {
            Some(after) if after.version != written.version => None,
            after => {
                let after = after.and_then(|own| own.body);
                changes::audit_detail(kind, before.as_deref(), after.as_deref())
            }
        };
        Ok::<_, ChangeError>(ChangeResult {
            reply: written,
            version,
            detail,
        })
    });
    let outcome = Box::pin(audited(state, caller, action, Some(name), change)).await;
    let mut written = outcome.map_err(|(status, mut why)| {
        if status.is_server_error() && kind == Kind::Grant && imported::is_in_files(state, name) {
            why += "\nThe grant is still in this node's files: repeat the command to take it out";
        }
        (status, why)
    })?;
    if kind == Kind::Grant {
        written
            .remarks
            .extend(imported::leave_files(state, &[name.to_owned()]).await);
    }
    Ok(written)
}

pub(crate) fn failed(kind: Kind, name: &str, error: WriteError) -> ChangeError {
    let (word, a_kind, command) = (kind_word(kind), api::a_kind(kind), api::kind_command(kind));
    let (status, why) = match &error {
        WriteError::Cluster(Error::Control(control::Refusal::TooLarge)) => {
            (StatusCode::PAYLOAD_TOO_LARGE, error.to_string())
        }
        WriteError::Cluster(Error::Control(control::Refusal::Full)) => {
            (StatusCode::INSUFFICIENT_STORAGE, error.to_string())
        }
        WriteError::Cluster(error) => return ChangeError::from(*error),
        WriteError::Objection(Objection::Unreadable(_)) => {
            (StatusCode::UNPROCESSABLE_ENTITY, error.to_string())
        }
        WriteError::Objection(Objection::Stopping) => {
            (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
        }
        WriteError::Changed {
            version,
            expected: 0,
        } => {
            let why = format!(
                "{a_kind} `{name}` exists: choose another name, or see `tollgate {command} show {name}` (version {version})"
            );
            (StatusCode::CONFLICT, why)
        }
        WriteError::Objection(_)
        | WriteError::Shadow(_)
        | WriteError::Changed { .. }
        | WriteError::Unfit(_) => (StatusCode::CONFLICT, error.to_string()),
        WriteError::Unknown => {
            let why =
                format!("there is no stored {word} `{name}`: `tollgate {command} list` shows them");
            (StatusCode::NOT_FOUND, why)
        }
    };
    ChangeError::refused((status, why))
}

/// Waits a while until this node knows that a version of a resource was replaced or deleted.
pub(crate) async fn know_replaced(state: &AdminState, replaced: &control::Resource) {
    let mut control = state.cluster.control();
    let known = control.wait_for(|control| {
        let present = control.get(replaced.kind, &replaced.name);
        control.version() > replaced.version
            && present.is_none_or(|present| present.version > replaced.version)
    });
    let _ = timeout(CATCH_UP_WAIT, known).await;
}
