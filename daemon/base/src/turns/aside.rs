//! Runs work that is too long for one turn, and cannot be divided, on another thread.

use crate::tasks::spawn;
use proto_ledger::id::GrantId;
use std::{
    cell::RefCell,
    collections::HashMap,
    sync::{Arc, Weak},
};
use tokio::{
    sync::{Mutex, oneshot},
    task::spawn_blocking,
};

/// Masks may need milliseconds for a message of so many bytes, against which a change of threads costs little.
pub const ASIDE_BYTES: usize = 128 << 10;

thread_local! {
    /// Each thread has one piece of work aside at a time, so the kernel leaves the thread itself at least half a core.
    static THREAD: Arc<Mutex<()>> = Arc::default();
    /// Each grant has one place in the queue for that.
    static GRANTS: RefCell<HashMap<GrantId, Weak<Mutex<()>>>> = RefCell::default();
}

/// Queues the work, whether or not its result is polled. Dropping the receiver withdraws work that has not begun, and the receiver
/// gets an error if the work panics.
pub fn aside<T: Send + 'static>(
    grant: &GrantId,
    work: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (mut sender, result) = oneshot::channel();
    let (of_grant, of_thread) = (place_of(grant.clone()), THREAD.with(Arc::clone));
    spawn(async move {
        let places = tokio::select! {
            biased;
            () = sender.closed() => return,
            places = async { (of_grant.lock_owned().await, of_thread.lock_owned().await) } => places,
        };
        spawn_blocking(move || {
            let _places = places;
            let _ = sender.send(work());
        });
    });
    result
}

fn place_of(grant: GrantId) -> Arc<Mutex<()>> {
    GRANTS.with_borrow_mut(|grants| {
        grants.retain(|_, place| place.strong_count() > 0);
        let known = grants.entry(grant).or_default();
        let place = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&place);
        place
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_grant_waits_for_one_piece_of_another_grants_work() {
        let (done, order) = std::sync::mpsc::channel();
        let start = Arc::new(Mutex::new(()));
        let not_yet = start.lock().await;
        let [_never_polled, _second, last, left, _quiet] =
            ["busy", "busy", "busy", "left", "quiet"].map(|grant| {
                let (done, start) = (done.clone(), start.clone());
                aside(&GrantId::new(grant), move || {
                    drop(start.blocking_lock());
                    done.send(grant).unwrap();
                })
            });
        tokio::task::yield_now().await;
        drop(left);
        drop(not_yet);
        last.await.unwrap();
        assert!(order.try_iter().eq(["busy", "quiet", "busy", "busy"]));
    }
}
