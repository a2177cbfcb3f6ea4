//! The thread that speaks to authorization servers and identity providers, so that any thread may wait for one.

use crate::tasks::spawn_local;
use futures_util::future::LocalBoxFuture;
use std::sync::LazyLock;
use tokio::sync::{mpsc, oneshot};

type Job = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// Runs work on the thread that speaks to authorization servers. It goes on if its caller leaves, because a renewal that is
/// dropped halfway loses the only refresh token. `None`: the thread could not be started.
pub async fn in_background<T, F>(work: impl FnOnce() -> F + Send + 'static) -> Option<T>
where
    T: Send + 'static,
    F: Future<Output = T> + 'static,
{
    // The thread takes each job at once, and the calls in flight bound their number.
    static JOBS: LazyLock<mpsc::UnboundedSender<Job>> = LazyLock::new(|| {
        let (sender, mut jobs) = mpsc::unbounded_channel::<Job>();
        let _ = cluster_platform::thread::spawn("oauth", async move || {
            while let Some(job) = jobs.recv().await {
                spawn_local(job());
            }
        });
        sender
    });
    let (sender, done) = oneshot::channel();
    let job: Job = Box::new(move || {
        Box::pin(async move {
            let _ = sender.send(work().await);
        })
    });
    // That thread belongs to the process, and would not follow the clock of one test.
    if cluster_platform::simulated::current().is_some() {
        spawn_local(job());
    } else {
        JOBS.send(job).ok()?;
    }
    done.await.ok()
}
