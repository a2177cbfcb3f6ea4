//! Starts Tokio's tasks behind a box.
//!
//! Tokio compiles its code for a task anew for each type of future, up to four times. Behind a box it is compiled once for each
//! type of result.

use futures_util::future::{BoxFuture, LocalBoxFuture};
use tokio::task::JoinHandle;

/// Runs a future on the current runtime.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn::<BoxFuture<'static, T>>(Box::pin(task))
}

/// Runs a future on the current thread.
pub fn spawn_local<T: 'static>(task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    tokio::task::spawn_local::<LocalBoxFuture<'static, T>>(Box::pin(task))
}
