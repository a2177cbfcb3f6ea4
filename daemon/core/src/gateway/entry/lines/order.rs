//! Keeps the messages of a client in their order on the way to the server.

use super::LineFront;
use crate::gateway::request::sole_client::RequestReport;
use daemon_base::net::http_client::REQUEST_WRITTEN;
use std::{future::pending, sync::Arc, time::Duration};
use tokio::{
    sync::{MutexGuard, Notify},
    time::{sleep, timeout},
};

/// HTTP confirms a request only by its reply, and waiting for that would make calls sequential. So
/// the next message follows when the reply begins, or this long after the request was written.
const HEAD_START: Duration = Duration::from_millis(50);
/// How long a message waits for its turn at a URL. Otherwise, while the server cannot be reached,
/// each message would wait until all those before it have given up, one after the other.
const TURN_WAIT: Duration = Duration::from_secs(60);

impl LineFront {
    pub(super) async fn wait_for_turn(&self) -> Option<MutexGuard<'_, ()>> {
        match self.client.command {
            Some(_) => Some(self.turn.lock().await),
            None => timeout(TURN_WAIT, self.turn.lock()).await.ok(),
        }
    }

    /// Runs a message up to the beginning of its reply, and passes the turn on as early as it can.
    pub(super) async fn in_turn<T>(
        &self,
        turn: Option<MutexGuard<'_, ()>>,
        report: &RequestReport,
        running: impl Future<Output = T>,
    ) -> T {
        let written = Arc::new(Notify::new());
        let on_its_way = async {
            // A command and a server of HTTP+SSE get their messages through one queue.
            let access = || (self.worker).access(&self.caller.caller, &self.caller.view.bounds);
            if self.client.command.is_some() || access().is_some_and(|at| at.holds_sessions()) {
                return *report.forwarded.wait().await;
            }
            written.notified().await;
            // The decision may have needed requests of its own, such as a list for the pins.
            while !report.forwarded.initialized() {
                written.notified().await;
            }
            sleep(HEAD_START).await;
        };
        let passing_on = async {
            tokio::select! {
                biased;
                () = on_its_way => {}
                _ = report.held.wait() => {}
            }
            drop(turn);
            pending().await
        };
        tokio::select! {
            biased;
            reply = REQUEST_WRITTEN.scope(written.clone(), running) => reply,
            never = passing_on => never,
        }
    }
}
