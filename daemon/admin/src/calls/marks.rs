//! The marks of callers, and their clearing.

use crate::{
    AdminState,
    operate::{ChangeError, ChangeResult, audited},
};
use daemon_api::{caller::Caller, error::AdminError};
use daemon_base::view::View;
use http::StatusCode;
use proto::admin::marks::{ClearMarks, GetMarks, MarkList};
use std::collections::BTreeSet;

pub(crate) async fn list(state: &AdminState, request: GetMarks) -> Result<MarkList, AdminError> {
    let last_ms = last_ms(state);
    let view = state.views.load();
    let names = request
        .caller
        .as_deref()
        .map(|name| sharing(view.as_deref(), name));
    let listed = state.marks.store.list_among(names.as_ref(), last_ms).await;
    listed.map_err(|why| {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("the marks cannot be read: {why}"),
        )
    })
}

/// Returns the marks that are left afterwards.
pub(crate) async fn clear(
    state: &AdminState,
    caller: &Caller,
    request: ClearMarks,
) -> Result<MarkList, AdminError> {
    let view = state.views.load();
    let names = request
        .caller
        .as_deref()
        .map(|name| sharing(view.as_deref(), name));
    let change = async {
        if request.all == request.caller.is_some() {
            return Err(ChangeError::refused((
                StatusCode::BAD_REQUEST,
                "name one caller, or set `all`".into(),
            )));
        }
        match state
            .marks
            .store
            .clear_among(names.as_ref(), last_ms(state))
            .await
        {
            Ok(Some(left)) => Ok(ChangeResult::plain(left)),
            Ok(None) => Err(ChangeError::refused((
                StatusCode::NOT_FOUND,
                "no caller of this name has a mark: see `tollgate marks`".into(),
            ))),
            Err(why) => Err(ChangeError {
                outcome: "unknown",
                ..ChangeError::refused((
                    StatusCode::SERVICE_UNAVAILABLE,
                    format!("the marks may or may not be cleared: {why}"),
                ))
            }),
        }
    };
    audited(
        state,
        caller,
        "marks.clear",
        Some(request.caller.as_deref().unwrap_or("all")),
        change,
    )
    .await
}

/// A caller's name. That of a client, or of one of its grants, stands for the client and them all.
fn sharing<'a>(view: Option<&'a View>, name: &'a str) -> BTreeSet<&'a str> {
    let grants = || view.into_iter().flat_map(|view| view.grants.values());
    let named = grants().filter(|grant| {
        [
            Some(&*grant.id),
            grant.client.as_deref(),
            grant.client_name(),
        ]
        .contains(&Some(name))
    });
    let clients = BTreeSet::from_iter(named.filter_map(|grant| grant.client.as_deref()));
    let sharers = grants().filter(|grant| {
        grant
            .client
            .as_deref()
            .is_some_and(|own| clients.contains(own))
    });
    sharers
        .map(|grant| &*grant.id)
        .chain(clients.iter().copied())
        .chain([name])
        .collect()
}

/// For how long after a restore any policy takes every caller for marked.
fn last_ms(state: &AdminState) -> u64 {
    let view = state.views.load();
    let uses = view
        .iter()
        .flat_map(|view| view.policies.values())
        .map(|used| &used.policy.uses);
    uses.filter(|uses| !uses.marks_read.is_empty())
        .map(|uses| uses.marks_last_ms)
        .max()
        .unwrap_or(0)
}
