//! The dry run of a policy, its history, and the way back.

use super::{control, lists};
use crate::{AdminState, control::Writer, operate::ChangeError};
use ::cluster::handle::Error;
use daemon_api::{
    caller::Caller,
    error::{AdminError, conflict},
    policies::{
        alone::{check_alone, replaces_enforced},
        compare, shadow,
    },
};
use http::StatusCode;
use proto::admin::{
    control::Written,
    people::AdminRole,
    policies::{ComparePolicy, Compared, GetHistory, History, PolicyVersion, Rollback},
};
use proto_ledger::{
    control::{Change, Kind, Resource},
    time::rfc3339,
};
use std::sync::Arc;
use tokio::task::spawn_blocking;

pub async fn compare(
    state: &AdminState,
    caller: &Caller,
    request: ComparePolicy,
    document: &[u8],
) -> Result<Compared, AdminError> {
    let (name, new): (&str, Arc<[u8]>) = (&request.name, document.into());
    let view = state.views.load();
    let in_files = view.as_ref().and_then(|view| view.policy_texts.get(name));
    let in_files: Option<Arc<[u8]>> = in_files.map(|text| text.as_bytes().into());
    // The whole check of a put occupies the view manager, so it is left to those who could make one.
    let mut remarks = match caller.role == AdminRole::Admin && in_files.is_none() {
        true => check_as_put(state, caller, name, new.clone()).await?,
        false => check_alone(name, new.clone()).await?,
    };
    let present = present(state, name);
    let version = present.as_ref().map(|present| present.version);
    let old = present.and_then(|present| present.body).or(in_files);
    let control = state.cluster.control().borrow().clone();
    let is_used = (view.as_ref()).is_none_or(|view| shadow::is_used(view, &control, name));
    let ends_enforcement = match &old {
        Some(old) if is_used => replaces_enforced(old.clone(), new.clone()).await,
        Some(_) | None => false,
    };
    let mut compared = compare::compare(view, name, version, [old, Some(new)]).await;
    compare::move_warnings(&mut compared, &mut remarks);
    Ok(Compared {
        ends_enforcement,
        remarks,
        ..compared
    })
}

async fn check_as_put(
    state: &AdminState,
    caller: &Caller,
    name: &str,
    document: Arc<[u8]>,
) -> Result<Vec<String>, AdminError> {
    // A comparison shows the change, and tells in `ends_enforcement` what a put would need.
    let writer = Writer {
        allows_shadow: true,
        ..control::writer(state, caller)
    };
    let change = Change {
        kind: Kind::Policy,
        name: name.to_owned(),
        body: Some(document),
        expect: None,
        by: writer.by.clone(),
    };
    let checked = writer.check(vec![change]).await;
    checked.map_err(|error| control::failed(Kind::Policy, name, error).error)
}

pub(crate) async fn history(
    state: &AdminState,
    request: GetHistory,
) -> Result<History, AdminError> {
    let versions = Versions::of(state, &request.name).await?;
    let document = request.version.map(|version| versions.find(version));
    let document = document
        .transpose()?
        .and_then(|found| found.body.as_deref());
    let document = document.map(|body| String::from_utf8_lossy(body).into_owned());
    Ok(History {
        versions: versions.rows().await,
        document,
    })
}

pub(crate) async fn rollback(
    state: &AdminState,
    caller: &Caller,
    request: Rollback,
) -> Result<Written, AdminError> {
    let name = &request.name;
    let versions = Versions::of(state, name).await?;
    let target = request.target(&versions.rows().await);
    let wanted = versions.find(target.map_err(|why| conflict(why.to_string()))?)?;
    // What "the one before" means depends on the present one, so that must not change meanwhile.
    let expected = request.if_version.unwrap_or(versions.present);
    let document = wanted.body.clone().unwrap_or_else(|| Arc::from(&[][..]));
    let (action, texts) = ("policy.rollback", Some(document));
    let writer = Writer {
        allows_shadow: request.allow_shadow,
        ..control::writer(state, caller)
    };
    control::change_policy(
        state,
        caller,
        &writer,
        (action, name),
        texts,
        Some(expected),
    )
    .await
}

/// The versions of one policy.
struct Versions {
    name: String,
    /// Newest first; at least one.
    all: Vec<Resource>,
    /// 0: it is deleted.
    present: u64,
}

impl Versions {
    async fn of(state: &AdminState, name: &str) -> Result<Self, AdminError> {
        let mut all = match state.cluster.history(name).await {
            Ok(earlier) => earlier,
            Err(Error::Unreachable) => {
                let why = "no leader replies: see `tollgate cluster status`";
                return Err((StatusCode::SERVICE_UNAVAILABLE, why.into()));
            }
            Err(error) => return Err(ChangeError::from(error).error),
        };
        // The leader has replaced this version, so a node that still has it is behind.
        if let Some(replaced) = all.first() {
            control::know_replaced(state, replaced).await;
        }
        let present = present(state, name);
        let version = present.as_ref().map_or(0, |present| present.version);
        all.retain(|earlier| earlier.version != version);
        all.splice(0..0, present);
        if all.is_empty() {
            let why = lists::unknown(state, Kind::Policy, name).unwrap_or_else(|| {
                format!(
                    "the policy `{name}` is in this node's files: only stored ones have a history"
                )
            });
            return Err((StatusCode::NOT_FOUND, why));
        }
        Ok(Self {
            name: name.to_owned(),
            all,
            present: version,
        })
    }

    /// The documents are read on another thread, because a policy may take long to compile.
    async fn rows(&self) -> Vec<PolicyVersion> {
        let (all, present) = (self.all.clone(), self.present);
        let row = move |resource: Resource| PolicyVersion {
            version: resource.version,
            is_present: resource.version == present,
            changed: rfc3339(resource.changed_ms),
            revision: resource.body.as_deref().and_then(compare::revision),
            mode: resource.body.as_deref().and_then(shadow::mode),
            by: resource.by,
        };
        let rows = spawn_blocking(move || all.into_iter().map(row).collect());
        rows.await.unwrap_or_default()
    }

    fn find(&self, version: u64) -> Result<&Resource, AdminError> {
        let found = self.all.iter().find(|known| known.version == version);
        found.ok_or_else(|| {
            let name = &self.name;
            let why = format!(
                "the policy `{name}` has no version {version}: `tollgate policy history {name}` shows those that are kept"
            );
            (StatusCode::NOT_FOUND, why)
        })
    }
}

fn present(state: &AdminState, name: &str) -> Option<Resource> {
    let control = state.cluster.control().borrow().clone();
    control.get(Kind::Policy, name).cloned()
}
