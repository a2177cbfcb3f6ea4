//! The thread that speaks to authorization servers and identity providers, so that any thread may wait for one.

use crate::base::tasks::spawn_local;
use futures_util::future::LocalBoxFuture;
use std::sync::LazyLock;
use tokio::{
    runtime::{Builder, LocalOptions},
    sync::{mpsc, oneshot},
};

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
        let run = move || {
            let runtime = Builder::new_current_thread()
                .enable_all()
                .build_local(LocalOptions::default());
            runtime.map(|runtime| {
                runtime.block_on(async {
                    while let Some(job) = jobs.recv().await {
                        spawn_local(job());
                    }
                })
            })
        };
        let _ = std::thread::Builder::new().name("oauth".into()).spawn(run);
        sender
    });
    let (sender, done) = oneshot::channel();
    let job: Job = Box::new(move || {
        Box::pin(async move {
            let _ = sender.send(work().await);
        })
    });
    JOBS.send(job).ok()?;
    done.await.ok()
}
