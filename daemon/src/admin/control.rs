//! Grants, policies and servers: those of the files shown beside those of the cluster, and changes of the cluster.

use super::{
    AdminState,
    error::{AdminError, bad},
    guard::Caller,
    operate::{ChangeError, ChangeResult, audited},
    quorum, show,
};
use crate::{
    clock,
    control::{Objection, WriteError, Writer, edit},
    view::{DefinedIn, Grant, Server, Unresolved, View},
};
use ::cluster::handle::Error;
use http::StatusCode;
use proto::{
    admin::control::{self as api, Resource, Resources, Shown, Written, kind_word},
    control::{self, Control, Kind},
    grant::TokenHash,
    time::rfc3339,
};
use std::{collections::BTreeMap, sync::Arc};

/// Longest name of a caller that is replicated, bytes.
const BY_BYTES_MAX: usize = 128;
/// Longest time that replaced tokens may stay valid, milliseconds.
const OVERLAP_MS_MAX: u64 = 366 * 86_400_000;

pub(super) async fn put(
    state: &AdminState,
    caller: &Caller,
    request: api::Put,
    document: &[u8],
) -> Result<Written, AdminError> {
    let (kind, name) = (request.kind, &*request.name);
    let action = put_action(kind);
    if kind != Kind::Policy
        && let Err(error) =
            serde_json::from_slice::<serde_json::Map<_, serde_json::Value>>(document)
    {
        let a_kind = api::a_kind(kind);
        return Err((
            StatusCode::UNPROCESSABLE_ENTITY,
            format!("the document of {a_kind} is a JSON object: {error}"),
        ));
    }
    let writer = writer(state, caller);
    let change = writer.put(kind, name, document.into(), request.if_version);
    written(state, caller, (action, kind, name), change).await
}

pub(super) async fn delete(
    state: &AdminState,
    caller: &Caller,
    request: api::Delete,
) -> Result<Written, AdminError> {
    let (kind, name) = (request.kind, &*request.name);
    let action = delete_action(kind);
    let writer = writer(state, caller);
    let change = writer.delete(kind, name, request.if_version);
    written(state, caller, (action, kind, name), change).await
}

pub(super) async fn rotate(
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
    let rotated = |body: &[u8]| edit::rotate(body, token, now_ms, until_ms);
    let change = writer.edit_grant(&request.name, true, rotated);
    let target = ("grant.rotate", Kind::Grant, &*request.name);
    written(state, caller, target, change).await
}

pub(super) async fn amend(
    state: &AdminState,
    caller: &Caller,
    request: api::Amend,
) -> Result<Written, AdminError> {
    let writer = writer(state, caller);
    let amended = |body: &[u8]| edit::amend(body, &request);
    let change = writer.edit_grant(&request.name, true, amended);
    let target = ("grant.amend", Kind::Grant, &*request.name);
    written(state, caller, target, change).await
}

pub(super) async fn revoke(
    state: &AdminState,
    caller: &Caller,
    request: api::Revoke,
) -> Result<Written, AdminError> {
    let writer = writer(state, caller);
    // Not checked first: a revocation only removes rights, whatever else is wrong with the grant.
    let change = writer.edit_grant(&request.name, false, edit::revoke);
    let target = ("grant.revoke", Kind::Grant, &*request.name);
    written(state, caller, target, change).await
}

/// The audit trail's word for putting a document.
pub(super) fn put_action(kind: Kind) -> &'static str {
    match kind {
        Kind::Grant => "grant.put",
        Kind::Policy => "policy.put",
        Kind::Server => "server.put",
        Kind::Access => "access.put",
        Kind::Stop => "stop.put",
        Kind::Revocation => "revocation.put",
    }
}

/// The audit trail's word for deleting a document.
pub(super) fn delete_action(kind: Kind) -> &'static str {
    match kind {
        Kind::Grant => "grant.delete",
        Kind::Policy => "policy.delete",
        Kind::Server => "server.delete",
        Kind::Access => "access.delete",
        Kind::Stop => "stop.delete",
        Kind::Revocation => "revocation.delete",
    }
}

