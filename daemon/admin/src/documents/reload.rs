//! Has this node read its files again.

use crate::{AdminState, control::ViewRequest};
use daemon_api::error::AdminError;
use http::StatusCode;
use proto::admin::Reloaded;
use std::time::Duration;
use tokio::{sync::oneshot, time::timeout};

/// How long a reload may take.
const RELOAD_WAIT: Duration = Duration::from_secs(30);

/// The most warnings in a reply.
const WARNINGS_MAX: usize = 20;

/// The view manager carries out one reload after the other.
pub(crate) async fn reload_files(state: &AdminState) -> Result<Reloaded, AdminError> {
    let (reply, replied) = oneshot::channel();
    let reload = ViewRequest::Reload {
        cause: "admin",
        reply,
    };
    let reloaded = async {
        state.manager.send(reload).await.ok()?;
        replied.await.ok()
    };
    match timeout(RELOAD_WAIT, reloaded).await {
        Ok(Some(Ok(revision))) => Ok(Reloaded {
            revision,
            needs_restart: state.reload_state.needs_restart(),
            warnings: warnings(state),
        }),
        Ok(Some(Err(why))) => Err((StatusCode::UNPROCESSABLE_ENTITY, why)),
        Ok(None) => Err((
            StatusCode::SERVICE_UNAVAILABLE,
            "the gateway is stopping".into(),
        )),
        Err(_elapsed) => Err((
            StatusCode::GATEWAY_TIMEOUT,
            "the reload takes too long: see the gateway's log messages".into(),
        )),
    }
}

fn warnings(state: &AdminState) -> Vec<String> {
    let mut all = state.reload_state.warnings();
    if let Some(view) = state.views.load() {
        all.extend_from_slice(&view.warnings);
    }
    if all.len() > WARNINGS_MAX {
        let more = all.split_off(WARNINGS_MAX).len();
        all.push(format!(
            "there are {more} more: see `tollgate check` and `tollgate status`"
        ));
    }
    all
}
