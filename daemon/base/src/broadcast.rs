//! A value that seldom changes, and that every stream watches.
//!
//! Subscribing to a channel and waiting on it writes to that channel, so each thread has its own.

use crate::lock;
use std::sync::Mutex;
use thread_local::ThreadLocal;
use tokio::sync::watch;

#[derive(Debug)]
pub struct Broadcast<T: Send + Sync> {
    /// Locked while a channel is added or the value is sent, so that no channel misses a value.
    value: Mutex<T>,
    channels: ThreadLocal<watch::Sender<T>>,
}

impl<T: Copy + Ord + Send + Sync> Broadcast<T> {
    pub fn new(value: T) -> Self {
        Self {
            value: value.into(),
            channels: ThreadLocal::new(),
        }
    }

    /// Tells all receivers of this value, unless they have had it or a higher one.
    pub fn raise(&self, to: T) {
        let mut value = lock(&self.value);
        if to > *value {
            *value = to;
            for channel in &self.channels {
                channel.send_replace(to);
            }
        }
    }

    pub fn subscribe(&self) -> watch::Receiver<T> {
        let add = || {
            let value = lock(&self.value);
            self.channels.get_or(|| watch::Sender::new(*value))
        };
        self.channels.get().unwrap_or_else(add).subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receivers_of_all_threads_hear_of_higher_values_only() {
        let broadcast = Broadcast::new(1);
        let early = broadcast.subscribe();
        broadcast.raise(3);
        let late = std::thread::scope(|scope| scope.spawn(|| broadcast.subscribe()).join());
        let late = late.unwrap();
        broadcast.raise(2);
        assert_eq!((*early.borrow(), *late.borrow()), (3, 3));
        assert!(early.has_changed().unwrap() && !late.has_changed().unwrap());
        broadcast.raise(4);
        assert_eq!((*early.borrow(), *late.borrow()), (4, 4));
    }
}
