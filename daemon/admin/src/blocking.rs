//! Runs long computations of admin calls on other threads.

use daemon_api::error::AdminError;
use http::StatusCode;

/// Revocations run on this thread, and a document can be long. Work that has begun keeps its turn
/// although its caller leaves.
pub(super) async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, AdminError> + Send + 'static,
) -> Result<T, AdminError> {
    let failed = |_| {
        (
            StatusCode::INTERNAL_SERVER_ERROR,
            "the call failed".to_owned(),
        )
    };
    static TURNS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(2);
    let turn = TURNS.acquire().await;
    let in_turn = move || (work(), turn).0;
    tokio::task::spawn_blocking(in_turn).await.map_err(failed)?
}
