//! The definitions of a server that have changed or are in doubt, and an admin's answers to them.

use crate::{
    AdminState,
    operate::{ChangeError, ChangeResult, audited},
};
use daemon_api::{caller::Caller, error::AdminError};
use daemon_base::{
    clock,
    view::{PinMode, Server, View},
};
use daemon_core::state::pins::PinDocument;
use http::StatusCode;
use proto::admin::{
    members::Done,
    pins::{
        AcceptChanges, Changes, GetChanges, GetSettled, SettleTool, Settlement, Settlements,
        UnsettleTool,
    },
};
use std::sync::Arc;

fn server(state: &AdminState, name: &str) -> Result<Arc<Server>, AdminError> {
    let found = state
        .views
        .load()
        .and_then(|view| view.servers.get(name).cloned());
    found.ok_or_else(|| {
        (
            StatusCode::NOT_FOUND,
            format!("there is no server `{name}`: see `tollgate server list`"),
        )
    })
}

async fn stored(state: &AdminState, server: &Server) -> Result<PinDocument, AdminError> {
    let unread = |why| {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("the pins cannot be read: {why}"),
        )
    };
    Ok(state.pins.store.read(&server.name).await.map_err(unread)?.0)
}

pub async fn changes(state: &AdminState, request: GetChanges) -> Result<Changes, AdminError> {
    let server = server(state, &request.server)?;
    let document = stored(state, &server).await?;
    Ok(Changes {
        server: request.server,
        pin: server.rules.pin.as_str().to_owned(),
        pinned: document.has_pins(),
        changes: document.changes(),
    })
}

pub(crate) async fn accept(
    state: &AdminState,
    caller: &Caller,
    request: AcceptChanges,
    body: &[u8],
) -> Result<Done, AdminError> {
    let digests: Vec<String> = String::from_utf8_lossy(body)
        .split_whitespace()
        .map(str::to_owned)
        .collect();
    let target = format!("{} {}", request.server, digests.join(" "));
    let change = async {
        let server = server(state, &request.server).map_err(ChangeError::refused)?;
        let refused = |status, why: String| ChangeError::refused((status, why));
        if digests.is_empty() {
            return Err(refused(
                StatusCode::BAD_REQUEST,
                "the body has no digest: `tollgate server diff` shows them".into(),
            ));
        }
        match state.pins.accept(&server.name, digests).await.as_deref() {
            Ok([]) => Ok(ChangeResult::plain(Done {})),
            Ok([unknown, ..]) => Err(refused(
                StatusCode::CONFLICT,
                format!(
                    "nothing was accepted, because the server has no change {unknown:.64}: look at its changes again"
                ),
            )),
            Err(why) => Err(ChangeError {
                outcome: "unknown",
                ..refused(
                    StatusCode::SERVICE_UNAVAILABLE,
                    format!("the changes may or may not be accepted: {why}"),
                )
            }),
        }
    };
    audited(state, caller, "server.accept", Some(&target), change).await
}

pub(crate) async fn settled(
    state: &AdminState,
    request: GetSettled,
) -> Result<Settlements, AdminError> {
    let server = server(state, &request.server)?;
    let settled = stored(state, &server).await?.settled().to_vec();
    Ok(Settlements { settled })
}

/// The digest is not looked up in a list, because a server may show a definition only to its users.
pub(crate) async fn settle(
    state: &AdminState,
    caller: &Caller,
    request: SettleTool,
) -> Result<Done, AdminError> {
    let target = format!("{}/{} {}", request.server, request.tool, request.digest);
    let change = async {
        let server = server(state, &request.server).map_err(ChangeError::refused)?;
        let answer = Settlement::new(&request.tool, &request.digest, clock::now().unix_ms)
            .map_err(|why| ChangeError::refused((StatusCode::BAD_REQUEST, why.to_owned())))?;
        state
            .pins
            .settle(&server.name, answer)
            .await
            .map_err(uncertain)?;
        Ok(ChangeResult::plain(Done {}))
    };
    audited(state, caller, "server.settle", Some(&target), change).await
}

pub(crate) async fn unsettle(
    state: &AdminState,
    caller: &Caller,
    request: UnsettleTool,
) -> Result<Done, AdminError> {
    let target = format!("{}/{}", request.server, request.tool);
    let change = async {
        let server = server(state, &request.server).map_err(ChangeError::refused)?;
        let was_settled = state.pins.unsettle(&server.name, request.tool).await;
        if was_settled.map_err(uncertain)? {
            return Ok(ChangeResult::plain(Done {}));
        }
        let why = format!(
            "no such tool is settled: see `tollgate server settled {}`",
            server.name
        );
        Err(ChangeError::refused((StatusCode::NOT_FOUND, why)))
    };
    audited(state, caller, "server.unsettle", Some(&target), change).await
}

fn uncertain(why: String) -> ChangeError {
    let why = format!("the change may or may not be stored: {why}");
    ChangeError {
        outcome: "unknown",
        ..ChangeError::refused((StatusCode::SERVICE_UNAVAILABLE, why))
    }
}

/// A sentence for each server that has changed definitions.
pub fn warnings(state: &AdminState, view: &View) -> Vec<String> {
    let pinned = view
        .servers
        .values()
        .filter(|server| server.rules.is_pinned());
    let sentence = |server: &Arc<Server>| {
        let (name, count) = (&server.name, state.pins.count_changed(&server.name));
        let what = if count == 1 {
            "1 definition is".to_owned()
        } else {
            format!("{count} definitions are")
        };
        let effect = if server.rules.pin == PinMode::Enforce {
            " and withheld from agents"
        } else {
            ""
        };
        (count > 0).then(|| {
            format!(
                "server {name}: {what} new or changed{effect}: see `tollgate server diff {name}`"
            )
        })
    };
    pinned.filter_map(sentence).collect()
}
