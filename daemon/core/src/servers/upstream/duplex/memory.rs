//! The memory for what a server sends and has not read yet, as a part of what its session's grant may hold.

use bytes::Bytes;
use daemon_base::{
    bounds::Bounds,
    budget::{ByteShare, UNCOUNTED_BYTES},
};
use std::{
    sync::{Arc, OnceLock},
    time::Instant,
};

/// Whose share it is and how large that may be, once the session is known.
#[derive(Clone, Default)]
pub struct SessionMemory(Arc<OnceLock<(ByteShare, Bounds)>>);

impl SessionMemory {
    pub fn count_in(&self, share: &ByteShare, bounds: &Bounds) {
        let _ = self.0.set((share.clone(), bounds.clone()));
    }

    /// Waits until the grant's clients have read enough. Meanwhile nothing more is read from the server.
    pub async fn room(&self) {
        if let Some((share, bounds)) = self.0.get() {
            share.room(bounds).await;
        }
    }

    /// When the server may last have had to wait for that.
    pub(super) fn waited_at(&self) -> Option<Instant> {
        self.0.get()?.0.waited_at()
    }

    /// The same message, counted for as long as anybody has it. Only what somebody waits for is counted: that has an end.
    pub fn counted(&self, message: Bytes) -> Bytes {
        match self.0.get() {
            Some((share, _)) if message.len() > UNCOUNTED_BYTES => share.counted(message),
            _ => message,
        }
    }
}
