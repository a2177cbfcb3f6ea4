//! Ends the sessions at HTTP servers that nobody can reach any more.
//!
//! Whoever gives a session up only adds it here, and a worker's sweep sends the DELETE. A session
//! is often given up because its server is down, so a DELETE that meets an outage is repeated.

use super::Sessions;
use crate::servers::upstream::{Context, client::Client};
use daemon_base::{clock, lock};
use futures_util::{StreamExt as _, stream};
use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::time::timeout;

/// How many sessions are ended at a time, and after which time the rest is given up.
const ENDINGS_MAX: usize = 32;
const ENDINGS_WAIT: Duration = Duration::from_secs(60);
/// The pause before a repetition doubles from the first to the last.
const PAUSE_FIRST: Duration = Duration::from_secs(2);
const PAUSE_LAST: Duration = Duration::from_mins(10);
/// So many sessions wait for a repetition at most.
const REPEATED_MAX: usize = 4_096;

#[derive(Clone, Default)]
pub(super) struct AbandonedSessions(Arc<Mutex<Vec<AbandonedSession>>>);

struct AbandonedSession {
    client: Client,
    due: Instant,
    next_pause: Duration,
}

/// A session at an HTTP server that only this node knows. Dropping it abandons that.
pub(super) struct UnrecordedSession {
    client: Option<Client>,
    abandoned: AbandonedSessions,
}

impl AbandonedSessions {
    pub(super) fn add(&self, clients: impl IntoIterator<Item = Client>) {
        lock(&self.0).extend(clients.into_iter().map(|client| AbandonedSession {
            client,
            due: clock::instant(),
            next_pause: PAUSE_FIRST,
        }));
    }

    pub(super) fn guard(&self, client: &Client) -> Box<UnrecordedSession> {
        Box::new(UnrecordedSession {
            client: Some(client.clone()),
            abandoned: self.clone(),
        })
    }

    async fn end(&self, mut session: AbandonedSession, context: &Context) {
        if session.client.try_close(context).await || session.next_pause > PAUSE_LAST {
            return;
        }
        session.due = clock::instant() + session.next_pause;
        session.next_pause *= 2;
        let mut waiting = lock(&self.0);
        if waiting.len() < REPEATED_MAX {
            waiting.push(session);
        }
    }
}

impl UnrecordedSession {
    /// Keeps a drop from ending the session, and returns it.
    pub(super) fn keep(mut self) -> Option<Client> {
        self.client.take()
    }
}

impl Drop for UnrecordedSession {
    fn drop(&mut self) {
        self.abandoned.add(self.client.take());
    }
}

impl Sessions {
    /// Returns a future that ends the abandoned sessions at their servers, if any are due.
    pub(crate) fn end_abandoned(
        &self,
        context: Context,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let now = clock::instant();
        let abandoned = self.abandoned.clone();
        let due: Vec<_> = lock(&abandoned.0)
            .extract_if(.., |session| session.due <= now)
            .collect();
        (!due.is_empty()).then_some(async move {
            let ending = stream::iter(due)
                .for_each_concurrent(ENDINGS_MAX, |session| abandoned.end(session, &context));
            let _ = timeout(ENDINGS_WAIT, ending).await;
        })
    }
}
