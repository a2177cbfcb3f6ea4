//! Ends an endless stream with the account that it was opened with. Its server need not end it
//! when that account's token is revoked.

use crate::gateway::{
    exchange::Exchange,
    request::{access::Caller, state::SharedState},
};
use daemon_base::{clock, heap::rarely, view::HttpTarget};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The vault is read at most this often for one stream, and waited for at most this long.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct AccountWatch {
    looked_at: Option<Instant>,
}

impl AccountWatch {
    #[inline]
    pub(super) async fn is_disconnected(&mut self, exchange: &Exchange) -> bool {
        let decision = &*exchange.decision;
        if !decision.kind.is_endless() || !decision.path.reaches_server {
            return false;
        }
        let opened_ms = exchange.recorder.record().unix_ms;
        self.has_changed(decision.shared(), &decision.caller, opened_ms)
            .await
    }

    pub(super) async fn has_changed(
        &mut self,
        shared: &SharedState,
        caller: &Caller,
        opened_ms: u64,
    ) -> bool {
        let upstream = caller.upstream.as_ref();
        match upstream.and_then(|(server, _)| server.http()) {
            Some(target) if target.auth.iter().any(|auth| auth.is_stored()) => {
                rarely(|| self.look(shared, target, opened_ms)).await
            }
            Some(_) | None => false,
        }
    }

    async fn look(&mut self, shared: &SharedState, target: &HttpTarget, opened_ms: u64) -> bool {
        if (self.looked_at).is_some_and(|at| clock::since(at) < LOOK_PAUSE) {
            return false;
        }
        let credentials = &shared.credentials;
        let has_changed = timeout(LOOK_PAUSE, credentials.has_changed(target, opened_ms)).await;
        self.looked_at = Some(clock::instant());
        has_changed.unwrap_or(false)
    }
}
