//! What the main thread does while a gateway serves: it sweeps, and waits for a reason to end.

use super::{EndCause, Gateway, SWEEP, Signal, Tasks, allocator, signals::Signals};
use anyhow::Context as _;
use daemon_admin::control::ViewRequest;
use daemon_base::clock;
use tokio::sync::{mpsc, oneshot, watch};

impl Gateway {
    pub(super) async fn run(
        &self,
        tasks: &mut Tasks,
        view_requests: &mpsc::Sender<ViewRequest>,
        signals: &mut Signals,
        mut stop: watch::Receiver<bool>,
    ) -> anyhow::Result<EndCause> {
        let mut failed = self.handle.failed();
        loop {
            tokio::select! {
                _ = stop.wait_for(|stop| *stop) => return Ok(EndCause::Terminated),
                Some(failure) = async { failed.wait_for(Option::is_some).await.ok()?.clone() } => {
                    return Ok(EndCause::Failed(failure));
                }
                signal = signals.next() => match signal {
                    Signal::Terminate => return Ok(EndCause::Terminated),
                    Signal::Interrupt => return Ok(EndCause::Interrupted),
                    Signal::Hangup => self.reload(view_requests),
                },
                () = clock::beat(SWEEP) => self.sweep(),
                Some(ended) = async { Some(tasks.admin.as_mut()?.await) } => {
                    tasks.admin = None;
                    ended.context("the admin plane ended")??;
                }
            }
        }
    }

    fn reload(&self, view_requests: &mpsc::Sender<ViewRequest>) {
        self.shared.audit.reopen();
        // With a full queue there is a reload waiting already, or about to.
        let (reply, _) = oneshot::channel();
        let _ = view_requests.try_send(ViewRequest::Reload {
            cause: "SIGHUP",
            reply,
        });
    }

    fn sweep(&self) {
        let now = clock::now();
        self.shared.sweep(now);
        self.connections.sweep();
        self.shared.limiter.sweep(now);
        self.shared.metrics.count_waits(now.boot_ns);
        allocator::release_unused();
    }
}
