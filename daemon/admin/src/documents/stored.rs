//! Keeps replies about grants, policies and servers from passing "not known here" off as "none".

use crate::AdminState;
use ::cluster::handle::ControlState;
use daemon_api::error::AdminError;
use daemon_base::{clock, freshness::Confirmation};
use http::StatusCode;

/// Fails on a node whose lists would lack everything that is stored.
pub(crate) fn readable(state: &AdminState) -> Result<&AdminState, AdminError> {
    match state.cluster.control_state() {
        ControlState::Unread => Err(unknown_here()),
        ControlState::Unconfirmed(_) | ControlState::Confirmed(_) => Ok(state),
    }
}

/// Passes on the result of a look-up. Only a node in touch with its cluster can say that a name
/// does not exist.
pub(crate) fn found<T>(state: &AdminState, result: Result<T, AdminError>) -> Result<T, AdminError> {
    let confirmation = readable(state)?.freshness.confirmation(clock::now());
    match result {
        Err((StatusCode::NOT_FOUND, _)) if confirmation != Confirmation::Current => {
            Err(unknown_here())
        }
        result => result,
    }
}

fn unknown_here() -> AdminError {
    let why = "this node cannot tell what its cluster has stored, because no leader replies: ask \
        another node, or see `tollgate cluster status`";
    (StatusCode::SERVICE_UNAVAILABLE, why.to_owned())
}