pub(super) fn writer<'p>(state: &'p AdminState, caller: &Caller) -> Writer<'p> {
    let mut by = format!("{}@{}", caller.name, state.cluster.name());
    by.truncate(by.floor_char_boundary(BY_BYTES_MAX));
    Writer {
        cluster: &state.cluster,
        manager: &state.manager,
        views: &state.views,
        by,
    }
}

/// Carries out a change of a resource and records it as this action.
async fn written(
    state: &AdminState,
    caller: &Caller,
    (action, kind, name): (&'static str, Kind, &str),
    change: impl Future<Output = Result<Written, WriteError>>,
) -> Result<Written, AdminError> {
    let change = quorum::change(&state.cluster, async {
        let written = change.await.map_err(|error| failed(kind, name, error))?;
        let version = Some(written.version);
        Ok::<_, ChangeError>(ChangeResult {
            reply: written,
            version,
            detail: None,
        })
    });
    audited(state, caller, action, Some(name), change).await
}

pub(super) fn failed(kind: Kind, name: &str, error: WriteError) -> ChangeError {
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
        WriteError::Objection(_) | WriteError::Changed { .. } | WriteError::Unfit(_) => {
            (StatusCode::CONFLICT, error.to_string())
        }
        WriteError::Unknown => {
            let why = format!(
                "there is no {word} `{name}` in the cluster: `tollgate {command} list` shows them"
            );
            (StatusCode::NOT_FOUND, why)
        }
    };
    ChangeError::refused((status, why))
}

fn control(state: &AdminState) -> Arc<Control> {
    state.cluster.control().borrow().clone()
}

pub(super) fn list(state: &AdminState, kind: Kind) -> Resources {
    let (view, control) = (state.views.load(), control(state));
    let at_ms = state.freshness.expiry_ms(clock::now());
    let active = view.as_deref().map(|view| active(view, kind, at_ms));
    let active = active.unwrap_or_default();
    let unresolved = view.iter().flat_map(|view| &*view.unresolved);
    let unresolved = unresolved.filter(|found| found.kind == kind);
    let unresolved: BTreeMap<&str, &Unresolved> =
        unresolved.map(|found| (&*found.name, found)).collect();
    let in_files = active
        .iter()
        .filter(|((origin, _), _)| *origin == DefinedIn::File);
    let in_files = in_files.map(|((origin, name), active)| Resource {
        kind,
        name: (*name).to_owned(),
        origin: origin.as_str().to_owned(),
        version: None,
        changed: None,
        by: None,
        state: active.state.to_owned(),
        summary: active.summary.clone(),
        label: active.label.clone(),
        expires: active.expires.clone(),
        why: Vec::new(),
    });
    let in_cluster = control.iter(kind).map(|resource| {
        let unresolved = unresolved.get(&*resource.name);
        let active = match active.get(&(DefinedIn::Cluster, &*resource.name)) {
            Some(active) => active.clone(),
            None if kind == Kind::Policy && unresolved.is_none() => Active::new("not used", ""),
            None => Active::new("not active", ""),
        };
        Resource {
            kind,
            name: resource.name.clone(),
            origin: DefinedIn::Cluster.as_str().to_owned(),
            version: Some(resource.version),
            changed: Some(rfc3339(resource.changed_ms)),
            by: Some(resource.by.clone()),
            state: active.state.to_owned(),
            summary: active.summary,
            label: active.label,
            expires: active.expires,
            why: unresolved.map_or_else(Vec::new, |found| found.why.clone()),
        }
    });
    Resources {
        resources: in_files.chain(in_cluster).collect(),
        version: control.version(),
        age_ms: show::age_ms(state),
    }
}

/// A resource as the view has it.
#[derive(Clone)]
struct Active {
    state: &'static str,
    summary: String,
    label: Option<String>,
    expires: Option<String>,
}

impl Active {
    fn new(state: &'static str, summary: impl Into<String>) -> Self {
        Self {
            state,
            summary: summary.into(),
            label: None,
            expires: None,
        }
    }
}

