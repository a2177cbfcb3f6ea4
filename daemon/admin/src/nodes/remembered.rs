//! What the other nodes have replied, kept for a second: however many people look, a node is asked once a second at most.

use super::fleet::{self, Replies};
use crate::AdminState;
use daemon_api::reader::SameForAll;
use daemon_base::clock;
use proto::admin::AdminCall;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::Mutex;

const KEPT: Duration = Duration::from_secs(1);
/// How long a node may take until it counts as not heard.
const PATIENCE: Duration = Duration::from_secs(1);

/// Replies by the request that they answer. The lock is held while nodes are asked, which bounds their number.
pub(crate) struct Remembered<C: AdminCall>(Mutex<Vec<Entry<C>>>);

struct Entry<C: AdminCall> {
    request: C,
    replied: Instant,
    replies: Arc<Replies<C::Reply>>,
}

impl<C: AdminCall> Default for Remembered<C> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<C: SameForAll + PartialEq> Remembered<C> {
    pub(crate) async fn ask(&self, state: &AdminState, request: C) -> Arc<Replies<C::Reply>> {
        let mut entries = self.0.lock().await;
        entries.retain(|entry| clock::since(entry.replied) < KEPT);
        if let Some(entry) = entries.iter().find(|entry| entry.request == request) {
            return entry.replies.clone();
        }
        let replies = Arc::new(fleet::ask(state, &request, PATIENCE).await);
        entries.push(Entry {
            request,
            replied: clock::instant(),
            replies: replies.clone(),
        });
        replies
    }
}
