//! Ends the session of a handshake that has failed, or whose caller has stopped waiting.
//!
//! A process or a stream ends when it is dropped. A session at an HTTP server ends only by its id,
//! which comes with the reply to `initialize`, so a task of its own waits for that reply.

use super::{Client, Context, Declined, Error, ErrorKind, Greeted, NOTICE_WAIT};
use daemon_base::tasks::spawn_local;
use proto::mcp::{Capabilities, Era};
use tokio::{
    sync::{Semaphore, oneshot},
    time::timeout,
};

/// Bounds the handshakes that go on without a caller, each of which holds a connection.
static UNAWAITED: Semaphore = Semaphore::const_new(256);

impl Client {
    pub(super) async fn greet(
        mut self,
        capabilities: &Capabilities,
        context: &Context,
    ) -> Result<Result<Greeted, Declined>, Error> {
        if self.era() == Era::Modern || self.connection.is_held() {
            return self.shake_hands(capabilities, context).await;
        }
        let (mut report, reported) = oneshot::channel();
        let (claim, claimed) = oneshot::channel();
        let capabilities = capabilities.clone();
        let context = context.clone();
        spawn_local(async move {
            let mut handshake = Box::pin(self.shake_hands(&capabilities, &context));
            let outcome = tokio::select! {
                outcome = &mut handshake => Some(outcome),
                () = report.closed() => None,
            };
            if let Some(outcome) = outcome {
                let _ = report.send(outcome);
            } else if let Ok(_permit) = UNAWAITED.try_acquire() {
                let _ = timeout(NOTICE_WAIT, &mut handshake).await;
            }
            drop(handshake);
            if claimed.await.is_err() {
                self.close(&context).await;
            }
        });
        let stopped = |_| Error::unsent(ErrorKind::Connect, "the gateway is stopping");
        let outcome = reported.await.map_err(stopped)?;
        if matches!(outcome, Ok(Ok(_))) {
            let _ = claim.send(());
        }
        outcome
    }
}
