//! Ends a gateway in order: first its calls, then what they have used, and last its node.

use super::{EndCause, Gateway, Tasks, notify, shutdown, signals::Signals};
use cluster::handle::{Failure, Stop};
use cluster_platform::thread::Thread;
use daemon_base::clock;
use std::{process::ExitCode, sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::{sleep, timeout};

/// How long the threads of the workers may take to end once nothing is served.
const WORKERS_END: Duration = Duration::from_secs(5);
/// How long a node that ends waits for the cluster to store its last pins and marks.
const LAST_WRITES_WAIT: Duration = Duration::from_secs(2);

impl Gateway {
    /// Another signal meanwhile ends the process at once.
    pub(super) async fn stop(
        &self,
        tasks: Tasks,
        cause: EndCause,
        signals: &mut Signals,
    ) -> ExitCode {
        self.draining.store(true, Relaxed);
        notify("STOPPING=1");
        let ending = Box::pin(async {
            self.end_calls(&tasks.workers, &cause).await;
            self.settle().await;
            tasks.end().await;
            // After a failure the cluster takes no tokens any more.
            if !matches!(cause, EndCause::Failed(_)) {
                daemon_admin::nodes::ended::note_end(&self.shared.peers).await;
                let _ =
                    tokio::task::spawn_blocking(daemon_core::auth::credentials::wait_for_renewals)
                        .await;
            }
            self.handle.shutdown().await;
            tracing::info!("ended");
        });
        if signals.unless_ended(ending).await.is_none() {
            std::process::exit(1);
        }
        let EndCause::Failed(failure) = cause else {
            return ExitCode::SUCCESS;
        };
        // Calls that were in flight are cut, and stay charged.
        eprintln!("tollgate: {failure}");
        ExitCode::from(failure.exit_code())
    }

    async fn end_calls(&self, workers: &[Thread], cause: &EndCause) {
        let patience = self.shared.bounds().drain_timeout;
        let (delay, patience) = match cause {
            EndCause::Terminated => (shutdown::delay(&self.shared, &self.settings), patience),
            // The quota of a removed node's calls is charged already, so they can finish.
            EndCause::Interrupted | EndCause::Failed(Failure::Stopped(Stop::Removed)) => {
                (Duration::ZERO, patience)
            }
            EndCause::Failed(_) => (Duration::ZERO, Duration::ZERO),
        };
        shutdown::drain(&self.shared, &self.connections, delay, patience).await;
        let until = clock::instant() + WORKERS_END;
        while !workers.iter().all(Thread::is_finished) && clock::instant() < until {
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Closes what calls have used, and stores what they have left.
    async fn settle(&self) {
        let shared = &self.shared;
        let leaving_sessions = shared.sessions.hand_over();
        shared.sessions.release_all();
        shared.stdio.close().await;
        shared.audit.close().await;
        // Everything is settled: what was leased and not spent goes back.
        let returning = shared.limiter.close(clock::now());
        let storing = timeout(LAST_WRITES_WAIT, shared.store_unsaved());
        let handing_over = async {
            if let Some(copies) = &shared.usage {
                copies.end().await;
            }
        };
        if let (_, Err(_), (), ()) =
            tokio::join!(returning, storing, handing_over, leaving_sessions)
        {
            tracing::warn!("the cluster has not stored the last pins and marks in time");
        }
        if let Some(spans) = &shared.spans {
            spans.close().await;
        }
    }
}

impl Tasks {
    async fn end(self) {
        for task in self.to_abort {
            task.abort();
        }
        let _ = self.admin_stop.send(true);
        if let Some(admin) = self.admin {
            let _ = timeout(Duration::from_secs(1), admin).await;
        }
    }
}
