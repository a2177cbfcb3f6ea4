//! The admin API of a machine without a gateway.

use super::error::AdminError;
use bytes::Bytes;
use http::StatusCode;
use proto::{admin::AdminCall, policy::Baseline};
use serde_json::Value;
use std::sync::Arc;

/// Answers some of the calls from the files of a user's `wrap`s. Its methods may block.
pub trait LocalAdmin: Send + Sync {
    /// Whether it answers the call with this path.
    fn offers(&self, path: &str) -> bool;

    /// The request and its reply are JSON, as over HTTP.
    fn call(&self, path: &str, request: Value, document: &[u8]) -> Result<Value, AdminError>;

    /// Excepts the tool of an approval from the baseline's posture.
    fn always_allow(&self, approval: &str) -> Result<(), AdminError>;

    /// The user's baseline with the exceptions of this server, if it can be read.
    fn baseline(&self, server: &str) -> Option<Baseline>;
}

fn failed<E>(_: E) -> AdminError {
    (
        StatusCode::INTERNAL_SERVER_ERROR,
        "the call failed".to_owned(),
    )
}

/// Keeps the files' locks and their reading off the thread that serves the pages.
pub(super) async fn aside<T: Send + 'static>(
    local: &Arc<dyn LocalAdmin>,
    work: impl FnOnce(&dyn LocalAdmin) -> Result<T, AdminError> + Send + 'static,
) -> Result<T, AdminError> {
    let local = local.clone();
    let done = tokio::task::spawn_blocking(move || work(&*local));
    done.await.map_err(failed)?
}

pub(super) async fn call<C: AdminCall>(
    local: &Arc<dyn LocalAdmin>,
    request: C,
    document: Bytes,
) -> Result<C::Reply, AdminError> {
    let request = serde_json::to_value(request).map_err(failed)?;
    let reply = call_by_path(local, C::PATH, request, document).await?;
    serde_json::from_value(reply).map_err(failed)
}

/// This part is compiled once, and not for each call.
async fn call_by_path(
    local: &Arc<dyn LocalAdmin>,
    path: &'static str,
    request: Value,
    document: Bytes,
) -> Result<Value, AdminError> {
    aside(local, move |local| local.call(path, request, &document)).await
}