/// What the view has of a kind, by origin and name.
fn active(view: &View, kind: Kind, at_ms: u64) -> BTreeMap<(DefinedIn, &str), Active> {
    match kind {
        Kind::Stop | Kind::Revocation => BTreeMap::new(),
        Kind::Access => {
            let sets = view.access.iter();
            sets.map(|set| ((set.origin, &*set.name), Active::new("active", &set.text)))
                .collect()
        }
        Kind::Server => {
            let servers = view.servers.values();
            let row = |server: &Arc<Server>| Active::new("active", show::summary(server));
            servers
                .map(|server| ((server.origin, &*server.name), row(server)))
                .collect()
        }
        Kind::Policy => {
            let mut used: BTreeMap<(DefinedIn, &str), Vec<&str>> = BTreeMap::new();
            for ((name, server), policy) in &view.policies {
                used.entry((policy.origin, name)).or_default().push(server);
            }
            let used = used.into_iter();
            used.map(|(key, servers)| {
                let on = format!("on {}", servers.join(", "));
                (key, Active::new("active", on))
            })
            .collect()
        }
        Kind::Grant => {
            let grants = view.grants.values().filter(|grant| !grant.former);
            let row = |grant: &Arc<Grant>| Active {
                label: grant.label.as_deref().map(str::to_owned),
                expires: grant.expires_ms.map(rfc3339),
                ..Active::new(show::state(grant, at_ms), bindings(grant))
            };
            grants
                .map(|grant| ((grant.origin, &*grant.id), row(grant)))
                .collect()
        }
    }
}

pub(super) fn search(state: &AdminState, request: &api::Search) -> api::SearchPage {
    let text = request.text.as_deref().unwrap_or_default().to_lowercase();
    let mut found = list(state, request.kind).resources;
    found.retain(|resource| resource.name.to_lowercase().contains(&text));
    api::SearchPage {
        total: found.len(),
        resources: found
            .into_iter()
            .skip(request.skip)
            .take(request.limit)
            .collect(),
    }
}

pub(super) fn show(state: &AdminState, request: &api::Show) -> Result<Shown, AdminError> {
    let api::Show { kind, name } = request;
    let mut resources = list(state, *kind).resources;
    resources.retain(|resource| resource.name == *name);
    if resources.is_empty() {
        let word = kind_word(*kind);
        let why = format!("there is no {word} `{name}`, neither in the files nor in the cluster");
        return Err((StatusCode::NOT_FOUND, why));
    }
    let control = control(state);
    let body = control
        .get(*kind, name)
        .and_then(|resource| resource.body.as_deref());
    Ok(Shown {
        resources,
        document: body.map(|body| masked(*kind, body)),
    })
}

/// A document without whatever could give access.
fn masked(kind: Kind, body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body).into_owned();
    if kind == Kind::Policy {
        return text;
    }
    let Ok(mut document) = serde_json::from_slice::<serde_json::Value>(body) else {
        return "(not JSON)".to_owned();
    };
    mask(&mut document);
    serde_json::to_string_pretty(&document).unwrap_or_default()
}

fn mask(value: &mut serde_json::Value) {
    use serde_json::Value;
    match value {
        Value::String(text) if text.starts_with("sha256:") => *text = show::shortened(text),
        // Queries often hold keys.
        Value::String(text) if text.starts_with("http") && text.contains('?') => {
            let end = text.find('?').unwrap_or(text.len());
            text.truncate(end);
            text.push_str("?…");
        }
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Object(entries) => entries.values_mut().for_each(mask),
        _ => {}
    }
}

fn bindings(grant: &Grant) -> String {
    let bound = grant.servers.iter().map(|(server, binding)| {
        let policy = binding.policy.as_ref();
        let policy = policy.map_or("(no policy)", |policy| &policy.name);
        format!("{server}: {policy}")
    });
    let missing = grant.unresolved.iter();
    let missing = missing.map(|server| format!("{server}: (not active)"));
    let mut all: Vec<_> = bound.chain(missing).collect();
    all.sort();
    all.join(", ")
}
