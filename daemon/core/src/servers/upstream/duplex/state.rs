//! What a router keeps under its lock.

use super::{event_queue::EventQueue, message::RequestKey, pending::PendingCall};
use bytes::Bytes;
use std::{
    borrow::Cow,
    collections::{HashMap, VecDeque},
    time::Instant,
};

#[derive(Default)]
pub(super) struct State {
    /// By the id that the server knows.
    pub calls: HashMap<RequestKey, PendingCall>,
    /// The newest of them with each id that the client knows.
    pub ids: HashMap<RequestKey, RequestKey>,
    pub get: Option<EventQueue>,
    pub waiting: VecDeque<Bytes>,
    pub waiting_bytes: usize,
    pub seq: u64,
    pub next_wake: Option<Instant>,
    /// Why nothing is taken any more.
    pub closed: Option<String>,
}

impl State {
    /// A call's key. Its progress token may be of the other type, and some servers return an integer id as a string.
    pub fn known<'k>(&self, key: &'k RequestKey) -> Cow<'k, RequestKey> {
        match self.calls.contains_key(key) {
            true => Cow::Borrowed(key),
            false => Cow::Owned(key.retyped()),
        }
    }

    pub fn remove(&mut self, private: &RequestKey) -> Option<PendingCall> {
        let call = self.calls.remove(private)?;
        if self.ids.get(&call.id) == Some(private) {
            self.ids.remove(&call.id);
        }
        Some(call)
    }

    pub fn take_waiting(&mut self) -> Vec<Bytes> {
        self.waiting_bytes = 0;
        std::mem::take(&mut self.waiting).into()
    }
}
