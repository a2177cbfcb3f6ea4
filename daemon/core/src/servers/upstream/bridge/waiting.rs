//! The calls on this node that wait for an answer of their client, or that it can cancel. Each of them holds a permit, which
//! bounds the tables.

use super::responder::Responder;
use crate::servers::upstream::{Call, Context, Error, Reply, duplex::message::RequestKey};
use bytes::Bytes;
use dashmap::DashMap;
use foldhash::fast::RandomState;
use std::hash::Hash;
use tokio::sync::oneshot;

/// A client's answer to a server's question.
pub struct Answer {
    /// A Legacy client's response, or a Modern client's repeated request.
    pub message: Bytes,
    /// For the reply to the repeated request.
    pub(super) responder: Option<Responder>,
}

#[derive(Default)]
pub struct WaitingCalls {
    questions: DashMap<u128, oneshot::Sender<Answer>, RandomState>,
    /// By the key of the session and the id of the request.
    cancellable: DashMap<(u64, RequestKey), oneshot::Sender<()>, RandomState>,
}

impl WaitingCalls {
    /// Brings a Legacy client's response to its call, if that still waits.
    pub fn answer(&self, key: u128, message: Bytes) {
        if let Some((_, call)) = self.questions.remove(&key) {
            let _ = call.send(Answer {
                message,
                responder: None,
            });
        }
    }

    /// Continues a call with a Modern client's repeated request. `None`: no call waits for it.
    pub async fn resume(
        &self,
        key: u128,
        repeated: Call,
        context: &Context,
    ) -> Option<Result<Reply, Error>> {
        let (_, call) = self.questions.remove(&key)?;
        let (responder, reply) = Responder::new(&repeated, context);
        let answer = Answer {
            message: repeated.body,
            responder: Some(responder),
        };
        call.send(answer).ok()?;
        Some(reply.await)
    }

    /// Cancels the request with this id (JSON text), if it is in flight here.
    pub fn cancel(&self, session: u64, id: &[u8]) {
        let call = RequestKey::read(id).and_then(|id| self.cancellable.remove(&(session, id)));
        if let Some((_, call)) = call {
            let _ = call.send(());
        }
    }

    /// Cancels every request of this session that is in flight here.
    pub fn cancel_all(&self, session: u64) {
        // Dropping a sender does not end the wait for it.
        let keys = self.cancellable.iter().map(|call| call.key().clone());
        let keys: Vec<_> = keys.filter(|(owner, _)| *owner == session).collect();
        for (_, call) in keys.iter().filter_map(|key| self.cancellable.remove(key)) {
            let _ = call.send(());
        }
    }

    /// The call waits from now on, not only from the first poll.
    pub fn answer_to(&self, key: u128) -> impl Future<Output = Answer> {
        wait(&self.questions, key)
    }

    /// Returns when the session cancels the request with this id.
    pub async fn cancellation(&self, session: Option<u64>, id: &[u8]) {
        match session.zip(RequestKey::read(id)) {
            Some(key) => wait(&self.cancellable, key).await,
            None => std::future::pending().await,
        }
    }
}

fn wait<K: Clone + Eq + Hash, T>(
    table: &DashMap<K, oneshot::Sender<T>, RandomState>,
    key: K,
) -> impl Future<Output = T> {
    struct Entry<'t, K: Eq + Hash, T> {
        table: &'t DashMap<K, oneshot::Sender<T>, RandomState>,
        key: K,
        receiver: oneshot::Receiver<T>,
    }
    impl<K: Eq + Hash, T> Drop for Entry<'_, K, T> {
        fn drop(&mut self) {
            self.receiver.close();
            self.table
                .remove_if(&self.key, |_, sender| sender.is_closed());
        }
    }
    let (sender, receiver) = oneshot::channel();
    table.insert(key.clone(), sender);
    let mut entry = Entry {
        table,
        key,
        receiver,
    };
    async move {
        match (&mut entry.receiver).await {
            Ok(value) => value,
            // The client has used the id for another request.
            Err(_) => std::future::pending().await,
        }
    }
}
